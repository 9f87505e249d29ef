//! The audit of effects that ended in every possible way.

use super::{
    Harness, Output, TestRunner, charge, harness, no_response, not_sent, receipt, received, respond,
};
use crate::effect::audit::{Counts, Verdict, audit};
use cloudlysis_machine::wire::id::TenantId;

fn call(harness: &mut Harness<TestRunner>, id: &str, at_most_once: bool) -> Output {
    let command = if at_most_once { receipt(id) } else { charge(id) };
    harness.turn([received(command)]).remove(0)
}

fn next_attempt(harness: &mut Harness<TestRunner>) -> Output {
    let (at, _) = harness.deadline().expect("a pause");
    harness.advance(at.ms_since(harness.now.mono)).remove(0)
}

#[test]
fn the_verdict_depends_on_how_the_effect_ended() {
    let mut harness = harness();
    let once = call(&mut harness, "a-once", false);
    harness.turn([respond(&once, 201)]);
    let refused = call(&mut harness, "b-refused", false);
    harness.turn([respond(&refused, 402)]);
    let first = call(&mut harness, "c-not-sent", false);
    harness.turn([not_sent(&first, false)]);
    let second = next_attempt(&mut harness);
    harness.turn([respond(&second, 201)]);
    let first = call(&mut harness, "d-twice", false);
    harness.turn([no_response(&first)]);
    let second = next_attempt(&mut harness);
    harness.turn([respond(&second, 201)]);
    let lost = call(&mut harness, "e-maybe", true);
    harness.turn([no_response(&lost)]);
    let forbidden = call(&mut harness, "f-forbidden", false);
    harness.turn([not_sent(&forbidden, true)]);
    let first = call(&mut harness, "g-refused-at-last", false);
    harness.turn([no_response(&first)]);
    let second = next_attempt(&mut harness);
    harness.turn([respond(&second, 402)]);
    call(&mut harness, "h-open", false);

    let page = audit(&harness.store, None, b"", 100).expect("reads");
    let counts: Vec<String> =
        page.counts.iter().map(|(effect, counts)| format!("{effect} {counts:?}")).collect();
    assert_eq!(
        counts,
        [
            "charge_card Counts { once: 2, maybe_twice: 1, refused: 2, maybe: 1, never: 0, by_hand: 0, open: 1 }",
            "send_receipt Counts { once: 0, maybe_twice: 0, refused: 0, maybe: 1, never: 0, by_hand: 0, open: 0 }",
        ]
    );
    let doubtful: Vec<_> = page
        .doubtful
        .iter()
        .map(|doubtful| (doubtful.command_id.as_str(), doubtful.verdict, doubtful.ambiguous))
        .collect();
    assert_eq!(
        doubtful,
        [
            ("d-twice", Verdict::MaybeTwice, 1),
            ("e-maybe", Verdict::Maybe, 1),
            ("g-refused-at-last", Verdict::Maybe, 1)
        ]
    );
    assert!(page.doubtful[1].reason.as_deref().is_some_and(|reason| reason.contains("at-most-once")));
    assert_eq!(page.next, None);

    let other = TenantId::parse("globex").expect("a tenant");
    assert!(audit(&harness.store, Some(&other), b"", 100).expect("reads").counts.is_empty());
    let (mut from, mut seen) = (Vec::new(), 0);
    loop {
        let page = audit(&harness.store, None, &from, 4).expect("reads");
        let sum =
            |counts: &Counts| counts.once + counts.maybe_twice + counts.refused + counts.maybe + counts.open;
        seen += page.counts.values().map(sum).sum::<u64>();
        let Some(next) = page.next else { break };
        from = next;
    }
    assert_eq!(seen, 8);
}
