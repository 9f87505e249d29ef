//! Open snapshots and restores: streams that are written to an archive, or read from one.
//!
//! ```text
//!  STREAM.SNAPSHOT ─► snapshot: read ─► pack ─► chunk ─► wait for acks when the window is full ─► end
//!  STREAM.RESTORE  ─► restore:  chunk ─► unpack ─► stream, consumers, messages ─► ack ─► next ─► answer
//! ```
//!
//! In each step both continue with a limited amount of data. They wait for their client until a deadline. Nothing is
//! durable: after a restart the client begins again.
//!
//! Limits: [`ARCHIVES_MAX`] snapshots and restores at a time. A step handles at most [`STEP_BYTES`] and one more entry,
//! and at most as many messages as a step may deliver.

use super::alarm::Owner;
use super::restore::Restore;
use super::snapshot::Snapshot;
use super::{Input, JetStream, Output, Timer};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::{Mono, Now};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of open snapshots and restores.
const ARCHIVES_MAX: usize = 64;
/// The amount of archive data that one step writes or reads, in bytes before compression.
const STEP_BYTES: usize = 1 << 20;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Archives {
    pub(super) snapshots: BTreeMap<String, Snapshot>,
    pub(super) restores: BTreeMap<String, Restore>,
    /// The ids of snapshots and restores that have work to do.
    due: BTreeSet<String>,
}

impl Archives {
    pub(super) fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.snapshots.len() + self.restores.len() >= ARCHIVES_MAX
    }

    pub(super) fn contains(&self, id: &str) -> bool {
        self.snapshots.contains_key(id) || self.restores.contains_key(id)
    }

    pub(super) fn set_due(&mut self, id: &str) {
        self.due.insert(id.to_owned());
    }
}

/// What a step may still do.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    messages: usize,
    bytes: usize,
}

impl Budget {
    pub(super) const fn is_spent(self) -> bool {
        self.messages == 0 || self.bytes == 0
    }

    pub(super) const fn spend(&mut self, bytes: usize) {
        self.messages = self.messages.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// What happens with an archive after a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Then {
    /// It has more work to do.
    Continues,
    /// It waits for its client until this time.
    Waits(Mono),
    Ended,
}

impl JetStream {
    /// Continues all snapshots and restores that have work to do. The rest of the work follows in the next turn.
    pub(super) fn on_archives_due(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        for id in std::mem::take(&mut self.archives.due) {
            let budget = Budget { messages: self.limits.deliveries_per_step_max, bytes: STEP_BYTES };

            // An archive is taken out of its map while it runs, because it needs the whole machine.
            let next = if let Some(mut snapshot) = self.archives.snapshots.remove(&id) {
                let next = self.continue_snapshot(now, &id, &mut snapshot, budget, cx)?;
                if next != Then::Ended {
                    self.archives.snapshots.insert(id.clone(), snapshot);
                }
                next
            } else if let Some(mut restore) = self.archives.restores.remove(&id) {
                let next = self.continue_restore(now, &mut restore, budget, cx)?;
                if next != Then::Ended {
                    self.archives.restores.insert(id.clone(), restore);
                }
                next
            } else {
                Then::Ended
            };

            let due = match next {
                Then::Continues => {
                    self.archives.set_due(&id);
                    None
                }
                Then::Waits(until) => Some((until, Timer::Archiving)),
                Then::Ended => None,
            };
            self.alarms.set(Owner::Archive(id), due);
        }

        if !self.ready.is_empty() {
            cx.then(Input::DeliveriesDue);
        }
        Ok(())
    }

    /// Removes the alarm of a snapshot or restore that ends early.
    pub(super) fn cancel_archive_work(&mut self, id: &str) {
        self.archives.due.remove(id);
        self.alarms.set(Owner::Archive(id.to_owned()), None);
    }
}
