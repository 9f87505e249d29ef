//! Throttles: effects wait while the calls under their key have reached the limits of the effect.
//!
//! ```text
//!         ┌─ throttle open, no other effect waits ───────────────────────────► InFlight
//! Ready ──┼─ else, if memory has space ─► Queued ─ first in the queue ─► Selected ─► InFlight
//!         └─ else evicted: on disk only ─► read again in a later pass over the disk
//! ```
//!
//! A throttle belongs to one effect and one key. It exists while it is in use. It has the number of calls in flight, a queue
//! of waiting effects in order of arrival, and a [bucket](super::bucket). When the throttle opens, the first effect in the
//! queue is selected, and no other effect can start before it. A retry is a call too: it waits behind earlier effects.
//!
//! Effects that do not fit into memory are [evicted](super::evicted). A throttle may use half of the free space, so there
//! is always space for another throttle. While a throttle has evicted effects, later effects are evicted too. Otherwise
//! they would overtake the earlier ones. When a throttle is open and no effect in memory waits for it, a new pass over the
//! disk begins. There is one pass at a time, and each pass runs to the end. A throttle continues where it stopped in the
//! last pass ([`Round`]), so effects that always fail do not block the effects behind them. If there are more keys than
//! throttles, the keys are served in the same way: the existing throttles accept no more effects and end, until the other
//! keys had one.
//!
//! Lost on purpose at a restart: everything. After a restart, buckets are empty, and the calls of the earlier process are
//! not counted, even if the service still works on them. Effects without limits use no throttle.
//!
//! - INV-EFF-8: the calls in flight, and the calls or jobs that start within a period, do not exceed the limits of their key.
//!
//! Limits: `throttles_max` throttles. Half of `tracked_max` effects may wait in memory, including those that wait for an
//! upstream. A pass reads the rows of all evicted effects. So if the backlog is N times larger than the space in memory,
//! each call costs about N rows.
//!
//! Not here: effects that wait for an upstream ([`upstreams`](super::upstreams)).

use super::admission::Round;
use super::bucket::Bucket;
use super::open_effects::Entry;
use super::registry::{faults, invariants, marks};
use super::{Effects, Output, State};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_manifest::manifest::{CallLimits, EffectDef, EffectLimits};
use cloudlysis_manifest::program::{Gas, ProgramError};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a throttle. Ids are not reused while the process runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct ThrottleId(u64);

/// The effect, and the key of its limits.
type ThrottleName = (Name, String);

/// When a throttle has to be updated although nothing has happened to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wakeup {
    Never,
    /// An effect waits, and the next call may start at this time.
    Opens(Mono),
    /// No effect uses the throttle. Its bucket is full at this time, so it can be removed without losing anything.
    Idle(Mono),
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Throttle {
    name: ThrottleName,
    in_flight: u64,
    in_flight_max: u64,
    bucket: Option<Bucket>,
    /// Effects that wait in memory: positions by ticket, in order of arrival.
    queue: BTreeMap<u64, u64>,
    /// The effect that starts next.
    selected: Option<u64>,
    round: Round,
    wakeup: Wakeup,
}

impl Throttle {
    fn new(name: ThrottleName, limits: CallLimits, now: Mono, faults: InjectedFaults) -> Self {
        let in_flight_max =
            if faults.has(faults::EFFECT_IGNORE_THROTTLE) { None } else { limits.in_flight_max };
        let rate = if faults.has(faults::EFFECT_IGNORE_RATE) { None } else { limits.rate };
        Self {
            name,
            in_flight: 0,
            in_flight_max: in_flight_max.unwrap_or(u64::MAX),
            bucket: rate.map(|rate| Bucket::new(rate, now)),
            queue: BTreeMap::new(),
            selected: None,
            round: Round::default(),
            wakeup: Wakeup::Never,
        }
    }

    fn is_full(&self) -> bool {
        self.in_flight >= self.in_flight_max
    }

    /// When the bucket allows the next call.
    fn opens_at(&self) -> Mono {
        self.bucket.map_or(Mono::ZERO, |bucket| bucket.opens_at())
    }

    fn full_at(&self) -> Mono {
        self.bucket.map_or(Mono::ZERO, |bucket| bucket.full_at())
    }

    fn is_open(&self, now: Mono) -> bool {
        !self.is_full() && self.opens_at() <= now
    }

    /// No effect in memory waits for it, and it has no calls in flight.
    fn is_idle(&self) -> bool {
        self.in_flight == 0 && self.selected.is_none() && self.queue.is_empty()
    }
}

