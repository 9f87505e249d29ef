//! The row of a saga instance: its status, state, work items and timers.

pub(crate) mod child;
pub(crate) mod ids;
pub(crate) mod long_lists;
pub(crate) mod moved_work;
pub(crate) mod source_rows;
pub(crate) mod sources;
pub(crate) mod starts;
pub(crate) mod stuck;

use super::for_rows::RowsProgress;
use super::history;
use super::inbox::Inbox;
use super::inbox::held::Paused;
use super::inbox::overflow::Overflow;
use super::message::{InstanceEvent, WorkEnded};
use super::operate::dropped::ByOperator;
use super::recovery::OldTimer;
use super::store::compressed::{self, InlineHistory};
use child::{Child, Parent};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::{Result, Table, Wall};
use cloudlysis_manifest::manifest::{SagaDef, WorkOutcome};
use ids::Steps;
use long_lists::LongList;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sources::Sources;
use starts::Starts;
use std::collections::BTreeMap;

pub(crate) const INSTANCES: TypedTable<Instance> =
    TypedTable::new(Table::Saga, Instance::decode, Instance::encode);

/// Identifies an instance: its tenant, saga and correlation id.
pub type InstanceKey<'k> = (&'k TenantId, &'k Name, &'k EntityId);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Instance {
    /// The hash of the definition by which it reacts: the one it started with, or the one it was migrated to.
    pub definition: String,
    /// The time of the message with which it started, if known. The ids of its work items begin with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_at: Option<Wall>,
    /// The event with which it started. `None` if it did not start with an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_with: Option<BeganWith>,
    #[serde(default, skip_serializing_if = "is_zero")]
    pub restarts: u32,
    #[serde(default, skip_serializing_if = "Starts::is_empty")]
    pub(crate) starts: Starts,
    /// How often each step was requested; the ids of work items derive from it. `None` if it started under a release
    /// that derived the ids from causes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steps: Option<Steps>,
    /// It is being rebuilt from its events. It may have requested the same work before the store was lost.
    #[serde(rename = "remade", default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rebuilt: bool,
    /// While it is being rebuilt: an operator has decided that it continues.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_reviewed: bool,
    /// While it is being rebuilt: it may decide otherwise than before, so its calls may be new. For example, it or a relative
    /// has read a value again.
    #[serde(rename = "has_read_again", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) may_diverge: bool,
    /// While it is being rebuilt: how much later than the first time its timers may be due, in milliseconds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) rebuild_delay_ms: u64,
    /// The last event to which it reacted, as sequence in `AGGREGATE_EVENTS`. Release 0.1.0 did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reacted_to: Option<u64>,
    /// The last event that one of its commands caused, as sequence in `AGGREGATE_EVENTS`. Earlier releases did not
    /// store it.
    #[serde(rename = "brought", default, skip_serializing_if = "Option::is_none")]
    pub last_caused_event: Option<u64>,
    /// When it finished. Its retention starts at this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Wall>,
    pub status: Status,
    /// The data of its programs.
    pub state: Value,
    /// What the program that ended it has returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Value>,
    /// The step that has started it, if it is a child.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<Box<Parent>>,
    /// When that step has requested it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) requested_at: Option<Wall>,
    /// The work items that it requested last, in order: those in flight, and some that have ended. It has only one item of a
    /// long list, unless the instance is from [`Instance::read`].
    pub works: Vec<Work>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) long_lists: Vec<LongList>,
    /// The number of work items that it ever requested.
    #[serde(rename = "asked", default)]
    pub requested: u64,
    /// The position of the last work item that was moved out of the row and has to be compensated if the instance
    /// compensates.
    #[serde(rename = "away", default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_moved_out: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timers: Vec<PendingTimer>,
    #[serde(rename = "late", default, skip_serializing_if = "Inbox::is_empty")]
    pub inbox: Inbox,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) overflow: Option<Box<Overflow>>,
    /// The commands of timers that fired late. Later messages wait for their responses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) overdue_commands: Vec<CommandId>,
    /// While it is being rebuilt: what is known about its timers, by their ids.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) old_timers: BTreeMap<CommandId, OldTimer>,
    /// Set if an operator cancelled or killed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intervention: Option<Intervention>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Paused>,
    pub context: Context,
    /// `None` if it started under a release that recorded no histories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<history::Extent>,
    /// The aggregates whose data it may have.
    #[serde(default = "Sources::partial")]
    pub(crate) sources: Sources,
    /// Set if its row is compressed.
    #[serde(skip)]
    pub(crate) inline_history: Option<InlineHistory>,
    /// The work that the current transition has requested, until its entry of the history is written.
    #[serde(skip)]
    pub(crate) unrecorded: Vec<history::RequestedWork>,
}

