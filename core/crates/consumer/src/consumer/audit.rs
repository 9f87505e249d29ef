//! Audits: a bound consumer regularly checks that the stream is still the same. A contradiction must be confirmed
//! before the partition stops.
//!
//! If the end of the log is lost, the pulls fail too, and the consumer binds again. But a gap in the middle breaks no
//! pull, and after a stream was deleted its pulls may simply stay without response. Audits find both.
//!
//! A server that has lost its cluster continues to answer for a while with old data. So a single contradiction only
//! makes the consumer doubt: it takes no messages and inspects again. It stops when the contradiction lasts long
//! enough, and every inspection in that time was answered.
//!
//! An audit without a contradiction also moves the watermark (`watermark`).

use super::checkpoint::ObservedMessage;
use super::registry::{faults, marks};
use super::watermark::AuditStart;
use super::{CheckpointedConsumer, NoStream, Output, Phase, StreamFacts};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::time::{Mono, Now};

/// If another partition has a tenant of ours, the contradiction must last this many times longer, so that the other
/// partition has time to release the tenant.
const TENANT_RELEASE_FACTOR: u64 = 20;

/// The state of the audits of one generation.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Audit {
    /// The next audit begins at this time.
    Due { at: Mono },
    /// Waits for the response to an inspection. `seen` is from the time of the request.
    Inspecting { token: Token, start: AuditStart, give_up_at: Mono, seen: Vec<ObservedMessage> },
}

impl Audit {
    pub(super) const fn deadline(&self) -> Mono {
        match self {
            Self::Due { at } => *at,
            Self::Inspecting { give_up_at, .. } => *give_up_at,
        }
    }
}

impl CheckpointedConsumer {
    /// Begins the next audit when it is due, or binds again if the last one has had no response.
    pub(super) fn audit_if_due<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) {
        let limits = self.config.limits;
        let Phase::Bound(bound) = &mut self.phase else { return };
        if bound.audit.deadline() > now.mono {
            return;
        }
        // Injected fault: the audit is skipped, unless a watermark needs it.
        if self.config.faults.has(faults::CONSUMER_NEVER_AUDIT) && self.watermark.is_none() {
            bound.audit = Audit::Due { at: now.mono.plus_ms(limits.audit_ms) };
            return;
        }

        bound.audit = match bound.audit {
            Audit::Due { .. } => {
                let token = self.tokens.issue();
                let give_up_at = now.mono.plus_ms(limits.request_timeout_ms);
                let seen = self.checkpoint.evidence();
                cx.emit(Output::Inspect {
                    token,
                    stream: self.config.stream,
                    consumer: self.config.consumer.clone(),
                    look_at: sequences_of(&seen),
                    tenants: None,
                    losses: false,
                    may_repeat: false,
                });

                let received = bound.next_consumer_seq - 1;
                let start = AuditStart { at: now.mono, generation: bound.generation, received };
                Audit::Inspecting { token, start, give_up_at, seen }
            }
            Audit::Inspecting { .. } => return self.rebind_after_silence(now, cx),
        };
    }

    /// Handles the response to an audit: sets the next goal of the watermark, or doubts a stream that contradicts us.
    pub(super) fn on_audited<I>(
        &mut self,
        now: Now,
        token: Token,
        outcome: Outcome<StreamFacts, NoStream>,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        let next = Audit::Due { at: now.mono.plus_ms(self.config.limits.audit_ms) };
        let Phase::Bound(bound) = &mut self.phase else { return Ok(()) };
        let (start, seen) = match &bound.audit {
            Audit::Inspecting { token: current, start, seen, .. } if *current == token => {
                (*start, seen.clone())
            }
            Audit::Inspecting { .. } | Audit::Due { .. } => return Ok(()),
        };
        bound.audit = next;

        let compared = match outcome {
            Outcome::Done(facts) if self.config.faults.has(faults::CONSUMER_NEVER_AUDIT) => Ok(facts),
            Outcome::Done(facts) => self.compare(&seen, &facts).map(|()| facts),
            Outcome::Refused(NoStream) => Err(self.stream_gone()),
            Outcome::Unknown => {
                self.rebind_after_silence(now, cx);
                return Ok(());
            }
        };
        match compared {
            Ok(facts) => {
                let confirmed = self.confirm_leader(start.at, now.mono, &facts);
                self.set_goal(start, confirmed, &facts);
                if confirmed == Some(start.at) {
                    self.end_catch_up_if_idle(start.received, &facts, cx);
                }
                Ok(())
            }
            Err(fence) => self.doubt(now, 1, fence, cx),
        }
    }

    /// There was no response for the stream. When answers come again, they may be about another stream.
    fn rebind_after_silence<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) {
        cx.mark(marks::CONSUMER_LOST_SIGHT);
        self.rebind_later(now, 1);
    }

    /// Reacts to a stream that contradicts what was seen of it: takes no messages until the contradiction is resolved
    /// or confirmed. Once it is confirmed, `fence` is returned as the error. `attempt` sets the pause before the next check.
    pub(super) fn doubt<I>(
        &mut self,
        now: Now,
        attempt: u32,
        fence: Fence,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        // The other owner is remembered, because its consumer is missing for a moment whenever it binds (INV-CONSUMER-7).
        if let Fence::ForeignConsumer { .. } | Fence::TenantsShared { .. } = &fence {
            self.foreign_owner = Some(fence.clone());
        }

        let since = *self.contradicted_since.get_or_insert(now.mono);
        // The other partition may be about to release these tenants: it must drain first.
        let factor = if matches!(fence, Fence::TenantsShared { .. }) { TENANT_RELEASE_FACTOR } else { 1 };
        let confirmed = since.plus_ms(self.config.limits.confirm_ms.saturating_mul(factor)) <= now.mono;
        if confirmed || self.config.faults.has(faults::CONSUMER_BELIEVE_AT_ONCE) {
            return Err(fence.into());
        }

        cx.mark(marks::CONSUMER_CONTRADICTED);
        self.rebind_later(now, attempt);
        Ok(())
    }

    pub(super) fn stream_gone(&self) -> Fence {
        Fence::StreamGone { stream: self.config.stream.to_string() }
    }
}

/// The sequences at which a message was seen.
pub fn sequences_of(seen: &[ObservedMessage]) -> Vec<u64> {
    seen.iter().filter(|message| message.fingerprint.is_some()).map(|message| message.seq).collect()
}
