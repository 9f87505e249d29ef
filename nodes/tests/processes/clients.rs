//! The published client async-nats uses the broker of a running shop.

use crate::world::World;
use async_nats::HeaderMap;
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, PullConsumer, pull, push};
use async_nats::jetstream::kv::{self, Operation, Store};
use async_nats::jetstream::stream::{Config, Stream};
use async_nats::jetstream::{AckKind, Context};
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{PATIENCE, note, seeded_rng};
use futures_util::{StreamExt, TryStreamExt};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const ORDERS: usize = 40;
const CUSTOMERS: usize = 4;
const MESSAGES: u64 = 200;
const HISTORY: i64 = 3;
const ACK_WAIT: Duration = Duration::from_secs(2);

pub(crate) async fn async_nats_works_with_the_broker_of_a_running_shop(world: World) {
    let mut rng = seeded_rng();
    let workload = Workload::random(ORDERS, &mut rng);
    let node = world.dev("data").await;
    let shop = node.shop();
    workload.add_stock_for_all(&shop).await;
    let client = async_nats::connect(node.broker_url()).await.expect("any client may join");
    let context = async_nats::jetstream::new(client.clone());
    let mut placements = client.subscribe("tenant.*.aggregate.order.*").await.expect("subscribed");
    client.flush().await.expect("the server has read it");
    let (placed, _) = watch::channel(0);
    let client_work = async {
        let stream = notes(&context).await;
        publish(&context).await;
        consume(&stream).await;
        key_values(&context).await;
    };
    let (repeated, ()) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), client_work);
    let final_state = world.final_state(&node).await;
    note(&format!("{repeated} answers repeated; {final_state}"));
    final_state.assert_consistent(&workload);

    // The events of the shop arrive at subscribers, and can be read from the beginning.
    let event = timeout(PATIENCE, placements.next()).await.expect("in time").expect("an event");
    assert_eq!(kind(&event.payload), "order_placed");
    assert_eq!(count_events(&context, "order_placed").await, ORDERS);
}

fn kind(payload: &[u8]) -> Value {
    serde_json::from_slice::<Value>(payload).expect("events are JSON")["event_type"].take()
}

async fn notes(context: &Context) -> Stream {
    let config = Config { name: "NOTES".into(), subjects: vec!["notes.>".into()], ..Config::default() };
    context.create_stream(config).await.expect("a new stream")
}

/// Publishes all messages twice with the same ids. It does not wait for each ack before the next message.
async fn publish(context: &Context) {
    for round in 0..2 {
        let mut acks = Vec::new();
        for number in 1..=MESSAGES {
            let mut headers = HeaderMap::new();
            headers.insert("Nats-Msg-Id", format!("note-{number}"));
            let subject = format!("notes.{}", number % 7);
            let payload = number.to_string().into();
            let ack = context.publish_with_headers(subject, headers, payload).await;
            acks.push(ack.expect("sent"));
        }
        for (number, ack) in (1..=MESSAGES).zip(acks) {
            let ack = ack.await.expect("stored");
            assert_eq!((ack.sequence, ack.duplicate), (number, round > 0), "round {round}");
        }
    }
}

/// Reads and acks all messages. It refuses every tenth message once and acks the redelivery.
async fn consume(stream: &Stream) {
    let config = pull::Config {
        durable_name: Some("reader".into()),
        ack_policy: AckPolicy::Explicit,
        ack_wait: ACK_WAIT,
        ..pull::Config::default()
    };
    let mut consumer: PullConsumer = stream.create_consumer(config).await.expect("a consumer");
    let mut messages = consumer.messages().await.expect("a pull");
    let (mut acked, mut refused) = (BTreeSet::new(), BTreeSet::new());
    // On a busy machine, a message may be redelivered because its ack timeout expired. Then it is acked again.
    let info = loop {
        if acked.len() as u64 == MESSAGES {
            let info = consumer.info().await.expect("its state").clone();
            if (info.num_pending, info.num_ack_pending, info.num_redelivered) == (0, 0, 0) {
                break info;
            }
        }
        let message = timeout(PATIENCE, messages.next()).await.expect("in time").expect("a message");
        let message = message.expect("a message, and no error");
        let info = message.info().expect("the metadata of a delivery");
        let seq = info.stream_sequence;
        assert_eq!(message.payload, seq.to_string().as_bytes());
        if info.delivered == 1 && seq % 10 == 0 {
            message.ack_with(AckKind::Nak(None)).await.expect("sent");
            refused.insert(seq);
        } else {
            message.double_ack().await.expect("confirmed");
            acked.insert(seq);
        }
    };
    assert_eq!(refused.len() as u64, MESSAGES / 10, "each of them is redelivered");
    assert_eq!(info.ack_floor.stream_sequence, MESSAGES);
}

