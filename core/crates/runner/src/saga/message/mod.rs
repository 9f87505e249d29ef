//! The messages for an instance, and what its programs read as `event`.
//!
//! A message is the same wherever it waits: in an inbox, among the deferred messages, or as a dead letter. An event has the name
//! and the payload that the stream has, until its instance reads it (`correlate::Reading`).
//!
//! All values of `event` have the same first fields, and the programs of aggregates and projections read the same names.

mod dropped;
mod relatives;

pub use dropped::ByOperator;
pub use relatives::{Child, Parent};

use super::keys::{self, InstanceKey, Source};
use super::sources::Sources;
use crate::legacy;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::outbox::WorkRef;
use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{AGGREGATE_ERASED, NOT_FOUND, SagaRef, is_erasure};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::{Trigger, WorkOutcome};
use cloudlysis_manifest::program::contract::CommandAccepted;
use cloudlysis_manifest::program::lost_body;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// A message for an instance.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Incoming {
    /// An event, a signal or a schedule occurrence.
    /// Stored rows contain the name of this variant.
    Happened(Box<InstanceEvent>),
    WorkEnded(Box<WorkEnded>),
    TimerFired(Box<TimerFired>),
    /// The next compensation step, as a message of its own.
    Undoing(Box<CompensationStep>),
    NextRows(Box<NextRows>),
}

/// An event, signal, schedule occurrence or message of a parent that belongs to an instance.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct InstanceEvent {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    /// Identifies what happened. The same for every delivery.
    pub cause: String,
    /// The timestamp in the message. The same for every delivery.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Wall>,
    /// The sequence of its message in `AGGREGATE_EVENTS`, if it is an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream_seq: Option<u64>,
    /// When the broker stored its message, if that is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_at: Option<Wall>,
    /// The sequence of its message in `WORKFLOW_EVENTS`, if it is a signal whose instance nobody has looked up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unchecked_seq: Option<u64>,
    /// Selects the program.
    pub trigger: Trigger,
    /// Whether it may start an instance.
    pub starts: bool,
    /// Set if a parent that is being rebuilt has sent it: the lost runner may have sent it too, but not before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_sent_after: Option<Wall>,
    /// That parent may decide otherwise than before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_read: bool,
    /// A held parent has sent it, so the child is held too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// The version of the application under which it was stored, if a lost runner may have read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app_version: Option<u32>,
    /// The hash of the definition with which it starts an instance, also after a deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pin: Option<String>,
    /// The sources of its payload, if a parent has sent it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<Box<Sources>>,
    /// The aggregate whose erasure has started the parent that has sent it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent_erasure: Option<Box<Source>>,
    /// Its payload has had no upcast. Only events that earlier releases have stored lack this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_as_stored: bool,
    /// The input of the program.
    pub event: Value,
    pub context: Context,
}

/// The end of a work item.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct WorkEnded {
    pub tenant: TenantId,
    /// The instance and the name of the work item.
    pub saga: SagaRef,
    /// The id of the work item.
    pub work_id: CommandId,
    pub outcome: WorkOutcome,
    /// The work item failed, but it may have been carried out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub in_doubt: bool,
    /// Its effect has kept an earlier definition, so the payload is not checked with the current schema.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub earlier_definition: bool,
    /// The body of the response is [lost](lost_body).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub body_lost: bool,
    /// It ends a read, or a rebuilt child that has read a value again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_read: bool,
    /// The data in the reply.
    pub payload: Value,
    /// The sources of that data, if it is the result of a child or of a read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<Box<Sources>>,
    /// The timestamp in the message that has the outcome, RFC 3339. The response to a command has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<String>,
    /// When the result of an effect was stored, by the broker or in the ledger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored_at: Option<Wall>,
    /// What an operator decided about this message, if it was a dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_operator: Option<ByOperator>,
}

/// A timer of an instance fired.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TimerFired {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    /// The name of the timer.
    pub timer: Name,
    /// The id of the timer. Several timers can have the same name.
    pub id: CommandId,
    /// When it was due, RFC 3339.
    pub due_at: String,
    /// An operator discarded this message: the instance stops waiting for the timer, and does not react.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dropped: bool,
}

