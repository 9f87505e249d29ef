//! Deletes the consumer of a version that was dropped.
//!
//! ```text
//! inspect ─► there is no consumer ────────────────► done
//!   ▲ └────► another store owns it, or nobody ────► not deleted, done
//!   └──── delete ◄── our store owns it
//! ```
//!
//! The name of the consumer contains the partition, so it cannot be the one of another partition.

use cloudlysis_consumer::consumer::{Input, Limits, Output};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::outcome::{Outcome, Token, Tokens};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::stream::{ConsumerName, PlatformStream};

const STREAM: PlatformStream = PlatformStream::AggregateEvents;
/// The pause between the deletion and the inspection that checks it. It puts that inspection into a later turn, after
/// the deletion was sent.
const RECHECK_MS: u64 = 1;

/// The deletion of one consumer.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Retirement {
    tokens: Tokens,
    /// The inspection that waits for its response.
    inspection: Option<Token>,
    /// When the next inspection begins.
    inspect_at: Mono,
}

impl Retirement {
    pub(super) const fn new(tokens: Tokens) -> Self {
        Self { tokens, inspection: None, inspect_at: Mono::ZERO }
    }

    pub(super) const fn deadline(&self) -> Mono {
        self.inspect_at
    }

    /// Requests an inspection of the consumer, if one is due.
    pub(super) fn tick<I>(
        &mut self,
        now: Now,
        consumer: &ConsumerName,
        limits: &Limits,
        cx: &mut Cx<'_, I, Output>,
    ) {
        if self.inspect_at > now.mono {
            return;
        }

        let token = self.tokens.issue();
        self.inspection = Some(token);
        // Nothing depends on the deletion, so it can wait while the broker is not available.
        self.inspect_at = now.mono.plus_ms(limits.request_timeout_ms.max(limits.rebind_ms_max));
        let consumer = consumer.clone();
        cx.emit(Output::Inspect {
            token,
            stream: STREAM,
            consumer,
            look_at: Vec::new(),
            tenants: None,
            losses: false,
            may_repeat: false,
        });
    }

    /// Handles the response to the last inspection, and ignores other inputs. Returns whether the deletion is finished.
    pub(super) fn on_input<I>(
        &mut self,
        now: Now,
        input: &Input,
        consumer: &ConsumerName,
        store_id: &str,
        cx: &mut Cx<'_, I, Output>,
    ) -> bool {
        let Input::Inspected { token, outcome } = input else { return false };
        if self.inspection != Some(*token) {
            return false;
        }

        let found = match outcome {
            Outcome::Done(facts) => facts.consumer.as_ref(),
            // Without a stream there is no consumer.
            Outcome::Refused(_) => None,
            // The next tick inspects again.
            Outcome::Unknown => return false,
        };
        let is_ours = found.is_some_and(|facts| facts.owner.as_deref() == Some(store_id));
        if !is_ours {
            return true;
        }

        // A deletion has no response. Only another inspection shows that the consumer is gone.
        cx.emit(Output::Remove { stream: STREAM, consumer: consumer.clone() });
        self.inspection = None;
        self.inspect_at = now.mono.plus_ms(RECHECK_MS);
        false
    }
}
