//! Property tests: random faults of network, broker, store and clock, and other writers. Every command must have one
//! outcome, and its caller must be told the truth.

use super::{
    AggregateKey, Committed, EventLog, Harness, Input, LIMITS, Output, PublishRefused, Reply, Stock, Style,
    add, commanded, harness, is_idle, key_of, refused, reserve, show, subject, token, unknown,
};
use crate::aggregate::responses::{Refusals, Refused};
use crate::aggregate::{Aggregate, CommandRow, Record, keys};
use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::envelope::{Command, EventMessage};
use cloudlysis_machine::wire::headers;
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

const ARTICLES: [&str; 2] = ["tea", "mug"];

#[derive(Clone, Debug)]
enum Op {
    /// A caller sends a command, perhaps repeatedly.
    Command {
        article: usize,
        nth: u8,
    },
    /// Another node appends events, if the stream allows it.
    OtherWriter {
        article: usize,
        adds: bool,
    },
    /// A request reaches the stream, and its response is in flight. The stream may be full. With `again`, a copy of the
    /// request stays in flight.
    Reach {
        nth: Index,
        full: bool,
        again: bool,
    },
    /// A request or its response is lost: the adapter reports an unknown outcome.
    WithoutResponse {
        nth: Index,
        lost: bool,
    },
    /// A response arrives. With `again`, a copy of it stays in flight.
    Response {
        nth: Index,
        again: bool,
    },
    LoseResponse {
        nth: Index,
    },
    Connection {
        connected: bool,
    },
    /// The broker's deduplication window passes, or the stream moves to a cluster.
    Style {
        style: Style,
    },
    Wait {
        ms: u64,
    },
    Oversleep {
        ms: u64,
    },
    SpuriousTick,
    Crash,
    FailCommit {
        landed: Committed,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let landed = prop::sample::select(vec![Committed::Yes, Committed::No]);
    let style = prop::sample::select(vec![Style::Single, Style::Cluster, Style::Forgetful]);
    let ms = || prop::sample::select(vec![1, 50, 1_000, 5_000]);
    let nth = any::<Index>;
    let article = || 0..ARTICLES.len();
    let rarely = || prop::bool::weighted(0.1);
    prop_oneof![
        8 => (article(), 0..6_u8).prop_map(|(article, nth)| Op::Command { article, nth }),
        2 => (article(), any::<bool>()).prop_map(|(article, adds)| Op::OtherWriter { article, adds }),
        14 => (nth(), rarely(), rarely()).prop_map(|(nth, full, again)| Op::Reach { nth, full, again }),
        3 => (nth(), any::<bool>()).prop_map(|(nth, lost)| Op::WithoutResponse { nth, lost }),
        14 => (nth(), rarely()).prop_map(|(nth, again)| Op::Response { nth, again }),
        2 => nth().prop_map(|nth| Op::LoseResponse { nth }),
        1 => any::<bool>().prop_map(|connected| Op::Connection { connected }),
        1 => style.prop_map(|style| Op::Style { style }),
        6 => ms().prop_map(|ms| Op::Wait { ms }),
        1 => ms().prop_map(|ms| Op::Oversleep { ms }),
        1 => Just(Op::SpuriousTick),
        2 => Just(Op::Crash),
        2 => landed.prop_map(|landed| Op::FailCommit { landed }),
    ]
}

/// A command whose content depends only on its id.
fn nth_command(article: usize, nth: u8) -> Command {
    let (article, id) = (ARTICLES[article], format!("{}-{nth}", ARTICLES[article]));
    if nth.is_multiple_of(3) { add(article, &id, 2) } else { reserve(article, &id, u64::from(nth % 3)) }
}

/// A caller that waits for a reply.
#[derive(Clone, Debug)]
struct WaitingCaller {
    command: Command,
    /// How many messages the aggregate had when the command was sent.
    seen: usize,
    /// The tokens of the appends for this command.
    appends: Vec<Token>,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) harness: Harness<Aggregate>,
    pub(super) log: EventLog,
    /// Requests in flight from the node to the stream.
    pub(super) requests: Vec<Output>,
    /// Answers in flight from the stream to the node.
    pub(super) responses: Vec<Input>,
    /// Callers that wait for a reply since the last restart.
    waiting: BTreeMap<u64, WaitingCaller>,
    /// The last request to the stream, by subject.
    last: BTreeMap<String, Output>,
    /// Definite outcomes by command id.
    outcomes: BTreeMap<String, String>,
    /// Appends that were stored.
    stored: BTreeSet<Token>,
    commands: BTreeMap<String, Command>,
    fail_commit: Option<Committed>,
    count: u64,
    pub(super) other_writes: u64,
}

