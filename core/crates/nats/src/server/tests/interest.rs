//! Pull requests and push consumers end or stop when their inboxes lose the last subscription.

use super::Harness;

fn with_consumer() -> Harness {
    let mut harness = Harness::new();
    harness.create_stream("S", "s");
    harness.request("CONSUMER.CREATE.S.c", r#"{"stream_name":"S","config":{"durable_name":"c"}}"#);
    harness
}

fn has_waiting_pull(harness: &mut Harness) -> bool {
    harness.request("CONSUMER.INFO.S.c", "").contains("\"num_waiting\":1")
}

#[test]
fn a_pull_request_ends_with_the_subscription_to_its_inbox() {
    let mut harness = with_consumer();
    harness.send(1, "SUB mine 2\r\nPUB $JS.API.CONSUMER.MSG.NEXT.S.c mine 0\r\n\r\n");
    assert!(has_waiting_pull(&mut harness));
    harness.send(1, "UNSUB 2\r\n");
    assert!(!has_waiting_pull(&mut harness));
}

#[test]
fn a_pull_request_ends_with_its_connection() {
    let mut harness = with_consumer();
    harness.connect(2);
    harness.send(2, "PUB $JS.API.CONSUMER.MSG.NEXT.S.c _INBOX.2.x 0\r\n\r\n");
    assert!(has_waiting_pull(&mut harness));
    let connection = crate::nats::ConnectionId(2);
    harness.turn(super::Input::Client(crate::nats::server::Input::Disconnected { connection }));
    assert!(!has_waiting_pull(&mut harness));
    // The message that the pull request would have received is available immediately.
    let pulled = harness.send(1, "PUB s 1\r\nx\r\nPUB $JS.API.CONSUMER.MSG.NEXT.S.c _INBOX.1.a 0\r\n\r\n");
    assert!(pulled.contains("$JS.ACK.S.c.1.1.1."), "{pulled}");
}

#[test]
fn a_pull_request_times_out() {
    let mut harness = with_consumer();
    harness.publish("$JS.API.CONSUMER.MSG.NEXT.S.c", r#"{"batch":1,"expires":1000000000}"#);
    harness.advance_ms(999);
    assert_eq!(harness.received(1), "");
    harness.advance_ms(1);
    assert!(harness.received(1).contains("NATS/1.0 408 Request Timeout\r\n"));
}

/// The steps and results are those of the original server: each step changes a subscription, and then checks the number
/// of deliveries.
#[test]
fn only_members_of_the_deliver_group_count_as_interest() {
    let queue = |name: Option<&str>| name.map_or(String::new(), |name| format!(" {name}"));
    for (nth, (group, first, steps)) in [
        (Some("g"), None, &[("SUB", Some("g"), 2), ("UNSUB", Some("g"), 2)][..]),
        (Some("g"), Some("h"), &[("SUB", Some("g"), 2), ("UNSUB", Some("g"), 2)]),
        (Some("g"), Some("g"), &[("SUB", None, 2), ("UNSUB", Some("first"), 2)]),
        (None, Some("g"), &[("SUB", None, 2), ("UNSUB", None, 2)]),
        (None, None, &[("SUB", Some("g"), 2), ("UNSUB", Some("first"), 2)]),
    ]
    .into_iter()
    .enumerate()
    {
        let mut harness = Harness::new();
        harness.create_stream("S", "s");
        harness.publish("s", "x");
        harness.send(1, &format!("SUB d{} 7\r\n", queue(first)));
        let group_field = group.map_or(String::new(), |group| format!(r#","deliver_group":"{group}""#));
        let config =
            format!(r#"{{"durable_name":"c","deliver_subject":"d","ack_policy":"none"{group_field}}}"#);
        let body = format!(r#"{{"stream_name":"S","config":{config}}}"#);
        harness.send(1, &format!("PUB $JS.API.CONSUMER.CREATE.S.c {}\r\n{body}\r\n", body.len()));
        let delivered = |harness: &mut Harness| {
            let info: serde_json::Value =
                serde_json::from_str(&harness.request("CONSUMER.INFO.S.c", "")).expect("JSON");
            (info["delivered"]["consumer_seq"].as_u64(), info["push_bound"].as_bool().unwrap_or(false))
        };
        let is_bound = first == group;
        assert_eq!(delivered(&mut harness), (Some(u64::from(is_bound)), is_bound), "{nth}");
        let mut is_bound = is_bound;
        for (operation, queue_group, count) in steps {
            let command = match (*operation, *queue_group) {
                ("SUB", queue_group) => {
                    is_bound |= queue_group == group;
                    format!("SUB d{} 8\r\n", queue(queue_group))
                }
                (_, Some("first")) => {
                    is_bound = false;
                    "UNSUB 7\r\n".to_owned()
                }
                (_, _) => {
                    is_bound = false;
                    "UNSUB 8\r\n".to_owned()
                }
            };
            harness.send(1, &command);
            harness.send(1, "PUB s 1\r\ny\r\n");
            assert_eq!(
                delivered(&mut harness),
                (Some(*count), is_bound),
                "{nth} {operation} {queue_group:?}"
            );
        }
    }
}
