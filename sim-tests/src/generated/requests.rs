//! What the clients of a generated application send, and when. Only a shipment waits for another request.

use super::payments::SETTLEMENT;
use super::saga::SIGNAL;
use super::{Feature, Shape};
use crate::workload::tenant;
use cloudlysis_core::wire::id::{EntityId, TenantId};
use cloudlysis_io_sim::rng::Rng;
use serde_json::{Value, json};

/// So few that entities compete for them.
const LABELS: [&str; 2] = ["red", "blue"];
const LABEL_PERIOD_MS: u64 = 1_500;
/// The time of the last bill.
const BILLS_MS: u64 = 10_000;

/// The command that erases an entity.
pub(crate) const FORGET: &str = "forget";

/// The round in the path of an event that no saga may get.
pub(crate) const TAKEN: &str = "version-is-taken";
/// The path of an event that follows the erasure of its entity. No saga may get it either.
pub(crate) const LATE: &str = "follows-the-erasure";

#[derive(Clone, PartialEq, Debug)]
pub struct Request {
    pub at_ms: u64,
    pub tenant: TenantId,
    /// The tenants use the same ids.
    pub entity: EntityId,
    /// The idempotency key. The entities use the same keys.
    pub key: String,
    pub message: Message,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Message {
    Command {
        name: &'static str,
        payload: Value,
    },
    Signal {
        saga: String,
        name: &'static str,
    },
    /// A delivery of the webhook.
    Delivery,
    /// The command `touch` from this caller.
    FromCaller(&'static str),
    /// The event `opened` with this payload, from another producer.
    Event(Value),
    /// The same, with the version and the command id of the last message of the entity.
    EventWithTakenVersion(Value),
    /// The command `ask` for the tally with the id of the entity.
    Ask,
    /// A bill for the customer with the id of the entity. The key is its id. Its shipment follows when it is accepted.
    Bill {
        cents: i64,
        shipped_after_ms: u64,
    },
}

/// All requests of a world with this many tenants.
pub fn draw(shape: &Shape, tenants: u64) -> Vec<Request> {
    let mut requests = Vec::new();
    for number in 0..shape.entities {
        let tenant = tenant(number % tenants);
        let entity = EntityId::parse(&format!("e{}", number / tenants)).expect("an id");
        let rng = &mut shape.rng_of(&format!("entity {number}"));

        let mut at_ms = 0;
        for round in 0..rng.within(1, 3) {
            let pause_ms_max = *rng.pick(&[30, 1_000, 5_000]);
            at_ms += rng.within(0, pause_ms_max);

            for (at_ms, kind, message) in draw_round(shape, rng, (&tenant, &entity), round, at_ms) {
                let key = format!("{kind}-{round}");
                requests.push(Request {
                    at_ms,
                    tenant: tenant.clone(),
                    entity: entity.clone(),
                    key,
                    message,
                });
            }
        }

        if rng.one_in(2) && shape.has(Feature::Erasures) {
            let latest_ms = *rng.pick(&[100, 2_000, 8_000]);
            let message = Message::Command { name: FORGET, payload: Value::Null };
            requests.push(Request {
                at_ms: at_ms + rng.within(0, latest_ms),
                tenant: tenant.clone(),
                entity: entity.clone(),
                key: FORGET.to_owned(),
                message,
            });
        }

        // The callers of every other entity import one row.
        let mut attempts = attempts_at_row().into_iter().filter(|_| number % 2 == 1);
        for (at_ms, message) in draw_other_senders(shape, (&tenant, &entity), at_ms) {
            let attempt = matches!(message, Message::FromCaller(_)).then(|| attempts.next()).flatten();
            let key = attempt.unwrap_or_else(|| "shared".to_owned());
            requests.push(Request { at_ms, tenant: tenant.clone(), entity: entity.clone(), key, message });
        }
    }

    if shape.has(Feature::Payments) {
        requests.extend((0..shape.bills).flat_map(|number| draw_bill(shape, number, tenants)));
    }
    requests
}

/// A bill with an amount of its own, and a signal for its child saga. Some bills come in bursts.
fn draw_bill(shape: &Shape, number: u64, tenants: u64) -> [Request; 2] {
    let rng = &mut shape.rng_of(&format!("bill {number}"));
    let burst_ms = shape.rng_of(&format!("burst {}", rng.below(2))).within(0, BILLS_MS);
    let at_ms = if rng.one_in(2) { burst_ms } else { rng.within(0, BILLS_MS) };

    let tenant = tenant(rng.below(tenants));
    let id = format!("bill-{number:02}");
    let cents = 1_200 + 1_100 * number.cast_signed();
    let bill = Request {
        at_ms,
        tenant: tenant.clone(),
        entity: EntityId::parse(&format!("c{}", rng.below(2))).expect("an id"),
        key: id.clone(),
        message: Message::Bill { cents, shipped_after_ms: *rng.pick(&[0, 500, 4_000, 12_000]) },
    };

    let signal = Request {
        at_ms: at_ms + rng.within(0, 3_000),
        tenant,
        entity: EntityId::parse(&id).expect("an id"),
        key: "signal".to_owned(),
        message: Message::Signal { saga: SETTLEMENT.to_owned(), name: SIGNAL },
    };
    [bill, signal]
}

/// The command ids of a row: in a file of rejected rows, in such a file of an earlier release, and in its own file.
fn attempts_at_row() -> [String; 3] {
    let [current, earlier] = ["a", "b"].map(|digit| format!("import-{}-1", digit.repeat(32)));
    [format!("{current}-a1-ee"), format!("{earlier}-b1-ee"), current]
}

/// The messages of named callers and of another producer, with their times. The last round of the entity begins at `last_ms`.
fn draw_other_senders(
    shape: &Shape,
    (tenant, id): (&TenantId, &EntityId),
    last_ms: u64,
) -> Vec<(u64, Message)> {
    let rng = &mut shape.rng_of(&format!("senders of {tenant} {id}"));
    let start = start_of((tenant, id), "other", rng);
    let all = [
        (Feature::OtherProducer, Message::Event(start)),
        (Feature::Callers, Message::FromCaller("key:anna")),
        (Feature::Callers, Message::FromCaller("key:ben")),
        (Feature::Callers, Message::FromCaller("key:ben")),
    ];

    let latest_ms = *rng.pick(&[10, last_ms + 4_000]);
    let timed =
        all.map(|(feature, message)| shape.has(feature).then_some((rng.within(0, latest_ms), message)));
    let mut messages = Vec::from_iter(timed.into_iter().flatten());

    let taken = Message::EventWithTakenVersion(start_of((tenant, id), TAKEN, rng));
    for (feature, message) in [(Feature::OtherProducer, taken), (Feature::Erasures, Message::Ask)] {
        let at_ms = rng.within(0, last_ms + 2_000);
        messages.extend(shape.has(feature).then_some((at_ms, message)));
    }
    messages
}

/// The payload of a start event.
fn start_of((tenant, id): (&TenantId, &EntityId), round: &str, rng: &mut Rng) -> Value {
    json!({ "id": id, "path": format!("{id}.{round}"), "luck": rng.below(5), "email": email_of(tenant, id) })
}

/// A start of the sagas, and the messages that follow it: each with its time and its kind.
fn draw_round(
    shape: &Shape,
    rng: &mut Rng,
    (tenant, id): (&TenantId, &EntityId),
    round: u64,
    at_ms: u64,
) -> Vec<(u64, &'static str, Message)> {
    let mut start = start_of((tenant, id), &round.to_string(), rng);
    if shape.has(Feature::Races) && start["luck"] == 4 {
        start["again"] = json!(format!("{id}.{round}.again"));
    }

    let signal = |saga: &str| Message::Signal { saga: saga.to_owned(), name: SIGNAL };
    let mut touch = json!({ "path": start["path"], "email": start["email"] });
    if !(shape.has(Feature::Mistakes) && shape.rng_of(&touch.to_string()).one_in(4)) {
        touch["id"] = json!(id);
    }
    let mut messages = vec![(at_ms, "open", Message::Command { name: "open", payload: start })];

    let followers = [
        (Feature::Events, "touch", Message::Command { name: "touch", payload: touch }, 4_000),
        (Feature::Signals, "signal", signal("root1"), 3_000),
        (Feature::Signals, "signal", signal("root2"), 3_000),
        // The sender repeats each delivery.
        (Feature::Webhooks, "delivery", Message::Delivery, 1_000),
        (Feature::Webhooks, "delivery", Message::Delivery, 6_000),
        (Feature::Races, "waive", signal("dues"), 4_000),
        (Feature::Erasures, "complain", Message::Command { name: "complain", payload: Value::Null }, 3_000),
    ];
    for (feature, kind, message, delay_ms_max) in followers {
        let after_ms = rng.within(0, delay_ms_max);
        if shape.has(feature) || (feature == Feature::Events && shape.has(Feature::Races)) {
            messages.push((at_ms + after_ms, kind, message));
        }
    }

    // The event comes soon after the signal, so that a timer falls between them.
    if let Some((touched_ms, ..)) = messages.get(1).filter(|_| shape.has(Feature::Races)) {
        let approved_ms = touched_ms.saturating_sub(rng.within(0, 1_000));
        messages.push((approved_ms, "approve", signal("trial")));
    }

    // All entities ask at the same time, so that their claims are open together.
    let payload = json!({ "label": rng.pick(&LABELS) });
    if shape.has(Feature::UniqueValues) {
        messages.push(((round + 1) * LABEL_PERIOD_MS, "label", Message::Command { name: "label", payload }));
    }
    messages
}

/// The personal data of an entity. Its start events have it.
pub(crate) fn email_of(tenant: &TenantId, id: &EntityId) -> String {
    format!("{id}@{}.example.com", tenant.token())
}
