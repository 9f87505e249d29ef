//! `cloudlysis health`: the health check of a container that has no shell.
//!
//! Every failure has the exit code 1, because Docker reserves the others. By default a halted node passes: a restart does not
//! repair it, and an operator needs its responses.

use super::{VerbError, print};
use crate::cli::HealthArguments;
use cloudlysis_io_nats::http;
use serde::Deserialize;
use std::time::{Duration, Instant};

const RESPOND_WITHIN: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
#[serde(untagged)]
enum Response {
    Readiness { ready: bool, reasons: Vec<String> },
    Problem { code: String, detail: String },
}

#[derive(PartialEq, Eq, Debug)]
enum State {
    Ready,
    NotReady(String),
    NoNode,
}

impl State {
    fn of(response: Response) -> Self {
        match response {
            Response::Readiness { ready: true, .. } => Self::Ready,
            Response::Readiness { reasons, .. } => Self::NotReady(reasons.join("; ")),
            // A supervisor must not replace a node because it is busy.
            Response::Problem { code, detail } if code == "too_many_connections" => Self::NotReady(detail),
            Response::Problem { .. } => Self::NoNode,
        }
    }
}

pub(super) async fn run(arguments: &HealthArguments) -> Result<(), VerbError> {
    // The certificate of a node does not name 127.0.0.1. So the CA certificates are not needed, and are not even read.
    let client = http::client(|client| {
        client.no_proxy().timeout(RESPOND_WITHIN).tls_certs_only([]).tls_danger_accept_invalid_certs(true)
    })?;
    let node = &arguments.node;
    let deadline = Instant::now() + Duration::from_secs(arguments.wait);
    let ask = async || {
        client.get(format!("{}/ready", node.as_str().trim_end_matches('/'))).send().await?.json().await
    };

    loop {
        let response: reqwest::Result<Response> = ask().await;
        let problem = match response.map(State::of) {
            Ok(State::Ready) => break print("ready"),
            Ok(State::NotReady(why)) if !arguments.ready => {
                break print(&format!("running, but not ready: {why}"));
            }
            Ok(State::NotReady(why)) => format!("{node} is not ready: {why}"),
            Ok(State::NoNode) => format!("{node} responds, but it is not a node"),
            Err(error) if error.is_builder() => {
                return Err(VerbError::Unhealthy(format!(
                    "--node: invalid address `{node}`; use http://host:port"
                )));
            }
            Err(error) if error.is_decode() => format!("{node} responds, but it is not a node"),
            Err(error) => format!("{node} does not respond: {}", http::with_causes(&error.without_url())),
        };

        if Instant::now() >= deadline {
            return Err(VerbError::Unhealthy(problem));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_node_whose_listener_is_full_is_running() {
        let state = |code| {
            State::of(Response::deserialize(json!({ "code": code, "detail": "full" })).expect("a problem"))
        };
        assert_eq!(
            ["too_many_connections", "not_found"].map(state),
            [State::NotReady("full".to_owned()), State::NoNode]
        );
    }
}
