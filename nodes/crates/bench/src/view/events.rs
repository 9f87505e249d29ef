//! Fills the event stream with the orders of a shop.

use super::failed;
use crate::error::BenchError;
use crate::jetstream;
use async_nats::{Client, HeaderMap};
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Event, EventMessage};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use serde_json::json;

/// This many orders are open at the same time. Each has four events.
const OPEN_ORDERS: u64 = 100;

/// The message at a position of the stream. A batch of [`OPEN_ORDERS`] orders takes each of its four steps together.
fn message(nth: u64) -> EventMessage {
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

    EventMessage {
        tenant: TenantId::default_tenant(),
        aggregate: "order".parse().expect("a name"),
        id: format!("o-{order}").parse().expect("an id"),
        version: step + 1,
        events: vec![Event { kind: kind.parse().expect("a name"), payload }],
        command_id: Some(CommandId::derive(&[&nth.to_string()])),
        timestamp: Some("2026-12-24T18:00:00.000Z".to_owned()),
        context: Context::generate(&order.to_string()),
        caller: None,
        reply: None,
    }
}

/// Publishes this number of event messages, and waits until the broker has acknowledged all of them.
pub(super) async fn publish(client: &Client, events: u64) -> Result<(), BenchError> {
    let messages = (0..events).map(message).map(|message| {
        let mut headers = HeaderMap::new();
        message.context.headers(&message.tenant).iter().for_each(|(name, value)| headers.insert(name, value));
        (message.route().subject().to_string(), headers, message.encode().into())
    });

    jetstream::publish(client, 500, messages).await.map_err(failed("publishing"))?;
    Ok(())
}
