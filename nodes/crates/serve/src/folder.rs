//! The folder of a process with all roles. A changed folder is a deployment: it gets a plan, and becomes a version.
//!
//! | at a start, a reload or a save, the folder | result |
//! |---|---|
//! | has the active version | nothing changes |
//! | was there before the active version was deployed (`seen`) | it is not used |
//! | has an earlier version, and the installation has other machines | it is not used |
//! | would give a wrong value or lose work | it is refused, except in `dev` |
//! | is any other | it is deployed |
//!
//! The first folder is version 0, and needs no plan. A process with a local journal deploys before its roles start. Any other needs
//! the owners of the partitions for its plan. So it starts with the active version, and is not ready until it has decided.
//!
//! Limit: a folder that is older than `EARLIER_MAX` versions counts as new.

mod seen;

use crate::launch::{Development, Launch, secrets};
use crate::partitions::Partitions;
use crate::{ServeError, address};
use cloudlysis_backends::admin::deployments::{Deployments, Work, of_bucket};
use cloudlysis_backends::admin::messages::versions::{NodeVersion, NodeVersionBody};
use cloudlysis_backends::admin::nodes::Nodes;
use cloudlysis_backends::admin::reload::{self, DrainResult, ReloadError, ReloadReport, Reloader};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_backends::upstream::{Call, Retry, Upstream};
use cloudlysis_backends::versions::{FolderState, Versions, older_than};
use cloudlysis_core::json;
use cloudlysis_core::manifest::{App, StoredApp};
use cloudlysis_core::plan::{Finding, Section, Severity};
use cloudlysis_core::saga::DEFINITIONS_MAX;
use cloudlysis_core::saga::queries::open_work::OpenWork;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::task;
use cloudlysis_io_nats::versions::{Bucket, Origin, Version};
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::application::Source;
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_proto::node::{OperateRequest, OperateResponse};
use seen::Seen;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};

/// The author of a version that comes from a folder. The name of its machine follows.
const AUTHOR: &str = "folder";
const EARLIER_MAX: usize = 1_000;
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// After this time without a decision, the process is ready with the active version, and goes on trying.
const DECIDE_WITHIN: Duration = Duration::from_secs(30);
/// A reload waits this long for a partition that has no owner, as during a start or a takeover.
const OWNERS_WITHIN: Duration = Duration::from_secs(10);
const PEER_WITHIN: Duration = Duration::from_secs(3);
const OPEN_WORK_WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Folder(Arc<Shared>);

struct Shared {
    source: Source,
    versions: Versions,
    deployments: Deployments,
    bucket: Bucket,
    development: Option<Development>,
    drain_deadline: Duration,
    runner: OnceLock<Runner>,
    /// The folder of a start that has not decided about it.
    pending: OnceLock<Arc<App>>,
    one_at_a_time: Mutex<()>,
}

/// Where the open work is.
enum Runner {
    Local(Work),
    /// The upstream has the runners of all processes.
    Shared(Partitions, Upstream),
}

/// Why a folder is no version.
enum NotDeployed {
    /// It is no new one. The text says how to deploy it anyway.
    Unused(String),
    Refused(String),
    /// It has passed its plan.
    Unstored(AdminError),
    Failed(AdminError),
}

impl From<AdminError> for NotDeployed {
    fn from(error: AdminError) -> Self {
        Self::Failed(error)
    }
}

impl NotDeployed {
    const fn can_be_retried(&self) -> bool {
        matches!(self, Self::Unstored(error) | Self::Failed(error) if error.can_be_retried())
    }

    fn into_error(self) -> AdminError {
        match self {
            Self::Unused(why) | Self::Refused(why) => reload::not_reloadable(why),
            Self::Unstored(error) | Self::Failed(error) => error,
        }
    }
}

/// The version that has a folder, and the findings of its plan. `None` if that was the active one.
type Deployed = Option<(u32, Vec<Finding>)>;

