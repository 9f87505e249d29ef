//! Worlds for the journal in a stream: three replicas of a partition, whose machines crash, freeze, are cut off and lose their disks.
//!
//! ```text
//! faults, for FAULTS_MS ─► no faults, for CALM_MS ─► one owner works, and the journal alone gives its store
//! ```
//!
//! The replicas run the owner and the follower of production. Their turns are random writes, not those of a runner: the other
//! worlds show that a runner survives `kill -9`, and these show that a takeover leaves the same rows.
//!
//! Requests are carried out late, without a response, or never. Reads are outdated. One world in ten has a disaster: the stream
//! loses its end. Then no replica may ignore that, and the partition need not work again. In half of the others the
//! partition is split, and the child has three replicas with the same faults.

mod oracle;
mod replica;
mod split;

use crate::oracles::Violation;
use cloudlysis_core::journal::Limits;
use cloudlysis_core::journal::message::Kind;
use cloudlysis_core::journal::request::{Request, Response, TIMEOUT_MS};
use cloudlysis_core::journal::testkit::MemoryStream;
use cloudlysis_core::registry::{faults, invariants};
use cloudlysis_core::{InjectedFault, InjectedFaults, Invariant, Mono};
use cloudlysis_io_sim::rng::Rng;
use oracle::Oracle;
use replica::Replica;
use split::{CHILD, PARENT};
use std::collections::BTreeMap;
use std::io::{self, Write};

const REPLICAS: usize = 3;
const FAULTS_MS: u64 = 25_000;
const CALM_MS: u64 = 20_000;
/// No replica claims in the last part of a world.
const SETTLED_MS: u64 = 5_000;

/// Each injected fault of the journal, with the invariant that it breaks.
pub const MUTANTS: &[(InjectedFault, Invariant)] = &[
    (faults::JOURNAL_CONFIRMS_EARLY, invariants::JRN_1),
    (faults::JOURNAL_IGNORES_FENCE, invariants::JRN_2),
    (faults::JOURNAL_SAVES_EARLY, invariants::JRN_3),
    (faults::JOURNAL_KEEPS_PIECES, invariants::JRN_4),
    (faults::JOURNAL_PURGES_EARLY, invariants::JRN_5),
    (faults::JOURNAL_TRUSTS_CONFLICT, invariants::JRN_6),
    (faults::JOURNAL_SKIPS_HASH, invariants::JRN_7),
    (faults::JOURNAL_ERASES_EARLY, invariants::JRN_8),
    (faults::OWNER_CLAIMS_INCOMPLETE, invariants::OWN_1),
    (faults::OWNER_TRUSTS_OLD_APPEND, invariants::OWN_2),
    (faults::OWNER_IGNORES_PRESENCE, invariants::OWN_3),
    (faults::SPLIT_READS_ON, invariants::SPLIT_1),
    (faults::SPLIT_PURGES_EARLY, invariants::SPLIT_2),
];

/// What has happened in worlds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    pub turns: u64,
    pub takeovers: u64,
    pub fenced: u64,
    pub purges: u64,
    pub splits: u64,
    /// Stores that were emptied because they were behind the journal.
    pub cleared: u64,
    /// Disasters after which a replica has halted.
    pub halted: u64,
}

enum Event {
    /// A replica takes its next step.
    Wake(usize),
    Announce(usize),
    /// The stream carries out a request. The replica may no longer wait for the response.
    Perform {
        replica: usize,
        journal: usize,
        ticket: u64,
        request: Request,
    },
    Fault,
}

struct Journal {
    stream: MemoryStream,
    oracle: Oracle,
}

/// Everything but the replicas.
struct Environment<'c> {
    now: Mono,
    rng: Rng,
    limits: Limits,
    faults: InjectedFaults,
    events: BTreeMap<(Mono, u64), Event>,
    /// Numbers the events, requests, processes and turns.
    numbers: u64,
    journals: [Journal; 2],
    split_at: Option<Mono>,
    /// Until then the streams have no leader, and no space.
    election_until: Mono,
    full_until: Mono,
    counts: &'c mut Counts,
}

