//! What a test can see after a step, as JSON in the form in which tests write it.
//!
//! Only objects of the tenant of the test are visible.

use super::calls::SentRequest;
use super::{Stuck, World};
use crate::format::Section;
use crate::format::query::RESULTS;
use cloudlysis_core::aggregate::{Record, keys};
use cloudlysis_core::dead_letters::{BlockedKey, DeadLetters, KeyFilter};
use cloudlysis_core::effect::queries::{EffectFilter, Stage};
use cloudlysis_core::effect::{self, Arrival, LedgerRow, Phase};
use cloudlysis_core::manifest::{CLAIMS, EffectRequest, SecretHeader};
use cloudlysis_core::outbox::{self, Body, Entry, Origin, Row, WorkRef};
use cloudlysis_core::saga::history::{self, Received};
use cloudlysis_core::saga::{self, Instance, Parent};
use cloudlysis_core::store::{ReadTxn, Table};
use cloudlysis_core::wire::envelope::{Command, EffectCommand, EventMessage, SagaRef};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::id::{CommandId, EntityId, Name};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{CollectTree, Halt, query};
use cloudlysis_io_sim::store::Change;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The largest number of dead letters, and of effects that need manual action, that are looked at after a step.
const TROUBLES_MAX: usize = 1_000;

/// What was there before the current step.
#[derive(Clone, Debug, Default)]
pub(crate) struct Baseline {
    /// The last sequence of the stream of events.
    events: u64,
    /// Blocked keys, by the name of their node.
    dead_letters: BTreeSet<(&'static str, String)>,
    /// Effects that need manual action.
    manual_action: BTreeSet<CommandId>,
    /// Commands of sagas that have no response in this step, because their aggregate cannot be read.
    unreadable: Vec<String>,
}

impl Baseline {
    pub(super) fn add_unreadable(&mut self, command: &Command, detail: &str) {
        let Command { aggregate, name, id, .. } = command;
        self.unreadable.push(format!("command {aggregate}.{name} {id} of a saga has no response: {detail}"));
    }
}

/// Something that needs an operator, and that a test must expect.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Trouble {
    /// The section in which a test can expect it; `None` if it cannot.
    pub(crate) section: Option<Section>,
    pub(crate) text: String,
}

/// The changes of one commit that may show a new work item. An effect that has waited in the outbox is not new.
pub(super) fn with_new_work(mut changes: Vec<Change>) -> Vec<Change> {
    let key_in_ledger = |change: &Change| {
        let entry = Row::decode(change.before.as_ref()?).ok()?.entry;
        entry.origin.work().map(|work| effect::keys::effect(&work.tenant, &work.work_id))
    };
    let have_waited: BTreeSet<_> = changes
        .iter()
        .filter(|change| change.table == Table::Outbox)
        .filter_map(key_in_ledger)
        .collect_tree();

    changes.retain(|Change { table, key, before, .. }| {
        let is_new_effect = *table == Table::Effect && !have_waited.contains(key);
        before.is_none() && (is_new_effect || matches!(table, Table::Outbox | Table::Saga))
    });
    changes
}

impl World {
    /// Everything that there is now is not new in the next step.
    pub(super) fn set_baseline(&mut self) {
        if let Some(last) = self.log().last() {
            self.baseline.events = last.seq;
        }
        let dead_letters = self.new_dead_letters().into_iter().map(|(place, _)| place);
        self.baseline.dead_letters.extend(dead_letters.collect::<Vec<_>>());
        let manual_action = self.new_manual_action().into_iter().map(|(id, _, _)| id);
        self.baseline.manual_action.extend(manual_action.collect::<Vec<_>>());
        self.baseline.unreadable.clear();
    }

    /// The messages that the stream of events has got since the baseline.
    fn log(&self) -> Vec<cloudlysis_nats_core::jetstream::StoredMessage> {
        let stream = PlatformStream::AggregateEvents.name();
        self.cluster.broker.log(stream, self.baseline.events + 1).unwrap_or_default()
    }