/// The next compensation step, as a message for its instance.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct CompensationStep {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    /// The position of the work item that is compensated.
    pub nth: u64,
    /// The name of the work item, if its compensation program failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub work: Option<Name>,
    /// What an operator decided about this step, if it was a dead letter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_operator: Option<ByOperator>,
}

/// A work item with `for_rows` can read its next page.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NextRows {
    pub work: WorkRef,
    /// The row whose command could not be computed.
    pub failed_row: Option<EntityId>,
    /// Why an operator has discarded this message. That skips the failed row, or else all remaining rows.
    pub dropped: Option<String>,
}

impl NextRows {
    pub(crate) fn new(work: &WorkRef, failed_row: Option<EntityId>) -> Self {
        Self { work: work.clone(), failed_row, dropped: None }
    }
}

impl Incoming {
    /// The stored form.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        cloudlysis_machine::json::encode(self)
    }

    /// The instance that receives the message.
    #[must_use]
    pub fn subject(&self) -> InstanceKey<'_> {
        match self {
            Self::Happened(happened) => happened.subject(),
            Self::WorkEnded(ended) => (&ended.tenant, &ended.saga.saga, &ended.saga.correlation),
            Self::TimerFired(fired) => (&fired.tenant, &fired.saga, &fired.correlation),
            Self::NextRows(next) => (&next.work.tenant, &next.work.saga.saga, &next.work.saga.correlation),
            Self::Undoing(undoing) => (&undoing.tenant, &undoing.saga, &undoing.correlation),
        }
    }

    /// The key of the row of that instance.
    pub(crate) fn instance_key(&self) -> Vec<u8> {
        let (tenant, saga, correlation) = self.subject();
        keys::saga(tenant, saga, correlation)
    }

    /// Its content, if it is an event, a signal, an occurrence or the message of a parent.
    #[must_use]
    pub fn happened(&self) -> Option<&InstanceEvent> {
        match self {
            Self::Happened(happened) => Some(happened),
            Self::WorkEnded(_) | Self::TimerFired(_) | Self::Undoing(_) | Self::NextRows(_) => None,
        }
    }

    /// The sequence of its message in `AGGREGATE_EVENTS`, if it is an event.
    pub(crate) fn event_seq(&self) -> Option<u64> {
        self.happened()?.stream_seq
    }

    /// See [`InstanceEvent::erasure`].
    pub(crate) fn erasure(&self) -> Option<Source> {
        self.happened()?.erasure()
    }

    /// The sources that came with it from a parent, a child or a read.
    pub(crate) fn passed_sources(&self) -> Option<&Sources> {
        match self {
            Self::Happened(happened) => happened.sources.as_deref(),
            Self::WorkEnded(ended) => ended.sources.as_deref(),
            Self::TimerFired(_) | Self::Undoing(_) | Self::NextRows(_) => None,
        }
    }

    /// Adds the aggregates whose data it may have. That of a command was recorded with the request.
    pub(crate) fn add_sources_to(&self, sources: &mut Sources) {
        match self {
            Self::Happened(happened) => happened.add_sources_to(sources),
            Self::WorkEnded(ended) => ended.sources.iter().for_each(|passed| sources.add_all(passed)),
            Self::TimerFired(_) | Self::Undoing(_) | Self::NextRows(_) => {}
        }
    }

    /// Reads back what [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    /// When the row is not such a message.
    pub fn decode(row: &[u8]) -> Result<Self, serde_json::Error> {
        legacy::decode_message(row)
    }
}

/// The aggregate of a message, if it is an event.
pub(crate) fn aggregate_of(trigger: &Trigger, event: &Value) -> Option<Source> {
    let Trigger::Event { aggregate, .. } = trigger else { return None };
    Some((aggregate.clone(), EntityId::parse(event["aggregate_id"].as_str()?).ok()?))
}

