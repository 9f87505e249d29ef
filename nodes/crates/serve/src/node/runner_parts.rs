//! The parts of a runner node that depend on its mode: its configuration, its `/info`, and its services.
//!
//! All of them read the application anew at each use, because a reload can replace it.

use super::{Common, NodeServices, describe_consumer, names};
use crate::node_store::seed;
use cloudlysis_backends::admin;
use cloudlysis_backends::admin::clock::DevClock;
use cloudlysis_backends::admin::dlq::{DeadLetterReader, Manifests};
use cloudlysis_backends::admin::effects::Effects;
use cloudlysis_backends::admin::redrive::Redrive;
use cloudlysis_backends::admin::sagas::Sagas;
use cloudlysis_backends::admin::schedules::Schedules;
use cloudlysis_backends::admin::signal_service::{Quota, Signals};
use cloudlysis_backends::jobs::{JobClient, Jobs};
use cloudlysis_backends::runner::{Application, RunnerAdapter, gauges};
use cloudlysis_backends::versions::{Earlier, EarlierSagas, Gate};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::fairness;
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::manifest::StoredApp;
use cloudlysis_core::manifest::{App, EffectDef, LimitScope};
use cloudlysis_core::plan::{Finding, with_guards_after};
use cloudlysis_core::runner::{self, Config, Mode, stored_app};
use cloudlysis_core::saga::queries::open_work::OpenWork;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::http::Proxy;
use cloudlysis_io_nats::store::{HeedStore, Snapshots};
use cloudlysis_io_nats::task;
use cloudlysis_process::partition::Reload;
use cloudlysis_process::probes::Info;
use cloudlysis_process::settings::Key;
use cloudlysis_process::{server, telemetry};
use cloudlysis_proto::admin::runner_admin_server;
use cloudlysis_proto::job::job_service_server::{self, JobServiceServer};
use cloudlysis_proto::result::result_service_server::{self, ResultServiceServer};
use cloudlysis_proto::signal::signal_service_server::{self, SignalServiceServer};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{mpsc, oneshot, watch};
use tonic::service::Routes;

const fn runs_sagas(mode: Mode) -> bool {
    match mode {
        Mode::Combined(_) | Mode::Sagas => true,
        Mode::Effects => false,
    }
}

const fn runs_effects(mode: Mode) -> bool {
    match mode {
        Mode::Combined(_) | Mode::Effects => true,
        Mode::Sagas => false,
    }
}

/// The definitions, or none if the mode of the runner does not run them.
fn definitions_if<T: Clone>(is_run: bool, definitions: &BTreeMap<Name, T>) -> BTreeMap<Name, T> {
    if is_run { definitions.clone() } else { BTreeMap::new() }
}

/// The durable consumers of the runner, with their streams.
fn consumers(common: &Common) -> Vec<Value> {
    let mode = common.settings.mode();
    let roles = [
        (ConsumerRole::SagaEvents, runs_sagas(mode)),
        (ConsumerRole::SagaResults, runs_sagas(mode)),
        (ConsumerRole::EffectCommands, runs_effects(mode)),
    ];

    let describe = |(role, _): (ConsumerRole, bool)| {
        let name = ConsumerName::new(role, None, common.placed.partition());
        describe_consumer(common.broker.names(), role.stream(), &name)
    };
    roles.into_iter().filter(|(_, is_used)| *is_used).map(describe).collect()
}

/// Returns the function that creates `/info`. It lists only the definitions that the runner uses in its mode.
pub(super) fn info(common: &Common, store: &HeedStore, application: watch::Receiver<Application>) -> Info {
    let mode = common.settings.mode();
    let mode_name = common.settings.text(Key::Mode).to_owned();
    let store_id = store.store_id().to_owned();
    let partition = common.placed.partition();

    let consumers = consumers(common);

    Arc::new(move || {
        let Application { app, fingerprint, .. } = &*application.borrow();
        json!({
            "store": store_id,
            "manifests": fingerprint,
            "manifest_parts": app.part_fingerprints,
            "partition": partition,
            "mode": mode_name,
            "consumers": consumers,
            "sagas": names(definitions_if(runs_sagas(mode), &app.sagas).keys()),
            "effects": names(definitions_if(runs_effects(mode), &app.effects).keys()),
            "schedules": names(definitions_if(runs_sagas(mode), &app.schedules).keys()),
        })
    })
}

