//! Operations on dead letters: select them, replay or discard the selection, skip or edit a message.
//!
//! Every operation can be repeated safely: keys in a selection cannot be selected or changed again before the selection
//! has ended.

use super::rows::{Edited, KeyRow};
use super::selection::{KEYS_MAX, SELECTIONS_MAX, Selection, SelectionId, SelectionState};
use super::{DeadLetterKey, DeadLetters, KeyFilter};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::id::TenantId;

/// Longest body that an operator can set, in bytes: the longest payload, and the fields around it.
pub const EDITED_BYTES_MAX: usize = 1 << 20;

/// What an operator wants to do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verb {
    /// Select blocked keys.
    Select {
        which: KeyFilter,
        /// Only keys after this one; all keys if it is empty.
        after: String,
        reason: Reason,
    },
    /// Replay the messages of a selection.
    Replay {
        selection: SelectionId,
        /// Most messages in one second, from 1 to [`PER_SECOND_MAX`](super::selection::PER_SECOND_MAX).
        per_second: u32,
        /// First, migrate saga instances to the current definition.
        migrate: bool,
    },
    /// Discard the messages of a selection.
    Discard { selection: SelectionId },
    /// Give back the keys that are not finished, and end the selection.
    Unselect { selection: SelectionId },
    /// Discard the first message of a key, so that the later ones can be replayed.
    Skip {
        key: DeadLetterKey,
        /// The position of that message.
        position: u64,
        reason: Reason,
    },
    /// Replace the body of a message.
    Edit {
        key: DeadLetterKey,
        position: u64,
        /// The new body; at most [`EDITED_BYTES_MAX`].
        payload: Vec<u8>,
        reason: Reason,
    },
}

impl Verb {
    /// Its name on the command line and in logs.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Select { .. } => "select",
            Self::Replay { .. } => "replay",
            Self::Discard { .. } => "discard",
            Self::Unselect { .. } => "unselect",
            Self::Skip { .. } => "skip",
            Self::Edit { .. } => "edit",
        }
    }

    /// The object that it is about, for logs.
    #[must_use]
    pub fn subject(&self) -> String {
        match self {
            Self::Select { which: KeyFilter { group, key, .. }, .. } => match (key, group) {
                (Some(key), _) => key.display(),
                (None, Some(group)) => group.clone(),
                (None, None) => "everything".to_owned(),
            },
            Self::Replay { selection, .. } | Self::Discard { selection } | Self::Unselect { selection } => {
                selection.to_string()
            }
            Self::Skip { key, position, .. } | Self::Edit { key, position, .. } => {
                format!("{} {position}", key.display())
            }
        }
    }

    /// The reason that the operator gave, if the operation needs one.
    #[must_use]
    pub const fn reason(&self) -> Option<&Reason> {
        match self {
            Self::Select { reason, .. } | Self::Skip { reason, .. } | Self::Edit { reason, .. } => {
                Some(reason)
            }
            Self::Replay { .. } | Self::Discard { .. } | Self::Unselect { .. } => None,
        }
    }
}

/// An operation on dead letters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    /// If present, only objects of this tenant can be changed.
    pub tenant: Option<TenantId>,
    pub verb: Verb,
}

/// The result of an operation: the object and its state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DeadLetterResult {
    Selection {
        id: SelectionId,
        selection: Selection,
        /// Whether the operation changed anything.
        changed: bool,
        /// Where to continue selecting, if some keys were not looked at.
        next: Option<String>,
    },
    Key {
        key: DeadLetterKey,
        /// The number of messages it still has.
        messages: u64,
        /// Whether the operation changed anything.
        changed: bool,
    },
}

fn no_selection(id: SelectionId) -> Refusal {
    Refusal::NotFound { what: format!("selection {id}") }
}

fn no_key(key: &DeadLetterKey) -> Refusal {
    Refusal::NotFound { what: format!("blocked key {}", key.display()) }
}

fn already_selected(by: SelectionId) -> Refusal {
    Refusal::Conflict {
        detail: format!(
            "it is already part of selection {by}: wait until that selection has finished (`dlq selections` \
             shows its progress), or `dlq unselect` it"
        ),
    }
}

