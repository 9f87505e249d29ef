//! A date is the start of its day in UTC, whatever its field has: a schema, an index, or neither.

use super::node::{Node, view};
use crate::query::{Change, QueryError, Totals};
use cloudlysis_machine::Wall;
use cloudlysis_machine::calendar::Zones;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

const SCHEMA: &str =
    "schemas: { row: { type: object, properties: { day: { type: string, format: date } } } }";
/// 2027-02-26T00:00:00Z.
const FIRST_HOUR: i64 = 501_000;
const DAYS: i64 = 6;

/// An operator, and its model.
type Operator = (&'static str, fn(&i64, &i64) -> bool);
const OPERATORS: [Operator; 6] =
    [("<", i64::lt), ("<=", i64::le), (">", i64::gt), (">=", i64::ge), ("==", i64::eq), ("!=", i64::ne)];

/// An hour after the first one, as a time with this offset.
fn time(hour: i64, offset: i64) -> String {
    let local = Wall::from_ms((FIRST_HOUR + hour + offset).unsigned_abs() * 3_600_000).rfc3339();
    if offset == 0 { local } else { local.replace(".000Z", &format!("{offset:+03}:00")) }
}

fn date(day: i64) -> String {
    time(24 * day, 0)[..10].to_owned()
}

/// The id of a row is the number of its day.
fn node_with_days(lines: &str) -> Node {
    let mut node = Node::new(view(lines, "{ view: = event.payload }"));
    for day in 0..DAYS {
        node.add(&day.to_string(), json!({ "day": date(day), "days": [date(day)], "at": time(48, 2) }));
    }
    node.settle();
    node
}

fn days_where(test: impl Fn(i64) -> bool) -> Vec<String> {
    (0..DAYS).filter(|day| test(24 * day)).map(|day| day.to_string()).collect()
}

/// An hour at midnight or beside it, and an offset.
fn bound() -> impl Strategy<Value = (i64, i64)> {
    let hour = (1..DAYS, select(&[0, 0, -1, 1, 12][..])).prop_map(|(day, hour)| 24 * day + hour);
    (hour, select(&[0, 0, -12, -1, 1, 14][..]))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_date_is_compared_with_a_time_by_value(
        schema in select(&["", SCHEMA][..]),
        index in select(&["", "by_day: [day]", "by_day: [-day]"][..]),
        filters in prop::collection::vec([(select(&OPERATORS[..]), bound()), (select(&OPERATORS[..]), bound())], 12),
    ) {
        let node = node_with_days(&format!("{schema}\nindexes: {{ {index} }}"));

        for parts in filters {
            let texts = parts.map(|((sign, _), (hour, offset))| format!("day {sign} '{}'", time(hour, offset)));
            for count in [1, 2] {
                let filter = texts[..count].join(" && ");
                let expected = days_where(|start| parts[..count].iter().all(|((_, holds), (hour, _))| holds(&start, hour)));
                prop_assert_eq!(node.ids(&filter, "day", 2), Ok(expected.clone()), "{}", filter);

                let totals = Totals::parse(["", "count()", "", ""], &Zones::default()).expect("valid").expect("totals");
                let groups = node.search(&filter, "", |search| search.totals(&totals, 1)).expect("groups");
                prop_assert_eq!(&groups.first[0]["totals"]["count()"], expected.len(), "{}", filter);

                // A live query gets a new row if it matches.
                let is_sent = |day: i64| node.search(&filter, "", |search| {
                    let change = search.change(&day.to_string().parse().expect("an id"), &[None], search.now);
                    matches!(change, Ok(Some(Change::Upsert(_))))
                });
                prop_assert_eq!(days_where(|start| is_sent(start / 24)), expected, "{}", filter);
            }
        }
    }
}

#[test]
fn every_form_of_a_comparison_finds_the_date() {
    let midnight = time(48, -5);
    for lines in ["", "indexes: { by_day: [day] }"] {
        let node = node_with_days(lines);
        for filter in [
            format!("day in ['{midnight}', '{}']", time(73, 0)),
            format!("'{midnight}' in days"),
            format!("timestamp(day) == '{midnight}'"),
            format!("day >= '{0}T00:00' && day <= '{0}T00:00'", date(2)),
            "day == at".to_owned(),
            "at <= day && at >= day".to_owned(),
        ] {
            assert_eq!(node.ids(&filter, "", 9), Ok(vec!["2".to_owned()]), "{filter} {lines}");
        }
    }
}

#[test]
fn a_time_of_the_platform_equals_the_date_that_begins_with_it() {
    let mut node = Node::new(view("indexes: { by_at: [at] }", "{ view: { at: = event.timestamp } }"));
    node.harness.now.wall = Wall::of_rfc3339(&time(0, 0)).expect("a time");
    node.add("a", json!({}));
    node.settle();

    for (filter, count) in [("at == 'D'", 1), ("at in ['D']", 1), ("at <= 'D'", 1), ("at > 'D'", 0)] {
        let ids = node.ids(&filter.replace('D', &date(0)), "", 9).expect(filter);
        assert_eq!(ids.len(), count, "{filter}");
    }
}

#[test]
fn an_untyped_time_beside_a_date_is_not_guessed() {
    for lines in ["", "indexes: { by_day: [day] }"] {
        let mut node = node_with_days(lines);
        node.add("midnight", json!({ "day": time(24, 0) }));
        node.add("evening", json!({ "day": time(95, 2) }));
        node.settle();

        let filter = format!("day <= '{}'", date(1));
        assert!(
            matches!(node.ids(&filter, "", 9), Err(QueryError::Invalid { argument: "filter", .. })),
            "{lines}"
        );
        assert!(
            matches!(node.ids("", "day", 9), Err(QueryError::Invalid { argument: "sort", .. })),
            "{lines}"
        );

        let filter = format!("day == '{}'", time(24, 0));
        assert_eq!(node.ids(&filter, "id", 9).expect("one reading"), ["1", "midnight"]);
    }
}
