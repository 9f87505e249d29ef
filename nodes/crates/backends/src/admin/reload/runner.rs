//! The reload of a separate runner.
//!
//! ```text
//! read ─► check ─► compare ─► drain the machine ─► swap ─► recover it from its store ─► report
//!   └───────┴─────────┴── an error: the old manifests stay in use, nothing has changed
//! ```
//!
//! The partitions of a runner read the same folder. They are reloaded one after the other, and an error leaves the rest unchanged.

use super::{Change, DrainResult, ReloadError, ReloadReport, Reloader, not_reloadable};
use crate::admin::rows;
use crate::runner::Application;
use crate::versions::Versions;
use cloudlysis_core::drain::Report;
use cloudlysis_core::manifest::App;
use cloudlysis_core::runner::Mode;
use cloudlysis_core::saga::DEFINITIONS_MAX;
use cloudlysis_core::saga::queries::{self, InstanceFilter};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{Fence, Halt, ReadTxn, Table, effect};
use cloudlysis_io_nats::connect::Connection;
use cloudlysis_io_nats::http::Proxy;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::application::Source;
use cloudlysis_process::partition::Reload;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{mpsc, oneshot, watch};

/// How long to wait for the report after the deadline. A machine always ends its drain by the deadline, so a later report
/// means that its shell does not work.
const SLACK: Duration = Duration::from_secs(5);

/// The parts of one partition that a reload needs.
#[derive(Clone)]
pub struct ReloadContext {
    pub source: Source,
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
}

/// The partitions that a runner owns.
#[derive(Clone, Default)]
pub struct Reloaders {
    partitions: Arc<Mutex<BTreeMap<u32, ReloadContext>>>,
    one_at_a_time: Arc<tokio::sync::Mutex<()>>,
}

impl Reloaders {
    fn locked(&self) -> MutexGuard<'_, BTreeMap<u32, ReloadContext>> {
        self.partitions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a partition, and returns the reloader of all. `deadline` is the default for requests in flight.
    #[must_use]
    pub fn add(&self, partition: u32, context: ReloadContext, deadline: Duration) -> Reloader {
        self.locked().insert(partition, context);
        let all = self.clone();
        Reloader::new(deadline, move |deadline| Box::pin(all.clone().reload(deadline)))
    }

    pub fn remove(&self, partition: u32) {
        self.locked().remove(&partition);
    }

    /// Returns the report of the partition that had the most requests in flight.
    async fn reload(self, deadline: Duration) -> Result<ReloadReport, ReloadError> {
        let _guard = self.one_at_a_time.try_lock().map_err(|_| super::under_way())?;
        let partitions = Vec::from_iter(self.locked().values().cloned());

        let mut reports = Vec::new();
        for partition in partitions {
            reports.push(partition.reload(deadline).await?);
        }
        let slowest =
            reports.into_iter().max_by_key(|report| report.drained.map(|drained| drained.in_flight));
        Ok(slowest.ok_or_else(not_running)?)
    }
}

fn not_running() -> AdminError {
    let detail = "the node is draining, or its partition has stopped; nothing was changed";
    AdminError::new(Kind::Refused, "not_running", detail)
}

/// Why a runner must not change from one application to another without a restart.
///
/// # Errors
/// If the store cannot be read.
pub fn why_not_reloadable(txn: &dyn ReadTxn, old: &App, new: &App) -> Result<Option<String>, Halt> {
    if has_too_many_definitions(txn, new)? {
        return Ok(Some(Fence::TooManyDefinitions { max: DEFINITIONS_MAX }.to_string()));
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

impl ReloadContext {
    /// Reads and checks the manifests. It blocks, and changes nothing.
    fn read(&self) -> Result<Application, ReloadError> {
        if let Some(deployed) = self.versions.deployed() {
            let version = deployed.version();
            return Err(not_reloadable(format!(
                "version {version} is deployed, so the folder is not used: use `cloudlysis deploy`"
            ))
            .into());
        }

        let new = self.source.load()?;
        let old = Arc::clone(&self.current.borrow().app);
        super::check(&self.versions, &old, &new)?;
        if let Some(why) = rows::read(&self.snapshots, |txn| why_not_reloadable(txn, &old, &new))? {
            return Err(not_reloadable(why).into());
        }

        let next = Application::new(Arc::new(new), &self.connection, &self.secrets, self.proxy.clone());
        Ok(next.map_err(AdminError::unreadable)?)
    }

    fn runs(&self, change: &Change) -> bool {
        match &*change.kind {
            "saga" | "schedule" => self.mode != Mode::Effects,
            "effect" | "app" => self.mode != Mode::Sagas,
            _ => false,
        }
    }

    async fn reload(self, timeout: Duration) -> Result<ReloadReport, ReloadError> {
        let context = self.clone();
        let next = task::blocking(move || context.read()).await.map_err(AdminError::unreadable)??;
        let changes = super::changes(&self.current.borrow().app, &next.app);
        let (changed, elsewhere): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|change| self.runs(change));

        let Self { versions, current, partition, .. } = self;
        if changed.is_empty() {
            versions.reloaded(next.app);
            current.send_modify(|current| current.fingerprint = next.fingerprint);
            return Ok(ReloadReport { elsewhere, ..ReloadReport::default() });
        }

        let swap = move || {
            versions.reloaded(Arc::clone(&next.app));
            current.send_replace(next);
        };
        let Report { clean, left } = replace_machine(&partition, Instant::now() + timeout, swap).await?;

        let names: Vec<_> = changed.iter().map(|one| format!("{} {}", one.kind, one.name)).collect();
        tracing::info!(changed = names.join(", "), in_flight = left.in_flight, "reloaded");
        let drained = Some(DrainResult { clean, in_flight: left.in_flight });
        Ok(ReloadReport { changed, elsewhere, drained, findings: Vec::new() })
    }
}

/// Drains a machine, calls `swap`, and recovers the machine.
async fn replace_machine(
    partition: &mpsc::Sender<Reload>,
    deadline: Instant,
    swap: impl FnOnce() + Send + 'static,
) -> Result<Report, AdminError> {
    let (done, receiver) = oneshot::channel();
    let reload = Reload { deadline, swap: Box::new(swap), done };
    let replaced = async {
        // Another reload, such as that for an erased tenant, may be in progress.
        partition.send(reload).await.map_err(|_| not_running())?;
        receiver.await.map_err(|_| not_running())
    };

    let no_response = |_| AdminError::unreadable("the partition does not respond; see its log");
    tokio::time::timeout_at((deadline + SLACK).into(), replaced).await.map_err(no_response)?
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
}
