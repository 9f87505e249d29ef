//! Queries for operators: groups, blocked keys and dead letters, one page at a time, from committed rows.

use super::cause::Cause;
use super::rows::{Edited, GroupRow, KEYS, KeyRow, MessageRow};
use super::selection::{Selection, SelectionId};
use super::{DeadLetterKey, DeadLetters, Subject};
use crate::of_tenant::OfTenant;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// Most rows scanned for one page, so that a filter that matches few keys does not scan the whole table.
const SCANNED_MAX: usize = 10_000;
/// Longest part of a body that is shown if it is not JSON, in bytes.
const TEXT_BYTES_MAX: usize = 64 << 10;

/// A filter for blocked keys. An absent field matches every key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyFilter {
    pub tenant: Option<TenantId>,
    /// Keys that are blocked for the same cause.
    pub group: Option<String>,
    /// Only this key.
    pub key: Option<DeadLetterKey>,
}

/// One page of a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// Where the next page begins; absent on the last page.
    pub next: Option<String>,
}

/// A blocked key, for operators.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BlockedKey {
    pub key: String,
    /// The tenant, if the key says so.
    pub tenant_id: Option<TenantId>,
    pub messages: u64,
    /// In milliseconds since 1970.
    pub since: Wall,
    pub cause: Cause,
    /// The id of the group of keys that are blocked for the same cause.
    pub group: String,
    /// The selection that the key is part of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selection: Option<SelectionId>,
}

/// Keys that are blocked for the same cause, for operators.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Group {
    /// The id of the group.
    pub group: String,
    /// The kind of failure.
    pub kind: String,
    /// The common part of the details of all causes.
    pub pattern: String,
    /// The detail of one of the causes, or the pattern if the first keys of the table have none of them.
    pub example: String,
    /// The hash of the definition that could not apply the messages, if there is one.
    pub definition: Option<String>,
    pub keys: u64,
    pub messages: u64,
    /// When the first message was stored, in milliseconds since 1970.
    pub since: Wall,
    /// When the last message was stored.
    pub last: Wall,
}

/// A dead letter, for operators.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct DeadLetter {
    /// Its place in the order of its key.
    pub position: u64,
    /// The stream it comes from, or `outbox`; empty if it comes from inside the runner.
    pub stream: String,
    /// Its sequence in that stream.
    pub stream_seq: u64,
    pub subject: String,
    pub headers: BTreeMap<String, Vec<String>>,
    /// When it was stored, in milliseconds since 1970.
    pub parked_at: Wall,
    /// Absent if it only waits for an earlier message of its key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
    /// Present if an operator replaced the body.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edited: Option<Edited>,
    pub payload_bytes: usize,
    /// The body as JSON. If it is not JSON, the beginning of it as text.
    pub payload: Value,
}

impl DeadLetters {
    /// Finds a blocked key.
    ///
    /// # Errors
    /// When the row cannot be read.
    pub fn find(txn: &dyn ReadTxn, key: &DeadLetterKey) -> Result<Option<BlockedKey>, Halt> {
        Ok(Self::key_row(txn, key)?.map(|row| blocked_key(&key.0, row)))
    }

    /// Finds the key of a saga instance, if it is blocked.
    ///
    /// # Errors
    /// When the row cannot be read.
    pub fn of_instance(
        txn: &dyn ReadTxn,
        (tenant, saga, id): (&TenantId, &Name, &EntityId),
    ) -> Result<Option<BlockedKey>, Halt> {
        DeadLetterKey::instance(tenant, saga, id).map_or(Ok(None), |key| Self::find(txn, &key))
    }

