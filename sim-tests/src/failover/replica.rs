//! A simulated replica: does what the threads of a real one do, with a disk that keeps only what was saved.

use super::oracle::{FIRST_ROW, LAST_ROW, TENANT_ROW, tenant_of};
use super::split::{CHILD, IDS, PARENT};
use super::{Environment, Event, Journal, REPLICAS};
use crate::oracles::Violation;
use cloudlysis_core::journal::attach::{self, Attach, Beginning, Found};
use cloudlysis_core::journal::follower::{self, Follower, Saved};
use cloudlysis_core::journal::message::{FORMAT, Kind, ProcessId};
use cloudlysis_core::journal::owner::{self, Confirmation, Lost, Owner};
use cloudlysis_core::journal::position::{Link, Position, record_erased_tenant};
use cloudlysis_core::journal::presence::{PRESENCE_MS, Presence, Replicas, Role};
use cloudlysis_core::journal::request::{Request, Response, TIMEOUT_MS};
use cloudlysis_core::journal::unconfirmed::Unconfirmed;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::store::memory::{MemoryStore, Rows};
use cloudlysis_core::{Mono, Store, StoreError, Table, Txn, Wall, WriteBatch};
use cloudlysis_io_sim::rng::Rng;

/// The interval at which a follower that cannot take over checks which journal it needs.
const LOOK_MS: u64 = 2_000;
const TABLES: [Table; 3] = [Table::Saga, Table::Outbox, Table::Effect];

pub(super) struct Replica {
    index: usize,
    disk: MemoryStore,
    /// Whether its disk has the work with which the journal begins.
    is_first: bool,
    process: Option<Process>,
    /// Earlier events of the kind `Wake` are outdated.
    wake_at: Mono,
    pub(super) frozen_until: Mono,
    /// Until then it reaches no NATS server, or only gets no presence.
    pub(super) cut_until: Mono,
    pub(super) deaf_until: Mono,
}

struct Process {
    id: ProcessId,
    partition: usize,
    /// The partition whose journal it reads.
    source: usize,
    look_at: Mono,
    replicas: Replicas,
    state: State,
    /// The ticket of the request in flight, and its response when that has come.
    request: Option<(u64, Option<Response>)>,
}

enum State {
    Following(Box<Follower>),
    Owning(Box<Owning>),
}

struct Owning {
    partition: usize,
    owner: Owner,
    /// The open transaction.
    store: MemoryStore,
    /// The number of the turn whose output waits.
    turn: Option<Unconfirmed<Option<u64>>>,
    must_release: bool,
}

/// What a replica does after a step.
enum Next {
    Continue,
    Send(Request),
    WaitUntil(Mono),
    Become(State),
    /// The store has become that of the child.
    FollowChild,
}

/// The rows of the store from which the journal begins.
pub(super) fn first_rows(rng: &mut Rng) -> Rows {
    let rows = *rng.pick(&[0, 20]);
    (0..rows).map(|nth| ((Table::Timer, format!("old-{nth}").into_bytes()), b"row".to_vec())).collect()
}

fn apply(store: &mut impl Store, batch: &WriteBatch) -> Result<(), StoreError> {
    let mut txn = store.begin()?;
    txn.apply(batch)?;
    txn.commit()
}

fn position(store: &MemoryStore) -> Option<Position> {
    Position::read(store).expect("a position can be read")
}

