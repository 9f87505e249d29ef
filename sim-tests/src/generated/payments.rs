//! The part of a generated application that moves money: each bill of a customer must be charged once, with its own amount.
//!
//! ```text
//! billed ─► state ─► [shipped] ─► [timer] ─► [child ─► its state ─► [timer]] ─► [job] ─► [result of the child] ─► call
//!    └─► view `revenue`
//! ```
//!
//! The seed chooses the parts in brackets, and for each program whether it copies a whole object or reads an optional field. The
//! amount comes from `billed`, or from the later event `shipped`.

use super::amounts::{Carrier, Form};
use super::manifests::{as_yaml, file};
use super::{Feature, Shape};
use cloudlysis_core::manifest::SourceFile;
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const CUSTOMER: &str = "customer";
/// The effect that charges a bill, and its steps.
pub(crate) const PAY: &str = "pay";
/// The job that responds with the amount that it gets.
pub(crate) const QUOTE: &str = "quote";
/// The child saga. Its instances have the ids of their bills.
pub(crate) const SETTLEMENT: &str = "settlement";
/// The view with the sum of all bills of a tenant, in cents.
pub(crate) const REVENUE: &str = "revenue";
pub(crate) const SHIPPED: &str = "shipped";

const BILLING: &str = "billing";
const PAUSES_MS: [u64; 4] = [50, 1_500, 5_000, 15_000];

/// The parts that the amount passes. All versions have the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Route {
    /// The bills of a customer are runs of one instance. Otherwise each bill has its own instance.
    pub has_many_runs: bool,
    pub awaits_shipment: bool,
    /// The amount comes from `shipped`.
    pub is_late: bool,
    pause_ms: Option<u64>,
    child: Option<Child>,
    has_job: bool,
    has_view: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Child {
    /// A signal can change its state during the pause.
    pause_ms: Option<u64>,
    /// It makes the call. Otherwise it returns the amount to its parent.
    pays: bool,
}

impl Route {
    pub fn of(shape: &Shape) -> Self {
        let has = |feature, part: &str| shape.has(feature) && !shape.rng_of(part).one_in(4);
        let pause_ms = |part: &str| {
            let rng = &mut shape.rng_of(part);
            (!rng.one_in(4)).then(|| *rng.pick(&PAUSES_MS))
        };

        let awaits_shipment = has(Feature::Events, "shipment");
        let child = Child { pause_ms: pause_ms("child's pause"), pays: shape.rng_of("payer").one_in(2) };
        Self {
            has_many_runs: has(Feature::ManyRuns, "runs of bills"),
            awaits_shipment,
            is_late: awaits_shipment && shape.rng_of("late amount").one_in(3),
            pause_ms: pause_ms("pause"),
            child: has(Feature::Children, "settlement").then_some(child),
            has_job: has(Feature::Jobs, "quote"),
            has_view: shape.rng_of("revenue").one_in(2),
        }
    }

    /// Whether a program reads the amount from this carrier.
    pub fn has(&self, carrier: Carrier) -> bool {
        match carrier {
            Carrier::Event | Carrier::Call => true,
            Carrier::State => self.pause_ms.is_some() || (self.awaits_shipment && !self.is_late),
            Carrier::ChildPayload => self.child.is_some(),
            Carrier::ChildState => self.child.is_some_and(|child| child.pause_ms.is_some()),
            Carrier::JobResult => self.has_job,
            Carrier::ChildResult => self.child.is_some_and(|child| !child.pays),
        }
    }
}

/// What can differ between two versions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Payments {
    /// The forms that are not the default.
    pub(super) forms: BTreeMap<Carrier, Form>,
    /// The earlier forms of the events that an upcast converts.
    pub(super) upcasts: Vec<Form>,
    /// By the state of a saga, the earlier form that its `migrate` converts.
    pub(super) migrations: BTreeMap<Carrier, Form>,
    /// The sagas with `auto_migrate`, each by its state.
    pub(super) auto_migrated: Vec<Carrier>,
    /// What the saga adds to each bill.
    pub surcharge_cents: i64,
    /// A field that no program reads.
    pub(super) note: usize,
    /// The numbers of the deployments that have renamed the start event, and the last one that has renamed the saga.
    pub(super) event_renamed_by: Vec<usize>,
    pub(crate) saga_renamed_by: usize,
    /// The last deployment that has changed the URL of the charge.
    pub(super) service_moved_by: usize,
}

