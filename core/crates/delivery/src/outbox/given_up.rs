//! Giving up: an entry that failed or was retried for too long becomes a dead letter, with all later entries of its lane.
//!
//! ```text
//! Backoff ─ retried for too long ─► GivenUp ─ take_given_up ─► the owner stores a dead letter, row removed, lane blocked
//!                                      ▲                                                                       │
//!                                      └──────────── the next entry is the head of the blocked lane ───────────┘
//!
//! release_lane: the entries are back at their positions, before all later ones ─► Waiting
//! unblock_lane: the dead letters are gone; the later entries ───────────────────► Waiting
//! ```
//!
//! A command that failed is given up at once, because only a correction helps. Any other entry is given up only after an
//! attempt without a definite response, and only after [`ATTEMPTS_MIN`] attempts since the last restart: after a long
//! downtime even an old entry has its attempts. While the relay is suspended, nothing is given up.
//!
//! An entry keeps its position, and so its message id, when it becomes a dead letter and is released. If an earlier
//! publish did reach the stream, the relay finds that message there.
//!
//! Limit: all entries of a released lane are in memory.

use super::entry::{Entry, Row};
use super::registry::{faults, invariants};
use super::{Outbox, Output, SendError, State, keys};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::{Now, Wall};
use std::collections::VecDeque;
use std::sync::Arc;

/// Attempts since the last restart before an entry is given up, however old it is.
const ATTEMPTS_MIN: u32 = 3;
/// These attempts last at least one part in this many of the retry time. After a long outage, other nodes may start later.
const RETRY_SHARE_MIN: u64 = 100;

/// The kind of [`Cause`] of a command that failed.
pub const COMMAND_FAILED: &str = "command_failed";

/// How an attempt failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// There was no response: it may have been carried out.
    NoResponse,
    /// The same, with a known reason.
    Error(SendError),
    /// It was refused for now: it was not carried out, and a retry may succeed.
    NotNow,
    /// The same, because of its receiver, with the reason.
    Unavailable(String),
    /// The command failed with this error: it was not carried out, and a retry would fail again.
    Command(String),
}

impl Failure {
    /// The cause of the dead letter, if this was the last attempt of an entry.
    fn cause(&self, enqueued_at: Wall) -> Cause {
        let result = match self {
            Self::Error(SendError { is_denied: true, .. }) => "was denied by the gateway",
            Self::NoResponse | Self::Error(SendError { is_denied: false, .. }) => "had no response",
            Self::NotNow => "was refused temporarily",
            Self::Unavailable(reason) => &format!("found its receiver unavailable: {reason}"),
            Self::Command(error) => return Cause { kind: COMMAND_FAILED.into(), detail: error.clone() },
        };
        let detail =
            format!("no definite response since {}: the last attempt {result}", enqueued_at.rfc3339());
        Cause { kind: "given_up".into(), detail }
    }
}

/// Why an entry is given up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Reason {
    /// This is how its last attempt failed.
    Tried(Failure),
    /// Earlier entries of its lane are dead letters.
    Behind,
}

/// An entry that its owner must store as a dead letter.
#[derive(Clone, PartialEq, Debug)]
pub struct GivenUp {
    /// [`Outbox::release_lane`] needs it.
    pub position: u64,
    pub lane: Arc<str>,
    pub entry: Entry,
    /// Why, for operators; absent when it is only behind others of its lane.
    pub cause: Option<Cause>,
}

impl Outbox {
    /// Blocks a lane, because it has dead letters. After [`recover`](Self::recover), the owner does this for each such lane.
    pub fn block_lane(&mut self, lane: &str) {
        self.blocked_lanes.insert(lane.into());
    }

    /// Whether there are entries that the owner must store as dead letters.
    #[must_use]
    pub fn has_given_up(&self) -> bool {
        !self.given_up.is_empty()
    }

    /// Lanes that have dead letters.
    pub fn blocked_lanes(&self) -> impl Iterator<Item = &str> {
        self.blocked_lanes.iter().map(|lane| &**lane)
    }

    /// Removes an entry that was given up. The caller must store it as a dead letter in the same commit.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn take_given_up<I>(&mut self, cx: &mut Cx<'_, I, Output>) -> Result<Option<GivenUp>, Halt> {
        let Some(position) = self.given_up.pop_first() else { return Ok(None) };
        let Row { entry, enqueued_at } = self.tracked_row(position, cx)?;
        let Some(tracked) = self.tracked.get(&position) else { return Ok(None) };

        let cause = match &tracked.state {
            State::GivenUp(Reason::Tried(failure)) => Some(failure.cause(enqueued_at)),
            State::GivenUp(Reason::Behind)
            | State::Waiting
            | State::InFlight { .. }
            | State::Looking { .. }
            | State::Backoff { .. }
            | State::AwaitingReceiver => None,
        };