/// All throttles in use.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Throttles {
    by_name: BTreeMap<ThrottleName, ThrottleId>,
    list: BTreeMap<ThrottleId, Throttle>,
    opening: BTreeSet<(Mono, ThrottleId)>,
    idle: BTreeSet<(Mono, ThrottleId)>,
    /// Every new bucket is empty at this time: an earlier process may have made calls.
    started_at: Option<Mono>,
    /// That time must be the start of the machine. Otherwise the first call with a slow rate would wait for nothing.
    awaits_start: bool,
    last: ThrottleId,
    /// The last ticket. Tickets are issued in order of arrival.
    tickets: u64,
    /// The number of effects in memory that wait, for all throttles.
    queued: usize,
    /// Which keys may get a throttle in this pass.
    round: Round,
    needs_pass: bool,
}

impl Throttles {
    pub(super) fn new<'d>(definitions: impl Iterator<Item = &'d EffectDef>) -> Self {
        let mut rates = definitions.filter_map(|definition| definition.limits.as_ref()?.each.rate);
        Self { awaits_start: rates.any(|rate| rate.period_ms > 1_000), ..Self::default() }
    }

    /// The time from which buckets fill. The first call sets it.
    pub(super) fn started_at(&mut self, now: Mono) -> Mono {
        self.awaits_start = false;
        *self.started_at.get_or_insert(now)
    }

    pub(super) const fn waiting_for_throttle(&self) -> usize {
        self.queued
    }

    pub(super) const fn needs_pass(&self) -> bool {
        self.needs_pass
    }

    /// When a throttle with waiting effects opens, or an idle throttle can be removed because another key needs one.
    pub(super) fn deadline(&self) -> Option<Mono> {
        if self.awaits_start {
            return Some(Mono::ZERO);
        }

        let has_waiting_key = self.round.has_rejected() && !self.needs_pass;
        let removable = if has_waiting_key { self.idle.first() } else { None };
        self.opening.first().into_iter().chain(removable).map(|(at, _)| *at).min()
    }

    /// All evicted effects are read again.
    pub(super) fn begin_pass(&mut self) {
        self.needs_pass = false;
        self.round.next_pass();
        for (id, throttle) in &mut self.list {
            throttle.round.next_pass();

            // It was kept only for its evicted effects. It can be removed, unless this pass finds one of them.
            if throttle.is_idle() && throttle.wakeup == Wakeup::Never {
                throttle.wakeup = Wakeup::Idle(throttle.full_at());
                self.idle.insert((throttle.full_at(), *id));
            }
        }
    }

    /// The throttle for a name. Creates it if necessary; `None` if the key has to wait for a throttle.
    fn get_or_create(
        &mut self,
        now: Mono,
        position: u64,
        name: ThrottleName,
        limits: CallLimits,
        faults: InjectedFaults,
        throttles_max: usize,
    ) -> Option<ThrottleId> {
        let existing = self.by_name.get(&name).copied();

        // Once a key has found no throttle, those in use accept no more effects, so that they end and make room. An idle
        // throttle is admitted like a new one.
        let is_in_use =
            existing.and_then(|id| self.list.get(&id)).is_some_and(|throttle| !throttle.is_idle());
        let is_admitted = if is_in_use { !self.round.is_closed() } else { self.round.admits(position) };
        if !is_admitted {
            return None;
        }
        if existing.is_some() {
            return existing;
        }

        self.remove_idle(now);
        if self.list.len() >= throttles_max {
            return None;
        }

        let started_at = self.started_at(now);
        let ThrottleId(last) = self.last;
        let id = ThrottleId(last + 1);
        self.last = id;
        self.list.insert(id, Throttle::new(name.clone(), limits, started_at, faults));
        self.by_name.insert(name, id);
        Some(id)
    }

    /// Removes the idle throttles that are due to be removed.
    fn remove_idle(&mut self, now: Mono) {
        while let Some((at, id)) = self.idle.first().copied()
            && at <= now
        {
            self.idle.pop_first();
            if let Some(throttle) = self.list.remove(&id) {
                self.by_name.remove(&throttle.name);
            }
        }
    }

    fn clear_wakeup(&mut self, id: ThrottleId) {
        let Some(throttle) = self.list.get_mut(&id) else { return };
        match std::mem::replace(&mut throttle.wakeup, Wakeup::Never) {
            Wakeup::Never => {}
            Wakeup::Opens(at) => drop(self.opening.remove(&(at, id))),
            Wakeup::Idle(at) => drop(self.idle.remove(&(at, id))),
        }
    }

    pub(super) fn on_started(&mut self, now: Mono, id: ThrottleId) {
        let Some(throttle) = self.list.get_mut(&id) else { return };
        throttle.in_flight += 1;
        if let Some(bucket) = &mut throttle.bucket {
            bucket.take(now);
        }
    }

    pub(super) fn on_ended(&mut self, id: ThrottleId) {
        if let Some(throttle) = self.list.get_mut(&id) {
            throttle.in_flight -= 1;
        }
    }
}

