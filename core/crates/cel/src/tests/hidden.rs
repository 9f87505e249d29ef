//! No fault quotes a value in its hidden form. Each value here has a mark, and each operation gets all combinations of them.

use super::*;
use crate::functions::FUNCTIONS;
use crate::{Quoting, Value};
use serde_json::json;

const MARKS: [&str; 2] = ["77", "zq"];

const VALUES: &str = "[
    'zq', '%zq(', '%q', '77.70', '77.7', '077', '7777-07-07T07:07:07Z', '77m', '0.7777777777777777777777', 777, -777, 7777777777777777777,
    0, 77.7, decimal('77.7777777777'), timestamp('7777-07-07'), duration('77m'), b'zq', ['zq', 77], [77.7], {'zq': 77}, null
]";

const OPERATIONS: &str = "a + b ; a - b ; a * b ; a / b ; a % b ; -a ; !a ; a < b ; a == b ; a in b ; a in [b] ; a[b] ; a[?b] ; a.field ; \
                          {a: 1, b: 2} ; {a: 1, string(a): 2} ; a ? 1 : 2 ; a && b ; a.matches(b) ; a.get(b, 1) ; a.all(x, x) ; \
                          [a, b].sortBy(x, x) ; [a, b].sort() ; [a, b].sum() ; a.map(x, x + b)";

/// Returns whether the other form has a value.
fn check(outcome: Outcome<impl Sized>) -> bool {
    let Err(Fault::Type(message) | Fault::Value(message)) = outcome else { return false };
    let has_mark = |quoting| MARKS.iter().any(|mark| message.text(quoting).contains(mark));
    assert!(!has_mark(Quoting::Hidden), "{}", message.text(Quoting::Hidden));
    has_mark(Quoting::Shown)
}

#[test]
fn no_function_quotes_an_argument() {
    let root = parse(VALUES, &[], &Definitions::default()).expect("a list").root;
    let (shapes, zones) = (Shapes::new(), Zones::default());
    let mut evaluator = Evaluator::new(&[], &shapes, &zones, Meter::new(GAS));
    let values =
        Vec::from_iter(root.children().into_iter().map(|item| evaluator.eval(item).expect("a value")));

    let mut quoting = 0;
    let mut lists: Vec<Vec<Value<'_>>> = vec![Vec::new()];
    for count in 1..=3 {
        let longer = |list: &Vec<_>| {
            Vec::from_iter(values.iter().map(|value| [&list[..], std::slice::from_ref(value)].concat()))
        };
        lists = lists.iter().flat_map(longer).collect();

        for function in FUNCTIONS.iter().filter(|function| function.check_count(count).is_ok()) {
            let call = |arguments| function.call(arguments, &zones, &mut Meter::new(10_000));
            quoting += lists.iter().filter(|arguments| check(call(arguments))).count();
        }
    }
    assert!(quoting > 1_000, "{quoting}");
}

#[test]
fn no_operator_quotes_an_operand() {
    let stored = eval(&VALUES.replace("b'zq', ", ""), &Json::Null).expect("JSON");
    let stored = stored.as_array().expect("a list");

    let mut quoting = 0;
    for operation in OPERATIONS.split(';') {
        for conversion in ["", "decimal"] {
            let source = format!(
                "cel.bind(a, {conversion}(state[0]), cel.bind(b, {conversion}(state[1]), {operation}))"
            );
            let pairs = stored.iter().flat_map(|a| stored.iter().map(move |b| json!([a, b])));
            quoting += pairs.filter(|pair| check(eval(&source, pair))).count();
        }
    }
    assert!(quoting > 1_000, "{quoting}");
}

#[test]
fn names_types_and_sizes_stay() {
    for (source, expected) in [
        ("state.mail", "there is no field `mail`; test for it with `has(x.mail)`"),
        ("int(state.phone)", "`int`: (hidden string, 4 bytes) is not"),
        ("[1][state.n]", "there is no item at position (hidden): the list has 1"),
    ] {
        let outcome = eval(source, &json!({ "phone": "none", "n": 5 }));
        let Err(Fault::Value(message)) = outcome else { panic!("{source}: {outcome:?}") };
        assert!(message.text(Quoting::Hidden).starts_with(expected), "{message}");
    }
}
