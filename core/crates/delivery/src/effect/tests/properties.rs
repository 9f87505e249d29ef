//! Property tests: with random faults, every command ends once, uses one idempotency key, and reports the true outcome.

use super::ops::{Kind, Op, OperatorVerb, Reply, command_of, op};
use super::{
    Committed, Config, EffectCommand, Harness, Input, LIMITS, LONG_MS, LedgerRow, Output, Phase, Table,
    TestRunner, config, key, no_response, not_sent, operate, received, respond, results, rows, token,
};
use crate::effect::{self, CircuitLimits, Limits};
use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_manifest::manifest::{Delivery, EffectDef};
use proptest::prelude::*;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A call that has started.
#[derive(Clone, Debug)]
struct StartedCall {
    throttle: (Name, Value),
    token: Token,
    at: Now,
    /// Whether the effects have received its result.
    ended: bool,
}

/// What the service has done for one idempotency key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct ServiceRecord {
    /// Calls that it has processed.
    calls: u32,
    /// Its first final status, which it repeats for the same key.
    status: Option<u16>,
    /// Whether it has refused a call before looking at the key.
    refused_early: bool,
}

#[derive(Clone, Debug)]
pub(super) struct World {
    pub(super) harness: Harness<TestRunner>,
    service: BTreeMap<String, ServiceRecord>,
    /// Released calls that have not reached the service.
    pub(super) calls: Vec<Output>,
    /// Answers of the service that have not reached the effects.
    pub(super) responses: Vec<Input>,
    /// Commands that are certainly committed, by idempotency key.
    commands: BTreeMap<String, EffectCommand>,
    definitions: BTreeMap<Name, Arc<EffectDef>>,
    /// Idempotency keys of calls that the adapter refused to send.
    forbidden: BTreeSet<String>,
    fail_commit: Option<Committed>,
    started: Vec<StartedCall>,
    /// Operator actions by idempotency key.
    operator_verbs: BTreeMap<String, BTreeSet<OperatorVerb>>,
    /// Effects that needed attention at the last check, without an operator action since then.
    needing_attention: BTreeSet<String>,
}

impl World {
    pub(super) fn new(limits: Limits) -> Self {
        let config = Config { limits, ..config() };
        Self {
            definitions: config.definitions.clone(),
            harness: Harness::new(config),
            service: BTreeMap::new(),
            calls: Vec::new(),
            responses: Vec::new(),
            commands: BTreeMap::new(),
            forbidden: BTreeSet::new(),
            fail_commit: None,
            started: Vec::new(),
            operator_verbs: BTreeMap::new(),
            needing_attention: BTreeSet::new(),
        }
    }

    pub(super) fn receive_commands(&mut self, ids: &[(Kind, u8)]) {
        let commands: Vec<EffectCommand> = ids.iter().map(|(kind, nth)| command_of(*kind, *nth)).collect();
        if self.fail_commit != Some(Committed::No) {
            let keyed =
                commands.iter().map(|command| (format!("acme:{}", command.command_id), command.clone()));
            self.commands.extend(keyed);
        }
        self.turn(commands.into_iter().map(received).collect());
    }

    pub(super) fn turn(&mut self, inputs: Vec<Input>) {
        for input in &inputs {
            if let Input::Effect(effect::Input::Returned { token, .. }) = input {
                self.started
                    .iter_mut()
                    .filter(|call| call.token == *token)
                    .for_each(|call| call.ended = true);
            }
        }
        let outputs = match self.fail_commit.take() {
            Some(landed) => self.harness.turn_without_response(landed, inputs),
            None => self.harness.turn(inputs),
        };
        self.on_released(outputs);
    }

    pub(super) fn turn_with_failed_commit(&mut self, landed: Committed, input: Input) {
        self.fail_commit = Some(landed);
        self.turn(vec![input]);
    }

