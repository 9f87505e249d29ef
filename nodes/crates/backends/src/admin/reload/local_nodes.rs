//! The other nodes of a process, which get new manifests together with the runner.
//!
//! ```text
//! runner ─► drains: reads no new events ─────────────────────► swap ─► recovered: reads the events since then
//! local nodes        └─► drain ─► swap ─► recovered ───────────┘
//! ```
//!
//! So the old sagas do not miss events that only the new manifests define, and the new sagas send no command to an aggregate
//! with the old manifests.

use super::{Change, SLACK};
use cloudlysis_core::drain::{Remaining, Report};
use cloudlysis_core::manifest::App;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::partition::Reload;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};

/// After this time a runner that drains reads no new events. It needs one turn to notice the request.
const STOPS_READING_WITHIN: Duration = Duration::from_millis(250);
/// The report if no machine was replaced.
const NOTHING_IN_FLIGHT: Report = Report { clean: true, left: Remaining { in_flight: 0, waiting: 0 } };

/// A node that runs in the same process as a runner.
#[derive(Clone, Debug)]
pub struct LocalNode {
    /// The manifests that it uses: `aggregate` or `projection`.
    pub kind: &'static str,
    /// The application that it executes.
    pub current: watch::Sender<Arc<App>>,
    /// Sends the reload to the partition.
    pub partition: mpsc::Sender<Reload>,
}

impl LocalNode {
    fn is_affected(&self, changed: &[Change]) -> bool {
        changed.iter().any(|change| change.kind == self.kind)
    }

    async fn replace(&self, app: &Arc<App>, deadline: Instant) -> Result<Report, AdminError> {
        let current = self.current.clone();
        let app = Arc::clone(app);
        replace_machine(&self.partition, deadline, move || drop(current.send_replace(app))).await
    }
}

/// Replaces the manifests of the local nodes, and of the runner if it is affected. `swap` replaces those of the runner.
pub(super) async fn replace_all(
    local_nodes: &[LocalNode],
    runner: &mpsc::Sender<Reload>,
    app: &Arc<App>,
    changed: &[Change],
    deadline: Instant,
    swap: impl FnOnce() + Send + 'static,
) -> Result<Report, AdminError> {
    let affected: Vec<&LocalNode> = local_nodes.iter().filter(|node| node.is_affected(changed)).collect();
    if let Some(stopped) = affected.iter().find(|node| node.partition.is_closed()) {
        let detail = format!("the {} node has stopped: see its log; nothing was changed", stopped.kind);
        return Err(AdminError::new(Kind::Refused, "not_running", detail));
    }

    let replace_local_nodes = async || {
        let reports = join_all(affected.iter().map(|node| node.replace(app, deadline))).await;
        reports.into_iter().try_fold(NOTHING_IN_FLIGHT, |all, report| Ok(sum(all, report?)))
    };

    // If only local nodes and roles change, the runner keeps its machine.
    let spares_runner =
        |change: &Change| change.kind == "role" || affected.iter().any(|node| node.kind == change.kind);
    if changed.iter().all(spares_runner) {
        swap();
        return replace_local_nodes().await;
    }

    // Two signals order the steps: the runner says that its drain has ended, and then waits until the local nodes are replaced.
    let (ended, has_ended) = oneshot::channel();
    let (local_nodes_replaced, wait_for_peers) = std::sync::mpsc::channel::<()>();
    let latest = deadline + SLACK;
    let runner = replace_machine(runner, deadline, move || {
        // An error means that the local nodes were replaced already.
        let _ = ended.send(());
        // This blocks the thread of the runner's partition, which has nothing else to do. The sender is only dropped.
        let _ = wait_for_peers.recv_timeout(latest.saturating_duration_since(Instant::now()));
        swap();
    });

    // The local nodes are replaced as soon as the runner reads no new events: its drain has ended, or has lasted long enough.
    let others = async {
        let replaced = match tokio::time::timeout(STOPS_READING_WITHIN, has_ended).await {
            // The runner refuses the reload, and reports why.
            Ok(Err(_)) => Ok(NOTHING_IN_FLIGHT),
            Ok(Ok(())) | Err(_) => replace_local_nodes().await,
        };
        drop(local_nodes_replaced);
        replaced
    };

    let (runner, others) = tokio::join!(runner, others);
    Ok(sum(runner?, others?))
}

/// Drains a machine, calls `swap`, and recovers the machine.
async fn replace_machine(
    partition: &mpsc::Sender<Reload>,
    deadline: Instant,
    swap: impl FnOnce() + Send + 'static,
) -> Result<Report, AdminError> {
    let refused = || {
        let detail = "the node is draining, or its partition has stopped; nothing was changed";
        AdminError::new(Kind::Refused, "not_running", detail)
    };

    let (done, receiver) = oneshot::channel();
    let reload = Reload { deadline, swap: Box::new(swap), done };
    let replaced = async {
        // Another reload, such as that for an erased tenant, may be in progress.
        partition.send(reload).await.map_err(|_| refused())?;
        receiver.await.map_err(|_| refused())
    };

    let no_response = |_| AdminError::unreadable("the partition does not respond; see its log");
    tokio::time::timeout_at((deadline + SLACK).into(), replaced).await.map_err(no_response)?
}

const fn sum(a: Report, b: Report) -> Report {
    let left = Remaining {
        in_flight: a.left.in_flight + b.left.in_flight,
        waiting: a.left.waiting + b.left.waiting,
    };
    Report { clean: a.clean && b.clean, left }
}