impl DeadLetters {
    /// Performs an operation. The inner error is the response to the operator; the outer one halts the node.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn operate<I, O>(
        &mut self,
        now: Now,
        operation: &Operation,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Result<DeadLetterResult, Refusal>, Halt> {
        let Operation { tenant, verb } = operation;
        match verb {
            Verb::Select { which, after, reason } => {
                let tenant = tenant.clone().or_else(|| which.tenant.clone());
                let which = KeyFilter { tenant, ..which.clone() };
                self.select(now, which, after, reason, cx)
            }
            Verb::Replay { selection, per_second, migrate } => {
                let doing = SelectionState::Replaying { per_second: *per_second, migrate: *migrate };
                Ok(self.start(tenant.as_ref(), *selection, doing, cx))
            }
            Verb::Discard { selection } => {
                Ok(self.start(tenant.as_ref(), *selection, SelectionState::Discarding, cx))
            }
            Verb::Unselect { selection } => self.unselect(now, tenant.as_ref(), *selection, cx),
            Verb::Skip { key, position, .. } => self.skip(now, tenant.as_ref(), key, *position, cx),
            Verb::Edit { key, position, payload, reason } => {
                let edited = Edited { at: now.wall, reason: reason.as_str().to_owned() };
                Self::edit(tenant.as_ref(), key, *position, payload, edited, cx)
            }
        }
    }

