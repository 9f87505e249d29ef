//! Tests of commands whose programs fail.

use super::script::{answer_to, only};
use super::{Command, EventLog, Output, Reply, Style, command, commanded, harness};
use serde_json::{Value, json};

fn odd(name: &str, payload: Value) -> Command {
    command("odd", "o", name, "c-1", payload)
}

/// The reply to a command that stores nothing.
fn reply_to(command: Command) -> Reply {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let load = only(harness.turn([commanded(1, command)]));
    let tail = answer_to(&mut log, &load);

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