/// The writes of the turn with this number. Now and then it erases the tenant whose rows the earlier turns have written.
fn random_turn(number: u64, store: &MemoryStore, rng: &mut Rng) -> WriteBatch {
    let tenant = tenant_of(&store.rows);
    let mut batch = WriteBatch::default();
    batch.put(Table::Meta, FIRST_ROW, &number.to_be_bytes());

    if rng.one_in(40) {
        for table in TABLES {
            store.table(table).for_each(|(key, _)| batch.delete(table, key));
        }
        batch.put(Table::Meta, TENANT_ROW, &(tenant + 1).to_be_bytes());
        record_erased_tenant(Wall::from_ms(number), &mut batch);
    } else {
        for _ in 0..rng.below(4) {
            let (table, key) =
                (*rng.pick(&TABLES), [tenant.to_be_bytes(), rng.below(6).to_be_bytes()].concat());
            match *rng.pick(&[0, 1, 1, 20]) {
                0 => batch.delete(table, &key),
                words => batch.put(table, &key, &number.to_be_bytes().repeat(words)),
            }
        }
    }

    batch.put(Table::Meta, LAST_ROW, &number.to_be_bytes());
    batch
}

impl Replica {
    pub(super) fn new(index: usize, work: Option<Rows>, environment: &mut Environment<'_>) -> Self {
        environment.schedule(Mono::ZERO, Event::Wake(index));
        environment.schedule(Mono::ZERO, Event::Announce(index));
        Self {
            index,
            is_first: work.is_some(),
            disk: MemoryStore { rows: work.unwrap_or_default(), ..MemoryStore::default() },
            process: None,
            wake_at: Mono::ZERO,
            frozen_until: Mono::ZERO,
            cut_until: Mono::ZERO,
            deaf_until: Mono::ZERO,
        }
    }

    pub(super) fn is_owner(&self) -> bool {
        self.process.as_ref().is_some_and(|process| matches!(process.state, State::Owning(_)))
    }

    pub(super) fn has_halted(&self, now: Mono) -> bool {
        self.process.as_ref().is_some_and(|process| process.presence(now).role == Role::Halted)
    }

    pub(super) fn saved_seq(&self) -> u64 {
        position(&self.disk).map_or(0, |position| position.last.seq)
    }

    fn wake_at(&mut self, at: Mono, environment: &mut Environment<'_>) {
        self.wake_at = at;
        environment.schedule(at, Event::Wake(self.index));
    }

    pub(super) fn crash(&mut self, until: Mono, loses_disk: bool, environment: &mut Environment<'_>) {
        self.process = None;
        if loses_disk {
            self.disk.rows.clear();
            self.is_first = false;
        }
        self.wake_at(until, environment);
    }

    /// An owner releases its partition, as after a drain or an error of its store.
    pub(super) fn give_up(&mut self) {
        if let Some(Process { state: State::Owning(owning), .. }) = &mut self.process {
            owning.must_release = true;
        }
    }

    pub(super) fn announce(&self, environment: &mut Environment<'_>) -> Option<Presence> {
        let now = environment.now;
        environment.schedule(now.plus_ms(PRESENCE_MS), Event::Announce(self.index));
        (now >= self.frozen_until.max(self.cut_until)).then_some(self.process.as_ref()?.presence(now))
    }

    /// A frozen process keeps its subscriptions.
    pub(super) fn subscriber(&self, now: Mono) -> Option<ProcessId> {
        self.process.as_ref().filter(|_| now >= self.cut_until).map(|process| process.id)
    }

    pub(super) fn probe(&mut self, now: Mono, journal: &str, subscribers: &[ProcessId]) {
        if let Some(process) = &mut self.process
            && let Some(owner) =
                process.replicas.to_probe(now, journal).filter(|owner| !subscribers.contains(owner))
        {
            process.replicas.miss(now, owner);
        }
    }

    pub(super) fn hear(&mut self, presence: &Presence, environment: &mut Environment<'_>) {
        let is_listening = environment.now >= self.frozen_until.max(self.cut_until).max(self.deaf_until);
        if let Some(process) = self.process.as_mut().filter(|_| is_listening && !environment.is_unlucky(30)) {
            process.replicas.hear(environment.now, presence.clone());
        }
    }

