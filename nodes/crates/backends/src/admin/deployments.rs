//! Plans and deployments. An aggregate node makes them, because it has the native programs and can read the events.
//!
//! ```text
//! candidate ─► every process: can it run this? ─► every partition: its open work ─► plan ─► the version is added
//! ```
//!
//! The command line makes these requests one after the other. Only the last one changes something.
//!
//! Limit: one request extends the index of shapes for `INDEX_WITHIN`.

use super::messages::versions::{
    Awaited, Candidate, CandidateBody, DeployBody, ListedVersion, OpenInstances, Planned, VersionsPage,
};
use super::rows;
use super::verbs::Operation;
use crate::runner::Application;
use crate::upstream::{Call, Retry, Upstream, denial_of};
use crate::versions::stored_events::{self, NoResponse, Sample};
use crate::versions::{self, AskNode, LEASE_MARGIN, LEASE_OF_ROLES, Unanswered, VERSION_LEASE, Versions};
use cloudlysis_core::access::DEPLOYER_ROLE;
use cloudlysis_core::manifest::{self, App, Deployment, EffectDef, Overrides, StoredApp};
use cloudlysis_core::members::Registration;
use cloudlysis_core::plan::shapes::Shapes;
use cloudlysis_core::plan::{Finding, Plan, Planner, Severity, review_definitions, unfit_definitions};
use cloudlysis_core::saga::queries::open_work::OpenWork;
use cloudlysis_core::wire::id::derive_hex;
use cloudlysis_core::{CollectTree, json};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::erasure::members::Members;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use cloudlysis_io_nats::versions::{
    Bucket, Claims, Origin, SeenFolder, VERSION_BYTES_MAX, Version, VersionsError,
};
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::application::{self, ApplicationError, Source};
use cloudlysis_process::operator;
use cloudlysis_proto::node::{OperateRequest, OperateResponse};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

const INDEX_WITHIN: Duration = Duration::from_secs(3);
/// The index is stored in the bucket when it has grown by this number of messages.
const STORE_INDEX_AFTER: u64 = 20_000;
const PAGE_MAX: usize = 100;
const ASK_WITHIN: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub struct Deployments {
    pub(super) versions: Versions,
    bucket: Bucket,
    members: Members,
    /// The index, and its last sequence in the bucket.
    shapes: Arc<Mutex<(Shapes, u64)>>,
    /// The folder of this process if it has one, and the id of its store.
    folder: Option<(Source, String)>,
}

fn invalid(error: &ApplicationError) -> AdminError {
    AdminError::new(Kind::Invalid, "invalid_manifests", format!("the application has errors:\n{error}"))
}

#[must_use]
pub fn of_bucket(error: VersionsError) -> AdminError {
    let (kind, code) = match error {
        VersionsError::NoResponse => (Kind::Unavailable, "broker_away"),
        VersionsError::Refused(_) | VersionsError::Unreadable { .. } => {
            (Kind::BrokerRefused, "broker_refused")
        }
    };
    AdminError::new(kind, code, error.to_string())
}

fn of_stream(error: NoResponse) -> AdminError {
    AdminError::new(Kind::Unavailable, "broker_away", error.to_string())
}

fn conflict(detail: String) -> AdminError {
    AdminError::new(Kind::Refused, "version_conflict", detail)
}

async fn load(stored: StoredApp, versions: &Versions) -> Result<App, AdminError> {
    let own = versions.latest();
    let loaded = task::blocking(move || application::load_stored(&stored, &own.zones)).await;
    loaded.map_err(AdminError::unreadable)?.map_err(|error| invalid(&error))
}

impl Deployments {
    #[must_use]
    pub fn new(versions: Versions, broker: JetStreamClient, folder: Option<(Source, String)>) -> Self {
        let members = Members::new(broker.clone());
        Self { versions, bucket: Bucket(broker), members, shapes: Arc::default(), folder }
    }

