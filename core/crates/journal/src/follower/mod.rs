//! A follower: reads the journal into its store, and claims it when the owner is gone. It runs no machine.
//!
//! ```text
//!     ┌─► read from any server ─► apply ─► at the end, and the owner is gone ─► claim ─► owner
//!     │        │ no response, or a contradiction                                  │ taken
//!     └── the leader has the next message? ◄── the leader has our last message? ◄─┘
//! ```
//!
//! Each read begins with the last message that the store has, so it also shows that the journal still has that one. A
//! contradiction counts only if the leader confirms it for some time. It ends by itself if the journal is repaired.
//!
//! - INV-JRN-7: a store does not follow or claim a journal that contradicts it.
//! - INV-OWN-1: only a complete store claims a journal.
//! - INV-OWN-3: after the faults stop, the partition gets one owner and keeps it.

mod apply;

pub use apply::{Damage, Saved};

use crate::Config;
use crate::append::{Append, Decision};
use crate::message::{Hash, Kind, Message, ProcessId};
use crate::owner::Owner;
use crate::position::{Entry, Link, Position};
use crate::presence::{GONE_MS, PRESENCE_MS, Replicas, Role, SILENCE_MS};
use crate::registry::faults;
use crate::request::{READ_BYTES_MAX, READ_MESSAGES_MAX, Request, Response, Stored};
use apply::Applier;
use cloudlysis_machine::{Mono, Store, StoreError};

/// The pause between two reads at the end of the journal.
const READ_MS: u64 = 100;
/// The store is committed at this interval.
const SAVE_MS: u64 = 1_000;
/// A follower waits this long for each standby that owns fewer partitions.
const RANK_MS: u64 = 500;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Follower {
    config: Config,
    applier: Applier,
    /// The process that had this directory before. It has ended, because a directory has one process.
    predecessor: Option<ProcessId>,
    state: State,
    read_at: Mono,
    save_at: Mono,
    /// When it last read a new message, or began to follow.
    news_at: Mono,
    /// The last read has found no new message.
    is_at_end: bool,
    /// The last read has found few new messages.
    is_near_end: bool,
    /// Since when it has seen no owner.
    vacant_since: Option<Mono>,
    /// What the leader contradicts, and since when.
    contradiction: Option<(Damage, Mono)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    Reading,
    CheckingLast,
    CheckingNext,
    Claiming(Append),
    /// The claim was first sent at this time.
    Claimed(Mono),
}

/// What the caller does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    Send(Request),
    WaitUntil(Mono),
    /// Remove all rows from the store, in one commit.
    Clear,
    /// Call [`Follower::save`].
    Save,
    /// This process is the owner now.
    Claimed(Box<Owner>),
}

impl Follower {
    /// Follows from the position of a store. A store without one for this journal is cleared when there is a message.
    /// `confirmed` is the last message that this process has stored as the owner.
    #[must_use]
    pub fn new(now: Mono, config: Config, position: Option<Position>, confirmed: Option<Link>) -> Self {
        let position = position.filter(|position| position.journal == config.journal);
        Self {
            predecessor: position.as_ref().map(|position| position.saved_by),
            applier: Applier::new(position, confirmed),
            config,
            state: State::Reading,
            read_at: now,
            save_at: now,
            news_at: now,
            is_at_end: false,
            is_near_end: false,
            vacant_since: None,
            contradiction: None,
        }
    }

    /// Begins a new journal with the rows of the store. If another process is faster, a store without work follows that.
    #[must_use]
    pub fn begin(now: Mono, config: Config, has_work: bool) -> Self {
        let root = Link { seq: 0, hash: Hash::of(&config.process.0.to_be_bytes()) };
        let position = Position { is_complete: true, had_work: has_work, ..Position::before(root, &config) };
        Self::new(now, config, Some(position), None)
    }

    #[must_use]
    pub fn role(&self, now: Mono) -> Role {
        match (self.damage(now), &self.state) {
            (Some(_), _) => Role::Halted,
            (None, State::Claimed(_)) => Role::Owner,
            (None, _) if self.is_near_end && self.is_complete() => Role::Standby,
            (None, _) => Role::Loading,
        }
    }

