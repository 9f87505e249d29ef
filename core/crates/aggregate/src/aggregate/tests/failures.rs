//! Tests of commands whose programs fail.

use super::script::{only, response_to};
use super::{Command, EventLog, Outcome, Output, Reply, Style, command, commanded, harness};
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_manifest::program::contract::{CommandRefused, Refusal};
use serde_json::{Value, json};

fn odd(name: &str, payload: Value) -> Command {
    command("odd", "o", name, "c-1", payload)
}

/// The reply to a command that stores nothing.
fn reply_to(command: Command) -> Reply {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let load = only(harness.turn([commanded(1, command)]));
    let tail = response_to(&mut log, &load);

    let output = only(harness.turn([tail]));
    let Output::Reply { reply, .. } = output else { panic!("{output:?}") };
    reply
}

#[test]
fn a_failed_program_names_the_fields_of_the_payload_that_it_reads() {
    for (name, payload, expected) in [
        ("fail", json!({}), "payload.missing: it is missing"),
        ("pass", json!({}), "payload.n: it is missing"),
        ("pass", json!({ "n": null }), "payload.n: it is null"),
        ("pass", json!({ "n": "one", "other": 1 }), "payload.n: the program that failed reads it"),
        ("spoil", json!({}), ""),
    ] {
        let reply = reply_to(odd(name, payload));
        let Reply::Invalid(failure) = &reply else { panic!("{reply:?}") };

        let errors: Vec<String> =
            failure.errors.iter().map(|error| format!("{}: {}", error.field, error.message)).collect();
        assert_eq!(failure.code, "program_failed");
        assert_eq!(errors.concat(), expected, "{name}");
    }
}

#[test]
pub(super) fn a_failed_command_of_a_saga_is_no_refusal() {
    let of_saga = |name| reply_to(Command { record_refusal: true, ..odd(name, json!({})) });
    let invalid = |code: &str| Reply::Invalid(Refusal::new(code, ""));

    for reply in [of_saga("fail"), of_saga("spoil"), invalid("invalid_payload"), invalid("unknown_command")] {
        let outcome = reply.outcome(injected_faults());
        assert!(matches!(outcome, Outcome::Refused(CommandRefused::Failed(_))), "INV-AGG-11: {outcome:?}");
    }

    let erased = invalid("tenant_erased").outcome(injected_faults());
    assert!(matches!(erased, Outcome::Refused(CommandRefused::Refusal(_))), "{erased:?}");
}
