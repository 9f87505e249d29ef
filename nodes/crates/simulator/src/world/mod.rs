//! The world of a test: a cluster without faults, and the services that the test describes.
//!
//! ```text
//!  test ──command──► aggregate ──events──► broker ──► projection ──► views
//!                        ▲                   │
//!                        └────commands──── runner ──requests──► answers of the test
//! ```
//!
//! The machines of `core` decide everything; this module passes messages between them. A message arrives at once. Time
//! passes only between two rounds of messages, and jumps from one deadline of a machine to the next.
//!
//! A world is made once for an application, and cloned for each test.
//!
//! - `calls`: the requests of effects, and their responses
//! - `act`: what a test does
//! - `migration`: instances of earlier definitions
//! - `observe`: what a test can see

mod act;
mod calls;
mod migration;
mod observe;

pub(crate) use act::{NotDone, Response};

use crate::cluster::{Cluster, MS, Observation};
use crate::format::responses::Responses;
use calls::Calls;
use cloudlysis_core::aggregate::{Reply, RequestId};
use cloudlysis_core::manifest::App;
use cloudlysis_core::runner::operate::Responded;
use cloudlysis_core::wire::envelope::{Command, Read};
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_core::{CollectTree, Halt, InjectedFaults, Now, Token, Wall};
use cloudlysis_io_sim::store::Change;
use observe::Baseline;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use thiserror::Error;

/// How many turns all nodes together may take at one time. Real reactions need some hundreds.
const TURNS_AT_ONCE_MAX: u64 = 50_000;

/// How many turns they may take in one step of a test.
const TURNS_MAX: u64 = 5_000_000;

/// How long a step waits for effects that are called again, after its own time.
const RETRIES_MS_MAX: u64 = 3_600_000;

/// Why a step did not come to its end.
#[derive(Clone, PartialEq, Debug, Error)]
pub(crate) enum Stuck {
    #[error(
        "the step does not come to its end: events and commands cause each other again and again ({TURNS_AT_ONCE_MAX} turns \
         without any time between them)"
    )]
    Endless,
    #[error(
        "too much happens in this time: the limit is {TURNS_MAX} turns. Does a schedule fire very often?"
    )]
    TooMuch,
    #[error("a node has stopped: {0}")]
    Halted(#[from] Halt),
}

/// Who waits for the response to a command.
#[derive(Clone, Debug)]
enum Caller {
    Test,
    Runner { token: Token, command: Box<Command> },
}

/// A simulated application. See the module documentation.
#[derive(Clone, Debug)]
pub(crate) struct World {
    cluster: Cluster,
    tenant: TenantId,
    /// Commands without a response.
    callers: BTreeMap<RequestId, Caller>,
    /// The number of commands so far, those of sagas included.
    commands: u64,
    /// The number of things that the test has sent; their ids derive from it.
    sent: u64,
    /// The ids of the signals that webhooks have sent.
    delivered: BTreeSet<CommandId>,
    reply: Option<Reply>,
    /// The steps that read a row. They are answered when all else has come to rest, so that the views are up to date.
    reads: Vec<(Token, Box<Command>)>,
    operated: Option<Box<Responded>>,
    calls: Calls,
    /// The rows that the runner has added in this step, each with the number of its turn.
    changes: Vec<(u64, Change)>,
    baseline: Baseline,
}

impl World {
    /// Starts the nodes of an application at this time, with empty streams. Only the schedules of the tenant run.
    ///
    /// # Errors
    /// [`Stuck`] if the nodes do not become ready.
    pub(crate) fn new(app: &Arc<App>, at: Wall, tenant: &TenantId) -> Result<Self, Stuck> {
        let mut world = Self {
            cluster: Cluster::new(app, at, std::slice::from_ref(tenant), InjectedFaults::NONE)?,
            tenant: tenant.clone(),
            callers: BTreeMap::new(),
            commands: 0,
            sent: 0,
            delivered: BTreeSet::new(),
            reply: None,
            reads: Vec::new(),
            operated: None,
            calls: Calls::default(),
            changes: Vec::new(),
            baseline: Baseline::default(),
        };
        world.run_until(0)?;
        Ok(world)
    }

    /// Prepares a clone for a test.
    pub(crate) fn of_test(&self, responses: &Arc<BTreeMap<Name, Responses>>) -> Self {
        Self { calls: Calls::with(responses), ..self.clone() }
    }

