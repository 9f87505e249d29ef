//! Random expressions over typed values, for two properties:
//!
//! - What the checker accepts never fails because of a type, and its value has the type that the checker has given.
//! - An expression gives the same value before and after its inputs were stored as JSON.
//!
//! The generator aims at a type, and sometimes takes an operand of another one. So the checker has something to refuse.

use super::*;
use crate::{Checker, Kind, Type, Value, Variables};
use proptest::prelude::*;
use proptest::test_runner::TestRng;

/// Expressions without variables, which give the fields of `state`.
const FIELDS: &str = "{
    'b': true, 'i': 7, 'j': -2, 'f': 2.5, 's': 'tea', 'r': '', 'd': decimal('9.50'), 'e': decimal('10'),
    't': timestamp('2026-03-28T23:30:00Z'), 'u': timestamp('2026-03-28T23:30:00.120Z'), 'p': duration('90m'),
    'q': duration('0.5s'), 'I': [3, 1, 2], 'D': [decimal('10.0'), decimal('9.75'), decimal('10')], 'S': ['b', 'a'],
    'T': [timestamp('2026-01-01T00:00:00.5Z'), timestamp('2026-01-01')], 'o': {'n': decimal('0.10'), 'm': decimal('2')}
}";

/// For each type, its forms. `$x` is an operand of the type with that letter; the first forms have none.
const GRAMMAR: [(char, &str); 11] = [
    (
        'b',
        "state.b ; has(state.o.n) ; $i < $f ; $d >= $d ; $d == $i ; $d != $f ; $t < $t ; $t == $t ; $p <= $p ; $s < $s ; \
           $d in $D ; $t in $T ; !$b ; $b && $b ; $b || $b ; $D.all(x, x > $d) ; $T.exists(k, x, x == $t && k > 0) ; \
           $s.contains($s) ; $D == $D ; sets.contains($D, $D) ; state.?d == $d ; $s.matches('^t')",
    ),
    (
        'i',
        "state.i ; state.j ; $i + $i ; $i * $i ; $i / $i ; $i % $i ; -$i ; size($D) ; size($s) ; int($d) ; int($t) ; \
           $I[$i] ; $I.sum() ; $t.getHours('Europe/Amsterdam') ; $p.getMinutes() ; $p.getDays() ; math.abs($i) ; $s.indexOf($s)",
    ),
    ('f', "state.f ; 0.1 ; $f + $i ; $f * $f ; double($d) ; math.floor($f) ; math.sqrt($d)"),
    (
        'd',
        "state.d ; state.e ; $d + $d ; $d - $i ; $i * $d ; $d / $d ; -$d ; $d.round(1) ; $f.round(2, 'floor') ; decimal($d) ; \
           $d.divide($d, 3) ; $D.max() ; $D[$i] ; $D.first().orValue($d) ; state.o.get($s, $d) ; math.abs($d) ; \
           math.greatest($d, $d) ; ($b ? $d : $d) ; cel.bind(x, $d, x + x) ; state.o.values().sum() + $d",
    ),
    (
        's',
        "state.s ; state.r ; $s + $s ; string($d) ; string($t) ; string($p) ; $t.date() ; $s.upper() ; $S.join($s) ; \
           '%s %.1f %s'.format([$t, $d, $D]) ; $d.formatted(2) ; $t.strftime('%F %T%.f')",
    ),
    (
        't',
        "state.t ; state.u ; $t + $p ; $p + $t ; $t - $p ; timestamp($t) ; $t.addDays($i, 'Europe/Amsterdam') ; $T.min() ; \
           $t.startOfWeek() ; $T[$i]",
    ),
    ('p', "state.p ; state.q ; $t - $t ; $p + $p ; $p * $i ; -$p ; duration($p)"),
    ('I', "state.I ; [1] ; $I + $I ; $I.filter(x, x > $i) ; $D.map(x, int(x)) ; $I.sort()"),
    (
        'D',
        "state.D ; state.o.values() ; [$d, $d] ; $D + $D ; $D.sort() ; $D.distinct() ; $D.map(x, x * $i) ; \
           $D.sortBy(x, -x) ; $D.reverse() ; state.o.transformList(k, v, v + $d)",
    ),
    ('S', "state.S ; ['x'] ; $s.split($s) ; $D.map(x, string(x)) ; $S.sort()"),
    ('T', "state.T ; [state.u] ; $T.sort() ; $T + [$t] ; $T.distinct() ; $T.map(x, x + $p)"),
];

