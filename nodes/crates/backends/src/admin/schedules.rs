//! Operations on schedules: list, show, pause, resume, trigger and backfill.
//!
//! Queries read committed rows from snapshots, without the machine. Requests that change a schedule or fire occurrences go
//! to the machine ([`operator`](cloudlysis_process::operator)). A request that fires occurrences needs an idempotency key: without it, a
//! caller that got no response could not retry safely.

use super::fields;
use super::rows::{self, PAGE, PageRequest};
use crate::runner::Application;
use cloudlysis_core::dead_letters::Page;
use cloudlysis_core::manifest::Overlap;
use cloudlysis_core::schedules::{Operation, Row, RowKey, ScheduleAfterCommand, Verb, queries};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_process::admin_error::{AdminError, Kind, tenant_hint};
use cloudlysis_process::operator::OperatorClient;
use std::sync::Arc;
use tokio::sync::watch;

/// Performs operations on the schedules of a runner.
#[derive(Clone, Debug)]
pub struct Schedules {
    /// The application that the runner executes.
    pub application: watch::Receiver<Application>,
    pub snapshots: Snapshots,
    pub operator: OperatorClient,
}

/// The state of a schedule for one tenant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScheduleDetails {
    pub key: RowKey,
    pub row: Row,
    /// Absent if the application does not contain the schedule any more.
    pub definition: Option<Definition>,
}

/// The part of a schedule's manifest that operators see.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Definition {
    /// The calendar, as in the manifest.
    pub when: String,
    /// What happens to an occurrence while the previous one is still running.
    pub overlap: Overlap,
}

/// # Errors
/// When the name of the schedule is invalid.
pub fn key(tenant: TenantId, schedule: &str) -> Result<RowKey, AdminError> {
    Ok(RowKey { schedule: fields::name("schedule", schedule)?, tenant })
}

impl Schedules {
    fn details(&self, key: RowKey, row: Row) -> ScheduleDetails {
        let app = Arc::clone(&self.application.borrow().app);
        let schedule = app.schedules.get(&key.schedule);
        let definition =
            schedule.map(|def| Definition { when: def.cadence_text.clone(), overlap: def.overlap });
        ScheduleDetails { key, row, definition }
    }

    /// A page of schedules, of one tenant or of all.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub fn list(
        &self,
        tenant: Option<&TenantId>,
        page: &PageRequest,
    ) -> Result<Page<ScheduleDetails>, AdminError> {
        let limit = page.effective_limit(PAGE);
        let queries::Page { rows: schedules, next } =
            rows::read(&self.snapshots, |txn| queries::list(txn, tenant, page.after.as_bytes(), limit))?;
        let items = schedules.into_iter().map(|(key, row)| self.details(key, row)).collect();
        Ok(Page { items, next: rows::next(next) })
    }

    /// # Errors
    /// When the schedule does not exist, or the rows cannot be read.
    pub fn show(&self, key: RowKey) -> Result<ScheduleDetails, AdminError> {
        match rows::read(&self.snapshots, |txn| queries::show(txn, &key))? {
            Some(row) => Ok(self.details(key, row)),
            None => {
                let detail = format!("there is no schedule `{}` {}", key.schedule, tenant_hint(&key.tenant));
                Err(AdminError::new(Kind::NotFound, "unknown_schedule", detail))
            }
        }
    }

    /// Performs an operation on a schedule.
    ///
    /// # Errors
    /// When the operation is not done, or its outcome is unknown.
    pub async fn change_schedule(&self, key: RowKey, verb: Verb) -> Result<ScheduleAfterCommand, AdminError> {
        let RowKey { schedule, tenant } = key;
        Ok(self.operator.ask_schedule(Operation { schedule, tenant, verb }).await?)
    }
}