    pub(crate) fn now(&self) -> Now {
        self.cluster.now()
    }

    /// Begins a step of a test: what happened before does not count as new any more.
    pub(crate) fn begin_step(&mut self) {
        self.cluster.turns = 0;
        self.changes.clear();
        self.calls.begin_step();
        self.set_baseline();
    }

    /// Lets time pass up to `until_ns`, and everything that is due run to its end.
    fn run_until(&mut self, until_ns: u64) -> Result<(), Stuck> {
        loop {
            self.run_now()?;

            let next_ns = self.next_ns();
            let is_over = next_ns.is_none_or(|next_ns| next_ns > until_ns);

            // A step runs beyond its own time while services still have to answer.
            let last_ns = if is_over && self.waits_for_calls() {
                until_ns.saturating_add(RETRIES_MS_MAX * MS)
            } else {
                until_ns
            };
            match next_ns.filter(|next_ns| *next_ns <= last_ns) {
                Some(next_ns) => self.cluster.now_ns = next_ns.max(self.cluster.now_ns),
                None => break,
            }
        }
        self.cluster.now_ns = self.cluster.now_ns.max(until_ns);
        Ok(())
    }

    /// When something is due next, in whole milliseconds.
    fn next_ns(&self) -> Option<u64> {
        self.cluster.next_ns().into_iter().chain(self.calls.next_ns()).min()
    }

    /// Passes messages until nothing is left to do at this time.
    fn run_now(&mut self) -> Result<(), Stuck> {
        let turns_before = self.cluster.turns;
        while self.cluster.step()? || self.return_reads()? || self.return_calls() {
            while let Some(output) = self.cluster.observations.pop_front() {
                self.handle(output)?;
            }

            if self.cluster.turns - turns_before > TURNS_AT_ONCE_MAX {
                return Err(Stuck::Endless);
            }
            if self.cluster.turns > TURNS_MAX {
                return Err(Stuck::TooMuch);
            }
        }
        Ok(())
    }

    fn handle(&mut self, output: Observation) -> Result<(), Halt> {
        match output {
            Observation::Committed(changes) => {
                let changes = observe::with_new_work(changes).into_iter();
                self.changes.extend(changes.map(|change| (self.cluster.turns, change)));
            }
            Observation::Command { token, command }
                if matches!(command.read, Some(Read::Row | Read::Page)) =>
            {
                self.reads.push((token, command))
            }
            Observation::Command { token, command } => {
                self.submit(Caller::Runner { token, command: command.clone() }, *command)
            }
            Observation::Reply { request, reply } => self.on_reply(request, reply),
            Observation::Call(call) => self.calls.start(&self.cluster.app, self.cluster.now_ns, *call),
            Observation::Operated(responded) => self.operated = Some(responded),
            Observation::Halted(_, halt) => return Err(halt),
            Observation::Published | Observation::Faulted(..) | Observation::ResultRefused(_) => {}
        }
        Ok(())
    }

    /// Gives the response of an aggregate to its caller.
    fn on_reply(&mut self, request: RequestId, reply: Reply) {
        match self.callers.remove(&request) {
            Some(Caller::Test) => self.reply = Some(reply),
            Some(Caller::Runner { token, command }) => {
                if let Reply::Unreadable { detail } = &reply {
                    self.baseline.add_unreadable(&command, detail);
                }
                self.cluster.respond_to_runner(token, reply);
            }
            None => {}
        }
    }

    /// Gives the runner the rows that its sagas read. Returns whether there were any.
    fn return_reads(&mut self) -> Result<bool, Halt> {
        let has_reads = !self.reads.is_empty();
        for (token, read) in std::mem::take(&mut self.reads) {
            let reply = self.cluster.read_row(&read)?;
            self.cluster.respond_to_runner(token, reply);
        }
        Ok(has_reads)
    }

    /// Gives the results of calls that are due to the runner. Returns whether there were any.
    fn return_calls(&mut self) -> bool {
        let mut has_returned = false;
        for (token, outcome) in self.calls.ended(self.cluster.now_ns) {
            self.cluster.end_call(token, outcome);
            has_returned = true;
        }
        has_returned
    }

    /// The effects whose calls have no response in the test.
    pub(crate) fn unanswered_effects(&self) -> BTreeSet<&Name> {
        self.calls.in_flight.values().collect_tree()
    }
}
