//! What operators are told about calls that wait.

use super::upstreams::{BY_EXPRESSION, harness_with, hook};
use super::{answer, ledger_row, only};

#[test]
fn a_held_call_names_its_upstream() {
    let mut harness = harness_with(BY_EXPRESSION);
    let call = only(harness.turn([hook("broken", "w-1")]));
    harness.turn([answer(&call, 500)]);
    harness.turn([hook("broken", "w-2"), hook("healthy", "w-3")]);

    let held = harness.machine().0.held_calls();
    let upstream_of = |id: &str| held.iter().find(|((_, held), _)| held.as_str() == id).map(|(_, name)| name);
    assert!(upstream_of("w-2").is_some_and(|name| name.contains("broken")), "{held:?}");
    assert_eq!(upstream_of("w-3"), None);
}

#[test]
fn a_call_waits_for_credentials_only_after_401_and_407() {
    for (status, is_unauthorized) in [(401, true), (407, true), (403, false), (500, false), (200, false)] {
        let mut harness = harness_with(BY_EXPRESSION);
        let call = only(harness.turn([hook("host", "w-1")]));
        harness.turn([answer(&call, status)]);

        let row = ledger_row(&harness, "w-1").expect("a row");
        assert_eq!(row.is_unauthorized(), is_unauthorized, "{status}");
    }
}
