//! Results and errors of expressions.

use super::*;
use crate::functions::{FORMS, FUNCTIONS};
use serde_json::json;

fn untyped(state: &Json, rows: &[(&str, &str)]) {
    expect(state, &Shape::Unknown, rows);
}

#[test]
fn expressions_read_json_values() {
    let state = json!({ "a": 1, "list": [3, 1, 2], "o": { "z": 1, "b": "x" }, "big": u64::MAX, "f": 1.5, "no": null });
    untyped(
        &state,
        &[
            ("state.list.map(x, x * 2)", "[6,2,4]"),
            ("state.list.all(x, x > 0) && state.list.exists(x, x == 2)", "true"),
            ("'z' in state.o && !('y' in state.o)", "true"),
            ("state.o.map(k, k)", r#"["b","z"]"#),
            ("state.o == {'z': 1.0, 'b': 'x'}", "true"),
            ("state.list + [{'k': 1}]", r#"[3,1,2,{"k":1}]"#),
            ("state.list.map(x, {'v': x, 'o': state.o})[0].o.b", r#""x""#),
            ("state.list.map(x, state.list.map(x, x)[0] + x)", "[6,4,5]"),
            ("state.big", "18446744073709551615"),
            ("has(state.no) && !has(state.no.x.y) && !has(state.missing.x)", "true"),
            ("has(state.a.x)", "!an integer has no field `x`"),
            ("state.o.c", "!there is no field `c`; test for it with `has(x.c)`"),
            ("state.no.c", "!the field `c` is read from null"),
            ("state.no + 1", "!`+` cannot be used with null and an integer"),
            (
                "'0.5s' - timestamp('2026-01-01')",
                "!`-` cannot be used with the string \"0.5s\" and a timestamp",
            ),
            ("state.list[3]", "!no item at position 3: the list has 3"),
            ("state.o.lower()", "!`lower`: expected a string, found an object"),
            ("{'a': 1, 'a': 2}", "!`a` is written twice"),
            ("type(1)", "!a type cannot be converted to JSON"),
            ("state.missing || true", "true"),
            ("state.missing || false", "!no field `missing`"),
            ("[0, 1].exists(x, 1 / x == 1)", "true"),
        ],
    );
}

#[test]
fn numbers_of_all_kinds_can_be_mixed_and_are_exact_or_an_error() {
    let state = json!({ "whole": 10, "part": 10.5, "three": 3.0, "big": u64::MAX, "list": [1, 2, 3, 4], "zero": 0.0 });
    untyped(
        &state,
        &[
            ("state.whole + state.part", "20.5"),
            ("state.whole / 4", "2"),
            ("state.list[state.three] + state.three % 2", "5"),
            ("state.big - 1", "18446744073709551614"),
            ("state.list[state.part]", "!10.5 is not an integer"),
            ("state.part * 1e308", "!too large"),
            ("state.whole * 9223372036854775807", "!64 bits"),
            ("state.part + 9007199254740993", "!cannot be converted to a double exactly"),
            ("state.part / state.zero", "!division by zero"),
            ("state.part % 2", "!`int(x)` removes the fraction"),
            ("math.isInf(1.0 / 0.0)", "true"),
            ("decimal('12.50') == 12.5 && 12.5 == decimal('12.50') && decimal('3') in [3]", "true"),
            ("decimal('0.1') < 0.11 && decimal('0.30000000000000001') > 0.3", "true"),
            ("decimal('1.5') * 1.1", "!write `decimal(x)`"),
            ("(1.0 / 300).round(4)", r#""0.0033""#),
            ("(1e-30).round(2, 'up')", r#""0.01""#),
            ("'%.2f'.format([decimal('2.675')])", r#""2.68""#),
            ("[2, 2.0, decimal('2.00'), 2.5, decimal('2.50')].distinct()", "[2,2.5]"),
        ],
    );
}

#[test]
fn strings_of_unknown_type_give_the_value_of_all_readings_or_an_error() {
    let state = json!({
        "ten": "10", "nine": "9", "twenty": "20", "word": "tea", "yes": "true", "month": "06",
        "price": "9.50", "same": "9.5", "comma": "1,50", "long": "2h", "short": "90m", "utc": "2026-06-01T10:00:00Z",
        "noon": "2026-06-01T12:00:00+02:00", "eleven": "2026-06-01T11:00:00Z", "plus": "+900", "padded": "0900",
        "night": "2026-06-01T00:30:00+02:00",
    });
    untyped(
        &state,
        &[
            ("state.ten + state.twenty", "!may be a sum or a longer string"),
            ("state.?missing.orValue('0') + state.ten", "!may be a sum"),
            ("string(state.ten) + state.twenty", r#""1020""#),
            ("'1' + state.ten + state.twenty", r#""11020""#),
            ("state.ten + state.month", r#""1006""#),
            ("state.word + state.ten", r#""tea10""#),
            ("[state.ten, state.twenty].sum()", r#""30""#),
            ("[state.word, state.word].sum()", "!`join` joins strings"),
            ("state.ten < state.twenty", "true"),
            ("state.nine < state.ten", "!another order as numbers"),
            ("state.plus < state.ten", "!another order as numbers"),
            ("state.padded < '500'", "!another order as numbers"),
            ("state.month < state.ten", "true"),
            ("[state.nine, state.ten].max()", "!another order as numbers"),
            ("[state.nine, state.ten].sortBy(x, string(x))", r#"["10","9"]"#),
            ("state.ten == decimal('10.0') && state.word != decimal('1')", "true"),
            ("state.ten == 10", "!is compared with an integer"),
            ("state.ten == 11", "false"),
            ("state.yes != true", "!is compared with a bool"),
            ("state.ten * 2", "!`int(x)`, `decimal(x)`"),
            ("state.price + state.comma", "!may be a sum"),
            ("state.price == state.same", "!equal as numbers, but not as strings"),
            ("state.price == '9.5' || state.price == state.nine", "false"),
            ("state.short < state.long", "!another order as durations"),
            ("state.short + state.long", "!may be a sum"),
            ("state.noon + state.long", "!may be a sum"),
            ("state.noon + '1d'", "!may be a sum"),
            ("timestamp(state.noon).date() + '30d'", "!may be a sum"),
            ("string(timestamp(state.noon).date()) + '30d'", r#""2026-06-0130d""#),
            ("state.night < '2026-06-01'", "!another order as times"),
            ("state.noon > '2026-06-01' && state.night < '2026-06-02'", "true"),
            ("state.noon < state.eleven && state.noon == state.utc", "true"),
            ("state.noon == timestamp('2026-06-01T10:00:00Z')", "true"),
        ],
    );
}

#[test]
fn stored_decimals_and_times_calculate_and_are_still_strings() {
    let state = json!({
        "total": "9.50", "price": "10.50", "unset": "", "people": 3.0, "word": "none",
        "until": "2026-06-01T10:00:00.000Z", "sent": "2026-06-01T12:00:00+02:00", "wait": "PT30M", "day": "2026-06-01",
    });
    let shape = json!({ "object": [{
        "total": "decimal", "price": "decimal", "missing": "decimal", "unset": "timestamp", "people": "integer",
        "until": "timestamp", "sent": "date_time", "wait": "duration",
    }, "unknown"] });
    expect(
        &state,
        &serde_json::from_value(shape).expect("a shape"),
        &[
            ("state.total + state.price", r#""20.00""#),
            ("state.total * 2 - 1", r#""18.00""#),
            ("state.total < state.price && state.total == 9.5 && state.total == '9.5'", "true"),
            ("[state.price, state.total].sort()", r#"["9.50","10.50"]"#),
            ("state.?missing.orValue('0') * 2 + state.get('missing', '1.5')", r#""1.5""#),
            ("'total ' + state.total + ' ' + state.sent.substring(11, 13)", r#""total 9.50 12""#),
            ("[state].map(row, row.?missing.orValue('9') < '10')", "[true]"),
            ("cel.bind(row, state, row.get('missing', '5') + row.get('missing', '5'))", r#""10""#),
            ("(has(state.missing) ? state.missing : '9.00') < '10.00'", "true"),
            ("state.total <= state.word", "!is a decimal, but"),
            ("state.total > '9,50'", "!is a decimal, but"),
            ("state.sent > '2026-06-01T11:00:00'", "!is a timestamp, but"),
            ("state.wait > state.until", "!is a duration, but"),
            ("state.unset < state.until && state.until < 'never' && state.until > '2026-05'", "true"),
            ("state.day + '1d'", "!may be a sum"),
            (
                "[].sum() == duration('0s') && [].sum() < state.wait && state.until + [].sum() == state.until",
                "true",
            ),
            ("1000 / state.people", "333"),
            ("state.until == state.sent && state.unset == '' && state.unset != state.until", "true"),
            ("state.until + state.wait", r#""2026-06-01T10:30:00.000Z""#),
            ("state.sent + '30d'", r#""2026-07-01T10:00:00.000Z""#),
            ("state.until - state.sent", r#""0s""#),
            ("'at ' + state.until", r#""at 2026-06-01T10:00:00Z""#),
            ("[state.until, state.sent]", r#"["2026-06-01T10:00:00.000Z","2026-06-01T12:00:00+02:00"]"#),
        ],
    );
}

#[test]
fn an_optional_is_its_value_or_is_not_there() {
    let state = json!({ "blocked": true, "name": "Anna", "none": null });
    untyped(
        &state,
        &[
            ("state.?blocked != true", "false"),
            ("state.?admin != true && !(state.?admin == false)", "true"),
            ("state.?name in ['Anna'] && !(state.?role in ['admin'])", "true"),
            ("state.?note == null && state.?none == null && state.?name != null", "true"),
            ("state.?note == state.none", "!say what it means with `orValue`"),
            ("state.?name > 'A'", "!`x.orValue(default)`"),
            ("state.merge({'name': state.?nick}).name", r#""Anna""#),
            ("size({'a': state.?name, 'b': state.?nick})", "1"),
            ("[?state.?name, ?state.?nick, state.?nick]", r#"["Anna",null]"#),
        ],
    );
}

#[test]
fn keys_may_be_numbers_also_after_they_were_stored() {
    untyped(
        &json!({ "1": "low", "2": "high" }),
        &[
            ("{1: 'low', 2: 'high'}[2] == state[2] && 1 in state", "true"),
            ("{1: 'low', 2: 'high'} == state", "true"),
            ("state.merge({2: 'top', 10: 'max'})", r#"{"1":"low","10":"max","2":"top"}"#),
            ("{1: 'a', '1': 'b'}", "!`1` is written twice"),
            ("{1.5: 'a'}", "!a key must be"),
        ],
    );
}

#[test]
fn times_reach_to_the_end_of_9999_and_follow_their_zones() {
    untyped(
        &Json::Null,
        &[
            ("timestamp('9999-12-31T23:59:59Z').date('America/New_York')", r#""9999-12-31""#),
            ("timestamp('9999-12-31').addDays(-1).strftime('%d.%m.%Y %z')", r#""30.12.9999 +0000""#),
            ("timestamp('2026-06-01T10:00:00+25:00')", "!is not an RFC 3339 time"),
            ("timestamp('9999-12-31').addDays(1)", "!not in the years 1 to 9999"),
            ("timestamp('2026-03-29T02:30', 'Europe/Amsterdam')", r#""2026-03-29T01:30:00.000Z""#),
            ("timestamp('2026-10-25T02:30', 'Europe/Amsterdam')", r#""2026-10-25T00:30:00.000Z""#),
            (
                "timestamp('2026-10-25T01:30:00Z').addDays(0, 'Europe/Amsterdam')",
                r#""2026-10-25T01:30:00.000Z""#,
            ),
            ("timestamp('2026-06-01T10:00:00.123456Z')", r#""2026-06-01T10:00:00.123456000Z""#),
            ("timestamp('2026-06-01T10:00:00Z', 'UTC')", "!not a local time"),
            ("timestamp('soon')", "!\"soon\" is not an RFC 3339 time"),
            ("timestamp(0).getHours('Mars')", "!unknown time zone \"Mars\""),
            ("duration('1d 2h') == duration('PT26H') && duration('1w') == duration('168h')", "true"),
            ("duration('P1M')", "!is not a duration"),
        ],
    );
}

#[test]
fn patterns_mean_what_they_mean_in_re2() {
    for (pattern, text, is_match) in [
        (r"^\w{3,20}$", "anna_1", true),
        (r"^[\w.+-]{1,64}@[\w-]+\.[a-z]{2,}$", "a@example.com", true),
        (r"^\p{L}{1,255}$", "Grüße", true),
        (r"^\d{4}$", "١٢٣٤", false),
        (r"^[^\s]+$", "a\u{a0}b", true),
        (r"^\w+$", "аdmin", false),
        (r"\bb", "äb", true),
        (r"^[[a&&]+$", "[&a", true),
        (r"^[]a[:digit:]]+$", "]a1", true),
        (r"^\Q1+1\E{a}\<$", "1+1{a}<", true),
    ] {
        let state = json!({ "text": text, "pattern": pattern });
        assert_eq!(
            eval(&format!("state.text.matches(r'{pattern}')"), &state),
            Ok(json!(is_match)),
            "{pattern}"
        );
    }

    let state = json!({ "pattern": r"^\d+$" });
    untyped(
        &state,
        &[("'12'.matches(state.pattern)", "true"), ("'a'.matches(state.pattern + '(')", "!invalid regular")],
    );
}

#[test]
fn errors_contain_their_position_in_the_expression() {
    let typo = parse_error("state.a + evnt.b");
    assert_eq!((typo.at, typo.len, typo.message.as_str()), (10, 4, "unknown variable `evnt`"));
    assert_eq!(typo.help.as_deref(), Some("did you mean `event`?"));
    assert_eq!(parse_error("state.a.startWith('x')").help.as_deref(), Some("did you mean `startsWith`?"));
    assert_eq!(parse_error("state.a = 1").help.as_deref(), Some("write `==` to compare"));

    for (source, message) in [
        ("state.a +", "cannot be parsed: a value is missing at its end"),
        ("(state.a state.b)", "expected `)`, found `state`"),
        ("'tea", "a string is not closed"),
        (r"'\d'", "invalid escape"),
        ("9223372036854775808", "does not fit into 64 bits"),
        ("", "the expression is empty"),
        ("now()", "unknown function"),
        ("math.ciel(1)", "unknown function `math.ciel`"),
        ("'a'.matches('(')", "invalid regular expression"),
        ("[1].transformList(1, v, v)", "name of a variable"),
        ("has(state)", "`has` needs a field"),
        ("Point{x: 1}", "not supported"),
    ] {
        let error = parse_error(source);
        assert!(error.message.contains(message), "{source}: {}", error.message);
    }
}

#[test]
fn definitions_have_their_own_scope_and_need_only_the_arguments_that_they_read() {
    let mut definitions = Definitions::default();
    let parameters = |names: &[&str]| Some(names.iter().map(|name| (*name).to_owned()).collect());
    definitions.add_value("limit", json!(10));
    definitions.add("capped", parameters(&["x"]), "x > limit ? limit : x").expect("a function");
    definitions.add("minus", parameters(&["x", "y"]), "x - y").expect("a function");
    definitions.add("above", parameters(&["list", "x"]), "list.filter(i, i > x)").expect("a function");
    definitions.add("when", parameters(&["c", "x"]), "c ? x : 0").expect("a function");

    let state = json!({ "qty": 12, "list": [1, 5, 9] });
    for (source, expected) in [
        ("capped(state.qty) + capped(3)", json!(13)),
        ("[1].map(limit, limit)", json!([1])),
        ("minus(minus(9, 1), minus(3, 1))", json!(6)),
        ("state.list.map(i, size(above(state.list, i)))", json!([2, 1, 0])),
        ("when(has(state.missing), state.missing)", json!(0)),
    ] {
        assert_eq!(run(source, &definitions, (&state, &Shape::Unknown), GAS).0, Ok(expected), "{source}");
    }

    let error = parse("capped(1, 2)", &[], &definitions).expect_err("two values");
    assert_eq!(error.message, "`capped` takes 1 value, but got 2");
    assert!(definitions.add("d", None, "state.x").is_err(), "a definition reads only its parameters");
}

#[test]
fn the_manual_has_an_example_of_each_function() {
    let page = include_str!("../../../../../docs/reference/expressions.md");
    let examples: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
    for name in FUNCTIONS.iter().map(|function| function.name).chain(FORMS) {
        assert!(examples.iter().any(|line| line.contains(&format!("{name}("))), "{name}");
    }
}

#[test]
fn inputs_that_are_invalid_for_their_type_are_errors() {
    let state = json!({ "total": "100.00", "fee": "abc", "term": "P1M", "list": ["10", "9"] });
    let shape = json!({ "object": [{ "total": "decimal", "term": "duration", "list": { "list": "decimal" } }, "unknown"] });
    expect(
        &state,
        &serde_json::from_value(shape).expect("a shape"),
        &[
            ("state.total + state.fee", "!may be a sum"),
            ("state.term < 'P2D'", "!is not a duration"),
            ("state.term + state.term", "!may be a sum"),
            ("sets.contains(state.list, ['10.0'])", "true"),
        ],
    );
}

#[test]
fn values_near_their_limits_are_exact() {
    untyped(
        &Json::Null,
        &[
            (
                "'%.19f'.format([decimal('12345678901234567.89')])",
                r#""12345678901234567.8900000000000000000""#,
            ),
            ("decimal('1000') / decimal('0.500000000000000000')", r#""2000""#),
            ("decimal('1000000000000000000000') / 4", r#""250000000000000000000""#),
            ("decimal('200.000000000000000000') * decimal('1.500000000000000000') == 300", "true"),
            ("duration('1ms') * 1780309800000", r#""1780309800s""#),
            ("int(timestamp('1969-12-31T23:59:59.5Z'))", "-1"),
            ("timestamp('2026-01-01T13:00:00.1230000001+02:00')", r#""2026-01-01T11:00:00.123Z""#),
            ("timestamp('2026-06-01T09:00[Asia/Tokyo]', 'Europe/Amsterdam')", "!not a local time"),
        ],
    );
}

#[test]
fn classes_and_groups_of_patterns_are_those_of_re2() {
    untyped(
        &Json::Null,
        &[
            ("','.matches('^[+--]$') && '.'.matches('^[--9]$') && '^'.matches('^[]-a]$')", "true"),
            (
                r"'a-.'.matches(r'^[\w-.]+$') && 'b-'.matches(r'^[\x61-\x63-]+$') && '-'.matches(r'[\pL-z]')",
                "true",
            ),
            (r"'a'.matches(r'^\p{^Greek}$') && 'a1'.matches('^(?P<x>[[:alpha:]])(?i:[^]a])$')", "true"),
            ("'a'.matches('[a' + '')", "!invalid regular expression"),
            ("'aaaa'.padEnd(5000, 'a').matches('^(((((a?)?)?)?)?){1000}b')", "!out of gas"),
        ],
    );
}

#[test]
fn a_stored_key_equals_the_integer_that_it_was() {
    let state = json!({ "taken": { "7": "anna", "10": "ben", "007": "cleo" } });
    untyped(
        &state,
        &[
            ("7 in state.taken.keys() && '7' in state.taken.keys() && !(8 in state.taken.keys())", "true"),
            ("state.taken.map(seat, seat + seat)", "!may be a sum"),
            ("state.taken.filter(seat, seat == 7)", r#"["7"]"#),
            ("state.taken.merge({8: 'dora'}).exists(seat, seat == 8)", "true"),
        ],
    );
}

#[test]
fn a_decimal_is_formatted_with_its_own_digits() {
    untyped(
        &json!({}),
        &[
            ("'%.20e'.format([decimal('0.1')])", r#""1.00000000000000000000e-01""#),
            ("'%.1e'.format([decimal('-99.5')])", r#""-1.0e+02""#),
            ("'%.0e'.format([1250])", r#""1e+03""#),
        ],
    );
}
