//! Entries of the outbox: commands and messages that were decided and are not delivered yet.

use super::RowsPart;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::Read;
use cloudlysis_machine::wire::envelope::{Command, EffectCommand, EffectResult, SagaRef, WorkflowEvent};
use cloudlysis_machine::wire::headers::{self, Headers};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::wire::keys::parse_named;
use cloudlysis_machine::wire::stream::PlatformStream;
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_manifest::program::contract::{ReadSource, ReadTarget};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub origin: Origin,
    pub body: Body,
}

/// Where an entry comes from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// A command of a saga instance.
    Command(WorkRef),
    /// A step of a saga instance that reads a state or a row.
    Read(WorkRef),
    /// A part of a work item with `for_rows`.
    Rows(WorkRef, RowsPart),
    /// An effect of a saga instance.
    EffectCommand(WorkRef),
    /// The result of an effect.
    EffectResult {
        tenant: TenantId,
        /// The effect command that this is the result of.
        command_id: CommandId,
    },
    Occurrence {
        tenant: TenantId,
        schedule: Name,
        id: CommandId,
    },
    /// A timer of a saga that fired. Only earlier releases send it.
    Reminder {
        tenant: TenantId,
        timer_id: CommandId,
    },
    /// A signal of a batch.
    Signal {
        tenant: TenantId,
        id: CommandId,
    },
}

impl Origin {
    /// The work item, if the entry is one of a saga instance.
    #[must_use]
    pub const fn work(&self) -> Option<&WorkRef> {
        match self {
            Self::Command(work) | Self::Read(work) | Self::Rows(work, _) | Self::EffectCommand(work) => {
                Some(work)
            }
            Self::EffectResult { .. }
            | Self::Occurrence { .. }
            | Self::Reminder { .. }
            | Self::Signal { .. } => None,
        }
    }
}

/// A work item of a saga instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WorkRef {
    pub tenant: TenantId,
    /// The instance and the step.
    pub saga: SagaRef,
    pub work_id: CommandId,
}

/// What is sent.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Body {
    Command(Command),
    Message {
        stream: Destination,
        /// Only this message uses it.
        subject: String,
        tenant: TenantId,
        /// Correlation and tracing ids.
        context: Context,
        payload: String,
        /// It is an effect for the ledger of this store. Earlier releases publish it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_local: bool,
    },
}

impl Body {
    /// The effect, as a consumer would read it from the stream.
    #[must_use]
    pub fn effect_command(&self) -> Option<EffectCommand> {
        let Self::Message { stream: Destination::Commands, subject, tenant, context, payload, .. } = self
        else {
            return None;
        };
        EffectCommand::decode(subject, &context.headers(tenant), payload.as_bytes(), "").ok()
    }

    /// An effect in a backup may have been called since. It goes through the stream, whose consumer parks it.
    pub fn mark_maybe_called(&mut self) {
        if let Some(command) = self.effect_command() {
            *self = effect_message(&EffectCommand { maybe_called: true, ..command });
        }
    }
}

/// The streams a relay publishes to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Destination {
    Commands,
    Events,
}

impl Destination {
    pub(super) const fn stream(self) -> PlatformStream {
        match self {
            Self::Commands => PlatformStream::WorkflowCommands,
            Self::Events => PlatformStream::WorkflowEvents,
        }
    }
}

impl Entry {
    /// A command or a read of a saga.
    #[must_use]
    pub fn command(saga: SagaRef, command: Command) -> Self {
        let work = WorkRef { tenant: command.tenant.clone(), saga, work_id: command.command_id.clone() };
        let origin = if command.read.is_some() { Origin::Read(work) } else { Origin::Command(work) };
        Self { origin, body: Body::Command(command) }
    }

    /// An effect of a saga.
    #[must_use]
    pub fn effect(saga: SagaRef, command: &EffectCommand) -> Self {
        let work = WorkRef { tenant: command.tenant.clone(), saga, work_id: command.command_id.clone() };
        Self { origin: Origin::EffectCommand(work), body: effect_message(command) }
    }

    /// An effect of a saga that goes to the ledger of this store when it is the first of its lane.
    #[must_use]
    pub fn local_effect(saga: SagaRef, command: &EffectCommand) -> Self {
        let mut entry = Self::effect(saga, command);
        if let Body::Message { is_local, .. } = &mut entry.body {
            *is_local = true;
        }
        entry
    }

    #[must_use]
    pub const fn is_local(&self) -> bool {
        matches!(self.body, Body::Message { is_local: true, .. })
    }

