//! Deletes the consumer of a version that was dropped.
//!
//! ```text
//! inspect ─► there is no consumer ────────────────► done
//!   ▲ └────► another store owns it, or nobody ────► not deleted, done
//!   └──── delete ◄── our store owns it
//! ```
//!
//! The name of the consumer contains the partition, so it cannot be the one of another partition.

use crate::consumer::{Effect, Input, Limits};
use crate::cx::Cx;
use crate::outcome::{Outcome, Token, Tokens};
use crate::time::{Mono, Now};
use crate::wire::stream::{ConsumerName, PlatformStream};

const STREAM: PlatformStream = PlatformStream::AggregateEvents;

/// The deletion of one consumer.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct Retirement {
    tokens: Tokens,
    /// The inspection that waits for its answer.
    inspection: Option<Token>,
    /// When the next inspection begins.
    at: Mono,
}

impl Retirement {
    pub(super) const fn new(incarnation: u64) -> Self {
        Self { tokens: Tokens::new(incarnation), inspection: None, at: Mono::ZERO }
    }

    pub(super) const fn deadline(&self) -> Mono {
        self.at
    }

    pub(super) fn tick<I>(
        &mut self,
        now: Now,
        consumer: &ConsumerName,
        limits: &Limits,
        cx: &mut Cx<'_, I, Effect>,
    ) {
        if self.at > now.mono {
            return;
        }
        let token = self.tokens.issue();
        self.inspection = Some(token);
        // Nothing depends on the deletion, so it can wait while the broker is not available.
        self.at = now.mono.plus_ms(limits.request_timeout_ms.max(limits.rebind_ms_max));
        let consumer = consumer.clone();
        cx.emit(Effect::Inspect {
            token,
            stream: STREAM,
            consumer,
            look_at: Vec::new(),
            tenants: None,
            losses: false,
        });
    }

    /// Handles the answer to an inspection. Returns whether the deletion is finished.
    pub(super) fn handle<I>(
        &mut self,
        now: Now,
        input: &Input,
        (consumer, store_id): (&ConsumerName, &str),
        cx: &mut Cx<'_, I, Effect>,
    ) -> bool {
        let Input::Inspected { token, outcome } = input else { return false };
        if self.inspection != Some(*token) {
            return false;
        }
        let found = match outcome {
            Outcome::Done(facts) => facts.consumer.as_ref(),
            Outcome::Refused(_) => None,
            Outcome::Unknown => return false,
        };
        if found.is_none_or(|facts| facts.owner.as_deref() != Some(store_id)) {
            return true;
        }
        cx.emit(Effect::Remove { stream: STREAM, consumer: consumer.clone() });
        (self.inspection, self.at) = (None, now.mono.plus_ms(1));
        false
    }
}