fn generate(wanted: char, depth: u32, rng: &mut TestRng) -> String {
    let is_wrong = rng.random_ratio(1, 12);
    let other = GRAMMAR[rng.random_range(0..GRAMMAR.len())];
    let (_, forms) = GRAMMAR.into_iter().find(|(letter, _)| *letter == wanted && !is_wrong).unwrap_or(other);

    let forms: Vec<&str> =
        forms.split(';').map(str::trim).filter(|form| depth > 0 || !form.contains('$')).collect();
    let mut parts = forms[rng.random_range(0..forms.len())].split('$');
    let mut source = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (letter, rest) = part.split_at(1);
        source += &format!("({}){rest}", generate(letter.parse().expect("a letter"), depth - 1, rng));
    }
    source
}

/// The type of an expression, if the checker accepts it.
fn accepted(source: &str, state: &Type) -> Option<Type> {
    let root = parse(source, &["state"], &Definitions::default()).expect(source).root;
    let variables = Variables::from([("state".to_owned(), state.clone())]);
    let zones = Zones::default();

    let mut checker = Checker::new(&variables, &zones);
    let found = checker.check(&root);
    checker.findings.is_empty().then_some(found)
}

/// The kind of the result, with `state` as the computed values of [`FIELDS`].
fn kind_of(source: &str) -> Outcome<Kind> {
    let root = parse(source, &[], &Definitions::default()).expect(source).root;
    let (shapes, zones) = (Shapes::new(), Zones::default());
    Evaluator::new(&[], &shapes, &zones, Meter::new(GAS)).eval(&root).map(|value: Value<'_>| value.kind())
}

/// The span of a node lacks the brackets around its first and its last operand.
fn balanced(part: &str) -> String {
    let mut open = 0_usize;
    let mut unopened = 0;
    for bracket in part.matches(['(', ')']) {
        match (bracket, open) {
            ("(", _) => open += 1,
            (_, 0) => unopened += 1,
            _ => open -= 1,
        }
    }
    ["(".repeat(unopened), part.to_owned(), ")".repeat(open)].concat()
}

/// Whether each part of an expression has one type. With several, the checker accepts a part that works for any of them.
fn has_no_union(node: &crate::Node, source: &str, state: &Type) -> bool {
    fn is_single(of: &Type) -> bool {
        of.kinds().count() == 1 && !of.is_dynamic() && of.as_list().is_none_or(is_single)
    }

    // A part that reads the variable of a loop cannot be checked alone.
    let part = &balanced(&source[node.span.clone()]);
    let alone = parse(part, &["state"], &Definitions::default()).ok().and_then(|_| accepted(part, state));
    alone.is_none_or(|of| is_single(&of))
        && node.children().into_iter().all(|child| has_no_union(child, source, state))
}

fn check_expression(source: &str) -> Result<bool, TestCaseError> {
    let computed_type = accepted(FIELDS, &Type::never()).expect("valid fields");
    let Some(found) = accepted(source, &computed_type) else { return Ok(false) };

    let computed_source = format!("cel.bind(state, {FIELDS}, {source})");
    let computed = eval(&computed_source, &Json::Null);
    let root = parse(source, &["state"], &Definitions::default()).expect(source).root;
    if let Err(Fault::Type(message)) = &computed {
        // Any string may spell a number or a time, so the checker lets it be compared with one.
        let is_about_content = message.to_string().contains("the string \"");
        prop_assert!(is_about_content || !has_no_union(&root, source, &computed_type), "{source}: {message}");
        return Ok(false);
    }
    if let Ok(kind) = kind_of(&computed_source) {
        prop_assert!(found.has(kind) || found.is_dynamic(), "{source} is {kind:?}, not {found}");
    }

    let stored_type = computed_type.stored();
    let state = eval(FIELDS, &Json::Null).expect("JSON");
    let (stored, _) = run(source, &Definitions::default(), (&state, &stored_type.shape()), GAS);
    if computed.is_ok() {
        prop_assert_eq!(&stored, &computed, "{}", source);
    }
    Ok(computed.is_ok())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn an_accepted_expression_has_no_type_error_and_the_same_value_after_storing(
        sources in Just(()).prop_perturb(|(), mut rng| GRAMMAR.map(|(letter, _)| [2, 3, 3].map(|depth| generate(letter, depth, &mut rng))))
    ) {
        let mut with_value = 0;
        for source in sources.as_flattened() {
            with_value += usize::from(check_expression(source)?);
        }
        prop_assert!(with_value >= 5, "most expressions must have a value, or the test shows little");
    }
}
