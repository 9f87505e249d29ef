//! Tests of unique values, replies and reads, with several nodes on one stream.

use super::erased::erase_from_list;
use super::{
    Aggregate, Config, EventLog, Harness, Input, Limits, Output, Reply, RequestId, Style, bind, command,
    commanded, config, run_until_idle, submit, token, unknown,
};
use crate::aggregate::StoredEvents;
use crate::shop::shop_with;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::envelope::{Command, Read};
use cloudlysis_manifest::manifest::CLAIMS;
use proptest::prelude::*;
use proptest::sample::Index;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const USER: &str = "
aggregate: user
initial_state: {}
commands:
  change:
    events: [{ type: changed, payload: = command.payload }]
    reply: { before: = state, by: = command.caller }
  forget: { erase: true }
events:
  changed: { state: = event.payload }
";
const UNIQUE: &str = "unique: { email: state.?email, nick: state.?nick }";

fn node_with(manifest: &str, log: &mut EventLog) -> Harness<Aggregate> {
    node_with_limits(manifest, config().limits, log)
}

fn node_with_limits(manifest: &str, limits: Limits, log: &mut EventLog) -> Harness<Aggregate> {
    let definitions = shop_with(&[("aggregates/user.yaml", manifest)]).aggregates;
    let limits = Limits { commands_max: 64, commands_per_aggregate_max: 16, ..limits };
    let mut harness = Harness::new(Config { definitions, limits, ..config() });
    bind(&mut harness, log);
    harness
}

fn node(log: &mut EventLog) -> Harness<Aggregate> {
    node_with(&[USER, UNIQUE].concat(), log)
}

fn change(user: &str, command_id: &str, state: Value) -> Command {
    command("user", user, "change", command_id, state)
}

fn email(user: &str, command_id: &str, address: &str) -> Command {
    change(user, command_id, json!({ "email": address }))
}

fn is_append_of(output: &Output, user: &str) -> bool {
    matches!(output, Output::Append { subject, .. } if subject.ends_with(&format!(".user.{user}")))
}

/// Performs requests until one is wanted, and returns that.
fn run_until(
    harness: &mut Harness<Aggregate>,
    log: &mut EventLog,
    input: Input,
    is_wanted: impl Fn(&Output) -> bool,
) -> Output {
    let mut input = input;
    loop {
        let output = harness.turn([input]).pop().expect("a request or a reply");
        if is_wanted(&output) {
            return output;
        }
        input = log.perform(&output).expect("a request");
    }
}

/// The reply or the state in the response to a command.
fn value_of(harness: &mut Harness<Aggregate>, log: &mut EventLog, command: Command) -> Option<Value> {
    let response = run_until(harness, log, commanded(1, command), |output| token(output).is_none());
    let Output::Reply { reply: Reply::Accepted { reply, .. }, .. } = response else { panic!("{response:?}") };
    reply
}

#[test]
fn a_value_is_free_again_after_a_change_or_an_erasure() {
    let log = &mut EventLog::new(Style::Single);
    let (one, other) = (&mut node(log), &mut node(log));

    assert_eq!(submit(one, log, 1, email("anna", "c1", "a")), ["1: accepted 2 v1"]);
    assert_eq!(submit(other, log, 2, email("ben", "c2", "a")), ["2: refused email_taken"]);
    assert_eq!(submit(other, log, 3, change("ben", "c3", json!({ "nick": "a" }))), ["3: accepted 4 v1"]);

    // A value that stays needs no claim, and a refusal leaves none.
    assert_eq!(
        submit(one, log, 4, change("anna", "c4", json!({ "email": "a", "age": 9 }))),
        ["4: accepted 5 v2"]
    );
    assert_eq!(
        submit(one, log, 5, change("cleo", "c5", json!({ "email": "c", "nick": "a" }))),
        ["5: refused nick_taken"]
    );

    assert_eq!(submit(one, log, 6, email("anna", "c6", "b")), ["6: accepted 7 v3"]);
    assert_eq!(submit(other, log, 7, email("ben", "c7", "a")), ["7: accepted 9 v2"]);
    assert_eq!(
        submit(one, log, 8, command("user", "anna", "forget", "c8", Value::Null)),
        ["8: accepted 10 v4"]
    );
    assert_eq!(submit(other, log, 9, email("cleo", "c9", "b")), ["9: accepted 12 v1"]);
}

fn claims_in(log: &EventLog) -> Vec<(String, StoredEvents)> {
    log.messages.values().filter(|(subject, _)| subject.contains(CLAIMS)).cloned().collect()
}

#[test]
fn a_node_that_does_not_know_of_an_erasure_claims_nothing_for_that_aggregate() {
    let mut log = EventLog::new(Style::Single);
    let [mut one, mut other] = [(); 2].map(|()| node(&mut log));
    erase_from_list(&mut one, &mut log, change("anna", "erase", Value::Null));

    assert_eq!(submit(&mut other, &mut log, 2, email("anna", "c-1", "a")), ["2: refused aggregate_erased"]);
    assert_eq!(claims_in(&log), []);
}

