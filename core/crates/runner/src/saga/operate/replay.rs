//! Replay of past events: an operator lets one saga receive them again.
//!
//! ```text
//! event ─► its instance is running ──┬─ it has applied the event ──────────► known
//!      │                             └─ it has not ────────────────────────► it reacts now
//!      ├─ its instance is finished ────────────────────────────────────────► ended
//!      └─ it has no instance ─┬─ the event starts none ────────────────────► nobody
//!                             ├─ one may have existed and been removed ────► forgotten, unless the operator allows it
//!                             └─ otherwise ────────────────────────────────► an instance starts now
//! ```
//!
//! Finished instances are removed after their retention. Then no row shows that they existed. So the store keeps one
//! position for each tenant and saga: where the saga's consumer was when an instance was last removed. An event up to
//! this position may have started an instance before, so it only starts one if the operator allows it. A new saga has
//! no such position.
//!
//! - INV-SAGA-10: a replayed event starts no instance that may have existed before, unless an operator allows it.
//!
//! Not here: which events are replayed, and the check that the consumer of the stream has read them.

use crate::saga::correlate::is_start;
use crate::saga::instance::INSTANCES;
use crate::saga::receive::runs::was_applied_earlier;
use crate::saga::registry::faults;
use crate::saga::{Definitions, Incoming, Instance, InstanceEvent, Owned, inbox, keys};
use cloudlysis_machine::{ReadTxn, Result, Table};
use serde::{Deserialize, Serialize};

/// What a replayed event means for its instance.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReplayResult {
    /// An instance starts with it.
    Begins,
    /// Its instance reacts to it.
    Reacts,
    /// Its instance has already applied it.
    Known,
    /// Its instance is finished.
    Ended,
    /// Its instance has dead letters, or the saga's consumer has dead letters from the same subject.
    Blocked,
    /// An instance may have started with it and been removed.
    Forgotten,
    /// No instance reacts to it.
    NoInstance,
}

/// The number of events of a replay with each result. For a dry run, the expected numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReplayCounts {
    /// An instance started.
    pub begun: u64,
    /// An instance reacted.
    pub reacted: u64,
    /// The instance had already applied the event.
    pub known: u64,
    /// The instance is finished.
    pub ended: u64,
    /// The instance has dead letters, or the saga's consumer has dead letters from the same subject.
    pub held_back: u64,
    /// The instance may have existed and been removed.
    pub forgotten: u64,
    /// No instance reacts to the event.
    pub nobody: u64,
    /// The event cannot be read, or its instance cannot be determined.
    pub unreadable: u64,
}

impl ReplayCounts {
    pub const fn count(&mut self, fate: ReplayResult) {
        match fate {
            ReplayResult::Begins => self.begun += 1,
            ReplayResult::Reacts => self.reacted += 1,
            ReplayResult::Known => self.known += 1,
            ReplayResult::Ended => self.ended += 1,
            ReplayResult::Blocked => self.held_back += 1,
            ReplayResult::Forgotten => self.forgotten += 1,
            ReplayResult::NoInstance => self.nobody += 1,
        }
    }

    pub const fn add(&mut self, other: Self) {
        let Self { begun, reacted, known, ended, held_back, forgotten, nobody, unreadable } = other;
        self.begun += begun;
        self.reacted += reacted;
        self.known += known;
        self.ended += ended;
        self.held_back += held_back;
        self.forgotten += forgotten;
        self.nobody += nobody;
        self.unreadable += unreadable;
    }
}

impl Definitions {
    /// What an event means for its instance. `may_repeat` allows a new instance even if one may have existed before.
    pub fn replay_result(
        &self,
        happened: &InstanceEvent,
        may_repeat: bool,
        txn: &dyn ReadTxn,
    ) -> Result<ReplayResult> {
        let InstanceEvent { tenant, saga, correlation, cause, starts, stream_seq, .. } = happened;
        let key = keys::saga(tenant, saga, correlation);
        let Some(instance) = INSTANCES.get(txn, &key)? else {
            let forgotten = txn.get(Table::SagaForgotten, &keys::saga_removed_up_to(tenant, saga))?;
            let forgotten = forgotten.and_then(keys::parse_position);
            // Injected fault: removed instances are disregarded, as with `may_repeat`.
            let may_be_forgotten = forgotten.zip(*stream_seq).is_some_and(|(removed, seq)| seq <= removed)
                && !may_repeat
                && !self.faults.has(faults::SAGA_REPLAY_FORGETS);
            return Ok(if !starts {
                ReplayResult::NoInstance
            } else if may_be_forgotten {
                ReplayResult::Forgotten
            } else {
                ReplayResult::Begins
            });
        };

        if inbox::messages(&key, &instance, txn)?
            .iter()
            .filter_map(Incoming::happened)
            .any(|waiting| waiting.cause == *cause)
        {
            return Ok(ReplayResult::Known);
        }
        if was_applied_earlier(&key, &instance, cause, txn)? {
            return Ok(if *starts { ReplayResult::Known } else { ReplayResult::Ended });
        }
        if let Some(result) = self.replay_result_of_runs(&instance, happened) {
            return Ok(result);
        }
        if instance.status.is_final() {
            return Ok(ReplayResult::Ended);
        }
        let known = txn.get(Table::SagaCause, &Owned::Causes.key_for(&key, cause))?;
        Ok(if known.is_some() { ReplayResult::Known } else { ReplayResult::Reacts })
    }

    /// What a replayed event means for an instance with many runs. `None` if it means the same as for any instance.
    fn replay_result_of_runs(&self, instance: &Instance, happened: &InstanceEvent) -> Option<ReplayResult> {
        let is_final = instance.status.is_final();
        let definition = if is_final { self.current(&happened.saga)? } else { self.get(instance)? };
        if !definition.has_many_runs {
            return None;
        }

        let starts = is_start(definition, &happened.trigger);
        if starts && instance.has_received_start(&happened.cause) {
            return Some(ReplayResult::Known);
        }

        // An event up to the last one that a finished run reacted to may have been applied.
        let earlier = instance.starts.reacted_to;
        if is_final {
            let last = earlier.max(instance.reacted_to);
            let is_later = last.is_some() && happened.stream_seq > last;
            return (starts && is_later).then_some(ReplayResult::Begins);
        }
        // An event up to the start of the open run belongs to an earlier run, which has ended.
        (happened.stream_seq <= earlier.max(instance.first_seq())).then_some(ReplayResult::Ended)
    }
}
