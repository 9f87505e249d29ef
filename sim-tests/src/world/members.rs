//! The list of members, as the adapters keep it: a store registers before and after it positions its consumer of the events, and an
//! erasure waits for a member whose consumer is missing.
//!
//! The views count as replicas. Timeouts and read leases are [`SPEED`] times shorter, so that they end within an outage of a world.
//!
//! Limits: a write to the list is atomic, and never fails. The model in `cloudlysis_core::members` interleaves the single requests.

use super::{MS, World};
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::oracles::progress::checkpoint_seq;
use cloudlysis_core::consumer::{Input, Output, keys};
use cloudlysis_core::members::{
    Admission, Detector, Kind, Member, READ_LEASE_MS, Registration, State, Verdict,
};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole, PlatformStream};
use cloudlysis_core::{InjectedFaults, Mono, Now, Outcome, ReadTxn, Table, Wall};
use std::collections::BTreeMap;

const EVENTS: PlatformStream = PlatformStream::AggregateEvents;
const SPEED: u64 = 25;
const READ_LEASE_NS: u64 = READ_LEASE_MS * MS / SPEED;

/// The consumer of the events that a store has.
#[derive(Clone, Copy, Debug)]
pub(super) enum Reader<'a> {
    Sagas,
    View(&'a Name),
}

#[derive(Clone, Debug)]
struct Entry {
    member: Member,
    /// When its read lease ends.
    serves_until_ns: u64,
    /// An erasure has deleted events up to this sequence, which its store had not reached.
    passed_at: Option<u64>,
}

#[derive(Clone, Debug)]
pub(super) struct Members {
    by_consumer: BTreeMap<String, Entry>,
    revisions: u64,
    detector: Detector,
}

impl Members {
    pub(super) fn new(faults: InjectedFaults) -> Self {
        Self { by_consumer: BTreeMap::new(), revisions: 0, detector: Detector::new(faults) }
    }

    fn write(&mut self, registration: Registration) {
        self.revisions += 1;
        let member = Member { revision: self.revisions, registration };

        match self.by_consumer.get_mut(&member.registration.name) {
            Some(entry) if entry.member.registration.store == member.registration.store => {
                entry.member = member
            }
            Some(_) | None => {
                let name = member.registration.name.clone();
                self.by_consumer.insert(name, Entry { member, serves_until_ns: 0, passed_at: None });
            }
        }
    }
}

impl Reader<'_> {
    fn consumer(self) -> ConsumerName {
        match self {
            Self::Sagas => ConsumerName::new(ConsumerRole::SagaEvents, None, 0),
            Self::View(version) => ConsumerName::new(ConsumerRole::Projection, Some(version), 0),
        }
    }

    const fn kind(self) -> Kind {
        match self {
            Self::Sagas => Kind::Runner,
            Self::View(_) => Kind::Replica,
        }
    }
}

impl World {
    /// Called for each output of a consumer of the events.
    pub(super) fn on_output_of_member(&mut self, reader: Reader<'_>, output: &Output) {
        if !self.plan.deletes_events() {
            return;
        }

        match output {
            Output::Position { .. } => drop(self.register(reader)),
            Output::Remove { consumer, .. } => drop(self.members.by_consumer.remove(consumer.as_str())),
            Output::Fetch { .. } | Output::Ack { .. } => self.renew_lease(reader.consumer().as_str()),
            Output::Inspect { .. } | Output::Term { .. } => {}
        }
    }

    /// Called before a consumer of the events gets an input. Returns `false` if its view must be built again instead.
    ///
    /// Checks INV-MBR-1.
    pub(super) fn admits_input(&mut self, reader: Reader<'_>, input: &Input) -> Result<bool, Violation> {
        let is_positioned = matches!(input, Input::Positioned { outcome: Outcome::Done(_), .. });
        if !is_positioned || !self.plan.deletes_events() {
            return Ok(true);
        }

        let consumer = reader.consumer();
        if self.register(reader) == Admission::Rebuild {
            self.oracles
                .findings
                .erasures
                .add(self.now_ns, format!("{consumer} was retired, and is built again"));
            return Ok(false);
        }

        match self.members.by_consumer[consumer.as_str()].passed_at {
            Some(seq) => {
                let detail = format!("{consumer} continues, although an erasure at {seq} has passed it");
                Err(Violation::new(invariants::MBR_1, detail))
            }
            None => Ok(true),
        }
    }

