//! Stage 7 for a work item with `for_rows`: its pages and the outcomes of its commands go to its progress.
//!
//! The instance does not record each row as a source, because an erasure waits for the commands in the outbox. It records those
//! that the erasure would miss: a command that is a dead letter, and the row of an aggregate that is erased already.

use crate::runner::{Cx, Input, Runner};
use crate::saga::keys::Source;
use crate::saga::receive::for_rows::RowsInput;
use crate::saga::store::erase::erased_at;
use crate::saga::{Incoming, WorkRequest};
use cloudlysis_delivery::outbox::{Body, End, Entry, Origin, RowsPart, WorkRef};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{Now, Result};

pub(crate) fn input_of(part: &RowsPart, end: End) -> RowsInput {
    match end {
        End::Accepted(accepted) if matches!(part, RowsPart::Command(_)) => RowsInput::Accepted(accepted.seq),
        End::Accepted(found) => match serde_json::from_value(found.reply.unwrap_or_default()) {
            Ok(page) => RowsInput::Page(page, found.seq),
            Err(_) => not_done(part, "the response is no page"),
        },
        End::Refused(refusal) => not_done(part, &refusal.code),
        End::Published { .. } => not_done(part, "the response is no page"),
    }
}

pub(crate) fn not_done(part: &RowsPart, reason: &str) -> RowsInput {
    match part {
        RowsPart::Command(_) => RowsInput::Refused,
        RowsPart::FirstPage | RowsPart::NextPage => RowsInput::PageDiscarded(reason.to_owned()),
    }
}

/// The aggregates whose data the command for a row can have, if its view reads these types.
fn sources_of(entry: &Entry, types: &[Name]) -> Vec<Source> {
    let Entry { origin: Origin::Rows(_, RowsPart::Command(row)), body: Body::Command(command) } = entry
    else {
        return Vec::new();
    };
    let of_row = types.iter().map(|kind| (kind.clone(), row.clone()));
    of_row.chain([(command.aggregate.clone(), command.id.clone())]).collect()
}

impl Runner {
    pub(crate) fn on_rows_input(
        &mut self,
        now: Now,
        work: &WorkRef,
        input: RowsInput,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let (requests, failure) = self.sagas.on_rows_input(work, input, cx)?;
        if !requests.work.is_empty() {
            self.record_erased_rows(work, &requests.work, cx)?;
        }
        self.on_requested(now, requests, cx);

        if let Some((next, cause)) = failure.map(|failure| *failure) {
            cx.then(Input::StepFailed { message: Incoming::NextRows(Box::new(next)), cause });
        }
        Ok(())
    }

    fn record_erased_rows(
        &mut self,
        work: &WorkRef,
        commands: &[WorkRequest],
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let txn = cx.txn();
        let erased_in = |view: &Name| {
            let types = self.read_types.of_view(view, &self.config.view_sources);
            let mut erased = Vec::new();
            for command in commands {
                let WorkRequest::ThroughOutbox(entry) = command else { continue };
                for source in sources_of(entry, &types) {
                    erased.extend(erased_at(&work.tenant, &source, txn)?.map(|_| source));
                }
            }
            Ok(erased)
        };
        self.sagas.add_row_sources(work, erased_in, cx)
    }

    /// An entry of the outbox becomes a dead letter.
    pub(crate) fn record_given_up_row(&mut self, entry: &Entry, cx: &mut Cx<'_>) -> Result<()> {
        let Origin::Rows(work, RowsPart::Command(_)) = &entry.origin else { return Ok(()) };
        let types_of = |view: &Name| self.read_types.of_view(view, &self.config.view_sources);
        self.sagas.add_row_sources(work, |view| Ok(sources_of(entry, &types_of(view))), cx)
    }
}
