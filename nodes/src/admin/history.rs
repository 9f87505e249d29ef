//! The history of a saga instance, and the preview of its migration. Both read committed rows only.

use super::fault::{Fault, Kind};
use super::rows;
use super::sagas::{Key, Sagas};
use cloudlysis_core::saga::history::{self, Comparison, SagaHistory};
use cloudlysis_core::saga::{self, queries};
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
    pub fn history(&self, key: &Key) -> Result<SagaHistory, Fault> {
        let (Key { tenant, saga, correlation }, (found, _)) = (key, self.find(key)?);
        rows::read(&self.snapshots, |txn| {
            // The entries must come from the same snapshot as their number, because a restart replaces them.
            let instance = queries::show(txn, tenant, saga, correlation)?;
            history::read(txn, (tenant, saga, correlation), instance.as_ref().unwrap_or(&found))
        })
    }

    /// # Errors
    /// When the instance or its saga does not exist, or the rows cannot be read.
    pub async fn preview_migration(&self, key: &Key) -> Result<MigrationPreview, Fault> {
        let ((instance, old), recorded) = (self.find(key)?, self.history(key)?);
        let Some(current) = self.current_definition(&key.saga) else {
            return Err(Fault::new(
                Kind::Refused,
                "conflict",
                format!("the application no longer defines saga `{}`", key.saga),
            ));
        };
        let obstacle = match old.filter(|_| !instance.status.is_final()) {
            Some(old) => rows::read(&self.snapshots, |txn| {
                saga::migration_obstacle(txn, (&key.tenant, &key.correlation), &instance, &old, &current)
            })?,
            None => Some("the instance has finished".to_owned()),
        };
        let (changes, is_recorded, entries) =
            (instance.definition != current.hash, !recorded.truncated, recorded.entries.len());
        let natives = self.application.borrow().app.natives.clone();
        // It runs up to a thousand programs.
        let comparison =
            tokio::task::spawn_blocking(move || history::compare(&recorded, &current, &natives)).await;
        let comparison = comparison
            .map_err(|error| error.to_string())
            .and_then(|result| result.map_err(|halt| halt.to_string()));
        let comparison = comparison.map_err(|detail| Fault::new(Kind::Refused, "not_comparable", detail))?;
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
        return Vec::from_iter((stored != expected).then(|| "state".to_owned()));
    };
    let names: BTreeSet<&String> = stored.keys().chain(expected.keys()).collect();
    names
        .into_iter()
        .filter(|name| stored.get(*name) != expected.get(*name))
        .map(|name| format!("state.{name}"))
        .collect()
}