impl World {
    pub(super) fn new(style: Style) -> Self {
        let mut log = EventLog::new(style);
        Self {
            harness: harness(&mut log),
            log,
            requests: Vec::new(),
            responses: Vec::new(),
            waiting: BTreeMap::new(),
            last: BTreeMap::new(),
            outcomes: BTreeMap::new(),
            stored: BTreeSet::new(),
            commands: BTreeMap::new(),
            fail_commit: None,
            count: 0,
            other_writes: 0,
        }
    }

    pub(super) fn turn(&mut self, inputs: Vec<Input>) {
        let incarnation = self.harness.incarnation();
        let outputs = match self.fail_commit.take() {
            Some(landed) => self.harness.turn_without_response(landed, inputs),
            None => self.harness.turn(inputs),
        };
        self.check_refusals();
        if self.harness.incarnation() != incarnation {
            self.forget_callers();
        }
        self.handle_outputs(outputs);
    }

    fn forget_callers(&mut self) {
        self.waiting.clear();
        self.last.clear();
    }

    pub(super) fn crash(&mut self) {
        self.harness.crash();
        self.forget_callers();
    }

    pub(super) fn submit(&mut self, command: Command) {
        self.count += 1;
        let seen = self.log.read(&subject(&command)).len();
        self.commands.insert(command.command_id.to_string(), command.clone());
        let caller = WaitingCaller { command: command.clone(), seen, appends: Vec::new() };
        self.waiting.insert(self.count, caller);
        self.turn(vec![commanded(self.count, command)]);
    }

    pub(super) fn other_writer(&mut self, article: usize, adds: bool) {
        self.other_writes += 1;
        let id = format!("other-{}", self.other_writes);
        let command = if adds { add(ARTICLES[article], &id, 1) } else { reserve(ARTICLES[article], &id, 1) };
        if Stock::of(&self.log.read(&subject(&command))).refuses(&command).is_none() {
            let kind = if adds { "stock_added" } else { "stock_reserved" };
            self.log.other_writer(&command, &[(kind, json!({ "order": id, "qty": 1 }))]);
        }
    }

    pub(super) fn handle_outputs(&mut self, outputs: Vec<Output>) {
        for output in outputs {
            match &output {
                Output::Reply { request, reply } => {
                    let caller = self.waiting.remove(&request.0).expect("one response for one who waits");
                    self.last.remove(&subject(&caller.command));
                    self.check_reply(&caller, reply);
                    continue;
                }
                Output::Append { token, subject, headers, payload } => {
                    let message = EventMessage::decode(subject, headers, payload, "test").expect("readable");
                    let id = message.command_id.expect("of a command");
                    let before = self.last.insert(subject.clone(), output.clone());
                    let again = matches!(&before, Some(Output::Append { payload, .. })
                        if EventMessage::decode(subject, headers, payload, "test").expect("readable").command_id
                            == Some(id.clone()));
                    assert!(!again, "INV-AGG-3: {id} is appended again without a look");
                    let caller = self.waiting.values_mut().find(|caller| caller.command.command_id == id);
                    caller.expect("somebody waits for it").appends.push(*token);
                }
                Output::Load { subject, .. } => drop(self.last.insert(subject.clone(), output.clone())),
                Output::Inspect { .. } => {}
                Output::DeleteClaims { .. } | Output::Drained(_) => panic!("{output:?}"),
            }
            self.requests.push(output);
        }
        self.check_guarantees();
    }

    /// Checks that every stored refusal was true at some moment after its caller sent the command.
    fn check_refusals(&mut self) {
        for (id, command) in &self.commands {
            let refusals = Refusals::read(&key_of(command), &self.harness.store).expect("reads");
            let Some(Refused { refusal, .. }) = refusals.find(command) else { continue };
            let outcome = format!("refused {}", refusal.code);
            if self.outcomes.get(id) == Some(&outcome) {
                continue;
            }
            let messages = self.log.read(&subject(command));
            let callers = self.waiting.values().filter(|caller| caller.command == *command);
            let mut since = callers.map(|caller| caller.seen).min().expect("somebody asked")..=messages.len();
            let code = Some(refusal.code.as_str());
            let was_true = since.any(|at| Stock::of(&messages[..at]).refuses(command) == code);
            assert!(was_true, "INV-AGG-7: {id} is refused as {code:?}");
            let before = self.outcomes.insert(id.clone(), outcome);
            assert_eq!(before, None, "INV-AGG-2: {id} has two outcomes");
        }
    }

