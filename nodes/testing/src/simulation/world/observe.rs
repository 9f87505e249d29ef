//! Follows what the broker and the nodes store: it becomes the data of the rules, and lines of the story.
//!
//! The state of aggregates is computed from the stream, because the store of their node can be behind after a crash.

use super::{Checked, WorkKey, World};
use crate::flow;
use crate::simulation::format::Collection;
use crate::simulation::story::{InstanceStory, Violation, payload_text};
use crate::sources::Location;
use cloudlysis_core::aggregate::Record;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::projection::ViewRow;
use cloudlysis_core::saga::history::{self, Entry, SagaHistory};
use cloudlysis_core::saga::{Instance, Status, Work};
use cloudlysis_core::schedule::recurring::{Row, RowKey};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::wire::keys;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Halt, Table};
use cloudlysis_io_sim::store::Change;
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt;

/// Identifies an aggregate, a row or an instance.
pub(super) type Key = (TenantId, Name, EntityId);

/// A work item of a saga instance.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) saga: Name,
    pub(super) correlation: EntityId,
    pub(super) work: Work,
    /// It was requested before the instance decided to complete or to compensate.
    pub(super) is_forward: bool,
    /// Its compensation was requested.
    pub(super) is_undo_requested: bool,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.saga, self.correlation, self.work.name)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    /// The sequence of the last event.
    pub(super) last_event: u64,
    /// The number of publishes to all streams.
    pub(super) published: u64,
    pub(super) aggregates: BTreeMap<Key, Record>,
    pub(super) instances: BTreeMap<Key, Instance>,
    pub(super) steps: BTreeMap<WorkKey, Step>,
    /// The line to which each instance reacted last. Only with a story.
    pub(super) last_lines: BTreeMap<Key, Location>,
    /// The schedules, each with the number of occurrences at which it is paused.
    pub(super) schedules: BTreeMap<RowKey, (Row, u64)>,
    pub(super) timers_set: u64,
    /// The steps that were requested since the last timer or occurrence.
    pub(super) steps_in_a_row: u64,
}

