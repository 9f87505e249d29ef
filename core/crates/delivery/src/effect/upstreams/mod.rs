//! Upstreams: effects wait while the circuit breaker of the service that they call is open.
//!
//! ```text
//! Ready ── circuit breaker open ─► AwaitingUpstream ── pause over, or circuit breaker closed ─► Ready
//! ```
//!
//! A waiting effect does not count as a call in flight. The number of waiting effects in memory is limited. The others are
//! evicted ([`evicted`](super::evicted)): they are read again when the circuit breaker allows calls and no effect in
//! memory waits for it. So an upstream that does not answer never blocks effects of other upstreams.
//!
//! An effect that always fails says nothing about the others. So the probe is the newest effect that was never called. If
//! there is none, the others are chosen in round robin.
//!
//! A service that does not accept the credentials of a call is healthy, and other tenants or effects may have other
//! credentials. So an attempt has two upstreams ([`Gates`]): its service, and its credentials for that service. The second
//! one counts as computed.
//!
//! A computed upstream gets its circuit breaker with its first failure, and loses it with its next answer. Its name may be
//! personal. So in an application with personal fields, it also loses it when it is no longer used.
//!
//! Limit: [`COMPUTED_MAX`] computed upstreams have a circuit breaker. Beyond that, the retries of an effect share one for
//! all further services, and one for all further credentials. Their first attempts do not wait.

mod stored;

use super::circuit::{Circuit, CircuitState, Failure};
use super::delays::OpenCircuit;
use super::open_effects::Entry;
use super::registry::{faults, invariants, marks};
use super::{Effects, Output, State};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_manifest::manifest::EffectDef;
use cloudlysis_manifest::program::{Gas, ProgramError};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The largest number of computed upstreams with a circuit breaker.
pub(super) const COMPUTED_MAX: usize = 256;

/// How long after its last failure an unused circuit breaker may make room for another, in milliseconds.
pub(super) const UNUSED_MS: u64 = 60_000;

/// What a circuit breaker stands for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum UpstreamId {
    Service(Arc<str>),
    /// The credentials with which an effect calls a service for a tenant.
    Credentials {
        service: Arc<str>,
        effect: Name,
        tenant: TenantId,
    },
    /// Those credentials of an effect for which there is no room.
    OtherCredentials {
        effect: Name,
    },
}

/// The upstreams of an attempt. It starts only if both admit it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Gates {
    pub(super) service: UpstreamId,
    pub(super) credentials: UpstreamId,
}

impl Gates {
    pub(super) const fn both(&self) -> [&UpstreamId; 2] {
        [&self.service, &self.credentials]
    }
}

/// The circuit breaker of an upstream, and the effects that wait for it.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Upstream {
    /// The effect that computed its name; `None` if a manifest has the name.
    computed_by: Option<Name>,
    circuit: Circuit,
    failed_at: Mono,
    /// For operators: since when its calls fail, and how the last one did.
    failing: Option<(Wall, Arc<str>)>,
    /// Effects in memory that wait for it.
    waiting: BTreeSet<u64>,
    /// Those of them that were never called.
    untried: BTreeSet<u64>,
    /// The position of the last effect that was a probe.
    last_probe: u64,
    /// Whether some of its effects were evicted.
    has_evicted: bool,
}

impl Upstream {
    const fn new(computed_by: Option<Name>) -> Self {
        Self {
            computed_by,
            circuit: Circuit::new(),
            failed_at: Mono::ZERO,
            failing: None,
            waiting: BTreeSet::new(),
            untried: BTreeSet::new(),
            last_probe: 0,
            has_evicted: false,
        }
    }

    fn as_open_circuit(&self, id: &UpstreamId, now: Now) -> Option<OpenCircuit> {
        let (since, error) = self.failing.clone().filter(|_| self.circuit.state() != CircuitState::Closed)?;
        let (upstream, is_for_credentials) = match id {
            UpstreamId::Service(name) => (Arc::clone(name), false),
            UpstreamId::Credentials { service, .. } => (Arc::clone(service), true),
            UpstreamId::OtherCredentials { effect } => (effect.as_str().into(), true),
        };
        let next_call_at = self.circuit.until(!self.untried.is_empty()).map(|at| now.wall_of_deadline(at));
        Some(OpenCircuit { upstream, is_for_credentials, since, error, next_call_at })
    }

    fn has_waiting(&self) -> bool {
        self.has_evicted || !self.waiting.is_empty()
    }

    fn is_in_use(&self) -> bool {
        self.has_waiting() || self.circuit.probes() > 0
    }

