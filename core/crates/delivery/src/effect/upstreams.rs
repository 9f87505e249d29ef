//! Upstreams: effects wait while the circuit breaker of the service that they call is open.
//!
//! ```text
//! Ready ── circuit breaker open ─► AwaitingUpstream ── pause over, or circuit breaker closed ─► Ready
//! ```
//!
//! A waiting effect does not count as a call in flight. The number of waiting effects in memory is limited. The others are
//! evicted ([`evicted`](super::evicted)): they are read again when the circuit breaker allows calls and no effect in
//! memory waits for it. So an upstream that does not answer never blocks effects of other upstreams. Probes are chosen in
//! round robin, because an effect that never gets an answer says nothing about the others.

use super::circuit::{Circuit, CircuitState};
use super::open_effects::Entry;
use super::registry::{faults, invariants, marks};
use super::{Effects, Output, State};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_manifest::manifest::EffectDef;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The index of an upstream in the list, which does not change while the process runs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct UpstreamId(usize);

/// A service that several effects may call, and the effects that wait for it.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Upstream {
    name: String,
    circuit: Circuit,
    /// Effects in memory that wait for it.
    waiting: BTreeSet<u64>,
    /// The position of the last effect that was a probe.
    last_probe: u64,
    /// Whether some of its effects were evicted.
    has_evicted: bool,
}

impl Upstream {
    fn has_waiting(&self) -> bool {
        self.has_evicted || !self.waiting.is_empty()
    }
}

/// The upstreams of all effect definitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Upstreams {
    list: Vec<Upstream>,
    by_effect: BTreeMap<Name, UpstreamId>,
    /// The number of waiting effects in memory, for all upstreams.
    waiting: usize,
}

impl Upstreams {
    pub(super) fn of(definitions: &BTreeMap<Name, Arc<EffectDef>>) -> Self {
        let names: BTreeSet<&str> =
            definitions.values().filter_map(|definition| definition.upstream.as_deref()).collect();
        let by_effect = definitions.iter().filter_map(|(name, definition)| {
            let upstream = definition.upstream.as_deref()?;

            // The list is sorted by name, so the index of an upstream is the number of names before it.
            Some((name.clone(), UpstreamId(names.range(..upstream).count())))
        });
        let by_effect = by_effect.collect();

        let new = |name: &str| Upstream {
            name: name.to_owned(),
            circuit: Circuit::new(),
            waiting: BTreeSet::new(),
            last_probe: 0,
            has_evicted: false,
        };
        Self { list: names.into_iter().map(new).collect(), by_effect, waiting: 0 }
    }

    pub(super) const fn waiting(&self) -> usize {
        self.waiting
    }

    pub(super) fn circuits(&self) -> impl Iterator<Item = (&str, CircuitState)> {
        self.list.iter().map(|upstream| (upstream.name.as_str(), upstream.circuit.state()))
    }

    /// The end of the next pause, among the upstreams with waiting effects.
    pub(super) fn deadline(&self) -> Option<Mono> {
        let waited_for = self.list.iter().filter(|upstream| upstream.has_waiting());
        waited_for.filter_map(|upstream| upstream.circuit.until()).min()
    }

    /// All evicted effects are read again.
    pub(super) fn begin_pass(&mut self) {
        self.list.iter_mut().for_each(|upstream| upstream.has_evicted = false);
    }

    fn get(&mut self, id: UpstreamId) -> &mut Upstream {
        &mut self.list[id.0]
    }
}

impl Effects {
    /// The states of all circuit breakers, by the name of the upstream.
    pub fn circuits(&self) -> impl Iterator<Item = (&str, CircuitState)> {
        self.upstreams.circuits()
    }

    /// Effects in memory whose circuit breaker is open.
    #[must_use]
    pub const fn waiting_for_upstream(&self) -> usize {
        self.upstreams.waiting()
    }

    /// Ends pauses that are over and chooses probes. If no effect waits, the pause ends with the next call.
    pub(super) fn wake_upstreams(&mut self, now: Now) {
        for at in 0..self.upstreams.list.len() {
            let upstream = &mut self.upstreams.list[at];
            if upstream.has_waiting() && upstream.circuit.wake(now.mono) {
                self.choose_probe(UpstreamId(at));
            }
        }
    }

    pub(super) fn upstream_of(&self, effect: &Name) -> Option<UpstreamId> {
        self.upstreams.by_effect.get(effect).copied()
    }

    /// Whether a call may start. This also ends a pause that is over.
    pub(super) fn admits(&mut self, now: Now, upstream: UpstreamId) -> bool {
        let circuit = &mut self.upstreams.get(upstream).circuit;
        circuit.wake(now.mono);
        circuit.admits() || self.config.faults.has(faults::EFFECT_IGNORE_CIRCUIT)
    }

    pub(super) fn on_call_started<I>(
        &mut self,
        upstream: UpstreamId,
        token: Token,
        position: u64,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let upstream = self.upstreams.get(upstream);
        if upstream.circuit.on_started(token) {
            upstream.last_probe = position;
            cx.mark(marks::EFFECT_PROBED);
        }
    }