    pub(super) fn receive(&mut self, ticket: u64, response: Response, environment: &mut Environment<'_>) {
        let request = self.process.as_mut().and_then(|process| process.request.as_mut());
        if let Some((_, slot)) = request.filter(|(awaited, _)| *awaited == ticket) {
            *slot = Some(response);
            self.wake_at(environment.now, environment);
        }
    }

    fn start(&self, environment: &mut Environment<'_>) -> Process {
        let id = ProcessId(environment.next_number());
        let mut process = Process::new(id, self.index / REPLICAS, &self.disk, environment);
        let journal = Found { id: IDS[PARENT], has_begun: environment.journals[PARENT].stream.last > 0 };
        let position = position(&self.disk);
        let beginning = Beginning {
            has_work: self.is_first,
            has_other_store: false,
            is_child: self.index >= REPLICAS,
            is_bootstrap: false,
        };

        let attach = attach::decide(Some(journal), position.as_ref(), self.is_first);
        assert_ne!(attach, Attach::Conflict, "no other store begins the journal");
        if attach == Attach::NotBegun && position.is_none() && beginning.check().is_ok() {
            process.state = State::Following(
                Follower::begin(environment.now, environment.config(id, PARENT, PARENT), true).into(),
            );
        }
        process
    }

    pub(super) fn wake(&mut self, environment: &mut Environment<'_>) -> Result<(), Violation> {
        let now = environment.now;
        if now < self.wake_at {
            return Ok(());
        }
        if now < self.frozen_until {
            self.wake_at(self.frozen_until, environment);
            return Ok(());
        }

        let mut process = self.process.take().unwrap_or_else(|| self.start(environment));
        if let Some((_, response)) = process.request.take() {
            process.on_response(response.unwrap_or(Response::Unknown), &mut self.disk, environment)?;
        }

        let wake_at = loop {
            match process.step(&mut self.disk, environment)? {
                Next::Continue => {}
                Next::Become(state) => process.state = state,
                Next::FollowChild => process.follow(CHILD, &self.disk, None, environment),
                Next::WaitUntil(at) => break at,
                Next::Send(request) => {
                    let ticket = environment.next_number();
                    process.request = Some((ticket, None));
                    if now >= self.cut_until {
                        environment.send(self.index, process.source, ticket, request);
                    }
                    break now.plus_ms(TIMEOUT_MS);
                }
            }
        };

        // A store that is cleared later has no position either, but must not begin the journal.
        self.is_first &= position(&self.disk).is_none();
        self.process = Some(process);
        self.wake_at(wake_at, environment);
        Ok(())
    }
}

impl Process {
    fn new(id: ProcessId, partition: usize, disk: &MemoryStore, environment: &mut Environment<'_>) -> Self {
        let position = position(disk);
        let source = environment.source(partition, position.as_ref());
        let follower =
            Follower::new(environment.now, environment.config(id, partition, source), position, None);
        let look_at = environment.now.plus_ms(LOOK_MS);
        Self {
            id,
            partition,
            source,
            look_at,
            replicas: Replicas::new(id),
            state: State::Following(follower.into()),
            request: None,
        }
    }

    fn follow(
        &mut self,
        source: usize,
        disk: &MemoryStore,
        confirmed: Option<Link>,
        environment: &Environment<'_>,
    ) {
        let config = environment.config(self.id, self.partition, source);
        self.state =
            State::Following(Follower::new(environment.now, config, position(disk), confirmed).into());
        self.source = source;
    }

    /// A replica of the child changes between its own journal and that of its parent.
    fn redirect(&mut self, disk: &MemoryStore, environment: &mut Environment<'_>) {
        let State::Following(follower) = &self.state else { return };
        if environment.now < self.look_at || (self.source == self.partition && follower.is_complete()) {
            return;
        }

        self.look_at = environment.now.plus_ms(LOOK_MS);
        let source = environment.source(self.partition, position(disk).as_ref());
        if source != self.source {
            self.follow(source, disk, None, environment);
        }
    }

