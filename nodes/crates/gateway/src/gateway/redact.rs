//! Removes error texts from the responses of nodes. The error of a program may quote any value that the program read, also
//! one that the caller must not see.
//!
//! | answer | the caller gets | the text is |
//! |---|---|---|
//! | a command failed, or its aggregate cannot be read | the code, fields of its payload, the request id | in the log |
//! | a list of dead letters, without the right `dlq.show` | the kind of each cause | in the log of the node, and in `dlq show` |
//! | the causes for which sagas wait, without the right `saga.show` | all but their errors | in `saga why` |
//!
//! Not here: refusals. The manifest says what their messages contain.

use bytes::Bytes;
use cloudlysis_core::access::AdminVerb;
use cloudlysis_core::program::contract::PROGRAM_FAILED;
use cloudlysis_proto::admin::{GroupDeadLettersResponse, ListDeadLettersResponse};
use cloudlysis_proto::command::submit_response::Outcome;
use prost::{DecodeError, Message};
use serde_json::Value;
use std::mem;

const SEE_LOG: &str = "the log of the gateway has the reason under the request id";
const HIDDEN: &str = "the details need the right `dlq.show`";

/// Replaces the error text in the outcome of a command, and returns it.
pub(super) fn command(outcome: &mut Outcome, request_id: &str) -> Option<String> {
    match outcome {
        // Earlier releases recorded such an error as a refusal.
        Outcome::Invalid(why) | Outcome::Refused(why) if why.code == PROGRAM_FAILED => {
            let text = format!("a program failed, and nothing was stored; {SEE_LOG} {request_id}");
            Some(mem::replace(&mut why.message, text))
        }
        Outcome::Unreadable(unreadable) => {
            let text = format!(
                "{SEE_LOG} {request_id}; if events are missing, see `cloudlysis aggregate accept-gap`"
            );
            Some(mem::replace(&mut unreadable.detail, text))
        }
        Outcome::Accepted(_)
        | Outcome::Refused(_)
        | Outcome::Invalid(_)
        | Outcome::Busy(_)
        | Outcome::Unknown(_)
        | Outcome::PreconditionFailed(_) => None,
    }
}

/// Whether the responses of a verb can contain causes of dead letters, although it does not show payloads.
pub(super) const fn lists_causes(verb: AdminVerb) -> bool {
    matches!(verb, AdminVerb::DlqList | AdminVerb::DlqGroups)
}

/// What the JSON answer of a verb must pass through, for a caller with these other rights.
pub(super) fn for_json(
    verb: AdminVerb,
    allows: impl Fn(AdminVerb) -> bool,
) -> Option<fn(Vec<u8>) -> Vec<u8>> {
    if lists_causes(verb) && !allows(AdminVerb::DlqShow) {
        Some(causes_in_json)
    } else if verb == AdminVerb::SagaList && !allows(AdminVerb::SagaShow) {
        Some(errors_of_sagas)
    } else {
        None
    }
}

fn errors_of_sagas(body: Vec<u8>) -> Vec<u8> {
    let Ok(mut response) = serde_json::from_slice::<Value>(&body) else { return body };
    let Some(causes) = response.get_mut("causes").and_then(Value::as_array_mut) else { return body };

    for error in causes.iter_mut().filter_map(|cause| cause.get_mut("error")) {
        *error = Value::Null;
    }
    response.to_string().into_bytes()
}

/// Hides the details of the causes of dead letters.
fn causes_in_json(body: Vec<u8>) -> Vec<u8> {
    let Ok(mut page) = serde_json::from_slice::<Value>(&body) else { return body };

    for (list, pointer) in [("keys", "/cause/detail"), ("groups", "/pattern"), ("groups", "/example")] {
        let items = page.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for text in items.filter_map(|item| item.pointer_mut(pointer)) {
            *text = HIDDEN.into();
        }
    }
    page.to_string().into_bytes()
}

