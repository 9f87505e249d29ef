//! Tests of expressions over JSON values: results, errors and costs.

use super::super::value::to_cel;
use super::*;
use serde_json::json;

fn compile(source: &str) -> Result<Expr, ExprError> {
    Expr::compile(source, &["state", "event"], &Definitions::default()).map(|(expr, _)| expr)
}

fn eval(source: &str, state: &Value) -> Result<Value, ProgramError> {
    let expr = compile(source).unwrap_or_else(|e| panic!("{source}: {e:?}"));
    let mut scope = context();
    scope.add_variable_as_val("state", to_cel(state));
    expr.eval_json(&scope, &mut Gas::new(10_000))
}

#[test]
fn expressions_read_json_values() {
    let state = json!({ "a": 1, "list": [3, 1, 2], "o": { "z": 1, "b": "x" }, "big": u64::MAX, "f": 1.5 });
    for (source, expected) in [
        ("state.a + 1", json!(2)),
        ("state.list.map(x, x * 2)", json!([6, 2, 4])),
        ("state.list.filter(x, x > 1).size()", json!(2)),
        ("state.list.all(x, x > 0) && state.list.exists(x, x == 2)", json!(true)),
        ("has(state.a) && !has(state.b)", json!(true)),
        ("'z' in state.o", json!(true)),
        ("state.o.map(k, k)", json!(["b", "z"])),
        ("state.o == state.o", json!(true)),
        ("state.o", json!({ "b": "x", "z": 1 })),
        ("state.list + [4]", json!([3, 1, 2, 4])),
        ("state.list + [{'k': 1}]", json!([3, 1, 2, { "k": 1 }])),
        ("state.list.map(x, {'v': x, 'o': state.o})[0].o.b", json!("x")),
        ("state.a == 1 ? {'k': [1]} : {'k': []}", json!({ "k": [1] })),
        ("state.big", json!(u64::MAX)),
        ("state.f < 2.0", json!(true)),
        ("state.o.b.startsWith('x') ? 'yes' : 'no'", json!("yes")),
        ("type(state.a) == int", json!(true)),
        ("size(state.o) + size('abc')", json!(5)),
        ("state.list.exists_one(x, x == 3)", json!(true)),
    ] {
        assert_eq!(eval(source, &state), Ok(expected), "{source}");
    }
}

#[test]
fn whole_and_decimal_numbers_can_be_mixed() {
    let state = json!({ "whole": 10, "decimal": 10.5, "three": 3.0, "big": u64::MAX, "list": [1, 2, 3, 4] });
    for (source, expected) in [
        ("state.whole + state.decimal", json!(20.5)),
        ("state.decimal + state.decimal", json!(21.0)),
        ("2 * state.decimal - 1", json!(20.0)),
        ("state.whole / 4", json!(2)),
        ("state.whole / 4.0", json!(2.5)),
        ("state.whole > state.three && state.three == 3 && state.decimal >= 10", json!(true)),
        ("state.list[state.three]", json!(4)),
        ("state.three % 2", json!(1)),
        ("state.big - 1", json!(u64::MAX - 1)),
        ("size(state.list) + state.decimal", json!(14.5)),
        ("state.list.map(x, x * 1.5)", json!([1.5, 3.0, 4.5, 6.0])),
        ("state.list.map(x, x + x)", json!([2, 4, 6, 8])),
        ("state.list + state.list.filter(x, x > state.three)", json!([1, 2, 3, 4, 4])),
        ("'is ' + string(state.decimal)", json!("is 10.5")),
    ] {
        assert_eq!(eval(source, &state), Ok(expected), "{source}");
    }
    for (source, message) in [
        ("state.list[state.decimal]", "10.5 is not a whole number"),
        ("state.decimal * 1e308", "too large"),
        ("state.whole * 9223372036854775807", "64 bits"),
    ] {
        let error = eval(source, &state).expect_err(source).to_string();
        assert!(error.contains(message), "{source}: {error}");
    }
}

#[test]
fn has_is_false_for_fields_of_missing_values() {
    let state = json!({ "payload": null, "o": { "b": { "c": null } }, "n": 1 });
    for (source, expected) in [
        ("has(state.payload.x)", false),
        ("has(state.payload.x.y)", false),
        ("has(state.missing.x.y)", false),
        ("has(state.payload)", true),
        ("has(state.o.b.c)", true),
        ("has(state.o.b.d) || has(state.o.b.c.e)", false),
        ("has(state.payload.x) && state.payload.x > 1", false),
    ] {
        assert_eq!(eval(source, &state), Ok(json!(expected)), "{source}");
    }
    assert!(eval("has(state.n.x)", &state).is_err());
}

