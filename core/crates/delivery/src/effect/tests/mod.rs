//! Tests of effects. [`TestRunner`] is a small runner: it contains the effects of one partition and stores their results.

mod asked;
mod audit;
mod circuit;
mod credentials;
mod definitions;
mod delays;
mod exhaustive;
mod flow_control;
mod jobs;
mod maybe_called;
mod operate;
mod ops;
mod properties;
mod script;
mod throttles;
mod time;
mod upstreams;
mod used_up;

use super::job::{JobRefusal, JobRequest, JobResponse};
use super::operate::{CommandResult, Operation};
use super::{
    Arrival, CircuitLimits, Config, Effects, Ended, LedgerRow, Limits, NotSent, Output, Phase, Responded,
    Timer,
};
use crate::effect::keys;
use crate::effect::registry::faults;
use crate::shop::shop_with;
use cloudlysis_machine::cx::{Cx, Machine, Tick};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::testkit::{Committed, Harness, MutationTests, injected_faults, rows, test_mutations};
use cloudlysis_machine::wire::id::CommandId;
use std::collections::BTreeSet;

use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{EffectCommand, SagaRef};
use cloudlysis_machine::wire::id::TenantId;
use serde_json::{Value, json};

pub(crate) const MUTATION_TESTS: MutationTests = &[
    (
        faults::EFFECT_KEY_PER_ATTEMPT,
        script::the_idempotency_key_is_the_same_in_all_attempts_and_after_restarts,
    ),
    (
        faults::EFFECT_FORGET_INTERRUPTED,
        operate::an_attempt_interrupted_by_a_crash_is_ambiguous_even_without_a_definition,
    ),
    (
        faults::EFFECT_RETRY_AT_MOST_ONCE,
        script::an_at_most_once_effect_is_not_retried_after_an_attempt_without_a_response,
    ),
    (
        faults::EFFECT_RETRY_IN_DOUBT,
        operate::an_ambiguous_at_most_once_effect_is_retried_only_if_the_operator_allows_it,
    ),
    (
        faults::EFFECT_FOLLOWS_MANIFEST,
        definitions::a_call_follows_a_changed_effect_unless_it_is_in_doubt_or_its_pin_has_changed,
    ),
    (
        faults::EFFECT_IGNORES_PIN,
        definitions::a_call_follows_a_changed_effect_unless_it_is_in_doubt_or_its_pin_has_changed,
    ),
    (faults::JOB_FOLLOWS_MANIFEST, jobs::a_job_keeps_the_schema_of_its_result),
    (faults::EFFECT_SETTLE_UNTOLD, operate::the_result_set_by_an_operator_is_sent_once),
    (faults::EFFECT_ACCEPT_STALE, script::the_response_to_an_earlier_attempt_changes_nothing),
    (faults::EFFECT_PAUSE_IN_DOUBT, script::an_at_most_once_effect_is_retried_if_it_was_not_sent),
    (
        faults::EFFECT_TRUST_REFUSAL,
        maybe_called::a_refusal_after_an_attempt_without_a_response_is_not_definite,
    ),
    (faults::EFFECT_IGNORE_RETRY_AFTER, asked::a_service_that_asks_to_wait_gets_no_calls),
    (faults::EFFECT_FORGET_LEDGER, script::a_duplicate_command_is_not_executed_again),
    (faults::EFFECT_IGNORE_CIRCUIT, circuit::an_upstream_that_fails_repeatedly_gets_no_calls),
    (faults::EFFECT_SHARE_CIRCUIT, upstreams::a_broken_upstream_does_not_delay_calls_to_another),
    (faults::EFFECT_PROBE_WITH_RETRIES, upstreams::calls_that_always_fail_do_not_delay_a_new_call),
    (faults::EFFECT_FAIL_UNAUTHORIZED, circuit::an_effect_waits_while_its_credentials_are_not_accepted),
    (faults::EFFECT_SHARE_CREDENTIALS, credentials::wrong_credentials_stop_only_one_effect_of_one_tenant),
    (faults::EFFECT_TRUST_ADDRESS, upstreams::a_value_does_not_move_a_call_to_another_address),
    (faults::EFFECT_IGNORE_THROTTLE, throttles::calls_in_flight_do_not_exceed_the_limit_of_their_key),
    (faults::EFFECT_IGNORE_RATE, throttles::calls_per_second_do_not_exceed_the_limit_of_their_key),
    (faults::EFFECT_IGNORE_TIME, time::an_effect_needs_attention_after_its_time_limit),
    (faults::EFFECT_COUNTS_COMMIT, time::a_slow_commit_does_not_use_up_the_time_of_an_attempt),
    (faults::EFFECT_CURSOR_STAYS, circuit::closed_effects_behind_an_evicted_one_cause_no_further_reads),
    (faults::JOB_ACCEPT_LOST_LEASE, jobs::a_worker_that_lost_its_lease_cannot_end_the_job),
    (faults::JOB_IGNORE_CANCEL, jobs::a_cancelled_job_is_not_taken_or_retried),
    (faults::JOB_IGNORE_SLOTS, flow_control::a_key_has_its_slots_and_delays_no_other),
    (faults::JOB_PASSES_EARLIER, flow_control::a_key_has_its_slots_and_delays_no_other),
    (faults::EFFECT_HIDES_LOST_BODY, script::a_response_that_is_too_large_is_lost),
    (faults::JOB_LEAVES_SLOT_FREE, flow_control::a_key_has_its_slots_and_delays_no_other),
    (
        faults::JOB_PARKED_KEEPS_SLOT,
        flow_control::a_job_keeps_its_slot_during_retries_and_frees_it_when_it_is_parked_or_cancelled,
    ),
    (faults::JOB_IGNORE_RATE, flow_control::a_rate_counts_from_the_start_of_the_runner),
    (faults::JOB_FORGETS_WAITING, flow_control::a_deployment_changes_the_limit_of_waiting_jobs),
    (faults::EFFECT_START_NOT_STORED, script::a_command_is_stored_called_and_settled_with_its_result),
    (faults::EFFECT_FORGETS_WAIT, asked::a_wait_survives_a_restart),
];