/// The aggregate whose data is in an event. The event `erased` has none.
pub(crate) fn source_of(trigger: &Trigger, event: &Value) -> Option<Source> {
    let has_data = !is_erasure(event["name"].as_str()?, &event["payload"]);
    aggregate_of(trigger, event).filter(|_| has_data)
}

impl InstanceEvent {
    pub(crate) const fn subject(&self) -> InstanceKey<'_> {
        (&self.tenant, &self.saga, &self.correlation)
    }

    /// The timestamp that its program reads.
    pub(crate) fn timestamp(&self) -> Option<Wall> {
        Wall::of_rfc3339(self.event["timestamp"].as_str()?)
    }

    pub(crate) fn source(&self) -> Option<Source> {
        source_of(&self.trigger, &self.event)
    }

    /// The erased aggregate, if this starts a [removal](super::removals).
    pub(crate) fn erasure(&self) -> Option<Source> {
        if !self.starts {
            return None;
        }
        if is_erasure(self.event["name"].as_str()?, &self.event["payload"]) {
            return aggregate_of(&self.trigger, &self.event);
        }
        self.parent_erasure.as_deref().cloned()
    }

    pub(crate) fn add_sources_to(&self, sources: &mut Sources) {
        self.source().into_iter().for_each(|source| sources.add(source));
        self.sources.iter().for_each(|passed| sources.add_all(passed));
    }

    /// Whether it can begin a run. For an event, that is decided when it is routed: another saga may have started with it
    /// instead, so no later deployment may make it a start.
    pub(crate) const fn may_begin_run(&self) -> bool {
        self.starts || self.pin.is_some() || !self.is_as_stored
    }

    /// The cause of its dead letter, if no definition can start an instance with it.
    pub(crate) fn without_definition(&self) -> Cause {
        let Self { saga, trigger, pin, .. } = self;
        let detail = if pin.is_some() {
            format!(
                "`{trigger}` is for a definition of saga `{saga}` that is gone: `--migrate` replays it with the current one"
            )
        } else {
            format!("the application has no saga `{saga}` that starts on `{trigger}`")
        };
        Cause { kind: "unknown_saga".into(), detail }
    }

    /// A message that starts no instance, and has no time.
    pub(crate) fn new(
        (tenant, saga, correlation): InstanceKey<'_>,
        cause: String,
        trigger: Trigger,
        event: Value,
        context: Context,
    ) -> Self {
        Self {
            tenant: tenant.clone(),
            saga: saga.clone(),
            correlation: correlation.clone(),
            cause,
            at: None,
            stream_seq: None,
            stored_at: None,
            unchecked_seq: None,
            is_as_stored: false,
            is_held: false,
            app_version: None,
            pin: None,
            trigger,
            starts: false,
            first_sent_after: None,
            follows_read: false,
            sources: None,
            parent_erasure: None,
            event,
            context,
        }
    }
}

impl CompensationStep {
    pub(crate) fn new((tenant, saga, id): InstanceKey<'_>, nth: u64, work: Option<Name>) -> Self {
        Self {
            tenant: tenant.clone(),
            saga: saga.clone(),
            correlation: id.clone(),
            nth,
            work,
            by_operator: None,
        }
    }
}

impl WorkEnded {
    /// An outcome that is certain, and has no time.
    pub(crate) fn new(
        WorkRef { tenant, saga, work_id }: WorkRef,
        outcome: WorkOutcome,
        payload: Value,
    ) -> Self {
        Self {
            tenant,
            saga,
            work_id,
            outcome,
            in_doubt: false,
            earlier_definition: false,
            body_lost: false,
            follows_read: false,
            payload,
            sources: None,
            timestamp: None,
            stored_at: None,
            by_operator: None,
        }
    }

    /// The outcome for which a history has this event.
    pub(crate) fn recorded(work: WorkRef, outcome: WorkOutcome, event: &Value) -> Self {
        Self {
            in_doubt: event["in_doubt"] == true,
            earlier_definition: event["earlier_definition"] == true,
            body_lost: event[lost_body::FIELD] == true,
            ..Self::new(work, outcome, event["payload"].clone())
        }
    }

