//! The main loop: it runs the turns of the broker, and manages the connections.
//!
//! ```text
//!  inputs of clients ─► turn without the store ─► output for clients
//!                              └─ inputs for JetStream ─► turn with the store ─► output for clients
//!                                                                 └─ fails ─► outage: affects only JetStream
//! ```

use super::handshake::PendingConnection;
use super::lame_duck::Shutdown;
use super::listener::{AcceptedClient, Listeners};
use super::options::{LameDuck, Options};
use super::outage::{Outage, Revive};
use super::outbox::Outbox;
use super::{Command, Statistics};
use bytes::Bytes;
use cloudlysis_local::clock::Clock;
use cloudlysis_machine::{Checks, Driver, Halt, InjectedFaults, Mono, Released};
use cloudlysis_nats_core::nats::{ConnectionId, server, system};
use cloudlysis_nats_core::server::{Config, Input, NatsServer, Output, StoreWork};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

/// The time limit for sending the remaining bytes when the broker stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of simultaneous connections beyond the limit that still receive an error.
const REFUSED_AT_ONCE_MAX: usize = 64;

/// The pause after a failed accept. An error such as "too many open files" would otherwise repeat in a busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// How often the store frees disk space and records what is synced, also without commits.
const MAINTAIN_EVERY: Duration = Duration::from_secs(1);

/// Waits for the next client. Without listeners, in lame duck mode, it waits forever.
async fn next_client(listeners: Option<&Listeners>) -> std::io::Result<AcceptedClient> {
    match listeners {
        Some(listeners) => listeners.next().await,
        None => std::future::pending().await,
    }
}

/// The inputs for the next turn: at most one read and two events per connection.
#[derive(Default)]
pub(super) struct Inbox {
    inputs: RefCell<Vec<server::Input>>,
    filled: Notify,
}

impl Inbox {
    pub(super) fn push(&self, input: server::Input) {
        self.inputs.borrow_mut().push(input);
        self.filled.notify_one();
    }

    /// Waits for inputs. Other tasks may run before the inputs are taken, so that theirs are in the same turn.
    async fn filled(&self) {
        if self.inputs.borrow().is_empty() {
            self.filled.notified().await;
        }
        tokio::task::yield_now().await;
    }

    fn take(&self) -> Vec<server::Input> {
        std::mem::take(&mut *self.inputs.borrow_mut())
    }
}

/// The broker with its store and its connections.
pub(super) struct Shell<S> {
    pub(super) driver: Driver<NatsServer>,
    pub(super) config: Config,
    pub(super) store: S,
    /// Set during an outage of the store. Then the broker has no JetStream.
    pub(super) outage: Option<Outage>,
    pub(super) clock: Clock,
    inbox: Rc<Inbox>,
    outboxes: BTreeMap<ConnectionId, Rc<Outbox>>,
    last_id: u64,
    slow_consumers: u64,
    lame_duck: LameDuck,
    /// Set in lame duck mode: no new clients are accepted.
    shutdown: Option<Shutdown>,
    pending_bytes_max: usize,
    write_deadline: Duration,
    /// Where the requests of the system account go.
    system_requests: Option<mpsc::Sender<system::Request>>,
}

pub(super) const fn checks() -> Checks {
    if cfg!(debug_assertions) { Checks::ChangedRows } else { Checks::InHandlersOnly }
}

impl<S: Revive> Shell<S> {
    pub(super) fn recover(config: Config, mut store: S, options: &Options) -> Result<Self, Halt> {
        let driver = Driver::recover(config.clone(), &mut store, checks(), InjectedFaults::NONE)?;
        Ok(Self {
            driver,
            config,
            store,
            outage: None,
            clock: Clock::default(),
            inbox: Rc::default(),
            outboxes: BTreeMap::new(),
            last_id: 0,
            slow_consumers: 0,
            lame_duck: options.lame_duck,
            shutdown: None,
            pending_bytes_max: options.pending_bytes_max,
            write_deadline: options.write_deadline,
            system_requests: None,
        })
    }

