//! The simulated process of a NATS server: the JetStream engine, its disk and its crashes.
//!
//! Every request is one turn. A crash loses what the engine keeps only in memory: waiting pull requests, and the state of
//! consumers since the last flush. After a restart the engine recovers from its rows like any other machine.
//! It then describes its streams as a newly elected leader does.

use crate::clock::Clock;
use crate::store::{Committed, SimStore};
use cloudlysis_core::wire::jetstream::ClusterInfo;
use cloudlysis_core::{Checks, Driver, Halt, InjectedFaults, Mono, Wall};
use cloudlysis_nats_core::jetstream::{Input, JetStream, Limits, Output, Response, StoredMessage};
use std::ops::ControlFlow;

/// Limits that no simulated world reaches.
const LIMITS: Limits = Limits {
    streams_max: 64,
    replicas_max: 5,
    consumers_per_stream_max: 1 << 16,
    messages_per_stream_max: 1 << 20,
    message_ids_per_stream_max: 1 << 20,
    run_messages: 1 << 16,
    message_bytes_max: 1 << 20,
    ack_pending_max: 1 << 16,
    waiting_max: 512,
    request_batch_max: None,
    memory_bytes_max: None,
    storage_bytes_max: None,
    deliveries_per_step_max: 64,
    expiries_per_step_max: 256,
    flush_gap_ms: 100,
};

/// The process and the disk of a NATS server.
#[derive(Clone, Debug)]
pub struct SimulatedServer {
    store: SimStore,
    life: Option<(Driver<JetStream>, Clock)>,
    /// The difference between its wall clock and the correct time, in milliseconds.
    wall_offset_ms: i64,
    checks: Checks,
    /// A real server does not always say that it was away.
    pub reports_outages: bool,
    /// By its wall clock.
    last_turn_at: Option<Wall>,
    last_outage: Option<Outage>,
}

/// The time between the last turn before a crash and the restart, by the wall clock of the server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outage {
    pub began_at: Wall,
    pub ended_at: Wall,
}

impl SimulatedServer {
    /// Starts a server with an empty disk.
    ///
    /// # Errors
    /// If the engine breaks one of its invariants.
    pub fn start(world_ns: u64) -> Result<Self, Halt> {
        Self::start_with(world_ns, 0, Checks::EveryTurn)
    }

    /// Starts a server whose wall clock differs by `wall_offset_ms` from the time of the world.
    ///
    /// # Errors
    /// If the engine breaks one of its invariants.
    pub fn start_with(world_ns: u64, wall_offset_ms: i64, checks: Checks) -> Result<Self, Halt> {
        let mut broker = Self {
            store: SimStore::default(),
            life: None,
            wall_offset_ms,
            checks,
            reports_outages: true,
            last_turn_at: None,
            last_outage: None,
        };
        broker.restart(world_ns)?;
        Ok(broker)
    }

    /// Whether the process runs.
    #[must_use]
    pub const fn is_up(&self) -> bool {
        self.life.is_some()
    }

    /// Kills the process.
    pub fn crash(&mut self) {
        self.life = None;
    }

    /// Starts the process again with the same disk.
    ///
    /// # Errors
    /// If the engine breaks one of its invariants.
    pub fn restart(&mut self, world_ns: u64) -> Result<(), Halt> {
        let driver = Driver::recover(LIMITS, &mut self.store, self.checks, InjectedFaults::NONE)?;
        let clock = Clock::started(world_ns, self.wall_offset_ms);
        let ended_at = clock.now(world_ns).wall;
        self.last_outage = self.last_turn_at.map(|began_at| Outage { began_at, ended_at });
        self.life = Some((driver, clock));

        // Nobody reads the changes of the broker's store. They would only pile up.
        self.store.take_changes();
        Ok(())
    }

    /// Moves the wall clock.
    pub const fn jump_clock(&mut self, by_ms: i64) {
        self.wall_offset_ms += by_ms;
        if let Some((_, clock)) = &mut self.life {
            clock.jump(by_ms);
        }
    }

    /// Passes one input to the engine and returns what it sends. While the process is down, it returns nothing.
    ///
    /// # Errors
    /// If the engine breaks one of its invariants.
    pub fn handle(&mut self, world_ns: u64, input: Input) -> Result<Vec<Output>, Halt> {
        let Some((driver, clock)) = &mut self.life else { return Ok(Vec::new()) };
        let now = clock.now(world_ns);
        let mut outputs = driver.turn(&mut self.store, now, [input])?.into_outputs();
        self.last_turn_at = Some(now.wall);

        // Nobody reads the changes, as in `restart`.
        self.store.take_changes();
        outputs.iter_mut().for_each(|output| self.describe_leader(output));
        Ok(outputs)
    }

    fn describe_leader(&self, output: &mut Output) {
        if let Some(outage) = self.last_outage()
            && let Output::Reply { response: Response::StreamDescribed { info, .. }, .. } = output
        {
            let leader_since = Some(outage.ended_at.rfc3339());
            info.cluster =
                Some(ClusterInfo { leader: "leader".to_owned(), leader_since, replicas: Vec::new() });
        }
    }

    /// The last outage, if it reports them.
    #[must_use]
    pub fn last_outage(&self) -> Option<Outage> {
        self.last_outage.filter(|_| self.reports_outages)
    }

    /// The world's time at which the engine needs the next tick.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        let (driver, clock) = self.life.as_ref()?;

        // Zero means "at once", whenever the process has started.
        driver.deadline().map(|(at, _)| if at == Mono::ZERO { 0 } else { clock.world_ns(at) })
    }

    /// The engine, for oracles.
    #[must_use]
    pub fn engine(&self) -> Option<&JetStream> {
        self.life.as_ref().map(|(driver, _)| driver.machine())
    }

    /// The rows on disk, for oracles.
    #[must_use]
    pub fn disk(&self) -> Committed<'_> {
        self.store.committed()
    }

    /// The stored messages of a stream from a sequence on.
    ///
    /// # Errors
    /// If a row cannot be read.
    pub fn log(&self, stream: &str, from_seq: u64) -> Result<Vec<StoredMessage>, Halt> {
        let mut out = Vec::new();
        JetStream::log(&self.disk(), stream, from_seq, &mut |message| {
            out.push(message);
            ControlFlow::Continue(())
        })?;
        Ok(out)
    }
}
