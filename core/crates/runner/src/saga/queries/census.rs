//! Counts the instances that wait for an unusual cause, by saga, step and cause. Each counts once, for its most urgent cause
//! (INV-SAGA-23).
//!
//! It reads the totals, the blocked keys, the holds, the open and the parked effects, and the outbox if something fails there. So its
//! cost does not depend on the instances that wait for timers and messages. An overdue timer is not counted.
//!
//! Limit: [`CENSUS_ROWS_MAX`] rows of each of these tables. For one tenant, it also skips at most ten times as many effects of others.

use super::WaitCause;
use super::totals::{SomeTenants, for_each_total};
use super::waits::{self, Delays, Wait};
use crate::saga::index::{self, Group, Stamp, TABLE};
use crate::saga::registry::faults;
use crate::saga::{Instance, Owned, holds, keys};
use cloudlysis_consumer::dead_letters::{BlockedKey, DeadLetterKey, DeadLetters, KeyFilter, Subject};
use cloudlysis_delivery::effect::{self, job};
use cloudlysis_delivery::outbox::{self, WorkRef};
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{CollectTree, ReadTxn, Result, Table, Wall, json};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub const CENSUS_ROWS_MAX: usize = 50_000;
/// It is much faster to skip an entry of another tenant than to read a row.
const SKIPPED_PER_ROW: usize = 10;

/// Instances that wait for the same cause. Times are in milliseconds since 1970.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WaitingGroup {
    pub cause: WaitCause,
    pub saga: Name,
    pub step: Option<Name>,
    pub effect: Option<Name>,
    /// The id of their group of dead letters.
    pub dead_letter_group: Option<String>,
    pub instances: u64,
    #[serde(flatten)]
    pub tenants: SomeTenants,
    /// The upstream of one of them.
    pub upstream: Option<String>,
    /// The last error of one of them.
    pub error: Option<String>,
    /// Since when the first of them waits.
    pub since: Option<Wall>,
    /// The earliest next attempt.
    pub next_attempt_at: Option<Wall>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Census {
    /// The most urgent cause comes first.
    pub groups: Vec<WaitingGroup>,
    /// False if more instances may wait: a table has too many rows, or the index is being built.
    pub complete: bool,
}

/// What the instances of a group have in common.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct GroupKey {
    cause: WaitCause,
    saga: Name,
    step: Option<Name>,
    effect: Option<Name>,
    dead_letter_group: Option<String>,
}

impl WaitingGroup {
    /// What its instances have in common. The most urgent cause is sorted first.
    #[must_use]
    pub fn key(&self) -> impl Ord + use<> {
        let Self { cause, saga, step, effect, dead_letter_group, .. } = self.clone();
        GroupKey { cause, saga, step, effect, dead_letter_group }
    }

    /// Adds the group with the same key from another partition.
    pub fn merge(&mut self, other: &Self) {
        let earliest = |one: Option<Wall>, other: Option<Wall>| one.into_iter().chain(other).min();
        self.instances += other.instances;
        self.tenants.merge(&other.tenants);
        self.since = earliest(self.since, other.since);
        self.next_attempt_at = earliest(self.next_attempt_at, other.next_attempt_at);
    }

    fn new(GroupKey { cause, saga, step, effect, dead_letter_group }: GroupKey) -> Self {
        let tenants = SomeTenants::default();
        Self {
            cause,
            saga,
            step,
            effect,
            dead_letter_group,
            instances: 0,
            tenants,
            upstream: None,
            error: None,
            since: None,
            next_attempt_at: None,
        }
    }

    fn add(&mut self, tenant: &TenantId, instances: u64, wait: Wait) {
        let earliest = |one: Option<Wall>, other: Option<Wall>| one.into_iter().chain(other).min();
        self.instances += instances;
        self.tenants.add(tenant);
        self.upstream = self.upstream.take().or(wait.upstream);
        self.since = earliest(self.since, wait.since);
        self.next_attempt_at = earliest(self.next_attempt_at, wait.next_attempt_at);

        // The error of a call that was made says more than that of a circuit breaker.
        let length = |error: &Option<String>| error.as_ref().map(String::len);
        if length(&wait.error) > length(&self.error) {
            self.error = wait.error;
        }
    }
}