    /// Whether this is the result of a call, and not the outcome of a command.
    pub(crate) const fn is_result(&self) -> bool {
        match self.outcome {
            WorkOutcome::Succeeded | WorkOutcome::Failed => true,
            WorkOutcome::Accepted | WorkOutcome::Refused | WorkOutcome::Finished => false,
        }
    }

    /// Whether a step of a removal has left its work undone. An aggregate that never existed, or is erased, has nothing to remove.
    pub(crate) fn fails_removal(&self) -> bool {
        let is_absent = [NOT_FOUND, AGGREGATE_ERASED].iter().any(|code| self.payload["code"] == *code);
        !(self.outcome.is_done() || (self.outcome == WorkOutcome::Refused && is_absent))
    }

    /// The input of the program.
    pub(crate) fn event(&self, at: Wall) -> Value {
        let work = &self.saga.work;
        let further =
            [("command_id", json!(self.work_id)), ("in_doubt", json!(self.in_doubt)), ("work", json!(work))];
        let timestamp = at.rfc3339();
        let mut event = event(
            &self.tenant,
            work.as_str(),
            self.outcome.as_str(),
            Some(&timestamp),
            &self.payload,
            further,
        );
        if self.earlier_definition {
            event["earlier_definition"] = true.into();
        }
        if self.body_lost && lost_body::is_missing_in(&self.payload) {
            lost_body::mark(&mut event);
        }
        event
    }

    /// Whether an operator discarded this message.
    pub(crate) const fn is_dropped(&self) -> bool {
        matches!(self.by_operator, Some(ByOperator::Dropped { .. }))
    }

    pub(crate) fn trigger(&self) -> Trigger {
        Trigger::Work { work: self.saga.work.clone(), outcome: self.outcome }
    }

    /// The sequence of the command's events in `AGGREGATE_EVENTS`, if this is an accepted command.
    pub(crate) fn caused_event(&self) -> Option<u64> {
        match self.outcome {
            WorkOutcome::Accepted => self.payload["seq"].as_u64(),
            WorkOutcome::Refused | WorkOutcome::Succeeded | WorkOutcome::Failed | WorkOutcome::Finished => {
                None
            }
        }
    }
}

/// The event `SOURCE.NAME`, such as `payment.succeeded` or `signal.waive`. `further` has the fields that only this kind of
/// event has.
pub(crate) fn event<const N: usize>(
    tenant: &TenantId,
    source: &str,
    name: &str,
    timestamp: Option<&str>,
    payload: &Value,
    further: [(&str, Value); N],
) -> Value {
    let common = [
        ("name", json!(name)),
        ("payload", payload.clone()),
        ("tenant_id", json!(tenant)),
        ("timestamp", json!(timestamp)),
        ("type", [source, name].join(".").into()),
    ];

    // `collect` would first copy and sort them.
    let mut fields = Map::new();
    fields.extend(further.into_iter().chain(common).map(|(name, value)| (name.to_owned(), value)));
    Value::Object(fields)
}

/// The input of the program for a timer.
pub(crate) fn timer_event(tenant: &TenantId, timer: &Name, due_at: &str) -> Value {
    let further = [("timer", json!(timer)), ("due_at", json!(due_at))];
    event(tenant, timer.as_str(), "fired", Some(due_at), &Value::Null, further)
}

/// The input of the program for a signal.
pub(crate) fn signal_event(
    tenant: &TenantId,
    signal: &Name,
    payload: &Value,
    timestamp: Option<&str>,
) -> Value {
    event(tenant, "signal", signal.as_str(), timestamp, payload, [("signal", json!(signal))])
}

/// The payload of `WORK.accepted`.
pub(crate) fn accepted_payload(CommandAccepted { seq, version, reply }: CommandAccepted) -> Value {
    let mut payload = json!({ "seq": seq, "version": version });
    if let Some(reply) = reply {
        payload["reply"] = reply;
    }
    payload
}
