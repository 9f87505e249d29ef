//! Lets nodes switch in any order: nobody handles anything of a later version, but switches first.
//!
//! | what has a version | if it is later than that of the node | if it is earlier |
//! |---|---|---|
//! | an event, a command or a result in a stream | its delivery waits; the load of an aggregate is repeated | it is upcast |
//! | a call of a gateway or a runner | it waits, for [`SWITCH_WITHIN`] | it is refused, and repeated after the caller's switch |
//!
//! So a new saga misses no event, and sends no command to an aggregate that lacks it. And no row is filtered by older roles.
//!
//! - INV-DEP-2: no node handles a message or a response of a later version.

use super::{Fault, OUTDATED, Versions};
use crate::unprocessed::not_processed;
use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::headers::{APP_VERSION, Headers};
use cloudlysis_io_nats::task;
use cloudlysis_process::context::header_text;
use cloudlysis_process::partition::Reload;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};
use tonic::Status;

/// The metadata of a call that has the version of its caller.
pub const VERSION_HEADER: &str = "cloudlysis-version";

const SWITCH_WITHIN: Duration = Duration::from_secs(2);
/// The pause after a partition has refused a switch, because it stops or recovers.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// The version of one node.
#[derive(Clone, Debug)]
pub struct Gate {
    versions: Versions,
    /// It changes between two machines of the node.
    own: watch::Receiver<Arc<App>>,
}

pub(super) fn version_in(headers: &Headers) -> u32 {
    headers.get(APP_VERSION).and_then(|version| version.parse().ok()).unwrap_or(0)
}

/// Waits until a node has the version of a caller. A caller without one is no node of ours.
///
/// # Errors
/// If they differ. The call can be repeated.
pub async fn admit(own: &watch::Receiver<Arc<App>>, caller: Option<u32>) -> Result<(), Status> {
    let Some(caller) = caller.filter(|caller| *caller != own.borrow().version()) else { return Ok(()) };

    let mut changing = own.clone();
    drop(timeout(SWITCH_WITHIN, changing.wait_for(|app| app.version() >= caller)).await);
    let own = own.borrow().version();
    if own == caller {
        return Ok(());
    }
    Err(not_processed(&format!(
        "a deployment is in progress: the caller has version {caller}, and the node {own}"
    )))
}

impl Gate {
    #[must_use]
    pub fn new(versions: &Versions, own: watch::Receiver<Arc<App>>) -> Self {
        Self { versions: versions.clone(), own }
    }

    /// A gateway has no machine, so it always has the latest version of its process.
    #[must_use]
    pub fn of_gateway(versions: &Versions) -> Self {
        Self::new(versions, versions.0.latest.subscribe())
    }

    #[must_use]
    pub fn version(&self) -> u32 {
        self.own.borrow().version()
    }

    pub(crate) const fn versions(&self) -> &Versions {
        &self.versions
    }

    /// Adds the version to a message that the node publishes.
    pub(crate) fn stamp(&self, headers: &mut Headers) {
        let version = self.version();
        if version > 0 {
            headers.append(APP_VERSION, &version.to_string());
        }
    }

    /// Whether a machine with this version must not get a message. Then the process looks for the later one.
    pub(crate) fn is_later(&self, headers: &Headers, own: u32) -> bool {
        let version = if Fault::GateIsOpen.is_injected() { 0 } else { version_in(headers) };
        if version > own {
            self.versions.expect(version);
        }
        version > own
    }

    /// Waits until the node may handle a message. Returns `false` if the node ends first.
    pub(crate) async fn wait_for(&self, headers: &Headers) -> bool {
        let own = self.version();
        // A node without a folder has no manifests before the first deployment.
        let is_empty = own == 0 && !self.versions.has_folder();
        if !self.is_later(headers, own) && !is_empty {
            return true;
        }

        let needed = version_in(headers).max(1);
        self.own.clone().wait_for(|app| app.version() >= needed).await.is_ok()
    }

    /// See [`admit`].
    pub(crate) async fn admit(&self, caller: Option<u32>) -> Result<(), Status> {
        if caller.is_some() && self.versions.may_have_outdated_roles() {
            return Err(not_processed(OUTDATED));
        }
        if let Some(caller) = caller.filter(|caller| *caller > self.version()) {
            self.versions.expect(caller);
        }
        admit(&self.own, caller).await
    }

    /// Applies [`admit`] to the calls of these routes.
    pub fn protect(&self, routes: Router) -> Router {
        let gate = self.clone();
        routes.route_layer(from_fn(move |request: Request, next: Next| {
            let gate = gate.clone();
            let caller =
                header_text(request.headers(), VERSION_HEADER).and_then(|version| version.parse().ok());
            async move {
                match gate.admit(caller).await {
                    Ok(()) => next.run(request).await,
                    Err(status) => status.into_http(),
                }
            }
        }))
    }

    /// Starts a task that switches a partition to each deployed version, until the partition ends. `swap_to` returns the function
    /// that gives the node an application; this gate must see that.
    pub fn follow<S: FnOnce() + Send + 'static>(
        &self,
        reloads: mpsc::Sender<Reload>,
        drain_deadline: Duration,
        swap_to: impl Fn(Arc<App>) -> Option<S> + Send + 'static,
    ) {
        let Self { versions, own } = self.clone();
        let mut latest = versions.0.latest.subscribe();
        versions.state().nodes.push(own.clone());

        let partition = reloads.clone();
        let running = own.clone();
        let switching = versions.clone();
        let switch = async move {
            loop {
                let next = Arc::clone(&latest.borrow_and_update());
                let used = Arc::clone(&own.borrow());
                let has_claimed = next.version() == used.version()
                    && next.deployment.unclaimed.len() < used.deployment.unclaimed.len();
                if next.version() <= used.version() && !has_claimed {
                    drop(latest.changed().await);
                    continue;
                }

                let Some(swap) = swap_to(next) else {
                    sleep(RETRY_AFTER).await;
                    continue;
                };
                if !switching.switch(&reloads, drain_deadline, Box::new(swap)).await {
                    sleep(RETRY_AFTER).await;
                }
            }
        };

        task::spawn(async move {
            tokio::select! {
                () = partition.closed() => {}
                () = switch => {}
            }
            versions.state().nodes.retain(|node| !node.same_channel(&running));
        });
    }
}

/// Counts a node as switching, also if its partition ends meanwhile.
struct Switching<'v>(&'v Versions);

impl Drop for Switching<'_> {
    fn drop(&mut self) {
        self.0.state().switching -= 1;
    }
}

impl Versions {
    /// Drains a partition, calls `swap`, and recovers the partition. Returns `false` if it has refused that.
    async fn switch(
        &self,
        partition: &mpsc::Sender<Reload>,
        drain_deadline: Duration,
        swap: Box<dyn FnOnce() + Send>,
    ) -> bool {
        self.state().switching += 1;
        let _counted = Switching(self);

        let (done, switched) = oneshot::channel();
        let deadline = Instant::now() + self.state().drain_deadline.unwrap_or(drain_deadline);
        drop(partition.send(Reload { deadline, swap, done }).await);

        let Ok(report) = switched.await else { return false };
        self.state().in_flight += report.left.in_flight;
        true
    }
}