/// The services for operators, still without reloads: these need the running partition.
pub(super) fn admin(
    common: &Common,
    application: &watch::Receiver<Application>,
    snapshots: &Snapshots,
    adapter: &RunnerAdapter,
) -> admin::Runner {
    let operator = adapter.operator();
    let mode = common.settings.mode();

    admin::Runner {
        sagas: runs_sagas(mode).then(|| Sagas {
            application: application.clone(),
            snapshots: snapshots.clone(),
            partition: common.placed.partition(),
            broker: common.broker.clone(),
            operator: operator.clone(),
            delays: adapter.delays(),
            progress: adapter.progress(),
            results: adapter.results(),
        }),
        schedules: runs_sagas(mode).then(|| Schedules {
            application: application.clone(),
            snapshots: snapshots.clone(),
            operator: operator.clone(),
        }),
        effects: runs_effects(mode).then(|| Effects {
            application: application.clone(),
            snapshots: snapshots.clone(),
            broker: common.broker.clone(),
            tenants: common.placed.tenants(),
            operator: operator.clone(),
        }),
        dead_letters: DeadLetterReader {
            snapshots: snapshots.clone(),
            manifests: Manifests::OfRunner(application.clone()),
        },
        redrive: Redrive { snapshots: snapshots.clone(), operator },
        inspector: adapter.inspector(),
        reloads: None,
    }
}

impl super::Node {
    /// Lets operators of a runner move the clock of this process.
    pub fn serve_clock(&mut self, data: &Path, broker: &JetStreamClient) {
        let Some(admin::Runner { inspector, redrive, .. }) = &self.admin.runner else { return };
        let clock =
            DevClock::new(data.to_owned(), inspector.clone(), redrive.snapshots.clone(), broker.clone());
        self.admin.http = admin::http::clock(clock).merge(self.admin.http.clone());
    }
}

/// See [`with_guards_after`]. `None` for a new store, and for an unreadable one, whose recovery fails anyway.
fn with_guards(app: &App, snapshots: &Snapshots) -> Option<App> {
    let stored = snapshots
        .read_last_checkpoint(|txn| Some((stored_app::read(txn).ok()?, OpenWork::definitions_in(txn).ok()?)));
    let (before, work) = stored.ok()??;

    let is_current =
        |hash: &String| app.sagas.values().any(|saga| saga.hash == *hash || saga.manifest_hash() == *hash);
    let has_changed = !work.definitions.keys().all(is_current);
    let is_known = |before: &StoredApp| {
        before.fingerprint() == app.fingerprint || before.load(&app.zones, &app.natives).is_ok()
    };
    if has_changed && app.version() == 0 && !before.as_ref().is_some_and(|before| is_known(&before.app)) {
        tracing::warn!(
            "the earlier manifests are unknown, so open instances can repeat a step that has moved to another saga"
        );
    }

    let (guarded, doubts) = with_guards_after(&before?.app, app, &work);
    for Finding { message, .. } in doubts {
        tracing::warn!(
            "a shared field may have another meaning now, which `cloudlysis deploy` would have asked about: {message}"
        );
    }
    Some(guarded)
}

/// Returns the function that creates the configuration of the machine at every recovery.
pub(super) fn config(
    common: &Common,
    store: &HeedStore,
    application: watch::Receiver<Application>,
    erased: watch::Receiver<Erased>,
) -> impl Fn() -> Config + Send + use<> {
    let settings = common.settings.clone();
    let mode = settings.mode();
    let seed = seed(store);
    let store_id = store.store_id().to_owned();
    let partition = common.placed.partition();
    let tenants = common.placed.tenants();
    let narrows = common.placed.narrows();
    let partitions = common.placed.count();
    let snapshots = store.snapshots();
    let earlier = EarlierSagas::new(common.versions.clone(), common.broker.clone());

    move || {
        let app = Arc::clone(&application.borrow().app);
        let is_rebuilding =
            || snapshots.read_last_checkpoint(runner::needs_versions).is_ok_and(|needs| needs == Ok(true));
        let needs_earlier =
            runs_sagas(mode) && app.version() > 1 && (settings.is_on(Key::Adopt) || is_rebuilding());
        let Earlier { sagas: mut saga_versions, unfit_since } =
            if needs_earlier { earlier.up_to(&app) } else { Earlier::default() };

        let app = if unfit_since.is_empty() { app } else { Arc::new(app.with_unfit_since(unfit_since)) };
        let app = with_guards(&app, &snapshots).map_or(app, Arc::new);
        let sagas = definitions_if(runs_sagas(mode), &app.sagas);
        let mut effects = definitions_if(runs_effects(mode), &app.effects);
        let partitions = *partitions.borrow();
        for effect in effects.values_mut().filter(|effect| is_divided(effect)) {
            Arc::make_mut(effect).limits.iter_mut().for_each(|limits| limits.divide(partitions));
        }
        telemetry::create_saga_counters(sagas.keys().map(Name::as_str), effects.keys().map(Name::as_str));

        // A runner that only runs sagas must know which effects it can cancel.
        if !runs_effects(mode) {
            effects.extend(app.jobs().map(|job| (job.name.clone(), Arc::new(job.clone()))));
        }

        if app.version() > 0 {
            saga_versions.entry(app.version()).or_default().sagas.clone_from(&sagas);
        }

        Config {
            sagas,
            saga_versions,
            current_pins: app.pins(),
            natives: app.natives.clone(),
            view_sources: app.view_sources(),
            effects,
            schedules: definitions_if(runs_sagas(mode), &app.schedules),
            stored_app: Some(Arc::new(app.stored())),
            is_deployed: app.version() > 0,
            mode,
            partition,
            tenants: tenants.borrow().clone(),
            erased: erased.borrow().clone(),
            narrows,
            store_id: store_id.clone(),
            adopt: settings.is_on(Key::Adopt),
            consumer_limits: settings.consumer_limits(),
            outbox_limits: settings.outbox_limits(),
            effect_limits: settings.effect_limits(),
            schedule_limits: settings.schedule_limits(),
            dead_letters_max: settings.number(Key::DeadLettersMax),
            retention_ms: settings.number(Key::RetentionMs),
            gas_max: settings.number(Key::GasMax),
            listed_sources_max: cloudlysis_core::defaults::LISTED_SOURCES_MAX,
            inbox_steps_max: runner::INBOX_STEPS_MAX,
            fairness: fairness::Limits::default(),
            seed,
            faults: InjectedFaults::NONE,
        }
    }
}