    /// The active version, or else what this node runs.
    pub async fn active_version(&self) -> Result<Version, AdminError> {
        let active = versions::active(&self.bucket).await.map_err(of_bucket)?;
        Ok(active
            .unwrap_or_else(|| Version { app: self.versions.latest().stored(), origin: Origin::default() }))
    }

    async fn active(&self) -> Result<StoredApp, AdminError> {
        Ok(self.active_version().await?.app)
    }

    pub(super) async fn list(
        &self,
        before: Option<u32>,
        limit: Option<usize>,
    ) -> Result<VersionsPage, AdminError> {
        let Some(active) = self.bucket.active().await.map_err(of_bucket)? else {
            return Ok(VersionsPage { versions: Vec::new(), next: None });
        };
        let active = active.app.deployment.version;

        let mut page = VersionsPage { versions: Vec::new(), next: None };
        for number in (0..before.unwrap_or(u32::MAX).min(active + 1))
            .rev()
            .take(limit.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX))
        {
            page.next = (number > 0).then_some(number);
            let Some(version) = self.bucket.version(number).await.map_err(of_bucket)? else { continue };
            let accepted = version.accepted_without_values();
            let Version { app, origin } = version;

            let has_claims = !app.deployment.unclaimed.is_empty();
            let claims =
                if has_claims { Some(self.bucket.claims(number).await.map_err(of_bucket)?) } else { None };
            let Origin { author, at, changes, rollback_to, .. } = origin;
            let at = at.rfc3339();
            let active = number == active;
            page.versions.push(ListedVersion {
                version: number,
                active,
                author,
                at,
                changes,
                accepted,
                rollback_to,
                claims,
            });
        }
        Ok(page)
    }

    /// The application that a request names, with the variables that it inherits.
    pub(super) async fn candidate(&self, body: CandidateBody) -> Result<Candidate, AdminError> {
        let CandidateBody { files, version, variables, reset } = body;
        let active = self.active().await?;
        let from_version = active.deployment.version;
        let (mut app, rollback_to) = match files {
            Some(files) => (StoredApp { files, ..active }, None),
            None => {
                let number = match version {
                    Some(number) => number,
                    None => self.previous(from_version).await?,
                };
                let missing = || {
                    let which =
                        version.map_or("earlier version".to_owned(), |number| format!("version {number}"));
                    let detail = format!("there is no {which}: `cloudlysis versions` lists them");
                    AdminError::new(Kind::NotFound, "version_not_found", detail)
                };
                (self.bucket.version(number).await.map_err(of_bucket)?.ok_or_else(missing)?.app, Some(number))
            }
        };

        if let Some(name) = reset.iter().find(|name| app.variables.remove(*name).is_none()) {
            return Err(AdminError::invalid("reset", format!("no deployment has set the variable `{name}`")));
        }

        let own = self.versions.latest();
        let files = app.source_files();
        let overrides = Overrides {
            explicit: variables,
            environment: app.variables,
            zones: own.zones.clone(),
            shows_values: false,
        };
        let loaded = task::blocking(move || application::load_files(&files, &overrides)).await;
        let (loaded, mut warnings) =
            loaded.map_err(AdminError::unreadable)?.map_err(|error| invalid(&error))?;

        // What a node has run can come back.
        if let Some(errors) = warnings.take_certain().filter(|_| rollback_to.is_none()) {
            return Err(invalid(&ApplicationError::Diagnostics(errors)));
        }
        if loaded.name != own.name {
            return Err(AdminError::invalid(
                "app",
                format!("the nodes run `{}`, and not `{}`", own.name, loaded.name),
            ));
        }
        if loaded.roles.keys().any(|role| role.as_str() == DEPLOYER_ROLE) {
            let detail = format!(
                "`{DEPLOYER_ROLE}` would hide the built-in role, so nobody could deploy again: rename it"
            );
            return Err(AdminError::invalid("role", detail));
        }

        let app = loaded.stored();
        check_size(&app)?;
        Ok(Candidate { app, from_version, rollback_to })
    }

    /// The target of a rollback without a number. Its repetition must not bring back what it has removed.
    async fn previous(&self, active: u32) -> Result<u32, AdminError> {
        let stored = self.bucket.version(active).await.map_err(of_bucket)?;
        match stored.and_then(|stored| stored.origin.rollback_to) {
            Some(earlier) => Err(conflict(format!(
                "version {active} is a rollback to version {earlier} already: name the version that you want"
            ))),
            None => Ok(active.saturating_sub(1)),
        }
    }

    pub(super) async fn plan(&self, next: StoredApp, work: OpenWork) -> Result<Planned, AdminError> {
        let (active, next) = self.load_both(self.active().await?, next).await?;
        Ok(self.make_plan(&active, &next, work).await?.map_or_else(|indexing| indexing, Planned::Planned))
    }

    /// The plan for a change, however long the index takes.
    pub async fn finish_plan(
        &self,
        active: &Arc<App>,
        next: &Arc<App>,
        work: &OpenWork,
    ) -> Result<Plan, AdminError> {
        loop {
            if let Ok(plan) = self.make_plan(active, next, work.clone()).await? {
                return Ok(plan);
            }
        }
    }

    pub async fn can_compile(&self, app: &StoredApp) -> bool {
        load(app.clone(), &self.versions).await.is_ok()
    }

    pub async fn load_both(
        &self,
        active: StoredApp,
        next: StoredApp,
    ) -> Result<(Arc<App>, Arc<App>), AdminError> {
        // A version that this node cannot load must not prevent the rollback.
        let deployment = active.deployment.clone();
        let active = match load(active, &self.versions).await {
            Ok(active) => active,
            Err(_) => App::clone(&self.versions.latest()).deployed(deployment),
        };
        Ok((Arc::new(active), Arc::new(load(next, &self.versions).await?)))
    }

    /// The inner error is the progress of the index.
    async fn make_plan(
        &self,
        active: &Arc<App>,
        next: &Arc<App>,
        work: OpenWork,
    ) -> Result<Result<Plan, Planned>, AdminError> {
        let (shapes, end) = self.extend_index().await?;
        if shapes.last_seq < end {
            return Ok(Err(Planned::Indexing { read: shapes.last_seq, of: end }));
        }

        let kinds = {
            let planner = Planner::new(active, next, &shapes);
            next.aggregates.keys().filter(|kind| planner.concerns(kind)).cloned().collect_tree()
        };
        let mut samples = Vec::new();
        stored_events::sample(&self.bucket.0, &shapes, &kinds, |sample| samples.push(sample))
            .await
            .map_err(of_stream)?;

        let active = Arc::clone(active);
        let next = Arc::clone(next);
        let plan = task::blocking(move || {
            let mut planner = Planner::new(&active, &next, &shapes);
            for sample in samples {
                match sample {
                    Sample::Example(example) => planner.check_example(&example),
                    Sample::History(history) => planner.check_history(&history),
                    Sample::Skipped => planner.skip_history(),
                }
            }
            planner.finish(&work)
        });
        Ok(Ok(plan.await.map_err(AdminError::unreadable)?))
    }

    /// Returns the index, and the sequence that it must reach.
    async fn extend_index(&self) -> Result<(Shapes, u64), AdminError> {
        let (stream, end) = stored_events::extent(&self.bucket.0).await.map_err(of_stream)?;
        let (shapes, stored_seq) = &mut *self.shapes.lock().await;

        let is_valid = |shapes: &Shapes| shapes.stream == stream && shapes.last_seq <= end;
        if !is_valid(shapes) {
            (*shapes, *stored_seq) = (Shapes::of_stream(stream.clone()), 0);
        }
        if end - shapes.last_seq >= STORE_INDEX_AFTER
            && let Ok(Some(stored)) = self.bucket.shapes().await
            && is_valid(&stored)
            && stored.last_seq > shapes.last_seq
        {
            (*stored_seq, *shapes) = (stored.last_seq, stored);
        }

        stored_events::index(&self.bucket.0, shapes, end, Instant::now() + INDEX_WITHIN)
            .await
            .map_err(of_stream)?;
        if shapes.last_seq - *stored_seq >= STORE_INDEX_AFTER {
            *stored_seq = shapes.last_seq;
            if let Err(error) = self.bucket.set_shapes(shapes).await {
                tracing::warn!(%error, "the index of `plan` is kept only in memory");
            }
        }
        Ok((shapes.clone(), end))
    }

    /// Adds a version, unless its plan has an error that is not accepted. A repetition adds none.
    pub(super) async fn deploy(&self, body: DeployBody) -> Result<Planned, AdminError> {
        let DeployBody { app, work, accept, strict, expect, rollback_to } = body;
        let stored = self.active().await?;
        let from = stored.deployment.version;

        let highest = self.highest(&stored).await?;
        if from > 0 && from == highest && app.has_content_of(&stored) {
            return Ok(Planned::Active {
                version: from,
                plan: Plan { from_version: from, ..Plan::default() },
                awaited: self.awaited(!self.versions.latest().roles.is_empty()).await?,
            });
        }
        if let Some(expected) = expect.filter(|expected| *expected != from) {
            return Err(conflict(format!(
                "version {from} is active, and not {expected}: somebody else has deployed"
            )));
        }

        let (active, next) = self.load_both(stored.clone(), app).await?;
        let plan = match self.make_plan(&active, &next, work).await? {
            Ok(plan) if plan.obstacles(strict, &accept).next().is_none() => plan,
            Ok(plan) => return Ok(Planned::Planned(plan)),
            Err(indexing) => return Ok(indexing),
        };

        let version = highest + 1;
        let app = StoredApp { deployment: plan.deployment(&active, &next, version), ..next.stored() };
        let origin = Origin { author: operator::caller(), rollback_to, ..Origin::default() };

        // A restart must not take this version back with the files that the folder has now.
        if let Some(folder) = self.read_folder(from).await {
            self.bucket.add_seen_folder(&folder).await.map_err(of_bucket)?;
        }
        if !self.add(stored, app, &plan, origin).await? {
            return Err(conflict("somebody else has deployed meanwhile: plan again".to_owned()));
        }
        Ok(Planned::Active { version, plan, awaited: self.awaited(changes_rights(&active, &next)).await? })
    }

    /// Who must confirm the active version. A process that registers later reads that version first.
    async fn awaited(&self, may_withdraw_rights: bool) -> Result<Awaited, AdminError> {
        let members = match self.members.list().await {
            Ok(members) => members,
            // Such a user cannot register either.
            Err(ErasureError::Denied) => Vec::new(),
            Err(error) => return Err(AdminError::new(Kind::Unavailable, "broker_away", error.to_string())),
        };
        let processes =
            members.into_iter().map(|member| member.registration).filter(Registration::may_decide);

        let lease = if may_withdraw_rights { LEASE_OF_ROLES } else { VERSION_LEASE } + LEASE_MARGIN;
        Ok(Awaited {
            processes: processes.map(|process| process.name).collect_tree(),
            lease_ms: lease.as_secs() * 1_000,
        })
    }

    /// The highest number of a version. Numbers must rise, also after the loss of the bucket.
    pub async fn highest(&self, active: &StoredApp) -> Result<u32, AdminError> {
        let in_events = stored_events::last_version(&self.bucket.0).await.map_err(of_stream)?.unwrap_or(0);
        Ok(active.deployment.version.max(in_events).max(self.versions.highest()))
    }

    /// Describes the folder of this process, if its files have this fingerprint while this version is active.
    #[must_use]
    pub fn seen_folder(&self, fingerprint: &str, version: u32) -> Option<SeenFolder> {
        let (Source { overrides, .. }, machine) = self.folder.as_ref()?;
        let variables = serde_json::json!([overrides.explicit, overrides.environment]).to_string();
        Some(SeenFolder {
            machine: machine.clone(),
            content: derive_hex(&[fingerprint, &variables]),
            version,
        })
    }

    async fn read_folder(&self, version: u32) -> Option<SeenFolder> {
        let path = self.folder.as_ref()?.0.folder.clone();
        let files = task::blocking(move || application::read_manifests(&path)).await.ok()?.ok()?;
        self.seen_folder(&manifest::fingerprint(&files), version)
    }

    /// Stores version 0, and returns it. Without `replaces`, one that is stored already stays.
    pub async fn store_first(&self, app: StoredApp, replaces: bool) -> Result<StoredApp, AdminError> {
        self.bucket.create_if_missing().await.map_err(of_bucket)?;
        let first = Version { app, origin: Origin { at: Clock::default().now().wall, ..Origin::default() } };
        if replaces {
            self.bucket.replace_first(&first).await.map_err(of_bucket)?;
        } else if !self.bucket.add(&first).await.map_err(of_bucket)? {
            return Ok(self.bucket.version(0).await.map_err(of_bucket)?.unwrap_or(first).app);
        }
        Ok(first.app)
    }

    /// Adds the version that follows `before`. Returns `false` if another deployment has overtaken this one.
    pub async fn add(
        &self,
        before: StoredApp,
        app: StoredApp,
        plan: &Plan,
        origin: Origin,
    ) -> Result<bool, AdminError> {
        let (from, number) = (before.deployment.version, app.deployment.version);
        check_size(&app)?;
        if self.active().await?.deployment.version != from {
            return Ok(false);
        }

        self.bucket.create_if_missing().await.map_err(of_bucket)?;
        if let Err(error) = self.bucket.remove_old_versions().await {
            tracing::warn!(%error, "old versions of the application cannot be removed");
        }
        if from == 0 && self.versions.has_folder() {
            self.store_first(before, true).await?;
        }

        let continues_claims = plan.unclaimed.is_empty() && !app.deployment.unclaimed.is_empty();
        let accepted = plan.with_severity(Severity::Error).map(|error| error.title.clone()).collect();
        let origin = Origin {
            at: Clock::default().now().wall,
            changes: plan.changes.clone(),
            accepted,
            quotes_no_value: true,
            ..origin
        };
        let version = Version { app, origin };
        if !self.bucket.add(&version).await.map_err(of_bucket)? {
            return Ok(false);
        }

        let Origin { author, accepted, rollback_to, .. } = version.origin;
        tracing::info!(
            version = number,
            author,
            rollback_to,
            ?accepted,
            "a version of the application is deployed"
        );
        self.versions.expect(number);

        // Without the cursor, the claims only begin again.
        if continues_claims && let Ok(claims) = self.bucket.claims(from).await {
            drop(self.bucket.set_claims(number, &Claims { worker: None, ..claims }).await);
        }
        Ok(true)
    }
}