    fn can_be_removed(&self, now: Mono) -> bool {
        let is_paused = self.circuit.until(false).is_some_and(|until| until > now);
        let is_unused = !self.is_in_use() && now.ms_since(self.failed_at) >= UNUSED_MS;
        self.computed_by.is_some() && is_unused && !is_paused
    }
}

/// The upstreams that the manifests name, and the computed ones that have failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Upstreams {
    by_name: BTreeMap<UpstreamId, Upstream>,
    /// The service of each effect. If it computes them, the one that its retries share when there are too many.
    by_effect: BTreeMap<Name, Arc<str>>,
    /// The largest size of `by_name`, without [`UpstreamId::OtherCredentials`].
    capacity: usize,
    /// The number of waiting effects in memory, for all upstreams.
    waiting: usize,
    /// Read at the start, and not opened yet.
    stored: Vec<stored::StoredCircuit>,
    /// The row has circuit breakers of effects that were removed.
    has_stale_row: bool,
}

impl Upstreams {
    fn of(definitions: &BTreeMap<Name, Arc<EffectDef>>) -> Self {
        let by_effect: BTreeMap<Name, Arc<str>> = definitions
            .iter()
            .filter_map(|(name, definition)| Some((name.clone(), Arc::<str>::from(definition.upstream()?))))
            .collect_tree();
        let by_name: BTreeMap<UpstreamId, Upstream> = by_effect
            .values()
            .map(|id| (UpstreamId::Service(Arc::clone(id)), Upstream::new(None)))
            .collect_tree();
        Self {
            capacity: by_name.len() + COMPUTED_MAX,
            by_name,
            by_effect,
            waiting: 0,
            stored: Vec::new(),
            has_stale_row: false,
        }
    }

    pub(super) const fn waiting(&self) -> usize {
        self.waiting
    }

    /// The end of the next pause, among the upstreams with waiting effects.
    pub(super) fn deadline(&self) -> Option<Mono> {
        let waited_for = self.by_name.values().filter(|upstream| upstream.has_waiting());
        waited_for.filter_map(|upstream| upstream.circuit.until(!upstream.untried.is_empty())).min()
    }

    /// All evicted effects are read again.
    pub(super) fn begin_pass(&mut self) {
        self.by_name.values_mut().for_each(|upstream| upstream.has_evicted = false);
    }

    /// Whether an upstream has a circuit breaker, or can get one. Removes unused ones if that is necessary.
    fn make_room_for(&mut self, now: Mono, id: &UpstreamId) -> bool {
        if self.by_name.contains_key(id) || matches!(id, UpstreamId::OtherCredentials { .. }) {
            return true;
        }
        if self.by_name.len() >= self.capacity {
            self.by_name.retain(|_, upstream| !upstream.can_be_removed(now));
        }
        self.by_name.len() < self.capacity
    }

    /// The circuit breaker that records a failure of this effect; `None` if there is no room for it.
    fn failing(&mut self, now: Mono, id: &UpstreamId, effect: &Name) -> Option<&mut Circuit> {
        if !self.make_room_for(now, id) {
            return None;
        }
        let upstream = self.by_name.entry(id.clone()).or_insert_with(|| Upstream::new(Some(effect.clone())));
        upstream.failed_at = now;
        Some(&mut upstream.circuit)
    }
}

impl Effects {
    /// The states of the circuit breakers, by the name of the upstream. Computed upstreams have no limit on their names, so
    /// they appear under the name of their effect, or of its fixed service: with the worst state of those for which effects
    /// wait.
    pub fn circuits(&self) -> impl Iterator<Item = (&str, CircuitState)> {
        let mut states: BTreeMap<&str, CircuitState> = BTreeMap::new();
        for (id, upstream) in &self.upstreams.by_name {
            let name = match (&upstream.computed_by, id) {
                (None, UpstreamId::Service(name)) => Some(name),
                (Some(effect), _) if upstream.is_in_use() => self.upstreams.by_effect.get(effect),
                (..) => None,
            };
            let Some(name) = name else { continue };

            let worst = states.entry(name.as_ref()).or_insert(CircuitState::Closed);
            *worst = upstream.circuit.state().max(*worst);
        }
        states.into_iter()
    }

    /// The circuit breakers that are not closed.
    pub(super) fn open_circuits(&self, now: Now) -> BTreeMap<&UpstreamId, OpenCircuit> {
        let all = self.upstreams.by_name.iter();
        all.filter_map(|(id, upstream)| Some((id, upstream.as_open_circuit(id, now)?))).collect_tree()
    }

