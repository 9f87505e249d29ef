//! The table `job`. The value of each entry is the key of a ledger row.
//!
//! | key | has an entry for |
//! |---|---|
//! | `due:`, time, key of the row | each open job |
//! | `queue:`, effect, tenant, rank, hash of the id | each job that waits for a worker |
//! | `wait:`, effect, tenant, hash of the key, rank, hash of the id | each job that waits for a slot |
//! | `slot:`, effect, tenant, hash of the key, hash of the id | each job that has a slot |
//!
//! The keys are part of the stored format. They follow from the row's [`JobPlace`] and its slot, and change in the same commit.

use super::JobPlace;
use crate::effect::ledger::{LedgerRow, Phase};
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
const WAIT: &[u8] = b"wait:";
const SLOT: &[u8] = b"slot:";

/// What a job with a rank waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Line {
    Slots,
    Workers,
}

impl Line {
    const ALL: [Self; 2] = [Self::Slots, Self::Workers];

    const fn prefix(self) -> &'static [u8] {
        match self {
            Self::Slots => WAIT,
            Self::Workers => QUEUE,
        }
    }

    fn prefix_of(self, effect: &Name) -> Vec<u8> {
        [self.prefix(), effect.as_str().as_bytes(), b":"].concat()
    }
}

impl LedgerRow {
    pub(super) fn line(&self) -> Option<Line> {
        let lacks_slot = self.slot().is_some_and(|slot| !slot.is_held);
        self.job?.rank.map(|_| if lacks_slot { Line::Slots } else { Line::Workers })
    }
}

/// The jobs that share slots.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Group {
    pub(super) effect: Name,
    tenant: TenantId,
    /// The hash of their key.
    key: String,
}

impl Group {
    pub(super) fn of(tenant: &TenantId, row: &LedgerRow) -> Option<Self> {
        let key = row.slot()?.key.clone();
        Some(Self { effect: row.effect.clone(), tenant: tenant.clone(), key })
    }

    /// The next group with a waiting job, or the first one.
    pub(super) fn waiting_after(txn: &dyn ReadTxn, last: Option<&Self>) -> Result<Option<Self>, Halt> {
        let from = last.map_or_else(|| WAIT.to_vec(), |last| behind(last.prefix(WAIT)));
        Ok(queued(txn, WAIT, &from, 1)?.pop().and_then(|entry| Self::of(&entry.tenant, &entry.row)))
    }

    pub(super) fn first_waiting(&self, txn: &dyn ReadTxn, count: usize) -> Result<Vec<Entry>, Halt> {
        let prefix = self.prefix(WAIT);
        queued(txn, &prefix, &prefix, count)
    }

    pub(super) fn first_holder(&self, txn: &dyn ReadTxn) -> Result<Option<Entry>, Halt> {
        let prefix = self.prefix(SLOT);
        Ok(queued(txn, &prefix, &prefix, 1)?.pop())
    }

    fn prefix(&self, kind: &[u8]) -> Vec<u8> {
        let Self { effect, tenant, key } = self;
        [kind, format!("{effect}:{}:{key}:", tenant.token()).as_bytes()].concat()
    }
}

/// The number of jobs of a group that have a slot, up to `max`.
pub(super) fn count_slots(txn: &dyn ReadTxn, group: &Group, max: u64) -> Result<u64, Halt> {
    Ok(count_prefix(txn, Table::Job, &group.prefix(SLOT), max)?.min(max))
}

/// Whether any job has a slot, or waits for one.
///
/// # Errors
/// When the table cannot be read.
pub fn has_slots(txn: &dyn ReadTxn) -> Result<bool, Halt> {
    Ok(Table::Job.has_any(txn, SLOT)? || Table::Job.has_any(txn, WAIT)?)
}

/// Gets the time at which a job is due, and the key of its row.
type Visit<'a> = dyn FnMut(Wall, &[u8]) -> Result<ControlFlow<()>, Halt> + 'a;

fn queue_of(effect: &Name, tenant: &TenantId) -> Vec<u8> {
    [&Line::Workers.prefix_of(effect), tenant.token().as_bytes(), b":"].concat()
}

/// The first key behind all keys with a prefix that ends with a colon.
fn behind(mut prefix: Vec<u8>) -> Vec<u8> {
    prefix.pop();
    prefix.push(b':' + 1);
    prefix
}

