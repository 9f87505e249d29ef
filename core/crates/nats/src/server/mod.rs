//! The complete broker: a NATS server with JetStream that turns bytes into bytes, without I/O.
//!
//! ```text
//!  Connected, Received, Disconnected ─► nats::Server ─────────────────────────► Send, Close
//!                                        │ offer        ▲ messages for subscriptions
//!                              NeedsStore, WithStore    │
//!                                        ▼              │
//!                          Captured ─► call::read ──► JetStream ─► rows
//!                                       API request, ack, publish into a stream
//! ```
//!
//! Each message for JetStream is a separate step, so that it sees the writes of the previous one. The output of all
//! steps for one connection is sent as one piece ([`Input::Gathered`]). As in every machine, outputs are released after
//! the commit: an ack to a publisher means that the message is as durable as the store's commit.
//!
//! Output that does not depend on JetStream is sent immediately. Inputs for JetStream leave as [`Output::NeedsStore`]
//! and return as [`Input::WithStore`], in a turn with the store. If the store fails, this only affects clients that use
//! JetStream (see `outage`).
//!
//! The connections are not durable: clients reconnect after a restart. Only the state of JetStream is durable.
//!
//! - Limits: those of [`nats::Limits`](crate::nats::Limits) and [`jetstream::Limits`], and [`RECEIVED_BYTES_MAX`] bytes
//!   in one `Received`.
//! - Not here: sockets, TLS, files. Not supported: replication.

mod call;
mod decode;
mod encode;
mod interest;
mod outage;
mod send;
#[cfg(test)]
mod tests;

use crate::jetstream::{self, JetStream};
use crate::nats::host::{Answers, Host};
use crate::nats::server::{self, Server};
use crate::nats::{ConnectionId, Publish};
use bytes::Bytes;
use call::Call;
use cloudlysis_machine::cx::{ChangedRows, Cx, Machine, Tick};
use cloudlysis_machine::halt::{Halt, StoreError};
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now};
pub use outage::Handover;
use outage::Outage;

/// Maximum number of bytes in one [`server::Input::Received`]. It limits the number of steps of one input.
pub const RECEIVED_BYTES_MAX: usize = 64 * 1024;

/// The length of the shortest operation for JetStream: `PUB a 0` with its line breaks.
const OPERATION_BYTES_MIN: usize = 11;

/// The configuration of a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// The configuration of the core server.
    pub server: server::Config,
    /// The limits of JetStream; it is disabled if they are absent.
    pub jetstream: Option<jetstream::Limits>,
    /// The JetStream domain: a second prefix for the subjects of the API.
    pub domain: Option<String>,
}

/// The inputs of the broker.
#[derive(Clone, PartialEq, Debug)]
pub enum Input {
    /// An input from a client. It needs no store.
    Client(server::Input),
    /// Inputs for JetStream, in a turn with the store.
    WithStore(StoreWork),
    /// The store failed. This broker was started without a store, and replaces the previous one.
    StoreFailed {
        /// The state of the previous broker.
        before: Box<Handover>,
        error: StoreError,
    },
    /// The store works again. This broker was recovered from it, and replaces the one without a store.
    StoreRecovered {
        /// The state of the previous broker.
        before: Box<Handover>,
    },
    /// A client published a message for JetStream. The broker creates this input itself.
    Captured(Captured),
    /// An input for JetStream alone. The broker creates this input itself.
    Engine(Box<jetstream::Input>),
    /// The output of the previous steps is complete and can be sent. The broker creates this input itself.
    Gathered,
    /// The process will stop in an orderly way.
    Stopping,
    /// The time advanced.
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

/// The outputs of the broker.
#[derive(Clone, PartialEq, Debug)]
pub enum Output {
    /// An output for a client.
    Client(server::Output),
    /// Return this work as [`Input::WithStore`], in a turn with the store and in the same order.
    NeedsStore(StoreWork),
}

/// The inputs for JetStream that one client input caused, in order.
#[derive(Clone, PartialEq, Debug)]
pub struct StoreWork(Vec<Input>);

/// A message for JetStream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Captured {
    /// The connection that sent it; `None` for messages of the broker itself.
    from: Option<ConnectionId>,
    publish: Publish,
}

/// The timers of the broker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Timer {
    /// The health check of a connection.
    Connection,
    /// A timer of JetStream.
    Engine(jetstream::Timer),
}

/// The broker. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct NatsServer {
    server: Server,
    engine: Option<JetStream>,
    /// Set while JetStream does not work because its store failed.
    outage: Option<Outage>,
    domain: Option<String>,
    /// The name of the server.
    name: String,
    /// The output of the steps of this turn; empty between turns.
    answers: Answers,
    /// Whether an [`Input::Gathered`] is already scheduled.
    gathering: bool,
    /// Inboxes to which JetStream sent something in this turn; empty between turns.
    served_inboxes: Vec<String>,
}

