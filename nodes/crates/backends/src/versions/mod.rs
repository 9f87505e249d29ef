//! The application that a process runs: that of its folder, or else the active version in the bucket.
//!
//! ```text
//! deploy ─► bucket ─ poll ─► compile, check ─► the gateway uses it ─► each node drains, swaps and recovers
//!                      ▲
//!                      └─ a message or a call of a later version (`gate`)
//! ```
//!
//! Nobody coordinates the switch, so no crash can leave it half done. Each node switches when it can, and its [`Gate`] makes every
//! order safe. A separate gateway has no connection to NATS, and polls an aggregate node.
//!
//! - INV-DEP-3: a version has no effect before it is in the bucket, and then every running node reaches it.
//! - INV-DEP-10: a node trusts the roles of a version only for a minute after it has last read the bucket.

mod earlier;
mod fault;
mod folder;
mod gate;
pub mod stored_events;

pub use earlier::{Earlier, EarlierSagas};
pub use fault::Fault;
pub use folder::{FolderState, older_than};
pub use gate::{Gate, VERSION_HEADER, admit};

use cloudlysis_core::manifest::{App, StoredApp};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::task;
use cloudlysis_io_nats::versions::{BUCKET, Bucket, Version, VersionsError};
use cloudlysis_process::application::{self, CurrentApp};
use cloudlysis_process::probes::{Findings, Probes};
use futures_util::future::BoxFuture;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};

const POLL_EVERY: Duration = Duration::from_secs(1);
/// The same if the aggregate node does not let this gateway ask.
const POLL_IN_VAIN_EVERY: Duration = Duration::from_secs(30);
/// The shortest pause between two polls.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(25);
/// An aggregate node decides nothing if it could not read the bucket for this time.
pub const VERSION_LEASE: Duration = Duration::from_secs(10);
/// For the commands that a node has in flight when its lease ends.
pub const LEASE_MARGIN: Duration = Duration::from_secs(2);
/// After this time it lets no caller in either, if the application has roles. That is longer than a failover of NATS.
pub const LEASE_OF_ROLES: Duration = Duration::from_secs(60);

const OUTDATED: &str = "this process has not reached NATS for a minute, so its access rules may be outdated";
const NOT_DEPLOYED: &str = "no version of the application is deployed: use `cloudlysis deploy`";

/// Says why a process cannot run an application, for example because a secret is missing.
pub type Check = Arc<dyn Fn(&App) -> Result<(), String> + Send + Sync>;

/// Asks an aggregate node for the active version, if that is later than the given one.
pub type AskNode =
    Box<dyn Fn(u32) -> BoxFuture<'static, Result<Option<StoredApp>, Unanswered>> + Send + Sync>;

#[derive(Debug)]
pub struct Unanswered {
    pub why: String,
    /// The node does not accept the credentials of this process.
    pub is_refused: bool,
}

#[derive(Clone)]
pub struct Versions(Arc<Shared>);

struct Shared {
    latest: watch::Sender<Arc<App>>,
    check: Check,
    wake: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Why the active version cannot be used.
    problem: Option<String>,
    /// The highest version of a message or a call.
    seen: u32,
    /// When the last successful poll began.
    polled_at: Option<Instant>,
    /// A separate gateway does not, and relies on the nodes to refuse its calls.
    reads_bucket: bool,
    /// The fingerprint of the folder when it was last read. `None` if the process has none.
    folder: Option<String>,
    /// What a process with all roles has last decided about that folder.
    decision: folder::Decision,
    /// A reload sets the deadline of its switch, and learns how many requests were still in flight.
    drain_deadline: Option<Duration>,
    in_flight: usize,
    /// The nodes that drain or recover for a switch.
    switching: usize,
    /// The applications of the running nodes.
    nodes: Vec<watch::Receiver<Arc<App>>>,
}

impl fmt::Debug for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Versions").finish_non_exhaustive()
    }
}

