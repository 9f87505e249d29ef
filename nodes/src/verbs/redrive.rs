//! `cloudlysis dlq select|replay|discard|purge|…`: replays and discards dead letters through `/admin` of a running node.
//!
//! The node processes a selection by itself. The verb only waits for the end, and can be interrupted.

use super::output::{Table, cell, tenant};
use super::request::{self, RequestError};
use super::response::NodeResponse;
use super::{VerbError, progress};
use crate::cli::{DlqNode, KeyArguments, NodeArguments, SelectionArguments};
use cloudlysis_backends::admin::messages::dead_letters::{
    ChangedKey, ChangedSelection, EditBody, NamedSelection, RunBody, SelectBody, Selections, SkipBody,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::dead_letters::operate::EDITED_BYTES_MAX;
use cloudlysis_core::dead_letters::selection::{Selection, SelectionState, StepDoneByHand};
use cloudlysis_core::dead_letters::{DeadLetterKey, Subject};
use serde::Serialize;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

const MIGRATION_HINT: &str = ". A running instance keeps its old definition unless you add --migrate";
const RETURNED_HINT: &str = ". Correct its receiver, or change the message with `dlq edit`";

/// How often the verb requests the state of a selection.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The progress is printed after so many requests.
const PROGRESS_EVERY: u32 = 10;
/// After its end, the verb waits so many requests for the results of messages that were sent again.
const RESULT_POLLS_MAX: u32 = 150;

/// Sends requests to the runner or the projection at an address.
pub(super) struct Client<'n> {
    node: &'n NodeArguments,
    kind: DlqNode,
}

/// The kind of node that stores the dead letters of a key. Views have their own consumers.
fn kind_of(key: &str) -> DlqNode {
    let belongs_to_view = match DeadLetterKey::parse(key).and_then(|key| key.subject()) {
        Some(Subject::Source { consumer, .. }) => consumer.starts_with("projection-"),
        Some(Subject::Events { .. } | Subject::Instance { .. } | Subject::Lane { .. }) | None => false,
    };
    if belongs_to_view { DlqNode::Projection } else { DlqNode::Runner }
}

impl<'n> Client<'n> {
    /// Without `node_kind`, requests go to the kind of node that stores `key`, or to the runner.
    pub(super) fn new(node: &'n NodeArguments, node_kind: Option<DlqNode>, key: Option<&str>) -> Self {
        Self { node, kind: node_kind.or_else(|| key.map(kind_of)).unwrap_or(DlqNode::Runner) }
    }

    /// Sends a request about the dead letters of the node.
    async fn call<T>(
        &self,
        operation: Operation,
        input: &impl Serialize,
    ) -> Result<NodeResponse<T>, RequestError> {
        request::call(self.node, operation, &[self.kind.as_str()], input).await
    }

    async fn show_selection(&self, id: &str) -> Result<NodeResponse<NamedSelection>, RequestError> {
        request::call(self.node, Operation::DlqShowSelection, &[self.kind.as_str(), id], &()).await
    }

    /// Returns the selection after the change.
    async fn change_selection(
        &self,
        operation: Operation,
        id: &str,
        body: &RunBody,
    ) -> Result<NodeResponse<NamedSelection>, RequestError> {
        let response: NodeResponse<ChangedSelection<_>> =
            request::call(self.node, operation, &[self.kind.as_str(), id], body).await?;
        Ok(response.read()?.selection)
    }

    /// Selects blocked keys. Creates several selections if one cannot contain all keys.
    async fn create_selections(
        &self,
        keys: &KeyArguments,
        reason: &str,
    ) -> Result<Vec<NodeResponse<NamedSelection>>, VerbError> {
        let mut selections = Vec::new();
        let mut after = String::new();
        loop {
            let KeyArguments { group, key, all: _ } = keys.clone();
            let body = SelectBody { group, key, after, reason: reason.to_owned() };
            let changed: ChangedSelection<_> = match self.call(Operation::DlqSelect, &body).await {
                Ok(response) => response.read()?,
                // No other key matches.
                Err(RequestError::Refused { status: 404 | 409, .. }) if !selections.is_empty() => {
                    return Ok(selections);
                }
                Err(mut error) => {
                    // Without a key the runner is asked by default, but the user may have meant a view.
                    let may_mean_views = self.kind == DlqNode::Runner && keys.key.is_none();
                    if may_mean_views && let RequestError::Refused { status: 404, detail, .. } = &mut error {
                        detail.push_str("; for the dead letters of views, add --of projection");
                    }
                    return Err(error.into());
                }
            };

            selections.push(changed.selection);
            match changed.next {
                Some(next) => after = next,
                None => return Ok(selections),
            }
        }
    }

