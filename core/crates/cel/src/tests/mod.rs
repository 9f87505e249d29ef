//! Tests of the language. `docs/reference/expressions.md` has further examples, which a test of the manifests runs.

mod checker;
mod hidden;
mod limits;
mod typed;
mod values;

use super::{Definitions, Evaluator, ExprError, Fault, Meter, Outcome, Shape, Shapes, parse};
use cloudlysis_machine::calendar::Zones;
use serde_json::Value as Json;

const GAS: u64 = 1_000_000;

fn parse_error(source: &str) -> ExprError {
    parse(source, &["state", "event"], &Definitions::default()).expect_err(source)
}

/// The result as JSON and the gas that was used, for the variable `state` with this shape.
fn run(
    source: &str,
    definitions: &Definitions,
    (state, shape): (&Json, &Shape),
    gas: u64,
) -> (Outcome<Json>, u64) {
    let parsed = parse(source, &["state"], definitions).unwrap_or_else(|error| panic!("{source}: {error:?}"));
    let inputs = [("state", state)];
    let shapes = Shapes::from([("state".to_owned(), shape.clone())]);
    let zones = Zones::default();

    let mut evaluator = Evaluator::new(&inputs, &shapes, &zones, Meter::new(gas));
    let result = evaluator.eval(&parsed.root).and_then(|value| value.to_json(&mut evaluator.meter));
    (result, gas - evaluator.meter.remaining())
}

fn eval(source: &str, state: &Json) -> Outcome<Json> {
    run(source, &Definitions::default(), (state, &Shape::Unknown), GAS).0
}

/// Checks rows of an expression and its result: JSON, or `!` and a part of the message of its fault.
fn expect(state: &Json, shape: &Shape, rows: &[(&str, &str)]) {
    for (source, expected) in rows {
        let (result, _) = run(source, &Definitions::default(), (state, shape), GAS);
        match (expected.strip_prefix('!'), result) {
            (Some(part), Err(fault)) => assert!(fault.to_string().contains(part), "{source}: {fault}"),
            (None, Ok(value)) => assert_eq!(value.to_string(), *expected, "{source}"),
            (_, result) => {
                panic!("{source}: {:?}, not {expected}", result.map_err(|fault: Fault| fault.to_string()))
            }
        }
    }
}