/// Where a process finds the active version.
enum Source {
    Bucket { bucket: Bucket, revision: Option<(String, u64)> },
    Node { ask: AskNode, is_refused: bool },
}

impl Versions {
    /// `app` is that of the folder. A process without one begins with an application that has only a name.
    #[must_use]
    pub fn new(app: Arc<App>, has_folder: bool, check: Check) -> Self {
        let state = State { folder: has_folder.then(|| app.fingerprint.clone()), ..State::default() };
        Self(Arc::new(Shared {
            latest: watch::Sender::new(app),
            check,
            wake: Notify::new(),
            state: state.into(),
        }))
    }

    /// An application that never changes.
    #[must_use]
    pub fn fixed(app: Arc<App>) -> Self {
        Self::new(app, true, Arc::new(|_| Ok(())))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[must_use]
    pub fn latest(&self) -> Arc<App> {
        Arc::clone(&self.0.latest.borrow())
    }

    /// The latest application, unless it comes from a folder.
    #[must_use]
    pub fn deployed(&self) -> Option<Arc<App>> {
        Some(self.latest()).filter(|app| app.version() > 0)
    }

    #[must_use]
    pub fn current_app(&self) -> CurrentApp {
        let versions = self.clone();
        Arc::new(move || versions.latest())
    }

    #[must_use]
    pub fn has_folder(&self) -> bool {
        self.state().folder.is_some()
    }

    /// Uses an application that a reload has read from the folder, unless one was deployed meanwhile.
    pub fn reloaded(&self, app: Arc<App>) {
        self.0.latest.send_if_modified(|latest| {
            let is_of_folder = latest.version() == 0;
            if is_of_folder {
                *latest = app;
            }
            is_of_folder
        });
    }

    /// The lowest version that a part of this process runs.
    #[must_use]
    pub fn running(&self) -> u32 {
        let latest = self.latest().version();
        self.state().nodes.iter().map(|app| app.borrow().version()).fold(latest, u32::min)
    }

    /// The highest version that this process has met.
    #[must_use]
    pub fn highest(&self) -> u32 {
        self.latest().version().max(self.state().seen)
    }

    #[must_use]
    pub fn problem(&self) -> Option<String> {
        self.state().problem.clone()
    }

    /// Why the roles and the routes of this process are not those of the active version.
    #[must_use]
    pub fn why_unusable(&self) -> Option<&'static str> {
        if self.may_have_outdated_roles() {
            return Some(OUTDATED);
        }

        let has_version = self.0.latest.borrow().version() > 0;
        let state = self.state();
        if state.problem.is_some() {
            Some("this process cannot run the active version of the application")
        } else {
            (!has_version && state.folder.is_none()).then_some(NOT_DEPLOYED)
        }
    }

    /// Whether the process may have missed a deployment.
    #[must_use]
    pub fn is_lease_over(&self) -> bool {
        self.0.latest.borrow().version() > 0
            && self.state().polled_at.is_some_and(|at| at.elapsed() > VERSION_LEASE)
    }

    fn may_have_outdated_roles(&self) -> bool {
        let State { reads_bucket, polled_at, .. } = *self.state();
        let is_over = reads_bucket && polled_at.is_some_and(|at| at.elapsed() > LEASE_OF_ROLES);
        is_over
            && !Fault::RolesNeverExpire.is_injected()
            && self.deployed().is_some_and(|app| !app.roles.is_empty())
    }

    /// Lets `/ready` report a version that cannot be used, one that is missing, and a folder that is ignored.
    #[must_use]
    pub fn add_findings(&self, probes: Probes) -> Probes {
        let versions = self.clone();
        probes.with_findings(move || versions.findings())
    }