    /// What a section is compared with. `keys` are the written keys of a section that is an object.
    pub(crate) fn actual(&self, section: Section, keys: &[&str]) -> Result<Value, Stuck> {
        Ok(match section {
            Section::Events => self.events(),
            Section::Views => self.by_key(keys, |name, id| self.row(name, id))?,
            Section::Sagas => self.by_key(keys, |name, id| self.instance(name, id))?,
            Section::State => self.by_key(keys, |name, id| self.state(name, id))?,
            Section::Work => self.work(),
            Section::Requests => {
                self.calls.sent.iter().filter(|sent| sent.tenant == self.tenant).map(request).collect()
            }
            Section::Timers => self.timers()?,
            Section::DeadLetters => {
                self.new_dead_letters().into_iter().map(|(_, cause)| Value::String(cause)).collect()
            }
            Section::ManualAction => {
                let effects = self.new_manual_action().into_iter();
                effects.map(|(_, effect, _)| Value::String(effect.to_string())).collect()
            }
            // These need more than keys, so the runner of the test finds them.
            Section::Denied | Section::Queries | Section::Refusal | Section::Reply => Value::Null,
        })
    }

    /// What needs an operator since the beginning of the step.
    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        let unreadable =
            self.baseline.unreadable.iter().map(|text| Trouble { section: None, text: text.clone() });
        let dead_letters = self.new_dead_letters().into_iter().map(|(_, cause)| Trouble {
            section: Some(Section::DeadLetters),
            text: format!("dead letter: {cause}"),
        });
        let manual_action = self.new_manual_action().into_iter().map(|(_, effect, reason)| Trouble {
            section: Some(Section::ManualAction),
            text: format!("effect {effect} is parked: {reason}"),
        });
        unreadable.chain(dead_letters).chain(manual_action).collect()
    }

    /// The events that the tenant has got in this step, in the order of the stream.
    fn events(&self) -> Value {
        let mut out = Vec::new();
        for message in self.log() {
            let position = format!("{}:{}", PlatformStream::AggregateEvents, message.seq);
            let headers = message.headers.to_headers();
            let Ok(decoded) = EventMessage::decode(&message.subject, &headers, &message.payload, &position)
            else {
                continue;
            };
            // Recorded refusals and claims are no events of the application.
            if decoded.tenant != self.tenant
                || decoded.refusal().is_some()
                || decoded.aggregate.as_str() == CLAIMS
            {
                continue;
            }

            let EventMessage { aggregate, id, events, .. } = &decoded;
            out.extend(events.iter().map(|event| {
                let mut item = json!({ "event": format!("{aggregate}.{}", event.kind), "id": id });
                add(&mut item, "payload", &event.payload);
                item
            }));
        }
        Value::Array(out)
    }

    /// An object with a value for each key of the form `NAME/ID`.
    fn by_key(
        &self,
        keys: &[&str],
        read: impl Fn(&Name, &EntityId) -> Result<Value, Halt>,
    ) -> Result<Value, Stuck> {
        let mut out = Map::new();
        for key in keys {
            let value = match name_and_id(key) {
                Some((name, id)) => read(&name, &id)?,
                None => Value::Null,
            };
            out.insert((*key).to_owned(), value);
        }
        Ok(Value::Object(out))
    }

    fn row(&self, view: &Name, id: &EntityId) -> Result<Value, Halt> {
        let txn = &self.cluster.projection.store.committed();
        let Some(view) = query::View::open(txn, &self.tenant, view)? else { return Ok(Value::Null) };
        Ok(view.row(txn, id, self.now().wall)?.map_or(Value::Null, |row| row.value))
    }

    fn instance(&self, saga: &Name, id: &EntityId) -> Result<Value, Halt> {
        let found = saga::queries::show(&self.cluster.runner.store.committed(), &self.tenant, saga, id)?;
        let Some(Instance { status, state, result, .. }) = found else { return Ok(Value::Null) };

        let mut instance = json!({ "status": status.as_str(), "state": state });
        add(&mut instance, "result", &result.unwrap_or_default());
        Ok(instance)
    }

    fn state(&self, aggregate: &Name, id: &EntityId) -> Result<Value, Halt> {
        let key = keys::aggregate(&self.tenant, aggregate, id);
        let rows = self.cluster.aggregate.store.committed();
        let record = rows.get(Table::Aggregate, &key)?.map(Record::decode).transpose()?;
        Ok(record.filter(|record| record.version > 0).map_or(Value::Null, |record| record.state))
    }

    /// The names of the pending timers, in order of time.
    fn timers(&self) -> Result<Value, Stuck> {
        let mut pending = Vec::new();
        let rows = self.cluster.runner.store.committed();
        for row in Table::Saga.rows(&rows, b"") {
            let (key, row) = &row?;
            if saga::keys::parse_saga(key).is_some_and(|(tenant, _, _)| tenant == self.tenant) {
                let timers = Instance::decode(row)?.timers;
                pending.extend(timers.into_iter().map(|timer| (timer.due, timer.name)));
            }
        }

        pending.sort();
        Ok(pending.into_iter().map(|(_, name)| Value::String(name.to_string())).collect())
    }

    /// The written queries, with their real results in place of the expected ones. An error replaces each result.
    pub(crate) fn queries(&self, written: &Value) -> Value {
        let mut all = written.clone();
        for query in all.as_array_mut().into_iter().flatten() {
            let results = match self.cluster.query(&self.tenant, query) {
                Err(query::QueryError::Hidden { .. }) => Ok(json!({ "denied": true })),
                results => results,
            };
            for name in RESULTS {
                query[name] =
                    results.as_ref().map_or_else(|error| error.to_string().into(), |all| all[name].clone());
            }
        }
        all
    }

    /// The work items that sagas have requested in this step, in order.
    fn work(&self) -> Value {
        let mut items: Vec<_> =
            self.changes.iter().filter_map(|(turn, change)| Some((*turn, self.work_item(change)?))).collect();
        items.sort_by_key(|(turn, (place, _))| (*turn, *place));
        items.into_iter().map(|(_, (_, item))| item).collect()
    }

    /// A work item, with its place among those of one turn: whether it goes through the outbox, and its position there or in
    /// the ledger. Effects that leave inside the commit come first: none of their instance is on its way through the outbox.
    fn work_item(&self, Change { table, key, after, .. }: &Change) -> Option<((bool, u64), Value)> {
        let after = after.as_ref()?;
        if *table == Table::Effect {
            let (tenant, _) = effect::keys::parse_effect(key)?;
            let LedgerRow { effect, call, .. } = LedgerRow::decode(after).ok()?;
            let call = call.filter(|call| tenant == self.tenant && call.arrival == Arrival::HandedOver)?;
            return Some(((false, call.position), effect_item(&call.saga?, &effect, &call.payload)));
        }

        if *table == Table::Saga {
            return Some(((false, 0), self.child_item(key, after)?));
        }

        let (_, position) = outbox::keys::parse_outbox(key)?;
        Some(((true, position), self.outbox_item(after)?))
    }

    /// The work item that has started a new instance. `None` if that is no child saga of this tenant.
    fn child_item(&self, key: &[u8], row: &[u8]) -> Option<Value> {
        let (tenant, child, child_id) =
            saga::keys::parse_saga(key).filter(|(tenant, ..)| *tenant == self.tenant)?;
        let Parent { saga, id, work, .. } = *Instance::decode(row).ok()?.parent?;
        let mut item = of_saga(&SagaRef { saga, correlation: id, work });
        item["child"] = child.to_string().into();
        item["id"] = child_id.to_string().into();

        // The payload is in the first entry of its history.
        let rows = self.cluster.runner.store.committed();
        let instance = Instance::read(&rows, key).ok()??;
        let history = history::read(&rows, (&tenant, &child, &child_id), &instance).ok()?;
        if let Received::Message { event, .. } = &history.entries.first()?.received {
            add(&mut item, "payload", &event["payload"]);
        }
        Some(item)
    }

    /// The work item in a row of the outbox. `None` if the row is no command or effect of a saga of this tenant.
    fn outbox_item(&self, row: &[u8]) -> Option<Value> {
        let Entry { origin, body } = Row::decode(row).ok()?.entry;
        let (Origin::Command(work)
        | Origin::Read(work)
        | Origin::EffectCommand(work)
        | Origin::Rows(work, outbox::RowsPart::Command(_))) = origin
        else {
            return None;
        };
        let WorkRef { tenant, saga, .. } = work;
        if tenant != self.tenant {
            return None;
        }

        match body {
            Body::Command(Command { aggregate, id, read: Some(_), .. }) => {
                let mut item = of_saga(&saga);
                item["read"] = aggregate.to_string().into();
                item["id"] = id.to_string().into();
                Some(item)
            }
            Body::Command(Command { aggregate, id, name, payload, .. }) => {
                let mut item = of_saga(&saga);
                item["command"] = format!("{aggregate}.{name}").into();
                item["id"] = id.to_string().into();
                add(&mut item, "payload", &payload);
                Some(item)
            }
            // The effect waits behind commands of its instance.
            Body::Message { subject, payload, .. } => {
                let command =
                    EffectCommand::decode(&subject, &Headers::default(), payload.as_bytes(), "outbox")
                        .ok()?;
                Some(effect_item(&saga, &command.effect, &command.payload))
            }
        }
    }

    /// The causes of the keys that are blocked since this step, with the places of the keys.
    fn new_dead_letters(&self) -> Vec<((&'static str, String), String)> {
        let projection = &self.cluster.projection;
        let runner = &self.cluster.runner;
        let nodes = [
            ("projection", projection.machine().dead_letters(), &projection.store),
            ("runner", runner.machine().dead_letters(), &runner.store),
        ];

        let mut found = Vec::new();
        for (node, dead_letters, store) in nodes {
            if dead_letters.message_count() == 0 {
                continue;
            }
            let page = DeadLetters::list(&store.committed(), &KeyFilter::default(), "", TROUBLES_MAX);
            for BlockedKey { key, tenant_id, cause, .. } in page.map(|page| page.items).unwrap_or_default() {
                let place = (node, key);
                let is_visible = tenant_id.is_none_or(|tenant| tenant == self.tenant);
                if is_visible && !self.baseline.dead_letters.contains(&place) {
                    found.push((place, format!("{}: {}", cause.kind, cause.detail)));
                }
            }
        }
        found
    }

    /// Effects that need manual action since this step, with the reason.
    fn new_manual_action(&self) -> Vec<(CommandId, Name, String)> {
        if self.cluster.runner.machine().effects().durable().parked == 0 {
            return Vec::new();
        }

        let stage = Some(Stage::NeedsAttention);
        let which = EffectFilter { tenant: Some(self.tenant.clone()), effect: None, stage };
        let page = effect::queries::list(&self.cluster.runner.store.committed(), &which, b"", TROUBLES_MAX);

        let effects = page.map(|page| page.effects).unwrap_or_default().into_iter();
        let effects = effects.filter(|listed| !self.baseline.manual_action.contains(&listed.command_id));
        effects
            .map(|listed| {
                let reason = match listed.row.phase {
                    Phase::NeedsAttention { reason } => reason,
                    Phase::Open | Phase::Started { .. } | Phase::Settled { .. } => String::new(),
                };
                (listed.command_id, listed.row.effect, reason)
            })
            .collect()
    }
}