#[test]
fn every_fault_of_effects_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

/// The circuit breaker never opens.
const NEVER_OPENS: CircuitLimits = CircuitLimits { failures_max: u32::MAX, pause_ms: 1, pause_ms_max: 1 };

const LIMITS: Limits = Limits {
    in_flight_max: 2,
    tracked_max: 3,
    throttles_max: 4,
    response_slack_ms: 500,
    circuit: NEVER_OPENS,
};

/// Longer than any backoff and any timeout of the effects in these tests.
const LONG_MS: u64 = 10_000;

/// The example shop, with permission to call the services of these tests.
const APP: &str = "
app: shop
vars: { services: \"http://127.0.0.1:7070\" }
egress: [\"127.0.0.1:7070\", \"outside:80\"]
";

/// At most three attempts. Its URL comes from the payload, so the request can be impossible to build.
const POKE: &str = "
effect: poke
http: { method: POST, url: = command.payload.url }
timeout_ms: 2000
retry: { attempts_max: 3, backoff_ms: 100, backoff_ms_max: 1000 }
";

/// A time limit of three seconds.
const PING: &str = "
effect: ping
http: { method: POST, url: http://outside }
timeout_ms: 500
retry: { total_ms_max: 3000, backoff_ms: 200, backoff_ms_max: 200 }
";

/// At most two calls in flight for each line.
const RING: &str = "
effect: ring
http: { method: POST, url: http://outside }
timeout_ms: 500
retry: { backoff_ms: 100, backoff_ms_max: 100 }
limits: { key: = command.payload.line, in_flight_max: 2 }
";

/// At most four calls per second for each line, with a burst of two.
const BEAT: &str = "
effect: beat
http: { method: POST, url: http://outside }
timeout_ms: 500
retry: { backoff_ms: 100, backoff_ms_max: 100 }
limits: { key: = command.payload.line, per_second: 4, burst: 2 }
";

/// At most one call in flight for all lines, and a time limit of one second.
const KNOCK: &str = "
effect: knock
http: { method: POST, url: http://outside }
timeout_ms: 2000
retry: { total_ms_max: 1000 }
limits: { in_flight_max: 1 }
";

/// One call at a time. It fails after two attempts, or after one second.
const NOTIFY: &str = "
effect: notify
http: { method: POST, url: http://outside }
timeout_ms: 2000
retry: { attempts_max: 2, total_ms_max: 1000, backoff_ms: 100, backoff_ms_max: 100, then: fail }
limits: { in_flight_max: 1 }
";

/// The effects, the responses to the last operator and the last worker, and a table with the results in order.
#[derive(Clone, PartialEq, Debug)]
struct TestRunner(Effects, Option<CommandResult>, Option<Result<JobResponse, JobRefusal>>);

#[derive(Clone, PartialEq, Debug)]
enum Input {
    Command(Box<EffectCommand>),
    Effect(super::Input),
    OperatorVerb(Box<Operation>),
    Job(Box<JobRequest>),
    Cancel(BTreeSet<CommandId>),
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

/// `nth` counts the results of this step.
fn store_result((nth, Ended { result, arrival }): (usize, Ended), cx: &mut Cx<'_, Input, Output>) {
    assert_eq!(arrival, Arrival::Delivered);
    let position = rows(cx.txn(), Table::View).len() as u64 + nth as u64;
    let subject = result.route().subject().to_string();
    let value: Value = serde_json::from_slice(&result.encode()).expect("JSON");
    let row = json!({ "subject": subject, "result": value });
    cx.put(Table::View, &keys::position(position), row.to_string().as_bytes());
}

impl Machine for TestRunner {
    type Config = Config;
    type Input = Input;
    type Output = Output;
    type Timer = Timer;
    type Durable = super::Durable;

    fn recover(config: Config, incarnation: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self(Effects::recover(config, incarnation, txn)?, None, None))
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let result = match input {
            Input::Command(command) => self.0.on_command(now, &command, Arrival::Delivered, cx),
            Input::Effect(input) => {
                let ended = self.0.handle(now, input, cx)?;
                ended.into_iter().enumerate().for_each(|ended| store_result(ended, cx));
                Ok(())
            }
            Input::OperatorVerb(operation) => {
                let result = self.0.operate(now, &operation, cx)?;
                if let CommandResult::Done { ended: Some(ended), .. } = &result {
                    store_result((0, (**ended).clone()), cx);
                }
                self.1 = Some(result);
                Ok(())
            }
            Input::Job(request) => {
                self.2 = Some(self.0.on_job_request(now, *request, cx)?);
                Ok(())
            }
            Input::Cancel(ids) => self.0.cancel_jobs(now, &tenant(), &ids, cx),
            Input::Tick(Tick) => self.0.tick(now, cx),
        };

        self.0.take_results().into_iter().enumerate().for_each(|ended| store_result(ended, cx));
        result
    }

    fn finish_turn(&mut self, _: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let mut rows = cloudlysis_machine::WriteBatch::default();
        self.0.store_definitions(cx.txn(), &mut rows)?;
        cx.write_all(&rows);
        Ok(())
    }

    fn was_blocked(&mut self, ms: u64) {
        self.0.was_blocked(ms);
    }

    fn deadline(&self) -> Option<(Mono, Timer)> {
        self.0.deadline()
    }

    fn durable(&self) -> super::Durable {
        self.0.durable()
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        self.0.check(txn)
    }
}

fn config() -> Config {
    let effects = [
        ("poke", POKE),
        ("ping", PING),
        ("ring", RING),
        ("beat", BEAT),
        ("knock", KNOCK),
        ("notify", NOTIFY),
        ("render", jobs::RENDER),
    ];
    let effects = effects.map(|(name, text)| (format!("effects/{name}.yaml"), text));
    let mut files: Vec<(&str, &str)> = effects.iter().map(|(path, text)| (path.as_str(), *text)).collect();
    files.push(("app.yaml", APP));
    let definitions = shop_with(&files).effects;
    Config {
        pins: super::Pins::default(),
        definitions,
        limits: LIMITS,
        gas_max: 100_000,
        seed: 7,
        faults: injected_faults(),
    }
}

fn harness() -> Harness<TestRunner> {
    Harness::new(config())
}

fn tenant() -> TenantId {
    TenantId::parse("acme").expect("a tenant")
}

fn command(effect: &str, id: &str) -> EffectCommand {
    let parsed = (effect.parse(), id.parse(), "o-1".parse(), "checkout".parse(), effect.parse());
    let (Ok(effect), Ok(command_id), Ok(correlation), Ok(saga), Ok(work)) = parsed else { panic!("{id}") };
    EffectCommand {
        tenant: tenant(),
        effect,
        command_id,
        payload: json!({ "order": "o-1", "cents": 5, "card": "valid", "url": "http://outside" }),
        saga: Some(SagaRef { saga, correlation, work }),
        can_be_undone: false,
        maybe_called: false,
        follows_read: false,
        pin: None,
        timestamp: None,
        context: Context::generate(id),
    }
}

/// A command with a line, which is the key of the limits.
fn with_line(effect: &str, line: &str, id: &str) -> EffectCommand {
    let mut command = command(effect, id);
    command.payload["line"] = json!(line);
    command
}

/// A command to charge a card: at least once.
fn charge(id: &str) -> EffectCommand {
    command("charge_card", id)
}

/// The same command, and its saga can compensate it.
fn compensable(id: &str) -> EffectCommand {
    EffectCommand { can_be_undone: true, ..charge(id) }
}

/// A command to send a receipt: at most once.
fn receipt(id: &str) -> EffectCommand {
    command("send_receipt", id)
}

fn received(command: EffectCommand) -> Input {
    Input::Command(Box::new(command))
}

fn returned(output: &Output, outcome: Outcome<Responded, NotSent>) -> Input {
    let Output::Execute { token, .. } = output;
    Input::Effect(super::Input::Returned { token: *token, outcome, why: None })
}

fn respond(output: &Output, status: u16) -> Input {
    returned(output, Outcome::Done(Responded::new(status, json!({ "id": "p-1" }))))
}

fn no_response(output: &Output) -> Input {
    returned(output, Outcome::Unknown)
}

fn not_sent(output: &Output, forbidden: bool) -> Input {
    let obstacle = if forbidden { super::Obstacle::Forbidden } else { super::Obstacle::Unreachable };
    returned(output, Outcome::Refused(NotSent { detail: "no route".into(), obstacle }))
}

const fn token(output: &Output) -> Token {
    let Output::Execute { token, .. } = output;
    *token
}

const fn key(output: &Output) -> &String {
    let Output::Execute { idempotency_key, .. } = output;
    idempotency_key
}

/// The only call of a turn.
fn only(mut outputs: Vec<Output>) -> Output {
    assert_eq!(outputs.len(), 1, "{outputs:?}");
    outputs.remove(0)
}

fn assert_nothing_open(harness: &Harness<TestRunner>) {
    assert_eq!(
        (harness.machine().0.open(), harness.machine().0.in_flight(), harness.deadline()),
        (0, 0, None)
    );
    assert_eq!(harness.store.table(Table::EffectOpen).count(), 0);
}

/// One line of text for each call.
fn describe(outputs: &[Output]) -> Vec<String> {
    let word = |output: &Output| {
        let Output::Execute { idempotency_key, attempt, effect, .. } = output;
        format!("{effect} {idempotency_key} #{attempt}")
    };
    outputs.iter().map(word).collect()
}

/// The committed ledger row of a command.
fn ledger_row(harness: &Harness<TestRunner>, id: &str) -> Option<LedgerRow> {
    let row = harness.store.row(Table::Effect, &keys::effect(&tenant(), &id.parse().expect("an id")))?;
    Some(LedgerRow::decode(row).expect("a ledger row"))
}

fn phase(harness: &Harness<TestRunner>, id: &str) -> Phase {
    ledger_row(harness, id).expect("known").phase
}

/// The committed results in order, each with the id of its command.
fn results(harness: &Harness<TestRunner>) -> Vec<(String, Value)> {
    let read = |(_, row): (Vec<u8>, Vec<u8>)| {
        let row: Value = serde_json::from_slice(&row).expect("JSON");
        let subject = row["subject"].as_str().expect("text");
        (subject.rsplit('.').next().unwrap_or_default().to_owned(), row["result"].clone())
    };
    rows(&harness.store, Table::View).into_iter().map(read).collect()
}

/// The committed outcomes in order, as text.
fn outcomes(harness: &Harness<TestRunner>) -> Vec<String> {
    let show = |(id, result): (String, Value)| {
        format!("{id} {}", result["result_type"].as_str().unwrap_or_default())
    };
    results(harness).into_iter().map(show).collect()
}
