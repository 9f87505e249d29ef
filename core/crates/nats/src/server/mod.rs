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
//! Each account with JetStream has a machine of its own (`accounts`), and its own rows in the one store (`rows`).
//!
//! The connections are not durable: clients reconnect after a restart. Only the state of JetStream is durable.
//!
//! - Limits: those of [`nats::Limits`](crate::nats::Limits) and [`jetstream::Limits`], and [`RECEIVED_BYTES_MAX`] bytes
//!   in one `Received`.
//! - Not here: sockets, TLS, files. Not supported: replication.

mod accounts;
mod call;
mod copies;
mod decode;
mod encode;
mod interest;
mod outage;
mod rows;
mod send;
#[cfg(test)]
mod tests;

use crate::jetstream::{self, JetStream};
use crate::nats::host::HostResponses;
use crate::nats::server::{self, Server};
use crate::nats::{ConnectionId, Publish};
pub use accounts::AccountId;
use accounts::{Accounts, CapturingHost};
use bytes::Bytes;
use call::Call;
use cloudlysis_machine::cx::{ChangedRows, Cx, Machine, Tick};
use cloudlysis_machine::halt::{Halt, StoreError};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Mono, Now};
use copies::Links;
pub use outage::Handover;
pub use rows::has_streams_without_account;
use std::collections::VecDeque;

/// Maximum number of bytes in one [`server::Input::Received`]. It limits the number of steps of one input.
pub const RECEIVED_BYTES_MAX: usize = 64 * 1024;

/// The length of the shortest operation for JetStream: `PUB a 0` with its line breaks.
const OPERATION_BYTES_MIN: usize = 11;

/// Maximum number of inputs in one [`StoreWork`]. With imports, one operation can be a message for several accounts.
const WORK_INPUTS_MAX: usize = RECEIVED_BYTES_MAX / OPERATION_BYTES_MIN;

/// Maximum number of accounts whose timers are served in one tick. The others follow in the next turn.
const ACCOUNTS_PER_TICK_MAX: usize = 4;

/// Maximum number of messages from the JetStream of other accounts that are stored in one tick.
const SHARED_PER_TICK_MAX: usize = 2048;

/// The configuration of a broker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    /// The configuration of the core server.
    pub server: server::Config,
    /// The limits of JetStream in each account; it is disabled if they are absent.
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
    Engine(AccountId, Box<jetstream::Input>),
    /// Streams may have messages to copy from other accounts. The broker creates this input itself.
    CopiesDue {
        /// The number of such steps before this one, in the same tick.
        step: usize,
    },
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
    account: AccountId,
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
    /// Messages wait to enter the streams of another account.
    Sharing,
}

/// The broker. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct NatsServer {
    server: Server,
    accounts: Accounts,
    /// The account whose rows have no prefix, until the store names it.
    unrecorded_first: Option<String>,
    links: Links,
    /// What JetStream sent to the JetStream of other accounts. It waits for a tick, because it can cause more such
    /// messages without end.
    shared: VecDeque<Captured>,
    /// Set while JetStream does not work because its store failed.
    outage: Option<StoreError>,
    domain: Option<String>,
    /// The name of the server.
    name: String,
    /// The output of the steps of this turn; empty between turns.
    responses: HostResponses,
    /// Whether an [`Input::Gathered`] is already scheduled.
    gathering: bool,
    /// Inboxes to which JetStream sent something in this turn; empty between turns.
    served_inboxes: Vec<(AccountId, String)>,
}

impl Machine for NatsServer {
    type Config = Config;
    type Input = Input;
    type Output = Output;
    type Timer = Timer;
    type Durable = Vec<jetstream::DurableState>;

    // Each operation is a step. It can wake consumers, which is another step. Then the output is sent.
    const CASCADE_STEPS_MAX: usize = 4 * RECEIVED_BYTES_MAX / OPERATION_BYTES_MIN;

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let Config { mut server, jetstream, domain } = config;
        server.info.jetstream = jetstream.is_some();
        let name = server.info.server_name.clone();

