//! The progress of a work item with `for_rows`. Its size does not depend on the number of rows. `receive::for_rows` has the rules.

use crate::saga::message::{Incoming, NextRows, WorkEnded};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::outbox::WorkRef;
use cloudlysis_machine::wire::id::{EntityId, Name};
use cloudlysis_manifest::manifest::{RowsDef, WorkOutcome};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// How far a work item with `for_rows` is.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RowsProgress {
    pub view: Name,
    pub accepted: u64,
    /// It includes the rows that an operator has skipped.
    pub refused: u64,
    /// The commands in the outbox and among the dead letters.
    pub open: usize,
    pub(crate) at_once: usize,
    pub(crate) stage: Stage,
    pub(crate) filter: String,
    pub(crate) inputs: Map<String, Value>,
    pub(crate) cursor: String,
    /// The last row that is dealt with. The cursor can be before it.
    pub(crate) last: Option<EntityId>,
    /// How the view has computed the ids up to `last`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) id_rules: Vec<String>,
    /// The position of the view at the first page.
    pub(crate) seq: Option<u64>,
    /// Always `false`. Earlier releases cannot read the row without it.
    pub(crate) is_doubtful: bool,
    /// It has stopped once, because its rows can have other targets than they had for a lost runner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_stopped_for_targets: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Stage {
    /// One read or one [`NextRows`] is on its way.
    Reading,
    /// The next read needs a free place.
    Waiting,
    /// No more rows are read.
    Ending,
    /// The same, because a read was discarded for this reason. The instance does not react to the end.
    Discarded(String),
}

/// The end of the work item.
pub(crate) fn finished(work: &WorkRef, payload: Value) -> Incoming {
    let ended = WorkEnded::new(work.clone(), WorkOutcome::Finished, payload);
    Incoming::WorkEnded(Box::new(WorkEnded { follows_read: true, ..ended }))
}

impl RowsProgress {
    /// Removes the values that it has from its instance.
    pub(crate) fn remove_data(&mut self) {
        self.filter.clear();
        self.inputs.clear();
    }

    /// The message for the instance that is due after a change.
    pub(crate) fn advance(&mut self, work: &WorkRef) -> Option<Incoming> {
        let end = || finished(work, json!({ "accepted": self.accepted, "refused": self.refused }));
        match &self.stage {
            Stage::Waiting if self.open < self.at_once => {
                self.stage = Stage::Reading;
                Some(Incoming::NextRows(Box::new(NextRows::new(work, None))))
            }
            Stage::Ending if self.open == 0 => Some(end()),
            Stage::Discarded(reason) if self.open == 0 => end().dropped(reason),
            Stage::Reading | Stage::Waiting | Stage::Ending | Stage::Discarded(_) => None,
        }
    }

    /// With other ids, a row can move to the other side of the cursor.
    pub(crate) fn check_ids(&mut self, of_page: Vec<String>) -> Result<(), Cause> {
        if self.last.is_none() && self.cursor.is_empty() {
            self.id_rules = of_page;
        } else if !of_page.is_empty() && self.id_rules.iter().any(|rule| !of_page.contains(rule)) {
            let detail = format!(
                "the rows of view `{}` may have other ids than when `for_rows` began; take that change back, and replay this",
                self.view
            );
            return Err(Cause { kind: "program_unfit".into(), detail });
        }
        Ok(())
    }

    /// An aggregate recognises only its own commands. So a repeated step would send a second one to the new target of a row.
    pub(crate) fn check_targets(&mut self, def: &RowsDef) -> Result<(), Cause> {
        if !def.has_variable_target() || self.has_stopped_for_targets {
            return Ok(());
        }

        self.has_stopped_for_targets = true;
        let detail = format!(
            "a lost runner may have sent these commands, and `command.id` comes from a field of view `{}`: a row would get a second \
             command if that field has changed. Replay this only if it has not",
            self.view
        );
        Err(Cause { kind: "targets_unknown".into(), detail })
    }

    /// Views order their rows by the tokens of the ids.
    pub(crate) fn has_passed(&self, row: &EntityId) -> bool {
        self.last.as_ref().is_some_and(|last| row.token() <= last.token())
    }
}