/// The default budget is enough for nested loops over a hundred items, each with some text.
#[test]
fn loops_over_short_lists_fit_into_the_budget() {
    let items = (0..100).map(|at| json!({ "sku": format!("sku-{at}"), "note": "n".repeat(100), "qty": at }));
    let state = json!({ "items": items.collect::<Vec<_>>() });
    for source in [
        "state.items.exists_one(i, i.sku == 'sku-7')",
        "state.items.all(i, state.items.exists_one(j, j.sku == i.sku))",
        "size(state.items.filter(i, state.items.exists(j, j.qty == i.qty + 1))) == 99",
        "state.items.map(i, i.sku + ': ' + string(i.qty)).exists_one(t, t.startsWith('sku-7:'))",
        "state.items.all(i, state.items.filter(j, j.qty * 2 == i.qty * 2).size() == 1)",
    ] {
        let expr = compile(source).expect(source);
        let mut scope = context();
        scope.add_variable_as_val("state", to_cel(&state));
        let mut gas = Gas::new(super::super::GAS_MAX_DEFAULT);
        let value = expr.eval_json(&scope, &mut gas);
        assert_eq!(value, Ok(json!(true)), "{source}: {}", gas.used());
    }
}

#[test]
fn errors_contain_their_position_in_the_expression() {
    let error = |source: &str| compile(source).expect_err(source);
    let typo = error("state.a + evnt.b");
    assert_eq!((typo.at, typo.message.as_str()), (10, "unknown variable `evnt`"));
    assert_eq!(typo.help.as_deref(), Some("did you mean `event`?"));
    assert_eq!(error("state.a.startWith('x')").help.as_deref(), Some("did you mean `startsWith`?"));
    assert!(error("state.a +").message.starts_with("the expression cannot be parsed"));
    assert_eq!(error("").message, "the expression is empty");
    assert!(error(&"1+".repeat(3_000)).message.contains("bytes; at most"));
    assert!(error("now()").message.contains("unknown function"));
    assert!(error("'a'.matches('(')").message.contains("invalid regular expression"));
    assert!(error("'a'.padStart()").message.contains("takes 2 to 3 values"));
    assert!(error("math.ciel(1)").message.contains("unknown function"));
    assert!(error("[1].transformList(1, v, v)").message.contains("name of a variable"));
    assert!(error("Point{x: 1}").message.contains("not supported"));
}

#[test]
fn errors_at_run_time_are_program_errors() {
    let state = json!({ "a": 1 });
    for source in ["state.b", "state.a / 0", "state.a + 'x'", "9223372036854775807 + state.a", "state[0]"] {
        assert!(matches!(eval(source, &state), Err(ProgramError::Evaluation { .. })), "{source}");
    }
    assert!(matches!(eval("type(state.a)", &state), Err(ProgramError::Output { .. })));
}

#[test]
fn the_same_expression_always_uses_the_same_gas() {
    let expr = compile("state.map(a, state.map(b, a * b))").expect("compiles");
    let state = Value::Array((0..100).map(Value::from).collect());
    let mut scope = context();
    scope.add_variable_as_val("state", to_cel(&state));
    let mut enough = Gas::new(1_000_000);
    assert!(expr.eval(&scope, &mut enough).is_ok());
    let needed = enough.used();
    assert!(needed >= 100 * 100, "{needed}");
    assert!(expr.eval(&scope, &mut Gas::new(needed)).is_ok());
    let short = expr.eval(&scope, &mut Gas::new(needed - 1));
    assert!(matches!(short, Err(ProgramError::OutOfGas { .. })));
}

#[test]
fn objects_can_be_compared_and_read_again() {
    let state = json!({ "o": { "b": 2, "a": 1 }, "list": [3, 1, 2] });
    for (source, expected) in [
        ("{'a': 1, 'b': 2} == state.o && state.o == {'b': 2, 'a': 1}", json!(true)),
        ("{'a': 1} == state.o", json!(false)),
        ("{'z': 1, 'a': [state.o]}.a[0].b", json!(2)),
        ("state.list.map(x, {'v': x}).filter(o, o.v > 1).map(o, o.v)", json!([3, 2])),
        ("{'b': 1, 'a': 2}.map(k, k)", json!(["a", "b"])),
        ("{'x': state.?x, 'b': state.o.?b}", json!({ "b": 2 })),
        ("state.?o.?c.orValue(7) + state.o.?b.orValue(7)", json!(9)),
    ] {
        assert_eq!(eval(source, &state), Ok(expected), "{source}");
    }
    let repeated = eval("{'a': 1, 'a': 2}", &state).expect_err("twice").to_string();
    assert!(repeated.contains("`a` is written twice"), "{repeated}");
}

/// A function that could create something large is refused before it does.
#[test]
fn results_have_limits_and_cost_gas() {
    let state = json!({ "text": "ab".repeat(100_000), "list": vec!["x".repeat(1_000); 100] });
    for (source, expected) in [
        ("state.text.replace('a', state.text)", "at most 1048576 are allowed"),
        ("'x'.padStart(2000000000)", "at most 1048576 are allowed"),
        ("lists.range(2000000000)", "is not a number from 0"),
        ("state.text + state.text + state.text + state.text + state.text + state.text", "out of gas"),
        ("state.list.map(x, state.list.map(y, x + y))", "out of gas"),
        ("lists.range(9000).map(x, lists.range(9000))", "out of gas"),
        ("state.list.exists(x, state.text.matches('(a|b)*c')) || true", "out of gas"),
        ("timestamp(0).strftime('%0999999999Y')", "the format is too long"),
    ] {
        let error = eval(source, &state).expect_err(source).to_string();
        assert!(error.contains(expected), "{source}: {error}");
    }
}