/// The host of the core server: it collects the messages for JetStream.
struct CapturingHost<'b> {
    /// Whether JetStream is enabled.
    is_enabled: bool,
    captures: &'b dyn Fn(&str) -> bool,
    stream_of: &'b dyn Fn(&str) -> Option<String>,
    domain: Option<&'b str>,
    captured: Vec<Captured>,
    /// API requests of clients in other accounts, which have no JetStream.
    from_other_accounts: Vec<(ConnectionId, Publish)>,
}

impl Host for CapturingHost<'_> {
    fn offer(&mut self, from: ConnectionId, publish: &Publish) -> bool {
        let is_wanted =
            self.is_enabled && call::is_for_jetstream(self.captures, self.domain, &publish.subject);
        if is_wanted {
            self.captured.push(Captured { from: Some(from), publish: publish.clone() });
        }
        is_wanted
    }

    fn offer_from_other_account(&mut self, from: ConnectionId, publish: &Publish) -> bool {
        let is_request = self.is_enabled && call::is_request(self.domain, publish);
        if is_request {
            self.from_other_accounts.push((from, publish.clone()));
        }
        is_request
    }

    fn stream_of(&self, publish: &Publish) -> Option<String> {
        std::str::from_utf8(&publish.subject).ok().and_then(self.stream_of)
    }
}

impl Machine for NatsServer {
    type Config = Config;
    type Input = Input;
    type Output = Output;
    type Timer = Timer;
    type Durable = Option<jetstream::DurableState>;

    // Each operation is a step. It can wake consumers, which is another step. Then the output is sent.
    const CASCADE_STEPS_MAX: usize = 4 * RECEIVED_BYTES_MAX / OPERATION_BYTES_MIN;

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let Config { mut server, jetstream, domain } = config;
        server.info.jetstream = jetstream.is_some();
        let name = server.info.server_name.clone();
        let engine = jetstream.map(|limits| JetStream::recover(limits, incarnation, txn)).transpose()?;

        let mut server = Server::new(server);

        // Changes of interest are recorded only after the first call.
        server.take_interest_changes();
        Ok(Self {
            server,
            engine,
            outage: None,
            domain,
            name,
            answers: Answers::default(),
            gathering: false,
            served_inboxes: Vec::new(),
        })
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        match input {
            Input::Client(input) => self.on_client(now, input, cx),
            Input::WithStore(StoreWork(inputs)) => inputs.into_iter().for_each(|input| cx.then(input)),
            Input::StoreFailed { before, error } => self.on_store_failed(*before, error),
            Input::StoreRecovered { before } => self.on_store_recovered(*before, cx),
            Input::Captured(captured) => self.on_captured(now, captured, cx)?,
            Input::Engine(input) => self.run_engine(now, *input, None, cx)?,
            Input::Gathered => self.on_gathered(cx),
            Input::Stopping => self.run_engine(now, jetstream::Input::Stopping, None, cx)?,
            Input::Tick(Tick) => self.on_tick(now, cx)?,
        }

        // One later step sends the output of all steps before it together.
        if !self.gathering && !self.answers.is_empty() {
            self.gathering = true;
            cx.then(Input::Gathered);
        }
        Ok(())
    }

    fn released(&mut self) {
        self.served_inboxes.clear();
        self.server.confirm_sent();
    }

    fn deadline(&self) -> Option<(Mono, Timer)> {
        let engine = self.engine.as_ref().and_then(JetStream::deadline);
        let engine = engine.map(|(at, timer)| (at, Timer::Engine(timer)));
        let connection = self.server.deadline().map(|at| (at, Timer::Connection));
        [engine, connection].into_iter().flatten().min()
    }

    fn durable(&self) -> Self::Durable {
        self.engine.as_ref().map(JetStream::durable)
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.engine.as_ref().map_or(Ok(()), |engine| engine.check(txn))
    }

    fn check_changes(&self, txn: &dyn ReadTxn, changed: &ChangedRows) -> Result<(), Halt> {
        self.engine.as_ref().map_or(Ok(()), |engine| engine.check_changes(txn, changed))
    }
}

impl NatsServer {
    /// The core server, for reading.
    #[must_use]
    pub const fn server(&self) -> &Server {
        &self.server
    }

    /// JetStream, for reading.
    #[must_use]
    pub const fn jetstream(&self) -> Option<&JetStream> {
        self.engine.as_ref()
    }

