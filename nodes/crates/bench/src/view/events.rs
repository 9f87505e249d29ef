//! Fills the event stream with the orders of a shop, and reads it as a consumer that does no work.

use super::failed;
use crate::error::BenchError;
use async_nats::{Client, HeaderMap};
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Event, EventMessage};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::json;
use std::time::{Duration, Instant};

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
    let jetstream = &async_nats::jetstream::new(client.clone());
    let sent = stream::iter(0..events).map(message).then(|message| async move {
        let mut headers = HeaderMap::new();
        message.context.headers(&message.tenant).iter().for_each(|(name, value)| headers.insert(name, value));
        jetstream
            .publish_with_headers(message.route().subject().to_string(), headers, message.encode().into())
            .await
    });
    let acks = sent.map_ok(IntoFuture::into_future).try_buffered(500);
    acks.try_for_each(|_| async { Ok(()) }).await.map_err(failed("publishing"))
}

/// Pulls all events with two open requests, and acknowledges each one.
pub(super) async fn pull_and_ack(
    client: &Client,
    events: u64,
    batch: u64,
) -> Result<Duration, async_nats::Error> {
    let api = |verb: &str| format!("$JS.API.CONSUMER.{verb}.AGGREGATE_EVENTS.bare");
    let config = json!({ "durable_name": "bare", "ack_policy": "explicit", "max_ack_pending": 4 * batch });
    client
        .request(
            api("CREATE"),
            json!({ "stream_name": "AGGREGATE_EVENTS", "config": config }).to_string().into(),
        )
        .await?;

    let inbox = client.new_inbox();
    let mut deliveries = client.subscribe(inbox.clone()).await?;
    let started = Instant::now();
    let request = json!({ "batch": batch, "expires": 30_000_000_000_u64 }).to_string();
    let pull = || client.publish_with_reply(api("MSG.NEXT"), inbox.clone(), request.clone().into());

    // The loop makes the second request at once, and another one after each batch.
    pull().await?;
    for received in 0..events {
        if received.is_multiple_of(batch) {
            pull().await?;
        }
        let ack = deliveries
            .next()
            .await
            .and_then(|message| message.reply)
            .ok_or("the broker has ended the pull")?;
        client.publish(ack, "+ACK".into()).await?;
    }
    let took = started.elapsed();

    client.request(api("DELETE"), "".into()).await?;
    Ok(took)
}
