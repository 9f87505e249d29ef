//! Checks that instances see their timers and their stored messages in the order of their times (INV-TIME-1, INV-TIME-2).
//!
//! The time of a message is its timestamp on the broker. [`Timeline`] checks the history of each instance. But a timer can
//! finish its instance, and then no history shows the message that it has overtaken. So when a timer fires, the runner must
//! also have read all earlier messages, and the instance must have got all earlier outcomes.
//!
//! The exceptions for dead letters and pauses are not needed: a dead letter ends a world, and nobody pauses an instance.
//!
//! Limits: the check of an instance ends when its history is full. Occurrences of schedules are not checked.

use super::observe::Key;
use super::timeline::Timeline;
use super::{CheckResult, WorkKey, World};
use crate::simulation::story::Violation;
use cloudlysis_core::Wall;
use cloudlysis_core::manifest::Trigger;
use cloudlysis_core::runner::Source;
use cloudlysis_core::saga::history::{Entry, Received};
use cloudlysis_core::saga::{Instance, WorkState, keys};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::id::{CommandId, EntityId, TenantId};
use cloudlysis_core::wire::subject::Route;
use cloudlysis_nats_core::jetstream::StoredMessage;
use std::collections::BTreeMap;

/// When messages were stored, and what each instance has seen.
#[derive(Clone, Debug, Default)]
pub(super) struct Order {
    /// The last sequence of each stream.
    last_seqs: BTreeMap<Source, u64>,
    /// The messages that the runner reads for its sagas, by stream and sequence.
    for_sagas: BTreeMap<(Source, u64), Wall>,
    /// By aggregate and version.
    events: BTreeMap<(Key, u64), Wall>,
    /// The first message with the outcome of each command or effect.
    outcomes: BTreeMap<WorkKey, Wall>,
    timelines: BTreeMap<Key, Timeline>,
}

impl Order {
    /// When the message of an entry was stored. `None` if it is no stored message.
    fn stored_at(&self, tenant: &TenantId, entry: &Entry<'_>) -> Option<Wall> {
        let Received::Message { trigger, event } = &entry.received else { return None };
        match &**trigger {
            Trigger::Event { aggregate, .. } if event["version"] != 0 => {
                let id = EntityId::parse(event["aggregate_id"].as_str()?).ok()?;
                let key = (tenant.clone(), aggregate.clone(), id);
                self.events.get(&(key, event["version"].as_u64()?)).copied()
            }
            // A simulated client publishes these, and they are stored at once.
            Trigger::Event { .. } | Trigger::Signal { .. } => Wall::of_rfc3339(event["timestamp"].as_str()?),
            Trigger::Work { .. } => {
                let id = CommandId::parse(event["command_id"].as_str()?).ok()?;
                self.outcomes.get(&(tenant.clone(), id)).copied()
            }
            Trigger::Timer { .. } | Trigger::Schedule { .. } | Trigger::Parent { .. } => None,
        }
    }
}

impl World<'_> {
    /// Notes the times of the new messages in both streams for sagas.
    pub(super) fn note_stored_times(&mut self) -> CheckResult {
        if !self.simulation.has_saga_with_timers() {
            return Ok(());
        }

        for stored in self.new_messages(Source::Events)? {
            self.note_events(&stored);
        }
        for stored in self.new_messages(Source::Results)? {
            self.order.for_sagas.insert((Source::Results, stored.seq), stored.stored_at);
            if let Some(Route::EffectResult { tenant, command, .. }) = Route::parse(&stored.subject) {
                self.order.outcomes.entry((tenant, command)).or_insert(stored.stored_at);
            }
        }
        Ok(())
    }

    /// The messages that a stream has stored since the last call.
    fn new_messages(&mut self, source: Source) -> CheckResult<Vec<StoredMessage>> {
        let last_seq = self.order.last_seqs.entry(source).or_default();
        let messages = self.cluster.broker.log(source.stream().name(), *last_seq + 1)?;
        if let Some(last) = messages.last() {
            *last_seq = last.seq;
        }
        Ok(messages)
    }

    fn note_events(&mut self, stored: &StoredMessage) {
        // `on_published` reports an event that cannot be read.
        let Ok(message) = EventMessage::decode_without_context(&stored.subject, &stored.payload) else {
            return;
        };
        let EventMessage { tenant, aggregate, id, command_id, .. } = &message;

        if self.simulation.app.sagas.values().any(|def| def.aggregates().contains(aggregate)) {
            self.order.for_sagas.insert((Source::Events, stored.seq), stored.stored_at);
        }
        for version in message.version..=message.last_version() {
            let key = (tenant.clone(), aggregate.clone(), id.clone());
            self.order.events.insert((key, version), stored.stored_at);
        }
        if let Some(command_id) = command_id {
            self.order.outcomes.entry((tenant.clone(), command_id.clone())).or_insert(stored.stored_at);
        }
    }

    /// Checks a new entry of a history. The rows of the instances of its commit must have been observed.
    pub(super) fn check_order(&mut self, entry_key: &[u8], row: &[u8]) -> CheckResult {
        if !self.simulation.has_saga_with_timers() || self.has_lost_messages() {
            return Ok(());
        }
        let instance_key = &keys::instance_of(entry_key)[..];
        let Some(key) = keys::parse_saga(instance_key) else { return Ok(()) };
        let Some(instance) = self.observed.instances.get(&key) else { return Ok(()) };
        let (tenant, saga, id) = &key;
        let entry = Entry::decode(row)?;

        let stored_at = self.order.stored_at(tenant, &entry);
        let timeline = self.order.timelines.entry(key.clone()).or_default();
        if keys::position_in_history(entry_key) == 0 {
            *timeline = Timeline::new(instance.earlier_runs() > 0);
        }

        let name = format!("{saga}/{id}");
        let due = timeline.due_of(&entry);
        timeline.follow(&name, &entry, stored_at)?;

        let Some(due) = due else { return Ok(()) };
        let missing = self.unread_before(due).or_else(|| self.outcome_before(due, tenant, instance));
        let Some(missing) = missing else { return Ok(()) };
        let detail = format!(
            "{name} gets {}, which was due at {}. The earlier {missing} is not applied yet.",
            entry.received,
            due.rfc3339()
        );
        Err(Violation::of_platform(Timeline::TIMER_OVERTAKES, detail))
    }

    /// Describes a message for sagas that was stored before this time, and that the runner has not applied.
    fn unread_before(&self, time: Wall) -> Option<String> {
        self.cluster.runner.machine().consumers().find_map(|(source, consumer)| {
            let unread = (*source, consumer.checkpoint().seq + 1)..=(*source, u64::MAX);
            let ((_, seq), stored_at) = self.order.for_sagas.range(unread).next()?;
            (*stored_at < time).then(|| format!("message {seq} of {}", source.stream()))
        })
    }

    /// Describes an outcome that was stored before this time, and for which the instance still waits.
    fn outcome_before(&self, time: Wall, tenant: &TenantId, instance: &Instance) -> Option<String> {
        instance.works.iter().filter(|work| work.state == WorkState::InFlight).find_map(|work| {
            let stored_at = self.order.outcomes.get(&(tenant.clone(), work.id.clone()))?;
            (*stored_at < time).then(|| format!("outcome of `{}`", work.name))
        })
    }
}