    pub(super) fn on_released(&mut self, outputs: Vec<Output>) {
        for output in &outputs {
            assert!(self.commands.contains_key(key(output)), "INV-EFF-2: nobody asked for {}", key(output));
            let row = self.row(key(output));
            let is_started = matches!(row.phase, Phase::Started { incarnation } if incarnation == token(output).incarnation);
            assert!(is_started, "INV-EFF-1: {} is {:?}", key(output), row.phase);
            let total_ms = self.definitions[&row.effect].retry.total_ms_max;
            let passed_ms = self.harness.now.wall.ms_since(row.time_limit_since());
            assert!(passed_ms < total_ms, "INV-EFF-6: {} begins after {passed_ms} ms", key(output));
            self.check_limits(output, &row);
        }
        self.calls.extend(outputs);
        self.check();
    }

    /// Checks INV-EFF-8 for a call that starts.
    fn check_limits(&mut self, output: &Output, row: &LedgerRow) {
        let Some(limits) = &self.definitions[&row.effect].limits else { return };
        let line = row.call.as_ref().map(|call| call.payload["line"].clone()).unwrap_or_default();
        let (now, throttle) = (self.harness.now, (row.effect.clone(), line));
        self.started.push(StartedCall {
            throttle: throttle.clone(),
            token: token(output),
            at: now,
            ended: false,
        });
        let calls = || self.started.iter().filter(|call| call.throttle == throttle);
        let given_up_ms = self.definitions[&row.effect].timeout_ms + LIMITS.response_slack_ms;
        let is_in_flight = |call: &&StartedCall| {
            let is_of_this_process = call.token.incarnation == token(output).incarnation;
            is_of_this_process && !call.ended && now.mono.ms_since(call.at.mono) < given_up_ms
        };
        let in_flight = calls().filter(is_in_flight).count() as u64;
        assert!(
            limits.each.in_flight_max.is_none_or(|max| in_flight <= max),
            "INV-EFF-8: {in_flight} in {throttle:?}"
        );
        let last_second = calls().filter(|call| now.wall.ms_since(call.at.wall) < 1_000).count() as u64;
        let within_rate = limits.each.rate.is_none_or(|rate| last_second < rate.count + rate.burst);
        assert!(within_rate, "INV-EFF-8: {last_second} in a second in {throttle:?}");
    }

    fn row(&self, key: &str) -> LedgerRow {
        let (_, id) = key.split_once(':').expect("tenant and id");
        super::ledger_row(&self.harness, id).expect("in the ledger")
    }

    fn operate(&mut self, index: usize, verb: OperatorVerb) {
        let Some((key, command)) = self.commands.iter().nth(index) else { return };
        let (key, id) = (key.clone(), command.command_id.to_string());
        self.needing_attention.remove(&key);
        self.operator_verbs.entry(key).or_default().insert(verb);
        self.turn(vec![operate::operator_input(&id, verb.verb())]);
    }

