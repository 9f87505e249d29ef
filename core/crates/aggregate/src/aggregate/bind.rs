//! Binding to the event stream: checks that it is the stream that our rows were read from, and that it still contains
//! what was seen of it.
//!
//! ```text
//! Waiting ─► Inspecting ─► Bound ─► audit, regularly ─► Bound
//!    ▲            └─ contradiction ─┐      └─ contradiction, no response ─┐
//!    └────────── doubt ◄────────────┴──────────────────────────────────┘ ─► Halt::Fenced if it lasts
//! ```
//!
//! A log is rewritten only while it has no leader. That takes longer than the interval of audits, so at least one audit
//! has no response. Then the stream is inspected again before anything else is appended to it.

use super::registry::{faults, marks};
use super::{Aggregate, Input, Output};
use cloudlysis_consumer::consumer::audit::sequences_of;
use cloudlysis_consumer::consumer::{
    Checkpoint, MessageFingerprint, NoStream, ObservedMessage, StreamFacts, checkpoint,
};
use cloudlysis_machine::backoff::full_jitter_ms;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::stream::PlatformStream;

const CHECKPOINT: &[u8] = b"checkpoint:aggregate";

/// The state of the binding.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Binding {
    Waiting {
        at: Mono,
        attempt: u32,
    },
    NoStream {
        at: Mono,
        attempt: u32,
    },
    Disconnected,
    Inspecting {
        token: Token,
        give_up_at: Mono,
        attempt: u32,
        /// What was seen when the inspection was requested. Commands in flight continue, so later messages may be
        /// stored since.
        seen: Vec<ObservedMessage>,
    },
    Bound {
        /// When the next audit begins.
        audit_at: Mono,
    },
    /// Bound, and an audit waits for its response.
    Auditing {
        token: Token,
        give_up_at: Mono,
        seen: Vec<ObservedMessage>,
    },
}

impl Binding {
    pub(super) const fn at_once() -> Self {
        Self::Waiting { at: Mono::ZERO, attempt: 0 }
    }

    pub(super) const fn deadline(&self) -> Option<Mono> {
        match self {
            Self::Waiting { at, .. } | Self::NoStream { at, .. } => Some(*at),
            Self::Inspecting { give_up_at, .. } | Self::Auditing { give_up_at, .. } => Some(*give_up_at),
            Self::Bound { audit_at } => Some(*audit_at),
            Self::Disconnected => None,
        }
    }

    pub(super) const fn is_bound(&self) -> bool {
        matches!(self, Self::Bound { .. } | Self::Auditing { .. })
    }

    pub(super) const fn not_ready(&self) -> Option<&'static str> {
        match self {
            Self::Bound { .. } | Self::Auditing { .. } => None,
            Self::NoStream { .. } => Some("stream_missing"),
            Self::Disconnected => Some("broker_disconnected"),
            Self::Waiting { .. } | Self::Inspecting { .. } => Some("binding"),
        }
    }
}

pub(super) fn read_checkpoint(txn: &dyn ReadTxn) -> Result<Checkpoint, Halt> {
    txn.get(Table::Checkpoint, CHECKPOINT)?.map_or(Ok(Checkpoint::default()), Checkpoint::decode)
}

impl Aggregate {
    /// The hash that identifies the event stream. It is part of the position that a command answers with, so that a query
    /// notices a position of another stream.
    #[must_use]
    pub fn stream(&self) -> u32 {
        self.checkpoint.stream_hash()
    }

    /// Requests an inspection of the stream if one is due: to bind, or as an audit while bound.
    pub(super) fn bind_if_due(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) {
        if self.binding.deadline().is_none_or(|at| at > now.mono) {
            return;
        }
        // Injected fault: the audit is put off every time.
        if let Binding::Bound { audit_at } = &mut self.binding
            && self.config.faults.has(faults::AGGREGATE_NEVER_AUDIT)
        {
            *audit_at = now.mono.plus_ms(self.config.limits.audit_ms);
            return;
        }

        // The number of this attempt to bind; `None` for an audit, during which the node stays bound.
        let attempt = match self.binding {
            Binding::Waiting { attempt, .. }
            | Binding::NoStream { attempt, .. }
            | Binding::Inspecting { attempt, .. } => Some(attempt + 1),
            // There was no response. Perhaps the stream has no leader, and the next leader may have another log.
            Binding::Auditing { .. } => Some(1),
            Binding::Bound { .. } => None,
            Binding::Disconnected => return,
        };

        let token = self.attempts.issue();
        let give_up_at = now.mono.plus_ms(self.config.limits.response_timeout_ms);
        let seen = self.checkpoint.evidence();
        let look_at = sequences_of(&seen);
        self.binding = match attempt {
            Some(attempt) => Binding::Inspecting { token, give_up_at, attempt, seen },
            None => Binding::Auditing { token, give_up_at, seen },
        };
        cx.emit(Output::Inspect { token, look_at, losses: self.contradicted_since.is_some() });
    }