    fn check_reply(&mut self, caller: &WaitingCaller, reply: &Reply) {
        let messages = self.log.read(&subject(&caller.command));
        let id = caller.command.command_id.to_string();
        let outcome = match reply {
            Reply::Accepted { seq, version, .. } => {
                let aggregate_subject = subject(&caller.command);
                let found =
                    self.log.of(&aggregate_subject).zip(&messages).find(|(stored, _)| stored.seq == *seq);
                let found = found.map(|(_, message)| (message.last_version(), message.command_id.clone()));
                assert_eq!(found, Some((*version, Some(caller.command.command_id.clone()))), "INV-AGG-2");
                format!("accepted {seq}")
            }
            Reply::Refused(refusal) => format!("refused {}", refusal.code),
            Reply::Busy { .. } => {
                let last = self.log.of(&subject(&caller.command)).next_back().map_or(0, |stored| stored.seq);
                // An append that expects an earlier end of the event log cannot be stored any more.
                let may_be_stored = |output: &Output| match output {
                    Output::Append { token, headers: message_headers, .. } => {
                        let expected = message_headers.get(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE);
                        caller.appends.contains(token) && expected == Some(last.to_string().as_str())
                    }
                    Output::Inspect { .. }
                    | Output::Load { .. }
                    | Output::Reply { .. }
                    | Output::DeleteClaims { .. }
                    | Output::Drained(_) => false,
                };
                let may_arrive = self.requests.iter().any(may_be_stored);
                let arrived = caller.appends.iter().any(|token| self.stored.contains(token));
                assert!(!may_arrive && !arrived, "{id} is said to be undone");
                return;
            }
            Reply::Unknown => return,
            Reply::Invalid(_) | Reply::Unreadable { .. } | Reply::PreconditionFailed { .. } => {
                panic!("{id}: {}", show(reply))
            }
        };
        let first = self.outcomes.entry(id.clone()).or_insert_with(|| outcome.clone());
        assert_eq!(*first, outcome, "INV-AGG-2: {id} has two outcomes");
    }

    fn check_guarantees(&self) {
        let mut stored = BTreeSet::new();
        for article in ARTICLES {
            let example = add(article, "x", 1);
            let (aggregate_subject, messages) = (subject(&example), self.log.read(&subject(&example)));
            let mut stock = Stock::default();
            for message in &messages {
                assert_eq!(message.version, stock.version + 1, "INV-AGG-1");
                let id = message.command_id.as_ref().map(ToString::to_string).unwrap_or_default();
                if let Some(command) = self.commands.get(&id) {
                    assert_eq!(stock.refuses(command), None, "{id} was decided on another state");
                }
                message.events.iter().for_each(|event| stock.evolve(event));
                assert!(stored.insert(id.clone()), "INV-AGG-2: {id} is stored twice");
            }
            let seqs: Vec<u64> = self.log.of(&aggregate_subject).map(|stored| stored.seq).collect();
            let AggregateKey { tenant, kind, id } = key_of(&example);
            if let Some(row) = self.harness.store.row(Table::Aggregate, &keys::aggregate(&tenant, &kind, &id))
            {
                let row = Record::decode(row).expect("a record");
                let until = seqs.iter().filter(|seq| **seq <= row.last_seq).count();
                let fold = Stock::of(&messages[..until]);
                assert_eq!((row.version, &row.state), (fold.version, &fold.state()), "INV-AGG-6");
            }
            for (seq, message) in seqs.iter().zip(&messages) {
                let command = message.command_id.as_ref().expect("of a command");
                let key = keys::command(&tenant, &kind, &id, command);
                if let Some(row) = self.harness.store.row(Table::Command, &key) {
                    let row = CommandRow::decode(row).expect("a command's row");
                    assert_eq!((row.seq, row.version), (*seq, message.last_version()));
                }
            }
        }
        for (id, outcome) in &self.outcomes {
            assert_eq!(outcome.starts_with("accepted"), stored.contains(id), "INV-AGG-2: {id} was {outcome}");
        }
    }

