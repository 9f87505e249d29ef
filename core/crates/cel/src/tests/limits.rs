//! Gas, and the limits of expressions and of their results.

use super::*;
use serde_json::json;

fn gas_of(source: &str, state: &Json) -> u64 {
    let (result, gas) = run(source, &Definitions::default(), (state, &Shape::Unknown), GAS);
    assert!(result.is_ok(), "{source}: {result:?}");
    gas
}

#[test]
fn an_expression_needs_exactly_its_gas() {
    let state: Json = (0..100).collect();
    let source = "state.map(a, state.exists(b, a * b < 0 || 1 / 0 == 1) || true)";
    let needed = gas_of(source, &state);

    let with = |gas| run(source, &Definitions::default(), (&state, &Shape::Unknown), gas).0;
    assert!(with(needed).is_ok());
    assert_eq!(with(needed - 1), Err(Fault::OutOfGas), "`||` does not hide it");
}

#[test]
fn reading_a_list_costs_nothing_for_its_other_items() {
    for source in
        ["state[0]", "size(state)", "state.first()", "state.exists(x, x == 0)", "size([state, state])"]
    {
        assert_eq!(gas_of(source, &(0..10).collect()), gas_of(source, &(0..10_000).collect()), "{source}");
    }
}

/// The manual promises it.
#[test]
fn the_default_budget_is_enough_for_a_loop_in_a_loop_over_300_items() {
    let items = (0..300).map(|at| json!({ "sku": format!("sku-{at}"), "note": "n".repeat(100), "qty": at }));
    let state = json!({ "items": items.collect::<Vec<_>>() });
    for source in [
        "state.items.all(i, state.items.exists_one(j, j.sku == i.sku))",
        "size(state.items.filter(i, state.items.exists(j, j.qty == i.qty + 1))) == 299",
        "state.items.all(i, state.items.filter(j, j.qty == i.qty).size() == 1)",
    ] {
        assert_eq!(eval(source, &state), Ok(json!(true)), "{source}");
    }
}

#[test]
fn large_results_are_refused_before_they_are_made() {
    let state = json!({ "text": "ab".repeat(100_000), "list": vec!["x".repeat(1_000); 100], "ids": Vec::from_iter(0..10_000) });
    expect(
        &state,
        &Shape::Unknown,
        &[
            ("state.text.replace('a', state.text)", "!at most 1048576 are allowed"),
            ("'x'.padStart(2000000000)", "!at most 1048576 are allowed"),
            ("lists.range(2000000000)", "!is not a number from 0"),
            (
                "state.text + state.text + state.text + state.text + state.text + state.text",
                "!at most 1048576",
            ),
            ("state.list.map(x, state.list.map(y, x + y + x + y))", "!out of gas"),
            ("lists.range(9000).map(x, lists.range(9000))", "!out of gas"),
            ("state.ids.map(x, state.ids)", "!out of gas"),
            ("state.ids.filter(x, x in state.ids)", "!out of gas"),
            ("state.list.exists(x, state.text.matches('(a|b)*c')) || true", "!out of gas"),
            ("'%s'.format([state.ids.map(x, state.ids)])", "!out of gas"),
            ("timestamp(0).strftime('%0999999999Y')", "!the format is too long"),
        ],
    );
}

#[test]
fn a_long_sum_needs_no_stack_and_deep_expressions_are_refused() {
    assert_eq!(eval(&format!("{}1", "1+".repeat(2_000)), &Json::Null), Ok(json!(2_001)));

    assert!(parse_error(&"1+".repeat(3_000)).message.contains("bytes; at most"));
    assert!(parse_error(&format!("{}1", "(".repeat(200))).message.contains("levels of brackets"));
    assert!(parse_error(&format!("state{}", ".a".repeat(2_000))).message.contains("levels of operations"));
}

#[test]
fn definitions_cannot_grow_without_bounds() {
    let mut definitions = Definitions::default();
    let mut add = |level: usize| {
        let body = if level == 0 { "[x]".to_owned() } else { format!("d{0}(d{0}(x))", level - 1) };
        definitions.add(&format!("d{level}"), Some(vec!["x".to_owned()]), &body)
    };
    let error = (0..40).find_map(|level| add(level).err()).expect("a limit");
    assert!(error.message.contains("more than 20000 operations"), "{error:?}");

    let (nested, _) = run("size(d8(1))", &definitions, (&Json::Null, &Shape::Unknown), GAS);
    assert!(nested.is_err_and(|fault| fault.to_string().contains("more than 128 levels")));
}
