//! Follows what the broker and the nodes store: it becomes the data of the rules, and lines of the story.
//!
//! The state of aggregates is computed from the stream, because the store of their node can be behind after a crash.

use super::{CheckResult, WorkKey, World};
use crate::flow;
use crate::simulation::format::Collection;
use crate::simulation::story::{InstanceStory, Violation, payload_text};
use crate::sources::Location;
use cloudlysis_core::aggregate::Record;
use cloudlysis_core::manifest::AggregateDef;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::projection::ViewRow;
use cloudlysis_core::saga::history::{self, Entry, SagaHistory};
use cloudlysis_core::saga::{Instance, Status, Work, keys};
use cloudlysis_core::schedules::{Row, RowKey};
use cloudlysis_core::wire::envelope::{Event, EventMessage};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{CollectTree, Halt, Table, effect};
use cloudlysis_io_sim::store::Change;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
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
    /// How its instance finished. A later instance with the same id may finish in another way.
    pub(super) ending: Option<Status>,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.saga, self.correlation, self.work.name)
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Observations {
    /// The sequence of the last event.
    pub(super) last_event: u64,
    /// The number of publishes to all streams.
    pub(super) published: u64,
    pub(super) aggregates: BTreeMap<Key, Record>,
    /// The last aggregate that has had each unique value, by the id of its claim.
    holders: BTreeMap<(TenantId, EntityId), Key>,
    /// The last row of each instance. It stays here after its retention.
    pub(super) instances: BTreeMap<Key, Instance>,
    pub(super) steps: BTreeMap<WorkKey, Step>,
    /// The steps of the instances that have not finished.
    open_steps: BTreeMap<Key, Vec<WorkKey>>,
    /// The line to which each instance reacted last. Only with a story.
    pub(super) last_lines: BTreeMap<Key, Location>,
    /// The schedules, each with the number of occurrences at which it is paused.
    pub(super) schedules: BTreeMap<RowKey, (Row, u64)>,
    pub(super) timers_set: u64,
    /// The steps that were requested since the last timer or occurrence. A list counts once, and compensations always end.
    pub(super) steps_in_a_row: u64,
    /// The views that were built again after an erasure, with the name of the copy that serves.
    pub(super) replaced_views: BTreeMap<Name, Name>,
}

