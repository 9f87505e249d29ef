//! The row of a batch: its id, its action and its progress. It is a stored format: a new field needs a default.

use super::TABLE;
use super::item::ItemOutcome;
use super::keys::{self, Section};
use crate::saga::FromStep;
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::envelope::EffectOutcome;
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId, derive_hex};
use cloudlysis_machine::{ReadTxn, Result, Wall, json};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;
use thiserror::Error;

/// The number of hexadecimal digits in an id.
const ID_DIGITS: usize = 16;

/// What the items of a batch are. Sagas and effects can run in separate processes, so a batch has only one kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ItemKind {
    Saga,
    Effect,
}

impl ItemKind {
    const fn id_prefix(self) -> &'static str {
        match self {
            Self::Saga => "saga-",
            Self::Effect => "effect-",
        }
    }
}

/// The id of a batch, such as `saga-0123456789abcdef`. It is unique for one tenant.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct BatchId(String);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the id of a batch is `saga-` or `effect-`, followed by {ID_DIGITS} hexadecimal digits")]
pub struct BatchIdError;

impl BatchId {
    /// The id of the batch that a request with this idempotency key starts.
    #[must_use]
    pub fn derive(kind: ItemKind, idempotency_key: &CommandId) -> Self {
        let hash = derive_hex(&["batch", idempotency_key.as_str()]);
        Self([kind.id_prefix(), &hash[..ID_DIGITS]].concat())
    }

    /// # Errors
    /// When the text is not the id of a batch.
    pub fn parse(text: &str) -> Result<Self, BatchIdError> {
        let mut kinds = [ItemKind::Saga, ItemKind::Effect].into_iter();
        let digits = kinds.find_map(|kind| text.strip_prefix(kind.id_prefix())).ok_or(BatchIdError)?;

        let is_valid = digits.len() == ID_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_valid.then(|| Self(text.to_owned())).ok_or(BatchIdError)
    }

    #[must_use]
    pub fn kind(&self) -> ItemKind {
        if self.0.starts_with(ItemKind::Saga.id_prefix()) { ItemKind::Saga } else { ItemKind::Effect }
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for BatchId {
    type Error = BatchIdError;

    fn try_from(text: String) -> Result<Self, BatchIdError> {
        Self::parse(&text)
    }
}

impl fmt::Display for BatchId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Identifies a batch.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BatchKey {
    pub tenant: TenantId,
    pub id: BatchId,
}

/// What a batch does with each item.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Pause,
    Resume,
    Cancel,
    Kill,
    Migrate,
    RetryStuck,
    Restart,
    RestartFrom(FromStep),
    Signal { signal: Name, payload: Value },
    Retry { may_repeat: bool },
    Settle { outcome: EffectOutcome, payload: Value },
}

cloudlysis_machine::named_enum! {
    /// An [`Action`] without its arguments.
    pub enum ActionName {
        Pause = "pause",
        Resume = "resume",
        Cancel = "cancel",
        Kill = "kill",
        Migrate = "migrate",
        RetryStuck = "retry-stuck",
        Restart = "restart",
        Signal = "signal",
        Retry = "retry",
        Settle = "settle",
    }
}

impl Action {
    /// The size of its payload as JSON, of which each item gets a copy.
    #[must_use]
    pub fn payload_bytes(&self) -> usize {
        match self {
            Self::Signal { payload, .. } | Self::Settle { payload, .. } => json::encode(payload).len(),
            Self::Pause
            | Self::Resume
            | Self::Cancel
            | Self::Kill
            | Self::Migrate
            | Self::RetryStuck
            | Self::Restart
            | Self::RestartFrom(_)
            | Self::Retry { .. } => 0,
        }
    }

    #[must_use]
    pub const fn name(&self) -> ActionName {
        match self {
            Self::Pause => ActionName::Pause,
            Self::Resume => ActionName::Resume,
            Self::Cancel => ActionName::Cancel,
            Self::Kill => ActionName::Kill,
            Self::Migrate => ActionName::Migrate,
            Self::RetryStuck => ActionName::RetryStuck,
            Self::Restart | Self::RestartFrom(_) => ActionName::Restart,
            Self::Signal { .. } => ActionName::Signal,
            Self::Retry { .. } => ActionName::Retry,
            Self::Settle { .. } => ActionName::Settle,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BatchState {
    /// Not all its items are stored yet.
    Selecting,
    Running,
    /// Every item has a result.
    Finished,
    /// The items without a result are left as they are.
    Stopped,
}

impl BatchState {
    #[must_use]
    pub const fn has_ended(self) -> bool {
        match self {
            Self::Selecting | Self::Running => false,
            Self::Finished | Self::Stopped => true,
        }
    }
}

/// The number of items with each outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    pub done: u64,
    pub unchanged: u64,
    pub skipped: u64,
    pub refused: u64,
}

impl Counts {
    pub(super) const fn add(&mut self, outcome: ItemOutcome) {
        match outcome {
            ItemOutcome::Done => self.done += 1,
            ItemOutcome::Unchanged => self.unchanged += 1,
            ItemOutcome::Skipped => self.skipped += 1,
            ItemOutcome::Refused => self.refused += 1,
        }
    }

    /// The items are processed in order, so this is also the position of the next one.
    #[must_use]
    pub const fn total(self) -> u64 {
        self.done + self.unchanged + self.skipped + self.refused
    }
}

/// A batch, as operators see it. It contains no payload.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Batch {
    #[serde(rename = "batch")]
    pub id: BatchId,
    pub tenant_id: TenantId,
    pub action: ActionName,
    /// The results say what would happen. No item is changed.
    pub dry_run: bool,
    pub reason: String,
    pub per_second: u32,
    pub state: BatchState,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_because: Option<String>,
    pub created_at: Wall,
    pub ended_at: Option<Wall>,
    /// The number of selected items.
    pub items: u64,
    #[serde(flatten)]
    pub counts: Counts,
}

impl Batch {
    #[must_use]
    pub fn key(&self) -> BatchKey {
        BatchKey { tenant: self.tenant_id.clone(), id: self.id.clone() }
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Row {
    pub batch: Batch,
    /// A hash of the request, by which a repetition is recognised.
    pub request_hash: String,
    /// The number of items that have a row.
    pub(super) stored: u64,
    /// Removed at the end, because a payload can contain personal data.
    pub(super) action: Option<Action>,
}

pub(super) const BATCHES: TypedTable<Row> = TypedTable::json(TABLE);

impl Row {
    /// Reads a batch that is active or has ended.
    pub fn read(txn: &dyn ReadTxn, key: &BatchKey) -> Result<Option<Self>> {
        for section in [Section::Active, Section::Ended] {
            if let Some(row) = BATCHES.get(txn, &keys::batch(section, key))? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    pub fn decode(row: &[u8]) -> Result<Self> {
        BATCHES.decode(row)
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        json::encode(self)
    }

    /// Marks the batch as finished, or as stopped if there is a reason for that.
    pub(super) fn end(&mut self, at: Option<Wall>, stopped_because: Option<String>) {
        self.batch.state = if stopped_because.is_some() { BatchState::Stopped } else { BatchState::Finished };
        self.batch.stopped_because = stopped_because;
        self.batch.ended_at = at;
        self.action = None;
    }
}
