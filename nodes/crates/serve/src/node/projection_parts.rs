//! The parts of a projection node: its shared state, `/info`, and the configuration of its machine.

use super::{Common, describe_consumer, names};
use crate::node_store::seed;
use cloudlysis_backends::projection::erasures::Reporter;
use cloudlysis_backends::projection::{Shared, lag, membership};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{fairness, projection};
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::task;
use cloudlysis_process::probes::Info;
use cloudlysis_process::settings::Key;
use serde_json::json;
use std::sync::Arc;
use tokio::sync::watch;

/// Rows of a changed view that are removed in one commit. It takes a few milliseconds, and other views wait for it.
const ROWS_REMOVED_AT_ONCE_MAX: usize = 1_000;

/// Creates the shared state, and starts the tasks that watch it.
pub(super) fn shared(common: &Common, store: &HeedStore) -> Arc<Shared> {
    let lag_ms_max = common.settings.number(Key::ReadyLagMsMax);
    let shared = Shared::new(store.snapshots(), lag_ms_max, common.settings.is_on(Key::AutoReplica));

    task::spawn(lag::follow(Arc::downgrade(&shared), common.broker.clone(), store.store_id().to_owned()));
    task::spawn(membership::follow(
        Arc::downgrade(&shared),
        common.broker.clone(),
        store.store_id().to_owned(),
    ));

    let store = store.store_id().to_owned();
    let reporter = Reporter::new(
        Arc::downgrade(&shared),
        common.broker.clone(),
        store,
        common.member_store.clone(),
        common.other_stores.clone(),
    );
    task::spawn(reporter.run());
    shared
}

/// Returns the function that creates `/info`.
pub(super) fn info(
    common: &Common,
    store: &HeedStore,
    app: watch::Receiver<Arc<App>>,
    shared: Arc<Shared>,
) -> Info {
    let store_id = store.store_id().to_owned();
    let partition = common.placed.partition();
    let broker = common.broker.clone();

    Arc::new(move || {
        let consumers = shared.consumers();
        let consumers = consumers
            .iter()
            .map(|name| describe_consumer(broker.names(), PlatformStream::AggregateEvents, name));
        json!({
            "store": store_id,
            "partition": partition,
            "views": names(app.borrow().projections.keys()),
            "consumers": Vec::from_iter(consumers),
        })
    })
}

/// Returns the function that creates the configuration of the machine at every recovery.
pub(super) fn config(
    common: &Common,
    store: &HeedStore,
    app: watch::Receiver<Arc<App>>,
    erased: watch::Receiver<Erased>,
) -> impl Fn() -> projection::Config + Send + use<> {
    let settings = common.settings.clone();
    let seed = seed(store);
    let store_id = store.store_id().to_owned();
    let partition = common.placed.partition();
    let tenants = common.placed.tenants();
    let placed = common.placed.clone();

    move || projection::Config {
        definitions: app.borrow().projections.clone(),
        replica: settings.text(Key::Replica).parse().ok(),
        always_promotes: settings.is_on(Key::ViewsAlwaysPromote),
        retention_ms: settings.number(Key::ViewsRetentionMs),
        replacement_time_divisor: projection::replacement::TIME_DIVISOR,
        partition,
        tenants: tenants.borrow().clone(),
        erased: erased.borrow().clone(),
        narrows: placed.narrows(),
        moved: placed.moved_here(),
        consumers_expire: settings.is_on(Key::AutoReplica),
        store_id: store_id.clone(),
        adopt: settings.is_on(Key::Adopt),
        consumer_limits: settings.consumer_limits(),
        dead_letters_max: settings.number(Key::DeadLettersMax),
        removed_at_once_max: ROWS_REMOVED_AT_ONCE_MAX,
        gas_max: settings.number(Key::GasMax),
        fairness: fairness::Limits::default(),
        seed,
        faults: InjectedFaults::NONE,
    }
}