/// Whether a role is removed, or has other rights.
fn changes_rights(active: &App, next: &App) -> bool {
    active
        .roles
        .iter()
        .any(|(name, role)| next.roles.get(name).is_none_or(|later| later.rights() != role.rights()))
}

/// The guards of a version do not count.
fn check_size(app: &StoredApp) -> Result<(), AdminError> {
    let bytes = json::encode(&StoredApp { deployment: Deployment::default(), ..app.clone() }).len();
    if bytes > VERSION_BYTES_MAX {
        return Err(AdminError::too_large("files", bytes, VERSION_BYTES_MAX));
    }
    Ok(())
}

/// How a gateway without a connection to NATS learns of deployments.
pub fn ask_node(node: Upstream) -> AskNode {
    Box::new(move |after| Box::pin(active_at(node.clone(), after)))
}

async fn active_at(node: Upstream, after: u32) -> Result<Option<StoredApp>, Unanswered> {
    let target = format!("{}?after={after}", Operation::VersionActive.route());
    let request = OperateRequest { target, ..OperateRequest::default() };
    let call = Call { is_shortened: true, ..Call::within(ASK_WITHIN) };

    let response = node.call("/node.admin.v1.NodeAdmin/Operate", &request, Retry::IfNotSent, call).await;
    let OperateResponse { status, body, .. } = response.map_err(|status| Unanswered {
        why: status.message().to_owned(),
        is_refused: denial_of(&status).is_some(),
    })?;
    let active = serde_json::from_slice(&body).ok().filter(|_| status == 200);
    active.ok_or_else(|| Unanswered { why: format!("status {status}"), is_refused: false })
}