impl World<'_> {
    /// Reads new events.
    pub(super) fn on_published(&mut self) -> Checked {
        self.observed.published += 1;
        if self.outages.loss.is_some() {
            return Ok(());
        }
        for (seq, message) in self.events_from(self.observed.last_event + 1)? {
            self.observed.last_event = seq;
            self.on_events(&message)?;
        }
        Ok(())
    }

    fn events_from(&self, seq: u64) -> Checked<Vec<(u64, EventMessage)>> {
        let stored = self.cluster.broker.log(PlatformStream::AggregateEvents.name(), seq)?.into_iter();
        let decoded = stored.map(|stored| {
            let message =
                EventMessage::decode(&stored.subject, &stored.headers.to_headers(), &stored.payload, "");
            Ok((
                stored.seq,
                message
                    .map_err(|error| Violation::of_platform("an event cannot be read", error.to_string()))?,
            ))
        });
        decoded.collect()
    }

    fn on_events(&mut self, message: &EventMessage) -> Checked {
        let EventMessage { tenant, aggregate, id, .. } = message;
        let simulation = self.simulation;
        let Some(def) = simulation.app.aggregates.get(aggregate) else { return Ok(()) };
        let (key, is_refusal) =
            ((tenant.clone(), aggregate.clone(), id.clone()), message.refusal().is_some());
        if let Some(command) =
            message.command_id.clone().map(|command| (tenant.clone(), command)).filter(|_| !is_refusal)
        {
            if let Some(command) = self.commands.all.get(&command).cloned() {
                self.tell_at(Some(tenant), |world| {
                    (world.case_of(&command), format!("{aggregate}/{id} accepts `{}`", command.name))
                });
            }
            if !self.commands.stored.insert(command) {
                return Err(Violation::of_platform(
                    "a command is carried out twice",
                    format!("by {aggregate}/{id}"),
                ));
            }
        }
        let mut record = self.observed.aggregates.remove(&key).unwrap_or_else(|| Record::initial(def));
        if message.version > 0 && message.version != record.version + 1 {
            return Err(Violation::of_platform(
                "the versions of an aggregate are not contiguous",
                format!("{aggregate}/{id}"),
            ));
        }
        for event in &message.events {
            let (name, payload) = (&event.kind, &event.payload);
            let location = |record: &Record| {
                let input = message.program_input(name, payload, record.version + 1);
                let case = def
                    .events
                    .get(name)?
                    .case_for(&[("state", &record.state), ("event", &input)], &mut Gas::new(GAS_MAX_DEFAULT));
                simulation.sources.program(("aggregate", aggregate), "events", name.as_str(), case)
            };
            if !is_refusal {
                self.tell_at(Some(tenant), |_| {
                    (location(&record), format!("  event {name}{}", payload_text(payload)))
                });
                let item =
                    json!({ "id": id, "name": name, "payload": payload, "timestamp": message.timestamp });
                self.data.push(tenant, Collection::Events, aggregate, item);
            }
            if let Err(error) = record.evolve(def, (message, event), &self.cluster.aggregate.config) {
                return Err(Violation::new(
                    format!("event {aggregate}.{name} cannot be applied"),
                    location(&record),
                )
                .with(error.to_string()));
            }
        }
        if !is_refusal {
            self.data.set(Collection::Aggregates, &key, Some(record.state.clone()));
        }
        self.observed.aggregates.insert(key, record);
        Ok(())
    }

    pub(super) fn on_committed(&mut self, changes: &[Change]) -> Checked {
        let of = |table| changes.iter().filter(move |change| change.table == table);
        let written =
            |table| of(table).filter_map(|change| Some((&change.key[..], change.after.as_deref()?)));
        if self.story.is_some() {
            self.tell_transitions(written(Table::SagaHistory))?;
        }
        for (key, row) in written(Table::Saga).filter_map(|(key, row)| Some((keys::parse_saga(key)?, row))) {
            self.on_instance(key, Instance::decode(row)?)?;
        }
        for (key, row) in
            of(Table::View).filter_map(|change| Some((keys::parse_view(&change.key)?, &change.after)))
        {
            self.on_row(&key, row.as_deref().map(ViewRow::decode).transpose()?);
        }
        for (key, row) in
            written(Table::Recurring).filter_map(|(key, row)| RowKey::parse(key).zip(Row::decode(row)))
        {
            self.on_schedule(key, row)?;
        }
        written(Table::EffectNeedsAttention)
            .filter_map(|(key, _)| keys::parse_effect(key))
            .for_each(|key| self.call_operator(key));
        if written(Table::Timer).next().is_some() {
            self.observed.steps_in_a_row = 0;
        }
        self.observed.timers_set += written(Table::Timer).count() as u64;
        if self.outages.loss.is_none() && written(Table::DeadLetterKey).next().is_some() {
            self.check_dead_letters()?;
        }
        Ok(())
    }

    fn tell_transitions<'c>(&mut self, entries: impl Iterator<Item = (&'c [u8], &'c [u8])>) -> Checked {
        let mut stories = BTreeMap::new();
        for (key, row) in
            entries.filter_map(|(key, row)| Some((keys::parse_saga(keys::instance_of_history(key)?)?, row)))
        {
            let story = stories.entry(key.clone()).or_insert_with(|| {
                self.observed.instances.get(&key).map_or_else(InstanceStory::default, |before| {
                    InstanceStory {
                        state: before.state.clone(),
                        status: before.status.as_str().to_owned(),
                        timers: before.timers.iter().map(|timer| (timer.name.clone(), timer.due)).collect(),
                    }
                })
            });
            for line in story.next(
                &Entry::decode(row)?,
                (&self.simulation.app.sagas[&key.1], &key.2),
                &self.simulation.sources,
            ) {
                self.observed.last_lines.extend(line.0.clone().map(|location| (key.clone(), location)));
                self.tell_at(Some(&key.0), |_| line);
            }
        }
        Ok(())
    }

    fn on_instance(&mut self, key: Key, instance: Instance) -> Checked {
        let (tenant, saga, correlation) = &key;
        let undone: Vec<u64> = instance.works.iter().filter_map(|work| Some(work.undoes?.nth)).collect();
        if !undone.iter().rev().is_sorted() {
            return Err(Violation::of_platform(
                "steps are undone in the wrong order",
                format!("by {saga}/{correlation}"),
            ));
        }
        for work in &instance.works {
            let step = self.observed.steps.entry((tenant.clone(), work.id.clone())).or_insert_with(|| {
                self.observed.steps_in_a_row += 1;
                self.totals.steps.insert((saga.clone(), work.name.clone()));
                let is_forward = instance.status == Status::Running;
                Step {
                    saga: saga.clone(),
                    correlation: correlation.clone(),
                    work: work.clone(),
                    is_forward,
                    is_undo_requested: false,
                }
            });
            step.work.state = work.state;
            step.is_undo_requested |= undone.contains(&work.nth);
        }
        self.data.set(
            Collection::Sagas,
            &key,
            Some(json!({ "status": instance.status.as_str(), "state": instance.state })),
        );
        if instance.is_history_truncated()
            && !self.observed.instances.get(&key).is_some_and(Instance::is_history_truncated)
        {
            self.tell(Some(tenant), || {
                format!("the history of {saga}/{correlation} is full: its later decisions are not shown")
            });
        }
        self.observed.instances.insert(key, instance);
        self.continue_recording();
        Ok(())
    }

    fn on_row(&mut self, key: &Key, row: Option<ViewRow>) {
        let (tenant, view, id) = key;
        self.tell_at(Some(tenant), |world| match &row {
            Some(row) => {
                (world.projected_by(view, row.seq), format!("row {view}/{id} is {}", flow::line(&row.value)))
            }
            None => (None, format!("row {view}/{id} is removed")),
        });
        if let Some((_, is_of_view)) = self.story.as_mut().and_then(|story| story.last_mut()) {
            *is_of_view = true;
        }
        self.data.set(Collection::Views, key, row.map(|row| row.value));
    }

    /// The events of a message as manifests name them, the last one first.
    pub(super) fn event_names(&self, seq: u64) -> Vec<String> {
        let Some((_, message)) = self.events_from(seq).unwrap_or_default().into_iter().next() else {
            return Vec::new();
        };
        message.events.iter().rev().map(|event| format!("{}.{}", message.aggregate, event.kind)).collect()
    }

    /// The line of a projection that handles a message.
    pub(super) fn projected_by(&self, view: &Name, seq: u64) -> Option<Location> {
        self.event_names(seq)
            .iter()
            .find_map(|event| self.simulation.sources.program(("projection", view), "on", event, None))
    }

    pub(in crate::simulation) fn histories(&self) -> Result<Vec<SagaHistory>, Halt> {
        let rows = self.cluster.runner.store.committed();
        self.observed
            .instances
            .iter()
            .map(|((tenant, saga, id), instance)| history::read(&rows, (tenant, saga, id), instance))
            .collect()
    }
}