    fn findings(&self) -> Findings {
        let latest = self.latest();
        let version = latest.version();
        let Findings { mut not_ready, mut warnings } = self.findings_of_folder();
        let State { problem, seen, folder, .. } = &*self.state();

        if version == 0 && folder.is_none() {
            warnings.push(NOT_DEPLOYED.to_owned());
        }
        for kind in latest.deployment.unclaimed.keys() {
            warnings.push(format!(
                "commands that take a unique value of `{kind}` wait until the stored values are claimed"
            ));
        }
        if *seen > version && problem.is_none() {
            warnings.push(format!(
                "work of version {seen} of the application waits, because the bucket {BUCKET} has only version {version}: if that \
                 lasts, restore or mirror the bucket, or deploy again"
            ));
        }
        not_ready.extend(problem.clone());
        Findings { not_ready, warnings }
    }

    /// Says why this process cannot run an application.
    pub fn check(&self, app: &App) -> Result<(), String> {
        (self.0.check)(app)
    }

    /// Compiles an application, and checks that this process can run it.
    ///
    /// # Errors
    /// Why it cannot.
    pub async fn load(&self, stored: StoredApp) -> Result<Arc<App>, String> {
        let app = self.compile(stored).await?;
        let check = Arc::clone(&self.0.check);
        task::blocking(move || check(&app).map(|()| Arc::new(app)))
            .await
            .map_err(|error| error.to_string())?
    }

    /// Compiles a version of the application that this process runs.
    async fn compile(&self, stored: StoredApp) -> Result<App, String> {
        let own = self.latest();
        let compile = move || {
            let app = application::load_stored(&stored, &own.zones).map_err(|error| error.to_string())?;
            if app.name != own.name {
                return Err(format!("it is the application `{}`, and not `{}`", app.name, own.name));
            }
            Ok(app)
        };
        task::blocking(compile).await.map_err(|error| error.to_string())?
    }

    /// Reads the active version, and then follows the bucket. The streams must exist. A second call does nothing.
    ///
    /// # Errors
    /// If the process has no folder, and the installation has events but no version.
    pub async fn follow_bucket(&self, broker: &JetStreamClient) -> Result<(), String> {
        if self.state().polled_at.is_some() {
            return Ok(());
        }

        let mut source = Source::Bucket { bucket: Bucket(broker.clone()), revision: None };
        for attempt in 1.. {
            let Err(error) = self.poll(&mut source).await else { break };
            tracing::warn!("waiting for the application: {error}");

            if attempt > 1 && self.needs_no_bucket(broker).await {
                break;
            }
            sleep(POLL_EVERY).await;
        }
        self.state().polled_at = Some(Instant::now());
        self.state().reads_bucket = true;

        // An empty application would remove the views, and ignore the events.
        if !self.has_folder() && self.deployed().is_none() && has_events(broker).await {
            return Err("this installation has events, but no deployed version: start it with its folder, and deploy first".to_owned());
        }
        task::spawn(follow(Arc::downgrade(&self.0), source));
        Ok(())
    }

    /// The NATS user of an installation that never deploys need not have a permission for the bucket.
    async fn needs_no_bucket(&self, broker: &JetStreamClient) -> bool {
        let is_undeployed = matches!(stored_events::last_version(broker).await, Ok(None | Some(0)));
        is_undeployed && self.has_folder() && self.problem().is_none()
    }

    /// The active version, whether or not this process can run it.
    pub async fn wait_for_active(&self, bucket: &Bucket) -> Option<Version> {
        for attempt in 1.. {
            match active(bucket).await {
                Ok(active) => return active,
                Err(_) if attempt > 1 && self.needs_no_bucket(&bucket.0).await => break,
                Err(error) => tracing::warn!("waiting for the application: {error}"),
            }
            sleep(POLL_EVERY).await;
        }
        None
    }

    /// Asks an aggregate node for the active version, now and from then on.
    pub async fn follow_node(&self, ask: AskNode) {
        let mut source = Source::Node { ask, is_refused: false };
        drop(self.poll(&mut source).await);
        task::spawn(follow(Arc::downgrade(&self.0), source));
    }