    fn check(&mut self) {
        let needs_attention = |key: &String| matches!(self.row(key).phase, Phase::NeedsAttention { .. });
        let moved: Vec<&String> = self.needing_attention.iter().filter(|key| !needs_attention(key)).collect();
        assert!(moved.is_empty(), "INV-EFF-4: nobody asked for {moved:?}");
        self.needing_attention = self.commands.keys().filter(|key| needs_attention(key)).cloned().collect();
        let was_requested = |key: &String, verb: OperatorVerb| {
            self.operator_verbs.get(key).is_some_and(|verbs| verbs.contains(&verb))
        };
        let mut results: BTreeMap<String, String> = BTreeMap::new();
        for (id, result) in outcomes_of(&self.harness) {
            assert_eq!(results.insert(format!("acme:{id}"), result), None, "INV-EFF-4: {id} ended twice");
        }
        let keys: BTreeSet<&String> = self.commands.keys().collect();
        assert_eq!(
            rows(&self.harness.store, Table::Effect).len(),
            keys.len(),
            "a command is lost or made up"
        );
        for (key, command) in &self.commands {
            let row = self.row(key);
            let record = self.service.get(key).cloned().unwrap_or_default();
            let definition = &self.definitions[&command.effect];
            let may_repeat = was_requested(key, OperatorVerb::Retry { may_repeat: true });
            if definition.delivery == Delivery::AtMostOnce && !may_repeat {
                assert!(record.calls <= 1, "INV-EFF-5: {key} reached the outside {} times", record.calls);
            }
            let attempts_max = definition.retry.attempts_max.unwrap_or(u32::MAX);
            assert!(
                row.attempts_used() <= attempts_max && record.calls <= row.attempts,
                "{key}: {record:?}, {row:?}"
            );
            assert!(row.ambiguous <= row.attempts, "{key}: {row:?}");
            let settled = matches!(row.phase, Phase::Settled { .. });
            assert_eq!(settled, results.contains_key(key), "INV-EFF-4: {key}");
            let was_refused = record.refused_early
                || self.forbidden.contains(key)
                || record.status.is_some_and(|status| status != 200);
            match results.get(key).map(String::as_str) {
                None => {}
                Some(result) if row.is_settled_by_hand() => {
                    let succeeded = result == "succeeded";
                    assert!(
                        was_requested(key, OperatorVerb::Settle { succeeded }),
                        "INV-EFF-4: nobody said so of {key}"
                    );
                }
                Some("succeeded") => assert_eq!(record.status, Some(200), "{key}"),
                Some("in doubt") => {
                    assert!(was_refused && row.ambiguous > 0, "{key}: {row:?}");
                    assert_eq!(command.effect.as_str(), "charge_card", "INV-EFF-9: nobody undoes {key}");
                }
                Some(_) => {
                    assert!(was_refused && record.status != Some(200), "INV-EFF-9: {key} was {record:?}");
                }
            }
        }
    }

    pub(super) fn reach_service(&mut self, index: usize, reply: Reply) {
        let call = self.calls.remove(index);
        let record = self.service.entry(key(&call).clone()).or_default();
        // The service does not process this call.
        record.calls += u32::from(!matches!(reply, Reply::Busy));
        let status = match (record.status, reply) {
            (_, Reply::Busy) => 409,
            (_, Reply::RefusedEarly) => {
                record.refused_early = true;
                422
            }
            (Some(status), _) => status,
            (None, Reply::Success) => *record.status.insert(200),
            (None, Reply::Refused) => *record.status.insert(422),
            (None, Reply::NotNow) => 503,
        };
        self.responses.push(respond(&call, status));
    }

    /// The response of a call is lost. If `executed`, the service has carried out the call.
    pub(super) fn lose_result(&mut self, index: usize, executed: bool) {
        let call = self.calls[index].clone();
        if executed {
            self.reach_service(index, Reply::Success);
            self.responses.pop();
        } else {
            self.calls.remove(index);
        }
        self.turn(vec![no_response(&call)]);
    }

    pub(super) fn deliver_response(&mut self, index: usize, duplicate: bool) {
        let response = if duplicate { self.responses[index].clone() } else { self.responses.remove(index) };
        self.turn(vec![response]);
    }

    pub(super) fn wait(&mut self, ms: u64) {
        let end = self.harness.now.mono.plus_ms(ms);
        // Advances from one deadline to the next, so that the rows are checked at the time when their calls are released.
        while let Some((at, _)) = self.harness.deadline().filter(|(at, _)| *at <= end) {
            let outputs = self.harness.advance(at.ms_since(self.harness.now.mono));
            self.on_released(outputs);
        }
        self.harness.advance_without_waking(end.ms_since(self.harness.now.mono));
    }

