//! The inbox of an instance, as operators see it. It has no payloads.
//!
//! Limit: the first [`SHOWN_MAX`] messages are shown.

use crate::saga::history::Received;
use crate::saga::inbox::{self, InboxWait, NEXT_RUN_MAX, Next, Queue, Stored};
use crate::saga::{Incoming, Instance, InstanceKey, keys};
use cloudlysis_machine::{InjectedFaults, ReadTxn, Result, Wall};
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
    /// The start events among those for the next run. Responses have them in a field of their own.
    #[serde(skip)]
    pub starts: Vec<WaitingStart>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InboxMessage {
    /// As the manifest names it, such as `order.paid`.
    pub trigger: String,
    pub for_next_run: bool,
}

/// A start event or an occurrence that begins its run when the earlier runs have finished.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WaitingStart {
    /// As the manifest names it, such as `subscription.renewed`.
    pub trigger: String,
    /// The timestamp in its message.
    pub at: Option<Wall>,
    /// The sequence of its message in `AGGREGATE_EVENTS`, if it is an event.
    pub stream_seq: Option<u64>,
}

impl WaitingStart {
    fn of(Stored { queue, waiting, .. }: &Stored) -> Option<Self> {
        let start =
            waiting.message.happened().filter(|happened| happened.starts && *queue == Queue::NextRun)?;
        Some(Self { trigger: start.trigger.to_string(), at: start.at, stream_seq: start.stream_seq })
    }
}

impl InboxMessage {
    fn of(Stored { queue, waiting, .. }: &Stored) -> Self {
        let trigger = match &waiting.message {
            Incoming::Happened(happened) => happened.trigger.to_string(),
            Incoming::WorkEnded(ended) => ended.trigger().to_string(),
            Incoming::TimerFired(fired) => Trigger::Timer { timer: fired.timer.clone() }.to_string(),
            Incoming::NextRows(next) => format!("the next rows of `{}`", next.work.saga.work),
            Incoming::Undoing(_) => Received::NextCompensation.to_string(),
        };
        Self { trigger, for_next_run: *queue == Queue::NextRun }
    }
}

/// The inbox of an instance. `None` if it is empty.
pub fn inbox(
    txn: &dyn ReadTxn,
    (tenant, saga, correlation): InstanceKey<'_>,
    definition: Option<&SagaDef>,
    instance: &Instance,
) -> Result<Option<InboxSummary>> {
    if instance.inbox.is_empty() {
        return Ok(None);
    }

    let key = keys::saga(tenant, saga, correlation);
    let stored = inbox::read(&key, &instance.inbox, NEXT_RUN_MAX as usize, txn)?;
    let messages = stored.iter().take(SHOWN_MAX).map(InboxMessage::of).collect();
    let starts = stored.iter().filter_map(WaitingStart::of).collect();

    let waits_for = match inbox::next(&key, definition, instance, InjectedFaults::NONE, txn)? {
        Next::Waits(wait) => wait,
        // The runner applies it in its next turn.
        Next::Ready(_) => InboxWait::Work,
    };
    Ok(Some(InboxSummary { waits_for, total: instance.inbox.len(), messages, starts }))
}