    /// Polls at once, because this version exists.
    pub fn expect(&self, version: u32) {
        let mut state = self.state();
        state.seen = state.seen.max(version);
        self.0.wake.notify_one();
    }

    async fn poll(&self, source: &mut Source) -> Result<(), String> {
        let began = Instant::now();
        let own = self.latest().deployment.clone();
        let is_newer = |stored: &StoredApp| {
            let new = &stored.deployment;
            new.version > own.version
                || (new.version == own.version && new.unclaimed.len() < own.unclaimed.len())
        };

        if let Some(stored) = source.read(own.version).await?.filter(is_newer) {
            let version = stored.deployment.version;
            match self.load(stored).await {
                Ok(app) => {
                    tracing::info!(version, "switching to a deployed version");
                    self.0.latest.send_replace(app);
                }
                Err(why) => {
                    source.read_again();
                    return Err(
                        self.refuse(format!("version {version} of the application cannot be used: {why}"))
                    );
                }
            }
        }

        let mut state = self.state();
        state.problem = None;
        state.polled_at = Some(began);
        Ok(())
    }

    fn refuse(&self, problem: String) -> String {
        if self.state().problem.replace(problem.clone()).as_ref() != Some(&problem) {
            tracing::error!("{problem}");
        }
        problem
    }
}

/// Asks until the broker responds.
async fn has_events(broker: &JetStreamClient) -> bool {
    loop {
        match stored_events::last_version(broker).await {
            Ok(last) => return last.is_some(),
            Err(error) => tracing::warn!("waiting for the events: {error}"),
        }
        sleep(POLL_EVERY).await;
    }
}

async fn follow(shared: Weak<Shared>, mut source: Source) {
    while let Some(versions) = shared.upgrade().map(Versions) {
        let pause = match source {
            Source::Node { is_refused: true, .. } => POLL_IN_VAIN_EVERY,
            Source::Node { .. } | Source::Bucket { .. } => POLL_EVERY,
        };
        let due = task::tick(pause).deadline();
        sleep(POLL_PAUSE_MIN).await;
        let is_woken = timeout_at(due, versions.0.wake.notified()).await.is_ok();
        if !is_woken && Fault::PollsOnlyOnDemand.is_injected() {
            continue;
        }

        if let Err(error) = versions.poll(&mut source).await {
            tracing::debug!("the active version is unknown: {error}");
        }
        versions.report_folder();
    }
}

impl Source {
    /// The active version. `None` if there is none, or it is known already.
    async fn read(&mut self, own: u32) -> Result<Option<StoredApp>, String> {
        match self {
            Self::Bucket { bucket, revision } => {
                read_bucket(bucket, revision).await.map_err(|error| error.to_string())
            }
            Self::Node { ask, is_refused } => {
                let response = ask(own).await;
                *is_refused = response.as_ref().is_err_and(|error| error.is_refused);
                response.map_err(|error| error.why)
            }
        }
    }

    fn read_again(&mut self) {
        if let Self::Bucket { revision, .. } = self {
            *revision = None;
        }
    }
}

async fn read_bucket(
    bucket: &Bucket,
    known: &mut Option<(String, u64)>,
) -> Result<Option<StoredApp>, VersionsError> {
    let revision = bucket.revision().await?;
    if revision.is_none() || revision == *known {
        return Ok(None);
    }

    let active = active(bucket).await?;
    *known = revision;
    Ok(active.map(|version| version.app))
}

/// The active version, without the claims that are done.
pub(crate) async fn active(bucket: &Bucket) -> Result<Option<Version>, VersionsError> {
    let Some(mut version) = bucket.active().await? else { return Ok(None) };
    let deployment = &mut version.app.deployment;
    if !deployment.unclaimed.is_empty() && bucket.claims(deployment.version).await?.is_done {
        deployment.unclaimed.clear();
    }
    Ok(Some(version))
}