    #[must_use]
    pub fn result(result: &EffectResult) -> Self {
        let origin =
            Origin::EffectResult { tenant: result.tenant.clone(), command_id: result.command_id.clone() };
        let body = Body::Message {
            stream: Destination::Events,
            subject: result.route().subject().to_string(),
            tenant: result.tenant.clone(),
            context: result.context.clone(),
            payload: String::from_utf8(result.encode()).expect("JSON is text"),
            is_local: false,
        };
        Self { origin, body }
    }

    /// A signal of a batch.
    #[must_use]
    pub fn signal(event: &WorkflowEvent) -> Self {
        let origin = Origin::Signal { tenant: event.tenant.clone(), id: event.id.clone() };
        let body = Body::Message {
            stream: Destination::Events,
            subject: event.route().subject().to_string(),
            tenant: event.tenant.clone(),
            context: event.context.clone(),
            payload: String::from_utf8(event.encode()).expect("JSON is text"),
            is_local: false,
        };
        Self { origin, body }
    }

    #[must_use]
    pub const fn context(&self) -> &Context {
        match &self.body {
            Body::Command(command) => &command.context,
            Body::Message { context, .. } => context,
        }
    }

    /// A command of a schedule for an aggregate.
    #[must_use]
    pub fn occurrence(schedule: Name, command: Command) -> Self {
        let origin =
            Origin::Occurrence { tenant: command.tenant.clone(), schedule, id: command.command_id.clone() };
        Self { origin, body: Body::Command(command) }
    }

    /// An effect of a schedule.
    #[must_use]
    pub fn occurrence_effect(schedule: Name, command: &EffectCommand) -> Self {
        let origin =
            Origin::Occurrence { tenant: command.tenant.clone(), schedule, id: command.command_id.clone() };
        Self { origin, body: effect_message(command) }
    }

    /// The lane of the entry: entries of one lane are sent in order. There is a lane for each saga instance, effect
    /// command, schedule, timer and signal. A reminder does not wait for the work of its instance: it may be there to give up that
    /// work.
    #[must_use]
    pub fn lane(&self) -> String {
        match &self.origin {
            Origin::Command(WorkRef { tenant, saga, .. })
            | Origin::Read(WorkRef { tenant, saga, .. })
            | Origin::EffectCommand(WorkRef { tenant, saga, .. }) => {
                lane_of_instance(tenant, &saga.saga, &saga.correlation)
            }
            Origin::Rows(work, part) => part.lane(work),
            Origin::EffectResult { tenant, command_id } => {
                format!("e:{}:{}", tenant.token(), command_id.token())
            }
            Origin::Occurrence { tenant, schedule, .. } => format!("c:{}:{schedule}", tenant.token()),
            Origin::Reminder { tenant, timer_id } => format!("t:{}:{}", tenant.token(), timer_id.token()),
            Origin::Signal { tenant, id } => format!("g:{}:{}", tenant.token(), id.token()),
        }
    }

    pub(super) fn read_target(&self) -> Option<ReadTarget> {
        let Body::Command(Command { aggregate, id, read, .. }) = &self.body else { return None };
        let source = match (*read)? {
            Read::State => ReadSource::Aggregate(aggregate.clone()),
            Read::Page => return None,
            Read::Row => ReadSource::View(aggregate.clone()),
        };
        Some(ReadTarget { source, id: id.clone() })
    }

    /// The subject it is sent to, for operators.
    #[must_use]
    pub fn target_subject(&self) -> String {
        match &self.body {
            Body::Command(Command { tenant, aggregate, id, .. }) => {
                let route =
                    Route::Aggregate { tenant: tenant.clone(), kind: aggregate.clone(), id: id.clone() };
                route.subject().to_string()
            }
            Body::Message { subject, .. } => subject.clone(),
        }
    }

    #[must_use]
    pub const fn tenant(&self) -> &TenantId {
        match &self.origin {
            Origin::Command(WorkRef { tenant, .. })
            | Origin::Read(WorkRef { tenant, .. })
            | Origin::Rows(WorkRef { tenant, .. }, _)
            | Origin::EffectCommand(WorkRef { tenant, .. })
            | Origin::EffectResult { tenant, .. }
            | Origin::Occurrence { tenant, .. }
            | Origin::Reminder { tenant, .. }
            | Origin::Signal { tenant, .. } => tenant,
        }
    }

    #[must_use]
    pub const fn target(&self) -> Target {
        match &self.body {
            Body::Command(_) => Target::Aggregates,
            Body::Message { stream: Destination::Commands, .. } => Target::Commands,
            Body::Message { stream: Destination::Events, .. } => Target::Events,
        }
    }
}