    /// Remembers for operators how a call has failed.
    pub(super) fn note_failure(&mut self, now: Now, id: &UpstreamId, error: &str) {
        if let Some(upstream) = self.upstreams.by_name.get_mut(id) {
            let since = upstream.failing.as_ref().map_or(now.wall, |(since, _)| *since);
            upstream.failing = Some((since, error.into()));
        }
    }

    /// Effects in memory whose circuit breaker is open.
    #[must_use]
    pub const fn waiting_for_upstream(&self) -> usize {
        self.upstreams.waiting()
    }

    /// Removes the unused circuit breakers whose names may be personal. No erasure finds them.
    pub(super) fn forget_personal_upstreams<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) {
        let definitions = &self.config.definitions;
        let may_be_personal = |upstream: &Upstream| {
            upstream
                .computed_by
                .as_ref()
                .and_then(|effect| definitions.get(effect))
                .is_some_and(|effect| effect.hides_values)
        };

        let count_before = self.upstreams.by_name.len();
        self.upstreams
            .by_name
            .retain(|_, upstream| !(upstream.can_be_removed(now.mono) && may_be_personal(upstream)));
        if std::mem::take(&mut self.upstreams.has_stale_row) || self.upstreams.by_name.len() < count_before {
            self.upstreams.store(now, cx);
            cx.remove_copies(now);
        }
    }

    /// Ends pauses that are over and chooses probes. If no effect waits, the pause ends with the next call.
    pub(super) fn wake_upstreams(&mut self, now: Now) {
        let mut woken = Vec::new();
        for (id, upstream) in &mut self.upstreams.by_name {
            if upstream.has_waiting() && upstream.circuit.wake(now.mono, !upstream.untried.is_empty()) {
                woken.push(id.clone());
            }
        }
        for id in &woken {
            self.choose_probe(id);
        }
    }

    /// Determines the upstreams of the next attempt of an effect in memory; `None` if its definition calls no service.
    pub(super) fn assign_gates(
        &mut self,
        now: Now,
        position: u64,
        entry: &mut Entry,
        definition: &EffectDef,
    ) -> Result<Option<Gates>, ProgramError> {
        let effect = &definition.name;
        let Some(shared) = self.upstreams.by_effect.get(effect).cloned() else { return Ok(None) };

        // An earlier definition can call another service, whose failures must not stop the current one.
        let own = definition.upstream().filter(|own| **own != *shared).map(Arc::from);
        let name = self
            .computed_service(entry, definition)?
            .map(Arc::from)
            .or(own)
            .unwrap_or_else(|| Arc::clone(&shared));

        let service = UpstreamId::Service(Arc::clone(&name));
        let credentials =
            UpstreamId::Credentials { service: name, effect: effect.clone(), tenant: entry.tenant.clone() };
        let mut own_or = |own: UpstreamId, other: UpstreamId| {
            let has_room = entry.row.attempts == 0 || self.upstreams.make_room_for(now.mono, &own);
            if has_room { own } else { other }
        };
        let gates = Gates {
            service: own_or(service, UpstreamId::Service(shared)),
            credentials: own_or(credentials, UpstreamId::OtherCredentials { effect: effect.clone() }),
        };

        // It may have been chosen as the probe of an upstream that it leaves.
        let earlier =
            self.tracked.get_mut(&position).and_then(|tracked| tracked.gates.replace(gates.clone()));
        if let Some(earlier) = earlier.filter(|earlier| *earlier != gates) {
            self.choose_probes(&earlier);
        }
        Ok(Some(gates))
    }

    /// Ends the pauses of the circuit breakers of an effect, so that they allow a probe. Returns whether there was a pause.
    pub(super) fn end_pauses(&mut self, now: Now, entry: &mut Entry, dry_run: bool) -> bool {
        let Some(definition) = self.config.definitions.get(&entry.row.effect) else { return false };
        let effect = definition.name.clone();
        let Some(shared) = self.upstreams.by_effect.get(&effect).cloned() else { return false };
        let computed = self.computed_service(entry, definition).ok().flatten();

        let service = computed.map_or(shared, Arc::from);
        let tenant = entry.tenant.clone();
        let credentials = UpstreamId::Credentials { service: Arc::clone(&service), effect, tenant };

        let mut has_pause = false;
        for id in [UpstreamId::Service(service), credentials] {
            let Some(upstream) = self.upstreams.by_name.get_mut(&id) else { continue };
            has_pause |= upstream.circuit.has_own_pause();
            if !dry_run {
                upstream.circuit.end_own_pause(now.mono);
            }
        }
        has_pause
    }

    /// The name of the service of an attempt, if its definition computes it. The entry keeps the address for the call.
    fn computed_service(
        &self,
        entry: &mut Entry,
        definition: &EffectDef,
    ) -> Result<Option<String>, ProgramError> {
        // Injected fault: with `EFFECT_SHARE_CIRCUIT`, no upstream is computed, so all share one circuit breaker.
        if !definition.computes_upstream() || self.config.faults.has(faults::EFFECT_SHARE_CIRCUIT) {
            return Ok(None);
        }

        // If the address cannot be computed, the start of the attempt finds that too, and reports it.
        let command = entry.command();
        entry.address = definition.address(&command, &mut Gas::new(self.config.gas_max)).ok();
        definition.computed_upstream(entry.address.as_ref(), &command, &mut Gas::new(self.config.gas_max))
    }

    /// The upstreams that were last assigned to an effect in memory.
    pub(super) fn gates_at(&self, position: u64) -> Option<Gates> {
        self.tracked.get(&position)?.gates.clone()
    }

    /// The upstream for which the next attempt of an effect must wait, if there is one.
    pub(super) fn blocking_upstream<'g>(
        &mut self,
        now: Now,
        gates: &'g Gates,
        entry: &Entry,
    ) -> Option<&'g UpstreamId> {
        gates.both().into_iter().find(|id| !self.admits(now, id, entry))
    }

    /// Whether an upstream lets the next attempt of an effect start. This also ends a pause that is over.
    fn admits(&mut self, now: Now, id: &UpstreamId, entry: &Entry) -> bool {
        let is_untried = self.is_untried(entry);
        let Some(upstream) = self.upstreams.by_name.get_mut(id) else { return true };
        upstream.circuit.wake(now.mono, is_untried);
        upstream.circuit.admits(is_untried) || self.config.faults.has(faults::EFFECT_IGNORE_CIRCUIT)
    }

    /// INV-EFF-14: an effect that was never called does not wait behind retries.
    fn is_untried(&self, entry: &Entry) -> bool {
        entry.row.attempts == 0 && !self.config.faults.has(faults::EFFECT_PROBE_WITH_RETRIES)
    }

    pub(super) fn on_call_started<I>(
        &mut self,
        now: Now,
        gates: &Gates,
        token: Token,
        position: u64,
        cx: &mut Cx<'_, I, Output>,
    ) {
        for id in gates.both() {
            let Some(upstream) = self.upstreams.by_name.get_mut(id) else { continue };
            if upstream.circuit.on_started(now.mono, token, self.config.limits.circuit) {
                upstream.last_probe = position;
                cx.mark(marks::EFFECT_PROBED);
            }
        }
    }

    /// Records a response. If that closes the circuit breaker, all effects that wait for the upstream become ready.
    pub(super) fn on_upstream_responded(&mut self, now: Now, id: &UpstreamId, token: Token) {
        let Some(upstream) = self.upstreams.by_name.get_mut(id) else { return };
        let has_closed = upstream.circuit.on_responded(now.mono, token);
        let is_closed = upstream.circuit.state() == CircuitState::Closed;
        let is_obsolete = upstream.computed_by.is_some() && is_closed;
        if is_closed {
            upstream.failing = None;
        }

        if has_closed {
            let positions = std::mem::take(&mut upstream.waiting);
            if upstream.has_evicted {
                self.begin_pass();
            }
            for position in positions {
                self.leave_upstream(position);
                self.ready.insert(position);
            }
        }
        if is_obsolete {
            self.upstreams.by_name.remove(id);
        }
    }

    /// Records a failed call, which may open the circuit breaker. It is ignored if there is no room for a circuit breaker.
    pub(super) fn on_upstream_failed<I>(
        &mut self,
        now: Now,
        id: &UpstreamId,
        effect: &Name,
        token: Token,
        failure: Failure,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let last = self.attempts.last();
        let limits = self.config.limits.circuit;
        let Some(circuit) = self.upstreams.failing(now.mono, id, effect) else { return };
        if circuit.on_failed(now.mono, token, last, failure, limits) {
            cx.mark(marks::EFFECT_CIRCUIT_OPENED);
        }
    }

    /// The upstream asked to wait for this long.
    pub(super) fn on_pause_requested<I>(
        &mut self,
        now: Now,
        id: &UpstreamId,
        effect: &Name,
        token: Token,
        retry_after_ms: u64,
        cx: &mut Cx<'_, I, Output>,
    ) {
        cx.mark(marks::EFFECT_ASKED_TO_WAIT);
        let last = self.attempts.last();
        if let Some(circuit) = self.upstreams.failing(now.mono, id, effect) {
            circuit.on_pause_requested(now.mono, token, last, retry_after_ms);
        }
    }

    /// Records the end of a call that says nothing about this upstream.
    pub(super) fn on_inconclusive(&mut self, id: &UpstreamId, token: Token) {
        if let Some(upstream) = self.upstreams.by_name.get_mut(id) {
            upstream.circuit.on_inconclusive(token);
        }
        self.choose_probe(id);
    }

    /// An effect with these upstreams may have been chosen as a probe, and is not called now: another one takes its place.
    pub(super) fn choose_probes(&mut self, gates: &Gates) {
        for id in gates.both() {
            self.choose_probe(id);
        }
    }

    /// If the upstream needs a probe, chooses the newest effect that was never called, or else the next one in round robin.
    fn choose_probe(&mut self, id: &UpstreamId) {
        let Some(upstream) = self.upstreams.by_name.get(id) else { return };
        if !upstream.circuit.needs_probe() || !upstream.circuit.admits(!upstream.untried.is_empty()) {
            return;
        }

        let after = (Bound::Excluded(upstream.last_probe), Bound::Unbounded);
        let next_in_turn = upstream.waiting.range(after).next().or_else(|| upstream.waiting.first());
        if let Some(position) = upstream.untried.last().or(next_in_turn).copied() {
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
        id: &UpstreamId,
        entry: &Entry,
        definition: &EffectDef,
        cx: &mut Cx<'_, I, Output>,
    ) {
        if self.waiting_capacity() == 0 {
            cx.mark(marks::EFFECT_FORGOTTEN);
            let needs_pass = self.evict(position);
            if let Some(upstream) = self.upstreams.by_name.get_mut(id) {
                upstream.has_evicted |= needs_pass;
            }
            return;
        }

        cx.mark(marks::EFFECT_HELD);
        let is_untried = self.is_untried(entry);
        let ends_at = self.ends_at(now, position, &entry.row, definition.retry);
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        let Some(upstream) = self.upstreams.by_name.get_mut(id) else { return };
        tracked.state = State::AwaitingUpstream;
        if let Some(at) = ends_at {
            self.attempts.wake_at(position, at);
        }
        upstream.waiting.insert(position);
        if is_untried {
            upstream.untried.insert(position);
        }
        self.upstreams.waiting += 1;
    }

    /// The effect does not wait for its upstream any more. The caller puts it into another queue.
    pub(super) fn leave_upstream(&mut self, position: u64) {
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        let (State::AwaitingUpstream, Some(gates)) = (&tracked.state, &tracked.gates) else { return };
        for id in gates.both() {
            let Some(upstream) = self.upstreams.by_name.get_mut(id) else { continue };
            upstream.waiting.remove(&position);
            upstream.untried.remove(&position);
        }
        self.upstreams.waiting -= 1;

        tracked.state = State::Ready;
        if let Some(ends_at) = tracked.ends_at {
            self.attempts.cancel_wake(position, ends_at);
        }
    }

    /// The state of an effect, if it is in memory and has this upstream.
    fn state_with(&self, position: u64, id: &UpstreamId) -> Option<&State> {
        let tracked = self.tracked.get(&position)?;
        tracked.gates.as_ref()?.both().contains(&id).then_some(&tracked.state)
    }

    /// Checks INV-EFF-7, and that the waiting effects are counted and in the right state.
    pub(super) fn check_upstreams(&self) -> Result<(), Halt> {
        let mut waiting = 0;
        for (id, upstream) in &self.upstreams.by_name {
            waiting += upstream.waiting.len();
            for position in upstream.waiting.union(&upstream.untried) {
                let state = self.state_with(*position, id);
                invariant!(
                    state == Some(&State::AwaitingUpstream),
                    invariants::EFF_3,
                    "{position} waits for {id:?}, but its state is {state:?}"
                );
            }

            let Some(last_before) = upstream.circuit.last_before() else { continue };
            let started = self.attempts.started_after(last_before);
            let started = started.filter(|position| self.state_with(**position, id).is_some()).count();
            let probes = upstream.circuit.probes();
            invariant!(
                started <= probes,
                invariants::EFF_7,
                "{started} calls to {id:?} started since its circuit breaker opened, but {probes} are probes"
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
