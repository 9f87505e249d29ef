//! Compares what a test expects with what came.
//!
//! - Objects are compared by the fields that are written. A field that does not exist counts as `null`.
//! - Lists must have the same length and order. If they have not, only the items without a partner are reported.
//! - Numbers are compared by their value: `3` is `3.0`. So are timestamps: `…T10:00:00Z` is `…T10:00:00.000Z`.

use cloudlysis_core::source::yaml::{Node, Span, Yaml};
use cloudlysis_core::time::ns_since_1970;
use serde_json::{Number, Value};

/// The largest number of comparisons to find the partners of items.
const COMPARISONS_MAX: usize = 1_000_000;

/// A part that is not as expected.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Difference {
    /// Where the test says what it expects.
    pub(crate) span: Span,
    /// The part: `events[0].payload.cents`.
    pub(crate) path: String,
    /// `None` if the test does not expect it.
    pub(crate) expected: Option<Value>,
    /// `None` if it did not come.
    pub(crate) actual: Option<Value>,
}

/// All differences between a written value and the actual one. `path` names the value.
pub(crate) fn compare(expected: &Node, actual: &Value, path: &str) -> Vec<Difference> {
    let mut found = Vec::new();
    Comparison { path: path.to_owned(), found: &mut found }.value(expected, actual);
    found
}

/// Whether a value is as expected.
fn matches(expected: &Node, actual: &Value) -> bool {
    match (&expected.value, actual) {
        (Yaml::Map(fields), Value::Object(actual)) => {
            fields.iter().all(|(key, value)| matches(value, actual.get(&key.text).unwrap_or(&Value::Null)))
        }
        (Yaml::List(items), Value::Array(actual)) => {
            items.len() == actual.len()
                && items.iter().zip(actual).all(|(item, actual)| matches(item, actual))
        }
        (Yaml::Int(_) | Yaml::Float(_), Value::Number(actual)) => {
            matches!(expected.to_json(), Value::Number(expected) if is_same(&expected, actual))
        }
        (Yaml::Text(expected), Value::String(actual)) => expected == actual || is_same_time(expected, actual),
        (Yaml::Null | Yaml::Bool(_) | Yaml::Text(_), _) => expected.to_json() == *actual,
        (Yaml::Map(_) | Yaml::List(_) | Yaml::Int(_) | Yaml::Float(_), _) => false,
    }
}

/// Only times in UTC: a test may be about an offset.
fn is_same_time(one: &str, other: &str) -> bool {
    let time = |text: &str| ns_since_1970(text).filter(|_| text.ends_with('Z'));
    time(one).is_some_and(|one| time(other) == Some(one))
}

/// Whole numbers are compared exactly, because `f64` would round large ones.
fn is_same(one: &Number, other: &Number) -> bool {
    let whole = |number: &Number| {
        let whole = number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from));
        // Up to here, a decimal without a fraction is exact.
        let is_exact = |decimal: &f64| decimal.fract() == 0.0 && decimal.abs() < 9e15;
        whole.or_else(|| number.as_f64().filter(is_exact).map(|decimal| decimal as i128))
    };
    match (whole(one), whole(other)) {
        (Some(one), Some(other)) => one == other,
        (_, _) => one.as_f64() == other.as_f64(),
    }
}

struct Comparison<'f> {
    path: String,
    found: &'f mut Vec<Difference>,
}

