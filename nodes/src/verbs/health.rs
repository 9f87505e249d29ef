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
struct Readiness {
    ready: bool,
    reasons: Vec<String>,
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
        let response: reqwest::Result<Readiness> = ask().await;
        let problem = match response {
            Ok(Readiness { ready: true, .. }) => break print("ready"),
            Ok(Readiness { reasons, .. }) if !arguments.ready => {
                break print(&format!("running, but not ready: {}", reasons.join("; ")));
            }
            Ok(Readiness { reasons, .. }) => format!("{node} is not ready: {}", reasons.join("; ")),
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