        let lane = Arc::clone(&tracked.lane);
        // Injected fault: with `OUTBOX_LANE_RUNS_ON`, the lane is not blocked, so its later entries are sent.
        if !self.config.faults.has(faults::OUTBOX_LANE_RUNS_ON) {
            self.blocked_lanes.insert(Arc::clone(&lane));
        }
        self.remove(position, cx);
        self.fill(cx.txn())?;
        Ok(Some(GivenUp { position, lane, entry, cause }))
    }

    /// Takes back all dead letters of a lane, in order.
    pub fn release_lane<I>(
        &mut self,
        now: Now,
        lane: &str,
        entries: &[(u64, Entry)],
        cx: &mut Cx<'_, I, Output>,
    ) {
        // The later entries of the lane step back, so that the released ones come first. Their head is not given up any more.
        let later = self.lanes.remove(lane).unwrap_or_default();
        self.blocked_lanes.remove(lane);
        if let Some(first) = later.front() {
            self.given_up.remove(first);
            if let Some(tracked) = self.tracked.get_mut(first) {
                tracked.state = State::Waiting;
            }
        }

        for (position, entry) in entries {
            cx.put(Table::Outbox, &keys::outbox(entry.tenant(), *position), &Row::encode(entry, now.wall));
            self.load_of(entry.target()).depth += 1;
            self.fair_queue.row_added(entry.tenant(), *position);
            if self.config.faults.has(faults::OUTBOX_RELEASE_MOVES_CURSOR) {
                self.fair_queue.tracked_up_to(entry.tenant(), *position);
            } else {
                self.fair_queue.tracked_ahead(entry.tenant(), *position);
            }
            self.append_to_lane(*position, entry, now.wall);
            self.tracked.entry(*position).and_modify(|tracked| tracked.was_dead_letter = true);
        }

        // The lane exists again, unless no entry was released.
        match self.lanes.get_mut(lane) {
            Some(queue) => queue.extend(later),
            None => self.resume_lane(lane, later),
        }
    }

    /// The lane has no more dead letters.
    pub fn unblock_lane(&mut self, lane: &str) {
        if self.blocked_lanes.remove(lane)
            && let Some(later) = self.lanes.remove(lane)
        {
            self.resume_lane(lane, later);
        }
    }

    /// The entries that are left in the lane can be sent.
    fn resume_lane(&mut self, lane: &str, queue: VecDeque<u64>) {
        let Some(first) = queue.front().copied() else { return };
        self.lanes.insert(lane.into(), queue);
        self.given_up.remove(&first);
        if let Some(tracked) = self.tracked.get_mut(&first) {
            tracked.state = State::Waiting;
        }
        self.on_lane_head(first);
    }

    /// The entry is the first of its lane now: it can be sent, or given up if the lane is blocked.
    pub(super) fn on_lane_head(&mut self, position: u64) {
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        if self.blocked_lanes.contains(&tracked.lane) {
            tracked.state = State::GivenUp(Reason::Behind);
            self.given_up.insert(position);
        } else if tracked.is_local {
            self.local.lane_heads.insert(position);
        } else {
            self.fair_queue.add_ready(&tracked.tenant, position, tracked.is_parked);
        }
    }

    /// After a failed attempt: gives the entry up if more retries are of no use. Returns whether it did.
    pub(super) fn give_up_if_due(&mut self, now: Now, position: u64, failure: Failure) -> bool {
        let Some(tracked) = self.tracked.get_mut(&position) else { return false };
        let retried_for_ms = now.wall.ms_since(tracked.enqueued_at);
        let failing_for_ms = now.mono.ms_since(*tracked.failing_since.get_or_insert(now.mono));
        let retry_ms_max = self.config.limits.retry_ms_max;
        let is_early = (retried_for_ms < retry_ms_max || failing_for_ms < retry_ms_max / RETRY_SHARE_MIN)
            && !self.config.faults.has(faults::OUTBOX_GIVES_UP_AT_ONCE);
        let can_succeed = !matches!(failure, Failure::Command(_));
        if self.is_suspended || (can_succeed && (tracked.attempt < ATTEMPTS_MIN || is_early)) {
            return false;
        }
        tracked.state = State::GivenUp(Reason::Tried(failure));
        self.given_up.insert(position);

        // It may stay in the outbox for long, if there is no room for dead letters.
        if let Some(receiver) = tracked.probes.take() {
            self.wake_all(&receiver);
        }
        true
    }

    /// Checks INV-OUT-8 for the entries in memory.
    pub(super) fn check_given_up(&self) -> Result<(), Halt> {
        for (position, tracked) in &self.tracked {
            let given_up = matches!(tracked.state, State::GivenUp(_));
            invariant!(
                given_up == self.given_up.contains(position),
                invariants::OUT_8,
                "the state of entry {position} (given up: {given_up}) does not match the list of given-up \
                 entries"
            );

            let stays = given_up || tracked.state == State::Waiting;
            invariant!(
                stays || !self.blocked_lanes.contains(&tracked.lane),
                invariants::OUT_8,
                "entry {position} is sent before the dead letters of its lane {}",
                tracked.lane
            );
        }
        Ok(())
    }
}