/// Hides the details of causes in the response of the gRPC method with this path.
pub(super) fn causes_in_message(path: &str, message: Bytes) -> Result<Bytes, DecodeError> {
    if path.ends_with("/ListDeadLetters") {
        let mut page = ListDeadLettersResponse::decode(message)?;
        for cause in page.keys.iter_mut().filter_map(|key| key.cause.as_mut()) {
            cause.detail = HIDDEN.to_owned();
        }
        return Ok(page.encode_to_vec().into());
    }

    if path.ends_with("/GroupDeadLetters") {
        let mut page = GroupDeadLettersResponse::decode(message)?;
        for group in &mut page.groups {
            group.pattern = HIDDEN.to_owned();
            group.example = HIDDEN.to_owned();
        }
        return Ok(page.encode_to_vec().into());
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::Wall;
    use cloudlysis_core::dead_letters::{BlockedKey, Cause};
    use cloudlysis_proto::admin as wire;
    use cloudlysis_proto::command::{Refusal, Unreadable};
    use serde_json::json;

    const SECRET: &str = "ben@example.org";

    fn refusal(code: &str) -> Refusal {
        Refusal { code: code.into(), message: SECRET.into(), errors: Vec::new() }
    }

    #[test]
    fn the_caller_of_a_failed_command_gets_the_request_id_instead_of_the_error() {
        for mut outcome in [
            Outcome::Invalid(refusal(PROGRAM_FAILED)),
            Outcome::Refused(refusal(PROGRAM_FAILED)),
            Outcome::Unreadable(Unreadable { detail: SECRET.into() }),
        ] {
            assert_eq!(command(&mut outcome, "r-1").as_deref(), Some(SECRET));
            let shown = format!("{outcome:?}");
            assert!(shown.contains("r-1") && !shown.contains(SECRET), "{shown}");
        }
        assert_eq!(command(&mut Outcome::Refused(refusal("sold_out")), "r-1"), None);
    }

    fn assert_only_the_kind_is_shown(response: &[u8]) {
        let shown = String::from_utf8_lossy(response);
        assert!(shown.contains("decode") && !shown.contains(SECRET), "{shown}");
    }

    #[test]
    fn json_lists_of_dead_letters_keep_only_the_kinds_of_causes() {
        let key = BlockedKey {
            key: "k".into(),
            tenant_id: None,
            messages: 1,
            since: Wall::from_ms(0),
            cause: Cause { kind: "decode".into(), detail: SECRET.into() },
            group: "g".into(),
            selection: None,
        };
        let group = json!({ "kind": "decode", "pattern": SECRET, "example": SECRET });

        for page in [json!({ "keys": [key] }), json!({ "groups": [group] })] {
            assert_only_the_kind_is_shown(&causes_in_json(page.to_string().into_bytes()));
        }
    }

    #[test]
    fn the_errors_of_waiting_sagas_need_the_right_to_show_an_instance() {
        assert!(for_json(AdminVerb::SagaList, |verb| verb == AdminVerb::SagaShow).is_none());

        let redact = for_json(AdminVerb::SagaList, |_| false).expect("the caller may only list");
        let response = json!({ "causes": [{ "cause": "decode", "error": SECRET }] });
        assert_only_the_kind_is_shown(&redact(response.to_string().into_bytes()));
    }

    #[test]
    fn grpc_lists_of_dead_letters_keep_only_the_kinds_of_causes() {
        let cause = wire::Cause { kind: "decode".into(), detail: SECRET.into() };
        let key = wire::DeadLetterKey { cause: Some(cause), ..Default::default() };
        let group = wire::DeadLetterGroup {
            kind: "decode".into(),
            pattern: SECRET.into(),
            example: SECRET.into(),
            ..Default::default()
        };
        let keys = ListDeadLettersResponse { keys: vec![key], next: String::new() };
        let groups = GroupDeadLettersResponse { groups: vec![group], next: String::new() };

        for (path, page) in
            [("/ListDeadLetters", keys.encode_to_vec()), ("/GroupDeadLetters", groups.encode_to_vec())]
        {
            assert_only_the_kind_is_shown(&causes_in_message(path, page.into()).expect("a page"));
        }
    }
}