/// Counts the waiting instances of one tenant, or of all.
pub fn census(txn: &dyn ReadTxn, tenant: Option<&TenantId>, delays: &Delays) -> Result<Census> {
    let mut finder = Finder::new(txn, tenant, delays, CENSUS_ROWS_MAX);
    finder.blocked()?;
    finder.held()?;
    finder.parked_effects()?;
    finder.open_effects()?;
    finder.outbox()?;
    let totals = finder.paused_and_stuck()?;

    let mut groups = BTreeMap::new();
    for (key, tenant, instances, wait) in
        finder.found.into_iter().map(|((tenant, ..), (key, wait))| (key, tenant, 1, wait)).chain(totals)
    {
        groups.entry(key.clone()).or_insert_with(|| WaitingGroup::new(key)).add(&tenant, instances, wait);
    }
    Ok(Census { groups: groups.into_values().collect(), complete: finder.is_complete })
}

/// The keys of the instances that may wait for a cause. `None` if the index finds them, or if their table has `rows_max` rows
/// or more.
pub(super) fn instances_with(
    txn: &dyn ReadTxn,
    tenant: Option<&TenantId>,
    cause: WaitCause,
    delays: &Delays,
    rows_max: usize,
) -> Result<Option<BTreeSet<Vec<u8>>>> {
    let mut finder = Finder::new(txn, tenant, delays, rows_max);
    match cause {
        WaitCause::DeadLetter => finder.blocked()?,
        WaitCause::NotRebuilt | WaitCause::Recovery => finder.held()?,
        WaitCause::ParkedEffect => finder.parked_effects()?,
        WaitCause::EffectUnauthorized
        | WaitCause::CircuitOpen
        | WaitCause::EffectFailing
        | WaitCause::Throttled
        | WaitCause::NoWorker => finder.open_effects()?,
        WaitCause::CommandDenied | WaitCause::BrokerUnavailable | WaitCause::CommandFailing => {
            finder.outbox()?
        }
        WaitCause::Stuck
        | WaitCause::Paused
        | WaitCause::TimerOverdue
        | WaitCause::InProgress
        | WaitCause::ChildSaga
        | WaitCause::Timer
        | WaitCause::Message => return Ok(None),
    }

    let with_cause = finder.found.iter().filter(|(_, (key, _))| key.cause == cause);
    let instances = with_cause.map(|((tenant, saga, id), _)| keys::saga(tenant, saga, id));
    Ok(finder.is_complete.then(|| instances.collect_tree()))
}

/// Finds the key of a row of the ledger in the key and the value of an entry of an index.
type EffectOfEntry = for<'r> fn(&'r [u8], &'r [u8]) -> Option<&'r [u8]>;

/// Finds instances by the tables in which their causes are.
struct Finder<'a> {
    txn: &'a dyn ReadTxn,
    tenant: Option<&'a TenantId>,
    delays: &'a Delays,
    /// For each table.
    rows_max: usize,
    /// The most urgent cause of each instance so far.
    found: BTreeMap<(TenantId, Name, EntityId), (GroupKey, Wait)>,
    is_complete: bool,
}

impl<'a> Finder<'a> {
    const fn new(
        txn: &'a dyn ReadTxn,
        tenant: Option<&'a TenantId>,
        delays: &'a Delays,
        rows_max: usize,
    ) -> Self {
        Self { txn, tenant, delays, rows_max, found: BTreeMap::new(), is_complete: true }
    }

    fn add(&mut self, instance: (TenantId, Name, EntityId), dead_letter_group: Option<String>, wait: Wait) {
        let saga = instance.1.clone();
        let key = GroupKey {
            cause: wait.cause,
            saga,
            step: wait.step.clone(),
            effect: wait.effect.clone(),
            dead_letter_group,
        };
        if self.found.get(&instance).is_none_or(|(known, _)| key.cause < known.cause) {
            self.found.insert(instance, (key, wait));
        }
    }