impl Folder {
    /// `runner` is the store of a runner with a local journal.
    pub(crate) fn new(
        settings: &Settings,
        launch: &Launch,
        versions: &Versions,
        deployments: &Deployments,
        broker: &JetStreamClient,
        runner: Option<&HeedStore>,
    ) -> Self {
        let work = |store: &HeedStore| Work {
            versions: versions.clone(),
            snapshots: store.snapshots(),
            secrets: secrets(settings),
        };

        Self(Arc::new(Shared {
            source: launch.source.clone(),
            versions: versions.clone(),
            deployments: deployments.clone(),
            bucket: Bucket(broker.clone()),
            development: launch.development,
            drain_deadline: settings.time(Key::DrainDeadlineMs),
            runner: runner.map(|store| Runner::Local(work(store)).into()).unwrap_or_default(),
            pending: OnceLock::new(),
            one_at_a_time: Mutex::default(),
        }))
    }

    /// Chooses the application with which the roles start. `last_run` is the one in the store of the runner.
    pub(crate) async fn before_start(&self, last_run: Option<StoredApp>) -> Result<(), ServeError> {
        let Shared { versions, bucket, runner, pending, .. } = &*self.0;
        if !versions.has_folder() {
            return Ok(());
        }

        let folder = versions.latest();
        let active = match versions.wait_for_active(bucket).await {
            Some(active) => active,
            None => match self.0.first_version(&folder, last_run).await {
                Some(app) => Version { app, origin: Origin::default() },
                None => return Ok(()),
            },
        };

        let is_first = active.app.deployment.version == 0;
        let why_not = if runner.get().is_some() {
            match self.0.deploy_patiently(Some(&active), &folder, is_first).await {
                Ok(_) => return Ok(()),
                // An installation without versions needs no permission for the bucket, and has no limit of size.
                Err(NotDeployed::Unstored(error)) if is_first => {
                    tracing::warn!(%error, "the folder runs as version 0, because it cannot be stored");
                    return Ok(());
                }
                Err(NotDeployed::Unused(_)) => return Ok(()),
                Err(why_not) => Some(why_not.into_error().to_string()),
            }
        } else {
            drop(pending.set(Arc::clone(&folder)));
            None
        };

        match (versions.load(active.app).await, why_not) {
            (Ok(app), _) => versions.reloaded(app),
            (Err(why), Some(why_not)) => {
                return Err(ServeError::Conflict(format!(
                    "{why_not}; and the active version cannot run: {why}"
                )));
            }
            (Err(_), None) => {}
        }
        Ok(())
    }

    /// Deploys the folder of the start, as soon as all partitions have owners.
    pub(crate) fn after_start(&self, partitions: Partitions, runners: Upstream) {
        drop(self.0.runner.set(Runner::Shared(partitions, runners)));
        let Some(folder) = self.0.pending.get().cloned() else { return };

        let shared = Arc::clone(&self.0);
        let undecided = FolderState::Undecided(Instant::now() + DECIDE_WITHIN);
        shared.versions.set_folder(&folder, shared.versions.latest().version(), undecided);
        task::spawn(async move {
            let _guard = shared.one_at_a_time.lock().await;
            drop(shared.deploy_patiently(None, &folder, false).await);
        });
    }

    pub(crate) fn reloader(&self) -> Reloader {
        let folder = self.clone();
        Reloader::new(self.0.drain_deadline, move |deadline| {
            let shared = Arc::clone(&folder.0);
            Box::pin(async move {
                let _guard = shared.one_at_a_time.try_lock().map_err(|_| reload::under_way())?;
                shared.reload(deadline).await
            })
        })
    }

    /// Deploys the folder after it was saved, and waits until the roles have switched.
    pub async fn use_saved(&self) -> Result<ReloadReport, ReloadError> {
        let _guard = self.0.one_at_a_time.lock().await;
        self.0.reload(self.0.drain_deadline).await
    }
}

