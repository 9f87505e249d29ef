//! Reload: a process reads its manifests again, checks them, and uses either all of them or none.
//!
//! ```text
//! read ─► check ─► compare ─► drain the machine ─► swap ─► recover it from its store ─► report
//!   └───────┴─────────┴── an error: the old manifests stay in use, nothing has changed
//! ```
//!
//! The machine gets its new definitions in the same way as at a start: it is recovered from its store. It is drained first,
//! so that calls in flight get their responses. Settings are not read again; they only change with a restart.
//!
//! In `dev`, the process has other nodes beside the runner (`local_nodes`). They change together.

mod local_nodes;
mod partitions;

pub use local_nodes::LocalNode;
pub use partitions::Reloaders;

use super::{fields, rows};
use crate::runner::Application;
use crate::versions::Versions;
use cloudlysis_core::drain::Report;
use cloudlysis_core::manifest::{App, SagaDef};
use cloudlysis_core::plan::why_plan_is_needed;
use cloudlysis_core::runner::Mode;
use cloudlysis_core::saga::DEFINITIONS_MAX;
use cloudlysis_core::saga::queries::{self, InstanceFilter};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{CollectTree, Fence, Halt, ReadTxn, Table, effect};
use cloudlysis_io_nats::connect::Connection;
use cloudlysis_io_nats::http::Proxy;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::application::ApplicationError;
use cloudlysis_process::partition::Reload;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};
use thiserror::Error;
use tokio::sync::{Mutex, OwnedMutexGuard, mpsc, watch};

/// The longest deadline that a caller can set.
const DEADLINE_MS_MAX: u64 = 600_000;
/// How long to wait for the report after the deadline. A machine always ends its drain by the deadline, so a later report
/// means that its shell does not work.
const SLACK: Duration = Duration::from_secs(5);

/// Reads the current manifests.
pub type Read = Arc<dyn Fn() -> Result<App, ApplicationError> + Send + Sync>;

/// The parts of a process that a reload needs.
#[derive(Clone)]
pub struct ReloadContext {
    pub read: Read,
    /// The gateway of the process takes its application from there.
    pub versions: Versions,
    /// The part of the application that the runner executes. It only uses the manifests of this part.
    pub mode: Mode,
    /// The application that the runner executes.
    pub current: watch::Sender<Application>,
    /// The connection for effects that call services over the broker.
    pub connection: Connection,
    /// The secrets of effects.
    pub secrets: Secrets,
    pub proxy: Option<Proxy>,
    /// Sends the reload to the partition.
    pub partition: mpsc::Sender<Reload>,
    pub snapshots: Snapshots,
    /// The other nodes of the process.
    pub local_nodes: Vec<LocalNode>,
    /// The default deadline for requests in flight.
    pub deadline: Duration,
}

impl fmt::Debug for ReloadContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloads").field("mode", &self.mode).finish_non_exhaustive()
    }
}

/// Why new manifests are not used.
#[derive(Debug, Error)]
pub enum ReloadError {
    #[error("nothing was changed: {0}")]
    Manifests(#[from] ApplicationError),
    #[error("{0}")]
    Refused(#[from] AdminError),
}

impl From<ReloadError> for AdminError {
    fn from(error: ReloadError) -> Self {
        let detail = error.to_string();
        match error {
            ReloadError::Manifests(_) => Self::new(Kind::Unusable, "invalid_manifests", detail),
            ReloadError::Refused(error) => error,
        }
    }
}

/// Which sagas and effects may be missing from the new manifests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Removable {
    /// Those without open instances or calls.
    Finished,
    /// All, as at a restart.
    All,
}

/// Reloads the nodes of a process. Only one reload can run at a time.
#[derive(Clone, Debug)]
pub struct Reloader {
    reloads: ReloadContext,
    one_at_a_time: Arc<Mutex<()>>,
    /// All partitions of the runner, and the number of this one.
    others: Option<(Reloaders, u32)>,
}

/// How a manifest differs from the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Difference {
    Added,
    Changed,
    Removed,
}

/// A manifest that was added, changed or removed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Change {
    /// `saga`, `schedule`, `effect`, `aggregate`, `projection`, `role`, or `app`.
    pub kind: Cow<'static, str>,
    pub name: Name,
    pub change: Difference,
}

/// The result of a reload.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReloadReport {
    /// Changes that the process now uses.
    pub changed: Vec<Change>,
    /// Changes that other processes use after their next start.
    pub elsewhere: Vec<Change>,
    /// Absent if nothing changed, because then the machine was not drained.
    #[serde(flatten)]
    pub drained: Option<DrainResult>,
}

