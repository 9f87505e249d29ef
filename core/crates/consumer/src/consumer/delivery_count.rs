//! `max_deliver`: counts how often a message was delivered without being applied, because the node crashed or its commit failed.
//!
//! ```text
//! start ─► commit "the next message: delivery n" ─► pull it alone ─► applied ─► the next one … ─► no backlog: pull batches
//!                        └─ n is above `max_deliver` ─► pull it ─► dead letter ─► Term
//! ```
//!
//! The broker cannot count for us: a binding creates its consumer again if a message is unacknowledged. A crash also does not say which message of a turn
//! caused it. So after each start, the messages that were waiting are pulled one at a time, and each
//! is counted in the commit before its pull. A message counts once for each start, because a lost connection is not its fault.
//!
//! Persisted: the row `deliveries`, while deliveries are counted.
//!
//! Limit: the counting ends after [`MESSAGES_MAX`] messages. The delivery that causes the first crash is usually not counted.

use super::{CheckpointedConsumer, Config, Output, keys};
use crate::dead_letters::Cause;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::{ReadTxn, Table};
use serde::{Deserialize, Serialize};

/// No turn has more inputs, so the cause of a crash is among these messages.
const MESSAGES_MAX: u64 = 4_096;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Deliveries {
    /// The row is about the first message after this sequence.
    after: u64,
    count: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct DeliveryCount {
    /// The messages that are still to be pulled alone.
    remaining: u64,
    stored: Option<Deliveries>,
    /// Whether `stored` includes the delivery since this start.
    is_counted: bool,
}

impl DeliveryCount {
    /// `None` without a limit.
    pub(super) fn recover(config: &Config, txn: &dyn ReadTxn) -> Result<Option<Self>, Halt> {
        if config.limits.max_deliver == 0 {
            return Ok(None);
        }

        let stored = json::read_meta(txn, &keys::deliveries(&config.consumer))?;
        Ok(Some(Self { remaining: config.limits.in_flight_max.min(MESSAGES_MAX), stored, is_counted: false }))
    }
}

impl CheckpointedConsumer {
    /// The sequence after which the next message is applied.
    fn applied_seq(&self) -> u64 {
        self.catch_up().map_or(self.checkpoint.seq, |catch_up| catch_up.seq)
    }

    /// Counts the delivery of the next message before it is pulled, or ends the counting.
    pub(super) fn count_next_delivery<I>(&mut self, cx: &mut Cx<'_, I, Output>) {
        let after = self.applied_seq();
        let key = keys::deliveries(&self.config.consumer);
        let Some(delivery_count) = &mut self.delivery_count else { return };

        let earlier = delivery_count.stored.filter(|stored| stored.after == after);
        if earlier.is_some() && delivery_count.is_counted {
            return;
        }
        if self.pending == 0 || delivery_count.remaining == 0 {
            if delivery_count.stored.is_some() {
                cx.delete(Table::Meta, &key);
            }
            self.delivery_count = None;
            return;
        }

        let deliveries = Deliveries { after, count: earlier.map_or(0, |earlier| earlier.count) + 1 };
        cx.put(Table::Meta, &key, &json::encode(&deliveries));
        *delivery_count = DeliveryCount {
            remaining: delivery_count.remaining - 1,
            stored: Some(deliveries),
            is_counted: true,
        };
    }

    /// Why the next message must become a dead letter without another attempt; `None` if it may be applied.
    #[must_use]
    pub fn exhausted_deliveries(&self) -> Option<Cause> {
        let stored = self.delivery_count.as_ref()?.stored?;
        let max_deliver = self.config.limits.max_deliver;
        let is_exhausted = stored.after == self.applied_seq() && stored.count > max_deliver;

        is_exhausted.then(|| Cause {
            kind: "max_deliver".into(),
            detail: format!(
                "it was delivered {max_deliver} times, and each time the node stopped or its commit failed: see its log"
            ),
        })
    }
}