    pub(super) async fn select(&self, keys: &KeyArguments, reason: &str) -> Result<(), VerbError> {
        for selection in self.create_selections(keys, reason).await? {
            selection.print(self.node, line)?;
        }
        Ok(())
    }

    pub(super) async fn selections(&self) -> Result<(), VerbError> {
        let response: NodeResponse<Selections<NodeResponse<NamedSelection>>> =
            self.call(Operation::DlqListSelections, &()).await?;
        let mut table =
            Table::new("ID     STATE      SELECTED                  KEYS AND MESSAGES, REASON".to_owned());
        for selection in response.read()?.selections {
            selection.print_row(self.node, &mut table, line)?;
        }
        Ok(())
    }

    /// Replays or discards the selected dead letters, and waits for the end.
    pub(super) async fn run(
        &self,
        arguments: SelectionArguments,
        operation: Operation,
        options: RunBody,
    ) -> Result<(), VerbError> {
        let SelectionArguments { selection, keys, reason, detach } = arguments;
        let creates_selections = selection.is_none();
        let ids: Vec<String> = match selection {
            Some(id) => vec![id],
            None => {
                let selections = self.create_selections(&keys, &reason.unwrap_or_default()).await?;
                let ids = selections.iter().map(|selection| Ok(selection.read()?.id.to_string()));
                ids.collect::<Result<_, RequestError>>()?
            }
        };

        let mut failed = 0;
        let mut has_returned = false;
        for (index, id) in ids.iter().enumerate() {
            let started = match self.change_selection(operation, id, &options).await {
                Ok(selection) => selection,
                // The selection has already ended. Its result is printed.
                Err(RequestError::Refused { status: 409, code, .. }) if code == "already_finished" => {
                    self.show_selection(id).await?
                }
                // After any other error, the selection may have started.
                Err(error @ RequestError::Refused { status: 400..=499, .. }) if creates_selections => {
                    self.give_back(&ids[index..]).await;
                    return Err(error.into());
                }
                Err(error) => return Err(error.into()),
            };

            let selection = if detach { started } else { self.wait_for_end(id, started).await? };
            selection.print(self.node, line)?;
            failed += selection.read()?.selection.failed;
            has_returned |= selection.read()?.selection.returned > 0;
        }
        if failed == 0 {
            return Ok(());
        }

        let may_need_migration = self.kind == DlqNode::Runner && !options.migrate;
        let hint = match (has_returned, may_need_migration) {
            (true, _) => RETURNED_HINT,
            (false, true) => MIGRATION_HINT,
            (false, false) => "",
        };
        Err(VerbError::FailedAgain { keys: failed, hint })
    }

    /// Ends selections that will not start, so that others can select their keys.
    async fn give_back(&self, ids: &[String]) {
        for id in ids {
            if let Err(error) = self.change_selection(Operation::DlqUnselect, id, &RunBody::default()).await {
                progress(&format!("selection {id} still has its keys; end it with `dlq unselect`: {error}"));
            }
        }
    }

    pub(super) async fn purge(&self, reason: String) -> Result<(), VerbError> {
        let keys = KeyArguments { group: None, key: None, all: true };
        let arguments = SelectionArguments { selection: None, keys, reason: Some(reason), detach: false };
        self.run(arguments, Operation::DlqDiscard, RunBody::default()).await
    }

    pub(super) async fn unselect(&self, id: &str) -> Result<(), VerbError> {
        let selection = self.change_selection(Operation::DlqUnselect, id, &RunBody::default()).await?;
        selection.print(self.node, line)?;
        Ok(())
    }

    pub(super) async fn skip(&self, key: String, position: u64, reason: String) -> Result<(), VerbError> {
        let body = SkipBody { key, position, reason };
        self.call(Operation::DlqSkip, &body).await?.print(self.node, key_text)?;
        Ok(())
    }

