//! One simulated node: a machine with its driver, its store, its inputs and its NATS client.
//!
//! ```text
//!   inputs ─► turn ─► commit ─► outputs ─► route ─► actions
//!               ▲                            │
//!               └──── facts ◄── client ◄─────┘
//! ```
//!
//! The node has no clock and draws no random numbers. Its simulator decides when a turn runs, with which inputs and with
//! which [`Fate`], and when an [`Action`] arrives. The store survives the process; the machine does not.

mod crash;
mod routing;

pub use crash::{Fate, Share};
pub use routing::{Action, NodeMachine, Views};

use crate::client::{Fact, SimClient};
use crate::store::{Change, SimStore};
use cloudlysis_core::{Checks, Driver, Halt, InjectedFaults, Machine, MarkCounts, Mono, Now, StoreError};
use std::collections::VecDeque;

#[derive(Clone, Debug)]
pub struct SimNode<M: Machine> {
    /// The configuration with which the next machine starts.
    pub config: M::Config,
    pub store: SimStore,
    /// Inputs for the next turns.
    pub inbox: VecDeque<M::Input>,
    pub client: SimClient,
    /// Whether it is connected to the broker.
    pub connected: bool,
    /// The driver of the last machine that was started. It is kept when the machine stops.
    driver: Option<Driver<M>>,
    is_up: bool,
    /// The coverage marks of the machines before that one.
    earlier_marks: MarkCounts,
    views: Views,
    checks: Checks,
    injected: InjectedFaults,
}

#[derive(Debug)]
pub enum TurnEnd<O> {
    /// The turn was committed, and these outputs can be performed.
    Released(Vec<O>),
    /// The store failed, and the machine must be recovered.
    Faulted(StoreError),
    /// Another error stopped the machine.
    Halted(Halt),
}

#[derive(Debug)]
pub struct TurnReport<O> {
    pub end: TurnEnd<O>,
    /// The changes that were stored.
    pub changes: Vec<Change>,
    /// Whether the [`Fate`] of the turn made its commit fail, or left its result unknown.
    pub commit_failed: bool,
}

impl<M: NodeMachine> SimNode<M> {
    /// A node with an empty store that was not started yet. Its number is part of its reply subjects.
    #[must_use]
    pub fn new(number: u8, config: M::Config, checks: Checks, injected: InjectedFaults) -> Self {
        Self {
            config,
            store: SimStore::default(),
            inbox: VecDeque::new(),
            client: SimClient::new(number, injected),
            connected: false,
            driver: None,
            is_up: false,
            earlier_marks: MarkCounts::default(),
            views: Views::default(),
            checks,
            injected,
        }
    }

    /// Names the views for which a projection node may have consumers.
    #[must_use]
    pub fn with_views(self, views: Views) -> Self {
        Self { views, ..self }
    }

    /// The same for a node that has stopped.
    pub fn set_views(&mut self, views: Views) {
        self.views = views;
    }

    /// Recovers the machine from the store, in a new process or in a running one.
    ///
    /// # Errors
    /// If the machine cannot be recovered.
    pub fn start(&mut self) -> Result<(), Halt> {
        let driver = Driver::recover(self.config.clone(), &mut self.store, self.checks, self.injected)?;

        // The writes of the recovery belong to no turn, so no report shows them.
        self.store.take_changes();

        if let Some(earlier) = self.driver.replace(driver) {
            self.earlier_marks.add(earlier.marks());
        }
        self.is_up = true;
        Ok(())
    }

    /// Stops the machine in a process that continues: the inputs wait for the next machine, and the connection stays.
    /// Returns the inboxes that nobody listens to any more.
    pub fn stop_machine(&mut self) -> Vec<String> {
        self.is_up = false;
        self.client.stop_listening()
    }

    /// Ends the process. Returns the inboxes that nobody listens to any more.
    pub fn end_process(&mut self) -> Vec<String> {
        self.is_up = false;
        self.connected = false;
        self.inbox.clear();
        self.client.close_connection()
    }

    /// Whether its machine runs.
    #[must_use]
    pub const fn is_up(&self) -> bool {
        self.is_up
    }

    /// The driver, while the machine runs.
    #[must_use]
    pub fn driver(&self) -> Option<&Driver<M>> {
        if self.is_up { self.driver.as_ref() } else { None }
    }

    /// The machine, while it runs.
    #[must_use]
    pub fn running(&self) -> Option<&M> {
        self.driver().map(Driver::machine)
    }

    /// The last machine that was started. After a crash it may be ahead of the store.
    ///
    /// # Panics
    /// If the node was never started.
    #[must_use]
    pub fn machine(&self) -> &M {
        self.driver.as_ref().expect("a node that was started").machine()
    }

    /// Checks the invariants of [`Self::machine`] against the store.
    ///
    /// # Errors
    /// The first invariant that does not hold.
    pub fn check(&self) -> Result<(), Halt> {
        self.machine().check(&self.store.committed())
    }

    /// When the running machine needs its next turn.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.driver()?.deadline().map(|(at, _)| at)
    }

    /// The coverage marks of all its machines.
    #[must_use]
    pub fn marks(&self) -> MarkCounts {
        let mut marks = self.earlier_marks.clone();
        if let Some(driver) = &self.driver {
            marks.add(driver.marks());
        }
        marks
    }

    /// Adds an input for a later turn.
    pub fn send(&mut self, input: M::Input) {
        self.inbox.push_back(input);
    }

    /// Adds the input for a fact of the client. Returns `false` if the machine has no input for such a fact.
    pub fn tell(&mut self, fact: Fact) -> bool {
        let Some(input) = M::input_of(fact, &self.views) else { return false };
        self.send(input);
        true
    }

    /// Records a new or a lost connection to the broker, and tells a running machine about it.
    pub fn set_connected(&mut self, connected: bool) {
        self.connected = connected;
        if self.is_up {
            self.send(M::connection_changed(connected));
        }
    }

    /// Runs one turn; `None` if no machine runs. A failing commit happens here. The caller brings about the other fates.
    pub fn turn(
        &mut self,
        now: Now,
        inputs: impl IntoIterator<Item = M::Input>,
        fate: Fate,
    ) -> Option<TurnReport<M::Output>> {
        if !self.is_up {
            return None;
        }
        let driver = self.driver.as_mut()?;
        if let Fate::Commit { fate, .. } = fate {
            self.store.set_next_commit(fate);
        }

        let result = driver.turn(&mut self.store, now, inputs);

        // A turn without changes does not commit, and leaves the fate unused.
        let is_fate_unused = self.store.clear_next_commit();
        let commit_failed = matches!(fate, Fate::Commit { .. }) && !is_fate_unused;
        let end = match result {
            Ok(released) => TurnEnd::Released(released.into_outputs()),
            Err(Halt::Store(fault)) => TurnEnd::Faulted(fault),
            Err(halt @ (Halt::Corrupt { .. } | Halt::Broken(_) | Halt::Fenced(_))) => TurnEnd::Halted(halt),
        };
        Some(TurnReport { end, changes: self.store.take_changes(), commit_failed })
    }

    /// Tells the machine that its last commit has blocked the node for this long.
    pub fn was_blocked(&mut self, ms: u64) {
        if let Some(driver) = &mut self.driver {
            driver.was_blocked(ms);
        }
    }

    /// Translates a released output into what the simulator must do; `None` if nothing leaves the node.
    pub fn route(&mut self, output: M::Output) -> Option<Action> {
        M::route(output, &mut self.client, &self.views)
    }
}
