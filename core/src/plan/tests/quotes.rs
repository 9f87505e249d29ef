//! No plan and no version quotes a stored value.

use super::*;
use crate::plan::title_without_values;

const UNTYPED: (&str, &str) =
    (r#"payload: { due: "= timestamp('2026-01-01T00:00:00Z')" }"#, "payload: = command.payload");
const FUNDED: &str = "funded: { set: { open: true } }";
const VIEW: &str = "job.released: { view_id: event.aggregate_id, project: { view: { sum: 0 } } }";

#[test]
fn a_finding_has_the_cause_and_the_sequence_but_no_value() {
    let active = app_with(&[UNTYPED, (FUNDED, "funded: { state: = event.payload }")]);
    let payload = json!({ "phone": "zq@example.org", "cents": 7777, "anna@zq`: org": 7777 });

    for (change, cause) in [
        (
            (FUNDED, "funded: { upcast: { payload: { n: = int(event.payload.phone) } } }"),
            "(hidden string, 14 bytes)",
        ),
        (
            (
                FUNDED,
                "funded: { set: { n: = 1 / (event.payload.cents - event.payload.cents) + event.payload.cents } }",
            ),
            "division",
        ),
        (
            (FUNDED, "funded: { state: '= event.payload.transformMap(key, value, 0)' }"),
            "another `state.(hidden)`",
        ),
        ((VIEW, "job.funded: { view_id: event.payload.cents, project: { view: {} } }"), "(hidden number)"),
        (
            (
                VIEW,
                "job.funded: { view_id: event.aggregate_id, project: { view: = event.payload.cents.size() } }",
            ),
            "`size`",
        ),
        ((UNTYPED.1, "payload: { phone: a, cents: 1, open: true }"), "but they have `(hidden)`"),
    ] {
        let reads = ("job.funded: { state: {} }", "job.funded: { state: { open: = event.payload.?open } }");
        let plan = plan_for(&active, &app_with(&[UNTYPED, reads, change]), &OpenWork::default(), &payload);

        let errors = messages(&plan, Severity::Error);
        assert!(errors.contains(cause) && errors.contains("at sequence 1"), "{errors}");
        for secret in ["zq", "7777", "acme", "j-1"] {
            assert!(!format!("{plan:?}").contains(secret), "{plan:?}");
        }
    }
}

#[test]
fn the_titles_of_earlier_releases_lose_their_values() {
    for (stored, expected) in [
        (
            r#"stored `a.b` events: the upcast fails: "zq" is no integer"#,
            "stored `a.b` events: the upcast fails",
        ),
        (
            "the programs read `payload.a`, but they have `z`q`",
            "the programs read `payload.a`, but they have `(hidden)`",
        ),
        ("would give another `state.zq.open`", "would give another `state.(hidden)`"),
        ("would give another `state.open`", "would give another `state.open`"),
    ] {
        for title in [stored, expected] {
            assert_eq!(title_without_values(title, &app_with(&[]).stored()), expected);
        }
    }
}