    /// Runs until a stop command or a failure.
    pub(super) async fn run(
        mut self,
        listeners: Listeners,
        mut commands: mpsc::Receiver<Command>,
    ) -> Result<(), Halt> {
        let mut listeners = Some(listeners);
        let mut maintenance = Box::pin(tokio::time::sleep(MAINTAIN_EVERY));
        loop {
            let deadline = self.driver.deadline().map_or(Mono::from_ns(u64::MAX), |(at, _)| at);
            tokio::select! {
                biased;
                command = commands.recv() => {
                    match command {
                        None | Some(Command::Stop) => return self.stop().await,
                        Some(Command::EnterLameDuckMode) => {
                            listeners = None;
                            self.enter_lame_duck_mode();
                        }
                        Some(Command::Reconfigure(rules)) => {
                            let (auth, limits) = *rules;
                            self.config.server.auth = auth.clone();
                            self.config.server.limits = limits;
                            self.inbox.push(server::Input::Reconfigured { auth, limits });
                        }
                        Some(Command::ForwardSystemRequests(sender)) => self.system_requests = Some(sender),
                        Some(Command::Respond(response)) => self.inbox.push(server::Input::SystemResponded(response)),
                        // The caller may no longer wait for the result.
                        Some(Command::GetStatistics { has_streams, reply }) => {
                            drop(reply.send(self.statistics(has_streams)));
                        }
                    }
                    continue;
                }
                // Only these two branches lead to a turn.
                () = self.inbox.filled() => {}
                () = tokio::time::sleep_until(self.clock.instant_of(deadline).into()) => {}
                () = Outage::due(self.outage.as_ref()) => {
                    self.resume()?;
                    continue;
                }
                () = &mut maintenance => {
                    self.store.maintain();
                    // All streams share one log.
                    if self.driver.machine().jetstream_accounts().any(|(_, streams)| streams.has_compressed_stream()) {
                        self.store.compress();
                    }
                    maintenance = Box::pin(tokio::time::sleep(MAINTAIN_EVERY));
                    continue;
                }
                () = Shutdown::due(self.shutdown.as_ref()) => {
                    let is_no_client_left = self.disconnect_next();
                    if is_no_client_left {
                        return self.stop().await;
                    }
                    continue;
                }
                accepted = next_client(listeners.as_ref()) => {
                    match accepted {
                        Ok(client) => self.accept(client),
                        Err(error) => {
                            tracing::warn!(%error, "cannot accept a client connection");
                            tokio::time::sleep(ACCEPT_PAUSE).await;
                        }
                    }
                    continue;
                }
            }

            let inputs = self.inbox.take();
            self.turn(inputs)?;
        }
    }

    /// Starts the task of a new connection. Far beyond the limit of connections, the socket is closed without a response.
    fn accept(&mut self, client: AcceptedClient) {
        // Connections during their handshake count, too. Only a limited number of connections beyond the limit is
        // accepted, to tell them the error.
        let connections_max = self.config.server.limits.connections_max;
        if self.outboxes.len() >= connections_max.saturating_add(REFUSED_AT_ONCE_MAX) {
            return;
        }

        self.last_id += 1;
        let id = ConnectionId(self.last_id);
        let outbox = Rc::new(Outbox::new(self.pending_bytes_max));
        self.outboxes.insert(id, Rc::clone(&outbox));

        let (stream, address, handshake) = client;
        let inbox = Rc::clone(&self.inbox);
        let write_deadline = self.write_deadline;
        let pending = PendingConnection { id, address, inbox, outbox, write_deadline };
        tokio::task::spawn_local(pending.run(stream, handshake));
    }

    /// The current statistics. They describe every stream only if `has_streams`.
    fn statistics(&self, has_streams: bool) -> Statistics {
        let pending_bytes = self.outboxes.iter().map(|(id, outbox)| (*id, outbox.pending_bytes())).collect();
        let statistics = Statistics::of(
            self.driver.machine(),
            pending_bytes,
            self.last_id,
            self.slow_consumers,
            has_streams,
        );
        Statistics { is_lame_duck_mode: self.shutdown.is_some(), ..statistics }
    }

    fn enter_lame_duck_mode(&mut self) {
        if self.shutdown.is_none() {
            tracing::info!("Entering lame duck mode, stop accepting new clients");
            self.inbox.push(server::Input::LameDuckBegan);
            self.shutdown = Some(Shutdown::begin(self.lame_duck, self.outboxes.len()));
        }
    }

    /// Disconnects the next client. Returns whether no client is left.
    fn disconnect_next(&mut self) -> bool {
        if let Some(shutdown) = &mut self.shutdown {
            shutdown.next();
        }
        if let Some(outbox) = self.outboxes.values().find(|outbox| !outbox.is_closed()) {
            outbox.close();
        }
        self.outboxes.is_empty()
    }

