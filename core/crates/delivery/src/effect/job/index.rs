//! The table `job`. The value of each entry is the key of a ledger row.
//!
//! | key | has an entry for |
//! |---|---|
//! | `due:`, time, key of the row | each open job |
//! | `queue:`, effect, tenant, time, hash of the id | each job that waits for a worker |
//!
//! The keys are part of the stored format. They follow from the row's [`JobPlace`], and change in the same commit.

use super::JobPlace;
use crate::effect::ledger::Phase;
use crate::effect::open_effects::Entry;
use crate::effect::registry::invariants;
use crate::effect::{Effects, Output, keys};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::store::{ReadTxn, Table, count_prefix, try_scan};
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::id::{Name, TenantId, derive_hex};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

const DUE: &[u8] = b"due:";
const QUEUE: &[u8] = b"queue:";

/// Gets the time at which a job is due, and the key of its row.
type Visit<'a> = dyn FnMut(Wall, &[u8]) -> Result<ControlFlow<()>, Halt> + 'a;

fn queues_of(effect: &Name) -> Vec<u8> {
    [QUEUE, effect.as_str().as_bytes(), b":"].concat()
}

fn queue_of(effect: &Name, tenant: &TenantId) -> Vec<u8> {
    [&queues_of(effect), tenant.token().as_bytes(), b":"].concat()
}

/// The first key behind all keys with a prefix that ends with a colon.
fn behind(mut prefix: Vec<u8>) -> Vec<u8> {
    prefix.pop();
    prefix.push(b':' + 1);
    prefix
}

fn keys_of(entry: &Entry) -> Vec<Vec<u8>> {
    let Some(JobPlace { due, queued_at }) = entry.row.job else { return Vec::new() };

    let mut keys = vec![[DUE, &keys::position(due.as_ms()), &entry.key].concat()];
    if let Some(queued_at) = queued_at {
        let queue = queue_of(&entry.row.effect, &entry.tenant);
        // A hash, because the longest ids would make the key too long.
        let id = derive_hex(&[entry.command_id.as_str()]);
        keys.push([&queue[..], &keys::position(queued_at.as_ms()), id.as_bytes()].concat());
    }
    keys
}

fn corrupt(detail: &str) -> Halt {
    Table::Job.corrupt(detail)
}

fn read(txn: &dyn ReadTxn, row_key: &[u8]) -> Result<Entry, Halt> {
    Entry::read(txn, row_key)?.ok_or_else(|| corrupt("an open job has no row"))
}

/// Whether a key is of the kind that each open job has once.
#[must_use]
pub fn is_due_key(key: &[u8]) -> bool {
    key.starts_with(DUE)
}

/// Visits the open jobs, in the order in which they are due.
pub(in crate::effect) fn scan_open(txn: &dyn ReadTxn, visit: &mut Visit<'_>) -> Result<(), Halt> {
    try_scan(txn, Table::Job, DUE, &mut |key, row_key| {
        let Some(rest) = key.strip_prefix(DUE) else { return Ok(ControlFlow::Break(())) };
        let due = rest.first_chunk().ok_or_else(|| corrupt("a key has no time"))?;
        visit(Wall::from_ms(u64::from_be_bytes(*due)), row_key)
    })
}

