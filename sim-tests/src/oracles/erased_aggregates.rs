//! Checks INV-ERS-3 with marked values: the addresses of the erased items of a generated application.
//!
//! The store of a runner is searched whenever it reports an erasure as clean. All stores and events are searched at the end of a
//! run. The workflow streams and the ledger of a runner for effects may have an address, as the report of an erasure says.
//!
//! The same search checks INV-SAGA-26: no saga has the payload of a message whose version was taken.
//!
//! It also checks INV-ERS-4, with the rows of the sagas that `erased` starts.

use super::logs::{Logs, subject_of};
use super::rows::unreadable;
use super::{End, Turn, Violation};
use crate::findings::{Findings, Kind};
use crate::generated::Feature;
use crate::generated::changes::ID_SUFFIX;
use crate::generated::manifests::{ITEM, REMOVALS};
use crate::generated::requests::{self, Request};
use crate::node_id::NodeId;
use crate::plan::WorldPlan;
use cloudlysis_core::aggregate::{AggregateKey, Record};
use cloudlysis_core::manifest::CLAIMS;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::erasure_report::remains;
use cloudlysis_core::saga::{Instance, Status, keys};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::keys::compose;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Halt, ReadTxn, Table, Wall};
use cloudlysis_io_sim::search::rows_with;
use cloudlysis_io_sim::store::Change;

/// The aggregates that clients erase, with their addresses.
#[derive(Clone, Debug)]
pub(super) struct Marked {
    items: Vec<(AggregateKey, String)>,
    retention_ms: u64,
}

impl Marked {
    pub(super) fn of(plan: &WorldPlan) -> Self {
        Self { items: forgotten_items(plan).collect(), retention_ms: plan.retention_ms }
    }

    pub(super) fn on_changes(
        &self,
        turn: &Turn<'_>,
        changes: &[Change],
        logs: &Logs,
        findings: &mut Findings,
    ) -> Result<(), Violation> {
        if turn.node == NodeId::Runner && changes.iter().any(is_about_removal) {
            let mut staying = self.items.iter().filter(|(key, _)| !logs.departed.contains(&key.tenant));
            staying.try_for_each(|(key, _)| check_removals(&turn.rows, key, self.retention_ms))?;
        }

        let has_progressed =
            changes.iter().any(|change| change.table == Table::Erasure && change.after.is_none());
        if turn.node != NodeId::Runner || !has_progressed {
            return Ok(());
        }

        // The rows of a tenant that has left are removed table by table.
        for (key, email) in self.items.iter().filter(|(key, _)| !logs.departed.contains(&key.tenant)) {
            if is_reported_clean(&turn.rows, key).map_err(|halt| unreadable(&halt))?
                && let Some(row) = row_with(&turn.rows, email).map_err(|halt| unreadable(&halt))?
            {
                let detail = format!("{email} is reported as gone, and still in {row}");
                // A replay moves such a dead letter back into the outbox.
                let is_replayed = row.starts_with("outbox ")
                    && findings.all.iter().any(|finding| finding.kind == Kind::ErasedInLane);
                if !row.contains("deadletter:outbox:") && !is_replayed {
                    return Err(Violation::new(invariants::ERS_3, detail));
                }
                findings.note(Kind::ErasedInLane, detail);
            }
        }
        Ok(())
    }
}

fn is_about_removal(change: &Change) -> bool {
    let is_removal =
        || keys::parse_saga(&change.key).is_some_and(|(_, saga, _)| REMOVALS.contains(&saga.as_str()));
    change.table == Table::Erasure || (change.table == Table::Saga && is_removal())
}

/// Checks INV-ERS-4. The first saga must have completed, or its retention must have ended. The others may have ended in any way.
fn check_removals(runner: &dyn ReadTxn, erased: &AggregateKey, retention_ms: u64) -> Result<(), Violation> {
    let Some(clean_at) = reported_clean_at(runner, erased).map_err(|halt| unreadable(&halt))? else {
        return Ok(());
    };

    for saga in REMOVALS {
        let key = keys::saga(&erased.tenant, &saga.parse().expect("a name"), &erased.id);
        let Some(instance) = Instance::read(runner, &key).map_err(|halt| unreadable(&halt))? else {
            continue;
        };

        // Its row is removed in a later step.
        let has_expired =
            instance.ended_at.is_some_and(|ended_at| clean_at.ms_since(ended_at) >= retention_ms);
        let may_end_so = instance.status == Status::Completed
            || has_expired
            || (instance.status.is_final() && saga != REMOVALS[0]);
        if !may_end_so || instance.has_work_in_flight() {
            let detail = format!("{} is reported as clean beside {instance:?}", key.escape_ascii());
            return Err(Violation::new(invariants::ERS_4, detail));
        }
    }
    Ok(())
}

fn forgotten_items(plan: &WorldPlan) -> impl Iterator<Item = (AggregateKey, String)> {
    let all = requests::draw(&plan.shape, plan.tenants).into_iter();
    all.filter(|request| request.key == requests::FORGET).map(|Request { tenant, entity, .. }| {
        let email = requests::email_of(&tenant, &entity);
        (AggregateKey { tenant, kind: ITEM.parse().expect("a name"), id: entity }, email)
    })
}

fn is_reported_clean(runner: &dyn ReadTxn, key: &AggregateKey) -> Result<bool, Halt> {
    Ok(reported_clean_at(runner, key)?.is_some())
}