    /// Makes a selection of one page of matching keys, without those that are in another selection.
    fn select<I, O>(
        &mut self,
        now: Now,
        which: KeyFilter,
        after: &str,
        reason: &Reason,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Result<DeadLetterResult, Refusal>, Halt> {
        let page = Self::list(cx.txn(), &which, after, KEYS_MAX)?;
        let free: Vec<DeadLetterKey> = page
            .items
            .iter()
            .filter(|blocked| blocked.selection.is_none())
            .filter_map(|blocked| DeadLetterKey::parse(&blocked.key))
            .collect();

        // If more pages follow, an empty selection is made: its response tells the operator where to continue.
        if free.is_empty() && page.next.is_none() {
            let selected_by = page.items.iter().find_map(|blocked| blocked.selection);
            return Ok(Err(match selected_by {
                Some(selection) => already_selected(selection),
                None => Refusal::NotFound { what: "a matching blocked key".to_owned() },
            }));
        }
        if let Err(refusal) = self.make_space_for_selection(cx) {
            return Ok(Err(refusal));
        }

        let id = SelectionId::after(self.selections.keys().next_back().copied());
        for key in &free {
            let Some(mut row) = Self::key_row(cx.txn(), key)? else { continue };
            row.selection = Some(id);
            cx.put(Table::DeadLetterKey, &key.0, &row.encode());
            cx.put(Table::RedriveKey, &id.member_key(key), b"");
        }

        let keys = free.len() as u64;
        let ended = SelectionState::Ended { ended_at: now.wall };
        let selection = Selection {
            tenant_id: which.tenant,
            reason: reason.as_str().to_owned(),
            selected_at: now.wall,
            doing: if keys == 0 { ended } else { SelectionState::Waiting },
            keys,
            left: keys,
            released: 0,
            failed: 0,
            given_back: 0,
            applied: 0,
            in_flight: 0,
            returned: 0,
            superseded: 0,
            discarded: 0,
            by_hand: 0,
            by_hand_first: Vec::new(),
        };
        self.store_selection(id, selection.clone(), cx);
        Ok(Ok(DeadLetterResult::Selection { id, selection, changed: true, next: page.next }))
    }

    /// If there are too many selections, removes the oldest one that has ended.
    fn make_space_for_selection<I, O>(&mut self, cx: &mut Cx<'_, I, O>) -> Result<(), Refusal> {
        if self.selections.len() < SELECTIONS_MAX {
            return Ok(());
        }

        let Some((&ended, _)) = self.selections.iter().find(|(_, selection)| selection.has_ended()) else {
            let detail = format!(
                "there are already {SELECTIONS_MAX} open selections: replay, discard or unselect one first"
            );
            return Err(Refusal::Conflict { detail });
        };
        self.selections.remove(&ended);
        cx.delete(Table::Redrive, &ended.key());
        Ok(())
    }

    /// Finds a selection. With `tenant`, any selection that is not restricted to it counts as not found.
    fn selection(&self, tenant: Option<&TenantId>, id: SelectionId) -> Result<&Selection, Refusal> {
        let selection = self
            .selections
            .get(&id)
            .filter(|selection| tenant.is_none() || selection.tenant_id.as_ref() == tenant);
        selection.ok_or_else(|| no_selection(id))
    }

    /// Begins to replay or discard a selection. A running replay may get new settings, but cannot become a discard.
    fn start<I, O>(
        &mut self,
        tenant: Option<&TenantId>,
        id: SelectionId,
        doing: SelectionState,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<DeadLetterResult, Refusal> {
        let mut selection = self.selection(tenant, id)?.clone();
        let changed = selection.doing != doing;
        match (selection.doing, doing) {
            (SelectionState::Ended { .. }, _) => {
                return Err(Refusal::Finished { what: format!("selection {id}") });
            }
            (SelectionState::Replaying { .. }, SelectionState::Discarding)
            | (SelectionState::Discarding, SelectionState::Replaying { .. }) => {
                let detail = format!(
                    "selection {id} is already in progress: `dlq unselect` it, then select the remaining \
                     keys again"
                );
                return Err(Refusal::Conflict { detail });
            }
            (SelectionState::Waiting | SelectionState::Replaying { .. } | SelectionState::Discarding, _) => {}
        }

        if changed {
            selection.doing = doing;

            // The pause after the last burst was for the old settings.
            self.next_burst_at = None;
            self.store_selection(id, selection.clone(), cx);
        }
        Ok(DeadLetterResult::Selection { id, selection, changed, next: None })
    }

    /// Ends a selection. Its unfinished keys stay blocked, and can be selected again.
    fn unselect<I, O>(
        &mut self,
        now: Now,
        tenant: Option<&TenantId>,
        id: SelectionId,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Result<DeadLetterResult, Refusal>, Halt> {
        let mut selection = match self.selection(tenant, id) {
            Ok(selection) => selection.clone(),
            Err(refusal) => return Ok(Err(refusal)),
        };
        if selection.has_ended() {
            return Ok(Ok(DeadLetterResult::Selection { id, selection, changed: false, next: None }));
        }

        for member in Table::RedriveKey.keys(cx.txn(), &id.key(), usize::MAX)? {
            let key = DeadLetterKey(member[id.key().len()..].to_vec());
            cx.delete(Table::RedriveKey, &id.member_key(&key));
            let Some(mut row) = Self::key_row(cx.txn(), &key)? else { continue };
            row.selection = None;
            cx.put(Table::DeadLetterKey, &key.0, &row.encode());
        }

        selection.given_back += selection.left;
        selection.left = 0;
        selection.doing = SelectionState::Ended { ended_at: now.wall };
        self.store_selection(id, selection.clone(), cx);
        Ok(Ok(DeadLetterResult::Selection { id, selection, changed: true, next: None }))
    }

    /// The row of a key that is not in a selection. With `tenant`, a key of another tenant counts as not found.
    fn unselected_row(
        tenant: Option<&TenantId>,
        key: &DeadLetterKey,
        txn: &dyn ReadTxn,
    ) -> Result<Result<KeyRow, Refusal>, Halt> {
        let Some(row) = Self::key_row(txn, key)? else { return Ok(Err(no_key(key))) };
        let is_allowed =
            tenant.is_none() || key.subject().and_then(|subject| subject.tenant()).as_ref() == tenant;
        if !is_allowed {
            return Ok(Err(no_key(key)));
        }

        Ok(match row.selection {
            Some(selection) => Err(already_selected(selection)),
            None => Ok(row),
        })
    }

    fn skip<I, O>(
        &mut self,
        now: Now,
        tenant: Option<&TenantId>,
        key: &DeadLetterKey,
        position: u64,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Result<DeadLetterResult, Refusal>, Halt> {
        let row = match Self::unselected_row(tenant, key, cx.txn())? {
            Ok(row) => row,
            Err(refusal) => return Ok(Err(refusal)),
        };

        let first = row.first();
        let done = |messages, changed| DeadLetterResult::Key { key: key.clone(), messages, changed };

        // An earlier message is gone already, so a repeated request changes nothing.
        if position < first {
            return Ok(Ok(done(row.messages, false)));
        }
        if position > first {
            let detail = format!("only the first message of a key can be skipped: its position is {first}");
            return Ok(Err(Refusal::Conflict { detail }));
        }

        let remaining = self.skip_first(now, key, row, cx)?;
        Ok(Ok(done(remaining, true)))
    }

    fn edit<I, O>(
        tenant: Option<&TenantId>,
        key: &DeadLetterKey,
        position: u64,
        payload: &[u8],
        edited: Edited,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Result<DeadLetterResult, Refusal>, Halt> {
        let row = match Self::unselected_row(tenant, key, cx.txn())? {
            Ok(row) => row,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let changed = Self::edit_message(&key.row(position), payload, edited, cx)?;
        let Some(changed) = changed else {
            let what = format!("message {position} of {}", key.display());
            return Ok(Err(Refusal::NotFound { what }));
        };
        Ok(Ok(DeadLetterResult::Key { key: key.clone(), messages: row.messages, changed }))
    }
}
