//! Keeps clients away after a restore, until the runner has begun.
//!
//! A restored runner takes all events before its start for those of the past. It would hold the work of an order that another
//! process has accepted meanwhile, until an operator decides.

use crate::ServeError;
use crate::listener::Listener;
use crate::process::Process;
use crate::starting::Starting;
use cloudlysis_core::wire::stream::{ConsumerRole, PlatformStream, RESTORED_METADATA};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::streams;
use cloudlysis_process::probes::{Findings, Probes};
use cloudlysis_process::settings::NodeKind;
use std::time::Duration;

const ASK_EVERY: Duration = Duration::from_millis(250);
const REASON: &str =
    "the streams are restored: clients wait until the process with the restored stores has begun";

/// Meanwhile `starting` shows the state of the roles, so that the operator sees a partition that has halted.
pub(crate) async fn wait_for_runner(
    process: &Process,
    listener: &Listener,
    probes: &Probes,
    starting: &mut Starting,
) {
    if process.settings.node() != NodeKind::All || process.versions.latest().sagas.is_empty() {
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
                let routes = probes.clone().with_findings(findings).health_router();
                if let Ok(server) = Starting::serve(listener, routes) {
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
async fn lacks_runner(broker: &JetStreamClient) -> Result<bool, ServeError> {
    let events = streams::describe(broker, PlatformStream::AggregateEvents).await?;
    if events.is_none_or(|events| !events.config.metadata.contains_key(RESTORED_METADATA)) {
        return Ok(false);
    }

    let consumers = crate::streams::consumers(broker).await?;
    Ok(!consumers.iter().any(|consumer| ConsumerRole::SagaEvents.is_of(&consumer.name)))
}
