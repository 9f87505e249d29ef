//! A work item with `for_rows`: it reads a view page by page, and sends one command for each row.
//!
//! ```text
//!      ┌───────── NextRows, a message for the instance ◄─── a place is free ───┐
//!      ▼                                                                       │
//! read as many rows as places are free ─► their commands and the cursor, in one commit
//!                                             └─ last page, and all have ended ─► WORK.finished
//! ```
//!
//! [`NextRows`] waits like any message, so a pause or a dead letter of the instance interrupts the work. An instance that
//! compensates or was killed reads no more. No page is stored: one that cannot be used now is read again.
//!
//! No stream shows which rows a lost runner has read. So a recovery holds the read of a rebuilt instance like an unknown command.
//!
//! Durable: [`RowsProgress`], in the row of the instance. Its size does not depend on the number of rows.
//!
//! - INV-SAGA-27: `for_rows` sends one command for a row that matches throughout, and at most one for any other row.

use super::instance::sources::Source;
use super::instance::{Instance, Status, WorkState};
use super::message::{Incoming, NextRows, WorkEnded};
use super::receive::Sagas;
use super::recovery::Age;
use super::registry::faults;
use super::transition::react::read_name;
use super::transition::{Transition, check_fit};
use super::{InstanceKey, Requests, WorkRequest, command_of, keys};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::outbox::{Body, Entry, Origin, PageRequest, RowsPage, RowsPart, WorkRef};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{Command, Read};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name};
use cloudlysis_machine::{Result, StoreCx};
use cloudlysis_manifest::manifest::{ProgramName, RowsDef, SagaDef, WorkOutcome};
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{CommandTarget, RowsTarget};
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
    at_once: usize,
    stage: Stage,
    filter: String,
    inputs: Map<String, Value>,
    cursor: String,
    /// The last row that is dealt with. The cursor can be before it.
    last: Option<EntityId>,
    /// How the view has computed the ids up to `last`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    id_rules: Vec<String>,
    /// The position of the view at the first page.
    seq: Option<u64>,
    /// A lost runner may have done this work, and no operator has decided yet.
    pub(crate) is_doubtful: bool,
    /// It has stopped once, because its rows can have other targets than they had for a lost runner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_stopped_for_targets: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Stage {
    /// One read or one [`NextRows`] is on its way.
    Reading,
    /// The next read needs a free place.
    Waiting,
    /// No more rows are read.
    Ending,
    /// The same, because a read was discarded for this reason. The instance does not react to the end.
    Discarded(String),
}

/// What has become of an entry of the work item.
pub(crate) enum RowsInput {
    /// With the position of the view.
    Page(RowsPage, u64),
    PageDiscarded(String),
    /// With the sequence of its events.
    Accepted(u64),
    Refused,
}

/// A message that becomes a dead letter of its instance.
type Failure = Box<(NextRows, Cause)>;

const fn instance_of(WorkRef { tenant, saga, .. }: &WorkRef) -> InstanceKey<'_> {
    (tenant, &saga.saga, &saga.correlation)
}

fn key_of(work: &WorkRef) -> Vec<u8> {
    let (tenant, saga, correlation) = instance_of(work);
    keys::saga(tenant, saga, correlation)
}

fn command(work: &WorkRef, target: CommandTarget, id: CommandId, context: &Context) -> Command {
    let context = context.caused_by(work.work_id.as_str());
    command_of(&work.tenant, format!("saga:{}", work.saga.saga), target, id, context)
}

fn finished(work: &WorkRef, payload: Value) -> Incoming {
    let ended = WorkEnded::new(work.clone(), WorkOutcome::Finished, payload);
    Incoming::WorkEnded(Box::new(WorkEnded { follows_read: true, ..ended }))
}

/// A later run has replaced that of the work item, and remembers it as open.
fn end_of_earlier_run(work: &WorkRef) -> Requests {
    Requests { to_relatives: vec![finished(work, Value::Null)], ..Requests::default() }
}

impl RowsProgress {
    /// Removes the values that it has from its instance.
    pub(crate) fn remove_data(&mut self) {
        self.filter.clear();
        self.inputs.clear();
    }

