//! The keys of the index.
//!
//! ```text
//! total:TENANT:SAGA:GROUP:                  ─► the number of entries of the group
//! group:TENANT:SAGA:GROUP:  start 8  ID     ─► nothing
//! term:TENANT:SAGA:TERM:    start 8  ID     ─► nothing
//! ```
//!
//! `GROUP` is a letter for the status, a letter for the cause, and the step. `TERM` is a hash of a field and its value, or of a source.
//! Entries with the same prefix are a *range*. A range is sorted by the start of its instances.

use super::{Group, TABLE};
use crate::saga::StatusKind;
use crate::saga::cause::WaitCause;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId, derive_hex};
use cloudlysis_machine::wire::keys::position;
use cloudlysis_machine::{Halt, Result, Wall};
use cloudlysis_manifest::manifest::searchable::comparable;

const SAGA: &[u8] = b"saga";
pub(in crate::saga) const TOTAL: &[u8] = b"total";
const GROUP: &[u8] = b"group";
const TERM: &[u8] = b"term";

/// The causes that the row of an instance can show, each with its letter.
const CAUSES: [(WaitCause, u8); 7] = [
    (WaitCause::Recovery, b'h'),
    (WaitCause::Paused, b'p'),
    (WaitCause::Stuck, b's'),
    (WaitCause::InProgress, b'w'),
    (WaitCause::ChildSaga, b'c'),
    (WaitCause::Timer, b't'),
    (WaitCause::Message, b'-'),
];

/// Half of a hash is enough, because a list compares the field itself too.
const TERM_BYTES: usize = 16;

pub(in crate::saga) fn corrupt() -> Halt {
    TABLE.corrupt("a key is not one of the index of instances")
}

/// Stands for a field with a value. The value itself may be long, or personal.
pub(in crate::saga) fn term(path: &str, text: &str) -> String {
    let mut hash = derive_hex(&[path, &comparable(text)]);
    hash.truncate(TERM_BYTES);
    hash
}

/// Stands for a source. No field has an empty path.
pub(super) fn source_term(kind: &str, id: &str) -> String {
    let mut hash = derive_hex(&["", kind, id]);
    hash.truncate(TERM_BYTES);
    hash
}

/// The id of the instance in an entry of this range.
pub(in crate::saga) fn id_in(range: &[u8], entry: &[u8]) -> Option<EntityId> {
    EntityId::from_token(str::from_utf8(entry.get(range.len() + size_of::<u64>()..)?).ok()?)
}

const fn letter(status: StatusKind) -> u8 {
    match status {
        StatusKind::Running => b'r',
        StatusKind::Compensating => b'u',
        StatusKind::Completed => b'c',
        StatusKind::Compensated => b'n',
        StatusKind::Killed => b'k',
    }
}

/// `:TENANT:SAGA:`, as it is in keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::saga) struct Scope<'k>(&'k [u8]);

impl Scope<'_> {
    /// The common prefix of the keys of its instances.
    pub(in crate::saga) fn instances(self) -> Vec<u8> {
        [SAGA, self.0].concat()
    }

    pub(in crate::saga) fn range_of_group(self, group: &Group) -> Vec<u8> {
        self.with_group(GROUP, group, &[], &[])
    }

    pub(in crate::saga) fn range_of_term(self, term: &str) -> Vec<u8> {
        [TERM, self.0, term.as_bytes(), b":"].concat()
    }

    fn with_group(self, space: &[u8], group: &Group, time: &[u8], id: &[u8]) -> Vec<u8> {
        let mark = CAUSES.iter().find(|(cause, _)| *cause == group.cause).map_or(b'-', |(_, letter)| *letter);
        let step = group.step.as_ref().map_or("", Name::as_str);
        [space, self.0, &[letter(group.status), mark], step.as_bytes(), b":", time, id].concat()
    }
}

/// The key of the row of an instance, in its parts.
#[derive(Clone, Copy, Debug)]
pub(super) struct InstanceKey<'k> {
    pub(super) scope: Scope<'k>,
    id: &'k [u8],
}

impl<'k> InstanceKey<'k> {
    pub(super) fn parse(key: &'k [u8]) -> Result<Self> {
        let parts = key.strip_prefix(SAGA).ok_or_else(corrupt)?;
        let last_colon = parts.iter().rposition(|byte| *byte == b':').ok_or_else(corrupt)?;
        let (scope, id) = parts.split_at(last_colon + 1);
        Ok(Self { scope: Scope(scope), id })
    }

    pub(super) fn is_of_saga(self, saga: &Name) -> bool {
        self.scope.0.split(|byte| *byte == b':').nth(2) == Some(saga.as_str().as_bytes())
    }

    /// Whether it certainly has this id. An id with escapes is not compared.
    pub(super) fn has_id(self, id: &EntityId) -> bool {
        self.id == id.as_str().as_bytes() && !self.id.contains(&b'=')
    }

    pub(super) fn total(self, group: &Group) -> Vec<u8> {
        self.scope.with_group(TOTAL, group, &[], &[])
    }

    pub(super) fn group_entry(self, group: &Group, started_at: Wall) -> Vec<u8> {
        self.scope.with_group(GROUP, group, &position(started_at.as_ms()), self.id)
    }

    pub(super) fn term_entry(self, term: &str, started_at: Wall) -> Vec<u8> {
        [&self.scope.range_of_term(term)[..], &position(started_at.as_ms()), self.id].concat()
    }
}

/// The key of a total, in its parts.
#[derive(Clone, Debug)]
pub(in crate::saga) struct TotalKey<'k> {
    pub(in crate::saga) scope: Scope<'k>,
    pub(in crate::saga) tenant: TenantId,
    pub(in crate::saga) saga: Name,
    pub(in crate::saga) group: Group,
}

impl<'k> TotalKey<'k> {
    pub(in crate::saga) fn parse(key: &'k [u8]) -> Option<Self> {
        let parts = str::from_utf8(key.strip_prefix(TOTAL)?).ok()?.strip_suffix(':')?;
        let (scope, group) = parts.split_at(parts.rfind(':')? + 1);
        let (tenant, saga) = scope.trim_matches(':').split_once(':')?;

        let ([status, mark], step) = group.as_bytes().split_first_chunk()?;
        let status = StatusKind::ALL.into_iter().find(|kind| letter(*kind) == *status)?;
        let (cause, _) = CAUSES.into_iter().find(|(_, letter)| letter == mark)?;
        let step = if step.is_empty() { None } else { Some(Name::parse(str::from_utf8(step).ok()?).ok()?) };

        Some(Self {
            scope: Scope(scope.as_bytes()),
            tenant: TenantId::from_token(tenant)?,
            saga: Name::from_token(saga)?,
            group: Group::new(status, cause, step),
        })
    }
}
