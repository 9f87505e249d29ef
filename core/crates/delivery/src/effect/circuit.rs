//! The circuit breaker of an upstream: it stops calls after several failures in a row.
//!
//! ```text
//! closed ── failures_max in a row ──► open ── pause over ──► half-open ── one call ── answered ──► closed
//!                                      ▲                                     │
//!                                      └────────── failed: a longer pause ───┘
//! ```
//!
//! A failure is a call without a response, a call that could not be sent now, or a response that says that the upstream is
//! overloaded. For credentials, it is a response that does not accept them. Any other response closes the circuit breaker,
//! also the response to a call that started before it opened. The failure of such a call changes nothing.
//!
//! An upstream may ask to wait. This opens the circuit breaker at once, for the requested time. Answers to earlier calls do
//! not close it before that time is over.
//!
//! The pause doubles each time, from `pause_ms` to `pause_ms_max`. A few requests may fail for ever at a healthy upstream,
//! so first attempts have a pause of their own. It begins again only when a first attempt fails, and doubles only if that
//! [`Failure`] is one of the whole upstream.
//!
//! A probe may hang until its timeout. So after a pause without its result, a first attempt may start as another probe.
//! That pause doubles with each probe in flight. A retry is a probe only if no other probe is in flight.
//!
//! The pause of a service survives a restart (`upstreams::stored`).

use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::time::Mono;
use serde::{Deserialize, Serialize};

/// When a circuit breaker opens, and for how long.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CircuitLimits {
    /// Failures in a row after which it opens.
    pub failures_max: u32,
    /// The first pause, in milliseconds.
    pub pause_ms: u64,
    /// The longest pause, in milliseconds.
    pub pause_ms_max: u64,
}

impl CircuitLimits {
    /// The length of the nth pause in a row, from 1.
    fn nth_pause_ms(self, nth: u32) -> u64 {
        // The exponent is limited, so that the shift cannot overflow.
        self.pause_ms.saturating_mul(1 << (nth - 1).min(32)).min(self.pause_ms_max)
    }
}

/// What a failed call says about calls that were not tried yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// Nothing: this request has failed before.
    Repeated,
    /// Little: the upstream answered a first attempt with an error that may be about this request only.
    OfRequest,
    /// They will probably fail too: a first attempt had no response, or the upstream asks for fewer calls.
    OfUpstream,
}

/// The state of a circuit breaker, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CircuitState {
    /// All calls are allowed.
    Closed,
    /// Single calls are allowed, as probes.
    HalfOpen,
    /// No calls are allowed.
    Open,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Circuit {
    state: State,
    /// The number of pauses in a row for first attempts.
    first_attempt_pauses: u32,
    /// From this time on, a first attempt may be the probe.
    first_attempt_at: Mono,
    /// The calls in flight that started since it opened.
    probes: Vec<Token>,
}

/// The pause of an open circuit breaker, by the clock `T`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Pause<T> {
    pub(super) until: T,
    pub(super) pauses: u32,
    /// The upstream itself asked for it.
    pub(super) requested: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    Closed {
        failures: u32,
    },
    Open {
        last_before: Token,
        pauses: u32,
        until: Mono,
        /// The upstream itself asked for this pause.
        requested: bool,
    },
    HalfOpen {
        last_before: Token,
        pauses: u32,
        /// If a probe has started: when a first attempt may follow it, although it has no result yet.
        next_probe_at: Option<Mono>,
    },
}

impl Circuit {
    pub(super) const fn new() -> Self {
        let state = State::Closed { failures: 0 };
        Self { state, first_attempt_pauses: 0, first_attempt_at: Mono::ZERO, probes: Vec::new() }
    }

    /// A circuit breaker in a pause that an earlier process has begun. `last` is the last call that started.
    pub(super) const fn paused(Pause { until, pauses, requested }: Pause<Mono>, last: Token) -> Self {
        let state = State::Open { last_before: last, pauses, until, requested };
        Self { state, first_attempt_pauses: 1, first_attempt_at: Mono::ZERO, probes: Vec::new() }
    }

    /// Its current or last pause; `None` while it is closed.
    pub(super) const fn pause(&self) -> Option<Pause<Mono>> {
        match self.state {
            State::Closed { .. } => None,
            State::Open { until, pauses, requested, .. } => Some(Pause { until, pauses, requested }),
            State::HalfOpen { pauses, .. } => Some(Pause { until: Mono::ZERO, pauses, requested: false }),
        }
    }

    pub(super) const fn state(&self) -> CircuitState {
        match self.state {
            State::Closed { .. } => CircuitState::Closed,
            State::HalfOpen { .. } => CircuitState::HalfOpen,
            State::Open { .. } => CircuitState::Open,
        }
    }

    /// The last call that started before it opened; `None` while it is closed.
    pub(super) const fn last_before(&self) -> Option<Token> {
        match self.state {
            State::Closed { .. } => None,
            State::Open { last_before, .. } | State::HalfOpen { last_before, .. } => Some(last_before),
        }
    }

    /// When the pause is over, if there is one: for a first attempt, or for a retry.
    pub(super) fn until(&self, is_first_attempt: bool) -> Option<Mono> {
        match self.state {
            State::Open { until, requested: false, .. } if is_first_attempt => {
                Some(until.min(self.first_attempt_at))
            }
            State::Open { until, .. } => Some(until),
            State::HalfOpen { next_probe_at, .. } if is_first_attempt => next_probe_at,
            State::Closed { .. } | State::HalfOpen { .. } => None,
        }
    }