    fn presence(&self, now: Mono) -> Presence {
        let (role, (seq, term)) = match &self.state {
            State::Following(follower) => (follower.role(now), follower.progress()),
            State::Owning(owning) => {
                (Role::Owner, (owning.owner.confirmed().seq, owning.owner.position().term))
            }
        };
        Presence {
            process: self.id,
            name: String::new(),
            role,
            journal: IDS[self.source].to_owned(),
            seq,
            term,
            format: FORMAT,
            owned: 0,
            takes_probes: true,
        }
    }

    fn on_response(
        &mut self,
        response: Response,
        disk: &mut MemoryStore,
        environment: &mut Environment<'_>,
    ) -> Result<(), Violation> {
        let owning = match &mut self.state {
            State::Following(follower) => {
                follower.on_response(environment.now, response);
                return Ok(());
            }
            State::Owning(owning) => owning,
        };
        let Err(lost) = owning.owner.on_response(environment.now, response) else { return Ok(()) };

        let confirmed = owning.owner.confirmed();
        if lost == Lost::Fenced {
            environment.counts.fenced += 1;
            environment.journals[self.partition].oracle.on_fenced(self.id, confirmed.seq + 1)?;
        }

        // A partition ends with a checkpoint, if the owner allows one.
        owning.save(disk, environment)?;
        self.follow(self.partition, disk, Some(confirmed), environment);
        Ok(())
    }

    fn step(&mut self, disk: &mut MemoryStore, environment: &mut Environment<'_>) -> Result<Next, Violation> {
        self.redirect(disk, environment);
        match &mut self.state {
            State::Following(follower) => {
                step_as_follower(follower, self.source, &self.replicas, disk, environment)
            }
            State::Owning(owning) => match owning.owner.next(environment.now) {
                owner::Step::Send(request) => Ok(Next::Send(request)),
                owner::Step::WaitUntil(at) => Ok(Next::WaitUntil(at)),
                owner::Step::Confirmed(_) if owning.owner.has_released() => {
                    owning.save(disk, environment)?;
                    let confirmed = owning.owner.confirmed();
                    self.follow(self.partition, disk, Some(confirmed), environment);
                    Ok(Next::Continue)
                }
                owner::Step::Confirmed(confirmation) => {
                    owning.go_on(confirmation, self.id, &self.replicas, disk, environment)
                }
            },
        }
    }
}

fn step_as_follower(
    follower: &mut Follower,
    source: usize,
    replicas: &Replicas,
    disk: &mut MemoryStore,
    environment: &mut Environment<'_>,
) -> Result<Next, Violation> {
    match follower.next(environment.now, replicas) {
        follower::Step::Send(request) => return Ok(Next::Send(request)),
        follower::Step::WaitUntil(at) => return Ok(Next::WaitUntil(at)),
        follower::Step::Clear => {
            environment.counts.cleared += u64::from(!disk.rows.is_empty());
            disk.rows.clear();
        }
        follower::Step::Save => {
            let before = position(disk);
            match follower.save(disk).expect("the store works") {
                Saved::Committed => environment.journals[source].oracle.on_saved(before.as_ref(), disk)?,
                Saved::Child => {
                    environment.journals[CHILD]
                        .oracle
                        .on_child_began(&position(disk).expect("it was saved"), disk)?;
                    return Ok(Next::FollowChild);
                }
                Saved::Differs => {
                    return Err(Violation::new(
                        invariants::JRN_3,
                        "a copy differs from the rows of a follower".to_owned(),
                    ));
                }
            }
        }
        follower::Step::Claimed(owner) => {
            environment.counts.takeovers += u64::from(owner.position().term > 1);
            environment.journals[source].oracle.on_claimed(owner.position(), disk)?;

            let owning = Owning {
                partition: source,
                owner: *owner,
                store: disk.clone(),
                turn: None,
                must_release: false,
            };
            return Ok(Next::Become(State::Owning(owning.into())));
        }
    }
    Ok(Next::Continue)
}