/// The result of the drain before a reload.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DrainResult {
    /// Whether nothing was in flight.
    pub clean: bool,
    /// Requests without a response.
    pub in_flight: usize,
}

/// The manifests of one kind that were added, changed or removed. `kind` only labels the results.
fn differences<D: PartialEq>(
    kind: &'static str,
    old: &BTreeMap<Name, Arc<D>>,
    new: &BTreeMap<Name, Arc<D>>,
) -> Vec<Change> {
    let names: BTreeSet<&Name> = old.keys().chain(new.keys()).collect_tree();
    let compare = |name: &Name| match (old.get(name), new.get(name)) {
        (None, None) => None,
        (None, Some(_)) => Some(Difference::Added),
        (Some(_), None) => Some(Difference::Removed),
        (Some(old), Some(new)) => (old != new).then_some(Difference::Changed),
    };
    let change = |name: &Name| Some(Change { kind: kind.into(), name: name.clone(), change: compare(name)? });
    names.into_iter().filter_map(change).collect()
}

fn types_without_pin(saga: &SagaDef) -> Option<serde_json::Map<String, serde_json::Value>> {
    let mut types: serde_json::Map<_, _> = serde_json::from_str(saga.types.as_ref()?).ok()?;
    types.remove("pin");
    Some(types)
}

/// Each saga has the sources of all views and commands. Only those of its own steps make it another one.
fn saga_differences(old: &App, new: &App) -> Vec<Change> {
    let mut comparable = new.sagas.clone();
    for (name, saga) in &mut comparable {
        if let Some(before) =
            old.sagas.get(name).filter(|before| before.source_types() == saga.source_types())
        {
            Arc::make_mut(saga).step_sources = Arc::clone(&before.step_sources);

            // A changed effect or child is reported by itself.
            if before.hash == saga.hash && types_without_pin(before) == types_without_pin(saga) {
                let saga = Arc::make_mut(saga);
                saga.pin.clone_from(&before.pin);
                saga.types.clone_from(&before.types);
            }
        }
    }
    differences("saga", &old.sagas, &comparable)
}

/// Compares the manifests of one kind.
type Compare = fn(&App, &App) -> Vec<Change>;

/// The manifests that only local nodes use.
const OF_LOCAL_NODES: [(&str, Compare); 2] = [
    ("aggregate", |old, new| differences("aggregate", &old.aggregates, &new.aggregates)),
    ("projection", |old, new| differences("projection", &old.projections, &new.projections)),
];

impl ReloadContext {
    /// The changes for this process, and the changes that other processes use after their next start.
    fn compare(&self, old: &App, new: &App) -> (Vec<Change>, Vec<Change>) {
        let mut sagas = saga_differences(old, new);
        sagas.extend(differences("schedule", &old.schedules, &new.schedules));
        let mut effects = differences("effect", &old.effects, &new.effects);
        if old.egress != new.egress {
            let name = Name::parse("egress").expect("a name");
            effects.push(Change { kind: "app".into(), name, change: Difference::Changed });
        }

        let mut changed = Vec::new();
        let mut elsewhere = Vec::new();
        for (kind, compare) in OF_LOCAL_NODES {
            match self.local_nodes.iter().find(|node| node.kind == kind) {
                // If its last reload failed, it has older manifests than the runner.
                Some(node) => changed.extend(compare(&node.current.borrow(), new)),
                None => elsewhere.extend(compare(old, new)),
            }
        }

        // Only a process with local nodes has a gateway, which uses the roles and the webhooks.
        let mut of_gateway = differences("role", &old.roles, &new.roles);
        of_gateway.extend(differences("webhook", &old.webhooks, &new.webhooks));
        if self.local_nodes.is_empty() {
            elsewhere.extend(of_gateway);
        } else {
            changed.extend(of_gateway);
        }

        let (of_runner, of_others) = match self.mode {
            Mode::Combined(_) => (sagas.into_iter().chain(effects).collect(), Vec::new()),
            Mode::Sagas => (sagas, effects),
            Mode::Effects => (effects, sagas),
        };
        changed.extend(of_runner);
        elsewhere.extend(of_others);
        (changed, elsewhere)
    }
}

/// Why a runner must not change from one application to another without a restart.
///
/// # Errors
/// If the store cannot be read.
pub fn why_not_reloadable(txn: &dyn ReadTxn, old: &App, new: &App) -> Result<Option<String>, Halt> {
    if let Some(why) = why_not_restartable(txn, old, new)? {
        return Ok(Some(why));
    }

    let is_open =
        |kind: &str, name: &Name| format!("{kind} `{name}` cannot be removed while some of it is still open");
    for saga in old.sagas.keys().filter(|saga| !new.sagas.contains_key(*saga)) {
        if has_open_instance(txn, old, saga)? {
            return Ok(Some(is_open("saga", saga)));
        }
    }
    for effect in old.effects.keys().filter(|effect| !new.effects.contains_key(*effect)) {
        if effect::queries::has_open(txn, effect)? {
            return Ok(Some(is_open("effect", effect)));
        }
    }
    Ok(None)
}

