//! What the writers tell operators: `/ready`, logs, metrics, and the erasures that have reached all tables.

use crate::changes::AllChanges;
use cloudlysis_core::CollectTree;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::wire::id::Name;
use cloudlysis_process::probes::Findings;
use metrics::gauge;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

const EXPORT_EVERY: Duration = Duration::from_millis(500);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum State {
    Waiting(&'static str),
    Writing,
    /// Another sink has the lock. This one is ready, or it could not replace that one in a rolling update.
    Standby,
    Failed(String),
}

impl State {
    pub(crate) const COMPARING: Self = Self::Waiting("the sink compares it with the view");
}

#[derive(Debug)]
struct TableHealth {
    state: State,
    erased: Erased,
}

#[derive(Debug)]
pub(crate) struct Health {
    /// By view.
    tables: Mutex<BTreeMap<Name, TableHealth>>,
    changes: Arc<AllChanges>,
    lag_max: Option<Duration>,
    erased_everywhere: watch::Sender<Erased>,
}

impl Health {
    pub(crate) fn new(changes: Arc<AllChanges>, lag_max: Option<Duration>) -> Self {
        let starting = || TableHealth { state: State::Waiting("starting"), erased: Erased::default() };
        let tables = changes.0.keys().map(|view| (view.clone(), starting())).collect_tree();
        Self { tables: Mutex::new(tables), changes, lag_max, erased_everywhere: watch::Sender::default() }
    }

    fn tables(&self) -> MutexGuard<'_, BTreeMap<Name, TableHealth>> {
        self.tables.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the state of a table, and logs it if it is new.
    pub(crate) fn set(&self, view: &Name, state: State) {
        let mut tables = self.tables();
        let Some(table) = tables.get_mut(view).filter(|table| table.state != state) else { return };

        // An error stays visible while the work that has failed is repeated.
        if state == State::COMPARING && matches!(table.state, State::Failed(_)) {
            return;
        }

        let view = view.as_str();
        match &state {
            State::Waiting(reason) => tracing::info!(view, "the table waits: {reason}"),
            State::Writing => tracing::info!(view, "the table follows the view"),
            State::Standby => tracing::info!(view, "another sink writes the table"),
            State::Failed(error) => tracing::error!(view, %error, "cannot write the table; will retry"),
        }
        table.state = state;
    }

    /// The table of a view has no rows of these tenants.
    pub(crate) fn set_erased(&self, view: &Name, erased: Erased) {
        let mut tables = self.tables();
        if let Some(table) = tables.get_mut(view) {
            table.erased = erased;
        }

        let mut counts = BTreeMap::<_, usize>::new();
        for erasure in tables.values().flat_map(|table| table.erased.iter()) {
            *counts.entry(erasure).or_default() += 1;
        }
        let everywhere = counts.into_iter().filter(|(_, count)| *count == tables.len());
        self.erased_everywhere.send_replace(everywhere.map(|(erasure, _)| erasure.clone()).collect());
    }

    pub(crate) fn erased(&self) -> watch::Receiver<Erased> {
        self.erased_everywhere.subscribe()
    }

    pub(crate) fn is_standby(&self, view: &Name) -> bool {
        self.tables().get(view).is_some_and(|table| table.state == State::Standby)
    }

    /// Whether the table has all changes that its view had at this time.
    pub(crate) fn has_changes_up_to(&self, view: &Name, at: Instant) -> bool {
        let is_writing = self.tables().get(view).is_some_and(|table| table.state == State::Writing);
        is_writing && at.elapsed() > self.changes.0[view].lag()
    }

    /// The lag of a table that another sink writes is unknown, and counts as zero.
    fn lag(&self, view: &Name, state: &State) -> Duration {
        if *state == State::Standby { Duration::ZERO } else { self.changes.0[view].lag() }
    }

    pub(crate) fn findings(&self) -> Findings {
        let mut findings = Findings::default();
        for (view, TableHealth { state, .. }) in self.tables().iter() {
            let about = |text: &str| format!("table of {view}: {text}");
            let is_late = self.lag_max.is_some_and(|max| self.lag(view, state) > max);
            match state {
                State::Waiting(reason) => findings.not_ready.push(about(reason)),
                State::Failed(error) => findings.not_ready.push(about(error)),
                State::Standby => findings.warnings.push(about("another sink writes it")),
                State::Writing if is_late => {
                    findings.not_ready.push(about("its lag is above `ready.lag_ms_max`"))
                }
                State::Writing => {}
            }
        }
        findings
    }

    /// Has a task of its own, so that the lag also grows while a writer waits for the database.
    pub(crate) async fn export_metrics(self: Arc<Self>) {
        loop {
            self.set_gauges();
            tokio::time::sleep(EXPORT_EVERY).await;
        }
    }

    fn set_gauges(&self) {
        for (view, TableHealth { state, .. }) in self.tables().iter() {
            gauge!("cloudlysis_sink_lag_seconds", "view" => view.to_string()).set(self.lag(view, state));
            gauge!("cloudlysis_sink_writing", "view" => view.to_string())
                .set(u8::from(*state == State::Writing));
        }
    }
}
