//! The requests of a work item with `for_rows`: the read of a page, and the command for a row.

use super::Transition;
use super::react::{command_of, read_name};
use super::requests::WorkRequest;
use crate::saga::instance::Instance;
use crate::saga::instance::rows::{RowsProgress, Stage};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::outbox::{Body, Entry, Origin, PageRequest, RowsPart, WorkRef};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{Command, Read};
use cloudlysis_machine::wire::id::{CommandId, EntityId};
use cloudlysis_manifest::program::contract::{CommandTarget, RowsTarget};
use serde_json::json;

pub(crate) fn command(work: &WorkRef, target: CommandTarget, id: CommandId, context: &Context) -> Command {
    let context = context.caused_by(work.work_id.as_str());
    command_of(&work.tenant, format!("saga:{}", work.saga.saga), target, id, context)
}

impl RowsProgress {
    pub(crate) fn read(&self, work: &WorkRef, part: RowsPart, instance: &Instance) -> WorkRequest {
        let request = PageRequest {
            filter: self.filter.clone(),
            after: self.cursor.clone(),
            limit: self.at_once.saturating_sub(self.open),
            seq: self.seq,
        };
        let id = EntityId::parse(work.work_id.as_str()).expect("the id of a work item is a valid id");
        let target =
            CommandTarget { aggregate: self.view.clone(), id, name: read_name(), payload: json!(request) };
        let read = Command {
            read: Some(Read::Page),
            ..command(work, target, work.work_id.clone(), &instance.context)
        };

        let entry = Entry { origin: Origin::Rows(work.clone(), part), body: Body::Command(read) };
        WorkRequest::of_entry(entry, instance.is_held)
    }
}

impl Transition<'_> {
    /// The progress of a new work item, and its first read.
    pub(crate) fn begin_rows(
        &self,
        instance: &Instance,
        work: &WorkRef,
        RowsTarget { view, with, inputs }: RowsTarget,
    ) -> Result<(WorkRequest, RowsProgress), Cause> {
        let name = &work.saga.work;
        let invalid = |why: &str| Cause {
            kind: "program_output".into(),
            detail: format!("saga {}: `{name}` has no valid filter: {why}", self.saga),
        };
        let def = self.definition.for_rows.get(name).ok_or_else(|| invalid("it has no `for_rows`"))?;
        let filter = def.filter.with(&with).map_err(|why| {
            invalid(if self.definition.names.hides_values { "a value of `with` does not fit" } else { &why })
        })?;

        let progress = RowsProgress {
            view,
            accepted: 0,
            refused: 0,
            open: 0,
            at_once: def.at_once,
            stage: Stage::Reading,
            filter,
            inputs,
            cursor: String::new(),
            last: None,
            id_rules: Vec::new(),
            seq: None,
            is_doubtful: false,
            has_stopped_for_targets: false,
        };
        Ok((progress.read(work, RowsPart::FirstPage, instance), progress))
    }
}