    /// Lets the clients whose bytes are in these inputs send more, and drops the outboxes of those that have left.
    fn update_outboxes(&mut self, inputs: &[server::Input]) {
        for input in inputs {
            match input {
                server::Input::Received { connection, .. } => {
                    if let Some(outbox) = self.outboxes.get(connection) {
                        outbox.input_taken();
                    }
                }
                server::Input::Disconnected { connection } => {
                    self.outboxes.remove(connection);
                }
                server::Input::Connected { .. }
                | server::Input::Certified { .. }
                | server::Input::SystemResponded(_)
                | server::Input::Congested { .. }
                | server::Input::LameDuckBegan
                | server::Input::Reconfigured { .. }
                | server::Input::Tick => {}
            }
        }
    }

    /// Handles the inputs of clients without the store, then the work for JetStream that they cause.
    pub(super) fn turn(&mut self, inputs: Vec<server::Input>) -> Result<(), Halt> {
        self.update_outboxes(&inputs);

        // A turn without the store makes no tick by itself.
        let now = self.clock.now();
        let is_due = self.driver.machine().server().deadline().is_some_and(|at| at <= now.mono);
        let inputs = inputs.into_iter().chain(is_due.then_some(server::Input::Tick)).map(Input::Client);
        let released = self.driver.turn_without_store(now, inputs)?;
        let work = self.perform(released);
        self.run_jetstream(work)
    }

    /// Runs turns of JetStream for the given work and for expired timers.
    pub(super) fn run_jetstream(&mut self, mut work: Vec<StoreWork>) -> Result<(), Halt> {
        if self.outage.is_some() {
            return Ok(());
        }

        let now = self.clock.now();
        let mut is_due = self.driver.deadline().is_some_and(|(at, _)| at <= now.mono);

        // Timers cause at most one turn here. A turn can cause more work, which needs another.
        while is_due || !work.is_empty() {
            is_due = false;
            let inputs = work.iter().cloned().map(Input::WithStore);
            match self.driver.turn(&mut self.store, now, inputs) {
                Ok(released) => work = self.perform(released),
                Err(Halt::Store(error)) => return self.suspend(error, work),
                Err(halt) => return Err(halt),
            }
        }
        Ok(())
    }

    /// Performs the outputs of a turn, and returns the work for JetStream.
    pub(super) fn perform(&mut self, released: Released<Output>) -> Vec<StoreWork> {
        let mut work = Vec::new();
        for output in released.into_outputs() {
            match output {
                Output::NeedsStore(store_work) => work.push(store_work),
                Output::Client(server::Output::Send { connection, bytes }) => self.send(connection, bytes),
                Output::Client(server::Output::AskSystem(request)) => {
                    // If too many requests wait, this one gets no response.
                    if let Some(sender) = &self.system_requests {
                        sender.try_send(*request).ok();
                    }
                }
                Output::Client(server::Output::Stall { connection }) => {
                    if let Some(outbox) = self.outboxes.get(&connection) {
                        outbox.stall();
                    }
                }
                Output::Client(server::Output::Close { connection }) => {
                    if let Some(outbox) = self.outboxes.get(&connection) {
                        outbox.close();
                    }
                }
            }
        }
        work
    }

    /// Queues bytes for a client, and tells the machine if the client became congested or is no longer.
    fn send(&mut self, connection: ConnectionId, bytes: Bytes) {
        let Some(outbox) = self.outboxes.get(&connection) else { return };
        if !outbox.push(bytes) {
            self.slow_consumers += 1;
            tracing::warn!(
                client = connection.0,
                "slow consumer: too many pending bytes, closing the connection"
            );
        }
        if let Some(is_congested) = outbox.take_congestion_change() {
            self.inbox.push(server::Input::Congested { connection, is_congested });
        }
    }

    /// Commits everything, closes the connections and stops.
    async fn stop(mut self) -> Result<(), Halt> {
        let inputs = self.inbox.take();
        self.turn(inputs)?;
        if self.outage.is_none() {
            match self.driver.turn(&mut self.store, self.clock.now(), [Input::Stopping]) {
                Ok(released) => drop(self.perform(released)),
                Err(Halt::Store(error)) => self.suspend(error, Vec::new())?,
                Err(halt) => return Err(halt),
            }
        }

        self.store.stop_threads();
        for outbox in self.outboxes.values() {
            outbox.close();
        }

        // Each connection reports `Disconnected` when it has written its remaining bytes.
        let all_closed = async {
            while !self.outboxes.is_empty() {
                self.inbox.filled().await;
                for input in self.inbox.take() {
                    if let server::Input::Disconnected { connection } = input {
                        self.outboxes.remove(&connection);
                    }
                }
            }
        };
        tokio::time::timeout(CLOSE_TIMEOUT, all_closed).await.ok();

        // A stop during an outage is an error, because JetStream could not commit.
        self.outage.map_or(Ok(()), |outage| Err(outage.error().into()))
    }
}
