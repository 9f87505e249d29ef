//! A model of one store, its consumer, a failure detector and an erasure. Their requests interleave in any order.

use super::registry::faults;
use super::*;
use Step::{Bind, Delete, Detect, Erase, Inspect, Pass, Read, Unbind};
use cloudlysis_consumer::consumer::EXPIRY_MS;
use cloudlysis_machine::testkit::{MutationTests, injected_faults, test_mutations};
use proptest::prelude::*;

const MUTATION_TESTS: MutationTests = &[
    (faults::MEMBER_WITHOUT_CONSUMER_IS_PASSED, an_erasure_waits_while_a_consumer_is_replaced),
    (faults::MEMBER_CONTINUES_AFTER_RETIREMENT, a_replica_that_an_erasure_has_passed_is_built_again),
    (faults::MEMBER_TIMES_OUT_EARLY, an_erasure_waits_for_the_read_lease_of_a_replica),
    (faults::MEMBER_KEEPS_REVISION, each_replacement_restarts_the_timeout),
];

#[derive(Clone, Copy, Debug)]
enum Step {
    /// The store sends the next request of a binding: it registers, deletes its consumer, creates it, and registers again.
    Bind,
    /// It crashes, or loses its connection.
    Unbind,
    /// It applies all events, and renews its read lease.
    Read,
    Detect,
    /// The event `erased` is appended.
    Erase,
    /// The erasure lists the consumers, and reads the members.
    Inspect,
    /// It acts on what it has found.
    Delete,
    /// So many seconds pass.
    Pass(u64),
}

const WHOLE_BINDING: [Step; 4] = [Bind; 4];

#[derive(Clone, Copy, PartialEq, Debug)]
enum Phase {
    Unbound,
    Registered,
    Deleted,
    Created,
    Bound,
}

struct Model {
    now_ms: u64,
    own: Registration,
    phase: Phase,
    position: u64,
    lease_ends_ms: u64,
    rebuilds: u32,
    /// When the consumer was last used, if it exists.
    consumer: Option<u64>,
    member: Option<Member>,
    revisions: u64,
    last_seq: u64,
    deleted_up_to: u64,
    /// Up to where the erasure deletes, and the member that it must retire first.
    plan: Option<(u64, Option<Member>)>,
    detector: Detector,
    absent: Vec<String>,
}

fn registration(kind: Kind) -> Registration {
    Registration {
        kind,
        name: "member".to_owned(),
        store: "store".to_owned(),
        stream: "stream".to_owned(),
        state: State::Active,
        since: Wall::default(),
        reason: None,
    }
}

fn at(ms: u64) -> Now {
    Now { mono: Mono::ZERO.plus_ms(ms), wall: Wall::from_ms(ms) }
}

impl Model {
    /// A store that is bound, and has read everything.
    fn new(kind: Kind) -> Self {
        let mut model = Self {
            now_ms: 0,
            own: registration(kind),
            phase: Phase::Unbound,
            position: 0,
            lease_ends_ms: 0,
            rebuilds: 0,
            consumer: None,
            member: None,
            revisions: 0,
            last_seq: 0,
            deleted_up_to: 0,
            plan: None,
            detector: Detector::new(injected_faults()),
            absent: Vec::new(),
        };
        model.run(&WHOLE_BINDING).run(&[Read]);
        model
    }

    fn run(&mut self, steps: &[Step]) -> &mut Self {
        for step in steps {
            match *step {
                Bind => self.bind(),
                Unbind => self.phase = Phase::Unbound,
                Read => self.read(),
                Detect => self.detect(),
                Erase => self.last_seq += 1,
                Inspect => self.inspect(),
                Delete => self.delete(),
                Pass(seconds) => self.pass(seconds * 1_000),
            }
        }
        self
    }

    fn write(&mut self, registration: Registration) {
        self.revisions += 1;
        self.member = Some(Member { revision: self.revisions, registration });
    }

    /// Returns `false` if the registration has changed since `change` was made.
    fn replace(&mut self, change: Member) -> bool {
        let is_current = self.member.as_ref().is_some_and(|member| member.revision == change.revision);
        if is_current {
            self.write(change.registration);
        }
        is_current
    }

    fn bind(&mut self) {
        match self.phase {
            Phase::Unbound => self.register(Phase::Registered),
            Phase::Registered => (self.phase, self.consumer) = (Phase::Deleted, None),
            Phase::Deleted => (self.phase, self.consumer) = (Phase::Created, Some(self.now_ms)),
            Phase::Created => self.register(Phase::Bound),
            Phase::Bound => {}
        }
    }

    fn register(&mut self, next: Phase) {
        let stored = self.member.as_ref().map(|member| &member.registration);
        match self.own.admission(stored, injected_faults()) {
            Admission::Keep => {}
            Admission::Write => self.write(self.own.clone()),
            Admission::Rebuild => return self.rebuild(),
        }
        self.phase = next;
    }

    /// The new version has another consumer, and no rows.
    fn rebuild(&mut self) {
        self.rebuilds += 1;
        self.phase = Phase::Unbound;
        self.position = self.deleted_up_to;
        self.lease_ends_ms = 0;
        self.consumer = None;
        self.plan = None;
        self.write(self.own.clone());
    }

    fn read(&mut self) {
        if self.phase != Phase::Bound || self.consumer.is_none() {
            return;
        }

        assert!(self.deleted_up_to <= self.position, "INV-MBR-1");
        self.position = self.last_seq;
        self.consumer = Some(self.now_ms);
        self.lease_ends_ms = self.now_ms + READ_LEASE_MS;
    }

