//! Changed definitions: the state is always what the current definition makes of the events.

use super::script::only;
use super::{
    Config, EventLog, Harness, Style, bind, command, commanded, config, key_of, record, run_until_idle,
    submit, words,
};
use crate::aggregate::{Aggregate, keys, known_events};
use crate::shop::shop_with;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::envelope::Command;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::LazyLock;

const ACCOUNT: &str = "
aggregate: account
initial_state: { balance: 0 }
commands:
  deposit: { events: [{ type: deposited, payload: { cents: = command.payload.cents } }] }
  withdraw:
    - when: state.balance < command.payload.cents
      refusal: { code: overdrawn, message: = string(state.balance) }
    - events: [{ type: withdrawn, payload: { cents: = command.payload.cents } }]
events:
  deposited: { set: { balance: = state.balance + event.payload.cents } }
  withdrawn: { set: { balance: = state.balance - event.payload.cents } }
";

/// The account aggregate with one part of its manifest replaced.
fn account(from: &str, to: &str) -> Config {
    assert!(ACCOUNT.contains(from), "{from}");
    let manifest = ACCOUNT.replacen(from, to, 1);
    Config { definitions: shop_with(&[("aggregates/account.yaml", &manifest)]).aggregates, ..config() }
}

fn current_definition() -> Config {
    account("", "")
}

fn account_command(name: &str, command_id: &str, cents: u64) -> Command {
    command("account", "a", name, command_id, json!({ "cents": cents }))
}

fn state(harness: &Harness<Aggregate>) -> Value {
    record(harness, &key_of(&account_command("deposit", "x", 0))).expect("a row").state
}

/// Restarts a node with another definition and binds it to the stream.
fn deployed(old_node: &Harness<Aggregate>, config: Config, log: &mut EventLog) -> Harness<Aggregate> {
    let mut harness = Harness::with(old_node.store.clone(), config);
    bind(&mut harness, log);
    harness
}

/// A node with this definition that has accepted three deposits of 100.
fn with_deposits(config: Config, log: &mut EventLog) -> Harness<Aggregate> {
    let mut harness = Harness::new(config);
    bind(&mut harness, log);
    for nth in 1..=3 {
        submit(&mut harness, log, nth, account_command("deposit", &format!("c-{nth}"), 100));
    }
    harness
}

#[test]
pub(super) fn the_state_is_computed_again_after_the_definition_changed() {
    let mut log = EventLog::new(Style::Single);
    let wrong = account("state.balance + event.payload.cents", "state.balance + event.payload.cents * 10");
    let old_node = with_deposits(wrong, &mut log);
    assert_eq!(state(&old_node), json!({ "balance": 3000 }));
    let mut harness = deployed(&old_node, current_definition(), &mut log);
    // The event log is longer than one load, and nothing is decided before its end.
    let first = only(harness.turn([commanded(4, account_command("withdraw", "c-4", 900))]));
    assert_eq!(words(std::slice::from_ref(&first)), ["load 1.."], "INV-AGG-6");
    assert_eq!(run_until_idle(&mut harness, &mut log, vec![first]), ["4: refused overdrawn"], "INV-AGG-6");
    assert_eq!(state(&harness), json!({ "balance": 300 }));
    let next = only(harness.turn([commanded(5, account_command("withdraw", "c-5", 300))]));
    assert_eq!(words(&[next]), ["append after 3"], "it is computed once");
}

#[test]
fn a_new_field_is_computed_from_the_first_event_on() {
    let mut log = EventLog::new(Style::Single);
    let old_node = with_deposits(current_definition(), &mut log);
    let manifest = ACCOUNT
        .replace("balance: 0", "balance: 0, deposits: 0")
        .replace("+ event.payload.cents", "+ event.payload.cents, deposits: = state.deposits + 1");
    let definitions = shop_with(&[("aggregates/account.yaml", &manifest)]).aggregates;
    let mut harness = deployed(&old_node, Config { definitions, ..config() }, &mut log);
    assert_eq!(submit(&mut harness, &mut log, 4, account_command("deposit", "c-4", 1)), ["4: accepted 4 v4"]);
    assert_eq!(state(&harness), json!({ "balance": 301, "deposits": 4 }));
}

#[test]
fn a_row_without_a_definition_is_computed_again() {
    let mut log = EventLog::new(Style::Single);
    let mut old_node = with_deposits(current_definition(), &mut log);
    let key = key_of(&account_command("deposit", "x", 0));
    let row = serde_json::to_vec(&json!({ "version": 3, "last_seq": 3, "state": { "balance": 7 } }));
    let row_key = (Table::Aggregate, keys::aggregate(&key.tenant, &key.kind, &key.id));
    old_node.store.rows.insert(row_key, row.expect("a row"));
    let mut harness = deployed(&old_node, current_definition(), &mut log);
    assert_eq!(
        submit(&mut harness, &mut log, 4, account_command("withdraw", "c-4", 300)),
        ["4: accepted 4 v4"]
    );
    assert_eq!(state(&harness), json!({ "balance": 0 }));
}

