//! `cloudlysis partition`: lists the journals in streams with their replicas, splits a partition, and gives a journal up.

pub(super) mod gaps;
pub(super) mod split;
mod stopped;

use super::output::{Table, size};
use super::{VerbError, installation, print, progress};
use crate::cli::{Partition, PlacementBroker};
use cloudlysis_core::journal::presence::{PRESENCE_MS, Presence, Role};
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::journal::{self, Journal, JournalError, id_of, partition_of};
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use gaps::Gap;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// Every replica announces itself at least twice in this time.
const LISTEN_FOR: Duration = Duration::from_millis(PRESENCE_MS * 5 / 2);

pub(super) async fn run(verb: Partition) -> Result<(), VerbError> {
    match verb {
        Partition::Ls { at } => list(&at).await,
        Partition::Split { partition, into, new } => {
            split::run(&split::Wanted::Half { parent: partition, child: into }, &new).await
        }
        Partition::Detach(replica) => stopped::detach(&replica).await,
        Partition::Reseed { replica, yes } => stopped::reseed(&replica, yes).await,
    }
}

/// The replicas that announce themselves. The owner comes first.
async fn replicas(journal: &Journal) -> Result<Vec<Presence>, JournalError> {
    let heard = journal.listen().await.ok_or(JournalError::NoResponse)?;
    let heard = heard.take_until(tokio::time::sleep(LISTEN_FOR));
    let by_process: BTreeMap<_, _> = heard.map(|presence| (presence.process, presence)).collect().await;

    let mut replicas = Vec::from_iter(by_process.into_values());
    replicas
        .sort_by_key(|replica| (replica.role != Role::Owner, Reverse(replica.term), replica.name.clone()));
    Ok(replicas)
}

#[derive(Debug)]
pub(super) struct Listed {
    pub(super) info: StreamInfo,
    pub(super) replicas: Vec<Presence>,
    /// After all requested splits. `None` if there were none, or if the tenants are placed.
    tenants: Option<Tenants>,
}

impl Listed {
    /// Listens to the replicas of all journals.
    pub(super) async fn all(broker: &JetStreamClient) -> Result<Vec<Self>, JournalError> {
        let mut all = Vec::new();
        for (part, layout) in journal::layouts(broker).await? {
            for &partition in layout.0.keys() {
                let tenants = layout.tenants_of(partition).filter(|tenants| *tenants != Tenants::All);
                all.push(Self::of(Journal::new(broker.clone(), JournalName { partition, part }), tenants));
            }
        }
        try_join_all(all).await
    }

    async fn of(journal: Journal, tenants: Option<Tenants>) -> Result<Self, JournalError> {
        let mut replicas = replicas(&journal).await?;
        let info = journal.describe().await?.ok_or(JournalError::Missing(journal.name()))?;

        // A replica that still knows a replaced journal has nothing of this one.
        for replica in replicas.iter_mut().filter(|replica| replica.journal != id_of(&info)) {
            (replica.seq, replica.term) = (0, 0);
        }
        Ok(Self { info, replicas, tenants })
    }

    /// Whether it is the journal of a split that has not happened yet.
    fn is_requested(&self) -> bool {
        partition_of(&self.info).splits_from().is_some() && self.info.state.last_seq == 0
    }

    pub(super) fn owner(&self) -> Option<&Presence> {
        self.replicas.first().filter(|replica| replica.role == Role::Owner)
    }

    /// Compared with what the others have announced, which is as old.
    fn lag(&self, replica: &Presence) -> u64 {
        self.replicas.iter().map(|other| other.seq - replica.seq.min(other.seq)).max().unwrap_or_default()
    }

    /// The first claim is no takeover.
    fn takeovers(&self) -> Option<u64> {
        self.replicas.iter().map(|replica| replica.term.saturating_sub(1)).max()
    }

    fn to_json(&self) -> Value {
        let replica = |replica: &Presence| json!({ "name": replica.name, "role": replica.role, "seq": replica.seq, "lag": self.lag(replica) });
        json!({
            "journal": self.info.config.name,
            "owner": self.owner().map(|owner| &owner.name),
            "replicas": Vec::from_iter(self.replicas.iter().map(replica)),
            "tenants": self.tenants.as_ref().map(Tenants::to_string),
            "splits_from": partition_of(&self.info).splits_from(),
            "takeovers": self.takeovers(),
            "last_seq": self.info.state.last_seq,
            "bytes": self.info.state.bytes,
        })
    }

    fn print_rows(&self, table: &mut Table) {
        let StreamInfo { config, state, .. } = &self.info;
        let takeovers = self.takeovers().map_or_else(|| "-".to_owned(), |count| count.to_string());
        let mut tenants = self.tenants.as_ref().map(Tenants::to_string);
        let mut add = |role: &str, lag: &str, name: &str| {
            table.row(&row([
                &config.name,
                &size(state.bytes),
                &takeovers,
                role,
                lag,
                name,
                &tenants.take().unwrap_or_default(),
            ]));
        };

        if self.owner().is_none() {
            add("owner", "-", if self.is_requested() { "(not split yet)" } else { "(none)" });
        }
        for replica in &self.replicas {
            add(
                replica.role.as_str(),
                &self.lag(replica).to_string(),
                &replica.name.escape_debug().to_string(),
            );
        }
    }
}

fn row([journal, size, takeovers, role, lag, runner, tenants]: [&str; 7]) -> String {
    format!("{journal:<18}  {size:>10}  {takeovers:>9}  {role:<7}  {lag:>7}  {runner:<21}  {tenants}")
        .trim_end()
        .to_owned()
}

async fn list(at: &PlacementBroker) -> Result<(), VerbError> {
    let broker = installation::connect(&at.broker, &at.access).await?;
    let journals = Listed::all(&broker).await?;
    if journals.is_empty() {
        progress("this NATS account has no journal in a stream: see docs/operations/failover.md");
    }

    let mut table = Table::new(row(["JOURNAL", "SIZE", "TAKEOVERS", "ROLE", "LAG", "RUNNER", "TENANTS"]));
    for journal in &journals {
        if at.json { print(&journal.to_json().to_string()) } else { journal.print_rows(&mut table) }
    }

    if let Some(gap) = Gap::all(&broker).await?.first() {
        return Err(VerbError::Unhealthy(format!("{gap}. {}", Gap::ADVICE)));
    }
    match journals.iter().find(|journal| journal.owner().is_none() && !journal.is_requested()) {
        Some(journal) => {
            Err(VerbError::Unhealthy(format!("no owner of {} was heard", journal.info.config.name)))
        }
        None => Ok(()),
    }
}
