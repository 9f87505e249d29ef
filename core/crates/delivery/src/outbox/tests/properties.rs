//! Random faults of network, NATS server, store and clock: every entry ends once and correctly, and lanes keep their
//! order.

use super::{
    Committed, Config, Entry, Harness, Input, LIMITS, Output, Receivers, Relay, command, config,
    dead_letters, enqueued, entry_id, headers, message, name, not_now, result_of, settled, subject, token,
    unknown, waiting,
};
use crate::outbox::Limits;
use proptest::prelude::*;
use proptest::sample::Index;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Message,
    Command,
    Result,
}

#[derive(Clone, Debug)]
enum Op {
    Enqueue {
        kinds: Vec<(Kind, u8)>,
    },
    /// A request arrives and is answered. It may be refused for now, and it may arrive again later.
    Reach {
        nth: Index,
        refuse: bool,
        duplicate: bool,
    },
    /// A request or its response is lost: the relay is told that the result is unknown.
    WithoutResponse {
        nth: Index,
        lost: bool,
    },
    /// A response arrives. It may arrive again later.
    Response {
        nth: Index,
        duplicate: bool,
    },
    LoseResponse {
        nth: Index,
    },
    /// Another client publishes on the subject of an entry.
    Occupy {
        nth: Index,
    },
    Wait {
        ms: u64,
    },
    Oversleep {
        ms: u64,
    },
    SpuriousTick,
    Crash,
    FailCommit {
        landed: Committed,
    },
    /// An operator releases the dead letters of a lane.
    Release {
        nth: Index,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let kind = prop_oneof![3 => Just(Kind::Message), 2 => Just(Kind::Command), 1 => Just(Kind::Result)];
    let kinds = prop::collection::vec((kind, 0..3_u8), 1..4);
    let landed = prop::sample::select(vec![Committed::Yes, Committed::No]);
    let ms = || prop::sample::select(vec![1, 50, 1_000, 5_000]);
    let nth = any::<Index>;
    prop_oneof![
        6 => kinds.prop_map(|kinds| Op::Enqueue { kinds }),
        12 => (nth(), prop::bool::weighted(0.2), prop::bool::weighted(0.1))
            .prop_map(|(nth, refuse, duplicate)| Op::Reach { nth, refuse, duplicate }),
        3 => (nth(), any::<bool>()).prop_map(|(nth, lost)| Op::WithoutResponse { nth, lost }),
        12 => (nth(), prop::bool::weighted(0.1)).prop_map(|(nth, duplicate)| Op::Response { nth, duplicate }),
        2 => nth().prop_map(|nth| Op::LoseResponse { nth }),
        1 => nth().prop_map(|nth| Op::Occupy { nth }),
        6 => ms().prop_map(|ms| Op::Wait { ms }),
        1 => ms().prop_map(|ms| Op::Oversleep { ms }),
        1 => Just(Op::SpuriousTick),
        2 => Just(Op::Crash),
        2 => landed.prop_map(|landed| Op::FailCommit { landed }),
        1 => nth().prop_map(|nth| Op::Release { nth }),
    ]
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) harness: Harness<Relay>,
    pub(super) receivers: Receivers,
    /// Sent by the relay, not yet received.
    pub(super) requests: Vec<Output>,
    /// Sent to the relay, not yet received.
    pub(super) responses: Vec<Input>,
    fail_commit: Option<Committed>,
    /// Committed entries by name: the id that their receiver knows, and their lane.
    entries: BTreeMap<String, (String, String)>,
    /// The name of the entry at each position.
    positions: BTreeMap<u64, String>,
    /// Subjects on which another client published first.
    foreign: BTreeSet<String>,
    count: u64,
}

