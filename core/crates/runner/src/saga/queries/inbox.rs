//! The inbox of an instance, as operators see it. It has no payloads.
//!
//! Limit: the first [`SHOWN_MAX`] messages are shown.

use crate::saga::history::Received;
use crate::saga::inbox::held::HELD;
use crate::saga::inbox::{InboxWait, why_first_waits};
use crate::saga::instance::Instance;
use crate::saga::message::Incoming;
use crate::saga::recovery::Past;
use crate::saga::{InstanceKey, keys};
use cloudlysis_machine::{ReadTxn, Result};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use serde::{Deserialize, Serialize};

const SHOWN_MAX: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InboxSummary {
    /// Why the first message waits.
    pub waits_for: InboxWait,
    /// The number of all messages.
    pub total: u64,
    /// Those for the open run come first, in order.
    pub messages: Vec<InboxMessage>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InboxMessage {
    /// As the manifest names it, such as `order.paid`.
    pub trigger: String,
    pub for_next_run: bool,
}

impl InboxMessage {
    fn of(message: &Incoming) -> Self {
        let trigger = match message {
            Incoming::Happened(happened) => happened.trigger.to_string(),
            Incoming::WorkEnded(ended) => ended.trigger().to_string(),
            Incoming::TimerFired(fired) => Trigger::Timer { timer: fired.timer.clone() }.to_string(),
            Incoming::NextRows(next) => format!("the next rows of `{}`", next.work.saga.work),
            Incoming::Undoing(_) => Received::NextCompensation.to_string(),
        };
        Self { trigger, for_next_run: false }
    }
}

/// The inbox of an instance. `None` if it is empty.
pub fn inbox(
    txn: &dyn ReadTxn,
    (tenant, saga, correlation): InstanceKey<'_>,
    definition: Option<&SagaDef>,
    instance: &Instance,
) -> Result<Option<InboxSummary>> {
    let held_count = instance.paused.as_ref().map_or(0, |paused| paused.messages);
    let overflow_count = instance.overflow.as_ref().map_or(0, |overflow| overflow.messages);
    let total = instance.inbox.messages().count() as u64 + overflow_count + held_count;
    if total == 0 {
        return Ok(None);
    }

    let held = HELD.page(txn, &keys::saga_waiting_input_prefix(tenant, saga, correlation), b"", SHOWN_MAX)?;
    let current = instance.inbox.current().iter().map(|waiting| &waiting.message);
    let current = current.chain(held.rows.iter().map(|(_, message)| message)).map(InboxMessage::of);
    let later = instance
        .inbox
        .for_next_run()
        .map(|happened| InboxMessage { trigger: happened.trigger.to_string(), for_next_run: true });

    // Only the machine knows the past. A message that has no other reason waits for that.
    let waits_for = why_first_waits(definition, instance, &Past::default()).unwrap_or(InboxWait::Recovery);
    Ok(Some(InboxSummary { waits_for, total, messages: current.chain(later).take(SHOWN_MAX).collect() }))
}