#[test]
fn exact_decimals_can_be_compared_with_whole_numbers_on_both_sides() {
    let state = json!({ "price": "12.50", "qty": 3 });
    for (source, expected) in [
        ("decimal(state.price) * state.qty", json!("37.50")),
        ("state.qty < decimal(state.price) && decimal(state.price) > state.qty", json!(true)),
        ("3 == decimal('3.0') && decimal('3') == 3 && state.qty == decimal('3')", json!(true)),
        ("[decimal('0.1'), decimal('0.2')].sum() == decimal('0.3')", json!(true)),
        ("-decimal('1.5') + 1", json!("-0.5")),
    ] {
        assert_eq!(eval(source, &state), Ok(expected), "{source}");
    }
    let mixed = eval("decimal('1.5') * 1.1", &state).expect_err("not exact").to_string();
    assert!(mixed.contains("write `decimal(x)`"), "{mixed}");
}

#[test]
fn errors_name_the_field_or_the_types() {
    let state = json!({ "a": null, "o": {} });
    for (source, expected) in [
        ("state.o.b", "there is no field `b`; `has(x.b)` asks for it"),
        ("state.a + 1", "`+` cannot be used with null and int; a value is null"),
        ("state.a > 1", "cannot be used with null and int; a value is null"),
        ("state.o.lower()", "`lower`: expected text, found a value of type map"),
        ("timestamp('soon')", "\"soon\" is not an RFC 3339 time"),
        ("timestamp(0).getHours('Mars')", "unknown time zone \"Mars\""),
    ] {
        let error = eval(source, &state).expect_err(source).to_string();
        assert!(error.contains(expected), "{source}: {error}");
    }
}

#[test]
fn definitions_are_inserted_where_they_are_used() {
    let mut definitions = Definitions::default();
    let parameters = |names: &[&str]| Some(names.iter().map(|name| (*name).to_owned()).collect());
    definitions.add("limit", None, "10").expect("a constant");
    definitions.add("capped", parameters(&["x"]), "x > limit ? limit : x").expect("a function");
    definitions.add("minus", parameters(&["x", "y"]), "x - y").expect("a function");
    definitions.add("above", parameters(&["list", "x"]), "list.filter(i, i > x)").expect("a function");
    let eval = |source: &str| {
        let (expr, _) = Expr::compile(source, &["state"], &definitions).expect(source);
        let state = json!({ "qty": 12, "list": [1, 5, 9] });
        let mut scope = context();
        scope.add_variable_as_val("state", to_cel(&state));
        expr.eval_json(&scope, &mut Gas::new(10_000))
    };
    for (source, expected) in [
        ("limit + 1", json!(11)),
        ("capped(state.qty) + capped(3)", json!(13)),
        ("[1].map(limit, limit)", json!([1])),
        ("minus(minus(9, 1), minus(3, 1))", json!(6)),
        ("state.list.map(i, size(above(state.list, i)))", json!([2, 1, 0])),
    ] {
        assert_eq!(eval(source), Ok(expected), "{source}");
    }
    let error = |source: &str| Expr::compile(source, &["state"], &definitions).expect_err(source).message;
    assert_eq!(error("capped(1, 2)"), "`capped` takes 1 value, but got 2");
    assert!(definitions.clone().add("d", None, "state.x").is_err(), "a definition reads only its parameters");
    let mut doubled = definitions.clone();
    for at in 0..40 {
        let body = if at == 0 { "x + x".to_owned() } else { format!("d{}(x) + d{}(x)", at - 1, at - 1) };
        let added = doubled.add(&format!("d{at}"), parameters(&["x"]), &body);
        if let Err(error) = added {
            assert!(error.message.contains("more than 20000 operations"), "{error:?}");
            return;
        }
    }
    panic!("it has no limit");
}

#[test]
fn reading_a_path_gives_the_result_and_the_gas_of_the_evaluator() {
    for value in [json!(null), json!(true), json!(-1), json!(u64::MAX), json!(2.0), json!("x".repeat(9_000))]
    {
        let state = json!({ "a": { "b": value }, "text": "x" });
        let mut scope = context();
        scope.add_variable_as_val("state", to_cel(&state));
        for (source, is_read) in [
            ("state.a.b", true),
            ("has(state.a.b)", false),
            ("state.a.c", false),
            ("state.?a.b", false),
            ("state.a.b == state.a.b", value.is_string()),
            ("state.a.b == state.text", value.is_string()),
            ("state.a.c == state.text", false),
            ("state.text != state.text", false),
        ] {
            let (expr, _) = Expr::compile(source, &["state"], &Definitions::default()).expect("valid");
            let (mut direct, mut evaluated) = (Gas::new(100), Gas::new(100));
            let expected = is_read.then(|| expr.eval_json(&scope, &mut evaluated));
            assert_eq!(
                (expr.eval_directly(&[("state", &state)], &mut direct), direct.used()),
                (expected, evaluated.used()),
                "{source}"
            );
        }
    }
}
