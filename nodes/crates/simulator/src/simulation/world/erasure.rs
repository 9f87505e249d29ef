//! The last check of a world: it erases every aggregate that has `personal` fields, and searches for their values.
//!
//! It searches all rows of views and sagas, and the events of the other aggregates. An instance that the report of an erasure
//! names may keep a value.
//!
//! Limit: it follows strings of at least [`CHARACTERS_MIN`] characters that only a personal field explains. So it ignores a value
//! that is written in a manifest, is an id, or was also sent to something else.

use super::observe::Key;
use super::views::served_rows;
use super::{CheckResult, World};
use crate::simulation::scenario::Message;
use crate::simulation::story::Violation;
use cloudlysis_core::manifest::WorkKind;
use cloudlysis_core::program::contract::ReadSource;
use cloudlysis_core::projection::ViewRow;
use cloudlysis_core::runner::erasure_report::{Reason, remains, unerased};
use cloudlysis_core::saga::keys;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Event, EventMessage};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{CollectTree, Halt, ReadTxn as _, Table};
use cloudlysis_io_sim::search::rows_with;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const CHARACTERS_MIN: usize = 4;
/// The runner begins to search a moment after an erasure.
const SEARCHED_WITHIN_MS: u64 = 2_000;
/// A path can have a cycle, if sagas copy a value back.
const PATH_MAX: usize = 12;

/// Something that has a value.
#[derive(Clone, Copy, Debug)]
enum Place<'p> {
    Event(&'p EventMessage),
    Row(&'p Key),
    Instance(&'p Key),
}

/// The places that have one value, or have had it.
struct Trace<'e> {
    events: Vec<&'e (u64, EventMessage)>,
    /// Each with the sequence of the last event that has changed it.
    rows: BTreeMap<Key, u64>,
}

impl Place<'_> {
    /// The kind of its manifest, and the name.
    const fn manifest(&self) -> (&'static str, &Name) {
        match self {
            Self::Event(message) => ("aggregate", &message.aggregate),
            Self::Row((_, view, _)) => ("projection", view),
            Self::Instance((_, saga, _)) => ("saga", saga),
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Event(EventMessage { aggregate, id, events, .. }) => {
                let kinds = Vec::from_iter(events.iter().map(|event| event.kind.as_str()));
                format!("event {} of {aggregate}/{id}", kinds.join(", "))
            }
            Self::Row((_, view, id)) => format!("row {view}/{id}"),
            Self::Instance((_, saga, id)) => format!("saga {saga}/{id}"),
        }
    }
}

fn strings_in(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text],
        Value::Array(items) => items.iter().flat_map(strings_in).collect(),
        Value::Object(fields) => fields.values().flat_map(strings_in).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

/// Whether a text has a value in any case, and not only as a part of a longer word.
fn mentions(text: &str, value: &str) -> bool {
    let text = text.to_lowercase();
    let value = value.to_lowercase();
    text.match_indices(&value).any(|(at, _)| {
        !text[..at].ends_with(char::is_alphanumeric)
            && !text[at + value.len()..].starts_with(char::is_alphanumeric)
    })
}

fn has_text(value: &Value, text: &str) -> bool {
    strings_in(value).iter().any(|string| mentions(string, text))
}

