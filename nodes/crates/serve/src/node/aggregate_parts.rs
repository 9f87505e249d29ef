//! The parts of an aggregate node that depend on its settings.

use super::Common;
use crate::node_store::seed;
use cloudlysis_core::aggregate;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::manifest::App;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_process::settings::Key;
use cloudlysis_process::telemetry;
use std::sync::Arc;
use tokio::sync::watch;

/// Returns the function that creates the configuration of the machine at every recovery, with the current manifests.
pub(super) fn config(
    common: &Common,
    store: &HeedStore,
    app: watch::Receiver<Arc<App>>,
    erased: watch::Receiver<Erased>,
) -> impl Fn() -> aggregate::Config + Send + use<> {
    let seed = seed(store);
    let settings = common.settings.clone();

    move || {
        let definitions = app.borrow().aggregates.clone();

        // Creates the counters with the value zero. Otherwise an alert would miss the first error.
        definitions.keys().for_each(|kind| telemetry::count_unreadable_commands(kind.as_str(), 0));
        aggregate::Config {
            definitions,
            erased: erased.borrow().clone(),
            limits: settings.aggregate_limits(),
            gas_max: settings.number(Key::GasMax),
            seed,
            faults: InjectedFaults::NONE,
        }
    }
}
