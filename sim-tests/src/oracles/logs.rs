//! The reference logs: every message that the broker stores, with the resulting states of the aggregates.

use super::Violation;
use super::upcast::converted;
use crate::app::Editions;
use cloudlysis_core::aggregate::{AggregateKey, keys};
use cloudlysis_core::manifest::CLAIMS;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas, contract};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::headers::TENANT_ID;
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::{Route, tenant_of};
use cloudlysis_core::{Halt, Invariant, Wall};
use cloudlysis_io_sim::server::SimulatedServer;
use cloudlysis_nats_core::jetstream::StoredMessage;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A message that was published by an operator, not by a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Injected {
    /// A copy of a stored message.
    Again,
    /// An unreadable message.
    Poison,
}

impl Injected {
    /// A header that marks the message for the oracles. Nodes ignore it.
    pub const fn header(self) -> &'static str {
        match self {
            Self::Again => "sim-again",
            Self::Poison => "sim-poison",
        }
    }

    fn of(message: &StoredMessage) -> Option<Self> {
        [Self::Again, Self::Poison].into_iter().find(|what| message.headers.get(what.header()).is_some())
    }
}

/// The state of an aggregate after one message.
#[derive(Clone, PartialEq, Debug)]
pub struct Point {
    /// The sequence of the message.
    pub seq: u64,
    /// The number of events so far.
    pub version: u64,
    pub state: Value,
}

/// The complete timeline of an aggregate.
#[derive(Clone, PartialEq, Debug)]
pub struct Timeline {
    pub key: AggregateKey,
    /// The initial state, and the state after every message.
    pub points: Vec<Point>,
    /// For each accepted command: the sequence of its events, and the version after them.
    pub commands: BTreeMap<CommandId, (u64, u64)>,
    /// The sequences of recorded refusals.
    pub refused: BTreeMap<CommandId, u64>,
    /// Each event that changes the state, with the input of its program.
    pub events: Vec<(Name, Value)>,
    /// The sequence of the first unreadable message.
    pub poisoned_at: Option<u64>,
    pub is_erased: bool,
}

/// The logs as the broker stored them.
#[derive(Clone, Debug)]
pub struct Logs {
    pub(super) editions: Editions,
    /// The tenants that have left the runner.
    pub(crate) departed: BTreeSet<TenantId>,
    timelines: BTreeMap<String, Timeline>,
    /// By row key of an aggregate: its subject.
    aggregate_rows: BTreeMap<Vec<u8>, String>,
    /// By row key of a command: the sequence of its events, and the version after them.
    command_rows: BTreeMap<Vec<u8>, (u64, u64)>,
    /// The messages of the workflow streams by subject, without those of operators.
    workflow: BTreeMap<(PlatformStream, String), u64>,
    injected: BTreeMap<(PlatformStream, u64), (Injected, String)>,
    last: BTreeMap<PlatformStream, u64>,
    /// The last sequence of each subject.
    last_of_subject: BTreeMap<(PlatformStream, String), u64>,
    /// By sequence in the event stream: the subject of the message.
    event_subjects: BTreeMap<u64, String>,
    /// When each message of the event stream was stored, by sequence.
    event_times: BTreeMap<u64, Wall>,
    /// When each signal and each result was stored, by its id; `None` if it was published again.
    workflow_times: BTreeMap<String, Option<Wall>>,
}

fn broken(invariant: Invariant, detail: String) -> Violation {
    Violation::new(invariant, detail)
}

impl Logs {
    pub(super) fn new(editions: &Editions) -> Self {
        Self {
            editions: editions.clone(),
            departed: BTreeSet::new(),
            timelines: BTreeMap::new(),
            aggregate_rows: BTreeMap::new(),
            command_rows: BTreeMap::new(),
            workflow: BTreeMap::new(),
            injected: BTreeMap::new(),
            last: BTreeMap::new(),
            last_of_subject: BTreeMap::new(),
            event_subjects: BTreeMap::new(),
            event_times: BTreeMap::new(),
            workflow_times: BTreeMap::new(),
        }
    }

    /// Reads and checks the messages that the broker has stored since the last call.
    pub(super) fn on_published(&mut self, broker: &SimulatedServer) -> Result<(), Violation> {
        for stream in PlatformStream::ALL {
            let from = self.last_seq(stream, None) + 1;
            let messages =
                broker.log(stream.name(), from).map_err(|halt: Halt| Violation::of_broker(&halt, 0))?;
            for message in messages {
                self.last.insert(stream, message.seq);
                self.on_stored(stream, &message)?;
            }
        }
        Ok(())
    }