/// The same application, whose sagas quote no value in their errors. A plan shows why a `migrate` fails.
fn hiding_values(app: &App) -> App {
    let mut app = app.clone();
    app.sagas.values_mut().for_each(|saga| Arc::make_mut(saga).names.hides_values = true);
    app
}

/// The open work of one partition of a runner.
#[derive(Clone, Debug)]
pub struct Work {
    pub versions: Versions,
    pub snapshots: Snapshots,
    pub secrets: Secrets,
}

impl Work {
    /// # Errors
    /// If the application is invalid, or the store cannot be read.
    pub async fn for_plan(&self, next: StoredApp) -> Result<OpenWork, AdminError> {
        self.for_change(self.versions.latest(), Arc::new(load(next, &self.versions).await?)).await
    }

    /// The same for a process that may not run the active version yet.
    pub async fn for_change(&self, active: Arc<App>, next: Arc<App>) -> Result<OpenWork, AdminError> {
        let mut work = self.read(Some(Arc::new(hiding_values(&next)))).await?;

        for open in work.effects.values_mut() {
            let mut kept =
                open.kept_definitions.iter().filter_map(|stored| EffectDef::of_stored(stored).ok());
            open.missing_secret =
                kept.find_map(|def| self.secrets.check(&def).err()).map(|error| error.to_string());
        }

        let reviewed = task::blocking(move || {
            review_definitions(&active, &next, &mut work);
            work
        });
        reviewed.await.map_err(AdminError::unreadable)
    }