    /// The blocked keys after `after`, at most `max` of them.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn list(
        txn: &dyn ReadTxn,
        which: &KeyFilter,
        after: &str,
        max: usize,
    ) -> Result<Page<BlockedKey>, Halt> {
        if let Some(key) = &which.key {
            let found = Self::find(txn, key)?.filter(|blocked| matches_filter(which, blocked));
            return Ok(Page { items: found.into_iter().collect(), next: None });
        }
        page(&OfTenant(txn, which.tenant.as_ref()), Table::DeadLetterKey, after, max, |key, row| {
            Ok(Some(blocked_key(key, KeyRow::decode(row)?)).filter(|blocked| matches_filter(which, blocked)))
        })
    }

    /// The groups after `after`, at most `max` of them.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn groups(txn: &dyn ReadTxn, after: &str, max: usize) -> Result<Page<Group>, Halt> {
        let mut details = BTreeMap::new();
        for row in KEYS.rows(txn, b"").take(SCANNED_MAX) {
            let (_, KeyRow { group, cause, .. }) = row?;
            details.entry(group).or_insert(cause.detail);
        }

        page(txn, Table::DeadLetterGroup, after, max, |key, row| {
            let GroupRow { kind, pattern, definition, keys, messages, since, last, .. } =
                GroupRow::decode(row)?;
            let group = String::from_utf8_lossy(key).into_owned();
            let example = details.remove(&group).unwrap_or_else(|| pattern.clone());
            Ok(Some(Group { group, kind, pattern, example, definition, keys, messages, since, last }))
        })
    }

    /// The messages of a key from a position on, at most `max` of them.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn messages(
        txn: &dyn ReadTxn,
        key: &DeadLetterKey,
        from: u64,
        max: usize,
    ) -> Result<Vec<DeadLetter>, Halt> {
        let prefix = key.prefix();
        let mut items = Vec::new();
        for row in Table::DeadLetter.rows(txn, &prefix).starting_at(&key.row(from)).take(max) {
            let (message_key, row) = row?;
            items.push(dead_letter(&message_key[prefix.len()..], &row)?);
        }
        Ok(items)
    }

    /// All selections, oldest first.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn selections(txn: &dyn ReadTxn) -> Result<BTreeMap<SelectionId, Selection>, Halt> {
        let mut all = BTreeMap::new();
        for row in Table::Redrive.rows(txn, b"") {
            let (key, row) = row?;
            all.insert(SelectionId::from_key(&key)?, Selection::decode(&row)?);
        }
        Ok(all)
    }
}

fn blocked_key(key: &[u8], row: KeyRow) -> BlockedKey {
    let key = String::from_utf8_lossy(key).into_owned();
    let tenant_id = Subject::parse(&key).and_then(|subject| subject.tenant());
    let KeyRow { messages, next: _, since, cause, group, selection } = row;
    BlockedKey { key, tenant_id, messages, since, cause, group, selection }
}

fn matches_filter(which: &KeyFilter, blocked: &BlockedKey) -> bool {
    which.tenant.as_ref().is_none_or(|tenant| blocked.tenant_id.as_ref() == Some(tenant))
        && which.group.as_ref().is_none_or(|group| blocked.group == *group)
}

fn dead_letter(position: &[u8], row: &[u8]) -> Result<DeadLetter, Halt> {
    let (record, body) = MessageRow::decode(row)?;
    let mut headers = BTreeMap::<String, Vec<String>>::new();
    for (name, value) in record.headers {
        headers.entry(name).or_default().push(value);
    }
    let parsed =
        if json::depth(body) <= json::DEAD_LETTER_DEPTH_MAX { json::decode(body).ok() } else { None };
    let payload = parsed.unwrap_or_else(|| {
        Value::String(String::from_utf8_lossy(&body[..body.len().min(TEXT_BYTES_MAX)]).into_owned())
    });

    Ok(DeadLetter {
        position: position.try_into().map_or(0, u64::from_be_bytes),
        stream: record.stream,
        stream_seq: record.stream_seq,
        subject: record.subject,
        headers,
        parked_at: record.parked_at,
        cause: record.cause,
        edited: record.edited,
        payload_bytes: body.len(),
        payload,
    })
}

/// Reads at most `max` items after the key `after`. `read` returns `None` for a row that the page leaves out.
fn page<T>(
    txn: &dyn ReadTxn,
    table: Table,
    after: &str,
    max: usize,
    mut read: impl FnMut(&[u8], &[u8]) -> Result<Option<T>, Halt>,
) -> Result<Page<T>, Halt> {
    let mut items = Vec::new();
    let mut last = Vec::new();
    for (seen, row) in table.rows(txn, b"").after(after.as_bytes()).enumerate() {
        let (key, row) = row?;
        if items.len() >= max || seen >= SCANNED_MAX {
            return Ok(Page { items, next: Some(String::from_utf8_lossy(&last).into_owned()) });
        }
        items.extend(read(&key, &row)?);
        last = key;
    }
    Ok(Page { items, next: None })
}
