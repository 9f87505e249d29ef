//! `cloudlysis dlq select|replay|discard|purge|…`: replays and discards dead letters through `/admin` of a running node.
//!
//! The node processes a selection by itself. The command only waits for the end, and can be interrupted.

use super::answer::Answer;
use super::output::{Table, cell, tenant};
use super::request::{self, RequestError};
use super::{CommandError, progress};
use crate::admin::messages::dead_letters::{
    ChangedKey, ChangedSelection, EditBody, NamedSelection, RunBody, SelectBody, Selections, SkipBody,
};
use crate::cli::{DlqNode, KeyArguments, NodeArguments, SelectionArguments};
use cloudlysis_core::dead_letters::operate::EDITED_BYTES_MAX;
use cloudlysis_core::dead_letters::selection::{Selection, SelectionState, StepDoneByHand};
use cloudlysis_core::dead_letters::{DeadLetterKey, Subject};
use serde::Serialize;
use std::io::Read;
use std::path::Path;
use std::time::Duration;

/// How often the command requests the state of a selection.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The progress is printed after so many requests.
const PROGRESS_EVERY: u32 = 10;

const SELECTIONS: &str = "selections";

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
    pub(super) fn new(node: &'n NodeArguments, of: Option<DlqNode>, key: Option<&str>) -> Self {
        Self { node, kind: of.or_else(|| key.map(kind_of)).unwrap_or(DlqNode::Runner) }
    }

    fn path<'p>(&self, segments: &[&'p str]) -> Vec<&'p str> {
        ["admin", self.kind.as_str(), "dlq"].into_iter().chain(segments.iter().copied()).collect()
    }

    async fn get<T>(&self, segments: &[&str]) -> Result<Answer<T>, RequestError> {
        request::get(self.node, &self.path(segments), &()).await
    }

    async fn post<T>(&self, segments: &[&str], body: &impl Serialize) -> Result<Answer<T>, RequestError> {
        request::post(self.node, &self.path(segments), body).await
    }

    /// Sends a request that changes a selection or creates one.
    async fn change_selection(
        &self,
        segments: &[&str],
        body: &impl Serialize,
    ) -> Result<ChangedSelection<Answer<NamedSelection>>, RequestError> {
        self.post(segments, body).await?.read()
    }

    /// Selects blocked keys. Creates several selections if one cannot contain all keys.
    async fn create_selections(
        &self,
        keys: &KeyArguments,
        reason: &str,
    ) -> Result<Vec<Answer<NamedSelection>>, CommandError> {
        let (mut selections, mut after) = (Vec::new(), String::new());
        loop {
            let KeyArguments { group, key, all: _ } = keys.clone();
            let body = SelectBody { group, key, after, reason: reason.to_owned() };
            let changed = match self.change_selection(&[SELECTIONS], &body).await {
                Ok(changed) => changed,
                // No other key matches.
                Err(RequestError::Refused { status: 404 | 409, .. }) if !selections.is_empty() => {
                    return Ok(selections);
                }
                Err(mut error) => {
                    if let (RequestError::Refused { status: 404, detail, .. }, DlqNode::Runner, None) =
                        (&mut error, self.kind, &keys.key)
                    {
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

    pub(super) async fn select(&self, keys: &KeyArguments, reason: &str) -> Result<(), CommandError> {
        for selection in self.create_selections(keys, reason).await? {
            selection.print(self.node, line)?;
        }
        Ok(())
    }

    pub(super) async fn selections(&self) -> Result<(), CommandError> {
        let answer: Answer<Selections<Answer<NamedSelection>>> = self.get(&[SELECTIONS]).await?;
        let mut table =
            Table::new("ID     STATE      SELECTED                  KEYS AND MESSAGES, REASON".to_owned());
        for selection in answer.read()?.selections {
            selection.print_row(self.node, &mut table, line)?;
        }
        Ok(())
    }

    /// Replays or discards the selected dead letters, and waits for the end.
    pub(super) async fn run(
        &self,
        arguments: SelectionArguments,
        verb: &str,
        options: RunBody,
    ) -> Result<(), CommandError> {
        let SelectionArguments { selection, keys, reason, detach } = arguments;
        let ids: Vec<String> = match selection {
            Some(id) => vec![id],
            None => {
                let selections = self.create_selections(&keys, &reason.unwrap_or_default()).await?;
                let ids = selections.iter().map(|selection| Ok(selection.read()?.id.to_string()));
                ids.collect::<Result<_, RequestError>>()?
            }
        };
        let mut failed = 0;
        for id in ids {
            let started = match self.change_selection(&[SELECTIONS, &id, verb], &options).await {
                Ok(changed) => changed.selection,
                // The selection has already ended. Its result is printed.
                Err(RequestError::Refused { status: 409, code, .. }) if code == "already_finished" => {
                    self.get(&[SELECTIONS, &id]).await?
                }
                Err(error) => return Err(error.into()),
            };
            let selection = if detach { started } else { self.wait_for_end(&id, started).await? };
            selection.print(self.node, line)?;
            failed += selection.read()?.selection.failed;
        }
        if failed > 0 { Err(CommandError::FailedAgain { keys: failed }) } else { Ok(()) }
    }

    pub(super) async fn purge(&self, reason: String) -> Result<(), CommandError> {
        let keys = KeyArguments { group: None, key: None, all: true };
        let arguments = SelectionArguments { selection: None, keys, reason: Some(reason), detach: false };
        self.run(arguments, "discard", RunBody::default()).await
    }

    pub(super) async fn unselect(&self, id: &str) -> Result<(), CommandError> {
        let changed = self.change_selection(&[SELECTIONS, id, "unselect"], &RunBody::default()).await?;
        changed.selection.print(self.node, line)?;
        Ok(())
    }

    pub(super) async fn skip(&self, key: String, position: u64, reason: String) -> Result<(), CommandError> {
        self.post(&["skip"], &SkipBody { key, position, reason }).await?.print(self.node, key_text)?;
        Ok(())
    }

    pub(super) async fn edit(
        &self,
        key: String,
        position: u64,
        file: &Path,
        reason: String,
    ) -> Result<(), CommandError> {
        let io_error = |source| CommandError::System { what: "--payload cannot be read as text", source };
        let reader: Box<dyn Read> = match file.as_os_str() == "-" {
            true => Box::new(std::io::stdin()),
            false => Box::new(std::fs::File::open(file).map_err(io_error)?),
        };
        let mut payload = Vec::new();
        reader.take(EDITED_BYTES_MAX as u64 + 1).read_to_end(&mut payload).map_err(io_error)?;
        if payload.len() > EDITED_BYTES_MAX {
            return Err(RequestError::TooLarge { max: EDITED_BYTES_MAX }.into());
        }
        let payload = String::from_utf8(payload).map_err(std::io::Error::other).map_err(io_error)?;
        let body = EditBody { key, position, reason, payload };
        self.post(&["edit"], &body).await?.print(self.node, key_text)?;
        Ok(())
    }

    /// Waits until a selection has ended, and returns its last state.
    async fn wait_for_end(
        &self,
        id: &str,
        mut selection: Answer<NamedSelection>,
    ) -> Result<Answer<NamedSelection>, CommandError> {
        let mut polls: u32 = 0;
        while !selection.read()?.selection.has_ended() {
            tokio::time::sleep(POLL_EVERY).await;
            selection = self.get(&[SELECTIONS, id]).await?;
            polls += 1;
            if polls.is_multiple_of(PROGRESS_EVERY) && !self.node.json {
                progress(&line(selection.read()?));
            }
        }
        Ok(selection)
    }
}

fn key_text(ChangedKey { key, messages, changed }: ChangedKey) -> String {
    let unchanged = if changed { "" } else { " (unchanged)" };
    format!("{key} has {messages} message(s){unchanged}")
}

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
        ("superseded", selection.superseded),
        ("discarded", selection.discarded),
    ];
    let mut counts_text = format!("keys {}", selection.keys);
    for (name, count) in counts.into_iter().filter(|(_, count)| *count != 0) {
        counts_text.push_str(&format!(", {name} {count}"));
    }
    let (id, since) = (id.to_string(), selection.selected_at.rfc3339());
    let (reason, by_hand) = (&selection.reason, by_hand(&selection));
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
        let (tenant, correlation) = (tenant(tenant_id), cell(correlation.as_str()));
        lines.push_str(&format!("\n    {tenant} {saga} {correlation}: {work}"));
    }
    lines
}