    fn register(&mut self, reader: Reader<'_>) -> Admission {
        let kind = reader.kind();
        let own = Registration {
            kind,
            name: reader.consumer().to_string(),
            store: self.store_of(kind).1.to_owned(),
            stream: String::new(),
            state: State::Active,
            since: Wall::default(),
            reason: None,
        };

        let stored = self.members.by_consumer.get(&own.name).map(|entry| &entry.member.registration);
        let admission = own.admission(stored, self.plan.injected);
        if admission == Admission::Write {
            self.members.write(own);
        }
        admission
    }

    fn renew_lease(&mut self, consumer: &str) {
        if self.has_consumer(consumer)
            && let Some(entry) = self.members.by_consumer.get_mut(consumer)
        {
            entry.serves_until_ns = self.now_ns + READ_LEASE_NS;
        }
    }

    /// Ends the registrations of versions that the projection node has removed, and records the timeouts.
    pub(super) fn look_at_members(&mut self) {
        if let Some(projection) = self.nodes.projection.running() {
            let used =
                Vec::from_iter(projection.consumers().map(|(version, _)| Reader::View(version).consumer()));
            let store = &self.nodes.projection.config.store_id;
            self.members.by_consumer.retain(|name, entry| {
                entry.member.registration.store != *store || used.iter().any(|used| used.as_str() == name)
            });
        }

        let elapsed_ms = self.now_ns / MS * SPEED;
        let now = Now { mono: Mono::ZERO.plus_ms(elapsed_ms), wall: Wall::from_ms(elapsed_ms) };
        let missing = self.members_without_consumer();
        for timeout in self.members.detector.look(now, &missing).timeouts {
            self.members.write(timeout.registration);
        }
    }

    /// Returns whether the members without a consumer let an erasure delete the events before this sequence. If so, it retires
    /// those that are absent.
    pub(super) fn pass_missing_members(&mut self, erased_seq: u64) -> Result<bool, Violation> {
        let faults = self.plan.injected;
        let missing = self.members_without_consumer();
        if missing.iter().any(|member| member.registration.verdict(faults) == Verdict::Wait) {
            return Ok(false);
        }

        for Member { registration, .. } in missing {
            self.on_passed(&registration, erased_seq)?;
            if registration.verdict(faults) == Verdict::Retire {
                self.members.write(registration.retired("it was absent during an erasure", Wall::default()));
            }
        }
        Ok(true)
    }

    /// Checks INV-MBR-2.
    fn on_passed(&mut self, member: &Registration, erased_seq: u64) -> Result<(), Violation> {
        let (node, store) = self.store_of(member.kind);
        let rows = self.rows_of(node);
        let checkpoint =
            rows.get(Table::Checkpoint, &keys::checkpoint(&ConsumerName::existing(&member.name)));
        if member.store != store || checkpoint_seq(checkpoint.ok().flatten()) >= erased_seq {
            return Ok(());
        }

        let entry = self.members.by_consumer.get_mut(&member.name).expect("it is registered");
        entry.passed_at = Some(erased_seq);
        if member.kind == Kind::Replica && self.now_ns < entry.serves_until_ns {
            let detail = format!("an erasure at {erased_seq} passes {}, which has a read lease", member.name);
            return Err(Violation::new(invariants::MBR_2, detail));
        }
        Ok(())
    }

    /// The node of such members, and the id of its present store.
    fn store_of(&self, kind: Kind) -> (NodeId, &str) {
        match kind {
            Kind::View | Kind::Replica => (NodeId::Projection, &self.nodes.projection.config.store_id),
            Kind::Runner | Kind::Process => (NodeId::Runner, &self.nodes.runner.config.store_id),
        }
    }

    fn members_without_consumer(&self) -> Vec<Member> {
        let all = self.members.by_consumer.iter();
        all.filter(|(name, _)| !self.has_consumer(name)).map(|(_, entry)| entry.member.clone()).collect()
    }

    fn has_consumer(&self, name: &str) -> bool {
        self.broker.engine().is_some_and(|engine| engine.consumer_names(EVENTS.name()).any(|own| own == name))
    }
}
