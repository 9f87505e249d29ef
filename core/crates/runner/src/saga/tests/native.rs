//! Tests of sagas whose programs are compiled into the binary.

use super::{Dispatch, Harness, SagaConfig, TestMachine, happened, instance};
use crate::saga::Verb;
use crate::shop::shop_files;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_manifest::manifest::{App, Overrides, SourceFile};
use cloudlysis_manifest::program::{Gas, Inputs, Natives, Program, ProgramError};
use serde_json::{Value, json};

const SAGA: &str = "
saga: native
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    native: native.placed@1
    asks: [{ name: more, command: { aggregate: stock, name: add } }]
    sets: [patience]
  order.order_shipped: { complete: true }
  more.refused: { compensate: true }
  patience.fired: { complete: true }
compensation:
  more: { native: native.undo@1, asks: [{ name: less, command: { aggregate: stock, name: release } }] }
";

/// A program that always returns the same value.
#[derive(Debug)]
struct Returns(Value);

impl Program for Returns {
    fn run(&self, _: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError> {
        gas.charge(1)?;
        Ok(self.0.clone())
    }
}

fn ask(name: &str, command: &str) -> Value {
    json!([{ "name": name, "command": { "aggregate": "stock", "id": "tea", "name": command, "payload": {} } }])
}

fn natives(placed: Value) -> Natives {
    let undo = json!({ "work": ask("less", "release") });
    Natives::default().with("native.placed@1", Returns(placed)).with("native.undo@1", Returns(undo))
}

fn load(manifest: &str, natives: &Natives) -> Result<App, Vec<String>> {
    let mut files = shop_files();
    files.push(SourceFile { path: "sagas/native.yaml".into(), text: manifest.into() });
    let describe = |diagnostic: &cloudlysis_manifest::manifest::Diagnostic| {
        format!(
            "{}{}",
            diagnostic.message,
            diagnostic.help.as_ref().map(|help| format!(" ({help})")).unwrap_or_default()
        )
    };
    App::load_with(&files, &Overrides::default(), natives)
        .map_err(|faults| faults.iter().map(describe).collect())
}

fn config(natives: Natives) -> SagaConfig {
    let definitions = load(SAGA, &natives).unwrap_or_else(|faults| panic!("{faults:?}")).sagas;
    SagaConfig {
        definitions,
        natives,
        versions: Default::default(),
        settings: crate::saga::Settings {
            dispatch: Dispatch::Broker,
            gas_max: 100_000,
            faults: injected_faults(),
            ..Default::default()
        },
    }
}

fn asks_more() -> Value {
    json!({ "state": { "n": 1 }, "work": ask("more", "add"), "timers": [{ "name": "patience", "after": "1h" }] })
}

fn placed(harness: &mut Harness<TestMachine>) -> Vec<String> {
    harness.turn([happened("native", "o-1", "order_placed", "event/order/1")])
}

#[test]
fn a_native_program_reacts_and_compensates() {
    let mut harness = Harness::<TestMachine>::new(config(natives(asks_more())));
    let output = placed(&mut harness);
    assert!(output[0].starts_with("sets patience") && output[1] == "asks more", "{output:?}");
    let row = instance(&harness, "native", "o-1").expect("an instance");
    assert_eq!(row.state, json!({ "n": 1 }));
    harness.crash();
    assert_eq!(harness.turn([super::ended("native", "o-1", &row.works[0], true)]), Vec::<String>::new());
    assert_eq!(
        harness.turn([super::buffer::operation(
            "native",
            "o-1",
            Verb::Cancel { reason: super::buffer::reason() }
        )])[..2],
        ["compensating changed", "cancels a timer"]
    );
    assert_eq!(instance(&harness, "native", "o-1").expect("an instance").works[1].name.as_str(), "less");
}

#[test]
fn a_native_program_may_only_request_what_its_manifest_declares() {
    for (says, error) in [
        (
            json!({ "work": ask("less", "release") }),
            "returns the work item `less`, which does not match its declaration in `asks`",
        ),
        (
            json!({ "work": ask("more", "release") }),
            "returns the work item `more`, which does not match its declaration in `asks`",
        ),
        (
            json!({ "timers": [{ "name": "ring", "after": "1h" }] }),
            "sets the timer `ring`, which is not listed in `sets`",
        ),
        (json!("what"), "program_output"),
    ] {
        let mut harness = Harness::<TestMachine>::new(config(natives(says)));
        let output = placed(&mut harness);
        assert!(output[0].contains("poisoned by program_output") && output[0].contains(error), "{output:?}");
    }
}

#[test]
fn a_binary_without_a_program_that_is_in_use_does_not_start() {
    let mut harness = Harness::<TestMachine>::new(config(natives(asks_more())));
    placed(&mut harness);
    let newer = SAGA.replace("placed@1", "placed@2");
    let natives = Natives::default()
        .with("native.placed@2", Returns(asks_more()))
        .with("native.undo@1", Returns(json!({})));
    let definitions = load(&newer, &natives).unwrap_or_else(|faults| panic!("{faults:?}")).sagas;
    let config = SagaConfig { definitions, natives, ..config(self::natives(asks_more())) };
    let refused = super::Sagas::recover(&config, &harness.store);
    let is_fence = matches!(&refused, Err(Halt::Fenced(Fence::DefinitionUnreadable { detail, .. }))
        if detail.contains("this binary has no native program `native.placed@1`"));
    assert!(is_fence, "{refused:?}");
}

#[test]
fn an_unknown_native_program_is_reported_with_a_suggestion() {
    let wrong = SAGA.replace("native.placed@1", "native.paced@1");
    let faults = load(&wrong, &natives(asks_more())).expect_err("no such program");
    assert_eq!(
        faults,
        ["this binary has no native program `native.paced@1` (did you mean `native.placed@1`?)"]
    );
    let faults = load(SAGA, &Natives::default()).expect_err("none at all");
    assert!(
        faults.contains(
            &"this binary has no native program `native.placed@1` (it has no native programs)".to_owned()
        ),
        "{faults:?}"
    );
    let faults = load(&SAGA.replace("    sets: [patience]\n", ""), &natives(asks_more())).expect_err("unset");
    assert_eq!(faults, ["no timer is named `patience`"]);
    let faults = load(&SAGA.replace("asks: [{ name: more", "ask: [{ name: more"), &natives(asks_more()));
    let faults = faults.expect_err("a typing error");
    assert!(
        faults.contains(&"unknown field `ask` in this native program (did you mean `asks`?)".to_owned()),
        "{faults:?}"
    );
}