#[test]
pub(super) fn a_node_keeps_no_row_of_a_claim() {
    let mut log = EventLog::new(Style::Single);
    let mut node = node(&mut log);
    submit(&mut node, &mut log, 1, email("anna", "c-1", "a"));

    assert_eq!(claims_in(&log).len(), 1);
    assert_eq!(node.store.table(Table::Aggregate).count(), 1, "only the user has a row");
}

#[test]
fn a_claim_that_follows_the_erasure_is_deleted_too() {
    let mut log = EventLog::new(Style::Single);
    let [mut one, mut other] = [(); 2].map(|()| node(&mut log));
    let is_append = |output: &Output| matches!(output, Output::Append { .. });
    let claim = run_until(&mut one, &mut log, commanded(1, email("anna", "c-1", "a")), is_append);
    erase_from_list(&mut other, &mut log, change("anna", "erase", Value::Null));

    assert_eq!(
        run_until_idle(&mut one, &mut log, vec![claim]),
        ["delete claims", "1: refused aggregate_erased"]
    );
}

#[test]
fn the_copy_of_an_earlier_claim_frees_no_value() {
    let mut log = EventLog::new(Style::Single);
    let mut node = node(&mut log);
    for (user, id, address) in [("anna", "c-1", "a"), ("anna", "c-2", "b"), ("ben", "c-3", "a")] {
        value_of(&mut node, &mut log, email(user, id, address));
    }

    let (subject, first) = claims_in(&log).remove(0);
    log.store_message(&subject, first.headers, first.payload);
    assert_eq!(submit(&mut node, &mut log, 4, email("cleo", "c-4", "a")), ["4: refused email_taken"]);

    // Now the last claim follows one that is later than the original of the first copy.
    let (_, last) =
        claims_in(&log).into_iter().rev().filter(|(own, _)| *own == subject).nth(1).expect("a claim");
    log.store_message(&subject, last.headers, last.payload);
    assert_eq!(submit(&mut node, &mut log, 5, email("dana", "c-5", "a")), ["5: refused email_taken"]);

    // The original of the first copy is not read any more. A free value can still be claimed.
    value_of(&mut node, &mut log, email("ben", "c-6", "c"));
    let response = submit(&mut node, &mut log, 7, email("dana", "c-7", "a")).concat();
    assert!(response.starts_with("7: accepted"), "{response}");
}

#[test]
pub(super) fn a_claim_is_respected_until_it_is_expired() {
    expire_a_claim(config().limits);
}

#[test]
fn a_claim_is_also_expired_if_commands_may_wait_only_briefly() {
    expire_a_claim(Limits { loading_ms_max: 100, ..config().limits });
}

fn expire_a_claim(limits: Limits) {
    let log = &mut EventLog::new(Style::Single);
    let (slow, other) = (&mut node(log), &mut node_with_limits(&[USER, UNIQUE].concat(), limits, log));
    let append =
        run_until(slow, log, commanded(1, email("anna", "c1", "a")), |output| is_append_of(output, "anna"));

    assert_eq!(submit(other, log, 2, email("ben", "c2", "a")), [""; 0]);
    let mut replies = Vec::new();
    for _ in 0..50 {
        let outputs = other.advance(25);
        replies.extend(run_until_idle(other, log, outputs));
    }
    assert_eq!(replies, ["2: accepted 4 v1"]);

    // The append arrives too late.
    assert_eq!(run_until_idle(slow, log, vec![append]), ["1: refused email_taken"]);
}

#[test]
fn two_aggregates_that_want_each_others_values_are_both_refused() {
    let log = &mut EventLog::new(Style::Single);
    let node = &mut node(log);
    submit(node, log, 1, email("anna", "c1", "a"));
    submit(node, log, 2, email("ben", "c2", "b"));

    let outputs = node.turn([commanded(3, email("anna", "c3", "b")), commanded(4, email("ben", "c4", "a"))]);
    assert_eq!(run_until_idle(node, log, outputs), ["3: refused email_taken", "4: refused email_taken"]);
}

#[test]
fn values_from_before_the_declaration_are_claimed_by_an_operator() {
    let log = &mut EventLog::new(Style::Single);
    let earlier = &mut node_with(USER, log);
    submit(earlier, log, 1, email("anna", "c1", "a"));
    submit(earlier, log, 2, email("ben", "c2", "a"));

    let node = &mut node(log);
    for (user, reply) in
        [("anna", "3: accepted 1 v1"), ("ben", "3: refused email_taken"), ("anna", "3: accepted 1 v1")]
    {
        let outputs =
            node.turn([Input::ClaimRequested { request: RequestId(3), command: email(user, "c3", "") }]);
        assert_eq!(run_until_idle(node, log, outputs), [reply]);
    }
    assert_eq!(submit(node, log, 4, email("cleo", "c4", "a")), ["4: refused email_taken"]);
    assert_eq!(
        submit(node, log, 5, command("cloudlysis-unique", "x", "claim", "c5", json!({}))),
        ["5: invalid unknown_aggregate"]
    );
}

