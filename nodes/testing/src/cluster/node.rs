//! A node of the cluster: a machine with its store, its inputs and its connection to the broker.

use super::Output;
use crate::named::named_enum;
use cloudlysis_core::aggregate::Aggregate;
use cloudlysis_core::projection::Projection;
use cloudlysis_core::runner::Runner;
use cloudlysis_core::{Checks, Driver, Halt, InjectedFaults, Machine, Mono, Now};
use cloudlysis_io_sim::edge::Edge;
use cloudlysis_io_sim::store::{CommitFate, SimStore};
use cloudlysis_nats_core::jetstream;
use std::collections::VecDeque;

named_enum! {
    /// A node. Its position is its number in reply subjects.
    NodeId {
        Aggregate = "aggregate",
        Projection = "projection",
        Runner = "runner",
    }
}

named_enum! {
    /// A fault that waits for the next action of a node.
    NodeFault {
        /// The next commit is not stored.
        CrashBeforeCommit = "crash_before_commit",
        /// The next commit is stored, but its effects are not carried out.
        CrashAfterCommit = "crash_after_commit",
        /// The next effects are carried out, but their answers do not arrive.
        CrashAfterSending = "crash_after_sending",
        /// The connection breaks, and the next message from the broker is lost.
        Disconnect = "disconnect",
        /// Messages from the broker arrive later.
        Lag = "lag",
    }
}

/// The machine of a node.
pub(crate) trait NodeMachine: Machine<Config: Clone> {
    const ID: NodeId;

    fn connection_changed(connected: bool) -> Self::Input;
}

macro_rules! node_machines {
    ($($machine:ident),*) => {$(
        impl NodeMachine for $machine {
            const ID: NodeId = NodeId::$machine;

            fn connection_changed(connected: bool) -> Self::Input {
                Self::Input::ConnectionChanged { connected }
            }
        }
    )*};
}
node_machines!(Aggregate, Projection, Runner);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Process {
    Connected,
    Disconnected,
    Crashed,
    Halted,
}

#[derive(Clone, Debug)]
pub(crate) struct Node<M: Machine> {
    pub(crate) store: SimStore,
    pub(crate) config: M::Config,
    pub(super) process: Process,
    pub(super) edge: Edge,
    pub(super) next_fault: Option<NodeFault>,
    /// Messages from the broker that are late. Later messages wait behind them.
    pub(super) delayed: Vec<jetstream::Effect>,
    driver: Driver<M>,
    inbox: VecDeque<M::Input>,
    injected: InjectedFaults,
}

impl<M: NodeMachine> Node<M> {
    /// Starts a node with an empty store.
    pub(super) fn start(config: M::Config, injected: InjectedFaults) -> Result<Self, Halt> {
        let mut store = SimStore::default();
        let driver = Driver::recover(config.clone(), &mut store, Checks::InHandlersOnly, injected)?;
        store.take_changes();
        let (edge, process) = (Edge::new(M::ID as u8, injected), Process::Connected);
        Ok(Self {
            store,
            config,
            process,
            edge,
            next_fault: None,
            delayed: Vec::new(),
            driver,
            inbox: VecDeque::new(),
            injected,
        })
    }

    /// Starts the process again with its store. It is not connected yet.
    pub(super) fn restart(&mut self) -> Result<(), Halt> {
        self.driver =
            Driver::recover(self.config.clone(), &mut self.store, Checks::InHandlersOnly, self.injected)?;
        self.store.take_changes();
        self.inbox.clear();
        self.set_connected(false);
        Ok(())
    }

    pub(super) fn set_connected(&mut self, connected: bool) {
        self.process = if connected { Process::Connected } else { Process::Disconnected };
        self.send(M::connection_changed(connected));
    }

    /// The machine. After a crash it may be ahead of the store.
    pub(crate) const fn machine(&self) -> &M {
        self.driver.machine()
    }

    pub(crate) const fn is_up(&self) -> bool {
        matches!(self.process, Process::Connected | Process::Disconnected)
    }

    /// Whether it runs, and has got all messages of the broker.
    pub(crate) fn is_healthy(&self) -> bool {
        self.process == Process::Connected && self.delayed.is_empty()
    }

    /// Gives the machine an input. It is lost if the process does not run.
    pub(crate) fn send(&mut self, input: M::Input) {
        self.inbox.push_back(input);
    }

    /// Checks the invariants of the machine against its store.
    pub(crate) fn check(&self) -> Result<(), Halt> {
        self.machine().check(&self.store.committed())
    }

    pub(super) fn deadline(&self) -> Option<Mono> {
        self.driver.deadline().filter(|_| self.is_up()).map(|(at, _)| at)
    }

    /// Whether it has something to do now.
    pub(super) fn is_due(&self, now: Now) -> bool {
        self.is_up() && (!self.inbox.is_empty() || self.deadline().is_some_and(|at| at <= now.mono))
    }

    /// Runs one turn with the next input. Returns the effects to carry out, and the crash that follows them.
    ///
    /// With one input in each turn, the order of commits shows what happened first.
    pub(super) fn turn(
        &mut self,
        now: Now,
        output: &mut VecDeque<Output>,
    ) -> (Vec<M::Effect>, Option<NodeFault>) {
        let commit_crash = match self.next_fault {
            Some(NodeFault::CrashBeforeCommit) => Some(CommitFate::Unknown { landed: false }),
            Some(NodeFault::CrashAfterCommit) => Some(CommitFate::Unknown { landed: true }),
            Some(NodeFault::CrashAfterSending | NodeFault::Disconnect | NodeFault::Lag) | None => None,
        };
        if let Some(fate) = commit_crash {
            self.store.set_next_commit(fate);
        }
        let result = self.driver.turn(&mut self.store, now, self.inbox.pop_front());
        // A turn without writes does not commit.
        let has_crashed = commit_crash.is_some() && !self.store.clear_next_commit();
        let changes = self.store.take_changes();
        if !changes.is_empty() {
            output.push_back(Output::Committed(changes));
        }
        let effects = match result {
            Ok(released) => released.into_effects(),
            Err(_) if has_crashed => Vec::new(),
            Err(halt) => {
                self.process = Process::Halted;
                output.push_back(Output::Halted(M::ID, halt));
                Vec::new()
            }
        };
        let crash = self
            .next_fault
            .take_if(|fault| has_crashed || *fault == NodeFault::CrashAfterSending && !effects.is_empty());
        (effects, crash)
    }
}
