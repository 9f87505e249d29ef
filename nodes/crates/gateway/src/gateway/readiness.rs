//! Probes the nodes behind a gateway. `/ready` reads the last result, so its callers cause no calls.
//!
//! A gateway is not ready if neither an aggregate node nor a projection node answers. Any other missing node is only a warning:
//! all gateways would lose it at once, and a load balancer would then stop the requests that still work.

use super::Upstreams;
use axum::http::HeaderMap;
use cloudlysis_backends::upstream::Call;
use cloudlysis_io_nats::task;
use cloudlysis_process::context::RequestContext;
use cloudlysis_process::probes::Findings;
use cloudlysis_process::telemetry::gateway as metrics;
use futures_util::{StreamExt, stream};
use std::time::Duration;
use tokio::sync::watch;

const PAUSE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(2);
/// Upstreams that are probed at the same time.
const FAN_OUT_MAX: usize = 16;

/// Probes the nodes again and again, until all receivers of the findings are dropped.
pub(super) fn follow(upstreams: Upstreams) -> watch::Receiver<Findings> {
    let starting =
        Findings { not_ready: vec!["the nodes have not been probed yet".to_owned()], warnings: Vec::new() };
    let (findings, receiver) = watch::channel(starting);
    task::spawn(async move {
        while findings.send(probe(upstreams.clone()).await).is_ok() {
            tokio::time::sleep(PAUSE).await;
        }
    });
    receiver
}

/// Probes each node once, and returns the findings for `/ready`. `is_ready` is `None` for a node that does not answer.
async fn probe(upstreams: Upstreams) -> Findings {
    let Upstreams { aggregate, projections, runners, .. } = upstreams;
    // The aggregate node and the projection nodes come first in the results.
    let serving = 1 + projections.len();
    // The probes of one round share a correlation id and a trace.
    let RequestContext { id, context, .. } = &RequestContext::read(&HeaderMap::new());
    let probes = stream::iter([vec![aggregate], projections, runners].concat()).map(|node| async move {
        (
            node.probe(Call { request_id: Some(id), context: Some(context), ..Call::within(TIMEOUT) }).await,
            node,
        )
    });
    let results: Vec<_> = probes.buffered(FAN_OUT_MAX).collect().await;

    let mut findings = Findings::default();
    if results[..serving].iter().all(|(is_ready, _)| is_ready.is_none()) {
        findings.not_ready.push("no aggregate node and no projection node responds".to_owned());
    }
    for (is_ready, node) in results {
        let Some(name) = node.name() else { continue };
        metrics::upstream_ready(name, is_ready == Some(true));
        match is_ready {
            Some(true) => {}
            Some(false) => findings.warnings.push(format!("{name} is not ready")),
            None => findings.warnings.push(format!("{name} does not respond")),
        }
    }
    findings
}