fn reported_clean_at(runner: &dyn ReadTxn, key: &AggregateKey) -> Result<Option<Wall>, Halt> {
    let left = remains(runner, &key.tenant, &(key.kind.clone(), key.id.clone()), 1)?;
    Ok(left.changed_at.filter(|_| left.is_empty()))
}

/// Whether this row is a response that a recovery keeps, because a dead letter may still need it.
fn is_kept_for_recovery(row: &str, runner: &dyn ReadTxn) -> bool {
    let link = row.strip_prefix("effect ").map(|key| format!("response:{key}"));
    link.is_some_and(|link| matches!(runner.get(Table::Recovery, link.as_bytes()), Ok(Some(_))))
}

pub(super) fn check(end: &End<'_>, logs: &Logs, findings: &mut Findings) -> Result<(), Violation> {
    let find = |store: &dyn ReadTxn, text: &str| row_with(store, text).map_err(|halt| unreadable(&halt));
    if end.plan.shape.has(Feature::OtherProducer)
        && let Some(row) = find(&end.runner, requests::TAKEN)?
    {
        let detail = format!("{row} has a message whose version was taken");
        if end.plan.first_sagas_at_ms.is_none() {
            return Err(Violation::new(invariants::SAGA_26, detail));
        }
        findings.note(Kind::TakenVersion, detail);
    }

    // The commands of a saga have the path of its start event.
    if let Some(seq) = event_with(end, &format!("{}/", requests::LATE))? {
        let detail = format!("an event that follows an erasure has caused the event {seq}");
        return Err(Violation::new(invariants::ERS_3, detail));
    }

    let is_pending = |key: &AggregateKey| is_reported_clean(&end.runner, key) == Ok(false);
    for (key, email) in forgotten_items(end.plan) {
        if !is_erased(&key.tenant, key.id.as_str(), logs) {
            continue;
        }

        let broken = |place: String| {
            Err(Violation::new(invariants::ERS_3, format!("{email} is erased, and still in {place}")))
        };
        let mut stores = vec![&end.runner, &end.projection];
        if end.plan.deletes_events() {
            stores.extend(&end.aggregates);
            if let Some(seq) = event_with(end, &email)? {
                return broken(format!("the event {seq}"));
            }
            if end.aggregates.iter().any(|store| has_claim_of(store, &key)) {
                return broken("a claim of its label".to_owned());
            }
        }

        for store in stores {
            match find(store, &email)? {
                Some(row) if is_kept_for_recovery(&row, &end.runner) && is_pending(&key) => {}
                Some(row) => return broken(row),
                None => {}
            }
        }
    }
    Ok(())
}

/// Whether an aggregate node has a row that ties this aggregate to a unique value.
fn has_claim_of(store: &dyn ReadTxn, holder: &AggregateKey) -> bool {
    let claims = compose("aggregate", &[holder.tenant.as_str(), CLAIMS]);
    let mut rows = Table::Aggregate.rows(store, &claims).flatten();
    rows.any(|(_, row)| Record::decode(&row).is_ok_and(|record| record.state["holder"] == holder.id.as_str()))
}

/// The sequence of a stored event that has this text.
fn event_with(end: &End<'_>, text: &str) -> Result<Option<u64>, Violation> {
    let log = end.broker.log(PlatformStream::AggregateEvents.name(), 1).map_err(|halt| unreadable(&halt))?;
    Ok(log
        .iter()
        .find(|message| String::from_utf8_lossy(&message.payload).contains(text))
        .map(|message| message.seq))
}

/// The table and the key of a row that has this text.
fn row_with(store: &dyn ReadTxn, text: &str) -> Result<Option<String>, Halt> {
    Ok(rows_with(store, &|row| row.contains(text))?.first().map(describe))
}

fn describe((table, key): &(Table, Vec<u8>)) -> String {
    format!("{table} {}", key.escape_ascii())
}

/// Whether this row is a saga instance of an erased item. It may lose its data when it has finished.
pub(super) fn is_of_erased(change: &Change, logs: &Logs) -> bool {
    let Some((tenant, ..)) = keys::parse_saga(&change.key) else { return false };
    if is_of_erased_item(&change.key, logs) {
        return true;
    }
    if !logs.timelines().any(|timeline| timeline.is_erased && timeline.key.tenant == tenant) {
        return false;
    }

    // The state of a child has the id of its item, until it is erased.
    let before = change.before.as_deref().and_then(|row| Instance::decode(row).ok());
    before.is_some_and(|before| match before.state["id"].as_str() {
        // `for_rows` reads the rows of all items.
        _ if before.works.iter().any(|work| work.rows.is_some()) => true,
        Some(item) => is_erased(&tenant, item, logs),
        None => before.state.is_null(),
    })
}

pub(super) fn is_of_erased_item(instance: &[u8], logs: &Logs) -> bool {
    keys::parse_saga(instance).is_some_and(|(tenant, _, id)| is_erased(&tenant, id.as_str(), logs))
}

fn is_erased(tenant: &TenantId, id: &str, logs: &Logs) -> bool {
    let (Ok(kind), Ok(id)) = (ITEM.parse(), id.trim_end_matches(ID_SUFFIX).parse()) else { return false };
    let key = AggregateKey { tenant: tenant.clone(), kind, id };
    logs.is_erased(&subject_of(&key))
}
