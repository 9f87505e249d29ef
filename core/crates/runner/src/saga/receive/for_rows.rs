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
//! No stream shows which rows a lost runner has read. So a held instance reads none until an operator resumes it.
//!
//! Durable: [`RowsProgress`], in the row of the instance. Its size does not depend on the number of rows.
//!
//! - INV-SAGA-27: `for_rows` sends one command for a row that matches throughout, and at most one for any other row.

use super::Sagas;
use crate::saga::correlate::check_fit;
use crate::saga::instance::rows::{RowsProgress, Stage, finished};
use crate::saga::keys::{self, InstanceKey, Source};
use crate::saga::registry::faults;
use crate::saga::transition::rows::command;
use crate::saga::{Instance, NextRows, Requests, Status, WorkRequest, WorkState};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::outbox::{Body, Entry, Origin, RowsPage, RowsPart, WorkRef};
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::{Result, StoreCx};
use cloudlysis_manifest::manifest::{ProgramName, SagaDef};
use cloudlysis_manifest::program::Gas;
use serde_json::Value;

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

/// A later run has replaced that of the work item, and remembers it as open.
fn end_of_earlier_run(work: &WorkRef) -> Requests {
    Requests { to_relatives: vec![finished(work, Value::Null)], ..Requests::default() }
}

impl Instance {
    /// The index and the progress of a work item in flight. The caller puts the progress back.
    fn take_rows(&mut self, id: &CommandId) -> Option<(usize, Box<RowsProgress>)> {
        let at = self.works.iter().position(|work| work.id == *id && work.state == WorkState::InFlight)?;
        Some((at, self.works[at].rows.take()?))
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
            requests.work.push(progress.read(work, RowsPart::NextPage, &instance));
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

        let needs_operator = instance.paused.is_some() || instance.is_held;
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
        if self.past.may_have_begun(definition, instance) {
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
            requests.work.push(WorkRequest::ThroughOutbox(Entry {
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
        self.instances.keep(&key, instance);
        Ok(())
    }
}