fn why_not_restartable(txn: &dyn ReadTxn, old: &App, new: &App) -> Result<Option<String>, Halt> {
    if old.name != new.name {
        return Ok(Some(format!(
            "`app` changed from `{}` to `{}`: this needs a restart",
            old.name, new.name
        )));
    }
    Ok(has_too_many_definitions(txn, new)?
        .then(|| Fence::TooManyDefinitions { max: DEFINITIONS_MAX }.to_string()))
}

/// Whether running instances would use more old definitions than the machine accepts at its start.
fn has_too_many_definitions(txn: &dyn ReadTxn, new: &App) -> Result<bool, Halt> {
    let is_current = |hash: &[u8]| new.sagas.values().any(|saga| saga.hash.as_bytes() == hash);
    let hashes = Table::SagaPinned.keys(txn, b"", usize::MAX)?;
    Ok(hashes.iter().filter(|hash| !is_current(hash)).count() > DEFINITIONS_MAX)
}

fn has_open_instance(txn: &dyn ReadTxn, app: &App, saga: &Name) -> Result<bool, Halt> {
    let which = InstanceFilter { saga: Some(saga.clone()), open: true, ..InstanceFilter::default() };

    // A page can be empty although later ones are not, because each reads a limited number of rows.
    let mut from = Vec::new();
    loop {
        let page = queries::list(txn, &app.natives, &which, &from, 1)?;
        if !page.instances.is_empty() {
            return Ok(true);
        }
        match page.next {
            Some(next) => from = next,
            None => return Ok(false),
        }
    }
}

impl Reloader {
    /// Reads the manifests, and uses all of them or none. The deadline is for requests in flight. Other partitions of the runner
    /// follow one after the other, and an error leaves the remaining ones unchanged.
    ///
    /// # Errors
    /// When the manifests are not used, or the outcome is unknown.
    pub async fn reload(&self, deadline_ms: Option<u64>) -> Result<ReloadReport, AdminError> {
        let mut report = self.reload_alone(deadline_ms).await?;
        for other in self.others.as_ref().map(|(all, own)| all.except(*own)).unwrap_or_default() {
            let of_other = other.reload_alone(deadline_ms).await?;
            let in_flight = |report: &ReloadReport| report.drained.map(|drained| drained.in_flight);
            if in_flight(&of_other) > in_flight(&report) {
                report = of_other;
            }
        }
        Ok(report)
    }

    async fn reload_alone(&self, deadline_ms: Option<u64>) -> Result<ReloadReport, AdminError> {
        let timeout = fields::deadline(deadline_ms, self.reloads.deadline, DEADLINE_MS_MAX)?;
        let Ok(guard) = Arc::clone(&self.one_at_a_time).try_lock_owned() else {
            return Err(AdminError::new(Kind::Refused, "reload_under_way", "another reload is in progress"));
        };
        Ok(self.run(guard, timeout, Removable::Finished).await?)
    }

    /// Reads the manifests after they were saved, and uses all of them or none, as a restart would.
    ///
    /// # Errors
    /// When the manifests are not used, or the outcome is unknown.
    pub async fn use_saved(&self) -> Result<ReloadReport, ReloadError> {
        let guard = Arc::clone(&self.one_at_a_time).lock_owned().await;
        self.run(guard, self.reloads.deadline, Removable::All).await
    }

    /// Runs a reload, and holds `guard` until it has ended.
    async fn run(
        &self,
        guard: OwnedMutexGuard<()>,
        timeout: Duration,
        removable: Removable,
    ) -> Result<ReloadReport, ReloadError> {
        let reloads = self.reloads.clone();
        // A task of its own: the reload finishes, even if the caller disconnects.
        let done = task::spawn(async move {
            let done = reloads.run(timeout, removable).await;
            drop(guard);
            done
        });
        let failed = |_| Err(AdminError::unreadable("the reload failed unexpectedly; see the log").into());
        done.await.unwrap_or_else(failed)
    }
}

/// New manifests that have passed all checks.
struct CheckedReload {
    next: Application,
    changed: Vec<Change>,
    elsewhere: Vec<Change>,
}

