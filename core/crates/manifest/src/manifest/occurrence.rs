//! Occurrences of a schedule: their ids, their data for templates, and what each one starts.
//!
//! | cause | the id derives from tenant, schedule and |
//! |---|---|
//! | the calendar | the due time |
//! | an operator triggers the schedule now | the key of the request |
//! | an operator backfills a time in the past | the key of the request and the due time |
//!
//! All these ids are different. So an occurrence that an operator requests is separate from the one that the calendar
//! already started for the same time. A repeated request with the same key gives the same occurrence.
//!
//! With `for_rows`, a backfill has the ids of the calendar. So it finishes the run of a lost runner, and no row gets two commands.
//!
//! Not here: when an occurrence fires.

use super::schedule::{ScheduleDef, ScheduleTarget};
use crate::program::{Gas, Message, ProgramError};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use serde_json::{Value, json};

/// The cause of an occurrence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FiredBy<'k> {
    /// The schedule is due.
    Calendar,
    /// An operator triggered the schedule now, with this request key.
    Trigger(&'k CommandId),
    /// An operator backfills a time in the past, with this request key.
    Backfill(&'k CommandId),
}

impl FiredBy<'_> {
    /// The value of `occurrence.by` in templates.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Calendar => "calendar",
            Self::Trigger(_) => "trigger",
            Self::Backfill(_) => "backfill",
        }
    }
}

/// What an occurrence starts, with all templates evaluated.
#[derive(Clone, PartialEq, Debug)]
pub enum FilledTarget {
    /// An event for a saga instance.
    Saga {
        saga: Name,
        /// The correlation id of the instance.
        correlation: EntityId,
        payload: Value,
    },
    Command {
        aggregate: Name,
        /// The id of the aggregate.
        id: EntityId,
        command: Name,
        payload: Value,
    },
    Effect {
        effect: Name,
        payload: Value,
    },
}

impl ScheduleDef {
    /// The id of an occurrence. It is the same after a restart, and differs from the id of any other occurrence.
    #[must_use]
    pub fn occurrence_id(&self, tenant: &TenantId, due: Wall, by: FiredBy<'_>) -> CommandId {
        let tenant = tenant.as_str();
        let name = self.name.as_str();
        let due = due.as_ms().to_string();
        match by {
            FiredBy::Trigger(key) => CommandId::derive(&["schedule/trigger", tenant, name, key.as_str()]),
            FiredBy::Backfill(key) if !self.is_for_rows => {
                CommandId::derive(&["schedule/backfill", tenant, name, key.as_str(), &due])
            }
            FiredBy::Calendar | FiredBy::Backfill(_) => CommandId::derive(&["schedule", tenant, name, &due]),
        }
    }

    /// The data of an occurrence, as templates read it.
    #[must_use]
    pub fn occurrence(&self, tenant: &TenantId, due: Wall, by: FiredBy<'_>) -> Value {
        let local = self.cadence.local(due);
        json!({
            "id": self.occurrence_id(tenant, due, by),
            "schedule": self.name,
            "tenant_id": tenant,
            "due_at": due.rfc3339(),
            "timestamp": due.rfc3339(),
            "date": local.get(..10).unwrap_or_default(),
            "local": local,
            "by": by.as_str(),
        })
    }

    /// Evaluates the templates for an occurrence.
    ///
    /// # Errors
    /// [`ProgramError`] when an expression fails or gives an invalid id.
    pub fn fill(&self, occurrence: &Value, gas: &mut Gas) -> Result<FilledTarget, ProgramError> {
        let inputs = &[("occurrence", occurrence)];
        let parse_id = |what: &str, value: &Value| {
            let no_string =
                || Message::quoting(|quoting| format!("{what} is {}, not a string", quoting.json(value)));
            let text = value.as_str().ok_or_else(|| ProgramError::output(no_string()))?;
            EntityId::parse(text)
                .map_err(|error| ProgramError::output(Message::plain(format!("{what}: {error}"))))
        };

        Ok(match &self.target {
            ScheduleTarget::Saga { saga, correlation, payload } => FilledTarget::Saga {
                saga: saga.clone(),
                correlation: match correlation {
                    Some(template) => parse_id("the correlation", &template.run(inputs, gas)?)?,
                    None => parse_id("the correlation", &occurrence["id"])?,
                },
                payload: payload.run(inputs, gas)?,
            },
            ScheduleTarget::Command { aggregate, id, command, payload } => FilledTarget::Command {
                aggregate: aggregate.clone(),
                id: parse_id("the id of the aggregate", &id.run(inputs, gas)?)?,
                command: command.clone(),
                payload: payload.run(inputs, gas)?,
            },
            ScheduleTarget::Effect { effect, payload } => {
                FilledTarget::Effect { effect: effect.clone(), payload: payload.run(inputs, gas)? }
            }
        })
    }
}
