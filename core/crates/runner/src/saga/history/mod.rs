//! The history of a saga instance: what it received, and what it decided.
//!
//! An entry is written in the same commit as its transition. No program reads the entries. They are exported, and compared
//! with what another definition would decide ([`compare`](super::compare)). They are removed with their instance. A restart keeps those
//! before its step. A finished instance has no transitions, so later answers are not recorded. Only the start events that it
//! ignores are: every entry after the one that finished it is such an event.
//!
//! Limits: the first [`ENTRIES_MAX`] entries are kept, up to [`BYTES_MAX`]. Of the later ones, only the newest are kept,
//! and the history says so.

mod row;

pub use super::instance::extent::{BYTES_MAX, ENTRIES_MAX, RequestedWork};

use super::instance::compressed::InlineHistory;
use super::instance::extent::entry_key;
use super::instance::starts::aggregate_and_version;
use super::instance::{Instance, StatusKind};
use super::keys::{self, InstanceKey};
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{Event, EventMessage};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{CollectTree, Now, ReadTxn, Result, StoreCx, Table, Wall};
use cloudlysis_manifest::manifest::Trigger;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

/// The history of one instance. As JSON, it is a line of `saga export`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct SagaHistory {
    pub tenant_id: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    /// `entries` lacks transitions: the history has reached a limit, or the instance is older than histories.
    pub truncated: bool,
    /// Why the next message for the instance is a dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
    /// The first transitions, without a gap.
    pub entries: Vec<Entry<'static>>,
    /// The last transitions of a truncated history. There can be a gap before them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub newest: Vec<Entry<'static>>,
}

/// One transition of an instance.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Entry<'a> {
    pub at: Wall,
    pub received: Received<'a>,
    pub decided: Decided,
    /// What identifies the message among its copies, if the event does not show that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cow<'a, str>>,
}

/// The cause of a transition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Received<'a> {
    /// An event, a signal, an occurrence, a timer or the outcome of a step. An event is as the stream has it,
    /// before a renaming or an upcast.
    Message { trigger: Cow<'a, Trigger>, event: Cow<'a, Value> },
    /// The compensation continues with its next step.
    NextCompensation,
    /// The command of an operator.
    Operator { verb: Cow<'a, str>, reason: Option<Cow<'a, str>> },
    /// An operator discarded a dead letter of the instance, or a command that a recovery held.
    Discard,
    /// An outage of the broker has postponed a timer.
    Postponed { timer: Name, until: Wall },
}

/// The result of a transition. The state is not recorded: it follows from the messages.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Decided {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub work: Vec<RequestedWork>,
    /// All timers that are pending afterwards, and when they are due.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub timers: BTreeMap<Name, Wall>,
    pub status: Cow<'static, str>,
}

/// The stored entries of one instance.
struct StoredEntries<'a> {
    txn: &'a dyn ReadTxn,
    /// The key of the instance.
    key: &'a [u8],
    /// Those in the compressed row of the instance.
    inline: BTreeMap<u16, &'a [u8]>,
}

impl<'a> StoredEntries<'a> {
    fn of(instance: &'a Instance, key: &'a [u8], txn: &'a dyn ReadTxn) -> Result<Self> {
        let inline = instance.inline_history.as_ref().map(InlineHistory::rows).transpose()?;
        Ok(Self { txn, key, inline: inline.unwrap_or_default() })
    }

    /// An entry in a row of its own is newer than an inline one with the same position.
    fn get(&self, position: u16) -> Result<Option<Entry<'static>>> {
        let row = self.txn.get(Table::SagaHistory, &entry_key(self.key, position))?;
        row.or_else(|| self.inline.get(&position).copied()).map(Entry::decode).transpose()
    }

    /// The entries up to the first missing one: retention may have begun to remove the instance.
    fn read(&self, positions: impl Iterator<Item = u16>) -> Result<Vec<Entry<'static>>> {
        positions.map_while(|position| self.get(position).transpose()).collect()
    }
}

impl<'a> Received<'a> {
    pub(super) const fn message(trigger: &'a Trigger, event: &'a Value) -> Self {
        Self::Message { trigger: Cow::Borrowed(trigger), event: Cow::Borrowed(event) }
    }

    /// Whether it is a message that can have copies, and whose event lacks its cause. Only an event with a version has it.
    fn hides_cause(&self, cause: &str) -> bool {
        let Self::Message { trigger, .. } = self else { return false };
        match **trigger {
            Trigger::Event { .. } => aggregate_and_version(cause).is_none(),
            Trigger::Signal { .. } | Trigger::Schedule { .. } => true,
            Trigger::Work { .. } | Trigger::Timer { .. } | Trigger::Parent { .. } => false,
        }
    }

