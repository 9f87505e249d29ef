//! The simulation that is derived from the manifests alone. A file of the application starts from it.
//!
//! Clients send all signals, and the commands that no saga and no schedule sends. Services succeed, and can have all faults.
//! Only a compensation is never refused, because that always needs an operator.

use super::Simulation;
use super::format::{Allowed, Client, Id, Limits, Payload, Service};
use super::scenario::{MessageKind, MessageType, RequestFault};
use crate::format::BEGINS_AT;
use crate::named::Named as _;
use crate::sources::Sources;
use cloudlysis_core::manifest::{App, Delivery, EffectDef, ScheduleTarget, Trigger, WorkKind};
use cloudlysis_core::program::contract::after_ms;
use cloudlysis_core::program::payload::PayloadSchema;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{CollectTree, InjectedFaults};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Longer than a week, in which generated times lie, and much shorter than the 30 days for which streams keep signals.
const DEADLINE_OUTAGE_MS: u64 = 8 * 24 * 3_600_000;

impl Simulation {
    pub(crate) fn generated(app: &Arc<App>, sources: &Arc<Sources>) -> Self {
        let mut tenants: BTreeSet<_> =
            app.schedules.values().filter_map(|def| def.tenants.first()).cloned().collect_tree();
        if tenants.is_empty() {
            tenants.insert(TenantId::default_tenant());
        }

        // Every quoted text in a saga that reads as a duration is taken for a timer.
        let texts = app.sagas.values().flat_map(|def| def.canonical.split(['"', '\'']));
        let timers_ms: BTreeSet<u64> = texts.filter_map(|text| after_ms(text).ok()).collect_tree();

        let mut simulation = Self {
            name: "generated".to_owned(),
            file: None,
            mistakes: BTreeMap::new(),
            not_sent: Vec::new(),
            folder: None,
            is_rollback: false,
            next: None,
            app: Arc::clone(app),
            sources: Arc::clone(sources),
            at: BEGINS_AT,
            tenants: tenants.into_iter().collect(),
            given: Vec::new(),
            clients: Vec::new(),
            services: app
                .effects
                .iter()
                .map(|(name, def)| (name.clone(), service(def, app, sources)))
                .collect_tree(),
            rules: Vec::new(),
            allowed: Allowed::default(),
            limits: Limits {
                outage_ms: 2 * 3_600_000,
                deadline_outage_ms: DEADLINE_OUTAGE_MS,
                occurrences: 2,
                timers: 100,
            },
            timers_ms: timers_ms.into_iter().collect(),
            recording: None,
            injected: InjectedFaults::NONE,
        };

        for sends in public_messages(app) {
            simulation.add_client(sends);
        }
        simulation
    }

    /// The schema of the payload of a message, if its aggregate or its saga declares one.
    pub(super) fn schema_of(&self, message: &MessageType) -> Option<&PayloadSchema> {
        let MessageType { kind, owner, name } = message;
        match kind {
            MessageKind::Command => self.app.aggregates.get(owner)?.schemas.commands.get(name),
            MessageKind::Event => self.app.aggregates.get(owner)?.schemas.events.get(name),
            MessageKind::Signal => self.app.sagas.get(owner)?.schemas.signals.get(name),
        }
    }

    /// Adds a client for a message, or notes it in `not_sent` if it needs a payload that no schema describes.
    fn add_client(&mut self, sends: MessageType) {
        let MessageType { kind, owner, name } = &sends;
        let needs_payload = match kind {
            MessageKind::Command => {
                self.sources.text("aggregate", owner, "commands", name.as_str()).contains("command.payload")
            }
            MessageKind::Signal => self
                .sources
                .text("saga", owner, "on_event", &format!("signal.{name}"))
                .contains("event.payload"),
            MessageKind::Event => true,
        };

        let payload = match self.schema_of(&sends) {
            Some(schema) => Payload::Generated(schema.clone()),
            None if needs_payload => return self.not_sent.push(sends.to_string()),
            None => Payload::None,
        };

        self.clients.push(Client {
            location: self.sources.head("aggregate", owner),
            sends,
            choose: Vec::new(),
            id: Id::Shared,
            payload,
            caller: None,
            times: 4,
            chance: 0.9,
            after_ms: 0,
            // A quarter more than the longest timer, so that requests arrive both before and after it.
            within_ms: self.timers_ms.last().map_or(0, |longest| longest + longest / 4).max(1_000),
            then: Vec::new(),
        });
    }
}

