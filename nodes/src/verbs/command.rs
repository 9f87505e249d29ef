//! `cloudlysis command`: sends a command to an aggregate through the gateway.
//!
//! ```text
//! new id ─► POST /v1/commands/TYPE/ID ─► accepted, or refused
//!                     ▲        └─ no response, or "try again"
//!                     └───────────┘ with the same id, for at most REPEAT_WITHIN
//! ```

use super::request::{self, RequestError, Response, exchange};
use super::{VerbError, print, progress};
use crate::cli::{CommandArguments, NodeArguments};
use cloudlysis_core::wire::envelope::PAYLOAD_BYTES_MAX;
use reqwest::header::{IF_MATCH, IF_NONE_MATCH};
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read};
use std::time::{Duration, Instant};

/// A command is not sent again after this time.
const REPEAT_WITHIN: Duration = Duration::from_secs(60);
/// The pause before a command is sent again, if the response does not say how long to wait.
const PAUSE: Duration = Duration::from_secs(1);
/// The timeout of one attempt: longer than the default deadline of a gateway, so that its response arrives.
const RESPOND_WITHIN: Duration = Duration::from_secs(35);
/// How long `--wait` waits: as long as a gateway allows.
const WAIT: Duration = Duration::from_secs(30);

pub(super) async fn run(arguments: CommandArguments) -> Result<(), VerbError> {
    let CommandArguments { node, aggregate, id, name, import: _, payload, command_id, if_version, wait } =
        arguments;
    let payload = match payload {
        Some(source) => request::payload(&read_payload(&source)?)?,
        None => Value::Null,
    };
    let command_id = command_id.unwrap_or_else(|| uuid::Uuid::now_v7().to_string());
    let body = json!({ "command": name, "payload": payload, "command_id": command_id }).to_string();

    let (response, attempts) =
        submit(&node, &["v1", "commands", &aggregate, &id], &body, if_version, wait.as_deref())
            .await
            .map_err(|error| error.with_id(&command_id))?;

    if node.json {
        print(&response.body.to_string());
    }
    if !response.status.is_success() {
        return Err(refusal(&response, &command_id));
    }
    if !node.json {
        // If the command was sent several times, the earlier one is probably from this process.
        let is_known = response.body["duplicate"] == true && attempts == 1;
        let note = if is_known { " (unchanged: this command was accepted before)" } else { "" };
        print(&format!("accepted at version {}{note}", response.body["version"]));
        if let Some(reply) = response.body.get("reply") {
            print(&format!("reply: {reply}"));
        }
    }
    wait.map_or(Ok(()), |saga| report_saga(&node, &saga, &response, command_id))
}

/// Prints the result of the saga for which the command has waited. It is an error if the instance has not completed.
fn report_saga(
    node: &NodeArguments,
    saga: &str,
    response: &Response,
    command_id: String,
) -> Result<(), VerbError> {
    let awaited = &response.body["saga"];
    if !node.json && !awaited["result"].is_null() {
        print(&format!("result: {}", awaited["result"]));
    }

    let status = awaited["status"].as_str().unwrap_or("unknown");
    if response.status == StatusCode::ACCEPTED {
        Err(VerbError::StillRunning { saga: saga.to_owned(), command_id })
    } else if status == "completed" {
        Ok(())
    } else {
        Err(VerbError::NotCompleted { saga: saga.to_owned(), status: status.to_owned() })
    }
}

/// Reads the text of `--payload`: JSON, `@FILE` or `-`.
pub(super) fn read_payload(name: &str) -> Result<String, VerbError> {
    let mut text = String::new();
    // One byte more than allowed is enough to know that the payload is too large.
    let bytes_max = PAYLOAD_BYTES_MAX as u64 + 1;
    let result = match name.strip_prefix('@') {
        Some(path) => {
            File::open(path).and_then(|file| file.take(bytes_max).read_to_string(&mut text)).map(drop)
        }
        None if name == "-" => io::stdin().take(bytes_max).read_to_string(&mut text).map(drop),
        None => {
            text.push_str(name);
            Ok(())
        }
    };
    result.map_err(|error| VerbError::PayloadFile { name: name.to_owned(), source: error })?;

    if text.len() > PAYLOAD_BYTES_MAX {
        return Err(RequestError::TooLarge { max: PAYLOAD_BYTES_MAX }.into());
    }
    Ok(text)
}