    fn read(&self, work: &WorkRef, part: RowsPart, context: &Context) -> WorkRequest {
        let request = PageRequest {
            filter: self.filter.clone(),
            after: self.cursor.clone(),
            limit: self.at_once.saturating_sub(self.open),
            seq: self.seq,
        };
        let id = EntityId::parse(work.work_id.as_str()).expect("the id of a work item is a valid id");
        let target =
            CommandTarget { aggregate: self.view.clone(), id, name: read_name(), payload: json!(request) };
        let read = Command { read: Some(Read::Page), ..command(work, target, work.work_id.clone(), context) };

        let entry = Entry { origin: Origin::Rows(work.clone(), part), body: Body::Command(read) };
        if self.is_doubtful { WorkRequest::DoubtfulCommand(entry) } else { WorkRequest::ThroughOutbox(entry) }
    }

    /// The message for the instance that is due after a change.
    fn advance(&mut self, work: &WorkRef) -> Option<Incoming> {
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
    fn check_ids(&mut self, of_page: Vec<String>) -> Result<(), Cause> {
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
    fn check_targets(&mut self, def: &RowsDef) -> Result<(), Cause> {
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
    fn has_passed(&self, row: &EntityId) -> bool {
        self.last.as_ref().is_some_and(|last| row.token() <= last.token())
    }
}

impl Instance {
    /// The index and the progress of a work item in flight. The caller puts the progress back.
    fn take_rows(&mut self, id: &CommandId) -> Option<(usize, Box<RowsProgress>)> {
        let at = self.works.iter().position(|work| work.id == *id && work.state == WorkState::InFlight)?;
        Some((at, self.works[at].rows.take()?))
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
            is_doubtful: instance.is_rebuilt && self.age != Age::New,
            has_stopped_for_targets: false,
        };
        Ok((progress.read(work, RowsPart::FirstPage, &instance.context), progress))
    }
}

impl Sagas {
    pub(crate) fn on_next_rows(
        &mut self,
        mut instance: Instance,
        NextRows { work, failed_row, dropped }: &NextRows,
        cx: &mut StoreCx<'_>,
    ) -> Result<Requests> {
        let mut requests = Requests::default();
        let Some((at, mut progress)) = instance.take_rows(&work.work_id) else {
            return Ok(end_of_earlier_run(work));
        };

        if dropped.is_some() && failed_row.is_some() {
            progress.refused += 1;
            progress.last.clone_from(failed_row);
        }

        if instance.status != Status::Running {
            progress.stage = Stage::Ending;
        } else if let (Some(reason), None) = (dropped, failed_row) {
            progress.stage = Stage::Discarded(reason.clone());
        } else {
            requests.work.push(progress.read(work, RowsPart::NextPage, &instance.context));
        }

        requests.to_relatives.extend(progress.advance(work));
        instance.works[at].rows = Some(progress);
        self.write_rows(work, instance, cx)?;
        Ok(requests)
    }

    /// Handles the end of an entry. No reaction runs, so it never waits.
    pub(crate) fn on_rows_input(
        &mut self,
        work: &WorkRef,
        input: RowsInput,
        cx: &mut StoreCx<'_>,
    ) -> Result<(Requests, Option<Failure>)> {
        let mut requests = Requests::default();
        let Some(mut instance) = self.instances.load(&key_of(work), cx.txn())? else {
            return Ok((requests, None));
        };
        let Some((at, mut progress)) = instance.take_rows(&work.work_id) else {
            return Ok((end_of_earlier_run(work), None));
        };

        let needs_operator = instance.paused.is_some() || (progress.is_doubtful && !self.past.is_exact());
        let mut failure = None;
        match input {
            RowsInput::Page(..) if instance.status != Status::Running => progress.stage = Stage::Ending,
            RowsInput::Page(..) if needs_operator => progress.stage = Stage::Waiting,
            RowsInput::Page(page, seq) => {
                progress.seq.get_or_insert(seq);
                let definition = self.definitions.of(&work.saga.saga, &instance, cx)?;
                failure =
                    self.send_page((&definition, &instance), work, &mut progress, page, &mut requests).err();
            }
            RowsInput::PageDiscarded(reason) => progress.stage = Stage::Discarded(reason),
            RowsInput::Accepted(seq) => {
                progress.open = progress.open.saturating_sub(1);
                progress.accepted += 1;
                instance.last_caused_event = instance.last_caused_event.max(Some(seq));
            }
            RowsInput::Refused => {
                progress.open = progress.open.saturating_sub(1);
                progress.refused += 1;
            }
        }

        requests.to_relatives.extend(progress.advance(work));
        instance.works[at].rows = Some(progress);
        self.write_rows(work, instance, cx)?;
        Ok((requests, failure))
    }

    /// Requests the commands for a page, up to the first row for which an expression fails.
    fn send_page(
        &self,
        (definition, instance): (&SagaDef, &Instance),
        work: &WorkRef,
        progress: &mut RowsProgress,
        page: RowsPage,
        requests: &mut Requests,
    ) -> Result<(), Failure> {
        let name = &work.saga.work;
        let failure = |row, cause| Box::new((NextRows::new(work, row), cause));
        check_fit(definition, || ProgramName::ForRows(name.clone())).map_err(|cause| failure(None, cause))?;
        let def = definition.for_rows.get(name).ok_or_else(|| {
            failure(
                None,
                Cause { kind: "program_unfit".into(), detail: format!("`{name}` has no `for_rows`") },
            )
        })?;
        progress.check_ids(page.id_rules).map_err(|cause| failure(None, cause))?;
        if self.past.may_have_begun(definition, instance, &work.work_id) {
            progress.check_targets(def).map_err(|cause| failure(None, cause))?;
        }

        for (id, row) in page.rows {
            if progress.has_passed(&id) {
                continue;
            }

            let gas = &mut Gas::new(self.settings.gas_max);
            let target = def.command_for((&id, &row), &progress.inputs, gas).map_err(|error| {
                let why = error.describe(definition.names.hides_values);
                let detail = format!("saga {}, `{name}` for row `{id}`: {why}", definition.name);
                failure(Some(id.clone()), Cause { kind: format!("program_{}", error.kind()), detail })
            })?;

            // The id does not depend on the other rows, which can differ after the loss of a store.
            let command_id =
                CommandId::derive_at(instance.began_at, &["row", work.work_id.as_str(), id.as_str()]);
            requests.work.push(WorkRequest::Decided(Entry {
                origin: Origin::Rows(work.clone(), RowsPart::Command(id.clone())),
                body: Body::Command(command(work, target, command_id, &instance.context)),
            }));
            progress.open += 1;
            progress.last = Some(id);
        }

        // Injected fault: the first page counts as the last.
        let next = page.next.filter(|_| !self.settings.faults.has(faults::SAGA_READS_ONE_PAGE));
        progress.stage = if next.is_some() { Stage::Waiting } else { Stage::Ending };
        progress.cursor = next.unwrap_or_default();
        Ok(())
    }

    /// Lets an erasure find the instance by the aggregates that `sources_in` gives for the view of this work item.
    pub(crate) fn add_row_sources(
        &mut self,
        work: &WorkRef,
        sources_in: impl FnOnce(&Name) -> Result<Vec<Source>>,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let Some(mut instance) = self.instances.load(&key_of(work), cx.txn())? else { return Ok(()) };
        let own = instance.works.iter().find(|own| own.id == work.work_id);
        let Some(progress) = own.and_then(|own| own.rows.as_ref()) else { return Ok(()) };

        sources_in(&progress.view)?.into_iter().for_each(|source| instance.sources.add(source));
        self.instances.store_sources(instance_of(work), &mut instance, cx)?;
        self.write_rows(work, instance, cx)
    }

    fn write_rows(&mut self, work: &WorkRef, instance: Instance, cx: &mut StoreCx<'_>) -> Result<()> {
        let key = key_of(work);
        self.instances.put(&key, &instance, cx)?;
        if !instance.status.is_final() {
            self.instances.keep(&key, instance);
        }
        Ok(())
    }
}