/// A name, after this deployment has changed it.
fn renamed(name: &str, deployment: usize) -> String {
    if deployment == 0 { name.to_owned() } else { format!("{name}{deployment}") }
}

/// Whether this is the saga that the bills start, under any of its names, or its child.
pub(crate) fn is_of_bills(saga: &str) -> bool {
    saga.starts_with(BILLING) || saga == SETTLEMENT
}

impl Payments {
    pub fn form(&self, carrier: Carrier) -> Form {
        self.forms.get(&carrier).copied().unwrap_or_default()
    }

    pub fn start_event(&self) -> String {
        renamed("billed", self.event_renamed_by.last().copied().unwrap_or(0))
    }

    /// All that can change a charge.
    pub fn without_notes(&self) -> Self {
        Self { note: 0, service_moved_by: 0, auto_migrated: Vec::new(), ..self.clone() }
    }

    /// Whether it has the start event of another version, under that name or as `renamed_from`.
    pub fn knows_events_of(&self, other: &Self) -> bool {
        self.event_renamed_by.starts_with(&other.event_renamed_by)
    }

    pub(super) fn files(&self, shape: &Shape) -> Vec<SourceFile> {
        let writer = Writer { shape, route: Route::of(shape), payments: self };
        let Route { child, has_job, has_view, .. } = writer.route;

        let mut manifests = vec![writer.customer(), writer.billing(), writer.pay()];
        manifests.extend(child.map(|child| writer.settlement(child)));
        manifests.extend(has_job.then(|| writer.quote()));
        manifests.extend(has_view.then(|| writer.revenue()));
        manifests
    }
}

/// An object with the id of a bill and its amount, as a program reads it.
#[derive(Clone, Copy)]
struct Source {
    object: &'static str,
    /// `None` for the command of a client.
    carrier: Option<Carrier>,
    added_cents: i64,
}

const fn payload_of(carrier: Carrier) -> Source {
    Source { object: "event.payload", carrier: Some(carrier), added_cents: 0 }
}

const fn state_of(carrier: Carrier) -> Source {
    Source { object: "state", ..payload_of(carrier) }
}

/// Writes the manifests of one version.
struct Writer<'w> {
    shape: &'w Shape,
    route: Route,
    payments: &'w Payments,
}