impl World {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            harness: Harness::new(Config { limits, ..config() }),
            receivers: Receivers::default(),
            requests: Vec::new(),
            responses: Vec::new(),
            fail_commit: None,
            entries: BTreeMap::new(),
            positions: BTreeMap::new(),
            foreign: BTreeSet::new(),
            count: 0,
        }
    }

    fn entry(&mut self, kind: Kind, lane: u8) -> Entry {
        self.count += 1;
        let tenant = if lane == 2 { "zeta" } else { "acme" };
        let (instance, id) = (format!("{tenant}/o-{lane}"), format!("w-{}", self.count));
        match kind {
            Kind::Message => message(&instance, &id),
            Kind::Command => command(&instance, &id),
            Kind::Result => result_of(tenant, &id),
        }
    }

    pub(super) fn enqueue(&mut self, kinds: &[(Kind, u8)]) {
        let entries: Vec<Entry> = kinds.iter().map(|(kind, lane)| self.entry(*kind, *lane)).collect();
        let stays = self.fail_commit != Some(Committed::No);
        for entry in entries.iter().filter(|_| stays) {
            self.entries.insert(name(&entry.origin), (entry_id(entry), entry.lane()));
        }
        self.turn(entries.into_iter().map(enqueued).collect());
    }

    pub(super) fn turn(&mut self, inputs: Vec<Input>) {
        let outputs = match self.fail_commit.take() {
            Some(landed) => self.harness.turn_without_response(landed, inputs),
            None => self.harness.turn(inputs),
        };
        self.released(outputs);
    }

    pub(super) fn released(&mut self, outputs: Vec<Output>) {
        let (waiting, settled) = (self.unsettled(), settled(&self.harness));
        for output in &outputs {
            let subject = subject(output);
            let found = waiting.iter().find(|(_, entry)| entry_id(entry) == subject);
            let (position, entry) = found.expect("what leaves is in the committed table");
            let lane = entry.lane();
            let earlier = waiting.range(..position).find(|(_, other)| other.lane() == lane);
            assert_eq!(earlier, None, "INV-OUT-1: {subject} leaves before an earlier one of its lane");
            if let Output::Publish { headers: message_headers, .. } = output {
                assert_eq!(message_headers.get(headers::NATS_MSG_ID), Some(subject.as_str()), "INV-OUT-3");
            }
        }
        self.requests.extend(outputs);
        self.check(&waiting, &settled);
    }

    /// Entries in the outbox and dead letters, by position.
    fn unsettled(&self) -> BTreeMap<u64, Entry> {
        let mut all = waiting(&self.harness);
        for ((_, position), entry) in dead_letters(&self.harness.store) {
            assert_eq!(all.insert(position, entry), None, "INV-OUT-8: entry {position} is kept, and waits");
        }
        all
    }

    /// Lanes that have dead letters.
    fn blocked_lanes(&self) -> BTreeSet<String> {
        dead_letters(&self.harness.store).into_keys().map(|(lane, _)| lane).collect()
    }

    /// Checks that no entry is lost, none ends twice, and every end is correct.
    fn check(&mut self, waiting: &BTreeMap<u64, Entry>, settled: &[String]) {
        let mut seen = BTreeSet::new();
        for (position, entry) in waiting {
            let id = name(&entry.origin);
            let first = self.positions.entry(*position).or_insert_with(|| id.clone());
            assert_eq!(*first, id, "INV-OUT-5: position {position} is used again");
            seen.insert(id);
        }
        for line in settled {
            let (id, end) =
                line.rsplit_once(" published ").or_else(|| line.rsplit_once(" accepted ")).map_or_else(
                    || (line.trim_end_matches(" refused subject_taken"), None),
                    |(id, end)| (id, Some(end)),
                );
            assert!(seen.insert(id.to_owned()), "{id} ended twice, or waits after its end");
            let (subject, _) = &self.entries[id];
            match end {
                Some(end) => {
                    assert!(!self.foreign.contains(subject), "{line}: it is somebody else's");
                    let seq = end.split(' ').next().and_then(|seq| seq.parse().ok());
                    let stored = self.receivers.stored.get(subject).map(|(seq, _)| *seq);
                    assert_eq!(seq, stored, "INV-OUT-2: {line}");
                }
                None => assert!(self.foreign.contains(subject), "{line}"),
            }
        }
        assert!(seen.iter().eq(self.entries.keys()), "something is lost: {seen:?}");
        let mut reached: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for subject in &self.receivers.order {
            let found = self.entries.iter().find(|(_, (other, _))| other == subject);
            let Some((id, (_, lane))) = found else { panic!("{subject} is nobody's") };
            let position = self.positions.iter().find(|(_, name)| *name == id).map(|(position, _)| *position);
            reached.entry(lane).or_default().push(position.expect("seen"));
        }
        for (lane, positions) in reached {
            assert!(positions.is_sorted(), "INV-OUT-1: lane {lane} reached the outside as {positions:?}");
        }
    }

    pub(super) fn reach(&mut self, at: usize, refuse: bool, duplicate: bool) {
        let request = if duplicate { self.requests[at].clone() } else { self.requests.remove(at) };
        let response = if refuse && !matches!(request, Output::ReadMessage { .. }) {
            not_now(&request)
        } else {
            self.receivers.perform(&request)
        };
        self.responses.push(response);
    }

    pub(super) fn respond(&mut self, at: usize, duplicate: bool) {
        let response = if duplicate { self.responses[at].clone() } else { self.responses.remove(at) };
        self.turn(vec![response]);
    }

    pub(super) fn unanswered(&mut self, at: usize, lost: bool) {
        let request = if lost { self.requests.remove(at) } else { self.requests[at].clone() };
        self.turn(vec![unknown(&request)]);
    }

    pub(super) fn wait(&mut self, ms: u64) {
        let outputs = self.harness.advance(ms);
        self.released(outputs);
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Enqueue { kinds } => self.enqueue(kinds),
            Op::Reach { nth, refuse, duplicate } => {
                if !self.requests.is_empty() {
                    self.reach(nth.index(self.requests.len()), *refuse, *duplicate);
                }
            }
            Op::WithoutResponse { nth, lost } => {
                if !self.requests.is_empty() {
                    self.unanswered(nth.index(self.requests.len()), *lost);
                }
            }
            Op::Response { nth, duplicate } => {
                if !self.responses.is_empty() {
                    self.respond(nth.index(self.responses.len()), *duplicate);
                }
            }
            Op::LoseResponse { nth } => {
                if !self.responses.is_empty() {
                    self.responses.remove(nth.index(self.responses.len()));
                }
            }
            Op::Occupy { nth } => {
                // Only this relay uses its command ids. Another client can only take a subject.
                let waiting = waiting(&self.harness);
                let subjects: Vec<String> =
                    waiting.values().map(entry_id).filter(|id| id.contains('.')).collect();
                if !subjects.is_empty() {
                    let subject = nth.get(&subjects).clone();
                    if !self.receivers.stored.contains_key(&subject) {
                        self.receivers.keep(subject.clone(), None);
                        self.receivers.order.pop();
                        self.foreign.insert(subject);
                    }
                }
            }
            Op::Wait { ms } => self.wait(*ms),
            Op::Oversleep { ms } => self.harness.advance_without_waking(*ms),
            Op::SpuriousTick => {
                self.turn(Vec::new());
                // The free space that this turn made is used at once.
                let outputs = self.harness.run_due_timers();
                self.released(outputs);
                let before = self.harness.machine().clone();
                self.turn(vec![cloudlysis_machine::Tick.into()]);
                assert_eq!(self.harness.machine(), &before);
            }
            Op::Crash => self.harness.crash(),
            Op::FailCommit { landed } => self.fail_commit = Some(*landed),
            Op::Release { nth } => {
                let lanes: Vec<String> = self.blocked_lanes().into_iter().collect();
                if !lanes.is_empty() {
                    self.turn(vec![Input::Release(nth.get(&lanes).clone())]);
                }
            }
        }
    }

    /// Without further faults, every entry ends.
    fn heal(&mut self) {
        self.fail_commit = None;
        for _ in 0..200 {
            while !self.requests.is_empty() {
                self.reach(0, false, false);
            }
            while !self.responses.is_empty() {
                self.respond(0, false);
            }
            self.wait(1_000);
            for lane in self.blocked_lanes() {
                self.turn(vec![Input::Release(lane)]);
            }
        }
        assert_eq!(self.blocked_lanes(), BTreeSet::new());
        assert_eq!(waiting(&self.harness), BTreeMap::new());
        assert_eq!(settled(&self.harness).len(), self.entries.len());
        let reached = self.receivers.order.len() + self.foreign.len();
        assert_eq!(reached, self.entries.len(), "one message or command for every entry");
        let tokens: BTreeSet<_> = self.requests.iter().map(token).collect();
        assert_eq!((self.harness.deadline(), tokens.len()), (None, 0), "nothing more to do");
    }
}

fn limits() -> impl Strategy<Value = Limits> {
    (1..4_usize, 1..4_usize, 1..6_usize, 1..6_usize).prop_map(
        |(in_flight_max, in_flight_tenant_max, tracked_max, tracked_tenant_max)| Limits {
            in_flight_max,
            in_flight_tenant_max,
            tracked_max,
            tracked_tenant_max,
            retry_ms_max: 2_000,
            ..LIMITS
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_entry_ends_once_and_correctly_and_lanes_keep_their_order(
        limits in limits(),
        ops in prop::collection::vec(op(), 1..100),
    ) {
        let mut world = World::new(limits);
        ops.iter().for_each(|op| world.apply(op));
        world.heal();
    }

    #[test]
    fn crashes_after_every_turn_only_repeat_attempts(ops in prop::collection::vec(op(), 1..50)) {
        let mut world = World::new(LIMITS);
        for op in &ops {
            world.apply(op);
            world.harness.crash();
        }
        world.heal();
    }
}