impl ReloadContext {
    /// Reads and checks the manifests. It blocks, and changes nothing.
    fn plan(&self, removable: Removable) -> Result<CheckedReload, ReloadError> {
        if let Some(deployed) = self.versions.deployed() {
            let detail = format!(
                "version {} is deployed, so the folder is not used: use `cloudlysis deploy`",
                deployed.version()
            );
            return Err(AdminError::new(Kind::Refused, "not_reloadable", detail).into());
        }

        let new = (self.read)()?;
        let old = Arc::clone(&self.current.borrow().app);
        let (changed, elsewhere) = self.compare(&old, &new);

        let why_not = rows::read(&self.snapshots, |txn| match removable {
            Removable::Finished => match why_not_reloadable(txn, &old, &new)? {
                None if !self.local_nodes.is_empty() => why_plan_is_needed(txn, &old, &new),
                why => Ok(why),
            },
            Removable::All => why_not_restartable(txn, &old, &new),
        })?;
        if let Some(detail) = why_not {
            return Err(AdminError::new(Kind::Refused, "not_reloadable", detail).into());
        }
        for (effect, definition) in &new.effects {
            self.secrets.check(definition).map_err(|error| {
                let detail = format!("nothing was changed: effect `{effect}`, {error}");
                AdminError::new(Kind::Unusable, "missing_secret", detail)
            })?;
        }

        let next = Application::new(Arc::new(new), &self.connection, &self.secrets, self.proxy.clone())
            .map_err(AdminError::unreadable)?;
        Ok(CheckedReload { next, changed, elsewhere })
    }

    /// Checks the new manifests, and gives them to the nodes of this process if they differ.
    async fn run(self, timeout: Duration, removable: Removable) -> Result<ReloadReport, ReloadError> {
        let context = self.clone();
        let plan = task::blocking(move || context.plan(removable)).await;
        let plan = plan.map_err(|_| AdminError::unreadable("the manifests could not be compared"))?;
        let CheckedReload { next, changed, elsewhere } = plan?;
        if changed.is_empty() {
            self.versions.reloaded(next.app);
            self.current.send_modify(|current| current.fingerprint = next.fingerprint);
            return Ok(ReloadReport { changed, elsewhere, drained: None });
        }

        let app = Arc::clone(&next.app);
        let current = self.current;
        let versions = self.versions;
        let swap = move || {
            versions.reloaded(Arc::clone(&next.app));
            current.send_replace(next);
        };
        let deadline = Instant::now() + timeout;
        let report =
            local_nodes::replace_all(&self.local_nodes, &self.partition, &app, &changed, deadline, swap)
                .await?;

        let names: Vec<_> = changed.iter().map(|one| format!("{} {}", one.kind, one.name)).collect();
        tracing::info!(changed = names.join(", "), in_flight = report.left.in_flight, "reloaded");
        let Report { clean, left } = report;
        let drained = Some(DrainResult { clean, in_flight: left.in_flight });
        Ok(ReloadReport { changed, elsewhere, drained })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::StoreError;
    use cloudlysis_core::manifest::SourceFile;
    use cloudlysis_core::store::Visit;

    /// A store with this number of saga definitions.
    struct Definitions(usize);

    impl ReadTxn for Definitions {
        fn get(&self, _: Table, _: &[u8]) -> Result<Option<&[u8]>, StoreError> {
            Ok(None)
        }
        fn scan(&self, _: Table, _: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
            assert!((0..self.0).all(|nth| visit(nth.to_string().as_bytes(), b"").is_continue()));
            Ok(())
        }
    }

    #[test]
    fn a_reload_is_refused_if_the_machine_would_not_start() {
        let file = SourceFile { path: "app.yaml".into(), text: "app: shop".into() };
        let app = App::load(&[file], &[].into()).expect("an application");
        assert_eq!(has_too_many_definitions(&Definitions(DEFINITIONS_MAX), &app), Ok(false));
        assert_eq!(has_too_many_definitions(&Definitions(DEFINITIONS_MAX + 1), &app), Ok(true));
    }

    #[test]
    fn added_changed_and_removed_manifests_are_found() {
        let map = |pairs: &[(&str, u8)]| -> BTreeMap<Name, Arc<u8>> {
            pairs.iter().map(|(name, def)| (Name::parse(name).expect("a name"), Arc::new(*def))).collect()
        };
        let (old, new) =
            (map(&[("kept", 1), ("other", 1), ("gone", 1)]), map(&[("kept", 1), ("other", 2), ("new", 1)]));
        let changes = differences("saga", &old, &new);
        let changes: Vec<(&str, Difference)> =
            changes.iter().map(|change| (change.name.as_str(), change.change)).collect();
        let expected =
            [("gone", Difference::Removed), ("new", Difference::Added), ("other", Difference::Changed)];
        assert_eq!(changes, expected);
    }
}
