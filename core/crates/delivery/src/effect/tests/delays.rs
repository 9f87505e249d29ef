//! What operators are told about calls that wait.

use super::upstreams::{BY_EXPRESSION, harness_with, hook};
use super::{ledger_row, only, respond};
use crate::effect::{CallDelay, Output};

#[test]
fn a_held_call_names_its_upstream_and_how_that_fails() {
    let mut harness = harness_with(BY_EXPRESSION);
    let call = only(harness.turn([hook("broken", "w-1")]));
    let Output::Execute { tenant: call_tenant, .. } = call.clone();
    let failed_at = harness.now.wall;
    harness.turn([respond(&call, 500)]);
    harness.turn([hook("broken", "w-2"), hook("healthy", "w-3")]);

    let delays = harness.machine().0.delays(harness.now);
    let delay_of = |id: &str| {
        let effect = ledger_row(&harness, id).expect("a row").effect;
        delays.of(&call_tenant, &id.parse().expect("an id"), &effect).cloned()
    };

    let Some(CallDelay::Circuit(circuit)) = delay_of("w-2") else { panic!("{delays:?}") };
    assert!(circuit.upstream.contains("broken"), "{circuit:?}");
    assert_eq!((&*circuit.error, circuit.since), ("status 500", failed_at));
    assert!(circuit.next_call_at > Some(harness.now.wall), "{circuit:?}");
    assert_eq!(delay_of("w-3"), None);
}

#[test]
fn a_call_waits_for_credentials_only_after_401_and_407() {
    for (status, is_unauthorized) in [(401, true), (407, true), (403, false), (500, false), (200, false)] {
        let mut harness = harness_with(BY_EXPRESSION);
        let call = only(harness.turn([hook("host", "w-1")]));
        harness.turn([respond(&call, status)]);

        let row = ledger_row(&harness, "w-1").expect("a row");
        assert_eq!(row.is_unauthorized(), is_unauthorized, "{status}");
    }
}