    /// Whether a scan may go on after this many rows.
    fn may_read(&mut self, rows: usize, max: usize) -> bool {
        self.is_complete &= rows < max;
        rows < max
    }

    /// The beginning of the keys of its tenant, after `space`.
    fn prefix(&self, space: &[u8]) -> Vec<u8> {
        [space, self.tenant.map(|tenant| format!("{}:", tenant.token())).unwrap_or_default().as_bytes()]
            .concat()
    }

    /// This includes instances that could not start, because their first event is a dead letter.
    fn blocked(&mut self) -> Result<()> {
        let which = KeyFilter { tenant: self.tenant.cloned(), ..KeyFilter::default() };
        let mut after = Some(String::new());
        let mut rows = 0;
        while let Some(from) = after.filter(|_| self.may_read(rows, self.rows_max)) {
            let page = DeadLetters::list(self.txn, &which, &from, self.rows_max - rows)?;
            rows += page.items.len().max(1);
            page.items.into_iter().try_for_each(|blocked| self.add_blocked(blocked))?;
            after = page.next;
        }
        Ok(())
    }

    fn add_blocked(&mut self, BlockedKey { key, since, cause, group, .. }: BlockedKey) -> Result<()> {
        let Some(key) = DeadLetterKey::parse(&key) else { return Ok(()) };
        let instance = match key.subject() {
            Some(Subject::Instance { tenant, saga, correlation }) => (tenant, saga, correlation),
            Some(Subject::Lane { tenant, .. }) => {
                let first = DeadLetters::first(self.txn, &key)?;
                let entry = first.and_then(|first| json::decode::<outbox::Entry>(&first.payload).ok());
                let Some(work) = entry.and_then(|entry| entry.origin.work().cloned()) else { return Ok(()) };
                (tenant, work.saga.saga, work.saga.correlation)
            }
            Some(Subject::Source { .. } | Subject::Events { .. }) | None => return Ok(()),
        };
        let wait = Wait { error: Some(cause.detail), since: Some(since), ..Wait::new(WaitCause::DeadLetter) };
        self.add(instance, Some(group), wait);
        Ok(())
    }

    fn held(&mut self) -> Result<()> {
        for (rows, row) in holds::HOLDS.rows(self.txn, &self.prefix(&Owned::Holds.space())).enumerate() {
            let (key, hold) = row?;
            if !self.may_read(rows, self.rows_max) {
                break;
            }
            if let Some((tenant, saga, id)) = keys::parse_saga(&keys::instance_of(&key)) {
                let wait = waits::of_hold((&tenant, &saga, &id), &hold, false);
                self.add((tenant, saga, id), None, wait);
            }
        }

        // Only the index has the held instances that have nothing to send yet.
        let mut ranges = Vec::new();
        self.is_complete &= Stamp::read(self.txn)?.is_complete();
        for_each_total(self.txn, self.tenant, |total, _| {
            if total.group.cause == WaitCause::Recovery {
                ranges.push((total.scope.range_of_group(&total.group), total.tenant, total.saga));
            }
        })?;

        for (range, tenant, saga) in ranges {
            let entries = TABLE.keys(self.txn, &range, self.rows_max.saturating_sub(self.found.len()))?;
            for id in entries.iter().filter_map(|entry| index::keys::id_in(&range, entry)) {
                self.add((tenant.clone(), saga.clone(), id), None, Wait::new(WaitCause::Recovery));
            }
            self.may_read(self.found.len(), self.rows_max);
        }
        Ok(())
    }

    fn parked_effects(&mut self) -> Result<()> {
        self.effects(Table::EffectNeedsAttention, |key, _| Some(key))
    }

    fn open_effects(&mut self) -> Result<()> {
        self.effects(Table::EffectOpen, |_, effect| Some(effect))?;
        // A job can have several entries.
        self.effects(Table::Job, |key, effect| job::is_due_key(key).then_some(effect))
    }

