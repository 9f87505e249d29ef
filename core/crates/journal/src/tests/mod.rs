//! Runs owners and followers on a stream in memory, one step at a time. The simulator does so with random faults.

mod scripts;
mod splits;

use crate::follower::{self, Follower};
use crate::message::{FORMAT, ProcessId};
use crate::owner::{self, Confirmation, Lost, Owner};
use crate::position::{Position, is_local_row};
use crate::presence::{PRESENCE_MS, Presence, Replicas, Role};
use crate::request::{Request, Response};
use crate::testkit::MemoryStream;
use crate::unconfirmed::Unconfirmed;
use crate::{Config, Limits};
use cloudlysis_machine::store::memory::{MemoryStore, Rows};
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_machine::{Mono, Store, StoreError, Table, Txn, WriteBatch};

const LIMITS: Limits = Limits { piece_bytes: 100, copy_after_bytes: 2_000, ..Limits::DEFAULT };

#[derive(Default)]
struct World {
    now: Mono,
    stream: MemoryStream,
    processes: u64,
    /// What followers hear, besides themselves.
    present: Vec<Presence>,
}

struct Standby {
    follower: Follower,
    store: MemoryStore,
    replicas: Replicas,
    process: ProcessId,
}

struct Active {
    owner: Owner,
    store: MemoryStore,
    process: ProcessId,
}

fn presence(process: ProcessId, role: Role, seq: u64) -> Presence {
    Presence {
        process,
        name: String::new(),
        role,
        journal: "j".to_owned(),
        seq,
        term: 0,
        format: FORMAT,
        owned: 0,
        takes_probes: true,
    }
}

fn rows(store: &MemoryStore) -> Rows {
    let mut rows = store.rows.clone();
    rows.retain(|(table, key), _| !is_local_row(*table, key));
    rows
}

fn apply(store: &mut impl Store, batch: &WriteBatch) -> Result<(), StoreError> {
    let mut txn = store.begin()?;
    txn.apply(batch)?;
    txn.commit()
}

/// Writes `count` rows whose keys begin with `name`.
fn puts(name: &str, count: usize) -> WriteBatch {
    let mut batch = WriteBatch::default();
    (0..count).for_each(|nth| batch.put(Table::Saga, format!("{name}-{nth}").as_bytes(), b"row"));
    batch
}

impl Active {
    fn run(&mut self, batch: &WriteBatch) -> Unconfirmed<()> {
        Unconfirmed::run(Some(&mut self.owner), &mut self.store, |store| apply(store, batch))
            .expect("it is applied")
    }

    /// Returns whether the store may be committed.
    fn save(&mut self) -> bool {
        let mut batch = WriteBatch::default();
        self.owner.stage_position(Mono::ZERO, &mut batch) && apply(&mut self.store, &batch).is_ok()
    }
}

impl World {
    fn standby_with(
        &mut self,
        store: MemoryStore,
        follower: impl FnOnce(Mono, Config) -> Follower,
    ) -> Standby {
        self.processes += 1;
        let process = ProcessId(self.processes);
        let config = Config {
            process,
            journal: "j".to_owned(),
            child: None,
            limits: LIMITS,
            faults: injected_faults(),
        };
        Standby { follower: follower(self.now, config), store, replicas: Replicas::new(process), process }
    }

    fn standby(&mut self, store: MemoryStore) -> Standby {
        let position = Position::read(&store).expect("readable");
        self.standby_with(store, |now, config| Follower::new(now, config, position, None))
    }

    /// The first owner, whose store has this many rows. It has not copied them yet.
    fn begin(&mut self, rows: usize) -> Active {
        let mut store = MemoryStore::default();
        apply(&mut store, &puts("old", rows)).expect("applied");
        let mut standby = self.standby_with(store, |now, config| Follower::begin(now, config, rows > 0));
        self.follow(&mut standby, 1_000).expect("it claims an empty journal")
    }

    /// The first owner, after its first copy.
    fn owner(&mut self) -> Active {
        let mut active = self.begin(10);
        self.maintain(&mut active, 1_000);
        active
    }

    /// Lets a follower work for some time, or until it has claimed the journal.
    fn follow(&mut self, standby: &mut Standby, ms: u64) -> Option<Active> {
        let until = self.now.plus_ms(ms);
        while self.now < until {
            let heard = [presence(standby.process, Role::Standby, 0)].into_iter().chain(self.present.clone());
            heard.for_each(|presence| standby.replicas.hear(self.now, presence));

            match standby.follower.next(self.now, &standby.replicas) {
                follower::Step::Send(request) => {
                    standby.follower.on_response(self.now, self.stream.perform(request, 0))
                }
                follower::Step::WaitUntil(at) => self.now = at.min(self.now.plus_ms(PRESENCE_MS)),
                follower::Step::Clear => standby.store.rows.clear(),
                follower::Step::Save => drop(standby.follower.save(&mut standby.store).expect("saved")),
                follower::Step::Claimed(owner) => {
                    return Some(Active {
                        owner: *owner,
                        store: standby.store.clone(),
                        process: standby.process,
                    });
                }
            }
        }
        None
    }

    /// The next request of an owner. `None` if it has a confirmation.
    fn request(&mut self, active: &mut Active) -> Option<Request> {
        loop {
            match active.owner.next(self.now) {
                owner::Step::Send(request) => return Some(request),
                owner::Step::WaitUntil(at) => self.now = at,
                owner::Step::Confirmed(_) => return None,
            }
        }
    }

    /// Carries out the next request of an owner, which gets `response` instead of the true one if that is given.
    fn step(&mut self, active: &mut Active, response: Option<Response>) -> Result<(), Lost> {
        let real = self.request(active).map(|request| self.stream.perform(request, 0)).expect("a request");
        active.owner.on_response(self.now, response.unwrap_or(real))
    }

    fn confirm(&mut self, active: &mut Active) -> Result<Confirmation, Lost> {
        loop {
            if let owner::Step::Confirmed(confirmation) = active.owner.next(self.now) {
                return Ok(confirmation);
            }
            self.step(active, None)?;
        }
    }

    fn turn(&mut self, active: &mut Active, batch: &WriteBatch) {
        let unconfirmed = active.run(batch);
        unconfirmed.confirm(self.confirm(active).expect("it is the owner"));
    }

    /// Lets an owner copy and purge for some time.
    fn maintain(&mut self, active: &mut Active, ms: u64) {
        let until = self.now.plus_ms(ms);
        let mut replicas = Replicas::new(active.process);
        while self.now < until {
            self.present.iter().for_each(|presence| replicas.hear(self.now, presence.clone()));
            active.owner.maintain(self.now, &replicas, &active.store).expect("readable");
            self.confirm(active).expect("it is the owner");
            self.now = active.owner.deadline().max(self.now.plus_ms(1));
        }
    }

    /// The rows that a replica with an empty disk has when it takes over.
    fn rows_of_new_owner(&mut self) -> Option<Rows> {
        let mut standby = self.standby(MemoryStore::default());
        self.follow(&mut standby, 10_000).map(|active| rows(&active.store))
    }
}
