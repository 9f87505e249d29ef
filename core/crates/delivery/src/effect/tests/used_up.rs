//! Effects with `then: fail`: their saga gets a failure when the attempts or the time are used up.

use super::{
    Input, Output, assert_nothing_open, command, harness, no_response, not_sent, only, received, respond,
    results, returned,
};
use crate::effect::{NotSent, Obstacle};
use cloudlysis_machine::outcome::Outcome;
use serde_json::json;

#[test]
fn the_last_attempt_ends_in_a_failure_that_says_whether_it_is_in_doubt() {
    type Ending<'a> = &'a dyn Fn(&Output) -> Input;
    let endings: [(Ending<'_>, bool); 4] = [
        (&|call| not_sent(call, false), false),
        (&|call| respond(call, 429), false),
        (&|call| respond(call, 500), true),
        (&no_response, true),
    ];

    for (end, is_in_doubt) in endings {
        let mut harness = harness();
        let first = only(harness.turn([received(command("notify", "w-1"))]));
        harness.turn([end(&first)]);
        let second = only(harness.advance(100));
        harness.turn([not_sent(&second, false)]);

        let [(_, result)] = &results(&harness)[..] else { panic!("{:?}", results(&harness)) };
        let error = "the maximum number of attempts was made";
        assert_eq!(
            result["payload"],
            json!({ "error": error, "attempts": 2, "last_error": "not sent: no route" })
        );
        assert_eq!((&result["result_type"], result["in_doubt"] == true), (&json!("failed"), is_in_doubt));
        assert_nothing_open(&harness);
    }
}

#[test]
fn waiting_for_a_secret_uses_no_attempts_and_ends_with_the_time_limit() {
    let missing = || {
        Outcome::Refused(NotSent {
            detail: "no secret".into(),
            obstacle: Obstacle::Credentials { retry_after_ms: 0 },
        })
    };
    let mut harness = harness();
    let mut calls = harness.turn([received(command("notify", "w-1"))]);
    while let Some(call) = calls.pop() {
        harness.turn([returned(&call, missing())]);
        calls = harness.advance(100);
    }

    let [(_, result)] = &results(&harness)[..] else { panic!("{:?}", results(&harness)) };
    let expected =
        json!({ "error": "its time limit is over", "attempts": 0, "last_error": "not sent: no secret" });
    assert_eq!(result["payload"], expected);
}

#[test]
fn each_effect_fails_once_after_its_time_also_across_a_crash() {
    for crashes in [false, true] {
        let mut harness = harness();
        only(harness.turn((1..=9).map(|nth| received(command("notify", &format!("w-{nth}"))))));
        if crashes {
            harness.crash();
        }
        while let Some((at, _)) = harness.deadline() {
            harness.advance(at.ms_since(harness.now.mono));
        }

        let results = results(&harness);
        assert_eq!(results.len(), 9);
        assert!(results.iter().all(|(_, result)| result["result_type"] == "failed"));
        assert_eq!(results.iter().filter(|(_, result)| result["in_doubt"] == true).count(), 1);
        assert_nothing_open(&harness);
    }
}