impl World<'_> {
    /// Reads new events.
    pub(super) fn on_published(&mut self) -> CheckResult {
        self.observed.published += 1;
        // After a loss, sequences and versions are used again, and no rule is checked any more.
        if self.has_lost_messages() {
            return Ok(());
        }
        for (seq, message) in self.events_from(self.observed.last_event + 1)? {
            self.observed.last_event = seq;
            self.on_events(&message)?;
        }
        self.note_stored_times()
    }

    /// The messages in the stream of events from `seq` on, each with its sequence.
    pub(super) fn events_from(&self, seq: u64) -> CheckResult<Vec<(u64, EventMessage)>> {
        let mut events = Vec::new();
        for stored in self.cluster.broker.log(PlatformStream::AggregateEvents.name(), seq)? {
            let message = EventMessage::decode_without_context(&stored.subject, &stored.payload)
                .map_err(|error| Violation::of_platform("an event cannot be read", error.to_string()))?;
            events.push((stored.seq, message));
        }
        Ok(events)
    }

    fn on_events(&mut self, message: &EventMessage) -> CheckResult {
        // A simulation of a recorded instance has no aggregates.
        let is_known = self.simulation.app.aggregates.contains_key(&message.aggregate);
        if let Some(command_id) =
            message.command_id.as_ref().filter(|_| is_known && message.refusal().is_none())
        {
            self.on_command_stored(message, (message.tenant.clone(), command_id.clone()))?;
        }
        self.fold(message)
    }

    /// Applies the stored events as another version reads them. The story has told them already.
    pub(super) fn fold_again(&mut self) -> CheckResult {
        self.observed.aggregates.clear();
        self.observed.holders.clear();

        let events = self.events_from(1)?;
        let story = self.story.take();
        let result = events.iter().try_for_each(|(_, message)| self.fold(message));
        self.story = story;
        result
    }

    /// Applies a message of the stream to the expected state of its aggregate, and to the data of the rules.
    fn fold(&mut self, message: &EventMessage) -> CheckResult {
        let EventMessage { tenant, aggregate, id, .. } = message;
        let simulation = self.simulation;
        let Some(def) = simulation.app.aggregates.get(aggregate) else { return Ok(()) };

        // A recorded refusal takes a version, but it is no event of the application: rules and stories do not see it.
        let is_refusal = message.refusal().is_some();
        let key = (tenant.clone(), aggregate.clone(), id.clone());
        let mut record = self.observed.aggregates.remove(&key).unwrap_or_else(|| Record::initial(def));
        // The events that another program publishes have no version.
        let has_version = message.version > 0;
        if has_version && message.version != record.version + 1 {
            return Err(Violation::of_platform(
                "the versions of an aggregate are not contiguous",
                format!("{aggregate}/{id}"),
            ));
        }

        for event in &message.events {
            if !is_refusal {
                self.record_event(def, message, event, &record);
            }
            if let Err(error) = record.evolve(def, (message, event), &self.cluster.aggregate.config) {
                let title = format!("event {aggregate}.{} cannot be applied", event.kind);
                let location = self.case_of_event(message, event, &record);
                return Err(Violation::new(title, location).with(error.to_string()));
            }
        }

        if !is_refusal {
            // An erased aggregate has no state, so rules do not see it.
            self.data.set(Collection::Aggregates, &key, (!record.is_erased).then(|| record.state.clone()));
        }
        if self.keeps_unique_values(aggregate) {
            self.check_unique(def, &key, &record)?;
        }
        self.observed.aggregates.insert(key, record);
        Ok(())
    }

    /// INV-AGG-13: no other aggregate has one of the unique values of `record`.
    fn check_unique(&mut self, def: &AggregateDef, key: &Key, record: &Record) -> CheckResult {
        let (tenant, aggregate, id) = key;
        for value in def.unique_values(&record.state, GAS_MAX_DEFAULT).unwrap_or_default() {
            let earlier = self.observed.holders.insert((tenant.clone(), value.claim.clone()), key.clone());
            let Some(other @ (_, _, other_id)) = earlier.as_ref().filter(|earlier| *earlier != key) else {
                continue;
            };

            let of_other = self.observed.aggregates.get(other);
            if of_other.is_some_and(|of_other| def.has_unique_value(&of_other.state, &value, GAS_MAX_DEFAULT))
            {
                let detail =
                    format!("{aggregate}/{id} and {aggregate}/{other_id} have the same `{}`", value.name);
                return Err(Violation::of_platform("two aggregates have the same unique value", detail));
            }
        }
        Ok(())
    }

    /// Adds an event to the story and to the data of the rules. `record` is its aggregate before it.
    fn record_event(&mut self, def: &AggregateDef, message: &EventMessage, event: &Event, record: &Record) {
        let EventMessage { tenant, aggregate, id, timestamp, .. } = message;
        let Event { kind: name, payload } = event;
        self.tell_at(Some(tenant), |world| {
            (world.case_of_event(message, event, record), format!("  event {name}{}", payload_text(payload)))
        });

        // The rules of a deployed version see earlier events as its programs do.
        let mut read = message.program_input(name, payload, record.version + 1);
        let name = def.event(name).map_or(name, |(current, _)| current);
        if let Some(upcast) = def.upcasts.get(name).filter(|_| self.simulation.app.version() > 1) {
            read = upcast.apply(read.clone(), &mut Gas::new(GAS_MAX_DEFAULT)).unwrap_or(read);
        }

        let item = json!({ "id": id, "name": name, "payload": read["payload"], "timestamp": timestamp });
        self.data.push(tenant, Collection::Events, aggregate, item);
    }

    /// The line that applies an event to an aggregate in the state of `record`.
    fn case_of_event(&self, message: &EventMessage, event: &Event, record: &Record) -> Option<Location> {
        let aggregate = &message.aggregate;
        let Event { kind: name, payload } = event;
        let def = self.simulation.app.aggregates.get(aggregate)?;

        let input = message.program_input(name, payload, record.version + 1);
        let inputs = [("state", &record.state), ("event", &input)];
        let case = def.events.get(name)?.case_for(&inputs, &mut Gas::new(GAS_MAX_DEFAULT));
        self.simulation.sources.program("aggregate", aggregate, "events", name.as_str(), case)
    }

    /// The events of an accepted command are in the stream. That must happen only once.
    fn on_command_stored(&mut self, message: &EventMessage, key: WorkKey) -> CheckResult {
        let EventMessage { tenant, aggregate, id, .. } = message;
        if let Some(command) = self.commands.all.get(&key).cloned() {
            self.tell_at(Some(tenant), |world| {
                (world.case_of(&command), format!("{aggregate}/{id} accepts `{}`", command.name))
            });
        }

        let is_first_time = self.commands.stored.insert(key);
        if is_first_time {
            return Ok(());
        }
        Err(Violation::of_platform("a command is carried out twice", format!("by {aggregate}/{id}")))
    }

    /// Follows the rows that a node has committed, table by table.
    pub(super) fn on_committed(&mut self, changes: &[Change]) -> CheckResult {
        let changes_in = |table| changes.iter().filter(move |change| change.table == table);
        let written =
            |table| changes_in(table).filter_map(|change| Some((&change.key[..], change.after.as_deref()?)));

        // The story comes first, because it needs the instances as they were before this commit.
        if self.story.is_some() {
            self.tell_transitions(written(Table::SagaHistory))?;
        }

        for (row_key, row) in written(Table::Saga) {
            let Some(key) = keys::parse_saga(row_key) else { continue };
            let instance =
                Instance::decode(row)?.with_list_items(&self.cluster.runner.store.committed(), row_key)?;
            self.on_instance(key, instance)?;
        }
        self.on_views_committed(changes)?;

        for (key, row) in
            written(Table::Recurring).filter_map(|(key, row)| RowKey::parse(key).zip(Row::decode(row)))
        {
            self.on_schedule(key, row)?;
        }
        for key in written(Table::EffectNeedsAttention).filter_map(|(key, _)| effect::keys::parse_effect(key))
        {
            self.call_operator(key);
        }

        // A saga that sets a timer lets time pass, so its steps are no endless chain.
        if written(Table::Timer).next().is_some() {
            self.observed.steps_in_a_row = 0;
        }
        self.observed.timers_set += written(Table::Timer).count() as u64;

        if !self.has_lost_messages() && written(Table::DeadLetterKey).next().is_some() {
            self.check_dead_letters()?;
        }
        written(Table::SagaHistory).try_for_each(|(key, row)| self.check_order(key, row))
    }

    /// Adds new entries of saga histories to the story. Each is a key and a row.
    fn tell_transitions<'c>(&mut self, entries: impl Iterator<Item = (&'c [u8], &'c [u8])>) -> CheckResult {
        let mut stories = BTreeMap::new();
        for (entry_key, row) in entries {
            let instance_key = &keys::instance_of(entry_key)[..];
            let Some(key) = keys::parse_saga(instance_key) else { continue };
            let (tenant, _, id) = &key;

            // A new history does not continue the story of an earlier instance with the same id.
            if keys::position_in_history(entry_key) == 0 {
                stories.insert(key.clone(), InstanceStory::default());
            }
            let story = stories.entry(key.clone()).or_insert_with(|| self.story_so_far(&key));
            let lines =
                story.next(&Entry::decode(row)?, self.definition_of(&key), id, &self.simulation.sources);

            for (location, text) in lines {
                if let Some(location) = &location {
                    self.observed.last_lines.insert(key.clone(), location.clone());
                }
                self.tell_at(Some(tenant), |_| (location, text));
            }
        }
        Ok(())
    }

    /// Continues the story of an instance from its state before the current commit.
    fn story_so_far(&self, key: &Key) -> InstanceStory {
        let Some(before) = self.observed.instances.get(key) else { return InstanceStory::default() };
        InstanceStory {
            state: before.state.clone(),
            status: before.status.as_str().to_owned(),
            timers: before.timers.iter().map(|timer| (timer.name.clone(), timer.due)).collect_tree(),
        }
    }

    /// Follows a stored saga instance: its steps, the data of the rules, and a recording that waits for it.
    fn on_instance(&mut self, key: Key, instance: Instance) -> CheckResult {
        self.check_stays_finished(&key, &instance)?;
        self.follow_steps(&key, &instance)?;
        self.check_ignored_starts(&key, &instance)?;

        let item =
            json!({ "status": instance.status.as_str(), "state": instance.state, "result": instance.result });
        self.data.set(Collection::Sagas, &key, Some(item));

        self.observed.instances.insert(key, instance);
        self.continue_recording();
        Ok(())
    }

    /// Adds the new steps of an instance, and updates the known ones. The last step must be undone first.
    fn follow_steps(&mut self, key: &Key, instance: &Instance) -> CheckResult {
        let (tenant, saga, correlation) = key;
        let undone: Vec<u64> = instance.works.iter().filter_map(|work| Some(work.undoes?.nth)).collect();
        // `undone` has the numbers of the undone steps in the order of their compensations, so it must descend.
        if !undone.iter().rev().is_sorted() {
            return Err(Violation::of_platform(
                "steps are undone in the wrong order",
                format!("by {saga}/{correlation}"),
            ));
        }

        // If a run finishes and the next one begins in one commit, no row shows how it finished.
        let before = self.observed.instances.get(key);
        if before.is_some_and(|before| before.earlier_runs() < instance.earlier_runs()) {
            self.observed.open_steps.remove(key);
        }

        let mut new_names = BTreeSet::new();
        for work in &instance.works {
            let work_key = (tenant.clone(), work.id.clone());
            let step = self.observed.steps.entry(work_key.clone()).or_insert_with(|| {
                self.observed.open_steps.entry(key.clone()).or_default().push(work_key);
                if !work.compensates && new_names.insert(&work.name) {
                    self.observed.steps_in_a_row += 1;
                }
                self.totals.steps.insert((saga.clone(), work.name.clone()));
                let is_forward = instance.status == Status::Running;
                Step {
                    saga: saga.clone(),
                    correlation: correlation.clone(),
                    work: work.clone(),
                    is_forward,
                    is_undo_requested: false,
                    ending: None,
                }
            });
            step.work.state = work.state;
            step.is_undo_requested |= undone.contains(&work.nth);
        }

        if instance.status.is_final() {
            self.end_steps(key, &instance.status);
        }
        Ok(())
    }

    /// Records in the steps of an instance how it has finished.
    fn end_steps(&mut self, key: &Key, ending: &Status) {
        for work_key in self.observed.open_steps.remove(key).unwrap_or_default() {
            if let Some(step) = self.observed.steps.get_mut(&work_key) {
                step.ending = Some(ending.clone());
            }
        }
    }

    /// A row of a view was written, or removed if it is `None`.
    pub(super) fn on_row(&mut self, key: &Key, row: Option<ViewRow>) {
        let (tenant, view, id) = key;
        self.tell_at(Some(tenant), |world| match &row {
            Some(row) => {
                (world.projected_by(view, row.seq), format!("row {view}/{id} is {}", flow::line(&row.value)))
            }
            None => (None, format!("row {view}/{id} is removed")),
        });

        // The mark hides this line, unless the violation is about views.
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
            .find_map(|event| self.simulation.sources.program("projection", view, "on", event, None))
    }

    /// The histories of the instances that the retention has not removed.
    pub(in crate::simulation) fn histories(&self) -> Result<Vec<SagaHistory>, Halt> {
        let rows = self.cluster.runner.store.committed();
        self.observed
            .instances
            .iter()
            .map(|((tenant, saga, id), instance)| history::read(&rows, (tenant, saga, id), instance))
            .filter(|history| !history.as_ref().is_ok_and(|history| history.entries.is_empty()))
            .collect()
    }
}