/// Parses `NAME/ID`.
fn name_and_id(key: &str) -> Option<(Name, EntityId)> {
    let (name, id) = key.split_once('/')?;
    Some((Name::parse(name).ok()?, EntityId::parse(id).ok()?))
}

/// Adds a field, unless its value is null.
fn add(object: &mut Value, field: &str, value: &Value) {
    if !value.is_null() {
        object[field] = value.clone();
    }
}

fn of_saga(SagaRef { saga, correlation, work }: &SagaRef) -> Value {
    json!({ "saga": format!("{saga}/{correlation}"), "name": work })
}

fn effect_item(saga: &SagaRef, effect: &Name, payload: &Value) -> Value {
    let mut item = of_saga(saga);
    item["effect"] = effect.to_string().into();
    add(&mut item, "payload", payload);
    item
}

/// A request as it would be sent. Secrets are shown by their names.
fn request(SentRequest { effect, request, attempts, .. }: &SentRequest) -> Value {
    let mut out = json!({ "effect": effect });
    let secret_headers = match request {
        EffectRequest::Http(request) => {
            out["method"] = request.method.into();
            out["url"] = request.url.clone().into();
            &request.secret_headers[..]
        }
        EffectRequest::Nats(request) => {
            out["subject"] = request.subject.clone().into();
            &request.secret_headers[..]
        }
        EffectRequest::Job(payload) => {
            out["body"] = payload.clone();
            out["attempts"] = (*attempts).into();
            return out;
        }
        // No request is sent, so there is only the effect.
        EffectRequest::Builtin(_) => {
            out["attempts"] = (*attempts).into();
            return out;
        }
    };

    let plain = request.headers().iter().map(|(name, value)| (name.clone(), value.clone()));
    let headers: Map<String, Value> = plain
        .chain(secret_headers.iter().map(|header| (header.name.clone(), with_names(header))))
        .map(|(name, value)| (name, Value::String(value)))
        .collect_tree();
    if !headers.is_empty() {
        out["headers"] = Value::Object(headers);
    }

    add(&mut out, "body", request.body().unwrap_or(&Value::Null));
    out["attempts"] = (*attempts).into();
    out
}

/// The value of a header, with the names of its secrets as the manifest writes them.
fn with_names(header: &SecretHeader) -> String {
    header.parts.iter().map(ToString::to_string).collect()
}