    fn apply(&mut self, op: &Op) {
        match op {
            Op::Command { ids } => self.receive_commands(ids),
            Op::Reach { nth, reply } => {
                if !self.calls.is_empty() {
                    self.reach_service(nth.index(self.calls.len()), *reply);
                }
            }
            Op::LoseResult { nth, executed } => {
                if !self.calls.is_empty() {
                    self.lose_result(nth.index(self.calls.len()), *executed);
                }
            }
            Op::NotSent { nth, forbidden } => {
                if !self.calls.is_empty() {
                    let call = self.calls.remove(nth.index(self.calls.len()));
                    if *forbidden {
                        self.forbidden.insert(key(&call).clone());
                    }
                    self.turn(vec![not_sent(&call, *forbidden)]);
                }
            }
            Op::Response { nth, duplicate } => {
                if !self.responses.is_empty() {
                    self.deliver_response(nth.index(self.responses.len()), *duplicate);
                }
            }
            Op::LoseResponse { nth } => {
                if !self.responses.is_empty() {
                    self.responses.remove(nth.index(self.responses.len()));
                }
            }
            Op::Operate { nth, verb } => {
                if !self.commands.is_empty() {
                    self.operate(nth.index(self.commands.len()), *verb);
                }
            }
            Op::Wait { ms } => self.wait(*ms),
            Op::Oversleep { ms } => self.harness.advance_without_waking(*ms),
            Op::SpuriousTick => {
                self.fail_commit = None;
                self.wait(0);
                let before = self.harness.machine().clone();
                self.turn(vec![cloudlysis_machine::Tick.into()]);
                assert_eq!(self.harness.machine(), &before);
            }
            Op::Crash => self.harness.crash(),
            Op::FailCommit { landed } => self.fail_commit = Some(*landed),
        }
        self.check();
    }

    /// Ends all faults. Then every command must be settled, or need attention for a good reason.
    fn heal(&mut self) {
        self.fail_commit = None;
        for _ in 0..30 {
            self.wait(LONG_MS);
            while !(self.calls.is_empty() && self.responses.is_empty()) {
                if self.calls.is_empty() {
                    self.deliver_response(0, false);
                } else {
                    self.reach_service(0, Reply::Success);
                }
            }
        }
        for (key, command) in &self.commands {
            match self.row(key).phase {
                Phase::Settled { .. } => {}
                Phase::NeedsAttention { .. } => {
                    assert_ne!(command.effect.as_str(), "charge_card", "{key} can be undone");
                    let row = self.row(key);
                    let out_of_time = command.effect.as_str() == "ping";
                    assert!(
                        row.ambiguous > 0 || row.attempts_used() == 3 || out_of_time,
                        "{key} needs no person"
                    );
                }
                phase @ (Phase::Open | Phase::Started { .. }) => panic!("{key} is {phase:?}"),
            }
        }
        let (open, in_flight) = (self.harness.machine().0.open(), self.harness.machine().0.in_flight());
        assert_eq!((open, in_flight, self.harness.deadline()), (0, 0, None), "nothing more to do");
    }
}

fn outcomes_of(harness: &Harness<TestRunner>) -> Vec<(String, String)> {
    let outcome = |value: &serde_json::Value| match value["in_doubt"].as_bool() {
        Some(true) => "in doubt".to_owned(),
        Some(false) | None => value["result_type"].as_str().unwrap_or_default().to_owned(),
    };
    results(harness).into_iter().map(|(id, value)| (id, outcome(&value))).collect()
}

fn limits() -> impl Strategy<Value = Limits> {
    let circuit = prop_oneof![
        Just(LIMITS.circuit),
        (1..4_u32).prop_map(|failures_max| CircuitLimits {
            failures_max,
            pause_ms: 300,
            pause_ms_max: 2_000
        }),
    ];
    (1..5_usize, 1..9_usize, 1..5_usize, circuit).prop_map(
        |(in_flight_max, tracked_max, throttles_max, circuit)| Limits {
            in_flight_max,
            tracked_max,
            throttles_max,
            circuit,
            ..LIMITS
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn every_command_ends_once_and_reports_the_true_outcome(
        limits in limits(),
        ops in prop::collection::vec(op(), 1..80),
    ) {
        let mut world = World::new(limits);
        ops.iter().for_each(|op| world.apply(op));
        world.heal();
    }

    #[test]
    fn a_crash_after_every_turn_only_repeats_calls(ops in prop::collection::vec(op(), 1..40)) {
        let mut world = World::new(LIMITS);
        for op in &ops {
            world.apply(op);
            world.harness.crash();
        }
        world.heal();
    }
}