    fn on_stored(&mut self, stream: PlatformStream, message: &StoredMessage) -> Result<(), Violation> {
        let subject = message.subject.to_string();
        self.last_of_subject.insert((stream, subject.clone()), message.seq);
        match Route::parse(&subject) {
            Some(Route::Aggregate { .. }) => {
                self.event_subjects.insert(message.seq, subject.clone());
                self.event_times.insert(message.seq, message.stored_at);
            }
            Some(Route::EffectResult { command: id, .. } | Route::WorkflowEvent { id, .. }) => {
                // A history does not say which of two copies it has.
                let time = self.workflow_times.entry(id.to_string());
                time.and_modify(|time| *time = None).or_insert(Some(message.stored_at));
            }
            Some(Route::Effect { .. }) | None => {}
        }

        // The messages of operators are recorded, but not checked. A copy changes no state.
        if let Some(what) = Injected::of(message) {
            self.injected.insert((stream, message.seq), (what, subject.clone()));
            if let Some(timeline) = self.timelines.get_mut(&subject) {
                match what {
                    Injected::Poison => timeline.poisoned_at = timeline.poisoned_at.or(Some(message.seq)),
                    Injected::Again => {
                        let point = Point { seq: message.seq, ..last_point(timeline).clone() };
                        timeline.points.push(point);
                    }
                }
            }
            return Ok(());
        }

        let header_tenant = message.headers.text(TENANT_ID).unwrap_or_default();
        let subject_tenant = Route::parse(&subject).map(|route| route.tenant().token()).unwrap_or_default();
        if header_tenant != subject_tenant {
            let detail = format!("{subject}: header says {header_tenant:?}, subject {subject_tenant:?}");
            return Err(broken(invariants::TEN_1, detail));
        }

        match stream {
            PlatformStream::AggregateEvents => {
                self.on_events(message, &subject)?;
                self.check_unique_values(&subject)
            }
            PlatformStream::WorkflowCommands | PlatformStream::WorkflowEvents => {
                let Some(earlier) = self.workflow.insert((stream, subject.clone()), message.seq) else {
                    return Ok(());
                };
                let detail = format!("{subject} was stored at {earlier} and again at {}", message.seq);
                Err(broken(invariants::ONCE_1, detail))
            }
        }
    }

    /// Adds a message to the timeline of its aggregate. If it has a version, that must be the next one (INV-AGG-1).
    fn on_events(&mut self, message: &StoredMessage, subject: &str) -> Result<(), Violation> {
        let decoded =
            EventMessage::decode(subject, &message.headers.to_headers(), &message.payload, "oracle")
                .map_err(|error| broken(invariants::WIR_2, format!("stored at {}: {error}", message.seq)))?;
        let definition = self.editions.aggregate(&decoded.aggregate).ok_or_else(|| {
            broken(invariants::AGG_1, format!("{subject}: no aggregate {}", decoded.aggregate))
        })?;
        let timeline = self.timelines.entry(subject.to_owned()).or_insert_with(|| Timeline {
            key: AggregateKey {
                tenant: decoded.tenant.clone(),
                kind: decoded.aggregate.clone(),
                id: decoded.id.clone(),
            },
            points: vec![Point { seq: 0, version: 0, state: definition.initial_state.clone() }],
            commands: BTreeMap::new(),
            refused: BTreeMap::new(),
            events: Vec::new(),
            poisoned_at: None,
            is_erased: false,
        });

        let has_version = decoded.version > 0;
        if timeline.is_erased && !has_version {
            return Ok(());
        }

        let mut point = last_point(timeline).clone();
        // A claim continues with the version of the last one that no erasure has deleted.
        if decoded.aggregate.as_str() == CLAIMS {
            point.version = decoded.version.saturating_sub(1).min(point.version);
        }
        if has_version && decoded.version != point.version + 1 {
            let detail = format!(
                "{subject}: version {} was stored at {} after version {}",
                decoded.version, message.seq, point.version
            );
            return Err(broken(invariants::AGG_1, detail));
        }

        if timeline.is_erased {
            return Err(broken(
                invariants::ERS_3,
                format!("{subject} is erased, and gets an event at {}", message.seq),
            ));
        }

        for event in &decoded.events {
            point.version += u64::from(has_version);
            if event.is_erasure() {
                timeline.is_erased = true;
                point.state = Value::Null;
                continue;
            }

            // A recorded refusal takes a version, but changes no state.
            if decoded.refusal().is_some() {
                continue;
            }
            let input = json!({ "type": event.kind, "payload": converted(event), "version": point.version });
            let mut definitions =
                self.editions.all().filter_map(|app| app.aggregates.get(&decoded.aggregate));
            let earlier = || definitions.find_map(|earlier| earlier.events.get(&event.kind));
            let program = definition.events.get(&event.kind).or_else(earlier).ok_or_else(|| {
                broken(invariants::AGG_1, format!("{subject}: event {} is not declared", event.kind))
            })?;
            point.state = contract::evolve(program, &point.state, &input, &mut Gas::new(GAS_MAX_DEFAULT))
                .map_err(|error| broken(invariants::AGG_1, format!("{subject}: {error}")))?;
            timeline.events.push((event.kind.clone(), input));
        }

        point.seq = message.seq;
        timeline.points.push(point);
        let key = &timeline.key;
        self.aggregate_rows.insert(keys::aggregate(&key.tenant, &key.kind, &key.id), subject.to_owned());
        self.record_outcome(subject, &decoded, message.seq)
    }

