//! Replay: an operator has old events delivered again to one saga, one message at a time.
//!
//! ```text
//! operator ─ Replay{message} ─► before our checkpoint? ─► fate of each event ─┬─ begins, reacts ─► as if delivered now
//!                                                                             └─ anything else ──► counted
//! ```
//!
//! A message after the checkpoint is not replayed here: it will be delivered anyway, at the right time. A blocked
//! subject or instance stays blocked. Messages of tenants in other partitions are ignored.

use super::{Input, Replay, Runner};
use crate::runner::route::correlate::{HAPPENED_MAX, Routed, find_instances};
use crate::runner::{Cx, Source};
use crate::saga::registry::{faults, marks};
use crate::saga::store::erase::follows_erasure;
use crate::saga::{Incoming, NotApplied, ReplayCounts, ReplayResult};
use cloudlysis_consumer::consumer::ConsumerStatus;
use cloudlysis_consumer::dead_letters::DeadLetterKey;
use cloudlysis_machine::Now;
use cloudlysis_machine::operator::{Operated, conflict};

impl Runner {
    /// Replays one message for one saga, and counts the results of its events. `None` if the consumer has not read the
    /// message yet.
    pub(crate) fn on_replay(
        &mut self,
        now: Now,
        replay: &Replay,
        cx: &mut Cx<'_>,
    ) -> Operated<Option<ReplayCounts>> {
        let Replay { saga, message, stream_seq, may_repeat, dry_run, .. } = replay;
        let Some(consumer) = self
            .streams
            .consumers
            .get(&Source::Events)
            .filter(|consumer| consumer.status() == ConsumerStatus::Bound)
        else {
            return conflict("the consumer of the event stream is not bound: `/ready` shows the reason");
        };
        if !consumer.tenants().has(&message.tenant) || follows_erasure(message, *stream_seq, cx.txn())? {
            return Ok(Some(ReplayCounts::default()));
        }
        if *stream_seq > consumer.passed(&message.tenant) {
            return Ok(None);
        }

        // The earlier events may not be deleted yet, so this replay may have brought their data back.
        if !dry_run && message.is_erasure() {
            self.erasures.add(now, message, *stream_seq, cx);
        }

        // The message must not overtake dead letters of its subject, of the consumer or of this saga.
        let subject = message.route().subject();
        let keys = [
            DeadLetterKey::source(consumer.name().as_str(), subject.as_str()),
            DeadLetterKey::events(saga, subject.as_str()),
        ];
        let mut is_blocked = false;
        // Injected fault: these dead letters are ignored.
        if !self.config.faults.has(faults::SAGA_REPLAY_OVERTAKES) {
            for key in &keys {
                is_blocked |= self.is_blocked(key.as_ref(), cx.txn())?;
            }
        }

        let mut replayed = ReplayCounts::default();
        let routed = Routed { message, stream_seq: *stream_seq, app_version: None, pin: None };
        let found = match find_instances(&self.sagas, saga, &routed, HAPPENED_MAX, cx.txn()) {
            Ok(found) => found,
            Err(NotApplied::Poisoned(_)) => return Ok(Some(ReplayCounts { unreadable: 1, ..replayed })),
            Err(NotApplied::Halted(halt)) => return Err(halt.into()),
        };

        for happened in found {
            let instance = DeadLetterKey::instance(&happened.tenant, saga, &happened.correlation);
            let fate = if is_blocked || self.is_blocked(instance.as_ref(), cx.txn())? {
                ReplayResult::Blocked
            } else {
                self.sagas.definitions.replay_result(&happened, *may_repeat, cx.txn())?
            };
            replayed.count(fate);

            // An event that no instance waits for now may be for an instance that starts with an earlier event of this
            // message.
            let is_delivered =
                matches!(fate, ReplayResult::Begins | ReplayResult::Reacts | ReplayResult::NoInstance);
            if is_delivered && !dry_run {
                cx.mark(marks::SAGA_REPLAYED);
                cx.then(Input::DeferOrReceive(Incoming::Happened(Box::new(happened))));
            }
        }
        Ok(Some(replayed))
    }
}