    /// Ends a pause that is over. Returns whether it did.
    pub(super) fn wake(&mut self, now: Mono, is_first_attempt: bool) -> bool {
        let is_over = self.until(is_first_attempt).is_some_and(|until| until <= now);
        match self.state {
            State::Open { last_before, pauses, .. } | State::HalfOpen { last_before, pauses, .. }
                if is_over =>
            {
                self.state = State::HalfOpen { last_before, pauses, next_probe_at: None };
                true
            }
            State::Open { .. } | State::Closed { .. } | State::HalfOpen { .. } => false,
        }
    }

    /// Whether it is in a pause that the upstream did not ask for.
    pub(super) const fn has_own_pause(&self) -> bool {
        matches!(self.state, State::Open { requested: false, .. })
    }

    /// Lets such a pause be over now.
    pub(super) fn end_own_pause(&mut self, now: Mono) {
        if let State::Open { until, requested: false, .. } = &mut self.state {
            *until = now.min(*until);
        }
    }

    /// The number of probes in flight.
    pub(super) const fn probes(&self) -> usize {
        self.probes.len()
    }

    /// Whether a first attempt, or a retry, may start.
    pub(super) const fn admits(&self, is_first_attempt: bool) -> bool {
        let may_probe = is_first_attempt || self.probes.is_empty();
        matches!(self.state, State::Closed { .. }) || (self.needs_probe() && may_probe)
    }

    /// Whether the next call is a probe.
    pub(super) const fn needs_probe(&self) -> bool {
        matches!(self.state, State::HalfOpen { next_probe_at: None, .. })
    }

    /// Records the start of a call. Returns whether it is a probe.
    pub(super) fn on_started(&mut self, now: Mono, token: Token, limits: CircuitLimits) -> bool {
        let State::HalfOpen { next_probe_at: next_probe_at @ None, .. } = &mut self.state else {
            return false;
        };
        self.probes.push(token);

        let in_flight = u32::try_from(self.probes.len()).unwrap_or(u32::MAX);
        let pause_ms = limits.nth_pause_ms(in_flight.max(self.first_attempt_pauses));
        *next_probe_at = Some(now.plus_ms(pause_ms));
        true
    }

    /// Records a response of the upstream. Returns whether it closed the circuit breaker.
    pub(super) fn on_responded(&mut self, now: Mono, token: Token) -> bool {
        self.end_probe(token);
        if matches!(self.state, State::Open { until, requested: true, .. } if until > now) {
            return false;
        }
        let before = self.state();
        *self = Self::new();
        before != CircuitState::Closed
    }

    /// Records a failed call. Returns whether it opened the circuit breaker. `last` is the last call that started.
    pub(super) fn on_failed(
        &mut self,
        now: Mono,
        token: Token,
        last: Token,
        failure: Failure,
        limits: CircuitLimits,
    ) -> bool {
        let was_probe = self.end_probe(token);
        let (last_before, pauses) = match &mut self.state {
            State::Closed { failures } => {
                *failures += 1;
                if *failures < limits.failures_max {
                    return false;
                }
                (last, 1)
            }
            State::HalfOpen { last_before, pauses, .. } if was_probe => (*last_before, *pauses + 1),
            // The call started before the circuit breaker last opened, so its failure is nothing new.
            State::Open { .. } | State::HalfOpen { .. } => return false,
        };

        let has_just_opened = pauses == 1;
        if has_just_opened || failure != Failure::Repeated {
            let earlier = if failure == Failure::OfUpstream { self.first_attempt_pauses } else { 0 };
            self.first_attempt_pauses = earlier + 1;
            self.first_attempt_at = now.plus_ms(limits.nth_pause_ms(self.first_attempt_pauses));
        }

        let until = now.plus_ms(limits.nth_pause_ms(pauses));
        self.state = State::Open { last_before, pauses, until, requested: false };
        true
    }

    /// Opens the circuit breaker because the upstream asked to wait. `last` is the last call that started.
    pub(super) fn on_pause_requested(&mut self, now: Mono, token: Token, last: Token, retry_after_ms: u64) {
        self.end_probe(token);
        let requested_until = now.plus_ms(retry_after_ms);
        let (last_before, pauses, until) = match self.state {
            State::Closed { .. } => (last, 1, requested_until),
            State::Open { last_before, pauses, until, requested: _ } => {
                (last_before, pauses, until.max(requested_until))
            }
            State::HalfOpen { last_before, pauses, .. } => (last_before, pauses, requested_until),
        };
        self.state = State::Open { last_before, pauses, until, requested: true };
    }

    /// Records the end of a call that says nothing about the upstream. If it was a probe, another one is needed.
    pub(super) fn on_inconclusive(&mut self, token: Token) {
        let was_probe = self.end_probe(token);
        if was_probe && let State::HalfOpen { next_probe_at, .. } = &mut self.state {
            *next_probe_at = None;
        }
    }

    /// Forgets a call that has ended. Returns whether it was a probe.
    fn end_probe(&mut self, token: Token) -> bool {
        let was_probe = self.probes.contains(&token);
        self.probes.retain(|probe| *probe != token);
        was_probe
    }
}