        let recorded_first = rows::first_account(txn)?;
        let unrecorded_first = recorded_first.is_none().then(|| server.host_account.clone());
        let first = recorded_first.as_ref().unwrap_or(&server.host_account);
        let accounts = match jetstream {
            Some(limits) => Accounts::recover(&server, first, limits, incarnation, txn)?,
            None => Accounts::default(),
        };

        let mut server = Server::new(server);

        // Changes of interest are recorded only after the first call.
        server.take_interest_changes();
        Ok(Self {
            server,
            accounts,
            unrecorded_first,
            links: Links::default(),
            shared: VecDeque::new(),
            outage: None,
            domain,
            name,
            responses: HostResponses::default(),
            gathering: false,
            served_inboxes: Vec::new(),
        })
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        self.server.advance(now);
        match input {
            Input::Client(input) => self.on_client(now, input, cx),
            Input::WithStore(StoreWork(inputs)) => inputs.into_iter().for_each(|input| cx.then(input)),
            Input::StoreFailed { before, error } => self.on_store_failed(*before, error),
            Input::StoreRecovered { before } => self.on_store_recovered(*before, cx),
            Input::Captured(captured) => self.on_captured(now, captured, cx)?,
            Input::Engine(account, input) => self.run_engine(now, account, *input, None, cx)?,
            Input::CopiesDue { step } => self.on_copies_due(now, step, cx)?,
            Input::Gathered => self.on_gathered(cx),
            Input::Stopping => {
                for account in self.accounts.ids() {
                    self.run_engine(now, account, jetstream::Input::Stopping, None, cx)?;
                }
            }
            Input::Tick(Tick) => self.on_tick(now, cx)?,
        }

        // One later step sends the output of all steps before it together.
        if !self.gathering && !self.responses.is_empty() {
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
        let engine = self.accounts.engines().filter_map(|(_, engine)| engine.deadline()).min();
        let engine = engine.map(|(at, timer)| (at, Timer::Engine(timer)));
        let connection = self.server.deadline().map(|at| (at, Timer::Connection));
        let sharing =
            (self.links.is_due() || !self.shared.is_empty()).then_some((Mono::ZERO, Timer::Sharing));
        [engine, connection, sharing].into_iter().flatten().min()
    }

    fn durable(&self) -> Self::Durable {
        self.accounts.engines().map(|(_, engine)| engine.durable()).collect()
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.accounts.check_each(txn, JetStream::check)
    }

    fn check_changes(&self, txn: &dyn ReadTxn, changed: &ChangedRows) -> Result<(), Halt> {
        self.accounts.check_each(txn, |engine, txn| engine.check_changes(txn, changed))
    }
}

impl NatsServer {
    /// The core server, for reading.
    #[must_use]
    pub const fn server(&self) -> &Server {
        &self.server
    }

    /// The JetStream of the first account that has it, for reading.
    #[must_use]
    pub fn jetstream(&self) -> Option<&JetStream> {
        self.accounts[self.accounts.find(self.server.host_account())?].engine.as_ref()
    }

    /// Each account with JetStream, in the order of their names. There is none during an outage of the store.
    pub fn jetstream_accounts(&self) -> impl Iterator<Item = (&str, &JetStream)> {
        self.accounts.engines().map(|(id, engine)| (self.accounts[id].name.as_str(), engine))
    }

