//! Reload: a process reads its folder again, and uses either all of its manifests or none.
//!
//! A process with all roles deploys the folder. A separate runner only replaces its own manifests (`runner`), because its folder
//! must not change the roles of a gateway. Settings are not read again; they only change with a restart.

mod runner;

pub use runner::{ReloadContext, Reloaders, why_not_reloadable};

use super::fields;
use crate::versions::Versions;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{App, SagaDef};
use cloudlysis_core::plan::Finding;
use cloudlysis_core::wire::id::Name;
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::application::ApplicationError;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;

/// The longest deadline that a caller can set.
const DEADLINE_MS_MAX: u64 = 600_000;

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

type Reloading = BoxFuture<'static, Result<ReloadReport, ReloadError>>;

/// Reloads a process.
#[derive(Clone)]
pub struct Reloader {
    /// The default deadline for requests in flight.
    deadline: Duration,
    start: Arc<dyn Fn(Duration) -> Reloading + Send + Sync>,
}

impl fmt::Debug for Reloader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloader").finish_non_exhaustive()
    }
}

impl Reloader {
    pub fn new(deadline: Duration, start: impl Fn(Duration) -> Reloading + Send + Sync + 'static) -> Self {
        Self { deadline, start: Arc::new(start) }
    }

    pub(super) async fn reload(&self, deadline_ms: Option<u64>) -> Result<ReloadReport, AdminError> {
        let deadline = fields::deadline(deadline_ms, self.deadline, DEADLINE_MS_MAX)?;

        // A task of its own: the reload finishes, even if the caller disconnects.
        let done = task::spawn((self.start)(deadline)).await;
        Ok(done.map_err(|_| AdminError::unreadable("the reload failed unexpectedly; see the log"))??)
    }
}

#[must_use]
pub fn under_way() -> AdminError {
    AdminError::new(Kind::Refused, "reload_under_way", "another reload is in progress")
}

pub fn not_reloadable(why: impl Into<String>) -> AdminError {
    AdminError::new(Kind::Refused, "not_reloadable", why)
}

/// Checks that a running process can change from one application to the other.
pub fn check(versions: &Versions, old: &App, new: &App) -> Result<(), AdminError> {
    if old.name != new.name {
        return Err(not_reloadable(format!(
            "`app` changed from `{}` to `{}`: this needs a restart",
            old.name, new.name
        )));
    }
    let unusable =
        |why| AdminError::new(Kind::Unusable, "missing_secret", format!("nothing was changed: {why}"));
    versions.check(new).map_err(unusable)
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
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ReloadReport {
    /// Changes that the process now uses.
    pub changed: Vec<Change>,
    /// Changes that other processes use after their next start.
    pub elsewhere: Vec<Change>,
    /// Absent if nothing changed, because then the machine was not drained.
    #[serde(flatten)]
    pub drained: Option<DrainResult>,
    /// The errors and the warnings of its plan, if the process has made one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
}

/// The result of the drain before a reload.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DrainResult {
    /// Whether nothing was in flight.
    pub clean: bool,
    /// Requests without a response.
    pub in_flight: usize,
}

impl DrainResult {
    #[must_use]
    pub const fn of(in_flight: usize) -> Self {
        Self { clean: in_flight == 0, in_flight }
    }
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

/// The manifests that were added, changed or removed.
#[must_use]
pub fn changes(old: &App, new: &App) -> Vec<Change> {
    let mut all = differences("aggregate", &old.aggregates, &new.aggregates);
    all.extend(differences("projection", &old.projections, &new.projections));
    all.extend(differences("role", &old.roles, &new.roles));
    all.extend(differences("webhook", &old.webhooks, &new.webhooks));
    all.extend(saga_differences(old, new));
    all.extend(differences("schedule", &old.schedules, &new.schedules));
    all.extend(differences("effect", &old.effects, &new.effects));

    if old.egress != new.egress {
        let name = Name::parse("egress").expect("a name");
        all.push(Change { kind: "app".into(), name, change: Difference::Changed });
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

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