impl Shared {
    async fn reload(&self, deadline: Duration) -> Result<ReloadReport, ReloadError> {
        if !self.versions.has_folder() {
            return Err(reload::not_reloadable("this process has no folder: use `cloudlysis deploy`").into());
        }

        let before = self.versions.latest();
        let source = self.source.clone();
        let folder = Arc::new(task::blocking(move || source.load()).await.map_err(AdminError::unreadable)??);
        reload::check(&self.versions, &before, &folder)?;

        self.versions.set_drain_deadline(deadline);
        let deployed = self.deploy_within(&folder, OWNERS_WITHIN).await;
        let version = deployed.as_ref().ok().and_then(|deployed| Some(deployed.as_ref()?.0));
        let in_flight = self.versions.wait_for_switch(version.unwrap_or(0)).await;

        let Some((_, findings)) = deployed.map_err(NotDeployed::into_error)? else {
            return Ok(ReloadReport::default());
        };
        let changed = reload::changes(&before, &folder);
        let drained = (!changed.is_empty()).then_some(DrainResult::of(in_flight?));
        Ok(ReloadReport { changed, elsewhere: Vec::new(), drained, findings })
    }

    /// What the installation runs if it has no version. `None` if the process has nothing to compare its folder with.
    async fn first_version(&self, folder: &App, last_run: Option<StoredApp>) -> Option<StoredApp> {
        let own = folder.stored();
        if let Some(lost) = last_run.as_ref().filter(|app| app.deployment.version > 0) {
            // The bucket is lost. Only the same files are deployed again without an operator.
            self.versions.expect(lost.deployment.version);
            return lost.has_content_of(&own).then_some(own);
        }

        let first = if self.runner.get().is_some() {
            last_run?
        } else {
            self.agree_on_first(folder, last_run.unwrap_or(own)).await?
        };
        let is_changed = !first.has_content_of(&folder.stored());
        (is_changed && self.deployments.can_compile(&first).await).then_some(first)
    }

    /// Several processes may start with different folders. They all take the version 0 that is stored first.
    async fn agree_on_first(&self, folder: &App, proposed: StoredApp) -> Option<StoredApp> {
        let stored = self.deployments.store_first(proposed.clone(), false).await.unwrap_or(proposed);
        if self.versions.load(stored.clone()).await.is_ok() {
            return Some(stored);
        }

        // It has another name, or needs a secret or a native program that is gone.
        drop(self.deployments.store_first(folder.stored(), true).await);
        None
    }

    /// Tries again while NATS or a partition does not respond. With `needs_no_bucket`, a failure to store the version is final.
    async fn deploy_patiently(
        &self,
        mut active: Option<&Version>,
        folder: &Arc<App>,
        needs_no_bucket: bool,
    ) -> Result<Deployed, NotDeployed> {
        loop {
            match self.deploy_and_report(active, folder).await {
                Err(NotDeployed::Unstored(error)) if needs_no_bucket => {
                    return Err(NotDeployed::Unstored(error));
                }
                Err(why_not) if why_not.can_be_retried() => sleep(RETRY_AFTER).await,
                result => return result,
            }
            active = active.filter(|_| needs_no_bucket && self.versions.highest() == 0);
        }
    }

    async fn deploy_within(&self, folder: &Arc<App>, time: Duration) -> Result<Deployed, NotDeployed> {
        let latest = Instant::now() + time;
        loop {
            match self.deploy_and_report(None, folder).await {
                Err(why_not) if why_not.can_be_retried() && Instant::now() < latest => {
                    sleep(RETRY_AFTER).await
                }
                result => return result,
            }
        }
    }

    /// Tells `/ready` what has become of the folder. Without `active`, it reads the active version.
    async fn deploy_and_report(
        &self,
        active: Option<&Version>,
        folder: &Arc<App>,
    ) -> Result<Deployed, NotDeployed> {
        let active = match active {
            Some(active) => active.clone(),
            None => self.deployments.active_version().await?,
        };
        let result = self.deploy(&active, folder).await;

        let state = match &result {
            Ok(deployed) => FolderState::Deployed(deployed.as_ref().map_or(0, |(version, _)| *version)),
            Err(NotDeployed::Unused(why)) => FolderState::Unused(why.clone()),
            Err(NotDeployed::Refused(why)) => FolderState::Refused(why.clone()),
            Err(why_not) if why_not.can_be_retried() => return result,
            Err(NotDeployed::Unstored(error) | NotDeployed::Failed(error)) => {
                FolderState::Refused(format!("the folder is not deployed: {error}"))
            }
        };
        self.versions.set_folder(folder, active.app.deployment.version, state);
        result
    }

