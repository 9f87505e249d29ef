//! The row of a saga instance: its status, state, work items and timers.

pub(crate) mod compressed;
pub(crate) mod extent;
pub(crate) mod ids;
pub(crate) mod long_lists;
pub(crate) mod moved_work;
pub(crate) mod rows;
pub(crate) mod starts;
pub(crate) mod stuck;
pub(crate) mod work;

use super::keys::Source;
use super::message::{InstanceEvent, Parent, WorkEnded};
use super::sources::Sources;
use crate::legacy;
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::{Result, Table, Wall};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use cloudlysis_manifest::program::contract::GRACE_MS_DEFAULT;
use compressed::InlineHistory;
use extent::{Extent, RequestedWork};
use ids::Steps;
use long_lists::LongList;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use starts::Starts;
use work::{Work, WorkState};

pub(crate) const INSTANCES: TypedTable<Instance> =
    TypedTable::new(Table::Saga, Instance::decode, Instance::encode);

/// Maximum number of pending timers of one instance.
pub const TIMERS_MAX: usize = 64;
/// How often outages of the broker may postpone one timer.
pub const POSTPONEMENTS_MAX: u8 = 3;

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
    /// Set while it is rebuilt after a lost store. It may have requested the same work before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<Rebuild>,
    /// It was rebuilt, and sends nothing until an operator resumes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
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
    /// Earlier releases have a list under this name. So they refuse the row, instead of overlooking its messages.
    #[serde(rename = "late", default, skip_serializing_if = "Inbox::is_empty")]
    pub inbox: Inbox,
    /// Later messages wait for the responses to these commands: those of timers that fired late, and those that a rebuild repeats.
    #[serde(rename = "overdue_commands", default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) awaited_commands: Vec<CommandId>,
    /// The kinds of events and signals that came after its end, or still waited then. A restart must not overlook them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) missed: Vec<Trigger>,
    /// Set if an operator cancelled or killed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub intervention: Option<Intervention>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<Paused>,
    pub context: Context,
    /// `None` if it started under a release that recorded no histories.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<Extent>,
    /// The aggregates whose data it may have.
    #[serde(default = "Sources::partial")]
    pub(crate) sources: Sources,
    /// The erased aggregate, if this run is a [removal](super::removals).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) erasure: Option<Source>,
    /// Set if its row is compressed.
    #[serde(skip)]
    pub(crate) inline_history: Option<InlineHistory>,
    /// The work that the current transition has requested, until its entry of the history is written.
    #[serde(skip)]
    pub(crate) unrecorded: Vec<RequestedWork>,
}

/// What an instance knows while it is rebuilt.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Rebuild {
    /// How much later than the first time its timers may be due, in milliseconds.
    pub(crate) delay_ms: u64,
    /// It may decide otherwise than before, so its calls may have new keys. For example, it has read a value again.
    pub(crate) may_diverge: bool,
    /// The version of the application under which its last event was stored. Its children start with that version.
    pub(crate) app_version: Option<u32>,
}

/// What the row of an instance says about the messages that wait for it. The module `inbox` has the messages.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inbox {
    /// The number of outcomes, timers and other messages that follow from its own requests.
    pub(crate) replies: u64,
    /// The number of events, signals and occurrences for the open run.
    pub(crate) events: u64,
    /// The number of those that the open run has left for the next one.
    pub(crate) next_run: u64,
    /// The number of runs that have finished since it was last empty.
    pub(crate) finished_runs: u32,
    /// The number of messages that were added since then.
    pub(crate) added: u64,
    /// The latest place of these messages.
    pub(crate) last_place: Wall,
    /// The sequence and the place of the newest event. Events keep their order, even if the clock of the broker is put back.
    pub(crate) last_event: Option<(u64, Wall)>,
    /// The timers that were due by this time have arrived.
    pub(crate) fired_until: Wall,
    /// For the index. If they are many, it has only their types.
    pub(crate) sources: Sources,
    /// Set while the messages are stored as an earlier release has left them. It has those that were in the row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) earlier: Option<Vec<Value>>,
}