    /// Records an answer. If that closes the circuit breaker, all effects that wait for the upstream become ready.
    pub(super) fn on_upstream_answered(&mut self, now: Now, upstream: UpstreamId) {
        if !self.upstreams.get(upstream).circuit.on_answered(now.mono) {
            return;
        }

        let upstream = self.upstreams.get(upstream);
        let positions = std::mem::take(&mut upstream.waiting);
        if upstream.has_evicted {
            self.begin_pass();
        }
        for position in positions {
            self.leave_upstream(position);
            self.ready.insert(position);
        }
    }

    pub(super) fn on_upstream_failed<I>(
        &mut self,
        now: Now,
        upstream: UpstreamId,
        token: Token,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let last = self.attempts.last();
        let limits = self.config.limits.circuit;
        if self.upstreams.get(upstream).circuit.on_failed(now.mono, token, last, limits) {
            cx.mark(marks::EFFECT_CIRCUIT_OPENED);
        }
    }

    /// The upstream asked to wait for this long.
    pub(super) fn on_pause_requested<I>(
        &mut self,
        now: Now,
        upstream: UpstreamId,
        token: Token,
        retry_after_ms: u64,
        cx: &mut Cx<'_, I, Output>,
    ) {
        cx.mark(marks::EFFECT_ASKED_TO_WAIT);
        let last = self.attempts.last();
        self.upstreams.get(upstream).circuit.on_pause_requested(now.mono, token, last, retry_after_ms);
    }

    pub(super) fn on_call_not_sent(&mut self, upstream: UpstreamId, token: Token) {
        self.upstreams.get(upstream).circuit.on_not_sent(token);
        self.choose_probe(upstream);
    }

    /// If the upstream needs a probe, chooses the next waiting effect in round robin: an effect that never gets an answer
    /// says nothing about the others.
    pub(super) fn choose_probe(&mut self, upstream: UpstreamId) {
        let upstream = self.upstreams.get(upstream);
        if !upstream.circuit.needs_probe() {
            return;
        }

        let after = (Bound::Excluded(upstream.last_probe), Bound::Unbounded);
        let next_in_turn = upstream.waiting.range(after).next().or_else(|| upstream.waiting.first());
        if let Some(position) = next_in_turn.copied() {
            self.leave_upstream(position);
            self.ready.insert(position);
        } else if upstream.has_evicted {
            // All candidates are on disk.
            self.begin_pass();
        }
    }

    /// Lets an effect wait until its upstream can be called: in memory, or only on disk if too many wait already.
    pub(super) fn await_upstream<I>(
        &mut self,
        now: Now,
        position: u64,
        upstream: UpstreamId,
        entry: &Entry,
        definition: &EffectDef,
        cx: &mut Cx<'_, I, Output>,
    ) {
        if self.waiting_capacity() == 0 {
            cx.mark(marks::EFFECT_FORGOTTEN);
            let needs_pass = self.evict(position);
            self.upstreams.get(upstream).has_evicted |= needs_pass;
            return;
        }

        cx.mark(marks::EFFECT_HELD);
        let ends_at = self.ends_at(now, position, &entry.row, definition.retry);
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        tracked.state = State::AwaitingUpstream { upstream };
        if let Some(at) = ends_at {
            self.attempts.wake_at(position, at);
        }
        self.upstreams.waiting += 1;
        self.upstreams.get(upstream).waiting.insert(position);
    }

    /// The effect does not wait for its upstream any more. The caller puts it into another queue.
    pub(super) fn leave_upstream(&mut self, position: u64) {
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        let State::AwaitingUpstream { upstream } = tracked.state else { return };
        tracked.state = State::Ready;
        if let Some(ends_at) = tracked.ends_at {
            self.attempts.cancel_wake(position, ends_at);
        }
        self.upstreams.waiting -= 1;
        self.upstreams.get(upstream).waiting.remove(&position);
    }

    /// Checks INV-EFF-7, and that the waiting effects are counted and in the right state.
    pub(super) fn check_upstreams(&self) -> Result<(), Halt> {
        let mut waiting = 0;
        for (at, upstream) in self.upstreams.list.iter().enumerate() {
            waiting += upstream.waiting.len();
            for position in &upstream.waiting {
                let state = self.tracked.get(position).map(|tracked| &tracked.state);
                let agrees = matches!(state, Some(State::AwaitingUpstream { upstream }) if upstream.0 == at);
                invariant!(
                    agrees,
                    invariants::EFF_3,
                    "{position} waits for {}, but its state is {state:?}",
                    upstream.name
                );
            }

            let Some(last_before) = upstream.circuit.last_before() else { continue };
            let started = self.attempts.started_after(last_before).filter(|position| {
                let state = self.tracked.get(position).map(|tracked| &tracked.state);
                matches!(state, Some(State::InFlight { upstream: Some(id), .. }) if id.0 == at)
            });
            let started = started.count();
            invariant!(
                started <= 1,
                invariants::EFF_7,
                "{started} calls to {} started since its circuit breaker opened",
                upstream.name
            );
        }

        invariant!(
            waiting == self.upstreams.waiting,
            invariants::EFF_3,
            "{waiting} effects wait, but the count is {}",
            self.upstreams.waiting
        );

        let accounted = self.tracked.len() as u64 + self.evicted.count();
        invariant!(
            accounted <= self.open,
            invariants::EFF_3,
            "{accounted} effects are known, but only {} are open",
            self.open
        );
        Ok(())
    }
}