    async fn deploy(&self, active: &Version, folder: &Arc<App>) -> Result<Deployed, NotDeployed> {
        let next = folder.stored();
        let highest = self.deployments.highest(&active.app).await?;
        let is_active = active.app.has_content_of(&next);
        let is_current = is_active && highest == active.app.deployment.version;

        // One machine that has never changed its folder needs no bucket.
        if is_current && highest == 0 && self.has_local_journal() {
            return Ok(None);
        }

        let seen = self.record(active, folder).await;
        if is_current {
            return Ok(None);
        }
        if active.app.deployment.version > 0 && !is_active {
            self.check_is_new(active, &next, &seen?).await?;
            self.check_variables(active, folder)?;
        }

        let (before, after) = self.deployments.load_both(active.app.clone(), next).await?;
        let work = self.open_work(&before, &after).await?;
        let plan = self.deployments.finish_plan(&before, &after, &work).await?;

        let is_shown = |finding: &&Finding| match finding.severity {
            Severity::Error => true,
            // Those of the manifests were logged when the folder was read.
            Severity::Warning => finding.section != Section::Manifests,
            Severity::Note => false,
        };
        let findings = Vec::from_iter(plan.findings.iter().filter(is_shown).cloned());
        let stops_runner =
            work.definitions.values().filter(|open| open.instances > 0).count() > DEFINITIONS_MAX;
        match self.development.filter(|_| !stops_runner) {
            Some(development) => (development.print_findings)(&findings),
            None => refuse_for(&findings, plan.obstacles_to_folder(&work))?,
        }

        let version = highest + 1;
        let deployment = plan.deployment_of_folder(&before, &after, version, &work);
        let origin = Origin {
            author: Some(
                address::machine_name().map_or(AUTHOR.to_owned(), |name| format!("{AUTHOR} of {name}")),
            ),
            ..Origin::default()
        };
        let app = StoredApp { deployment, ..after.stored() };
        if !self
            .deployments
            .add(active.app.clone(), app, &plan, origin)
            .await
            .map_err(NotDeployed::Unstored)?
        {
            let detail = "somebody else has deployed meanwhile: try again";
            return Err(AdminError::new(Kind::Unavailable, "version_conflict", detail).into());
        }
        Ok(Some((version, findings)))
    }

    fn has_local_journal(&self) -> bool {
        matches!(self.runner.get(), Some(Runner::Local(_)))
    }

    /// Records that this machine has the folder.
    async fn record(&self, active: &Version, folder: &App) -> Result<Seen, AdminError> {
        let own = self.deployments.seen_folder(&folder.fingerprint, active.app.deployment.version);
        let own = own.expect("a process with all roles has an aggregate node");
        Ok(Seen { all: self.bucket.add_seen_folder(&own).await.map_err(of_bucket)?, own })
    }

    async fn check_is_new(&self, active: &Version, next: &StoredApp, seen: &Seen) -> Result<(), NotDeployed> {
        let number = active.app.deployment.version;
        let is_alone = match self.runner.get() {
            Some(Runner::Shared(_, runners)) => runners.each_address().len() == 1 && seen.has_one_machine(),
            Some(Runner::Local(_)) | None => true,
        };

        for earlier in (0..number).rev().take(if is_alone { 0 } else { EARLIER_MAX }) {
            let Some(Version { app, .. }) = self.bucket.version(earlier).await.map_err(of_bucket)? else {
                continue;
            };

            // Machines can have other variables, so these count only if the files have not changed.
            if app.has_content_of(next) || (app.files == next.files && active.app.files != next.files) {
                return Err(NotDeployed::Unused(format!(
                    "the folder is not used, because it has version {earlier}, and version {number} is active: update its files and \
                     variables. Only if you want to go back, use `cloudlysis rollback {earlier}`"
                )));
            }
        }

        if seen.is_new(is_alone) {
            return Ok(());
        }
        Err(NotDeployed::Unused(older_than(number)))
    }

