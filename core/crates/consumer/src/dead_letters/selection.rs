//! Selections: an operator selects blocked keys, to replay or discard their messages together.
//!
//! ```text
//! select ─► Waiting ─ replay ──► Replaying ─┐
//!              │ └─── discard ─► Discarding ┴─ no key left, or unselect ─► Ended
//!              └─ unselect ───────────────────────────────────────────────►
//! ```
//!
//! The keys of a selection are fixed: a key that is blocked later does not join it, even if it has the same name. A key
//! is in at most one selection.
//!
//! Limits: [`KEYS_MAX`] keys in one selection, and [`SELECTIONS_MAX`] selections. A new selection replaces the oldest
//! one that has ended.

use super::DeadLetterKey;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Most keys in one selection: they are selected in one commit.
pub const KEYS_MAX: usize = 1_000;
pub const SELECTIONS_MAX: usize = 64;
/// Most messages replayed in one second.
pub const PER_SECOND_MAX: u32 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SelectionId(u64);

impl SelectionId {
    pub(super) const fn after(last: Option<Self>) -> Self {
        match last {
            Some(Self(last)) => Self(last + 1),
            None => Self(1),
        }
    }

    /// Parses the text that `Display` writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits =
            text.strip_prefix("s-").filter(|digits| digits.bytes().all(|byte| byte.is_ascii_digit()))?;
        digits.parse().ok().map(Self)
    }

    pub(super) fn key(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    pub(super) fn from_key(key: &[u8]) -> Result<Self, Halt> {
        let parsed = key.try_into().map(|bytes| Self(u64::from_be_bytes(bytes)));
        parsed.map_err(|_| Halt::Corrupt {
            table: Table::Redrive,
            detail: "the key is not the number of a selection".into(),
        })
    }

    /// The row of a key that is not finished yet.
    pub(super) fn member_key(self, key: &DeadLetterKey) -> Vec<u8> {
        let mut row = self.key().to_vec();
        row.extend_from_slice(&key.0);
        row
    }
}

impl fmt::Display for SelectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s-{}", self.0)
    }
}

impl Serialize for SelectionId {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SelectionId {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text)
            .ok_or_else(|| serde::de::Error::custom(format!("{text} is not the id of a selection")))
    }
}

/// What is done with the keys of a selection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum SelectionState {
    /// The operator has not decided yet.
    Waiting,
    /// The messages are applied, in the order of each key.
    Replaying {
        /// Most messages in one second.
        per_second: u32,
        /// First, saga instances are migrated to the current definition.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        migrate: bool,
    },
    /// The messages are discarded.
    Discarding,
    /// Every key is finished or was given back.
    Ended {
        /// In milliseconds since 1970.
        ended_at: Wall,
    },
}

/// Most steps that a selection lists as done by hand. It counts all of them.
pub const BY_HAND_MAX: usize = 10;

/// A step of a compensation that was refused. The refusal was discarded, so the step counts as done by hand.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StepDoneByHand {
    pub tenant_id: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    /// The name of the step in the manifest.
    pub work: Name,
}

/// The state of a selection. Every key ends as released, failed or given back.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Selection {
    /// Present if only keys of this tenant were selected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant_id: Option<TenantId>,
    /// In the operator's words.
    pub reason: String,
    /// In milliseconds since 1970.
    pub selected_at: Wall,
    #[serde(flatten)]
    pub doing: SelectionState,
    /// Keys in the selection.
    pub keys: u64,
    /// Keys that are not finished yet.
    pub left: u64,
    /// Keys that are no longer blocked.
    pub released: u64,
    /// Keys whose first message failed again. They stay blocked, with all their messages.
    pub failed: u64,
    /// Keys that were given back unchanged.
    pub given_back: u64,
    pub applied: u64,
    /// Messages of the outbox that were sent again, and have no result yet. After a restart, they stay counted here.
    #[serde(default)]
    pub in_flight: u64,
    /// Messages of the outbox that were sent again, and are dead letters again. Their keys count as failed.
    #[serde(default)]
    pub returned: u64,
    /// Messages that were removed because their instance has finished or their view is gone.
    pub superseded: u64,
    pub discarded: u64,
    /// Discarded messages that said that a step was not compensated: the step counts as done by hand.
    #[serde(default)]
    pub by_hand: u64,
    /// The first of these steps; at most [`BY_HAND_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub by_hand_first: Vec<StepDoneByHand>,
}

impl Selection {
    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a record serialises")
    }

    pub(super) fn decode(row: &[u8]) -> Result<Self, Halt> {
        serde_json::from_slice(row).map_err(|error| Table::Redrive.corrupt(error))
    }

    /// Whether its messages are being replayed or discarded.
    #[must_use]
    pub const fn is_running(&self) -> bool {
        match self.doing {
            SelectionState::Replaying { .. } | SelectionState::Discarding => true,
            SelectionState::Waiting | SelectionState::Ended { .. } => false,
        }
    }

    #[must_use]
    pub const fn has_ended(&self) -> bool {
        matches!(self.doing, SelectionState::Ended { .. })
    }

    /// Whether every key is accounted for.
    #[must_use]
    pub const fn is_consistent(&self) -> bool {
        let ended = self.released + self.failed + self.given_back;
        self.keys == self.left + ended && (self.left == 0) == self.has_ended()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_selection_can_be_parsed() {
        let id = SelectionId::after(Some(SelectionId::after(None)));
        assert_eq!((id.to_string().as_str(), SelectionId::parse("s-2")), ("s-2", Some(id)));
        for bad in ["", "2", "s-", "s-x", "s-+2", "s-99999999999999999999"] {
            assert_eq!(SelectionId::parse(bad), None, "{bad}");
        }
    }
}