/// The lane of the entries of a saga instance.
#[must_use]
pub fn lane_of_instance(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> String {
    format!("s:{}:{saga}:{}", tenant.token(), correlation.token())
}

/// The saga and the id of the instance that has this lane. `None` for another kind of lane.
#[must_use]
pub fn instance_of_lane(lane: &str) -> Option<(Name, EntityId)> {
    parse_named("s:", lane.as_bytes()).map(|(_, saga, correlation)| (saga, correlation))
}

/// Where entries are sent; statistics are kept by target.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Target {
    Aggregates,
    Commands,
    Events,
}

impl Target {
    pub const ALL: [Self; 3] = [Self::Aggregates, Self::Commands, Self::Events];

    /// The target that a message of this stream is counted for.
    #[must_use]
    pub const fn of_stream(stream: PlatformStream) -> Self {
        match stream {
            PlatformStream::AggregateEvents => Self::Aggregates,
            PlatformStream::WorkflowCommands => Self::Commands,
            PlatformStream::WorkflowEvents => Self::Events,
        }
    }

    /// Its name in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Aggregates => "aggregates",
            Self::Commands => "workflow_commands",
            Self::Events => "workflow_events",
        }
    }

    const fn tag(self) -> u8 {
        match self {
            Self::Aggregates => b'a',
            Self::Commands => b'c',
            Self::Events => b'e',
        }
    }
}

/// An entry as it is stored: one byte for the target, eight bytes for the time, then the entry as JSON.
#[derive(Clone, PartialEq, Debug)]
pub struct Row {
    /// When the entry was decided.
    pub enqueued_at: Wall,
    pub entry: Entry,
}

impl Row {
    pub(super) fn encode(entry: &Entry, enqueued_at: Wall) -> Vec<u8> {
        let mut row = Vec::with_capacity(512);
        row.push(entry.target().tag());
        row.extend_from_slice(&enqueued_at.as_ms().to_be_bytes());
        serde_json::to_writer(&mut row, entry).expect("an entry serialises");
        row
    }

    /// Reads a stored entry.
    ///
    /// # Errors
    /// When the row is not such an entry.
    pub fn decode(row: &[u8]) -> Result<Self, Halt> {
        let (_, rest) = row.split_first().ok_or_else(|| corrupt("the row is empty"))?;
        let (at, entry) = rest.split_first_chunk::<8>().ok_or_else(|| corrupt("the row has no time"))?;
        let enqueued_at = Wall::from_ms(u64::from_be_bytes(*at));
        let entry = cloudlysis_machine::json::decode(entry).map_err(|error| corrupt(&error.to_string()))?;
        Ok(Self { enqueued_at, entry })
    }

    /// Its row in a store that is restored from a backup.
    pub fn restored(mut self) -> Vec<u8> {
        self.entry.body.mark_maybe_called();
        Self::encode(&self.entry, self.enqueued_at)
    }

    /// Reads the target only, not the rest of the row.
    pub(super) fn target(row: &[u8]) -> Result<Target, Halt> {
        let tag = row.first().copied();
        Target::ALL
            .into_iter()
            .find(|target| Some(target.tag()) == tag)
            .ok_or_else(|| corrupt("the row has no valid target"))
    }
}

pub(super) fn corrupt(detail: &str) -> Halt {
    Table::Outbox.corrupt(detail)
}

fn effect_message(command: &EffectCommand) -> Body {
    Body::Message {
        stream: Destination::Commands,
        subject: command.route().subject().to_string(),
        tenant: command.tenant.clone(),
        context: command.context.clone(),
        payload: String::from_utf8(command.encode()).expect("JSON is text"),
        is_local: false,
    }
}

/// The headers of a message that must be the first on its subject.
///
/// Only this entry uses the subject, so the subject is also the message id: it is the same in every attempt, and
/// after a restart.
pub(super) fn message_headers(
    tenant: &TenantId,
    context: &Context,
    stream: PlatformStream,
    subject: &str,
) -> Headers {
    let mut out = context.headers(tenant);
    out.append(headers::NATS_MSG_ID, subject);
    out.append(headers::NATS_EXPECTED_STREAM, stream.name());
    out.append(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, "0");

    if stream == PlatformStream::WorkflowEvents
        && let Some(Route::EffectResult { effect, command, .. }) = Route::parse(subject)
    {
        out.append(headers::COMMAND_ID, command.as_str());
        out.append(headers::EFFECT_NAME, effect.as_str());
    }
    out
}
