//! Responses whose body is lost, because it is too large or is not text. The body is then `null`, and `event.body_lost` is true.
//!
//! A lost body must not look like an empty one. So a program that reads the body fails, unless it asks whether the body is
//! lost. It asks if it reads `event.body_lost`, or compares the body with `null`. Each case is judged with the conditions up to
//! its own, because a later case cannot stop it.
//!
//! An event has the field only if it is true, so that other events stay as they are stored.

use super::{Inputs, Message, Program, ProgramError, Reads};
use serde_json::Value;

/// The field of the event.
pub const FIELD: &str = "body_lost";

/// The body of a success.
const PAYLOAD: &[&str] = &["event", "payload"];
/// The body of a failure, or of a success with `response_headers`.
const BODY: &[&str] = &["event", "payload", "body"];

/// Whether the payload of an outcome still lacks its body. An operator may have added one to a dead letter.
#[must_use]
pub fn is_missing_in(payload: &Value) -> bool {
    payload.get("body").unwrap_or(payload).is_null()
}

/// Marks the event of an outcome. The payload of a failure gets the field too, because a program may copy it without asking.
pub fn mark(event: &mut Value) {
    event[FIELD] = true.into();
    if event["name"] == "failed" && event["payload"].is_object() {
        event["payload"][FIELD] = true.into();
    }
}

pub(super) fn event_in<'v>(inputs: &Inputs<'v>) -> Option<&'v Value> {
    inputs.iter().find_map(|(name, event)| (*name == "event").then_some(*event))
}

pub(super) fn is_lost(event: &Value) -> bool {
    event[FIELD] == true
}

/// Refuses to run a program that would decide on a lost body.
pub(super) fn check(program: &dyn Program, inputs: &Inputs<'_>) -> Result<(), ProgramError> {
    if event_in(inputs).is_none_or(|event| !is_lost(event) || program.accepts_lost_body(event)) {
        return Ok(());
    }
    Err(error())
}

pub(super) fn error() -> ProgramError {
    let detail = "the body of the response is lost, because it is too large or is not text: \
                  add a first case with `when: event.body_lost`";
    ProgramError::evaluation(Message::plain(detail))
}

impl Reads {
    pub(super) fn asks_for_lost_body(&self) -> bool {
        self.names(&["event", FIELD])
    }

    pub(super) fn accepts_lost_body(&self, event: &Value) -> bool {
        let body = if event["payload"].is_null() { PAYLOAD } else { BODY };

        // The status of a failure says what has happened, so a program may keep the whole payload.
        let reads_body = if event["name"] == "failed" {
            self.names(body) || self.calculates_with(body)
        } else {
            self.touches(body)
        };
        !reads_body || self.asks_for_lost_body() || self.compares_with_null(body)
    }
}

#[cfg(test)]
mod tests {
    use crate::manifest::{Trigger, WorkOutcome};
    use crate::program::{Gas, contract};
    use crate::shop::shop_with;
    use serde_json::{Value, json};

    /// The state that a program for `ask.OUTCOME` gives, or `None` if it fails.
    fn state_after(program: &str, outcome: WorkOutcome, payload: &Value, is_lost: bool) -> Option<Value> {
        let saga = format!(
            "saga: asks\ncorrelate: {{ order.order_placed: event.aggregate_id }}\nstarts_on: [order.order_placed]\n\
             on_event:\n  order.order_placed: {{ work: [{{ name: ask, effect: {{ name: ask }} }}] }}\n  ask.{}: {program}",
            outcome.as_str()
        );
        let app = shop_with(&[("sagas/asks.yaml", &saga), ("effects/ask.yaml", "effect: ask\nbuiltin: {}")]);
        let trigger = Trigger::Work { work: "ask".parse().expect("a name"), outcome };
        let program = &app.sagas[&"asks".parse().expect("a name")].on_event[&trigger];

        let mut event = json!({ "name": outcome.as_str(), "payload": payload });
        if is_lost {
            super::mark(&mut event);
        }
        contract::react(program, &Value::Null, &event, &mut Gas::new(1_000))
            .ok()
            .map(|reaction| reaction.state)
    }

    #[test]
    fn a_program_gets_a_lost_body_only_if_it_ignores_it_or_asks() {
        use WorkOutcome::{Failed, Succeeded};
        let failure = json!({ "status": 422, "body": null });
        let with_headers = json!({ "headers": {}, "body": null });

        for (expression, outcome, payload, is_accepted) in [
            ("size(event.payload.?hits.orValue([]))", Succeeded, &Value::Null, false),
            ("event.payload", Succeeded, &Value::Null, false),
            ("event.name", Succeeded, &Value::Null, true),
            ("event.payload == null ? 0 : event.payload.id", Succeeded, &Value::Null, true),
            ("event.body_lost ? 0 : event.payload.id", Succeeded, &Value::Null, true),
            ("event.payload.headers", Succeeded, &with_headers, true),
            ("event.payload.?body.?id.orValue(0)", Succeeded, &with_headers, false),
            ("event.payload == null ? 0 : event.payload.body", Succeeded, &with_headers, false),
            ("event.payload", Failed, &failure, true),
            ("event.payload.status == 422", Failed, &failure, true),
            ("event.payload.?body.?code.orValue(0)", Failed, &failure, false),
            ("event.payload.body != null", Failed, &failure, true),
        ] {
            let program = format!("{{ state: {{ value: \"= {expression}\" }} }}");
            assert_eq!(state_after(&program, outcome, payload, true).is_some(), is_accepted, "{expression}");
            assert!(is_accepted || state_after(&program, outcome, payload, false).is_some(), "{expression}");
        }
    }

    #[test]
    fn a_case_that_asks_protects_only_the_later_ones() {
        let asks = "{ when: event.body_lost, state: { is_clean: false } }";
        let reads = "{ when: '!has(event.payload.hits)', state: { is_clean: true } }";
        let state = |cases: String| state_after(&cases, WorkOutcome::Succeeded, &Value::Null, true);

        assert_eq!(state(format!("[{asks}, {reads}]")), Some(json!({ "is_clean": false })));
        assert_eq!(state(format!("[{reads}, {asks}]")), None);
    }

    #[test]
    fn a_copy_of_a_failure_says_that_its_body_is_lost() {
        let failure = json!({ "status": 422, "body": null });
        let state = state_after("{ state: = event.payload }", WorkOutcome::Failed, &failure, true);
        assert_eq!(state, Some(json!({ "status": 422, "body": null, "body_lost": true })));
    }

    #[test]
    fn the_flag_is_false_for_a_whole_body() {
        let state =
            state_after("{ state: { lost: = event.body_lost } }", WorkOutcome::Succeeded, &json!(1), false);
        assert_eq!(state, Some(json!({ "lost": false })));
    }
}