/// At most `count` jobs that are due, and the time of the next one.
pub(super) fn due(txn: &dyn ReadTxn, now: Wall, count: usize) -> Result<(Vec<Entry>, Option<Wall>), Halt> {
    let mut entries = Vec::new();
    let mut next = None;
    scan_open(txn, &mut |due, row_key| {
        if due > now || entries.len() == count {
            next = Some(due);
            return Ok(ControlFlow::Break(()));
        }
        entries.push(read(txn, row_key)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((entries, next))
}

/// At most `count` jobs whose keys have this prefix, from the key `from` on.
fn queued(txn: &dyn ReadTxn, prefix: &[u8], from: &[u8], count: usize) -> Result<Vec<Entry>, Halt> {
    Table::Job.rows(txn, prefix).starting_at(from).take(count).map(|row| read(txn, &row?.1)).collect()
}

/// The number of queued jobs of each effect.
pub(super) fn queue_lengths(txn: &dyn ReadTxn) -> Result<BTreeMap<Name, u64>, Halt> {
    let mut lengths = BTreeMap::new();
    let mut from = QUEUE.to_vec();
    while let Some(entry) = queued(txn, QUEUE, &from, 1)?.pop() {
        let queues = queues_of(&entry.row.effect);
        lengths.insert(entry.row.effect, count_prefix(txn, Table::Job, &queues, u64::MAX)?);
        from = behind(queues);
    }
    Ok(lengths)
}

/// The oldest queued job of a tenant.
pub(super) fn first_of(txn: &dyn ReadTxn, effect: &Name, tenant: &TenantId) -> Result<Option<Entry>, Halt> {
    let queue = queue_of(effect, tenant);
    Ok(queued(txn, &queue, &queue, 1)?.pop())
}

/// The oldest queued job of the tenant that follows `last`. The first tenant follows the last one.
pub(super) fn first_after(
    txn: &dyn ReadTxn,
    effect: &Name,
    last: Option<&TenantId>,
) -> Result<Option<Entry>, Halt> {
    let queues = queues_of(effect);
    if let Some(last) = last
        && let Some(entry) = queued(txn, &queues, &behind(queue_of(effect, last)), 1)?.pop()
    {
        return Ok(Some(entry));
    }
    Ok(queued(txn, &queues, &queues, 1)?.pop())
}

/// At most `count` queued jobs of the first effect that is wanted; `None` if no such effect has any.
pub(super) fn queued_where(
    txn: &dyn ReadTxn,
    is_wanted: impl Fn(&Name) -> bool,
    count: usize,
) -> Result<Option<Vec<Entry>>, Halt> {
    let mut from = QUEUE.to_vec();
    while let Some(entry) = queued(txn, QUEUE, &from, 1)?.pop() {
        let queues = queues_of(&entry.row.effect);
        if is_wanted(&entry.row.effect) {
            return queued(txn, &queues, &queues, count).map(Some);
        }
        from = behind(queues);
    }
    Ok(None)
}

/// An entry of the index belongs to an open job, and that job has all its entries.
///
/// # Errors
/// When that is not so, or the row cannot be read.
pub fn check_entry(txn: &dyn ReadTxn, key: &[u8], row_key: &[u8]) -> Result<(), Halt> {
    let entry = read(txn, row_key)?;
    let Entry { command_id, row, .. } = &entry;
    let keys = keys_of(&entry);

    let is_open = matches!(row.phase, Phase::Open | Phase::Started { .. });
    invariant!(
        is_open && keys.iter().any(|own| own == key),
        invariants::EFF_4,
        "the index of jobs has `{command_id}`, but its row says {:?} and {:?}",
        row.phase,
        row.job
    );
    for key in &keys {
        invariant!(
            txn.get(Table::Job, key)?.is_some(),
            invariants::EFF_4,
            "the index of jobs lacks `{command_id}`"
        );
    }

    if row.job.is_some_and(|place| place.queued_at.is_some()) {
        invariant!(
            row.phase == Phase::Open,
            invariants::EFF_3,
            "the job `{command_id}` is queued and leased"
        );
        invariant!(
            !entry.is_cancelled(),
            invariants::EFF_19,
            "the job `{command_id}` is queued and cancelled"
        );
    }
    Ok(())
}

impl Effects {
    /// Gives a job its place in the index, and writes its row.
    pub(super) fn place_job<I>(
        &mut self,
        now: Now,
        entry: &mut Entry,
        place: JobPlace,
        cx: &mut Cx<'_, I, Output>,
    ) {
        self.remove_job(entry, cx);

        entry.row.job = Some(place);
        for key in keys_of(entry) {
            cx.put(Table::Job, &key, &entry.key);
        }
        entry.write(cx);
        self.jobs.open += 1;
        if place.queued_at.is_some() {
            *self.jobs.queue_lengths.entry(entry.row.effect.clone()).or_default() += 1;
        }
        self.jobs.expect(now, place.due);
    }

    /// Removes a job from the index, if it is there. The caller writes its row.
    pub(in crate::effect) fn remove_job<I>(&mut self, entry: &mut Entry, cx: &mut Cx<'_, I, Output>) {
        for key in keys_of(entry) {
            cx.delete(Table::Job, &key);
        }

        let Some(place) = entry.row.job.take() else { return };
        self.jobs.open -= 1;
        if let Some(length) =
            self.jobs.queue_lengths.get_mut(&entry.row.effect).filter(|_| place.queued_at.is_some())
        {
            *length -= 1;
        }
    }
}