impl Inbox {
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.replies + self.events + self.next_run
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether messages wait for the open run.
    #[must_use]
    pub const fn has_current(&self) -> bool {
        self.replies + self.events > 0
    }
}

/// The pause of an instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Paused {
    pub since: Wall,
    /// The operator's reason.
    pub reason: String,
    /// The number of messages that have arrived since.
    pub messages: u64,
    /// Their total size.
    pub bytes: u64,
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
    /// When it fires.
    pub due: Wall,
    /// Its `grace`, if it has one of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub postponed: Option<Postponed>,
}

/// What outages of the broker have done to a timer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Postponed {
    /// When the timer was first due.
    pub from: Wall,
    pub times: u8,
}

impl PendingTimer {
    /// How long it waits after an outage.
    #[must_use]
    pub fn grace_period_ms(&self) -> u64 {
        self.grace_ms.unwrap_or(GRACE_MS_DEFAULT)
    }

    pub(crate) fn is_overdue(&self, now: Wall) -> bool {
        self.due < now
    }

    /// The time that its saga has set.
    #[must_use]
    pub fn first_due(&self) -> Wall {
        self.postponed.map_or(self.due, |postponed| postponed.from)
    }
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

cloudlysis_machine::named_enum! {
    /// [`Status`] without its data.
    pub enum StatusKind {
        Running = "running",
        Compensating = "compensating",
        Completed = "completed",
        Compensated = "compensated",
        Killed = "killed",
    }
}

impl StatusKind {
    #[must_use]
    pub const fn is_final(self) -> bool {
        match self {
            Self::Running | Self::Compensating => false,
            Self::Completed | Self::Compensated | Self::Killed => true,
        }
    }
}

impl Status {
    #[must_use]
    pub const fn kind(&self) -> StatusKind {
        match self {
            Self::Running => StatusKind::Running,
            Self::Compensating { .. } => StatusKind::Compensating,
            Self::Completed => StatusKind::Completed,
            Self::Compensated => StatusKind::Compensated,
            Self::Killed => StatusKind::Killed,
        }
    }

    /// The name in responses and logs.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        self.kind().as_str()
    }

    /// Whether the instance is finished.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        self.kind().is_final()
    }
}

impl Instance {
    /// A new instance.
    pub(crate) fn begin(definition: &SagaDef, happened: &InstanceEvent) -> Self {
        let parent = Parent::of(happened);
        let requested_at = parent.as_ref().and_then(|_| happened.timestamp());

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
            rebuild: None,
            is_held: false,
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
            awaited_commands: Vec::new(),
            missed: Vec::new(),
            intervention: None,
            paused: None,
            context: happened.context.clone(),
            history: Some(Extent::default()),
            sources,
            erasure: happened.erasure(),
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

    /// Makes later messages wait for the response to a command in flight.
    pub(crate) fn await_command(&mut self, id: &CommandId) {
        let Self { works, awaited_commands, .. } = self;
        awaited_commands.push(id.clone());
        awaited_commands
            .retain(|id| works.iter().any(|work| work.id == *id && work.state == WorkState::InFlight));
    }

    /// The sequence of the event with which it started.
    pub(crate) fn first_seq(&self) -> Option<u64> {
        self.began_with.as_ref().map(|began| began.stream_seq)
    }

    pub(crate) fn may_diverge(&self) -> bool {
        self.rebuild.is_some_and(|rebuild| rebuild.may_diverge)
    }

    /// While it is rebuilt: the earliest time at which the lost runner can have made the reaction of this moment.
    pub(crate) fn earliest_time_of(&self, moment: Wall) -> Option<Wall> {
        Some(Wall::from_ms(moment.as_ms().saturating_sub(self.rebuild?.delay_ms)))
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
        let mut instance: Self = legacy::decode_instance(uncompressed.as_deref().unwrap_or(row))
            .map_err(|error| Table::Saga.corrupt(error))?;
        instance.inline_history = inline_history;

        if instance.requested == 0 {
            // Rows of earlier releases contain all work items, so the position of each one is its index.
            (0..).zip(&mut instance.works).for_each(|(nth, work)| work.nth = nth);
            instance.requested = instance.works.len() as u64;
        }
        Ok(instance)
    }
}