async fn key_values(context: &Context) {
    let config = kv::Config { bucket: "settings".into(), history: HISTORY, ..kv::Config::default() };
    let store = context.create_key_value(config).await.expect("a bucket");
    let mut watched = store.watch_with_history("shop.>").await.expect("a watch");
    assert_eq!(store.create("shop.colour", "red".into()).await.ok(), Some(1));
    assert!(store.create("shop.colour", "blue".into()).await.is_err(), "the key exists");
    assert_eq!(store.put("shop.colour", "green".into()).await.ok(), Some(2));
    assert_eq!(store.update("shop.colour", "grey".into(), 2).await.ok(), Some(3));
    assert!(store.update("shop.colour", "pink".into(), 2).await.is_err(), "the revision is old");
    assert_eq!(store.put("shop.name", "Tea & Co".into()).await.ok(), Some(4));
    assert_eq!(store.put("elsewhere", "x".into()).await.ok(), Some(5));
    assert_eq!(value(&store, "shop.colour").await.as_deref(), Some("grey"));
    store.delete("shop.colour").await.expect("deleted");
    assert_eq!(value(&store, "shop.colour").await, None);
    let entry = store.entry("shop.colour").await.expect("a response").expect("the entry of the deletion");
    assert_eq!((entry.operation, entry.revision), (Operation::Delete, 6));

    // The bucket keeps the last three revisions of each key.
    let history: Vec<_> =
        store.history("shop.colour").await.expect("a history").try_collect().await.expect("read");
    let history: Vec<_> =
        history.iter().map(|entry| (entry.revision, entry.operation, &*entry.value)).collect();
    assert_eq!(
        history,
        [(2, Operation::Put, &b"green"[..]), (3, Operation::Put, b"grey"), (6, Operation::Delete, b"")]
    );
    let mut keys: Vec<String> = store.keys().await.expect("keys").try_collect().await.expect("read");
    keys.sort_unstable();
    assert_eq!(keys, ["elsewhere", "shop.name"]);

    let mut updates = Vec::new();
    while updates.len() < 5 {
        let entry =
            timeout(PATIENCE, watched.next()).await.expect("in time").expect("an entry").expect("no error");
        updates.push((entry.key, entry.revision, entry.operation));
    }
    let colour = |revision, operation| ("shop.colour".to_owned(), revision, operation);
    assert_eq!(
        updates,
        [
            colour(1, Operation::Put),
            colour(2, Operation::Put),
            colour(3, Operation::Put),
            ("shop.name".to_owned(), 4, Operation::Put),
            colour(6, Operation::Delete)
        ]
    );
    store.purge("shop.name").await.expect("purged");
    assert_eq!(value(&store, "shop.name").await, None);
}

async fn value(store: &Store, key: &str) -> Option<String> {
    let value = store.get(key).await.expect("a response");
    value.map(|bytes| String::from_utf8(bytes.to_vec()).expect("text"))
}

/// Counts the events of a type in the stream, with an ordered consumer.
async fn count_events(context: &Context, event_type: &str) -> usize {
    let stream = context.get_stream("AGGREGATE_EVENTS").await.expect("the stream of events");
    let last = stream.get_info().await.expect("its state").state.last_sequence;
    let config = push::OrderedConfig {
        deliver_subject: "audit".into(),
        deliver_policy: DeliverPolicy::All,
        ..push::OrderedConfig::default()
    };
    let consumer = stream.create_consumer(config).await.expect("a consumer");
    let mut messages = consumer.messages().await.expect("deliveries");
    let mut count = 0;
    loop {
        let message = timeout(PATIENCE, messages.next()).await.expect("in time").expect("a message");
        let message = message.expect("a message, and no error");
        count += usize::from(kind(&message.payload) == event_type);
        if message.info().expect("the metadata of a delivery").stream_sequence == last {
            return count;
        }
    }
}
