//! Fills the event stream with the orders of a shop.

use super::failed;
use crate::error::BenchError;
use crate::jetstream;
use async_nats::{Client, HeaderMap};
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Event, EventMessage};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use serde_json::{Value, json};

/// This many orders are open at the same time. Each has four events.
const OPEN_ORDERS: u64 = 100;

/// The message at a position of the stream. A batch of [`OPEN_ORDERS`] orders takes each of its four steps together.
pub(super) fn of_order(nth: u64) -> EventMessage {
    let order = nth / (4 * OPEN_ORDERS) * OPEN_ORDERS + nth % OPEN_ORDERS;
    let step = nth / OPEN_ORDERS % 4;
    let (kind, payload) = match step {
        // The prime number scatters the amounts.
        0 => ("order_placed", json!({ "sku": "tea", "qty": 2, "cents": order * 7_919 % 20_000 })),
        1 => ("order_confirmed", json!(null)),
        2 => ("order_invoiced", json!({ "invoice": format!("inv-{order}") })),
        _ if order.is_multiple_of(10) => ("order_cancelled", json!({ "reason": "customer" })),
        _ => ("order_shipped", json!({ "parcel": format!("p-{order}") })),
    };

    message("order", &format!("o-{order}"), step + 1, kind, payload)
}

pub(super) fn message(aggregate: &str, id: &str, version: u64, kind: &str, payload: Value) -> EventMessage {
    EventMessage {
        tenant: TenantId::default_tenant(),
        aggregate: aggregate.parse().expect("a name"),
        id: id.parse().expect("an id"),
        version,
        events: vec![Event { kind: kind.parse().expect("a name"), payload }],
        command_id: Some(CommandId::derive(&[id, kind])),
        timestamp: Some("2026-12-24T18:00:00.000Z".to_owned()),
        context: Context::generate(id),
        caller: None,
        reply: None,
    }
}

/// Publishes event messages, and waits until the broker has acknowledged all of them.
pub(super) async fn publish(
    client: &Client,
    messages: impl Iterator<Item = EventMessage> + Send,
) -> Result<(), BenchError> {
    let messages = messages.map(|message| {
        let mut headers = HeaderMap::new();
        message.context.headers(&message.tenant).iter().for_each(|(name, value)| headers.insert(name, value));
        (message.route().subject().to_string(), headers, message.encode().into())
    });

    jetstream::publish(client, 500, messages).await.map_err(failed("publishing"))?;
    Ok(())
}