    pub(super) fn reach(&mut self, at: usize, full: bool, again: bool) {
        // A repeated request fails because of its expected sequence or its id, before the broker checks its limits.
        let full = full && !token(&self.requests[at]).is_some_and(|token| self.stored.contains(&token));
        // A refused request is not in flight any more.
        let request = if again && !full { self.requests[at].clone() } else { self.requests.remove(at) };
        let append = matches!(request, Output::Append { .. });
        let before = self.log.last_seq;
        let response = if full && append {
            refused(&request, PublishRefused::Full)
        } else {
            self.log.perform(&request).expect("a request")
        };
        if append && self.log.last_seq > before {
            self.stored.extend(token(&request));
        }
        self.responses.push(response);
    }

    pub(super) fn unanswered(&mut self, at: usize, lost: bool) {
        let request = if lost { self.requests.remove(at) } else { self.requests[at].clone() };
        self.turn(vec![unknown(&request)]);
    }

    pub(super) fn respond(&mut self, at: usize, again: bool) {
        let response = if again { self.responses[at].clone() } else { self.responses.remove(at) };
        self.turn(vec![response]);
    }

    /// Handles an input whose commit has no response. Returns whether the node restarted.
    pub(super) fn turn_with_failing_commit(&mut self, landed: Committed, input: Input) -> bool {
        let incarnation = self.harness.incarnation();
        self.fail_commit = Some(landed);
        self.turn(vec![input]);
        self.harness.incarnation() != incarnation
    }

    pub(super) fn wait(&mut self, ms: u64) {
        let outputs = self.harness.advance(ms);
        self.check_refusals();
        self.handle_outputs(outputs);
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Command { article, nth } => self.submit(nth_command(*article, *nth)),
            Op::OtherWriter { article, adds } => self.other_writer(*article, *adds),
            Op::Reach { nth, full, again } => {
                if !self.requests.is_empty() {
                    self.reach(nth.index(self.requests.len()), *full, *again);
                }
            }
            Op::WithoutResponse { nth, lost } => {
                if !self.requests.is_empty() {
                    self.unanswered(nth.index(self.requests.len()), *lost);
                }
            }
            Op::Response { nth, again } => {
                if !self.responses.is_empty() {
                    self.respond(nth.index(self.responses.len()), *again);
                }
            }
            Op::LoseResponse { nth } => {
                if !self.responses.is_empty() {
                    self.responses.remove(nth.index(self.responses.len()));
                }
            }
            Op::Connection { connected } => {
                self.turn(vec![Input::ConnectionChanged { connected: *connected }])
            }
            Op::Style { style } => self.log.style = *style,
            Op::Wait { ms } => self.wait(*ms),
            Op::Oversleep { ms } => self.harness.advance_without_waking(*ms),
            Op::SpuriousTick => {
                self.fail_commit = None;
                self.wait(0);
                let before = self.harness.machine().clone();
                self.turn(vec![cloudlysis_machine::Tick.into()]);
                assert_eq!(self.harness.machine(), &before);
            }
            Op::Crash => self.crash(),
            Op::FailCommit { landed } => self.fail_commit = Some(*landed),
        }
        self.check_guarantees();
    }

    fn run_without_faults(&mut self) {
        for _ in 0..20 {
            while !self.requests.is_empty() {
                self.reach(0, false, false);
            }
            while !self.responses.is_empty() {
                self.respond(0, false);
            }
            self.wait(LIMITS.backoff_ms_max);
        }
    }

    /// Ends all faults. Every waiting caller must be answered, and every command must get a definite outcome when it is
    /// repeated.
    fn heal(&mut self) {
        self.fail_commit = None;
        self.turn(vec![Input::ConnectionChanged { connected: true }]);
        self.run_without_faults();
        assert!(self.waiting.is_empty(), "INV-AGG-4: nobody answered {:?}", self.waiting);
        for command in self.commands.clone().into_values() {
            let id = command.command_id.to_string();
            self.submit(command);
            self.run_without_faults();
            assert!(self.outcomes.contains_key(&id), "{id} has no end");
        }
        assert_eq!(
            (self.harness.machine().commands(), is_idle(&self.harness)),
            (0, true),
            "nothing more to do"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn every_command_has_one_outcome_that_is_reported_correctly(
        style in prop::sample::select(vec![Style::Single, Style::Cluster, Style::Forgetful]),
        ops in prop::collection::vec(op(), 1..100),
    ) {
        let mut world = World::new(style);
        ops.iter().for_each(|op| world.apply(op));
        world.heal();
    }

    #[test]
    fn a_crash_after_every_turn_loses_nothing(ops in prop::collection::vec(op(), 1..40)) {
        let mut world = World::new(Style::Single);
        for op in &ops {
            world.apply(op);
            world.crash();
        }
        world.heal();
    }
}