    /// Lets the core server handle a client's input, and passes on the part for JetStream as work that needs the store.
    fn on_client(&mut self, now: Now, input: server::Input, cx: &mut Cx<'_, Input, Output>) {
        let mut host = CapturingHost::new(&self.accounts, self.domain.as_deref());
        self.server.handle_with(now, input, &mut host, &mut self.responses);
        let CapturingHost { captured, refused, .. } = host;
        refused.iter().for_each(|(account, publish)| self.refuse_other_account(account, publish));

        let interest_changes = self.interest_changes();
        if self.outage.is_some() {
            // `was_tried` is false: these requests never reached the store.
            captured.iter().for_each(|captured| self.respond_unavailable(captured, false));
            return;
        }

        let mut inputs = captured.into_iter().map(Input::Captured).chain(interest_changes).peekable();
        while inputs.peek().is_some() {
            cx.emit(Output::NeedsStore(StoreWork(inputs.by_ref().take(WORK_INPUTS_MAX).collect())));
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
            self.respond_unavailable(&captured, true);
            return Ok(());
        }

        let Captured { account, from, publish } = captured;
        match call::read(self.domain.as_deref(), &publish) {
            Call::Engine(input) => {
                let cause = Cause { from, publish: &publish, api: None };
                self.run_engine(now, account, input, Some(cause), cx)
            }
            Call::Api { api, request: Ok(mut input) } => {
                if let jetstream::Input::Pulled { inbox, has_interest, .. } = &mut input {
                    *has_interest = self.has_receiver(account, inbox);
                }
                let deliver_subject = call::deliver_subject(&input);
                let cause = Cause { from, publish: &publish, api: Some(api) };
                self.run_engine(now, account, input, Some(cause), cx)?;

                // The new consumer is served immediately, because the next request may depend on its state.
                match self.existing_interest(account, deliver_subject) {
                    Some(gained) => self.run_engine(now, account, gained, None, cx),
                    None => Ok(()),
                }
            }
            Call::Api { api, request: Err(error) } => {
                self.respond(account, &publish, api, jetstream::Response::Failed(error));
                Ok(())
            }
            Call::Malformed { stream } => {
                self.refuse_direct_get(account, from, &publish, &stream);
                Ok(())
            }
            Call::Ignored => Ok(()),
        }
    }

    fn on_gathered(&mut self, cx: &mut Cx<'_, Input, Output>) {
        self.gathering = false;
        for output in std::mem::take(&mut self.responses).into_outputs() {
            cx.emit(Output::Client(output));
        }
    }

    fn on_tick(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        if self.server.deadline().is_some_and(|at| at <= now.mono) {
            self.on_client(now, server::Input::Tick, cx);
        }

        let deadlines = self.accounts.engines().filter_map(|(id, engine)| Some((engine.deadline()?.0, id)));
        let mut due: Vec<(Mono, AccountId)> = deadlines.filter(|(at, _)| *at <= now.mono).collect();
        due.sort_unstable();
        for (_, account) in due.into_iter().take(ACCOUNTS_PER_TICK_MAX) {
            self.run_engine(now, account, Tick.into(), None, cx)?;
        }

        let count = self.shared.len().min(SHARED_PER_TICK_MAX);
        self.shared.drain(..count).for_each(|captured| cx.then(Input::Captured(captured)));
        if self.links.is_due() {
            cx.then(Input::CopiesDue { step: 0 });
        }
        Ok(())
    }

    /// Lets the JetStream of an account process an input, and sends its output.
    fn run_engine(
        &mut self,
        now: Now,
        account: AccountId,
        input: jetstream::Input,
        cause: Option<Cause<'_>>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        self.with_engine(account, cause, cx, |engine, cx| engine.handle(now, input, cx))?;
        self.update_links(account);
        Ok(())
    }

    /// Runs a step of the JetStream of an account, and sends its output. Returns `None` during an outage.
    fn with_engine<R>(
        &mut self,
        account: AccountId,
        cause: Option<Cause<'_>>,
        cx: &mut Cx<'_, Input, Output>,
        step: impl FnOnce(&mut JetStream, &mut Cx<'_, jetstream::Input, jetstream::Output>) -> Result<R, Halt>,
    ) -> Result<Option<R>, Halt> {
        self.accounts.share_usage_with(account);
        let accounts::Account { engine: Some(engine), prefix, .. } = &mut self.accounts[account] else {
            return Ok(None);
        };
        if let Some(first) = self.unrecorded_first.take() {
            cx.put(Table::Meta, rows::FIRST_ACCOUNT, first.as_bytes());
        }

        let mut outputs = Vec::new();
        let wrap = |input| Input::Engine(account, Box::new(input));
        let result = prefix.within(cx, wrap, &mut outputs, |cx| step(engine, cx))?;
        for output in outputs {
            self.send_output(account, output, cause.as_ref(), cx);
        }

        // A delivery can end a subscription that has a maximum.
        self.interest_changes().into_iter().for_each(|input| cx.then(input));
        Ok(Some(result))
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