/// The event with which an instance started.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BeganWith {
    /// Identifies the event.
    pub cause: String,
    /// The sequence of its message in `AGGREGATE_EVENTS`.
    pub stream_seq: u64,
}

fn is_zero<N: Default + PartialEq>(number: &N) -> bool {
    *number == N::default()
}

/// How an operator ended an instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Intervention {
    pub verb: ForcedEnd,
    pub at: Wall,
    /// The operator's reason.
    pub reason: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ForcedEnd {
    /// Its steps are compensated.
    Cancelled,
    /// Nothing is compensated.
    Killed,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PendingTimer {
    pub id: CommandId,
    /// The name in the manifest.
    pub name: Name,
    pub due: Wall,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// It waits for messages.
    Running,
    /// Its steps are being compensated.
    Compensating {
        /// The event that started the compensation.
        event: Value,
        /// Work items before this position still have to be checked.
        remaining: u64,
    },
    /// Finished by its programs.
    Completed,
    /// Finished: its steps were compensated.
    Compensated,
    /// Finished by an operator: nothing was compensated.
    Killed,
}

impl Status {
    /// Whether the instance is finished.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        self.kind().is_final()
    }
}

/// A work item that an instance requested.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Work {
    /// The id of the command.
    pub id: CommandId,
    /// The name in the manifest.
    pub name: Name,
    /// Its position among all work items of the instance.
    #[serde(default)]
    pub nth: u64,
    /// Whether it compensates another work item.
    pub compensates: bool,
    /// The work item that it compensates. `None` for work items of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<Undoes>,
    pub state: WorkState,
    /// Which of several work items with the same name it is, as the manifest says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<Value>,
    /// The instance that it starts, if it is a child saga.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<Box<Child>>,
    /// Set if it has `for_rows`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<Box<RowsProgress>>,
    /// It was dispatched inside the commit, not through the outbox.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub handed_over: bool,
    /// Why an operator discarded its end, or decided that it counts as done by hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_hand: Option<String>,
    /// It failed or was refused, and no case of a program applied. Release 0.1.0 did not record this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unhandled: bool,
    /// If it was requested in a rebuild: the earliest time at which the lost runner can have requested it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_after: Option<Wall>,
    /// It was requested in a rebuild, but the lost runner cannot have known its outcome.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
    /// In a rebuild: its child has had all old input, and is still open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_caught_up: bool,
}

/// The work item that another one compensates.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Undoes {
    /// The position of the compensated work item.
    pub nth: u64,
    /// The position of this work item among those that the compensation program requests.
    pub item: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkState {
    /// Requested, and it has not ended.
    InFlight,
    /// It was carried out.
    Done,
    /// It was not carried out.
    NotDone,
    /// It ended, and nobody knows whether it was carried out.
    InDoubt,
}

impl Work {
    /// Applies the end of the work item. If an operator discards the refusal of a compensation, the compensation counts
    /// as done.
    pub(crate) fn end(&mut self, ended: &WorkEnded) {
        self.state = WorkState::ended(ended.outcome, ended.in_doubt);
        self.rows.iter_mut().for_each(|rows| rows.remove_data());
        if let Some(ByOperator::Dropped { reason }) = &ended.by_operator {
            self.by_hand = Some(reason.clone());
            if self.compensates {
                self.state = WorkState::Done;
            }
        }
    }
}

impl WorkState {
    /// The state of a work item with this outcome.
    const fn ended(outcome: WorkOutcome, in_doubt: bool) -> Self {
        match (outcome.is_done(), in_doubt) {
            (true, _) => Self::Done,
            (false, true) => Self::InDoubt,
            (false, false) => Self::NotDone,
        }
    }

    /// Whether the work item may have to be compensated.
    #[must_use]
    pub const fn may_have_happened(self) -> bool {
        match self {
            Self::Done | Self::InDoubt => true,
            Self::InFlight | Self::NotDone => false,
        }
    }
}