impl Owning {
    /// The journal has everything. Releases the last turn, or else begins the next work.
    fn go_on(
        &mut self,
        confirmation: Confirmation,
        id: ProcessId,
        replicas: &Replicas,
        disk: &mut MemoryStore,
        environment: &mut Environment<'_>,
    ) -> Result<Next, Violation> {
        let now = environment.now;
        if let Some(turn) = self.turn.take() {
            environment.counts.turns += 1;
            let Journal { stream, oracle } = &mut environment.journals[self.partition];
            oracle.on_output(now, id, turn.confirm(confirmation))?;
            if !self.owner.position().has_erased_tenant(environment.faults) {
                oracle.on_erased(tenant_of(&self.store.rows), stream)?;
            }
            if self.owner.needs_save(now) {
                self.save(disk, environment)?;
            }

            self.owner.maintain(now, replicas, &self.store).expect("the store works");
            return Ok(Next::WaitUntil(
                environment.later(300).min(self.owner.deadline()).max(now.plus_ms(1)),
            ));
        }

        if environment.split_if_due(&mut self.owner, replicas, &mut self.store) {
            return Ok(Next::Continue);
        }

        // Some turns write nothing. A turn before a release may fail after its writes.
        let number = (!environment.rng.one_in(4)).then(|| environment.next_number());
        let mut batch =
            number.map(|number| random_turn(number, &self.store, &mut environment.rng)).unwrap_or_default();
        environment.end_split(&self.store, &mut batch);
        let result = if self.must_release { Err(StoreError::Io) } else { Ok(number) };
        self.turn = Unconfirmed::run(Some(&mut self.owner), &mut self.store, |store| {
            apply(store, &batch).and(result)
        })
        .ok();

        if self.must_release {
            self.owner.release();
        }
        Ok(Next::Continue)
    }

    fn save(&mut self, disk: &mut MemoryStore, environment: &Environment<'_>) -> Result<(), Violation> {
        let mut batch = WriteBatch::default();
        if !self.owner.stage_position(environment.now, &mut batch) {
            return Ok(());
        }

        let before = position(disk);
        apply(&mut self.store, &batch).expect("the store works");
        disk.rows.clone_from(&self.store.rows);
        environment.journals[self.partition].oracle.on_saved(before.as_ref(), disk)
    }
}

/// A follower with an empty disk must get the whole store.
pub(super) fn check_empty_disk(partition: usize, environment: &mut Environment<'_>) -> Result<(), Violation> {
    let id = ProcessId(environment.next_number());
    let replicas = Replicas::new(id);
    let mut disk = MemoryStore::default();
    let mut follower =
        Follower::new(environment.now, environment.config(id, partition, partition), None, None);

    let until = environment.now.plus_ms(1_500);
    while environment.now < until {
        match step_as_follower(&mut follower, partition, &replicas, &mut disk, environment)? {
            Next::Send(request) => follower
                .on_response(environment.now, environment.journals[partition].stream.perform(request, 0)),
            Next::WaitUntil(at) => environment.now = at,
            Next::Continue | Next::Become(_) | Next::FollowChild => {}
        }
    }

    // The stream can end with a piece of an unfinished turn, which is read but not saved.
    let has_read_all = follower.progress().0 == environment.journals[partition].stream.last;
    if has_read_all && position(&disk).is_some_and(|position| position.is_complete) {
        return Ok(());
    }

    let Journal { stream, oracle } = &environment.journals[partition];
    let copies =
        Vec::from_iter(oracle.kinds(stream).filter(|kind| !matches!(kind, Kind::Turn | Kind::CopyRows)));
    let progress = follower.progress().0;
    let detail = format!(
        "an empty disk of partition {partition} reads {progress} of {} messages, with {copies:?}",
        stream.last
    );
    Err(Violation::new(invariants::JRN_5, detail))
}
