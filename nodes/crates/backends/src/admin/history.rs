//! The history of a saga instance, and the preview of its migration. Both read committed rows only.

use super::rows;
use super::sagas::{Key, Sagas};
use cloudlysis_core::CollectTree;
use cloudlysis_core::saga::compare::{Comparison, compare};
use cloudlysis_core::saga::history::{self, SagaHistory};
use cloudlysis_core::saga::queries::{self, open_work::why_not_migrated};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::task;
use cloudlysis_process::admin_error::{AdminError, Kind};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// What a migration to the current definition would mean.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct MigrationPreview {
    /// The instance uses another definition now.
    pub changes: bool,
    /// Why the migration would be refused.
    pub obstacle: Option<String>,
    /// All transitions of the instance were recorded and compared.
    pub complete: bool,
    pub comparison: Comparison,
    /// The fields of the stored state that the current definition would have set differently. A migration keeps the state.
    pub different_state: Vec<String>,
}

impl Sagas {
    /// # Errors
    /// When the instance does not exist, or the rows cannot be read.
    pub fn history(&self, key: &Key) -> Result<SagaHistory, AdminError> {
        let Key { tenant, saga, correlation } = key;
        let (found, _) = self.find(key)?;
        rows::read(&self.snapshots, |txn| {
            // The entries must come from the same snapshot as their number, because a restart replaces them.
            let instance = queries::show(txn, tenant, saga, correlation)?;
            history::read(txn, (tenant, saga, correlation), instance.as_ref().unwrap_or(&found))
        })
    }

    /// Compares the recorded history of an instance with what the current definition would decide. It changes nothing.
    ///
    /// # Errors
    /// When the instance or its saga does not exist, or the rows cannot be read.
    pub async fn preview_migration(&self, key: &Key) -> Result<MigrationPreview, AdminError> {
        let (instance, old) = self.find(key)?;
        let recorded = self.history(key)?;
        let Some(current) = self.current_definition(&key.saga) else {
            return Err(AdminError::new(
                Kind::Refused,
                "conflict",
                format!("the application no longer defines saga `{}`", key.saga),
            ));
        };

        let changes =
            old.as_ref().map_or(instance.definition != current.hash, |old| !old.is_same_as(&current));
        let obstacle = match old {
            Some(old) if !instance.status.is_final() => rows::read(&self.snapshots, |txn| {
                let subject = (&key.tenant, &key.saga, &key.correlation);
                why_not_migrated(txn, subject, instance.clone(), (&old, &current), Clock::default().now())
            })?
            .map(|obstacle| obstacle.to_string()),
            Some(_) | None => Some("the instance has finished".to_owned()),
        };

        let is_recorded = !recorded.truncated;
        let entries = recorded.entries.len();
        let natives = self.application.borrow().app.natives.clone();
        // The comparison runs up to a thousand programs, so it gets a thread of its own.
        let comparison = task::blocking(move || compare(&recorded, &current, &natives)).await;
        let not_comparable = |detail: String| AdminError::new(Kind::Refused, "not_comparable", detail);
        let comparison = comparison
            .map_err(|error| not_comparable(error.to_string()))?
            .map_err(|halt| not_comparable(halt.to_string()))?;

        let different_state = comparison
            .state
            .as_ref()
            .map(|state| different_fields(&instance.state, state))
            .unwrap_or_default();
        Ok(MigrationPreview {
            different_state,
            changes,
            obstacle,
            complete: is_recorded && comparison.compared == entries,
            comparison,
        })
    }
}

/// The paths at which two states differ, such as `state.phase`.
fn different_fields(stored: &Value, expected: &Value) -> Vec<String> {
    let (Value::Object(stored), Value::Object(expected)) = (stored, expected) else {
        return if stored == expected { Vec::new() } else { vec!["state".to_owned()] };
    };
    let names: BTreeSet<&String> = stored.keys().chain(expected.keys()).collect_tree();
    names
        .into_iter()
        .filter(|name| stored.get(*name) != expected.get(*name))
        .map(|name| format!("state.{name}"))
        .collect()
}