    /// The message of an aggregate that contains this event; `None` if it is something else.
    #[must_use]
    pub fn event_message(&self, tenant: &TenantId) -> Option<EventMessage> {
        let Self::Message { trigger, event } = self else { return None };
        let Trigger::Event { aggregate, event: kind } = &**trigger else { return None };
        Some(EventMessage {
            tenant: tenant.clone(),
            aggregate: aggregate.clone(),
            id: EntityId::parse(event["aggregate_id"].as_str()?).ok()?,
            version: event["version"].as_u64()?,
            events: vec![Event { kind: kind.clone(), payload: event["payload"].clone() }],
            command_id: None,
            timestamp: event["timestamp"].as_str().map(str::to_owned),
            context: Context::generate("history"),
            caller: event["caller"].as_str().map(str::to_owned),
            reply: None,
        })
    }
}

impl fmt::Display for Received<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Message { trigger, .. } => trigger.fmt(f),
            Self::NextCompensation => f.write_str("the next step of the compensation"),
            Self::Operator { verb, .. } => write!(f, "`saga {verb}`"),
            Self::Discard => f.write_str("a discarded message"),
            Self::Postponed { timer, .. } => write!(f, "more time for timer `{timer}` after an outage"),
        }
    }
}

impl Instance {
    /// What has started it, if its history has that. `key` is that of its row.
    pub(super) fn first_received(&self, key: &[u8], txn: &dyn ReadTxn) -> Result<Option<Received<'static>>> {
        if self.history.is_none_or(|extent| extent.entries == 0) {
            return Ok(None);
        }
        Ok(StoredEntries::of(self, key, txn)?.get(0)?.map(|entry| entry.received))
    }

    /// Ends the first part of the history, because the instance changes without a message.
    pub(super) fn truncate_history(&mut self) {
        self.history.iter_mut().for_each(|extent| extent.truncated = true);
    }

    pub(super) fn has_whole_history(&self) -> bool {
        self.history.is_some_and(|extent| !extent.truncated)
    }

    /// Whether its result is unknown. A recovery has skipped its last steps, or its data was erased.
    pub(super) fn has_lost_result(&self) -> bool {
        (self.rebuild.is_some() || self.state.is_null())
            && self.result.is_none()
            && self.history.is_some_and(|extent| extent.truncated)
    }

    /// Stages entries of its earlier life as the first ones of its new history.
    pub(super) fn record_again(&mut self, key: &[u8], entries: &[Entry<'_>], cx: &mut StoreCx<'_>) {
        let Some(extent) = self.history.as_mut() else { return };
        for entry in entries {
            extent.add(key, &entry.encode(), cx);
        }
    }

    /// Stages an entry. `key` is the key of the instance.
    pub(super) fn record(
        &mut self,
        now: Now,
        key: &[u8],
        received: Received<'_>,
        cause: &str,
        cx: &mut StoreCx<'_>,
    ) {
        let work = std::mem::take(&mut self.unrecorded);
        let Some(extent) = self.history.as_mut() else { return };

        let timers = self.timers.iter().map(|timer| (timer.name.clone(), timer.due)).collect_tree();
        let decided = Decided { work, timers, status: self.status.as_str().into() };
        let cause = received.hides_cause(cause).then_some(cause.into());
        let row = Entry { at: now.wall, received, decided, cause }.encode();

        extent.add(key, &row, cx);
    }
}

/// Whether an instance has finished, if an entry gives it this status.
#[must_use]
pub fn is_final(status: &str) -> bool {
    StatusKind::parse(status).is_some_and(StatusKind::is_final)
}

/// The time of the last transition of an instance, if its history has it.
pub(super) fn last_transition_at(
    txn: &dyn ReadTxn,
    (tenant, saga, correlation): InstanceKey<'_>,
    instance: &Instance,
) -> Result<Option<Wall>> {
    let Some(extent) = instance.history else { return Ok(None) };
    let last =
        if extent.truncated { extent.newest.positions().last() } else { extent.entries.checked_sub(1) };
    let Some(last) = last else { return Ok(None) };

    let key = keys::saga(tenant, saga, correlation);
    Ok(StoredEntries::of(instance, &key, txn)?.get(last)?.map(|entry| entry.at))
}

/// Reads the history of an instance.
pub fn read(
    txn: &dyn ReadTxn,
    (tenant, saga, correlation): InstanceKey<'_>,
    instance: &Instance,
) -> Result<SagaHistory> {
    let key = keys::saga(tenant, saga, correlation);
    let stored = StoredEntries::of(instance, &key, txn)?;
    let extent = instance.history.unwrap_or_default();
    let entries = stored.read(0..extent.entries)?;
    let newest = stored.read(extent.newest.positions())?;

    let is_whole = instance
        .history
        .is_some_and(|extent| !extent.truncated && usize::from(extent.entries) == entries.len());
    let blocked = DeadLetters::of_instance(txn, (tenant, saga, correlation))?;

    Ok(SagaHistory {
        tenant_id: tenant.clone(),
        saga: saga.clone(),
        correlation: correlation.clone(),
        truncated: !is_whole,
        blocked: blocked.map(|blocked| blocked.cause.detail),
        entries,
        newest,
    })
}