impl Entry {
    /// A hash, because the longest ids would make a key too long.
    fn id_in_key(&self) -> Vec<u8> {
        derive_hex(&[self.command_id.as_str()]).into_bytes()
    }

    /// The key of its slot, if it has one.
    pub(in crate::effect) fn slot_key(&self) -> Option<Vec<u8>> {
        self.row.slot().filter(|slot| slot.is_held)?;
        Some([Group::of(&self.tenant, &self.row)?.prefix(SLOT), self.id_in_key()].concat())
    }
}

fn keys_of(entry: &Entry) -> Vec<Vec<u8>> {
    let Some(JobPlace { due, rank }) = entry.row.job else { return Vec::new() };
    let group = Group::of(&entry.tenant, &entry.row);
    let has_slot = entry.row.slot().is_some_and(|slot| slot.is_held);

    let mut keys = vec![[DUE, &keys::position(due.as_ms()), &entry.key].concat()];
    keys.extend(entry.slot_key());
    if let Some(rank) = rank {
        let line = match group.filter(|_| !has_slot) {
            Some(group) => group.prefix(WAIT),
            None => queue_of(&entry.row.effect, &entry.tenant),
        };
        keys.push([&line[..], &rank.in_key(), &entry.id_in_key()].concat());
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

/// The effects that have waiting jobs, each with what these wait for.
fn lines(txn: &dyn ReadTxn) -> Result<Vec<(Name, Line)>, Halt> {
    let mut lines = Vec::new();
    for line in Line::ALL {
        let mut from = line.prefix().to_vec();
        while let Some(entry) = queued(txn, line.prefix(), &from, 1)?.pop() {
            from = behind(line.prefix_of(&entry.row.effect));
            lines.push((entry.row.effect, line));
        }
    }
    Ok(lines)
}

/// The number of waiting jobs of each effect.
pub(super) fn lengths(txn: &dyn ReadTxn) -> Result<BTreeMap<(Name, Line), u64>, Halt> {
    let mut lengths = BTreeMap::new();
    for (effect, line) in lines(txn)? {
        let length = count_prefix(txn, Table::Job, &line.prefix_of(&effect), u64::MAX)?;
        lengths.insert((effect, line), length);
    }
    Ok(lengths)
}

/// The first queued job of a tenant.
pub(super) fn first_of(txn: &dyn ReadTxn, effect: &Name, tenant: &TenantId) -> Result<Option<Entry>, Halt> {
    let queue = queue_of(effect, tenant);
    Ok(queued(txn, &queue, &queue, 1)?.pop())
}

/// The first queued job of the tenant that follows `last`. The first tenant follows the last one.
pub(super) fn first_after(
    txn: &dyn ReadTxn,
    effect: &Name,
    last: Option<&TenantId>,
) -> Result<Option<Entry>, Halt> {
    let queues = Line::Workers.prefix_of(effect);
    if let Some(last) = last
        && let Some(entry) = queued(txn, &queues, &behind(queue_of(effect, last)), 1)?.pop()
    {
        return Ok(Some(entry));
    }
    Ok(queued(txn, &queues, &queues, 1)?.pop())
}

/// At most `count` waiting jobs of the first effect that is wanted; `None` if no such effect has any.
pub(super) fn waiting_where(
    txn: &dyn ReadTxn,
    is_wanted: impl Fn(&Name) -> bool,
    count: usize,
) -> Result<Option<Vec<Entry>>, Halt> {
    let wanted = lines(txn)?.into_iter().find(|(effect, _)| is_wanted(effect));
    let Some(prefix) = wanted.map(|(effect, line)| line.prefix_of(&effect)) else { return Ok(None) };
    queued(txn, &prefix, &prefix, count).map(Some)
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

    if row.line().is_some() {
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
        if let Some(line) = entry.row.line() {
            *self.jobs.lengths.entry((entry.row.effect.clone(), line)).or_default() += 1;
        }
        self.jobs.expect(now, place.due);
    }

    /// Removes a job from the index, if it is there. The caller writes its row.
    pub(in crate::effect) fn remove_job<I>(&mut self, entry: &mut Entry, cx: &mut Cx<'_, I, Output>) {
        for key in keys_of(entry) {
            cx.delete(Table::Job, &key);
        }

        if let Some(line) = entry.row.line() {
            self.jobs.lengths.entry((entry.row.effect.clone(), line)).and_modify(|length| *length -= 1);
        }
        if entry.row.job.take().is_some() {
            self.jobs.open -= 1;
        }
    }
}
