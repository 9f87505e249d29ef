//! The loop that keeps one table equal to its view.
//!
//! ```text
//! connect ─► wait for the lock ─► compare with a snapshot ─► write changes ─┐
//!    ▲                                ▲                          ▲          │
//!    └ any error, after a pause       │                          └──────────┤
//!                                     └ changes are missing, or the table is not as this sink left it
//! ```
//!
//! After an outage, the changes are enough if the table still has the revision of the last write. A commit whose outcome was
//! unknown, a restored database and another sink all leave another one.

use crate::cells::Unfit;
use crate::changes::{Changes, Next, Update};
use crate::connect::Database;
use crate::error::WriteError;
use crate::health::{Health, State};
use crate::options::Target;
use crate::snapshot::{Attempt, Source};
use crate::table::{Record, Replaced, Table, Written};
use cloudlysis_core::erasure::Erased;
use futures_util::FutureExt;
use metrics::counter;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The pause after an error doubles between these two.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// How often an idle writer checks its table, and a standby the lock.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How often a writer asks whether its view can replace the table.
const VIEW_CHECK_EVERY: Duration = Duration::from_millis(250);
/// The pause after a transaction, in which more changes come together.
const WRITE_PAUSE: Duration = Duration::from_millis(20);

pub(crate) struct Writer {
    target: Target,
    database: Database,
    source: Source,
    changes: Arc<Changes>,
    health: Arc<Health>,
    /// `None` if the table must be compared with a snapshot.
    written: Option<Written>,
    /// The tenants that this writer has deleted from the table.
    erased: Erased,
    retry_after: Duration,
    /// The columns whose unfit values were logged.
    logged_columns: BTreeSet<String>,
}

impl Writer {
    pub(crate) fn new(
        target: Target,
        database: Database,
        source: Source,
        changes: Arc<Changes>,
        health: Arc<Health>,
    ) -> Self {
        let logged_columns = BTreeSet::new();
        Self {
            target,
            database,
            source,
            changes,
            health,
            written: None,
            erased: Erased::default(),
            retry_after: RETRY_MIN,
            logged_columns,
        }
    }

    pub(crate) async fn run(mut self) {
        // Creates the counter with the value zero. Otherwise an alert would miss the first row.
        self.report_unfit(Unfit::default());

        while let Ok(Err(error)) = AssertUnwindSafe(self.session()).catch_unwind().await {
            if error.needs_comparison() {
                self.written = None;
            }
            self.set_state(State::Failed(error.to_string()));

            sleep(self.retry_after).await;
            self.retry_after = (2 * self.retry_after).min(RETRY_MAX);
        }
        self.set_state(State::Failed("its writer has panicked: restart the sink".to_owned()));
    }

    fn set_state(&self, state: State) {
        self.health.set(&self.target.view, state);
    }

    async fn session(&mut self) -> Result<Infallible, WriteError> {
        let mut table = Table::open(&self.database, &self.target).await?;
        while !table.try_lock().await? {
            self.stand_by(&table).await?;
        }

        loop {
            match self.changes.take() {
                Next::Update(update) => self.write(&mut table, update).await?,
                Next::Nothing if self.is_unchanged(&table).await? => {
                    self.succeeded();
                    _ = timeout(CHECK_EVERY, self.changes.added()).await;
                }
                Next::Nothing | Next::Snapshot => self.compare(&mut table).await?,
            }
        }
    }

    async fn stand_by(&mut self, table: &Table) -> Result<(), WriteError> {
        let record = table.record().await?;
        self.set_state(State::Standby);
        self.retry_after = RETRY_MIN;

        // Erasures are never undone, so their number says whether the other sink has applied ours.
        let erased = self.source.erased.borrow().clone();
        if record.is_none_or(|record| record.erasures >= erased.iter().count() as u64) {
            self.health.set_erased(&self.target.view, erased);
        }

        self.changes.invalidate();
        self.changes.written();
        sleep(CHECK_EVERY).await;
        Ok(())
    }

    async fn is_unchanged(&self, table: &Table) -> Result<bool, WriteError> {
        match &self.written {
            Some(written) => table.is_unchanged(written).await,
            None => Ok(false),
        }
    }

    async fn write(&mut self, table: &mut Table, update: Update) -> Result<(), WriteError> {
        let result = match &mut self.written {
            Some(written) => table.update(written, &update).await,
            None => Ok(None),
        };

        match result {
            Ok(Some(unfit)) => {
                self.changes.written();
                self.report_unfit(unfit);
                self.succeeded();
                sleep(WRITE_PAUSE).await;
            }
            Ok(None) => self.changes.invalidate(),
            Err(error) => {
                self.changes.put_back(update);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Makes the table equal to a snapshot, unless the view is incomplete or behind it.
    async fn compare(&mut self, table: &mut Table) -> Result<(), WriteError> {
        self.written = None;
        let started = Instant::now();
        let record = table.record().await?;
        self.erase_tenants(table, record.as_ref()).await?;

        self.changes.before_snapshot();
        let attempt =
            self.source.snapshot(&self.target.view, record.as_ref().map(|record| record.position)).await?;
        self.changes.after_snapshot();

        let snapshot = match attempt {
            Attempt::Taken(snapshot) => snapshot,
            Attempt::Wait(reason) => {
                self.changes.invalidate();
                self.set_state(State::Waiting(reason));
                sleep(VIEW_CHECK_EVERY).await;
                return Ok(());
            }
        };

        self.set_state(State::COMPARING);
        let seq = snapshot.position.seq;
        let Replaced { written, changed_rows, unfit } = table.replace(record, snapshot).await?;

        let view = self.target.view.as_str();
        let took_ms = started.elapsed().as_millis();
        tracing::info!(view, seq, changed_rows, took_ms, "the table was compared with the view");

        self.written = Some(written);
        self.changes.written();
        self.report_unfit(unfit);
        self.succeeded();
        Ok(())
    }

    /// The node recovers its machine for each erasure of a tenant, so a comparison follows each one.
    async fn erase_tenants(&mut self, table: &Table, record: Option<&Record>) -> Result<(), WriteError> {
        let erased = self.source.erased.borrow().clone();
        if erased == self.erased {
            return Ok(());
        }

        if record.is_some() {
            table.erase(&erased).await?;
        }
        self.health.set_erased(&self.target.view, erased.clone());
        self.erased = erased;
        Ok(())
    }

    fn succeeded(&mut self) {
        self.set_state(State::Writing);
        self.retry_after = RETRY_MIN;
    }

    fn report_unfit(&mut self, unfit: Unfit) {
        let view = self.target.view.as_str();
        counter!("cloudlysis_sink_unfit_rows_total", "view" => view.to_owned()).increment(unfit.rows);

        for column in unfit.columns {
            if self.logged_columns.insert(column.clone()) {
                tracing::warn!(
                    view,
                    column,
                    "a value does not fit its column: the column is null, and `_unfit` has the value"
                );
            }
        }
    }
}