    fn detect(&mut self) {
        let missing = Vec::from_iter(self.member.clone().filter(|_| self.consumer.is_none()));
        let Detected { timeouts, absent } = self.detector.look(at(self.now_ms), &missing);

        self.absent = absent;
        for timeout in timeouts {
            self.replace(timeout);
        }
    }

    fn inspect(&mut self) {
        let member = self.member.clone().expect("it has registered");
        let to_retire = match member.registration.verdict(injected_faults()) {
            _ if self.consumer.is_some() => (self.position == self.last_seq).then_some(None),
            Verdict::Wait => None,
            Verdict::Retire => Some(Some(member)),
            Verdict::Pass => Some(None),
        };
        self.plan = to_retire.map(|member| (self.last_seq, member));
    }

    fn delete(&mut self) {
        let Some((up_to, to_retire)) = self.plan.take() else { return };
        if let Some(Member { revision, registration }) = to_retire
            && !self.replace(Member { revision, registration: registration.retired("", Wall::default()) })
        {
            return;
        }

        self.deleted_up_to = up_to;
        assert!(up_to <= self.position || self.lease_ends_ms <= self.now_ms, "INV-MBR-2");
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        if self.own.kind == Kind::Replica {
            self.consumer.take_if(|used_ms| self.now_ms - *used_ms >= EXPIRY_MS);
        }
    }
}

#[test]
fn every_injected_fault_of_the_members_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

#[test]
fn an_erasure_waits_while_a_consumer_is_replaced() {
    for kind in [Kind::Runner, Kind::View] {
        let mut model = Model::new(kind);
        model.run(&[Unbind, Bind, Bind, Erase, Detect, Pass(100_000), Detect, Inspect, Delete]);
        assert_eq!((model.deleted_up_to, model.absent.len()), (0, 1), "{kind}");

        model.run(&[Bind, Bind, Read, Detect, Inspect, Delete]);
        assert_eq!((model.deleted_up_to, model.absent.len()), (1, 0), "{kind}");
    }
}

#[test]
fn a_replica_that_an_erasure_has_passed_is_built_again() {
    let absence = [Unbind, Pass(120), Detect, Pass(100), Detect];
    let mut model = Model::new(Kind::Replica);
    model.run(&absence).run(&WHOLE_BINDING).run(&[Read]);
    assert_eq!(model.rebuilds, 0, "no erasure has needed that");

    model.run(&absence).run(&[Erase, Inspect, Delete]);
    assert_eq!(model.deleted_up_to, 1);
    model.run(&[Bind]).run(&WHOLE_BINDING).run(&[Read]);
    assert_eq!(model.rebuilds, 1);
}

#[test]
fn a_replica_that_was_frozen_during_its_binding_is_built_again() {
    let mut model = Model::new(Kind::Replica);
    model.run(&[Unbind, Bind, Bind, Erase, Detect, Pass(100), Detect, Inspect, Delete]);
    model.run(&[Bind, Bind, Read]);
    assert_eq!((model.deleted_up_to, model.rebuilds), (1, 1));
}

#[test]
fn an_erasure_waits_for_the_read_lease_of_a_replica() {
    let mut model = Model::new(Kind::Replica);
    model.run(&[Unbind, Bind, Bind, Erase, Detect, Pass(60), Detect, Inspect, Delete]);
    assert_eq!(model.deleted_up_to, 0);
}

#[test]
fn each_replacement_restarts_the_timeout() {
    let mut model = Model::new(Kind::Replica);
    model.run(&[Unbind, Bind, Bind, Detect, Bind, Bind, Pass(100), Read]);
    model.run(&[Unbind, Bind, Bind, Detect, Erase, Inspect, Delete]);
    assert_eq!(model.deleted_up_to, 0);
}

#[test]
fn a_dead_process_is_named_until_it_is_retired_after_a_day() {
    let mut detector = Detector::default();
    let mut member = Member { revision: 1, registration: registration(Kind::Process) };
    let mut look_after = |seconds: u64| {
        let Detected { mut timeouts, absent } =
            detector.look(at(seconds * 1_000), std::slice::from_ref(&member));
        if let Some(timeout) = timeouts.pop() {
            member = Member { revision: timeout.revision + 1, ..timeout };
        }
        (member.registration.state, member.registration.may_decide(), absent.len())
    };

    assert_eq!(look_after(0), (State::Active, true, 0));
    assert_eq!(look_after(15), (State::Active, true, 1));
    assert_eq!(look_after(100), (State::Absent, true, 1));
    assert_eq!(look_after(105), (State::Absent, true, 1));
    assert_eq!(look_after(86_500), (State::Retired, false, 1));
    assert_eq!(look_after(86_505), (State::Retired, false, 0));
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let steps =
        vec![Bind, Bind, Bind, Unbind, Read, Detect, Detect, Erase, Inspect, Delete, Pass(30), Pass(100)];
    proptest::collection::vec(proptest::sample::select(steps), 0..200)
}

proptest! {
    #[test]
    fn no_order_of_requests_lets_an_erasure_pass_a_store(
        kind in proptest::sample::select(vec![Kind::Runner, Kind::View, Kind::Replica]),
        steps in steps(),
    ) {
        let mut model = Model::new(kind);
        model.run(&steps);

        model.run(&[Unbind, Bind]).run(&WHOLE_BINDING).run(&[Read, Inspect, Delete]);
        prop_assert_eq!(model.deleted_up_to, model.last_seq);
    }
}