    fn effects(&mut self, index: Table, effect_of: EffectOfEntry) -> Result<()> {
        let mut rows = 0;
        for (seen, entry) in index.rows(self.txn, b"").enumerate() {
            let (key, value) = entry?;
            if !self.may_read(rows, self.rows_max)
                || !self.may_read(seen - rows, SKIPPED_PER_ROW * self.rows_max)
            {
                break;
            }
            let effect = effect_of(&key, &value).and_then(effect::keys::parse_effect);
            let Some((tenant, id)) = effect.filter(|(tenant, _)| self.tenant.is_none_or(|own| own == tenant))
            else {
                continue;
            };

            rows += 1;
            if let Some(row) = effect::queries::show(self.txn, &tenant, &id)?
                && let Some(saga) = row.call.as_ref().and_then(|call| call.saga.clone())
            {
                let wait = waits::of_effect(&tenant, &id, row, &self.delays.calls);
                self.add_step(WorkRef { tenant, saga, work_id: id }, wait)?;
            }
        }
        Ok(())
    }

    fn outbox(&mut self) -> Result<()> {
        if self.delays.sends.is_empty() {
            return Ok(());
        }

        for (rows, row) in Table::Outbox.rows(self.txn, &self.prefix(b"")).enumerate() {
            if !self.may_read(rows, self.rows_max) {
                break;
            }
            let entry = outbox::Row::decode(&row?.1)?.entry;
            if let Some(work) = entry.origin.work().cloned() {
                let wait = waits::of_send(entry.tenant(), &entry.lane(), &self.delays.sends);
                self.add_step(work, wait)?;
            }
        }
        Ok(())
    }

    /// Adds the instance of a work item, unless that is merely in progress, or its run has finished.
    fn add_step(&mut self, WorkRef { tenant, saga, work_id }: WorkRef, wait: Wait) -> Result<()> {
        if wait.cause == WaitCause::InProgress {
            return Ok(());
        }

        let SagaRef { saga, correlation, work } = saga;
        let is_waiting = |instance: Instance| {
            let may_have_it =
                !instance.long_lists.is_empty() || instance.in_flight().any(|work| work.id == work_id);
            !instance.status.is_final() && may_have_it
        };
        if super::row(self.txn, &tenant, &saga, &correlation)?.is_some_and(is_waiting) {
            self.add((tenant, saga, correlation), None, Wait { step: Some(work), ..wait });
        }
        Ok(())
    }

    /// The totals of the paused and the stuck instances. One that was found for another cause keeps only the more urgent one.
    fn paused_and_stuck(&mut self) -> Result<Vec<(GroupKey, TenantId, u64, Wait)>> {
        let mut totals = Vec::new();
        if Stamp::read(self.txn)?.is_complete() {
            for_each_total(self.txn, self.tenant, |total, count| {
                if total.group.paused || total.group.stuck {
                    totals.push((
                        total.scope.range_of_group(&total.group),
                        total.tenant,
                        total.saga,
                        total.group,
                        count,
                    ));
                }
            })?;
        } else {
            self.is_complete = false;
        }

        let mut counted = Vec::new();
        for (range, tenant, saga, Group { cause, step, stuck, .. }, mut count) in totals {
            for (rows, entry) in TABLE.rows(self.txn, &range).enumerate() {
                // Injected fault: the instance keeps both causes.
                let keeps_both = self.delays.faults.has(faults::SAGA_COUNTS_TWICE);
                if self.found.is_empty() || keeps_both || !self.may_read(rows, self.rows_max) {
                    break;
                }
                let Some(id) = index::keys::id_in(&range, &entry?.0) else { continue };
                let instance = (tenant.clone(), saga.clone(), id);
                match self.found.get(&instance) {
                    Some((key, _)) if key.cause < cause => count -= 1,
                    Some(_) => drop(self.found.remove(&instance)),
                    None => {}
                }
            }

            let key =
                GroupKey { cause, saga, step: step.filter(|_| stuck), effect: None, dead_letter_group: None };
            counted.extend((count > 0).then(|| (key, tenant, count, Wait::new(cause))));
        }
        Ok(counted)
    }
}