impl Effects {
    /// Effects in memory that wait for their throttle.
    #[must_use]
    pub const fn queued(&self) -> usize {
        self.throttles.waiting_for_throttle()
    }

    /// The throttle in which an effect can start now. `None` if it has to wait: then it is queued, or evicted.
    pub(super) fn throttle_for<I>(
        &mut self,
        now: Now,
        position: u64,
        entry: &Entry,
        definition: &EffectDef,
        limits: &EffectLimits,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<Option<ThrottleId>, ProgramError> {
        // It has waited in the queue, and its turn has come.
        if let Some(id) = self.deselect(position) {
            return Ok(Some(id));
        }

        let key = limits.key(&entry.command(), &mut Gas::new(self.config.gas_max))?;
        let name = (definition.name.clone(), key);
        let faults = self.config.faults;
        let throttles_max = self.config.limits.throttles_max;
        let Some(id) =
            self.throttles.get_or_create(now.mono, position, name, limits.each, faults, throttles_max)
        else {
            cx.mark(marks::EFFECT_THROTTLES_CROWDED);
            self.throttles.round.reject(position);

            // If there is room for a throttle, the effect only came at the wrong point of this pass. The next one takes it.
            self.throttles.needs_pass |= self.throttles.list.len() < throttles_max;
            self.evict(position);
            return Ok(None);
        };

        let capacity = self.waiting_capacity();
        let Some(throttle) = self.throttles.list.get_mut(&id) else { return Ok(None) };
        let admits = throttle.round.admits(position);
        let is_first = throttle.selected.is_none() && throttle.queue.is_empty();
        if admits && is_first && throttle.is_open(now.mono) {
            throttle.round.admit(position);
            return Ok(Some(id));
        }

        // A throttle may use half of the free space, so that there is always space for another one.
        let has_space = throttle.queue.len() < capacity.div_ceil(2);
        if admits && has_space {
            throttle.round.admit(position);
            cx.mark(if throttle.is_full() {
                marks::EFFECT_THROTTLE_FULL
            } else {
                marks::EFFECT_THROTTLE_PACED
            });
            self.throttles.tickets += 1;
            self.throttles.queued += 1;
            let ticket = self.throttles.tickets;
            throttle.queue.insert(ticket, position);

            // The effect is woken if its time limit ends while it waits.
            let ends_at = self.ends_at(now, position, &entry.row, definition.retry);
            if let Some(tracked) = self.tracked.get_mut(&position) {
                tracked.state = State::Queued { throttle: id, ticket };
                if let Some(at) = ends_at {
                    self.attempts.wake_at(position, at);
                }
            }
        } else {
            cx.mark(marks::EFFECT_THROTTLE_FORGOTTEN);
            throttle.round.reject(position);
            self.evict(position);
        }
        self.update_throttle(now.mono, id);
        Ok(None)
    }

    /// Updates a throttle after a change: selects the next effect, or sets the time of the next update.
    pub(super) fn update_throttle(&mut self, now: Mono, id: ThrottleId) {
        self.throttles.clear_wakeup(id);
        let Some(throttle) = self.throttles.list.get_mut(&id) else { return };

        // It reads its evicted effects again, unless other keys wait for a throttle. Then it ends to make room.
        let takes_evicted = throttle.round.has_rejected() && !self.throttles.round.has_rejected();

        if throttle.is_idle() && !takes_evicted {
            throttle.wakeup = Wakeup::Idle(throttle.full_at());
            self.throttles.idle.insert((throttle.full_at(), id));
        } else if throttle.selected.is_some()
            || throttle.is_full()
            || (throttle.queue.is_empty() && !takes_evicted)
        {
            // The next update comes when the selected effect starts, or when a call ends.
        } else if !throttle.is_open(now) {
            throttle.wakeup = Wakeup::Opens(throttle.opens_at());
            self.throttles.opening.insert((throttle.opens_at(), id));
        } else if let Some((_, position)) = throttle.queue.first_key_value() {
            let position = *position;
            throttle.selected = Some(position);
            self.leave_throttle_queue(position);
            if let Some(tracked) = self.tracked.get_mut(&position) {
                tracked.state = State::Selected { throttle: id };
            }
            self.ready.insert(position);
        } else {
            // It is open, and all effects that wait for it are on disk.
            self.throttles.needs_pass = true;
        }
    }

    /// Updates throttles that open now, and starts a pass if an idle throttle can be removed for a waiting key.
    pub(super) fn wake_throttles(&mut self, now: Mono) {
        if self.throttles.awaits_start {
            self.throttles.started_at(now);
        }

        while let Some((at, id)) = self.throttles.opening.first().copied()
            && at <= now
        {
            self.update_throttle(now, id);
        }
        let removable = self.throttles.idle.first().is_some_and(|(at, _)| *at <= now);
        self.throttles.needs_pass |= removable && self.throttles.round.has_rejected();
    }

    /// Removes an effect from the queue of its throttle, and returns the throttle.
    pub(super) fn leave_throttle_queue(&mut self, position: u64) -> Option<ThrottleId> {
        let tracked = self.tracked.get_mut(&position)?;
        let State::Queued { throttle, ticket } = tracked.state else { return None };
        tracked.state = State::Ready;
        if let Some(ends_at) = tracked.ends_at {
            self.attempts.cancel_wake(position, ends_at);
        }
        self.throttles.queued -= 1;
        if let Some(throttle) = self.throttles.list.get_mut(&throttle) {
            throttle.queue.remove(&ticket);
        }
        Some(throttle)
    }

    /// The effect is not selected any more. Returns the throttle, which the caller has to update.
    pub(super) fn deselect(&mut self, position: u64) -> Option<ThrottleId> {
        let tracked = self.tracked.get_mut(&position)?;
        let State::Selected { throttle } = tracked.state else { return None };
        tracked.state = State::Ready;
        if let Some(throttle) = self.throttles.list.get_mut(&throttle) {
            throttle.selected = None;
        }
        Some(throttle)
    }

    /// Checks that throttles and effects agree. Tests check how many calls start.
    pub(super) fn check_throttles(&self) -> Result<(), Halt> {
        let mut busy: BTreeMap<ThrottleId, u64> = BTreeMap::new();
        for tracked in self.tracked.values() {
            if let State::InFlight { throttle: Some(throttle), .. } = tracked.state {
                *busy.entry(throttle).or_default() += 1;
            }
        }

        let mut queued = 0;
        for (id, throttle) in &self.throttles.list {
            let busy = busy.remove(id).unwrap_or(0);
            invariant!(
                busy == throttle.in_flight,
                invariants::EFF_8,
                "{busy} calls of {:?} are in flight, but the count is {}",
                throttle.name,
                throttle.in_flight
            );
            queued += throttle.queue.len();
            self.check_queue(*id, throttle)?;
        }

        invariant!(busy.is_empty(), invariants::EFF_8, "calls of removed throttles are in flight: {busy:?}");
        invariant!(
            queued == self.throttles.queued,
            invariants::EFF_8,
            "{queued} effects are queued, but the count is {}",
            self.throttles.queued
        );

        let names = self.throttles.by_name.len();
        let list = self.throttles.list.len();
        invariant!(
            names == list && list <= self.config.limits.throttles_max,
            invariants::EFF_8,
            "there are {list} throttles, but {names} names"
        );
        Ok(())
    }

    /// Checks the state of the effects that a throttle has queued or selected.
    fn check_queue(&self, id: ThrottleId, throttle: &Throttle) -> Result<(), Halt> {
        for (ticket, position) in &throttle.queue {
            let state = self.tracked.get(position).map(|tracked| &tracked.state);
            let waits = state == Some(&State::Queued { throttle: id, ticket: *ticket });
            invariant!(
                waits,
                invariants::EFF_8,
                "{position} is in the queue of {:?}, but its state is {state:?}",
                throttle.name
            );
        }

        let is_selected = throttle.selected.is_none_or(|position| {
            let state = self.tracked.get(&position).map(|tracked| &tracked.state);
            self.ready.contains(&position) && state == Some(&State::Selected { throttle: id })
        });
        invariant!(
            is_selected,
            invariants::EFF_8,
            "throttle {:?} has selected {:?}, which is not ready",
            throttle.name,
            throttle.selected
        );
        Ok(())
    }
}
