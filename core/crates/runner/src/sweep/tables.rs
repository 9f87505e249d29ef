//! Where each table stores rows of a tenant, and how an erasure finds and deletes them.
//!
//! The `match` has no wildcard: for every new table, its author must decide here how the rows of a tenant are deleted.

use crate::legacy;
use crate::saga::recovery;
use crate::schedules::keys;
use cloudlysis_delivery::effect::job::is_due_key;
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::{Table, json};

/// When the rows of a table are deleted. The phases run in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Phase {
    /// Before the machine is recovered: it has these rows in memory, or uses them on its own.
    InMemory,
    /// While the machine runs, first: an index, whose rows are deleted with it.
    Index,
    /// While the machine runs. It reads these rows only for messages and commands of their tenant.
    Data,
    /// While the machine runs, last: it may still write these rows while others are deleted.
    Last,
}

/// How the rows of a table are deleted.
#[derive(Clone, Copy, Debug)]
pub enum Removal {
    /// An erasure searches for them in this table.
    Swept(Phase, Search),
    /// They are deleted together with the rows of this other table.
    With(Table),
    /// The table has no rows of tenants.
    NoTenantRows,
}

/// How the rows of a tenant are found.
#[derive(Clone, Copy, Debug)]
pub enum Search {
    /// By key. The key contains the tenant after this number of parts. The function returns another row that is
    /// deleted, too.
    ByTenant(usize, fn(&[u8], &[u8]) -> Option<Row>),
    /// As `ByTenant`, with one part. Each running instance also removes one user from its saga definition.
    Sagas,
    /// By reading the whole table. The function returns the tenant of a row, and another row that is deleted, too.
    Scan(OwnerOf),
    /// By the code for dead letters.
    DeadLetters,
    /// By the code for checkpointed consumers.
    Members,
}

/// Returns the token of the tenant for a key and a row, and another row that is deleted, too.
pub(super) type OwnerOf = fn(&[u8], &[u8]) -> Option<(String, Option<Row>)>;

/// A table and a key.
pub type Row = (Table, Vec<u8>);

/// How an erasure treats this table.
pub const fn removal(table: Table) -> Removal {
    const ALONE: Search = Search::ByTenant(1, |_, _| None);
    match table {
        // Only some rows of this table belong to tenants: they list whose messages a consumer accepts.
        Table::Meta => Removal::Swept(Phase::InMemory, Search::Members),
        Table::Outbox => Removal::Swept(Phase::InMemory, Search::ByTenant(0, |_, _| None)),
        Table::Timer => Removal::Swept(Phase::InMemory, Search::ByTenant(1, due)),
        Table::Recurring => Removal::Swept(Phase::InMemory, Search::Scan(schedule)),
        Table::Recovery => Removal::Swept(Phase::InMemory, Search::Scan(of_recovery)),
        Table::DeadLetterKey => Removal::Swept(Phase::InMemory, Search::DeadLetters),
        Table::Deferred | Table::Erasure => Removal::Swept(Phase::InMemory, ALONE),
        Table::EffectOpen => Removal::Swept(Phase::InMemory, Search::Scan(open)),
        Table::Job => Removal::Swept(Phase::InMemory, Search::Scan(job)),
        Table::EffectNeedsAttention => {
            Removal::Swept(Phase::InMemory, Search::ByTenant(1, |key, _| Some((Table::Effect, key.to_vec()))))
        }
        Table::Ended => Removal::Swept(Phase::Index, Search::Scan(ended)),
        Table::Saga => Removal::Swept(Phase::Data, Search::Sagas),
        Table::Aggregate
        | Table::Command
        | Table::Refusal
        | Table::View
        | Table::ViewSource
        | Table::SagaCause
        | Table::SagaDone
        | Table::SagaHistory
        | Table::SagaHeld
        | Table::Effect => Removal::Swept(Phase::Data, ALONE),
        Table::SagaForgotten | Table::ViewIndex => Removal::Swept(Phase::Last, ALONE),
        Table::TimerDue => Removal::With(Table::Timer),
        Table::DeadLetter | Table::DeadLetterGroup | Table::Redrive | Table::RedriveKey => {
            Removal::With(Table::DeadLetterKey)
        }
        Table::SagaPinned => Removal::With(Table::Saga),
        // A checkpoint contains a hash of the last message, until the next message replaces it.
        Table::Checkpoint
        | Table::SagaDefinition
        | Table::JsStream
        | Table::JsMessage
        | Table::JsConsumer
        | Table::JsIndex
        | Table::JsSchedule => Removal::NoTenantRows,
    }
}

/// The token of the tenant in a key, after `parts` other parts.
pub(super) fn token(key: &[u8], parts: usize) -> Option<&str> {
    let token = key.split(|byte| *byte == b':').nth(parts)?;
    std::str::from_utf8(token).ok()
}

/// The index row of a timer. Its key contains the time, which is the value here.
fn due(key: &[u8], at: &[u8]) -> Option<Row> {
    Some((Table::TimerDue, [at, key].concat()))
}

/// The tenant of a row of a schedule.
fn schedule(key: &[u8], _: &[u8]) -> Option<(String, Option<Row>)> {
    let (_, tenant) = keys::parse_recurring(key)?;
    Some((tenant.token(), None))
}

/// The tenant of a row of a recovery. Most keys are a prefix before the key of an instance or an effect.
#[must_use]
pub fn of_recovery(key: &[u8], row: &[u8]) -> Option<(String, Option<Row>)> {
    if key.starts_with(legacy::RECOVERY_QUEUE) {
        return Some((json::decode::<Entry>(row).ok()?.tenant().token(), None));
    }
    let tenant = if key.starts_with(recovery::BEHIND) { token(row, 1) } else { token(key, 2) };
    Some((tenant?.to_owned(), None))
}

/// The tenant of an open effect, and its row in the ledger. The value of the index is the key of that row.
fn open(_: &[u8], effect: &[u8]) -> Option<(String, Option<Row>)> {
    Some((token(effect, 1)?.to_owned(), Some((Table::Effect, effect.to_vec()))))
}

/// The same for a job. It can have several entries, and only one of them counts its row.
fn job(key: &[u8], effect: &[u8]) -> Option<(String, Option<Row>)> {
    let (tenant, row) = open(key, effect)?;
    Some((tenant, row.filter(|_| is_due_key(key))))
}

/// The tenant of an entry in the index of finished rows, and the instance or effect that it names.
fn ended(key: &[u8], _: &[u8]) -> Option<(String, Option<Row>)> {
    let (kind, _, row) = retention::parse_finished(key)?;
    let table = match kind {
        FinishedKind::Instance => Table::Saga,
        FinishedKind::Effect => Table::Effect,
    };
    Some((token(row, 1)?.to_owned(), Some((table, row.to_vec()))))
}

/// The names of rows for operators. The rows of all other tables only belong to these.
pub(super) const ROW_NAMES: [(Table, &str); 11] = [
    (Table::Aggregate, "aggregates"),
    (Table::Command, "commands"),
    (Table::Refusal, "refusals"),
    (Table::View, "view_rows"),
    (Table::Saga, "sagas"),
    (Table::Timer, "timers"),
    (Table::Recurring, "schedules"),
    (Table::Outbox, "outbox_entries"),
    (Table::Effect, "effects"),
    (Table::DeadLetter, "dead_letters"),
    (Table::Deferred, "deferred_messages"),
];