    /// Records how the command of a message has ended. It must have no outcome yet (INV-AGG-2).
    fn record_outcome(&mut self, subject: &str, message: &EventMessage, seq: u64) -> Result<(), Violation> {
        let Some((timeline, id)) = self.timelines.get_mut(subject).zip(message.command_id.as_ref()) else {
            return Ok(());
        };
        let stored_at = (seq, message.last_version());
        let rows = imported_rows(id);
        for row in &rows {
            if let Some((earlier, _)) = timeline.commands.insert(row.clone(), stored_at) {
                let detail = format!("{subject}: row {row} is carried out at {earlier} and at {seq}");
                return Err(broken(invariants::AGG_15, detail));
            }
            self.command_rows
                .insert(keys::command(&message.tenant, &message.aggregate, &message.id, row), stored_at);
        }
        if !rows.is_empty() {
            return Ok(());
        }

        let own_id = id_of_caller(id, message.caller.as_deref());
        let accepted_at = timeline.commands.get(&own_id).map(|(seq, _)| *seq);
        if let Some(earlier) = accepted_at.or_else(|| timeline.refused.get(&own_id).copied()) {
            return Err(broken(
                invariants::AGG_2,
                format!("{subject}: command {id} has outcomes at {earlier} and at {seq}"),
            ));
        }

        if message.refusal().is_some() {
            timeline.refused.insert(own_id, seq);
            return Ok(());
        }

        // The first caller has its row under the id itself.
        for id in [id, &own_id] {
            let key = keys::command(&message.tenant, &message.aggregate, &message.id, id);
            self.command_rows.entry(key).or_insert(stored_at);
        }
        timeline.commands.insert(own_id, stored_at);
        Ok(())
    }

    /// Checks INV-AGG-13: no other aggregate has a unique value that this one has now.
    fn check_unique_values(&self, subject: &str) -> Result<(), Violation> {
        let Some(timeline) = self.timeline(subject) else { return Ok(()) };
        let Some(definition) = self.editions.aggregate(&timeline.key.kind) else { return Ok(()) };
        let values =
            definition.unique_values(&last_point(timeline).state, GAS_MAX_DEFAULT).unwrap_or_default();

        for value in values {
            let has_value = |other: &&Timeline| {
                definition.has_unique_value(&last_point(other).state, &value, GAS_MAX_DEFAULT)
            };
            if let Some(other) = self.siblings_of(&timeline.key).find(has_value) {
                let detail = format!("{subject} gets the `{}` of {}", value.name, other.key.id);
                return Err(broken(invariants::AGG_13, detail));
            }
        }
        Ok(())
    }

    /// The other aggregates of the same type and tenant.
    pub(super) fn siblings_of<'l>(&'l self, key: &'l AggregateKey) -> impl Iterator<Item = &'l Timeline> {
        self.timelines().filter(|other| {
            other.key.tenant == key.tenant && other.key.kind == key.kind && other.key.id != key.id
        })
    }

    /// The aggregate of the message with this sequence.
    pub(super) fn aggregate_at(&self, seq: u64) -> Option<AggregateKey> {
        Some(self.timeline(self.event_subjects.get(&seq)?)?.key.clone())
    }

    /// When the message of the event stream with this sequence was stored.
    pub(super) fn time_of_sequence(&self, seq: u64) -> Option<Wall> {
        self.event_times.get(&seq).copied()
    }

    /// The sequence of the first message with this event.
    pub(super) fn sequence_of(&self, event: &EventMessage) -> Option<u64> {
        let timeline = self.timeline(event.route().subject().as_str())?;
        timeline.points.iter().find(|point| point.version >= event.version).map(|point| point.seq)
    }

    /// When the signal or the result with this id was stored.
    pub(super) fn time_of_workflow_event(&self, id: &str) -> Option<Wall> {
        *self.workflow_times.get(id)?
    }