/// Switches the runner to each deployed version. `switched` tells its gate.
pub(super) fn follow_versions(
    common: &Common,
    gate: &Gate,
    reloads: mpsc::Sender<Reload>,
    (current, switched): (watch::Sender<Application>, watch::Sender<Arc<App>>),
    proxy: Option<Proxy>,
) {
    let connection = common.broker.connection().clone();
    let secrets = common.secrets.clone();
    gate.follow(reloads, common.settings.time(Key::DrainDeadlineMs), move |app| {
        let next = Application::new(Arc::clone(&app), &connection, &secrets, proxy.clone());
        let next = next.inspect_err(|error| tracing::error!(%error, "the runner cannot switch yet")).ok()?;

        let current = current.clone();
        let switched = switched.clone();
        Some(move || {
            current.send_replace(next);
            switched.send_replace(app);
        })
    });
}

fn is_divided(effect: &EffectDef) -> bool {
    effect.limits.as_ref().is_some_and(|limits| limits.scope == LimitScope::Installation)
}

/// Starts a task that recovers the machine when its part of the limits of an effect changes.
pub(super) fn follow_partitions(
    common: &Common,
    application: watch::Receiver<Application>,
    reloads: mpsc::Sender<Reload>,
) {
    let mut partitions = common.placed.count();
    let within = common.settings.time(Key::DrainDeadlineMs);

    task::spawn(async move {
        loop {
            tokio::select! {
                () = reloads.closed() => return,
                Ok(()) = partitions.changed() => {}
            }

            if application.borrow().app.effects.values().any(|effect| is_divided(effect)) {
                let reload = Reload {
                    deadline: Instant::now() + within,
                    swap: Box::new(|| {}),
                    done: oneshot::channel().0,
                };
                // An error means that the partition has ended.
                drop(reloads.send(reload).await);
            }
        }
    });
}

/// Starts a task that counts the saga instances for the metrics, until the partition ends.
pub(super) fn count_sagas(common: &Common, sagas: Option<&Sagas>, reloads: mpsc::Sender<Reload>) {
    let Some(sagas) = sagas else { return };
    let sources = gauges::Sources {
        partition: common.placed.partition(),
        application: sagas.application.clone(),
        snapshots: sagas.snapshots.clone(),
        delays: sagas.delays.clone(),
    };

    task::spawn(async move {
        tokio::select! {
            () = reloads.closed() => {}
            () = gauges::follow(sources) => {}
        }
    });
}

/// The names of all gRPC services of a runner.
pub(crate) const fn service_names(mode: Mode) -> &'static [&'static str] {
    const ADMIN: &str = runner_admin_server::SERVICE_NAME;
    const RESULTS: &str = result_service_server::SERVICE_NAME;
    match mode {
        Mode::Combined(_) => {
            &[ADMIN, signal_service_server::SERVICE_NAME, RESULTS, job_service_server::SERVICE_NAME]
        }
        Mode::Sagas => &[ADMIN, signal_service_server::SERVICE_NAME, RESULTS],
        Mode::Effects => &[ADMIN, job_service_server::SERVICE_NAME],
    }
}

/// The services for other nodes. A runner with sagas has signals and results, and one with effects has jobs.
pub(super) fn services(
    common: &Common,
    sagas: Option<Sagas>,
    client: JobClient,
    erased: watch::Receiver<Erased>,
) -> NodeServices {
    let mode = common.settings.mode();
    let tenants = common.placed.tenants();

    let mut routes = Routes::builder();
    if runs_effects(mode) {
        routes.add_service(JobServiceServer::new(Jobs {
            client,
            tenants: tenants.clone(),
            erased: erased.clone(),
        }));
    }
    if let Some(sagas) = sagas {
        let signals =
            Signals { sagas, tenants, erased, tenancy: common.settings.tenancy(), quota: Quota::default() };
        routes.add_service(ResultServiceServer::new(signals.clone()));
        routes.add_service(SignalServiceServer::new(signals));
    }
    NodeServices { router: server::grpc(routes.routes()), names: service_names(mode) }
}