impl Environment<'_> {
    fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn schedule(&mut self, at: Mono, event: Event) {
        let number = self.next_number();
        self.events.insert((at.max(self.now), number), event);
    }

    fn has_faults(&self) -> bool {
        self.now < Mono::ZERO.plus_ms(FAULTS_MS)
    }

    fn is_unlucky(&mut self, one_in: u64) -> bool {
        self.has_faults() && self.rng.one_in(one_in)
    }

    fn later(&mut self, ms_max: u64) -> Mono {
        self.now.plus_ms(self.rng.within(1, ms_max))
    }

    fn send(&mut self, replica: usize, journal: usize, ticket: u64, request: Request) {
        if self.is_unlucky(60) {
            return;
        }

        let at = if self.is_unlucky(40) { self.later(8 * TIMEOUT_MS) } else { self.later(20) };
        self.schedule(at.max(self.election_until), Event::Perform { replica, journal, ticket, request });
    }

    /// Returns the response, unless it is lost.
    fn perform(&mut self, journal: usize, request: Request) -> Result<Option<Response>, Violation> {
        if matches!(request, Request::Append { .. }) && self.now < self.full_until {
            return Ok(Some(Response::Full));
        }

        let lag = if self.is_unlucky(6) { self.rng.within(1, 5) } else { 0 };
        let Journal { stream, oracle } = &mut self.journals[journal];
        let response = stream.perform(request.clone(), lag);
        match request {
            Request::Append { message, .. } if response == Response::Done => {
                if oracle.on_stored(self.now, &message)? {
                    self.on_split();
                }
            }
            Request::Purge { .. } => {
                self.counts.purges += 1;
                oracle.on_purged(stream)?;
                self.check_child_can_be_rebuilt()?;
            }
            Request::Append { .. } | Request::Get { .. } | Request::Read { .. } => {}
        }
        Ok((!self.is_unlucky(60)).then_some(response))
    }
}

struct World<'c> {
    environment: Environment<'c>,
    replicas: Vec<Replica>,
    disaster_at: Option<Mono>,
}

impl<'c> World<'c> {
    fn new(seed: u64, faults: InjectedFaults, counts: &'c mut Counts) -> Self {
        let mut rng = Rng::new(seed);
        let limits = Limits {
            piece_bytes: *rng.pick(&[60, 200, 10_000]),
            copy_after_bytes: *rng.pick(&[500, 5_000]),
            copy_pause_ms: *rng.pick(&[10, 300]),
            erasure_pause_ms: 5_000,
            padding_messages: 3,
            follower_wait_ms: 2_000,
            confirm_ms: 6_000,
            save_bytes: *rng.pick(&[100, 100_000]),
        };
        let disaster_at = rng.one_in(10).then(|| Mono::ZERO.plus_ms(rng.within(FAULTS_MS / 2, FAULTS_MS)));

        let split_at =
            (disaster_at.is_none() && rng.one_in(2)).then(|| Mono::ZERO.plus_ms(rng.below(FAULTS_MS)));

        let first_rows = replica::first_rows(&mut rng);
        let mut environment = Environment {
            now: Mono::ZERO,
            rng,
            limits,
            faults,
            events: BTreeMap::new(),
            numbers: 0,
            journals: [first_rows.clone(), [].into()]
                .map(|rows| Journal { stream: MemoryStream::default(), oracle: Oracle::new(rows) }),
            split_at,
            election_until: Mono::ZERO,
            full_until: Mono::ZERO,
            counts,
        };

        let mut disks = [first_rows].into_iter();
        let partitions = 1 + usize::from(split_at.is_some());
        let replicas = (0..partitions * REPLICAS)
            .map(|index| Replica::new(index, disks.next(), &mut environment))
            .collect();
        environment.schedule(Mono::ZERO.plus_ms(300), Event::Fault);
        Self { environment, replicas, disaster_at }
    }

