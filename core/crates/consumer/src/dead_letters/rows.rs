//! The rows of dead letters.

use super::NewDeadLetter;
use super::cause::Cause;
use super::selection::SelectionId;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::typed::TypedTable;
use serde::{Deserialize, Serialize};

/// A blocked key.
#[derive(Serialize, Deserialize)]
pub(super) struct KeyRow {
    pub(super) messages: u64,
    /// The position of the next message.
    pub(super) next: u64,
    pub(super) since: Wall,
    pub(super) cause: Cause,
    pub(super) group: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) selection: Option<SelectionId>,
}

/// Keys that are blocked for the same cause.
#[derive(Serialize, Deserialize)]
pub(super) struct GroupRow {
    pub(super) kind: String,
    pub(super) pattern: String,
    /// Earlier releases require it, and have quoted a message here. That could outlast an erasure, so it repeats the pattern.
    pub(super) example: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) definition: Option<String>,
    pub(super) keys: u64,
    pub(super) messages: u64,
    pub(super) since: Wall,
    pub(super) last: Wall,
}

/// A dead letter: this record, a line feed, and the unchanged body.
#[derive(Serialize, Deserialize)]
pub(super) struct MessageRow {
    pub(super) stream: String,
    pub(super) stream_seq: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) stored_at: Option<Wall>,
    pub(super) subject: String,
    pub(super) headers: Vec<(String, String)>,
    pub(super) parked_at: Wall,
    /// The selection that its key was in then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) came_after: Option<SelectionId>,
    /// Absent if the message only waits for an earlier one of its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) cause: Option<Cause>,
    /// Present if an operator replaced the body.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) edited: Option<Edited>,
    /// The hash of the definition for which a deferred message was read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) definition: Option<String>,
}

/// An operator replaced the body of a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Edited {
    /// In milliseconds since 1970.
    pub at: Wall,
    /// In the operator's words.
    pub reason: String,
}

pub(super) const KEYS: TypedTable<KeyRow> = TypedTable::json(Table::DeadLetterKey);
pub(super) const GROUPS: TypedTable<GroupRow> = TypedTable::json(Table::DeadLetterGroup);

impl KeyRow {
    /// The position of the first message.
    pub(super) const fn first(&self) -> u64 {
        self.next - self.messages
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a record serialises")
    }

    pub(super) fn decode(row: &[u8]) -> Result<Self, Halt> {
        KEYS.decode(row)
    }
}

impl GroupRow {
    pub(super) fn encode(mut self) -> Vec<u8> {
        self.example.clone_from(&self.pattern);
        serde_json::to_vec(&self).expect("a record serialises")
    }

    pub(super) fn decode(row: &[u8]) -> Result<Self, Halt> {
        GROUPS.decode(row)
    }
}

impl MessageRow {
    pub(super) fn encode(
        message: &NewDeadLetter<'_>,
        parked_at: Wall,
        cause: Option<Cause>,
        came_after: Option<SelectionId>,
    ) -> Vec<u8> {
        let header = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        let record = Self {
            stream: message.stream.to_owned(),
            stream_seq: message.stream_seq,
            stored_at: message.stored_at,
            subject: message.subject.to_owned(),
            headers: message.headers.iter().map(header).collect(),
            parked_at,
            cause,
            came_after,
            edited: None,
            definition: message.definition.map(str::to_owned),
        };
        record.with(message.payload)
    }

    /// The row for this record and a body.
    pub(super) fn with(&self, body: &[u8]) -> Vec<u8> {
        // The body may be any bytes, so it is appended unchanged.
        let mut row = serde_json::to_vec(self).expect("a record serialises");
        row.push(b'\n');
        row.extend_from_slice(body);
        row
    }

    pub(super) fn decode(row: &[u8]) -> Result<(Self, &[u8]), Halt> {
        let end = row.iter().position(|byte| *byte == b'\n').unwrap_or(row.len());
        let body = row.get(end + 1..).unwrap_or_default();
        Ok((json::decode(&row[..end]).map_err(|error| Table::DeadLetter.corrupt(error))?, body))
    }
}