    /// A folder inherits no variables. So it would silently take back a value that `deploy` has set.
    fn check_variables(&self, active: &Version, folder: &App) -> Result<(), NotDeployed> {
        let is_of_folder = active.origin.author.as_ref().is_some_and(|author| author.starts_with(AUTHOR));
        if is_of_folder || active.origin.rollback_to.is_some() || self.development.is_some() {
            return Ok(());
        }

        match active.app.variables.keys().find(|name| !folder.variables.contains_key(*name)) {
            Some(name) => Err(NotDeployed::Refused(format!(
                "the folder is not deployed, because the active version sets the variable `{name}`: start with `--var {name}=VALUE`, \
                 or use `cloudlysis deploy`"
            ))),
            None => Ok(()),
        }
    }

    async fn open_work(&self, active: &Arc<App>, next: &Arc<App>) -> Result<OpenWork, NotDeployed> {
        let waiting = |what: String| AdminError::new(Kind::Unavailable, "node_unavailable", what);
        let (partitions, runners) = match self.runner.get() {
            Some(Runner::Local(work)) => {
                return Ok(work.for_change(Arc::clone(active), Arc::clone(next)).await?);
            }
            Some(Runner::Shared(partitions, runners)) if !partitions.layout().0.is_empty() => {
                (partitions, runners)
            }
            Some(Runner::Shared(..)) | None => {
                return Err(waiting("the partitions are not known yet".to_owned()).into());
            }
        };

        let next = next.stored();
        let mut work = OpenWork::default();
        for store in
            partitions.numbers().into_iter().map(|number| partitions.settings().store_name_in(number))
        {
            let each = runners.each_address().into_iter().map(|runner| runner.of_store(&store));
            let responses =
                each.map(|runner| Box::pin(ask(runner, Operation::PlanWork, &next, OPEN_WORK_WITHIN)));
            let of_owner = futures_util::future::select_ok(responses).await;
            work.add(of_owner.map_err(|()| waiting(format!("the owner of `{store}` does not respond")))?.0);
        }

        // A peer that does not respond reads the active version before it serves again.
        let body = NodeVersionBody { app: Some(next) };
        for peer in runners.each_address() {
            let Ok(Nodes { nodes }) = ask(peer, Operation::PlanNodes, &body, PEER_WITHIN).await else {
                continue;
            };
            if let Some(NodeVersion { name, problem: Some(problem), .. }) = nodes.into_iter().next() {
                return Err(NotDeployed::Refused(format!(
                    "the folder is not deployed, because {name} cannot run it: {problem}"
                )));
            }
        }
        Ok(work)
    }
}

/// Logs the findings, and fails if there are obstacles. A title has no stored value, so `/ready` may show it.
fn refuse_for<'p>(
    findings: &[Finding],
    obstacles: impl Iterator<Item = &'p Finding>,
) -> Result<(), NotDeployed> {
    for Finding { id, title, remedy, .. } in findings {
        tracing::warn!(id, remedy, "the plan of the folder finds: {title}");
    }

    let errors = Vec::from_iter(obstacles.map(|Finding { id, title, .. }| format!("error {id}: {title}")));
    if errors.is_empty() {
        return Ok(());
    }
    Err(NotDeployed::Refused(format!(
        "the folder is not deployed, because it would give a wrong value or lose work: {}. `cloudlysis plan` shows the remedies, \
         and `cloudlysis deploy` can accept an error",
        errors.join("; ")
    )))
}

async fn ask<T: DeserializeOwned>(
    runner: Upstream,
    operation: Operation,
    body: &(impl Serialize + Sync),
    within: Duration,
) -> Result<T, ()> {
    let target = operation.route().to_owned();
    let request =
        OperateRequest { changes: true, target, body: json::encode(body), ..OperateRequest::default() };
    let call = Call { is_shortened: true, ..Call::within(within) };

    match runner.call("/node.admin.v1.NodeAdmin/Operate", &request, Retry::IfNotSent, call).await {
        Ok(OperateResponse { status: 200, body, .. }) => serde_json::from_slice(&body).map_err(drop),
        Ok(_) | Err(_) => Err(()),
    }
}
