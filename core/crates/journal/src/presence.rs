//! Which replicas of a partition are present. Each publishes a plain NATS message every [`PRESENCE_MS`].
//!
//! Presence needs no leader of JetStream, so an election deposes nobody. It only says when to try a claim: no invariant about
//! the journal depends on it.
//!
//! A frozen owner is only silent. A killed one also loses its subscriptions, which shows much sooner. So standbys send probes to a
//! subject of the owner, and the NATS server says if that has no subscriber. The owner need not respond, so it can be as busy as it likes.
//!
//! While the owner has nothing to do, a standby probes and reads only at the interval of presence. A takeover then begins up to a
//! second later.
//!
//! Limit: `REPLICAS_MAX` replicas. Further ones are ignored.

use crate::message::ProcessId;
use cloudlysis_machine::Mono;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const PRESENCE_MS: u64 = 500;
/// An owner that is silent for this time is replaced.
pub const SILENCE_MS: u64 = 3_000;
pub const PROBE_MS: u64 = 100;
/// An owner is idle after this time without work.
const IDLE_AFTER_MS: u64 = 5_000;
/// An owner is gone if probes find no subscriber for this time. It needs less to connect to another NATS server.
pub const GONE_MS: u64 = 350;
/// A replica that has not heard itself for this time knows nothing of the others.
const DEAF_MS: u64 = 3 * PRESENCE_MS;
const REPLICAS_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It has claimed the journal. It stays the owner if its machine halts, because the next one would halt too.
    Owner,
    /// It can take over.
    Standby,
    /// It cannot take over yet.
    Loading,
    /// The journal contradicts its store.
    Halted,
    /// Its thread does not respond, or it has given up the partition.
    #[serde(other)]
    Absent,
}

impl Role {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Owner => "owner",
            Self::Standby => "standby",
            Self::Loading => "loading",
            Self::Halted => "halted",
            Self::Absent => "absent",
        }
    }
}

/// What a replica says about itself.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Presence {
    pub process: ProcessId,
    /// Its host and port, for operators.
    pub name: String,
    pub role: Role,
    /// The id of the stream.
    pub journal: String,
    /// The last sequence that it knows to be stored.
    pub seq: u64,
    /// The number of claims that it knows.
    pub term: u64,
    /// The highest format of messages that it reads.
    pub format: u8,
    /// The number of partitions that its runner owns.
    #[serde(default)]
    pub owned: usize,
    /// Earlier releases do not subscribe to probes.
    #[serde(default)]
    pub takes_probes: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replicas {
    own: ProcessId,
    owned: usize,
    others: BTreeMap<ProcessId, (Mono, Presence)>,
    /// Since when, and until when, this replica has heard itself without a gap.
    listening: Option<(Mono, Mono)>,
    unreachable: Option<Unreachable>,
    /// When an owner was last heard, and since when it has had no work.
    idle: Option<(Mono, Mono)>,
}

/// The probes that have found no subscriber since a process was last heard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Unreachable {
    process: ProcessId,
    first: Mono,
    last: Mono,
}

impl Replicas {
    #[must_use]
    pub const fn new(own: ProcessId) -> Self {
        Self { own, owned: 0, others: BTreeMap::new(), listening: None, unreachable: None, idle: None }
    }

    pub fn hear(&mut self, now: Mono, presence: Presence) {
        self.others.retain(|_, (at, _)| now.ms_since(*at) < SILENCE_MS);
        self.unreachable.take_if(|probes| probes.process == presence.process);

        if presence.role == Role::Owner {
            self.note_work(now, &presence);
        }

        if presence.process == self.own {
            self.owned = presence.owned;
            self.listening = Some((self.listening_since(now).unwrap_or(now), now));
        } else if self.others.len() < REPLICAS_MAX || self.others.contains_key(&presence.process) {
            self.others.insert(presence.process, (now, presence));
        }
    }

    fn note_work(&mut self, now: Mono, owner: &Presence) {
        // An owner without work still appends an empty turn now and then.
        let before = self.others.get(&owner.process).filter(|(_, before)| before.role == Role::Owner);
        let has_worked = before.is_none_or(|(_, before)| owner.seq > before.seq.saturating_add(1));

        let since = self.idle.filter(|_| !has_worked).map_or(now, |(_, since)| since);
        self.idle = Some((now, since));
    }

    /// Whether another process owns the journal, seems healthy, and has had no work for a while.
    #[must_use]
    pub fn is_owner_idle(&self, now: Mono) -> bool {
        let is_idle = |(heard_at, since): (Mono, Mono)| {
            now.ms_since(heard_at) < 2 * PRESENCE_MS && now.ms_since(since) >= IDLE_AFTER_MS
        };
        let has_missed = self.unreachable.is_some_and(|probes| now.ms_since(probes.last) < SILENCE_MS);
        !has_missed && self.idle.is_some_and(is_idle)
    }

    /// The owner that gets the probes of this replica.
    #[must_use]
    pub fn to_probe(&self, now: Mono, journal: &str) -> Option<ProcessId> {
        let owners = self.present(now, journal).filter(|other| other.role == Role::Owner);
        owners.max_by_key(|owner| owner.term).filter(|owner| owner.takes_probes).map(|owner| owner.process)
    }

    /// Records that a probe has found no subscriber.
    pub fn miss(&mut self, now: Mono, process: ProcessId) {
        let first =
            self.unreachable.filter(|probes| probes.process == process).map_or(now, |probes| probes.first);
        self.unreachable = Some(Unreachable { process, first, last: now });
    }

    /// Whether the connection of this owner is closed.
    pub(crate) fn is_gone(&self, now: Mono, owner: ProcessId) -> bool {
        self.unreachable.is_some_and(|Unreachable { process, first, last }| {
            process == owner && last.ms_since(first) >= GONE_MS && now.ms_since(last) <= PRESENCE_MS
        })
    }

    /// `None` if this replica does not hear itself.
    #[must_use]
    pub fn listening_since(&self, now: Mono) -> Option<Mono> {
        self.listening.filter(|(_, until)| now.ms_since(*until) <= DEAF_MS).map(|(since, _)| since)
    }

    /// Whether it has listened long enough to know all others.
    pub(crate) fn knows_all(&self, now: Mono) -> bool {
        self.listening_since(now).is_some_and(|since| now.ms_since(since) >= PRESENCE_MS)
    }

    /// The other replicas of this journal that were heard lately.
    pub fn present<'p>(&'p self, now: Mono, journal: &'p str) -> impl Iterator<Item = &'p Presence> {
        let recent = self.others.values().filter(move |(at, _)| now.ms_since(*at) < SILENCE_MS);
        recent.map(|(_, presence)| presence).filter(move |presence| presence.journal == journal)
    }

    /// The number of standbys whose runners own fewer partitions than this one.
    pub(crate) fn less_busy(&self, now: Mono, journal: &str) -> u64 {
        self.present(now, journal)
            .filter(|other| other.role == Role::Standby && other.owned < self.owned)
            .count() as u64
    }

    /// Whether this replica has listened for [`SILENCE_MS`] without hearing that owner.
    pub(crate) fn misses(&self, now: Mono, journal: &str, owner: ProcessId) -> bool {
        let has_listened = self.listening_since(now).is_some_and(|since| now.ms_since(since) >= SILENCE_MS);
        has_listened
            && !self.present(now, journal).any(|other| other.process == owner && other.role == Role::Owner)
    }
}
