//! Keeps clients away after a restore, until the runner has begun.
//!
//! A restored runner takes all events before its start for those of the past. It would hold the work of an order that another
//! process has accepted meanwhile, until an operator decides.

use crate::verbs::serve::process::Process;
use crate::verbs::{VerbError, installation};
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::stream::{ConsumerRole, PlatformStream, RESTORED_METADATA};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::streams;
use cloudlysis_process::probes::{Findings, Probes};
use cloudlysis_serve::starting::Starting;
use std::time::Duration;

const ASK_EVERY: Duration = Duration::from_millis(250);
const REASON: &str =
    "the streams are restored: clients wait until the process with the restored stores has begun";

/// Meanwhile `starting` shows the state of the roles, so that the operator sees a partition that has halted.
pub(super) async fn wait_for_runner(
    process: &Process<'_>,
    app: &App,
    probes: &Probes,
    starting: &mut Starting,
) {
    if app.sagas.is_empty() {
        return;
    }

    let mut has_waited = false;
    loop {
        match lacks_runner(&process.broker).await {
            // This process is ready when all its partitions have begun.
            Ok(false) if !has_waited || probes.not_ready().is_empty() => return,
            Ok(true) if !has_waited => {
                tracing::info!("{REASON}");
                let findings = || Findings { not_ready: vec![REASON.to_owned()], warnings: Vec::new() };
                if let Ok(server) = process.respond_with(&probes.clone().with_findings(findings)) {
                    *starting = server;
                }
                has_waited = true;
            }
            Ok(_) | Err(_) => {}
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
}

/// A backup has no consumers, so a runner has begun if there is one.
async fn lacks_runner(broker: &JetStreamClient) -> Result<bool, VerbError> {
    let events = streams::describe(broker, PlatformStream::AggregateEvents).await?;
    if events.is_none_or(|events| !events.config.metadata.contains_key(RESTORED_METADATA)) {
        return Ok(false);
    }

    let consumers = installation::consumers(broker).await?;
    Ok(!consumers.iter().any(|consumer| ConsumerRole::SagaEvents.is_of(&consumer.name)))
}
