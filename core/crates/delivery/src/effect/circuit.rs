//! The circuit breaker of an upstream: it stops calls after several failures in a row.
//!
//! ```text
//! closed ── failures_max in a row ──► open ── pause over ──► half-open ── one call ── answered ──► closed
//!                                      ▲                                     │
//!                                      └────────── failed: a longer pause ───┘
//! ```
//!
//! A failure is a call without an answer, a call that could not be sent now, or an answer that says that the upstream is
//! overloaded or does not accept the credentials. Any other answer closes the circuit breaker, also the answer to a call
//! that started before it opened. The failure of such a call changes nothing.
//!
//! An upstream may ask to wait. This opens the circuit breaker at once, for the requested time. Answers to earlier calls do
//! not close it before that time is over.
//!
//! The pause doubles each time, from `pause_ms` to `pause_ms_max`. A few requests may fail for ever at a healthy upstream,
//! so first attempts have a pause of their own. It begins again only when a first attempt fails, and doubles only if that
//! [`Failure`] is one of the whole upstream.
//!
//! Nothing is stored, on purpose: after a restart all circuit breakers are closed.

use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::time::Mono;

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
    /// They will probably fail too: a first attempt had no answer, or the upstream is unavailable.
    OfUpstream,
}

/// The state of a circuit breaker, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CircuitState {
    /// All calls are allowed.
    Closed,
    /// One call is allowed, as a probe.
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
        /// The probe, if it has started.
        probe: Option<Token>,
    },
}

impl Circuit {
    pub(super) const fn new() -> Self {
        Self { state: State::Closed { failures: 0 }, first_attempt_pauses: 0, first_attempt_at: Mono::ZERO }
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
            State::Closed { .. } | State::HalfOpen { .. } => None,
        }
    }

    /// Ends a pause that is over. Returns whether it did.
    pub(super) fn wake(&mut self, now: Mono, is_first_attempt: bool) -> bool {
        let is_over = self.until(is_first_attempt).is_some_and(|until| until <= now);
        match self.state {
            State::Open { last_before, pauses, .. } if is_over => {
                self.state = State::HalfOpen { last_before, pauses, probe: None };
                true
            }
            State::Open { .. } | State::Closed { .. } | State::HalfOpen { .. } => false,
        }
    }

    /// Whether the probe is in flight.
    pub(super) const fn is_probing(&self) -> bool {
        matches!(self.state, State::HalfOpen { probe: Some(_), .. })
    }

    /// Whether a call may start.
    pub(super) const fn admits(&self) -> bool {
        matches!(self.state, State::Closed { .. } | State::HalfOpen { probe: None, .. })
    }

    /// Whether the next call is the probe.
    pub(super) const fn needs_probe(&self) -> bool {
        matches!(self.state, State::HalfOpen { probe: None, .. })
    }

    /// Records the start of a call. Returns whether it is the probe.
    pub(super) const fn on_started(&mut self, token: Token) -> bool {
        if let State::HalfOpen { probe: probe @ None, .. } = &mut self.state {
            *probe = Some(token);
            return true;
        }
        false
    }

    /// Records an answer of the upstream. Returns whether it closed the circuit breaker.
    pub(super) fn on_answered(&mut self, now: Mono) -> bool {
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
        let (last_before, pauses) = match &mut self.state {
            State::Closed { failures } => {
                *failures += 1;
                if *failures < limits.failures_max {
                    return false;
                }
                (last, 1)
            }
            State::HalfOpen { last_before, pauses, probe } if *probe == Some(token) => {
                (*last_before, *pauses + 1)
            }
            // The call started before the circuit breaker opened, so its failure is nothing new.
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
        let requested_until = now.plus_ms(retry_after_ms);
        let (last_before, pauses, until) = match self.state {
            State::Closed { .. } => (last, 1, requested_until),
            State::Open { last_before, pauses, until, requested: _ } => {
                (last_before, pauses, until.max(requested_until))
            }
            // The probe is in flight, and its result decides.
            State::HalfOpen { probe: Some(probe), .. } if probe != token => return,
            State::HalfOpen { last_before, pauses, .. } => (last_before, pauses, requested_until),
        };
        self.state = State::Open { last_before, pauses, until, requested: true };
    }

    /// Records that a call was not sent for a reason that says nothing about the upstream. If it was the probe, another one
    /// is needed.
    pub(super) fn on_not_sent(&mut self, token: Token) {
        if let State::HalfOpen { probe, .. } = &mut self.state
            && *probe == Some(token)
        {
            *probe = None;
        }
    }
}