/// What comes from outside the application.
fn public_messages(app: &App) -> Vec<MessageType> {
    let of_sagas = app.sagas.values().flat_map(|def| def.steps()).filter_map(|(_, kind)| match kind {
        WorkKind::Command { aggregate, command } | WorkKind::ForRows { aggregate, command, .. } => {
            Some((aggregate, command))
        }
        WorkKind::Effect { .. } | WorkKind::Read { .. } | WorkKind::Saga { .. } => None,
    });
    let of_schedules = app.schedules.values().filter_map(|def| match &def.target {
        ScheduleTarget::Command { aggregate, command, .. } => Some((aggregate, command)),
        ScheduleTarget::Effect { .. } | ScheduleTarget::Saga { .. } => None,
    });
    let internal: BTreeSet<_> = of_sagas.chain(of_schedules).collect_tree();

    let mut all = Vec::new();
    let mut add = |kind, owner: &Name, name: &Name| {
        all.push(MessageType { kind, owner: owner.clone(), name: name.clone() })
    };
    for (owner, def) in &app.aggregates {
        for name in def.commands.keys().filter(|name| !internal.contains(&(owner, name))) {
            add(MessageKind::Command, owner, name);
        }
        // Another program publishes the events of an aggregate without commands.
        if def.commands.is_empty() {
            for name in def.events.keys() {
                add(MessageKind::Event, owner, name);
            }
        }
    }
    for (owner, def) in &app.sagas {
        for trigger in def.on_event.keys() {
            if let Trigger::Signal { signal } = trigger {
                add(MessageKind::Signal, owner, signal);
            }
        }
    }
    all
}

/// The names that follow `prefix` in the programs with which sagas handle this outcome of an effect.
fn fields_read(effect: &Name, outcome: &str, prefix: &str, app: &App, sources: &Sources) -> BTreeSet<String> {
    let mut fields = BTreeSet::new();
    for (saga, def) in &app.sagas {
        for (step, kind) in def.steps() {
            if matches!(kind, WorkKind::Effect { effect: called } if called == effect) {
                let program = sources.text("saga", saga, "on_event", &format!("{step}.{outcome}"));
                let names = program.split(prefix).skip(1).map(leading_identifier);
                fields.extend(names.filter(|name| !name.is_empty()));
            }
        }
    }
    fields
}

fn leading_identifier(text: &str) -> String {
    text.chars().take_while(|c| c.is_ascii_alphanumeric() || *c == '_').collect()
}

/// A service that succeeds, and whose responses have the fields that sagas read.
fn service(def: &EffectDef, app: &App, sources: &Sources) -> Service {
    let fields = |outcome, prefix| fields_read(&def.name, outcome, prefix, app, sources).into_iter();
    let refused = |prefix| fields("failed", prefix).map(|field| (field, "refused")).collect::<Value>();
    let refusal = match def.worker() {
        Some(_) => json!({ "error": "refused", "details": refused("event.payload.details.") }),
        None => refused("event.payload.body."),
    };
    let body = if def.response_headers().is_empty() { "event.payload." } else { "event.payload.body." };

    Service {
        response: None,
        callback: None,
        fields_read: fields("succeeded", body).collect(),
        refusal,
        // The worst service that the delivery allows: `at_most_once` is for those that ignore idempotency keys.
        keys_ms: if def.delivery == Delivery::AtMostOnce { 0 } else { u64::MAX },
        latency_ms: def.timeout_ms.min(10),
        faults: RequestFault::ALL.to_vec(),
    }
}