    /// Unbinds when the connection to the broker is lost, and binds again at once when it is back.
    pub(super) fn on_connection_changed(&mut self, connected: bool) {
        match (&self.binding, connected) {
            (_, false) => {
                // A contradiction is confirmed only if the broker answers all the time.
                self.binding = Binding::Disconnected;
                self.contradicted_since = None;
            }
            // The stream may have been replaced.
            (Binding::Disconnected, true) => self.binding = Binding::at_once(),
            (_, true) => {}
        }
    }

    /// Inspects the stream again, because its sequences went backwards.
    pub(super) fn inspect_again(&mut self) {
        if self.binding.is_bound() {
            self.binding = Binding::at_once();
        }
    }

    /// Handles the response to an inspection or an audit: the node is bound if the stream agrees with what was seen of it.
    /// Otherwise it tries again after a pause. A response to an earlier request is ignored.
    pub(super) fn on_inspected(
        &mut self,
        now: Now,
        token: Token,
        outcome: Outcome<StreamFacts, NoStream>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let (attempt, seen) = match &self.binding {
            Binding::Inspecting { token: current, attempt, seen, .. } if *current == token => {
                (*attempt, seen.clone())
            }
            Binding::Auditing { token: current, seen, .. } if *current == token => (1, seen.clone()),
            Binding::Inspecting { .. }
            | Binding::Auditing { .. }
            | Binding::Waiting { .. }
            | Binding::NoStream { .. }
            | Binding::Disconnected
            | Binding::Bound { .. } => return Ok(()),
        };

        let limits = self.config.limits;
        let pause = full_jitter_ms(attempt, limits.backoff_ms, limits.backoff_ms_max, self.config.seed);
        let at = now.mono.plus_ms(pause);

        match outcome {
            Outcome::Done(facts) => match self.compare(&seen, &facts) {
                Ok(()) => {
                    self.contradicted_since = None;
                    self.record_stream(facts, cx);
                    self.binding = Binding::Bound { audit_at: now.mono.plus_ms(limits.audit_ms) };
                }
                Err(fence) => {
                    self.binding = Binding::Waiting { at, attempt };
                    self.doubt(now, fence, cx)?;
                }
            },
            Outcome::Refused(NoStream) => {
                self.binding = Binding::NoStream { at, attempt };

                // A stream that was never seen may not be created yet. One that was seen is lost.
                if self.checkpoint.incarnation.is_some() {
                    let stream = PlatformStream::AggregateEvents.to_string();
                    self.doubt(now, Fence::StreamGone { stream }, cx)?;
                }
            }
            Outcome::Unknown => {
                // A contradiction is confirmed only if the broker answers all the time.
                self.contradicted_since = None;
                self.binding = Binding::Waiting { at, attempt };
            }
        }
        Ok(())
    }

    /// Stores the identity of the stream and the number of its removed messages, if they have changed.
    fn record_stream(&mut self, facts: StreamFacts, cx: &mut Cx<'_, Input, Output>) {
        let removed = checkpoint::removed(PlatformStream::AggregateEvents, &facts);
        if self.checkpoint.incarnation.as_ref() != Some(&facts.incarnation)
            || self.checkpoint.removed != removed
        {
            self.checkpoint.incarnation = Some(facts.incarnation);
            self.checkpoint.removed = removed;
            cx.put(Table::Checkpoint, CHECKPOINT, &self.checkpoint.encode());
        }
    }

    /// Reacts to a stream that contradicts what was seen of it: nothing is appended until the contradiction is resolved
    /// or confirmed.
    fn doubt(&mut self, now: Now, fence: Fence, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let since = *self.contradicted_since.get_or_insert(now.mono);
        if since.plus_ms(self.config.limits.confirm_ms) <= now.mono {
            return Err(fence.into());
        }
        cx.mark(marks::AGGREGATE_CONTRADICTED);
        Ok(())
    }

    /// Checks that this is the stream that the rows were read from, and that it still has the messages in `seen`.
    fn compare(&self, seen: &[ObservedMessage], facts: &StreamFacts) -> Result<(), Fence> {
        let stream = PlatformStream::AggregateEvents;
        let Checkpoint { incarnation, removed, .. } = &self.checkpoint;
        match incarnation {
            Some(expected) if !self.checkpoint.may_continue_on(&facts.incarnation) => {
                Err(Fence::StreamReplaced {
                    stream: stream.to_string(),
                    expected: expected.clone(),
                    found: facts.incarnation.clone(),
                })
            }
            Some(_) if self.config.faults.has(faults::AGGREGATE_TRUST_SEQUENCE) => {
                checkpoint::compare(stream, &[], *removed, facts)
            }
            Some(_) => checkpoint::compare(stream, seen, *removed, facts),
            // Messages that are missing when a store begins are accepted. Each event log shows whether it can be read.
            None => Ok(()),
        }
    }

    /// Records the last message seen. A stream that ends before it, or has another message there, has lost its end.
    pub(super) fn record_seen(
        &mut self,
        seq: u64,
        fingerprint: MessageFingerprint,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if seq > self.checkpoint.seq {
            self.checkpoint.move_to(seq, fingerprint);
            cx.put(Table::Checkpoint, CHECKPOINT, &self.checkpoint.encode());
        }
    }
}