    /// The timeline of an aggregate by subject.
    pub fn timeline(&self, subject: &str) -> Option<&Timeline> {
        self.timelines.get(subject)
    }

    pub fn is_erased(&self, subject: &str) -> bool {
        self.timeline(subject).is_some_and(|timeline| timeline.is_erased)
    }

    pub fn timelines(&self) -> impl Iterator<Item = &Timeline> {
        self.timelines.values()
    }

    /// The timeline of an aggregate by row key.
    pub fn timeline_of_row(&self, key: &[u8]) -> Option<&Timeline> {
        self.timelines.get(self.aggregate_rows.get(key)?)
    }

    /// The sequence of a command's events and the version after them, by row key.
    pub fn command_of_row(&self, key: &[u8]) -> Option<(u64, u64)> {
        self.command_rows.get(key).copied()
    }

    /// Whether a workflow stream has a message on this subject.
    pub fn has_message(&self, stream: PlatformStream, subject: &str) -> bool {
        self.workflow.contains_key(&(stream, subject.to_owned()))
    }

    /// The subjects of all stored effect commands.
    pub fn effect_commands(&self) -> impl Iterator<Item = &str> {
        self.workflow
            .keys()
            .filter(|(stream, _)| *stream == PlatformStream::WorkflowCommands)
            .map(|(_, subject)| subject.as_str())
    }

    /// The message of an operator at a sequence, with its subject.
    pub fn injected(&self, stream: PlatformStream, seq: u64) -> Option<&(Injected, String)> {
        self.injected.get(&(stream, seq))
    }

    /// Whether an operator published an unreadable message on a subject.
    pub fn is_poisoned(&self, subject: &str) -> bool {
        self.injected.values().any(|(what, other)| *what == Injected::Poison && other == subject)
    }

    /// The last sequence of a stream, or of the events of one aggregate type.
    pub fn last_seq(&self, stream: PlatformStream, kind: Option<&str>) -> u64 {
        match kind {
            None => self.last.get(&stream).copied().unwrap_or(0),
            Some(_) => self.last_seq_for(&Tenants::All, stream, kind),
        }
    }

    /// The sequence of the last event up to `seq` that is of one of these aggregate types, or 0.
    pub fn last_event_up_to(&self, seq: u64, kinds: &[&Name]) -> u64 {
        let is_wanted = |subject: &str| matches!(Route::parse(subject), Some(Route::Aggregate { kind, .. }) if kinds.contains(&&kind));
        self.event_subjects
            .range(..=seq)
            .rev()
            .find(|(_, subject)| is_wanted(subject))
            .map_or(0, |(seq, _)| *seq)
    }

    /// As [`Self::last_seq`], for a consumer of these tenants.
    pub fn last_seq_for(&self, tenants: &Tenants, stream: PlatformStream, kind: Option<&str>) -> u64 {
        let is_delivered = |subject: &str| {
            let is_of_kind = |wanted| matches!(Route::parse(subject), Some(Route::Aggregate { kind, .. }) if kind.as_str() == wanted);
            // Only a list of tenants becomes a filter of the consumer.
            let is_filtered = matches!(tenants, Tenants::Of(_))
                && !tenant_of(subject).is_some_and(|tenant| tenants.has(&tenant));
            kind.is_none_or(is_of_kind) && !is_filtered
        };
        let subjects = self
            .last_of_subject
            .iter()
            .filter(|((other, subject), _)| *other == stream && is_delivered(subject));
        subjects.map(|(_, seq)| *seq).max().unwrap_or(0)
    }
}

/// What identifies a command in a timeline. Two clients may choose the same id.
pub(super) fn id_of_caller(id: &CommandId, caller: Option<&str>) -> CommandId {
    caller
        .filter(|caller| caller.starts_with("key:"))
        .map_or_else(|| id.clone(), |client| id.for_caller(client))
}

/// The rows of an import that a command id names.
pub(super) fn imported_rows(id: &CommandId) -> Vec<CommandId> {
    let rows = match Vec::from_iter(id.as_str().split('-'))[..] {
        ["import", _, _] => vec![id.to_string()],
        ["import", hash, count, _, alias] => {
            vec![format!("import-{hash}-{count}"), format!("import-{alias}")]
        }
        _ => Vec::new(),
    };
    rows.iter().map(|row| CommandId::parse(row).expect("an id")).collect()
}

fn last_point(timeline: &Timeline) -> &Point {
    timeline.points.last().expect("a timeline begins with a point")
}

pub fn subject_of(key: &AggregateKey) -> String {
    let AggregateKey { tenant, kind, id } = key.clone();
    Route::Aggregate { tenant, kind, id }.subject().to_string()
}
