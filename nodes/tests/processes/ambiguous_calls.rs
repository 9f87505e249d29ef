//! A call times out, and the service refuses the retry. The first attempt may have been carried out, so it is compensated or
//! needs manual action.

use crate::world::World;
use async_nats::{HeaderMap, Message, Subscriber};
use cloudlysis_testkit::shop::Command;
use cloudlysis_testkit::{PATIENCE, eventually};
use futures_util::StreamExt;
use serde_json::Value;
use tokio::time::timeout;

const APP: &str = "
app: shop
vars: { services: \"http://127.0.0.1:1\", services_host: \"127.0.0.1:1\" }
egress: [ \"${var:services_host}\", \"nats:payments.*\", \"nats:parcels.*\" ]
";

const CHARGE: &str = "
effect: charge_card
nats: { subject: payments.charge, body: { order: = command.payload.order } }
timeout_ms: 4000
retry: { backoff_ms: 20, backoff_ms_max: 50 }
";

const REFUND: &str = "
effect: refund_card
nats: { subject: payments.refund, body: { order: = command.payload.order } }
";

/// An effect without a compensation.
const SHIP: &str = "
effect: ship_parcel
nats: { subject: parcels.ship, body: { order: = command.payload.order } }
timeout_ms: 4000
retry: { backoff_ms: 20, backoff_ms_max: 50 }
";

async fn next(requests: &mut Subscriber) -> Message {
    timeout(PATIENCE, requests.next()).await.expect("in time").expect("a request")
}

pub(crate) async fn ambiguous_calls_are_compensated_or_need_manual_action(world: World) {
    let app = world.application_with(&[
        ("app.yaml", APP),
        ("effects/charge_card.yaml", CHARGE),
        ("effects/refund_card.yaml", REFUND),
        ("effects/ship_parcel.yaml", SHIP),
    ]);
    let app = app.to_str().expect("a path that is text");
    // The effects are dispatched as messages. These must also say whether a compensation exists.
    let mut node = world.start_dev_of(app, "data", &["--hand-over", "broker"]).await;
    node.ready().await;
    let client = async_nats::connect(world.broker_url()).await.expect("any client may join");
    let mut payments = client.subscribe("payments.*").await.expect("subscribed");
    let mut parcels = client.subscribe("parcels.*").await.expect("subscribed");
    client.flush().await.expect("known to the broker");
    let response = async |message: &Message, code: &str| {
        let mut headers = HeaderMap::new();
        if code != "200" {
            headers.insert("Nats-Service-Error", "as the code says");
            headers.insert("Nats-Service-Error-Code", code);
        }
        let reply = message.reply.clone().expect("a reply subject");
        client.publish_with_headers(reply, headers, r#"{"id":"p-1"}"#.into()).await.expect("sent");
    };

    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    // The first charge is carried out, but the response comes too late.
    next(&mut payments).await;
    response(&next(&mut payments).await, "409").await;
    response(&next(&mut payments).await, "404").await;
    let refund = next(&mut payments).await;
    assert_eq!(refund.subject.as_str(), "payments.refund");
    response(&refund, "200").await;
    shop.order_becomes("acme", "o-1", "cancelled").await;

    shop.accepted(&Command::place("acme", "o-2")).await;
    response(&next(&mut payments).await, "200").await;
    next(&mut parcels).await;
    response(&next(&mut parcels).await, "404").await;
    let listed = ["ls", "--stage", "parked", "--json"];
    let parcel: Value = eventually("the parcel is parked", async || {
        let (_, output) = node.run_for_acme(&world, "effect", &listed).await;
        serde_json::from_str(output.trim()).map_err(|_| output)
    })
    .await;
    assert!(
        parcel["reason"].as_str().is_some_and(|reason| reason.contains("may have been carried out")),
        "{parcel}"
    );

    let (_, output) = node.run_for_acme(&world, "audit", &["effects"]).await;
    let line = |effect: &str| output.lines().find(|line| line.contains(&format!("maybe {effect}")));
    assert!(line("charge_card").is_some_and(|line| line.contains("its result says")), "{output}");
    assert!(line("ship_parcel").is_some_and(|line| line.contains("may have been carried out")), "{output}");
    let id = parcel["command_id"].as_str().expect("an id");
    let settle = ["settle", id, "succeeded", "--payload", r#"{"id":"p-1"}"#, "--reason", "it was sent"];
    assert_eq!(node.run_for_acme(&world, "effect", &settle).await.0, Some(0));
    node.shop().order_becomes("acme", "o-2", "shipped").await;
}