impl Comparison<'_> {
    /// Compares a part of the value. `name` appends its name to the path.
    fn part(&mut self, expected: &Node, actual: &Value, name: impl FnOnce(&mut String)) {
        let parent = self.path.len();
        name(&mut self.path);
        self.value(expected, actual);
        self.path.truncate(parent);
    }

    /// Records the differences in a value. Objects and lists are searched for the parts that differ.
    fn value(&mut self, expected: &Node, actual: &Value) {
        if matches(expected, actual) {
            return;
        }
        match (&expected.value, actual) {
            (Yaml::Map(fields), Value::Object(actual)) => {
                for (key, value) in fields {
                    let actual = actual.get(&key.text).unwrap_or(&Value::Null);
                    self.part(value, actual, |path| {
                        path.push('.');
                        path.push_str(&key.text);
                    });
                }
            }
            (Yaml::List(items), Value::Array(actual)) => self.list(expected, items, actual),
            (_, _) => self.add(expected.span, Some(&expected.to_json()), Some(actual)),
        }
    }

    fn add(&mut self, span: Span, expected: Option<&Value>, actual: Option<&Value>) {
        self.found.push(Difference {
            span,
            path: self.path.clone(),
            expected: expected.cloned(),
            actual: actual.cloned(),
        });
    }

    /// Reports the item at this position of a list as missing or as surplus.
    fn add_item(&mut self, at: usize, span: Span, expected: Option<&Value>, actual: Option<&Value>) {
        let parent = self.path.len();
        self.path.push_str(&format!("[{at}]"));
        self.add(span, expected, actual);
        self.path.truncate(parent);
    }

    /// Reports the items without a partner. Between two items that match, as many missing as surplus items are compared
    /// one by one.
    fn list(&mut self, list: &Node, items: &[Node], actual: &[Value]) {
        let mut from = 0;
        let mut actual_from = 0;

        // A pair behind both lists makes the loop handle the items after the last partners.
        let ends = [(items.len(), actual.len())];
        for (to, actual_to) in partners(items, actual).into_iter().chain(ends) {
            let missing = &items[from..to];
            let surplus = &actual[actual_from..actual_to];
            if missing.len() == surplus.len() {
                for (at, (item, actual)) in missing.iter().zip(surplus).enumerate() {
                    self.part(item, actual, |path| path.push_str(&format!("[{}]", actual_from + at)));
                }
            } else {
                for (at, item) in missing.iter().enumerate() {
                    self.add_item(from + at, item.span, Some(&item.to_json()), None);
                }
                for (at, actual) in surplus.iter().enumerate() {
                    self.add_item(actual_from + at, list.span, None, Some(actual));
                }
            }

            from = to + 1;
            actual_from = actual_to + 1;
        }
    }
}

/// The positions of items that match, in order: the longest common subsequence.
fn partners(items: &[Node], actual: &[Value]) -> Vec<(usize, usize)> {
    let same = |(item, actual): &(&Node, &Value)| matches(item, actual);
    let prefix = items.iter().zip(actual).take_while(same).count();
    let suffix = items[prefix..].iter().rev().zip(actual[prefix..].iter().rev()).take_while(same).count();
    let items_end = items.len() - suffix;
    let actual_end = actual.len() - suffix;

    let mut found: Vec<_> = (0..prefix).map(|at| (at, at)).collect();
    let middle = &items[prefix..items_end];
    let actual_middle = &actual[prefix..actual_end];

    // Parts of equal length need no partners: they are compared item by item.
    if middle.len() != actual_middle.len() && middle.len() * actual_middle.len() <= COMPARISONS_MAX {
        let common = common_subsequence(middle, actual_middle);
        found.extend(common.into_iter().map(|(at, actual_at)| (prefix + at, prefix + actual_at)));
    }
    found.extend((0..suffix).map(|at| (items_end + at, actual_end + at)));
    found
}