#[test]
fn a_repeated_command_gets_its_reply_at_every_node() {
    let log = &mut EventLog::new(Style::Cluster);
    let (one, other) = (&mut node(log), &mut node(log));
    let first = Command { caller: Some("staff:anna".into()), ..email("anna", "c1", "a") };
    let reply = Some(json!({ "before": {}, "by": "staff:anna" }));

    assert_eq!(value_of(one, log, first.clone()), reply);
    submit(one, log, 2, email("anna", "c2", "b"));
    assert_eq!(value_of(one, log, first.clone()), reply);
    assert_eq!(value_of(other, log, first), reply);
}

#[test]
fn a_read_sees_the_commands_of_other_nodes_and_stores_nothing() {
    let log = &mut EventLog::new(Style::Single);
    let (one, other) = (&mut node(log), &mut node(log));
    let read = || Command { read: Some(Read::State), record_refusal: true, ..email("anna", "r1", "") };

    assert_eq!(submit(one, log, 1, read()), ["1: refused not_found"]);
    submit(one, log, 2, email("anna", "c1", "a"));
    submit(other, log, 3, email("anna", "c2", "b"));

    let stored = log.last_seq;
    assert_eq!(value_of(one, log, read()), Some(json!({ "email": "b" })));
    assert_eq!(log.last_seq, stored);
}

#[derive(Clone, Debug)]
enum Op {
    Change {
        node: usize,
        user: u8,
        email: Option<u8>,
        nick: Option<u8>,
    },
    /// A request reaches the stream. Its node may not get the response.
    Reach {
        nth: Index,
        has_response: bool,
    },
    /// A node gives a request up, which stays on its way.
    TimeOut {
        nth: Index,
    },
    Wait {
        node: usize,
        ms: u64,
    },
    Crash {
        node: usize,
    },
}

fn op() -> impl Strategy<Value = Op> {
    let value = || prop::option::weighted(0.7, 0..2_u8);
    prop_oneof![
        4 => (0..2_usize, 0..3_u8, value(), value()).prop_map(|(node, user, email, nick)| Op::Change { node, user, email, nick }),
        40 => (any::<Index>(), prop::bool::weighted(0.97)).prop_map(|(nth, has_response)| Op::Reach { nth, has_response }),
        1 => any::<Index>().prop_map(|nth| Op::TimeOut { nth }),
        4 => (0..2_usize, prop::sample::select(vec![25, 1_000])).prop_map(|(node, ms)| Op::Wait { node, ms }),
        1 => (0..2_usize).prop_map(|node| Op::Crash { node }),
    ]
}

/// INV-AGG-13 holds after each message of the stream.
fn assert_unique(log: &EventLog) {
    let mut states = BTreeMap::new();
    for (subject, stored) in log.messages.values().filter(|(subject, _)| subject.contains(".user.")) {
        let message: Value = serde_json::from_slice(&stored.payload).expect("JSON");
        if message["event_type"] == "changed" {
            states.insert(subject, message["payload"].clone());
        }

        for field in ["email", "nick"] {
            let values: Vec<&str> = states.values().filter_map(|state| state[field].as_str()).collect();
            assert_eq!(values.len(), BTreeSet::from_iter(&values).len(), "at {}: {states:?}", stored.seq);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn no_two_aggregates_ever_have_the_same_value(ops in prop::collection::vec(op(), 100..400)) {
        let log = &mut EventLog::new(Style::Cluster);
        let mut nodes = [node(log), node(log)];
        let mut requests: Vec<(usize, Output)> = Vec::new();

        for (number, op) in (0..).zip(ops) {
            let (node, outputs) = match op {
                Op::Change { node, user, email, nick } => {
                    let state = json!({ "email": email.map(|n| n.to_string()), "nick": nick.map(|n| n.to_string()) });
                    (node, nodes[node].turn([commanded(number, change(&format!("u{user}"), &format!("c{number}"), state))]))
                }
                Op::Reach { .. } | Op::TimeOut { .. } if requests.is_empty() => continue,
                Op::Reach { nth, has_response } => {
                    let (node, request) = requests.remove(nth.index(requests.len()));
                    let response = log.perform(&request).expect("a request");
                    (node, nodes[node].turn([if has_response { response } else { unknown(&request) }]))
                }
                Op::TimeOut { nth } => {
                    let (node, request) = nth.get(&requests);
                    (*node, nodes[*node].turn([unknown(request)]))
                }
                Op::Wait { node, ms } => (node, nodes[node].advance(ms)),
                Op::Crash { node } => {
                    nodes[node].crash();
                    bind(&mut nodes[node], log);
                    continue;
                }
            };
            requests.extend(outputs.into_iter().filter(|output| token(output).is_some()).map(|output| (node, output)));
        }
        assert_unique(log);
    }
}
