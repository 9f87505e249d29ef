//! `cloudlysis partition`: lists the journals in streams with their replicas, and gives a journal up.

mod stopped;

use super::output::{Table, size};
use super::{VerbError, installation, print, progress};
use crate::cli::{Partition, PlacementBroker};
use cloudlysis_core::journal::peers::{PRESENCE_MS, Presence, Role};
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_io_nats::journal::{self, Journal, JournalError, id_of};
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_process::replica::{Claimed, Replica, Start};
use cloudlysis_process::status::Status;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

/// Every replica announces itself at least twice in this time.
const LISTEN_FOR: Duration = Duration::from_millis(PRESENCE_MS * 5 / 2);

pub(super) async fn run(verb: Partition) -> Result<(), VerbError> {
    match verb {
        Partition::Ls { at } => list(&at).await,
        Partition::Detach(replica) => stopped::detach(&replica).await,
        Partition::Reseed { replica, yes } => stopped::reseed(&replica, yes).await,
    }
}

/// Follows a journal until it is claimed. `status` must keep a receiver.
pub(super) async fn follow(
    replica: &Replica,
    store: HeedStore,
    start: Start,
    status: watch::Sender<Status>,
) -> Result<Claimed, VerbError> {
    let thread = replica.follow(store, start, status);
    let thread = thread.map_err(|source| VerbError::System { what: "the thread of a standby", source })?;
    thread
        .join()
        .await
        .flatten()
        .ok_or_else(|| VerbError::Halted("the thread of the standby has ended".to_owned()))
}

/// The replicas that announce themselves. The owner comes first.
async fn replicas(journal: &Journal) -> Result<Vec<Presence>, JournalError> {
    let heard = journal.listen().await.ok_or(JournalError::NoAnswer)?;
    let heard = heard.take_until(tokio::time::sleep(LISTEN_FOR));
    let by_process: BTreeMap<_, _> = heard.map(|presence| (presence.process, presence)).collect().await;

    let mut replicas = Vec::from_iter(by_process.into_values());
    replicas
        .sort_by_key(|replica| (replica.role != Role::Owner, Reverse(replica.term), replica.name.clone()));
    Ok(replicas)
}

struct Listed {
    info: StreamInfo,
    replicas: Vec<Presence>,
}

impl Listed {
    async fn of(journal: Journal) -> Result<Self, JournalError> {
        let mut replicas = replicas(&journal).await?;
        let info = journal.describe().await?.ok_or(JournalError::Missing(journal.name()))?;

        // A replica that still knows a replaced journal has nothing of this one.
        for replica in replicas.iter_mut().filter(|replica| replica.journal != id_of(&info)) {
            (replica.seq, replica.term) = (0, 0);
        }
        Ok(Self { info, replicas })
    }

    fn owner(&self) -> Option<&Presence> {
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
            "takeovers": self.takeovers(),
            "last_seq": self.info.state.last_seq,
            "bytes": self.info.state.bytes,
        })
    }

    fn print_rows(&self, table: &mut Table) {
        let StreamInfo { config, state, .. } = &self.info;
        let takeovers = self.takeovers().map_or_else(|| "-".to_owned(), |count| count.to_string());
        let mut add = |role: &str, lag: &str, name: &str| {
            table.row(&row([&config.name, &size(state.bytes), &takeovers, role, lag, name]));
        };

        if self.owner().is_none() {
            add("owner", "-", "(none)");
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

fn row([journal, size, takeovers, role, lag, runner]: [&str; 6]) -> String {
    format!("{journal:<18}  {size:>10}  {takeovers:>9}  {role:<7}  {lag:>7}  {runner}")
}

async fn list(at: &PlacementBroker) -> Result<(), VerbError> {
    let broker = installation::connect(&at.broker, &at.access).await?;
    let names = journal::names(&broker).await?;
    if names.is_empty() {
        progress("this NATS account has no journal in a stream: see docs/operations/failover.md");
    }

    let journals =
        try_join_all(names.into_iter().map(|name| Listed::of(Journal::new(broker.clone(), name)))).await?;
    let mut table = Table::new(row(["JOURNAL", "SIZE", "TAKEOVERS", "ROLE", "LAG", "RUNNER"]));
    for journal in &journals {
        if at.json { print(&journal.to_json().to_string()) } else { journal.print_rows(&mut table) }
    }

    match journals.iter().find(|journal| journal.owner().is_none()) {
        Some(journal) => {
            Err(VerbError::Unhealthy(format!("no owner of {} was heard", journal.info.config.name)))
        }
        None => Ok(()),
    }
}