    /// Lets the core server handle a client's input, and passes on the part for JetStream as work that needs the store.
    fn on_client(&mut self, now: Now, input: server::Input, cx: &mut Cx<'_, Input, Output>) {
        let engine = self.engine.as_ref();
        let outage = self.outage.as_ref();
        let captures = |subject: &str| match (engine, outage) {
            (Some(engine), _) => engine.captures(subject),
            (None, outage) => outage.is_some_and(|outage| outage.captures(subject)),
        };
        let stream_of =
            |subject: &str| engine.and_then(|engine| engine.stream_of_subject(subject)).map(str::to_owned);
        let mut host = CapturingHost {
            is_enabled: engine.is_some() || outage.is_some(),
            captures: &captures,
            stream_of: &stream_of,
            domain: self.domain.as_deref(),
            captured: Vec::new(),
            from_other_accounts: Vec::new(),
        };

        self.server.handle_with(now, input, &mut host, &mut self.answers);
        let CapturingHost { captured, from_other_accounts, .. } = host;
        from_other_accounts.iter().for_each(|(from, publish)| self.refuse_other_account(*from, publish));

        let interest_changes = self.interest_changes();
        if self.outage.is_some() {
            // `was_tried` is false: these requests never reached the store.
            captured.iter().for_each(|captured| self.answer_unavailable(captured, false));
            return;
        }
        let inputs: Vec<Input> = captured.into_iter().map(Input::Captured).chain(interest_changes).collect();
        if !inputs.is_empty() {
            cx.emit(Output::NeedsStore(StoreWork(inputs)));
        }
    }

    fn on_captured(
        &mut self,
        now: Now,
        captured: Captured,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if self.outage.is_some() {
            // The input comes from a turn that failed, so it may have been committed.
            self.answer_unavailable(&captured, true);
            return Ok(());
        }

        let Captured { from, publish } = captured;
        match call::read(self.domain.as_deref(), &publish) {
            Call::Engine(input) => {
                let cause = Cause { from, publish: &publish, api: None };
                self.run_engine(now, input, Some(cause), cx)
            }
            Call::Api { api, request: Ok(mut input) } => {
                // A stream that captures the inbox counts as a subscriber.
                if let jetstream::Input::Pulled { inbox, has_interest, .. } = &mut input {
                    *has_interest = self.server.has_listener(inbox.as_bytes()) || self.captures(inbox);
                }
                let deliver_subject = call::deliver_subject(&input);
                let cause = Cause { from, publish: &publish, api: Some(api) };
                self.run_engine(now, input, Some(cause), cx)?;

                // The new consumer is served immediately, because the next request may depend on its state.
                match self.existing_interest(deliver_subject) {
                    Some(gained) => self.run_engine(now, gained, None, cx),
                    None => Ok(()),
                }
            }
            Call::Api { api, request: Err(error) } => {
                let cause = Cause { from, publish: &publish, api: Some(api) };
                self.refuse(&cause, api, error);
                Ok(())
            }
            Call::Malformed { stream } => {
                self.refuse_direct_get(from, &publish, &stream);
                Ok(())
            }
            Call::Ignored => Ok(()),
        }
    }

    fn on_gathered(&mut self, cx: &mut Cx<'_, Input, Output>) {
        self.gathering = false;
        for output in std::mem::take(&mut self.answers).into_outputs() {
            cx.emit(Output::Client(output));
        }
    }

    fn on_tick(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        if self.server.deadline().is_some_and(|at| at <= now.mono) {
            self.on_client(now, server::Input::Tick, cx);
        }
        if self.engine.as_ref().and_then(JetStream::deadline).is_some_and(|(at, _)| at <= now.mono) {
            self.run_engine(now, Tick.into(), None, cx)?;
        }
        Ok(())
    }

    /// Lets JetStream process an input, and sends its output.
    fn run_engine(
        &mut self,
        now: Now,
        input: jetstream::Input,
        cause: Option<Cause<'_>>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(engine) = &mut self.engine else { return Ok(()) };
        let mut outputs = Vec::new();
        cx.within(|input| Input::Engine(Box::new(input)), &mut outputs, |cx| engine.handle(now, input, cx))?;

        for output in outputs {
            self.send_output(output, cause.as_ref(), cx);
        }

        // A delivery can end a subscription that has a maximum.
        self.interest_changes().into_iter().for_each(|input| cx.then(input));
        Ok(())
    }

    fn report_no_responders(&mut self, from: Option<ConnectionId>, publish: &Publish) {
        if let (Some(from), Some(reply)) = (from, &publish.reply) {
            self.server.refuse_request(from, &publish.subject, reply, &mut self.answers);
        }
    }
}

/// The client request that caused an output of JetStream.
#[derive(Clone, Copy)]
struct Cause<'a> {
    from: Option<ConnectionId>,
    publish: &'a Publish,
    api: Option<call::Api>,
}

/// The header block of a message without headers.
static EMPTY: Bytes = Bytes::new();