    /// Whether the store has all rows up to its position.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.applier.position().is_some_and(|position| position.is_complete)
    }

    /// The last sequence that it knows to be stored, and the number of claims.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        self.applier.position().map_or((0, 0), |position| (position.confirmed.seq, position.term))
    }

    /// Whether the last response of the leader contradicts the store. That is [`Self::damage`] only if it lasts.
    #[must_use]
    pub const fn is_contradicted(&self) -> bool {
        self.contradiction.is_some()
    }

    /// Why it cannot follow.
    #[must_use]
    pub fn damage(&self, now: Mono) -> Option<Damage> {
        let (damage, since) = self.contradiction?;
        (now.ms_since(since) >= self.config.limits.confirm_ms).then_some(damage)
    }

    pub fn next(&mut self, now: Mono, replicas: &Replicas) -> Step {
        if self.applier.take_need_to_clear() {
            return Step::Clear;
        }

        let may_claim = self.state == State::Reading && self.may_claim(now, replicas);
        let is_urgent = may_claim || matches!(self.state, State::Claimed(_));
        if self.applier.needs_save(is_urgent || now >= self.save_at, &self.config) {
            self.save_at = now.plus_ms(SAVE_MS);
            return Step::Save;
        }
        if may_claim {
            self.claim(now);
        }

        let is_released = self.applier.position().is_some_and(|position| position.is_released);
        let is_idle =
            self.state == State::Reading && self.is_near_end && !is_released && replicas.is_owner_idle(now);
        let read_at = self.read_at.plus_ms(if is_idle { PRESENCE_MS - READ_MS } else { 0 });

        let last = self.applier.head().map_or(0, |head| head.seq);
        match (&self.state, self.applier.position()) {
            (State::Claiming(claim), _) => claim.next(now).map_or_else(Step::WaitUntil, Step::Send),
            (State::Claimed(sent_at), Some(position)) => {
                Step::Claimed(Box::new(Owner::new(self.config.clone(), position.clone(), *sent_at)))
            }
            (State::CheckingNext, _) => Step::Send(Request::Get { from: last + 1 }),
            _ if now < read_at => Step::WaitUntil(read_at),
            (State::CheckingLast, _) => Step::Send(Request::Get { from: last.max(1) }),
            (State::Reading | State::Claimed(_), _) => Step::Send(Request::Read { from: last.max(1) }),
        }
    }

    /// Commits what was read to the store.
    ///
    /// # Errors
    /// If the store fails. Then the follower must be created again.
    pub fn save(&mut self, store: &mut impl Store) -> Result<Saved, StoreError> {
        let saved = self.applier.save(store, &self.config)?;
        if saved == Saved::Differs {
            self.state = State::Reading;
            self.is_at_end = false;
        }
        Ok(saved)
    }

    fn may_claim(&mut self, now: Mono, replicas: &Replicas) -> bool {
        let Config { process, journal, child, faults, .. } = &self.config;
        let Some(position) = self.applier.position().filter(|_| child.is_none()) else { return false };

        // Injected fault: an incomplete store claims too.
        let is_complete = position.is_complete || faults.has(faults::OWNER_CLAIMS_INCOMPLETE);
        // If another replica knows later messages, we have not read them yet, or the journal has lost them.
        let is_behind = replicas.present(now, journal).any(|other| other.seq > position.confirmed.seq);
        if !is_complete || !self.is_at_end || is_behind {
            return false;
        }

        let is_ours = position.writer == *process || Some(position.writer) == self.predecessor;
        let is_silent =
            now.ms_since(self.news_at) >= SILENCE_MS && replicas.misses(now, journal, position.writer);
        let is_gone = now.ms_since(self.news_at) >= GONE_MS && replicas.is_gone(now, position.writer);
        let is_released = position.is_released && (is_ours || replicas.knows_all(now));
        self.vacant_since = (is_silent || is_gone || is_released).then(|| self.vacant_since.unwrap_or(now));

        let delay_ms = replicas.less_busy(now, journal) * RANK_MS;
        // Injected fault: the owner always counts as silent.
        (is_ours && !position.is_released)
            || self.vacant_since.is_some_and(|since| now.ms_since(since) >= delay_ms)
            || faults.has(faults::OWNER_IGNORES_PRESENCE)
    }

    fn claim_entry(&self) -> Entry {
        let term = self.progress().1 + 1;
        Entry { kind: Kind::Claim, term, writer: self.config.process, writes: Vec::new(), stored_bytes: 0 }
    }

    fn claim(&mut self, now: Mono) {
        let Some(head) = self.applier.head() else { return };
        let Entry { kind, term, writer, writes: piece, .. } = self.claim_entry();
        let message =
            Message { kind, is_first: true, is_last: true, term, writer, previous: head.hash, piece };
        self.state = State::Claiming(Append::new(now, head.seq, &message));
        self.is_at_end = false;
    }

    pub fn on_response(&mut self, now: Mono, response: Response) {
        if let State::Claiming(claim) = &mut self.state {
            match claim.on_response(now, response, &self.config) {
                None => {}
                Some(Decision::Stored) => {
                    let link = claim.link;
                    let sent_at = claim.began_at;
                    self.applier.add_own_claim(&self.claim_entry(), link);
                    self.state = State::Claimed(sent_at);
                }
                Some(Decision::Taken | Decision::Contradicted) => self.state = State::CheckingLast,
            }
            return;
        }

        self.is_at_end = false;
        self.read_at = now.plus_ms(READ_MS);
        let result = match response {
            Response::Messages(messages) => self.on_messages(now, &messages).map_err(Some),
            Response::NoStream => Err(Some(Damage::Gone)),
            Response::Done | Response::Conflict | Response::Full | Response::Unknown => Err(None),
        };

        match result {
            Ok(()) if self.state == State::CheckingLast => self.state = State::CheckingNext,
            Ok(()) => self.state = State::Reading,
            Err(_) if self.state == State::Reading => self.state = State::CheckingLast,
            Err(damage) => {
                let since = self.contradiction.map_or(now, |(_, since)| since);
                self.contradiction = damage.map(|damage| (damage, since));
                self.state = State::CheckingLast;
            }
        }
    }

    fn on_messages(&mut self, now: Mono, messages: &[Stored]) -> Result<(), Damage> {
        let before = self.applier.head();
        if let Some(Link { seq: seq @ 1.., .. }) =
            before.filter(|_| messages.is_empty() && self.state != State::CheckingNext)
        {
            return Err(Damage::Missing { seq });
        }
        messages.iter().try_for_each(|stored| self.applier.add(stored, &self.config))?;

        if self.applier.head() != before {
            let bytes: usize = messages.iter().skip(1).map(|stored| stored.bytes.len()).sum();
            self.is_near_end = messages.len() < READ_MESSAGES_MAX / 2 && bytes < READ_BYTES_MAX / 2;
            self.news_at = now;
            self.vacant_since = None;
            self.contradiction = None;

            let is_released = self.applier.position().is_some_and(|position| position.is_released);
            if !self.is_near_end || is_released {
                self.read_at = now;
            }
        } else if self.state != State::CheckingLast {
            self.applier.check_end()?;
            self.is_at_end = true;
            self.is_near_end = true;
            self.contradiction = None;
        }
        Ok(())
    }
}