    fn run(mut self) -> Result<(), Violation> {
        let end = Mono::ZERO.plus_ms(FAULTS_MS + CALM_MS);
        while let Some(((at, _), event)) = self.environment.events.pop_first() {
            // After a late split, a slow first copy of the child needs more time.
            if at >= end.plus_ms(CALM_MS) || (at >= end && !self.environment.is_child_copying()) {
                break;
            }

            self.environment.now = at;
            self.handle(event)?;
        }

        if self.environment.journals[PARENT].oracle.has_lost_messages() {
            self.environment.counts.halted +=
                u64::from(self.replicas.iter().any(|replica| replica.has_halted(end)));
            return Ok(());
        }

        for partition in 0..self.replicas.len() / REPLICAS {
            self.environment.journals[partition]
                .oracle
                .check_end(Mono::ZERO.plus_ms(FAULTS_MS + CALM_MS - SETTLED_MS))?;
            replica::check_empty_disk(partition, &mut self.environment)?;
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Result<(), Violation> {
        let environment = &mut self.environment;
        match event {
            Event::Wake(index) => self.replicas[index].wake(environment)?,
            Event::Announce(index) => {
                if let Some(presence) = self.replicas[index].announce(environment) {
                    self.replicas[index / REPLICAS * REPLICAS..][..REPLICAS]
                        .iter_mut()
                        .for_each(|replica| replica.hear(&presence, environment));

                    let now = environment.now;
                    let subscribers =
                        Vec::from_iter(self.replicas.iter().filter_map(|replica| replica.subscriber(now)));
                    self.replicas[index].probe(now, &presence.journal, &subscribers);
                }
            }
            Event::Perform { replica, journal, ticket, request } => {
                if let Some(response) = environment.perform(journal, request)? {
                    self.replicas[replica].receive(ticket, response, environment);
                }
            }
            Event::Fault if self.disaster_at.take_if(|at| *at <= environment.now).is_some() => {
                self.lose_end()
            }
            Event::Fault if environment.has_faults() => {
                self.inject_fault();
                let next = self.environment.later(3_000);
                self.environment.schedule(next, Event::Fault);
            }
            Event::Fault => {}
        }
        Ok(())
    }

    fn inject_fault(&mut self) {
        let environment = &mut self.environment;
        let until = environment.later(7_000);

        let partition =
            if environment.split_at.is_some() && environment.rng.one_in(2) { CHILD } else { PARENT };
        let replicas = &mut self.replicas[partition * REPLICAS..][..REPLICAS];

        // The first store is the only complete one until it is copied.
        let may_wipe = environment.journals[PARENT].oracle.has(Kind::CopyEnd);
        let owner = replicas.iter().position(Replica::is_owner).filter(|_| environment.rng.one_in(2));
        let index = owner.unwrap_or(*environment.rng.pick(&[0, 1, 2]));
        let replica = &mut replicas[index];

        match environment.rng.below(11) {
            0 | 1 => replica.crash(until, false, environment),
            2 => replica.crash(until, may_wipe, environment),
            3 | 4 => replica.frozen_until = until,
            5 => replica.cut_until = until,
            6 => replica.deaf_until = until,
            7 => replica.give_up(),
            8 => environment.election_until = until,
            9 => environment.full_until = environment.later(2_000),
            _ => replicas.iter_mut().for_each(|replica| replica.crash(until, may_wipe, environment)),
        }
    }

    /// A power loss without syncs. The replica that is furthest behind starts first, and notices nothing.
    fn lose_end(&mut self) {
        let environment = &mut self.environment;
        let last = self.replicas.iter().map(Replica::saved_seq).filter(|seq| *seq > 0).min().unwrap_or(0);
        environment.events.retain(|_, event| !matches!(event, Event::Perform { .. }));
        environment.journals[PARENT].stream.truncate(last);
        environment.journals[PARENT].oracle.on_truncated(last);

        for replica in &mut self.replicas {
            let pause_ms = if replica.saved_seq() == last { 1 } else { 8_000 };
            replica.crash(environment.now.plus_ms(pause_ms), false, environment);
        }
    }
}

/// Runs one world.
///
/// # Errors
/// The first invariant that does not hold.
pub fn run(seed: u64, fault: Option<InjectedFault>, counts: &mut Counts) -> Result<(), Violation> {
    World::new(seed, fault.map_or(InjectedFaults::NONE, InjectedFaults::planted), counts).run()
}

/// Runs consecutive seeds until one fails, and prints the result. Returns what has happened, if all hold.
pub fn report(
    out: &mut impl Write,
    first: u64,
    seeds: u64,
    fault: Option<InjectedFault>,
) -> io::Result<Option<Counts>> {
    let mut counts = Counts::default();
    for seed in (0..seeds).map(|offset| first.wrapping_add(offset)) {
        if let Err(violation) = run(seed, fault, &mut counts) {
            writeln!(out, "seed {seed}: {}: {}", violation.invariant.id(), violation.detail)?;
            return Ok(None);
        }
    }

    writeln!(out, "{seeds} worlds hold: {counts:?}")?;
    Ok(Some(counts))
}