    /// Logs the open instances that do not fit the application, now and after each change. Runs until the runner ends.
    pub async fn warn_of_unfit(self, mut application: watch::Receiver<Application>) {
        loop {
            let app = Arc::clone(&application.borrow_and_update().app);
            let work = self.read(None).await.unwrap_or_default();
            let findings = task::blocking(move || unfit_definitions(&app, &work)).await.unwrap_or_default();
            for Finding { message, count, remedy, .. } in findings {
                tracing::warn!(
                    instances = count,
                    remedy,
                    "open instances do not fit the manifests: {message}"
                );
            }

            if application.changed().await.is_err() {
                return;
            }
        }
    }

    pub(super) async fn instances(&self) -> Result<OpenInstances, AdminError> {
        let app = self.versions.latest();
        let mut open = OpenInstances::default();
        for (hash, definition) in
            self.read(None).await?.definitions.into_iter().filter(|(_, open)| open.instances > 0)
        {
            let version = app.deployment.definitions.get(&hash).copied().unwrap_or(0);
            *open.instances.entry(version).or_default() += definition.instances;
        }
        Ok(open)
    }

    async fn read(&self, next: Option<Arc<App>>) -> Result<OpenWork, AdminError> {
        let now = Clock::default().now();
        rows::read_in_thread(&self.snapshots.up_to_date().await, move |txn| {
            OpenWork::read(txn, next.as_deref(), now)
        })
        .await
    }
}
