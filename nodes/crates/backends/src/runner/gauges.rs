//! Counts the saga instances of a partition for the metrics, beside its machine.
//!
//! Limits: counting takes about a fiftieth of a core at most. The counts are up to a minute old.

use super::Application;
use cloudlysis_core::manifest::App;
use cloudlysis_core::saga::StatusKind;
use cloudlysis_core::saga::queries::{self, Census, Delays, Totals, WaitCause};
use cloudlysis_core::{Halt, ReadTxn};
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use cloudlysis_process::telemetry::gauges::SagaGauges;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_FACTOR: u32 = 50;
/// A busy store has its last turns only in its journal. A checkpoint writes many pages, so one is requested only this often.
const FRESH_EVERY: Duration = Duration::from_secs(30);

/// Alerts need these series before their first instance waits.
const CAUSES_ALWAYS_SHOWN: [WaitCause; 3] =
    [WaitCause::DeadLetter, WaitCause::Stuck, WaitCause::ParkedEffect];

/// The sources of the counts.
#[derive(Debug)]
pub struct Sources {
    pub partition: u32,
    pub application: watch::Receiver<Application>,
    pub snapshots: Snapshots,
    pub delays: watch::Receiver<Arc<Delays>>,
}

/// Updates the gauges until the future is dropped. Then they become zero.
pub async fn follow(sources: Sources) {
    let mut gauges = SagaGauges::new(sources.partition);
    let mut fresh_at = Instant::now();

    loop {
        let started = Instant::now();
        let must_be_fresh = fresh_at.elapsed() >= FRESH_EVERY;
        if must_be_fresh {
            fresh_at = started;
        }

        let snapshots = sources.snapshots.clone();
        let delays = Arc::clone(&sources.delays.borrow());
        // A store that cannot be read is reported by its partition. The last counts stay.
        if let Ok(Some((totals, census))) =
            task::blocking(move || count(&snapshots, &delays, must_be_fresh)).await
        {
            let app = Arc::clone(&sources.application.borrow().app);
            publish(&mut gauges, &app, &totals, &census);
        }

        tokio::time::sleep((started.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, FRESH_EVERY)).await;
    }
}

fn count(snapshots: &Snapshots, delays: &Delays, must_be_fresh: bool) -> Option<(Totals, Census)> {
    let read = |txn: &dyn ReadTxn| -> Result<_, Halt> {
        Ok((queries::totals(txn, None)?, queries::census(txn, None, delays)?))
    };
    let counts = if must_be_fresh { snapshots.read(read) } else { snapshots.read_last_checkpoint(read) };
    counts.ok()?.ok()
}

fn publish(gauges: &mut SagaGauges, app: &App, totals: &Totals, census: &Census) {
    // While the index is being built, there are no totals. A zero would be wrong, and would end an alert.
    if !totals.complete {
        return;
    }

    let sagas = || app.sagas.keys().map(|saga| saga.as_str());
    let zeros = sagas().flat_map(|saga| StatusKind::ALL.map(|status| (saga, status.as_str(), 0)));
    let found =
        totals.totals.iter().map(|total| (total.saga.as_str(), total.group.status.as_str(), total.instances));
    gauges.set_instances(zeros.chain(found));

    let zeros = sagas().flat_map(|saga| CAUSES_ALWAYS_SHOWN.map(|cause| (saga, cause.as_str(), 0)));
    let found =
        census.groups.iter().map(|group| (group.saga.as_str(), group.cause.as_str(), group.instances));
    gauges.set_waiting(zeros.chain(found));
}