/// Sends the command until its outcome is known, and returns the response and the number of attempts. All attempts have the
/// same id, so the command is carried out at most once.
async fn submit(
    node: &NodeArguments,
    path: &[&str],
    body: &str,
    if_version: Option<u64>,
    wait: Option<&str>,
) -> Result<(Response, u32), RequestError> {
    let started = Instant::now();
    let mut attempts = 0;
    loop {
        let result = exchange(node, Method::POST, path, |request| {
            let request = match wait {
                Some(saga) => request
                    .query(&json!({ "wait": saga, "wait_ms": WAIT.as_millis() }))
                    .timeout(RESPOND_WITHIN + WAIT),
                None => request.timeout(RESPOND_WITHIN),
            };
            let request = request.body(body.to_owned());
            match if_version {
                None => request,
                // An aggregate with version 0 does not exist yet.
                Some(0) => request.header(IF_NONE_MATCH, "*"),
                Some(version) => request.header(IF_MATCH, format!("\"{version}\"")),
            }
        })
        .await;
        attempts += 1;

        let (pause, reason) = match &result {
            Ok(response) if response.body["retryable"] == true => {
                let pause = response.body["retry_after_ms"].as_u64().map_or(PAUSE, Duration::from_millis);
                (pause, response.refusal().to_string())
            }
            // Without a connection, the first attempt was not sent. Then the address is probably wrong.
            Err(error @ RequestError::NoResponse { source, .. }) if attempts > 1 || !source.is_connect() => {
                (PAUSE, error.to_string())
            }
            Ok(_) | Err(_) => return Ok((result?, attempts)),
        };

        if started.elapsed() + pause > REPEAT_WITHIN {
            return Ok((result?, attempts));
        }
        progress(&format!("{reason}; sending the command again with the same id"));
        tokio::time::sleep(pause).await;
    }
}

/// The error for a response that is not a success.
fn refusal(response: &Response, command_id: &str) -> VerbError {
    match (response.status, response.refusal()) {
        (
            StatusCode::GONE | StatusCode::PRECONDITION_FAILED | StatusCode::UNPROCESSABLE_ENTITY,
            RequestError::Refused { code, detail, .. },
        ) => VerbError::Refused { code, detail },
        (_, error) => error.with_id(command_id).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn respond(status: StatusCode) -> Response {
        let body = json!({ "code": "sold_out", "detail": "no tea" });
        Response { status, version: None, body }
    }

    #[test]
    fn a_refusal_has_its_own_exit_code() {
        for (status, code) in [(422, 4), (412, 4), (410, 4), (404, 3), (400, 2), (503, 6), (500, 1)] {
            let status = StatusCode::from_u16(status).expect("a status");
            assert_eq!(refusal(&respond(status), "c-1").exit_code(), code, "{status}");
        }
        let text = refusal(&respond(StatusCode::UNPROCESSABLE_ENTITY), "c-1").to_string();
        assert_eq!(text, "refused: sold_out: no tea");
        let unknown = refusal(&respond(StatusCode::GATEWAY_TIMEOUT), "c-1").to_string();
        assert!(unknown.ends_with("add --id c-1"), "{unknown}");
    }

    #[test]
    fn a_payload_is_read_from_a_file_and_limited() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("payload.json");
        let source = format!("@{}", path.display());
        let missing = read_payload(&source).expect_err("no file");
        assert_eq!(missing.exit_code(), 2, "{missing}");
        std::fs::write(&path, "{\"qty\": 1}").expect("written");
        assert_eq!(read_payload(&source).expect("a payload"), "{\"qty\": 1}");
        std::fs::write(&path, " ".repeat(PAYLOAD_BYTES_MAX + 1)).expect("written");
        assert_eq!(read_payload(&source).expect_err("too large").exit_code(), 2);
    }
}