/// Compares each item with each actual one.
fn common_subsequence(items: &[Node], actual: &[Value]) -> Vec<(usize, usize)> {
    let rows = items.len();
    let columns = actual.len();

    // `lengths[row][column]` is the length of the result for `items[row..]` and `actual[column..]`.
    let mut lengths = vec![vec![0_usize; columns + 1]; rows + 1];
    let mut is_match = vec![vec![false; columns]; rows];
    for row in (0..rows).rev() {
        for column in (0..columns).rev() {
            is_match[row][column] = matches(&items[row], &actual[column]);
            lengths[row][column] = if is_match[row][column] {
                lengths[row + 1][column + 1] + 1
            } else {
                lengths[row + 1][column].max(lengths[row][column + 1])
            };
        }
    }

    let mut found = Vec::new();
    let mut row = 0;
    let mut column = 0;
    while row < rows && column < columns {
        if is_match[row][column] {
            found.push((row, column));
            row += 1;
            column += 1;
        } else if lengths[row + 1][column] >= lengths[row][column + 1] {
            row += 1;
        } else {
            column += 1;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flow;
    use cloudlysis_core::source::yaml;
    use serde_json::json;

    /// The differences as `path: expected -> actual`, with `nothing` for a missing side.
    fn differences(expected: &str, actual: &Value) -> Vec<String> {
        let node = yaml::parse("f", expected).expect(expected);
        let side = |side: Option<Value>| side.map_or("nothing".to_owned(), |value| flow::line(&value));
        let line =
            |found: Difference| format!("{}: {} -> {}", found.path, side(found.expected), side(found.actual));
        compare(&node, actual, "it").into_iter().map(line).collect()
    }

    #[test]
    fn only_written_fields_are_compared() {
        let actual = json!({ "a": 1, "b": { "c": 3.0, "d": "x" }, "e": [1, 2] });
        for same in ["{}", "{ a: 1.0 }", "{ b: { c: 3 } }", "{ e: [1, 2], f: null }", "{ b: { e: ~ } }"] {
            assert_eq!(differences(same, &actual), [""; 0], "{same}");
        }
        assert_eq!(
            differences("{ a: '1', b: { c: 4, d: x, e: z }, e: { f: 1 } }", &actual),
            ["it.a: \"1\" -> 1", "it.b.c: 4 -> 3.0", "it.b.e: z -> null", "it.e: { f: 1 } -> [1, 2]"]
        );
    }

    #[test]
    fn items_without_a_partner_are_reported() {
        let actual = json!([{ "a": 1 }, { "a": 2 }, { "a": 3 }]);
        let same = "[{ a: 1 }, { a: 2 }, { a: 3 }]";
        assert_eq!(differences(same, &actual), [""; 0]);
        assert_eq!(differences("[{ a: 1 }, { a: 3 }]", &actual), ["it[1]: nothing -> { a: 2 }"]);
        assert_eq!(
            differences("[{ a: 2 }]", &actual),
            ["it[0]: nothing -> { a: 1 }", "it[2]: nothing -> { a: 3 }"]
        );
        assert_eq!(differences("[{ a: 1 }, { a: 5 }, { a: 3 }]", &actual), ["it[1].a: 5 -> 2"]);
        assert_eq!(
            differences("[{ a: 1 }, { a: 2 }, { a: 0 }, { a: 3 }]", &actual),
            ["it[2]: { a: 0 } -> nothing"]
        );
        assert_eq!(differences("[]", &json!([1, 1])), ["it[0]: nothing -> 1", "it[1]: nothing -> 1"]);
        assert_eq!(differences("[2, 1]", &json!([1, 2, 1])), ["it[0]: nothing -> 1"]);
    }

    #[test]
    fn large_numbers_are_compared_exactly() {
        assert_eq!(differences("9007199254740993", &json!(9_007_199_254_740_992_u64)).len(), 1);
        assert_eq!(differences("18446744073709551615", &json!(u64::MAX)).len(), 0);
        assert_eq!(differences("0.1", &json!(0.1)).len(), 0);
    }

    #[test]
    fn a_difference_points_at_what_the_test_expects() {
        let text = "{ a: { b: 12 } }";
        let node = yaml::parse("f", text).expect(text);
        let found = compare(&node, &json!({ "a": { "b": 13 } }), "it");
        assert_eq!(&text[found[0].span.start..found[0].span.end], "12");
    }
}