    pub(super) async fn edit(
        &self,
        key: String,
        position: u64,
        file: &Path,
        reason: String,
    ) -> Result<(), VerbError> {
        let body = EditBody { key, position, reason, payload: read_payload(file)? };
        self.call(Operation::DlqEdit, &body).await?.print(self.node, key_text)?;
        Ok(())
    }

    /// Waits until a selection has ended and its messages have their results, and returns its last state.
    async fn wait_for_end(
        &self,
        id: &str,
        mut selection: NodeResponse<NamedSelection>,
    ) -> Result<NodeResponse<NamedSelection>, VerbError> {
        let mut polls: u32 = 0;
        while !selection.read()?.selection.has_ended() {
            tokio::time::sleep(POLL_EVERY).await;
            selection = self.show_selection(id).await?;
            polls += 1;
            if polls.is_multiple_of(PROGRESS_EVERY) && !self.node.json {
                progress(&line(selection.read()?));
            }
        }

        // A receiver that is away can take a day.
        for _ in 0..RESULT_POLLS_MAX {
            if selection.read()?.selection.in_flight == 0 {
                return Ok(selection);
            }
            tokio::time::sleep(POLL_EVERY).await;
            selection = self.show_selection(id).await?;
        }
        progress("some messages were sent again, and have no result yet: `dlq selections` shows it later");
        Ok(selection)
    }
}

/// Reads a file, or standard input if its name is `-`.
fn read_payload(file: &Path) -> Result<String, VerbError> {
    let io_error = |source| VerbError::System { what: "--payload cannot be read as text", source };
    let reader: Box<dyn Read> = if file.as_os_str() == "-" {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(file).map_err(io_error)?)
    };

    let mut payload = Vec::new();

    // One byte more than allowed is enough to know that the payload is too large.
    reader.take(EDITED_BYTES_MAX as u64 + 1).read_to_end(&mut payload).map_err(io_error)?;
    if payload.len() > EDITED_BYTES_MAX {
        return Err(RequestError::TooLarge { max: EDITED_BYTES_MAX }.into());
    }
    String::from_utf8(payload).map_err(std::io::Error::other).map_err(io_error)
}

fn key_text(ChangedKey { key, messages, changed }: ChangedKey) -> String {
    let unchanged = if changed { "" } else { " (unchanged)" };
    format!("{key} has {messages} message(s){unchanged}")
}

/// A selection as a row of the table, with those of its counts that are not zero.
fn line(NamedSelection { id, selection }: NamedSelection) -> String {
    let state = match selection.doing {
        SelectionState::Waiting => "waiting",
        SelectionState::Replaying { .. } => "replaying",
        SelectionState::Discarding => "discarding",
        SelectionState::Ended { .. } => "ended",
    };

    let counts = [
        ("left", selection.left),
        ("released", selection.released),
        ("failed", selection.failed),
        ("given_back", selection.given_back),
        ("applied", selection.applied),
        ("in_flight", selection.in_flight),
        ("returned", selection.returned),
        ("superseded", selection.superseded),
        ("discarded", selection.discarded),
    ];
    let mut counts_text = format!("keys {}", selection.keys);
    for (name, count) in counts.into_iter().filter(|(_, count)| *count != 0) {
        counts_text.push_str(&format!(", {name} {count}"));
    }

    let id = id.to_string();
    let since = selection.selected_at.rfc3339();
    let reason = &selection.reason;
    let by_hand = by_hand(&selection);
    format!("{id:<6} {state:<10} {since}  {counts_text}  {reason}{by_hand}")
}

/// Steps of a compensation that an operator has to check, on additional lines.
fn by_hand(selection: &Selection) -> String {
    let count = selection.by_hand;
    if count == 0 {
        return String::new();
    }

    let mut lines = format!(
        "\n  {count} step(s) of a compensation count as done by hand, but were not carried out; check them (`saga ls --by-hand`):"
    );
    for StepDoneByHand { tenant_id, saga, correlation, work } in &selection.by_hand_first {
        let tenant = tenant(tenant_id);
        let correlation = cell(correlation.as_str());
        lines.push_str(&format!("\n    {tenant} {saga} {correlation}: {work}"));
    }
    lines
}
