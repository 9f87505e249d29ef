//! The types of expressions, and the findings.

use super::*;
use crate::{Checker, Kind, Type, Variables};
use serde_json::json;

fn state() -> Type {
    Type::record([
        ("status", Type::union(["new", "paid"].map(Type::string))),
        ("name", Type::from(Kind::String).or_null()),
        ("note", Type::optional(Kind::String.into()).stored()),
        ("qty", Kind::Int.into()),
        ("total", Type::string("0.00").or(&Kind::StoredDecimal.into())),
        ("price", Kind::Numeric.into()),
        ("at", Kind::PlatformTime.into()),
        ("lines", Type::list(Type::record([("sku", Kind::String.into()), ("cents", Kind::Int.into())]))),
        ("any", Type::dynamic()),
    ])
}

/// The type, and the messages with their helps.
fn check(source: &str) -> (String, Vec<String>) {
    let mut definitions = Definitions::default();
    definitions.add_value("waits", json!(["3d", "5 dys"]));
    definitions.add("twice", Some(vec!["x".to_owned()]), "x * 2").expect("a function");
    let root = parse(source, &["state"], &definitions).expect(source).root;

    let variables = Variables::from([("state".to_owned(), state())]);
    let zones = Zones::default();
    let mut checker = Checker::new(&variables, &zones);
    let found = checker.check(&root);
    checker.check_constants(&root);

    let findings = checker
        .findings
        .into_iter()
        .map(|finding| format!("{}; {}", finding.message, finding.help.unwrap_or_default()));
    (found.to_string(), findings.collect())
}

#[test]
fn right_expressions_have_a_type_and_no_findings() {
    for (source, expected) in [
        ("state.total + state.qty", "a decimal"),
        ("state.qty / 2.0", "a double"),
        ("state.at + duration('1d') * state.qty", "a timestamp"),
        ("state.at - state.at", "a duration"),
        ("'due ' + state.at + ': ' + state.total", "a string"),
        ("state.any + '-' + state.any", "a string"),
        ("state.lines.map(line, line.cents).sum()", "an integer"),
        ("state.lines.filter(line, line.sku == state.name).first().?sku.orValue('')", "a string"),
        ("state.?legacy.orValue(1) + twice(state.qty)", "an integer"),
        ("state.name == null || state.status in ['new', 'paid'] || state.total > 5", "a bool"),
        ("decimal(state.price) < state.total && state.total == '0.00'", "a bool"),
        ("int(state.total / 100) * 100 + int(state.qty) * 100", "an integer"),
        ("state.?name.orValue('none')", "a string or null"),
        ("state.any.foo", "a value of unknown type"),
        ("dyn(state.qty).trim()", "a string"),
    ] {
        assert_eq!(check(source), (expected.to_owned(), Vec::new()), "{source}");
    }
}

#[test]
fn each_mistake_has_one_finding() {
    for (source, expected) in [
        ("state.qyt + 1 > 2", "`state` has no field `qyt`; did you mean `qty`?"),
        ("has(state.nmae)", "did you mean `name`?"),
        ("state.lines.sku", "it is a list"),
        ("state.lines.map(line, line.cent)", "did you mean `cents`?"),
        ("state.status == 'paied'", "the value is never \"paied\"; did you mean `paid`?"),
        ("state.status in ['new', 'payd']", "never \"payd\""),
        ("state.qty == '1'", "an integer is never equal to a string"),
        ("state.at == 5", "never equal"),
        ("'qty: ' + state.qty", "`string(x)` makes a string"),
        ("state.total * 1.19", "write `decimal(x)`"),
        ("state.total + state.name", "joins a decimal with a string"),
        ("state.price * 2", "`format: decimal`"),
        ("state.price + state.price", "`format: decimal`"),
        ("state.price < state.price", "`format: decimal`"),
        ("[state.price].max()", "these amounts are strings"),
        ("state.at + 30", "a duration has a unit"),
        ("state.at + '30 dys'", "is not a duration"),
        ("duration(30)", "needs a duration"),
        ("duration(waits[state.qty])", "\"5 dys\" is not a duration"),
        ("state.at.date('Europe/Berln')", "unknown time zone"),
        ("state.total.round(2, 'halfup')", "not a way to round"),
        ("state.?qty > 1", "`x.orValue(default)`"),
        ("state.qty.orValue(0)", "needs an optional"),
        ("state.qty && true", "expected a condition"),
        ("state.lines.map(line, line.cents).join(',')", "needs a list of strings"),
        ("state.lines.sort()", "values that have an order"),
        ("'a' in state.name", "`a.contains(b)`"),
        ("twice(state.name)", "in `twice`: `*` cannot be used with a string or null and an integer"),
        ("int(state.total) * 100", "drops the fraction"),
        ("state.at.getMonth() == 12", "December is 11"),
        ("state.at.strftime('dd.MM.yyyy')", "printed as it is"),
        ("state.?note.orValue('none')", "replaces only a missing field"),
        ("state.get('note', 'none')", "replaces only a missing field"),
        ("state.qty / 0", "divides by zero"),
        ("state.qty + [1, 2][2]", "this always fails"),
        ("'a'.padStart()", "takes 2 to 3 values"),
    ] {
        let (_, findings) = check(source);
        assert!(matches!(findings.as_slice(), [one] if one.contains(expected)), "{source}: {findings:?}");
    }
}

#[test]
fn a_type_that_contains_itself_stops_growing() {
    let mut state = Type::never();
    for _ in 0..100 {
        state = state.or(&Type::record([("a", state.clone()), ("b", Type::list(state.clone()))]));
    }
    assert_eq!(state, Type::opaque());
}