#[test]
fn a_change_of_commands_does_not_recompute_the_state() {
    let mut log = EventLog::new(Style::Single);
    let old_node = with_deposits(current_definition(), &mut log);
    let mut harness = deployed(&old_node, account("code: overdrawn", "code: too_little"), &mut log);
    let next = only(harness.turn([commanded(4, account_command("withdraw", "c-4", 300))]));
    assert_eq!(words(&[next]), ["append after 3"]);
}

#[test]
fn a_repeated_command_gets_the_same_response_under_another_definition() {
    let mut log = EventLog::new(Style::Single);
    let old_node = with_deposits(current_definition(), &mut log);
    let changed = account("state.balance - event.payload.cents", "0");
    let mut harness = deployed(&old_node, changed, &mut log);
    assert_eq!(
        submit(&mut harness, &mut log, 4, account_command("deposit", "c-2", 100)),
        ["4: accepted 2 v2 again"]
    );
}

#[test]
fn events_are_read_under_their_former_names() {
    let mut log = EventLog::new(Style::Single);
    let old_node = with_deposits(current_definition(), &mut log);
    let renamed = ACCOUNT
        .replace("type: deposited", "type: paid_in")
        .replace("  deposited: { set:", "  paid_in: { renamed_from: [deposited, put_in], set:");
    let definitions = shop_with(&[("aggregates/account.yaml", &renamed)]).aggregates;
    let mut harness = deployed(&old_node, Config { definitions, ..config() }, &mut log);
    assert_eq!(
        submit(&mut harness, &mut log, 4, account_command("deposit", "c-4", 100)),
        ["4: accepted 4 v4"]
    );
    assert_eq!(state(&harness), json!({ "balance": 400 }));
    let known: Vec<String> =
        known_events(&harness.store).expect("reads").into_keys().map(|event| event.1.to_string()).collect();
    assert_eq!(known, ["deposited", "paid_in"], "what the next start can look for");
}

#[test]
fn a_new_event_with_a_former_name_must_match_the_schema() {
    let mut log = EventLog::new(Style::Single);
    let old_node = with_deposits(current_definition(), &mut log);
    let renamed = ACCOUNT
        .replace("type: deposited", "type: = command.payload.?kind.orValue('deposited')")
        .replace("  deposited: { set:", "  paid_in: { renamed_from: deposited, set:")
        .replace(
            "commands:",
            "schemas: { events: { paid_in: { properties: { cents: { maximum: 100 } } } } }\ncommands:",
        );
    let definitions = shop_with(&[("aggregates/account.yaml", &renamed)]).aggregates;
    let mut harness = deployed(&old_node, Config { definitions, ..config() }, &mut log);

    submit(&mut harness, &mut log, 4, account_command("deposit", "c-4", 101));
    submit(&mut harness, &mut log, 5, account_command("deposit", "c-5", 100));
    assert_eq!(state(&harness), json!({ "balance": 400 }));
}

#[test]
pub(super) fn old_payloads_are_converted_before_they_are_applied() {
    let mut log = EventLog::new(Style::Single);
    let old_node = with_deposits(current_definition(), &mut log);
    let converting =
        account("deposited: {", "deposited: { upcast: [{ payload: { cents: = event.payload.cents * 2 } }],");
    let mut harness = deployed(&old_node, converting, &mut log);
    submit(&mut harness, &mut log, 4, account_command("withdraw", "c-4", 1));
    assert_eq!(state(&harness), json!({ "balance": 599 }), "INV-AGG-9");
}

/// Nodes that differ only in two constants, each with what it makes of a deposit of one cent.
static EDITIONS: LazyLock<[(Config, u64); 3]> = LazyLock::new(|| {
    let manifest = ACCOUNT
        .replace(
            "deposited: {",
            "deposited: { upcast: [{ payload: { cents: = scaled(event.payload.cents) } }],",
        )
        .replace("+ event.payload.cents", "+ event.payload.cents + bonus");

    [(1_u64, 0_u64), (10, 0), (1, 5)].map(|(factor, bonus)| {
        let constants = format!("factor: {factor}\nbonus: {bonus}\nscaled(amount): amount * factor\n");
        let files =
            [("aggregates/account.yaml", manifest.as_str()), ("definitions.yaml", constants.as_str())];
        (Config { definitions: shop_with(&files).aggregates, ..config() }, factor + bonus)
    })
});

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_state_equals_a_fresh_fold_after_any_deployments(editions in prop::collection::vec(0..3_usize, 1..6)) {
        let mut log = EventLog::new(Style::Single);
        let mut harness = Harness::<Aggregate>::new(EDITIONS[0].0.clone());

        for (deposits, edition) in (1_u64..).zip(editions) {
            let (config, per_deposit) = EDITIONS[edition].clone();
            harness = deployed(&harness, config, &mut log);
            submit(&mut harness, &mut log, deposits, account_command("deposit", &format!("c-{deposits}"), 1));

            let expected = json!({ "balance": deposits * per_deposit });
            prop_assert_eq!(state(&harness), expected, "INV-AGG-6");
        }
    }
}