impl Writer<'_> {
    fn form(&self, carrier: Option<Carrier>) -> Form {
        carrier.map(|carrier| self.payments.form(carrier)).unwrap_or_default()
    }

    /// Whether the readers of this source use a feature.
    fn uses(&self, feature: Feature, source: Source) -> bool {
        let reader = format!("{} {:?}", feature.as_str(), source.carrier);
        self.shape.has(feature) && !self.shape.rng_of(&reader).one_in(3)
    }

    /// The expression for the amount of a source, in another form.
    fn amount(&self, source: Source, to: Form) -> String {
        let from = self.form(source.carrier);
        let value = from.read(source.object, self.uses(Feature::OptionalReads, source));
        from.convert(&value, to, source.added_cents)
    }

    /// The template for an object with the bill of a source. `None` stands for the form of workers and of the service.
    fn copy(&self, source: Source, to: Option<Carrier>) -> Value {
        let to = self.form(to);
        let is_equal = self.form(source.carrier) == to && source.added_cents == 0;
        if is_equal && self.uses(Feature::WholePayloads, source) {
            return json!(format!("= {}", source.object));
        }
        json!({ "order": format!("= {}.order", source.object), to.field(): format!("= {}", self.amount(source, to)) })
    }

    /// The template for a state. It has the amount only if a later program reads it.
    fn state(&self, source: Source, state: Carrier) -> Value {
        if self.route.has(state) { self.copy(source, Some(state)) } else { only_id() }
    }

    fn customer(&self) -> SourceFile {
        let command = Source { object: "command.payload", carrier: None, added_cents: 0 };
        let payload = self.copy(command, Some(Carrier::Event));
        let form = self.payments.form(Carrier::Event);

        let upcast = |earlier: &Form| {
            let amount = earlier.convert(&earlier.read("event.payload", false), form, 0);
            json!({
                "when": format!("has(event.payload.{})", earlier.field()),
                "payload": { "order": "= event.payload.order", form.field(): format!("= {amount}") },
            })
        };
        let mut shipped = json!({});
        if !self.payments.upcasts.is_empty() {
            shipped["upcast"] = self.payments.upcasts.iter().map(upcast).collect();
        }

        let mut billed = shipped.clone();
        if let Some((_, earlier)) = self.payments.event_renamed_by.split_last() {
            billed["renamed_from"] = [0].iter().chain(earlier).map(|by| renamed("billed", *by)).collect();
        }

        let schema = json!({
            "type": "object",
            "required": ["order", "cents"],
            "properties": { "order": { "type": "string" }, "cents": { "type": "integer" } },
        });
        let manifest = json!({
            "aggregate": CUSTOMER,
            "initial_state": {},
            "schemas": { "commands": { "bill": schema, "ship": schema } },
            "commands": {
                "bill": { "events": [{ "type": self.payments.start_event(), "payload": payload }] },
                "ship": { "events": [{ "type": SHIPPED, "payload": payload }] },
            },
            "events": { self.payments.start_event(): billed, SHIPPED: shipped },
        });
        file("aggregates/customer.yaml", &as_yaml(&manifest))
    }

    fn billing(&self) -> SourceFile {
        let Route { has_many_runs, awaits_shipment, is_late, pause_ms, child, .. } = self.route;
        let event = Source { added_cents: self.payments.surcharge_cents, ..payload_of(Carrier::Event) };
        let state = state_of(Carrier::State);
        let billed = format!("{CUSTOMER}.{}", self.payments.start_event());
        let shipped = format!("{CUSTOMER}.{SHIPPED}");

        let next_step = |source| match child {
            Some(_) => {
                let payload = self.copy(source, Some(Carrier::ChildPayload));
                let saga = json!({ "name": SETTLEMENT, "id": format!("= {}.order", source.object), "payload": payload });
                json!({ "work": [{ "name": "settle", "saga": saga }] })
            }
            None => self.quote_or_pay(source),
        };
        let after_events = |source| pause_ms.map_or_else(|| next_step(source), pause);
        let keeping_amount = |mut case: Value| {
            case["state"] = self.state(event, Carrier::State);
            case
        };

        let mut on_event = json!({});
        if awaits_shipment {
            let (start, mut shipment) = if is_late {
                (json!({ "state": only_id() }), keeping_amount(after_events(event)))
            } else {
                (keeping_amount(json!({})), after_events(state))
            };
            shipment["when"] = json!("event.payload.order == state.order");
            on_event[&billed] = start;
            on_event[&shipped] = json!([shipment]);
        } else {
            on_event[&billed] = keeping_amount(after_events(event));
        }
        if pause_ms.is_some() {
            on_event["pause.fired"] = next_step(state);
        }

        match child {
            Some(Child { pays: true, .. }) => add_outcomes(&mut on_event, "settle", complete()),
            Some(Child { pays: false, .. }) => {
                add_outcomes(&mut on_event, "settle", self.call(payload_of(Carrier::ChildResult)));
                add_outcomes(&mut on_event, PAY, complete());
            }
            None => self.add_job_and_call(&mut on_event),
        }

        let id = if has_many_runs { "event.aggregate_id" } else { "event.payload.order" };
        let mut correlate = json!({ &billed: id });
        if awaits_shipment {
            correlate[&shipped] = json!(id);
        }
        let manifest = json!({
            "saga": renamed(BILLING, self.payments.saga_renamed_by),
            "runs": if has_many_runs { "many" } else { "one" },
            "correlate": correlate,
            "starts_on": [billed],
            "on_event": on_event,
        });
        self.saga_file(manifest, Carrier::State)
    }

    fn settlement(&self, child: Child) -> SourceFile {
        let returning =
            |source| json!({ "complete": true, "result": self.copy(source, Some(Carrier::ChildResult)) });
        let next_step = |source| {
            if child.pays || self.route.has_job { self.quote_or_pay(source) } else { returning(source) }
        };

        let payload = payload_of(Carrier::ChildPayload);
        let mut start = child.pause_ms.map_or_else(|| next_step(payload), pause);
        start["state"] = self.state(payload, Carrier::ChildState);

        let mut on_event = json!({ "parent.started": start });
        if child.pause_ms.is_some() {
            on_event["pause.fired"] = next_step(state_of(Carrier::ChildState));
            on_event["signal.go"] = json!({ "set": { "is_urgent": true } });
        }
        if child.pays {
            self.add_job_and_call(&mut on_event);
        } else if self.route.has_job {
            add_outcomes(&mut on_event, QUOTE, returning(payload_of(Carrier::JobResult)));
        }

        let manifest = json!({ "saga": SETTLEMENT, "starts_on": ["parent.started"], "on_event": on_event });
        self.saga_file(manifest, Carrier::ChildState)
    }

    /// The case that requests the job, or else the call.
    fn quote_or_pay(&self, source: Source) -> Value {
        if !self.route.has_job {
            return self.call(source);
        }
        json!({ "work": [{ "name": QUOTE, "effect": { "name": QUOTE, "payload": self.copy(source, None) } }] })
    }

    fn call(&self, source: Source) -> Value {
        let payload = self.copy(source, Some(Carrier::Call));
        json!({ "work": [{ "name": PAY, "effect": { "name": PAY, "payload": payload } }] })
    }

    fn add_job_and_call(&self, on_event: &mut Value) {
        if self.route.has_job {
            add_outcomes(on_event, QUOTE, self.call(payload_of(Carrier::JobResult)));
        }
        add_outcomes(on_event, PAY, complete());
    }

    /// Adds what both sagas have for their deployments. `state` is the carrier of this saga.
    fn saga_file(&self, mut manifest: Value, state: Carrier) -> SourceFile {
        let Payments { migrations, auto_migrated, note, .. } = self.payments;
        manifest["on_event"]["signal.note"] = json!({ "set": { "note": note } });
        manifest["auto_migrate"] = json!(auto_migrated.contains(&state));

        if let Some(earlier) = migrations.get(&state) {
            let form = self.payments.form(state);
            let amount = earlier.convert(&earlier.read("state", false), form, 0);
            let when = format!("has(state.{})", earlier.field());
            manifest["migrate"] = json!([{ "when": when, "set": { form.field(): format!("= {amount}") } }]);
        }
        file(&format!("sagas/{}.yaml", manifest["saga"].as_str().unwrap_or_default()), &as_yaml(&manifest))
    }

    fn pay(&self) -> SourceFile {
        let url = if self.shape.has(Feature::ComputedUrls) {
            "= 'http://127.0.0.1:7070/' + urlEncode(command.payload.order) + '/payments/charges'"
        } else {
            "http://127.0.0.1:7070/payments/charges"
        };
        let url = match self.payments.service_moved_by {
            0 => url.to_owned(),
            deployment => url.replace(":7070/", &format!(":7070/v{deployment}/")),
        };
        let body = self.copy(Source { object: "command.payload", ..payload_of(Carrier::Call) }, None);

        let manifest = json!({
            "effect": PAY,
            "http": { "method": "POST", "url": url, "body": body },
            "timeout_ms": 1_000,
            "retry": { "backoff_ms": 50, "backoff_ms_max": 1_000 },
        });
        file("effects/pay.yaml", &as_yaml(&manifest))
    }

    fn quote(&self) -> SourceFile {
        let field = self.payments.form(Carrier::JobResult).field();
        let properties = json!({ "order": { "type": "string" }, &field: { "type": "integer" } });
        let required = Vec::from_iter(self.shape.rng_of("required quote").one_in(2).then_some(&field));

        let manifest = json!({
            "effect": QUOTE,
            "worker": { "heartbeat": "1s", "timeout": "4s" },
            "retry": { "backoff_ms": 50, "backoff_ms_max": 1_000 },
            "schemas": { "response": { "type": "object", "properties": properties, "required": required } },
        });
        file("effects/quote.yaml", &as_yaml(&manifest))
    }

    fn revenue(&self) -> SourceFile {
        let cents = self.amount(payload_of(Carrier::Event), Form::default());
        let row = json!({ "cents": format!("= (view == null ? 0 : view.cents) + {cents}") });
        let billed = format!("{CUSTOMER}.{}", self.payments.start_event());

        let manifest = json!({ "projection": REVENUE, "on": { billed: { "view_id": "'all'", "project": { "view": row } } } });
        file("projections/revenue.yaml", &as_yaml(&manifest))
    }
}

fn pause(after_ms: u64) -> Value {
    json!({ "timers": [{ "name": "pause", "after": format!("{after_ms}ms") }] })
}

fn only_id() -> Value {
    json!({ "order": "= event.payload.order" })
}

fn complete() -> Value {
    json!({ "complete": true })
}

fn add_outcomes(on_event: &mut Value, step: &str, success: Value) {
    on_event[format!("{step}.succeeded")] = success;
    on_event[format!("{step}.failed")] = json!({ "compensate": true });
}