/// A text as it is written in JSON, without the quotes.
fn as_stored(text: &str) -> String {
    let quoted = json!(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

impl World<'_> {
    pub(super) fn check_erasure(&mut self) -> CheckResult {
        let people =
            self.observed.aggregates.keys().filter(|(_, kind, _)| !self.personal_fields(kind).is_empty());
        let people = Vec::from_iter(people.cloned());
        if people.is_empty() || self.has_lost_messages() {
            return Ok(());
        }

        self.request_faults = None;
        people.iter().try_for_each(|key| self.erase(key))?;
        self.run_until(|world| {
            world.is_at_rest() && world.erased_at_ms < world.now_ms().checked_sub(SEARCHED_WITHIN_MS)
        })?;

        // The world may have reached its last moment before the runner has searched.
        for (tenant, kind, id) in people {
            if remains(&self.cluster.runner.store.committed(), &tenant, &(kind, id), 0)?.is_pending {
                return Ok(());
            }
        }

        let events = self.events_from(1)?;
        for (value, field) in self.personal_values(&events) {
            self.check_is_gone(value, &field, &events)?;
        }
        Ok(())
    }

    fn personal_fields(&self, aggregate: &Name) -> &[String] {
        self.simulation.app.aggregates.get(aggregate).map_or(&[], |definition| &definition.personal)
    }

    /// Erases an aggregate as an operator does, and waits for all that this causes.
    fn erase(&mut self, key: &Key) -> CheckResult {
        self.erased_at_ms = Some(self.now_ms());
        let (tenant, aggregate, id) = key.clone();
        let record = &self.observed.aggregates[key];
        if record.is_erased {
            return Ok(());
        }

        let context = Context::generate(&format!("erasure-{}", self.observed.last_event));
        let message = EventMessage {
            version: record.version + 1,
            events: vec![Event::erasure(None)],
            command_id: None,
            timestamp: Some(self.cluster.now().wall.rfc3339()),
            caller: None,
            reply: None,
            tenant,
            aggregate,
            id,
            context,
        };

        self.tell(Some(&message.tenant), || {
            format!("an operator erases {}/{}", message.aggregate, message.id)
        });
        let subject = message.route().subject().to_string();
        self.cluster.publish(subject, message.context.headers(&message.tenant), message.encode());
        self.run_until(Self::is_at_rest)
    }

    /// The values to search for, each with its field, such as `customer.email`.
    fn personal_values<'e>(&self, events: &'e [(u64, EventMessage)]) -> BTreeMap<&'e str, String> {
        let mut values = BTreeMap::new();
        for (_, EventMessage { aggregate, events, .. }) in events {
            for field in self.personal_fields(aggregate) {
                for value in events.iter().flat_map(|event| strings_in(&event.payload[field])) {
                    values.entry(value).or_insert_with(|| format!("{aggregate}.{field}"));
                }
            }
        }

        values.retain(|value, _| value.chars().count() >= CHARACTERS_MIN && !self.has_other_origin(value));
        values
    }

    fn has_other_origin(&self, value: &str) -> bool {
        let is_sent_elsewhere = |message: &Message| {
            let is_for_others = self.personal_fields(&message.of.owner).is_empty();
            mentions(message.id.as_str(), value) || (is_for_others && has_text(&message.payload, value))
        };
        let requests = self.scenario.requests.iter().map(|request| &request.message);

        requests.chain(&self.simulation.given).any(is_sent_elsewhere)
            || self
                .simulation
                .sources
                .manifests()
                .iter()
                .any(|manifest| mentions(&manifest.source.text, value))
    }

    fn check_is_gone(&self, value: &str, field: &str, events: &[(u64, EventMessage)]) -> CheckResult {
        let has_value = |(_, message): &&(u64, EventMessage)| {
            mentions(message.id.as_str(), value)
                || message.events.iter().any(|event| has_text(&event.payload, value))
        };
        let trace =
            Trace { events: events.iter().filter(has_value).collect(), rows: self.view_rows_with(value)? };
        let instances = self.unlisted_instances_with(value)?;

        // The real stream no longer has the events of erased aggregates.
        let copied =
            trace.events.iter().filter(|(_, message)| self.personal_fields(&message.aggregate).is_empty());
        let mut places = (copied.map(|(_, message)| Place::Event(message)))
            .chain(trace.rows.keys().map(Place::Row))
            .chain(instances.iter().map(Place::Instance));
        let Some(place) = places.find(|place| !self.simulation.allowed.kept.contains(place.manifest().1))
        else {
            return Ok(());
        };

        let (kind, name) = place.manifest();
        let title = format!("{kind} {name} keeps {field} after its erasure");
        Err(Violation::new(title, self.simulation.sources.head(kind, name))
            .with(format!("The path of {}: {}.", json!(value), self.path_to(place, &trace).join(" -> ")))
            .with("Copy only the id, or let the saga end in a program for `erased`. A view must not have `on_erasure: keep`.")
            .with(format!("If it must stay there, add `allow: {{ kept: [{name}] }}` to the simulation.")))
    }

    fn view_rows_with(&self, value: &str) -> Result<BTreeMap<Key, u64>, Halt> {
        let rows = served_rows(&self.cluster.projection.store.committed())?.into_iter();
        let has_value =
            |((_, _, id), row): &(Key, ViewRow)| mentions(id.as_str(), value) || has_text(&row.value, value);
        Ok(rows.filter(has_value).map(|(key, row)| (key, row.seq)).collect_tree())
    }

    /// The instances that have a value, although no report names them.
    fn unlisted_instances_with(&self, value: &str) -> CheckResult<BTreeSet<Key>> {
        let store = self.cluster.runner.store.committed();
        let awaited = unerased(&store, None, b"", usize::MAX)?.into_iter();
        let with_data = awaited.filter(|unerased| unerased.reason == Reason::HasData);
        let listed = BTreeSet::from_iter(with_data.map(|unerased| unerased.instance));
        let stored = as_stored(value);
        let rows = rows_with(&store, &|row| mentions(row, &stored))?;

        let instance_of = |(table, key): &(Table, Vec<u8>)| {
            let key = &if *table == Table::SagaHistory { keys::instance_of(key) } else { key.clone() };
            keys::parse_saga(key).filter(|_| store.get(Table::Saga, key).is_ok_and(|row| row.is_some()))
        };
        let mut instances = BTreeSet::from_iter(rows.iter().filter_map(instance_of));
        instances.extend(
            self.observed.instances.keys().filter(|(_, _, id)| mentions(id.as_str(), value)).cloned(),
        );

        if let Some((table, key)) = rows.first().filter(|_| instances.is_empty() && listed.is_empty()) {
            let detail = format!("{table} {} has {}", key.escape_ascii(), json!(value));
            return Err(Violation::of_platform("the runner keeps erased data", detail));
        }
        Ok(&instances - &listed)
    }

    /// The places through which a value has reached this one, from its first event on.
    fn path_to(&self, place: Place<'_>, trace: &Trace<'_>) -> Vec<String> {
        let earlier = std::iter::successors(Some(place), |place| self.origin_of(*place, trace));
        let mut path = Vec::from_iter(earlier.take(PATH_MAX).map(|place| place.describe()));
        path.reverse();
        path
    }

    /// The place from which this one has got the value. `None` if a client has sent it.
    fn origin_of<'p>(&'p self, place: Place<'p>, trace: &'p Trace<'_>) -> Option<Place<'p>> {
        let app = &self.simulation.app;
        let instance = |tenant, saga, id| {
            let key = (Clone::clone(tenant), Name::clone(saga), Clone::clone(id));
            self.observed.instances.get_key_value(&key).map(|(key, _)| Place::Instance(key))
        };
        let events_of = |tenant, kinds: Vec<Name>| {
            let events = trace
                .events
                .iter()
                .filter(move |(_, message)| message.tenant == tenant && kinds.contains(&message.aggregate));
            events.map(|(seq, message)| (*seq, Place::Event(message)))
        };

        match place {
            Place::Event(message) => {
                let step = self.observed.steps.get(&(message.tenant.clone(), message.command_id.clone()?))?;
                instance(&message.tenant, &step.saga, &step.correlation)
            }
            Place::Row(key @ (tenant, view, _)) => {
                let kinds = app.projections.get(view)?.aggregates().into_iter().collect();
                events_of(tenant.clone(), kinds)
                    .rfind(|(seq, _)| *seq <= trace.rows[key])
                    .map(|(_, event)| event)
            }
            Place::Instance(key @ (tenant, saga, _)) => {
                let definition = app.sagas.get(saga)?;
                let is_read = |(_, view, _): &&Key| {
                    definition.steps().any(|(_, work)| matches!(work, WorkKind::Read { source: ReadSource::View(read) } if read == view))
                };
                let first_of = |kinds| events_of(tenant.clone(), kinds).next().map(|(_, event)| event);
                let parent = self.observed.instances.get(key)?.parent.as_deref();

                first_of(definition.aggregates())
                    .or_else(|| {
                        trace.rows.keys().filter(|row| row.0 == *tenant).find(is_read).map(Place::Row)
                    })
                    .or_else(|| parent.and_then(|parent| instance(tenant, &parent.saga, &parent.id)))
                    .or_else(|| {
                        first_of(
                            app.aggregates
                                .keys()
                                .filter(|kind| !self.personal_fields(kind).is_empty())
                                .cloned()
                                .collect(),
                        )
                    })
            }
        }
    }
}