impl Instance {
    /// A new instance.
    pub(crate) fn begin(definition: &SagaDef, happened: &InstanceEvent) -> Self {
        let parent = Parent::of(happened);
        let requested_at =
            parent.as_ref().and_then(|_| Wall::of_rfc3339(happened.event["timestamp"].as_str()?));

        let mut sources = Sources::default();
        happened.add_sources_to(&mut sources);

        Self {
            definition: definition.hash.clone(),
            began_at: happened.at,
            began_with: happened
                .stream_seq
                .map(|stream_seq| BeganWith { cause: happened.cause.clone(), stream_seq }),
            restarts: 0,
            starts: Starts::default(),
            steps: Some(Steps::of(happened)),
            is_rebuilt: false,
            is_reviewed: false,
            may_diverge: false,
            rebuild_delay_ms: 0,
            reacted_to: happened.stream_seq,
            last_caused_event: None,
            ended_at: None,
            status: Status::Running,
            state: Value::Null,
            result: None,
            parent: parent.map(Box::new),
            requested_at,
            works: Vec::new(),
            long_lists: Vec::new(),
            requested: 0,
            last_moved_out: None,
            timers: Vec::new(),
            inbox: Inbox::default(),
            overflow: None,
            overdue_commands: Vec::new(),
            old_timers: BTreeMap::new(),
            intervention: None,
            paused: None,
            context: happened.context.clone(),
            history: Some(history::Extent::default()),
            sources,
            inline_history: None,
            unrecorded: Vec::new(),
        }
    }

    /// Applies the end of a work item that is in the row. Returns its index.
    pub(crate) fn end_work(&mut self, ended: &WorkEnded) -> usize {
        let at =
            self.works.iter().position(|work| work.id == ended.work_id).expect("the caller has found it");
        self.works[at].end(ended);
        at
    }

    /// The input of the program for the end of a work item. Besides the outcome, it has the `item` of the work item, and the
    /// number of work items with the same name that are still in flight.
    pub(crate) fn event_of(&self, ended: &WorkEnded, at: Wall) -> Value {
        let mut event = ended.event(at);
        let is_waited_for = |work: &&Work| {
            work.name == ended.saga.work && work.state == WorkState::InFlight && work.id != ended.work_id
        };
        let stored = self.list_items(|name| *name == ended.saga.work);
        event["remaining"] = (stored + self.works.iter().filter(is_waited_for).count()).into();
        if let Some(work) = self.works.iter().find(|work| work.id == ended.work_id) {
            event["item"] = work.item.clone().unwrap_or_default();
        }
        event
    }

    /// The time of its first message, if known.
    #[must_use]
    pub fn started_at(&self) -> Option<Wall> {
        self.began_at.or(self.requested_at)
    }

    /// Its work items in flight. Of a long list, it has only one.
    pub fn in_flight(&self) -> impl DoubleEndedIterator<Item = &Work> + Clone {
        self.works.iter().filter(|work| work.state == WorkState::InFlight)
    }

    #[must_use]
    pub fn has_work_in_flight(&self) -> bool {
        self.in_flight().next().is_some()
    }

    /// The number of work items that were moved out of the row.
    #[must_use]
    pub fn earlier_works(&self) -> u64 {
        self.requested.saturating_sub(self.works.len() as u64)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let row = cloudlysis_machine::json::encode(self);
        match &self.inline_history {
            Some(history) => history.compress_with(&row),
            None => row,
        }
    }

    pub fn decode(row: &[u8]) -> Result<Self> {
        let (uncompressed, inline_history) = compressed::decompress(row)?.unzip();
        let mut instance: Self = cloudlysis_machine::json::decode(uncompressed.as_deref().unwrap_or(row))
            .map_err(|error| Table::Saga.corrupt(error))?;
        instance.inline_history = inline_history;

        // Earlier releases have stored the messages for the next run apart.
        for happened in std::mem::take(&mut instance.starts.waiting) {
            instance.inbox.keep_for_next_run(happened);
        }

        if instance.requested == 0 {
            // Rows of earlier releases contain all work items, so the position of each one is its index.
            (0..).zip(&mut instance.works).for_each(|(nth, work)| work.nth = nth);
            instance.requested = instance.works.len() as u64;
        }
        Ok(instance)
    }
}
