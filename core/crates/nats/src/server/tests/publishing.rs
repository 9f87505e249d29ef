//! Tests of published messages: acks, delivery and persistence.

use super::Harness;

#[test]
fn a_message_is_acknowledged_and_delivered_byte_for_byte() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s.>");
    let ack = harness.send(1, "HPUB s.a _INBOX.1.a 21 23\r\nNATS/1.0\r\nK:  \u{1} v\r\n\r\n12\r\n");
    assert_eq!(ack, "MSG _INBOX.1.a 1 37\r\n{\"stream\":\"S\",\"domain\":\"hub\",\"seq\":1}\r\n");
    let config = r#"{"stream_name":"S","config":{"durable_name":"c","ack_policy":"explicit"}}"#;
    harness.request("CONSUMER.CREATE.S.c", config);
    let pulled = harness.publish("$JS.API.CONSUMER.MSG.NEXT.S.c", "");
    let expected =
        "HMSG s.a 1 $JS.ACK.S.c.1.1.1.1795231870000000000.0 21 23\r\nNATS/1.0\r\nK:  \u{1} v\r\n\r\n12\r\n";
    assert_eq!(pulled, expected);
    let ack = harness.publish("$JS.ACK.S.c.1.1.1.1795231870000000000.0", "");
    assert_eq!(ack, "MSG _INBOX.1.a 1 0\r\n\r\n");
    let no_message = harness.publish("$JS.API.CONSUMER.MSG.NEXT.S.c", r#"{"batch":1,"no_wait":true}"#);
    assert_eq!(no_message, "HMSG _INBOX.1.a 1 28 28\r\nNATS/1.0 404 No Messages\r\n\r\n\r\n");
}

#[test]
fn messages_received_together_are_committed_and_acknowledged_together() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s.>");
    let commits = harness.store.commits;
    let text = "PUB s.a _INBOX.1.a 1\r\nx\r\n".repeat(500);
    let acks = harness.send(1, &text);
    assert_eq!(acks.matches("\"seq\":").count(), 500);
    assert!(acks.ends_with("{\"stream\":\"S\",\"domain\":\"hub\",\"seq\":500}\r\n"), "in order");
    assert_eq!(harness.store.commits, commits + 1);
}

#[test]
fn the_maximum_number_of_operations_in_one_input_is_handled() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s");
    let one = "PUB s 0\r\n\r\n";
    let text = one.repeat(super::super::RECEIVED_BYTES_MAX / one.len());
    assert_eq!(harness.send(1, &text), "");
    let next = harness.publish("s", "");
    assert!(next.contains(&format!("\"seq\":{}", text.len() / one.len() + 1)), "{next}");
}

#[test]
fn subscribers_also_receive_stored_messages() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s.>");
    harness.connect(2);
    harness.send(2, "SUB s.* 9\r\n");
    harness.publish("s.a", "x");
    assert_eq!(harness.received(2), "MSG s.a 9 _INBOX.1.a 1\r\nx\r\n");
}

#[test]
fn a_request_without_responders_gets_a_503_status() {
    let mut harness = Harness::new();
    let no_responders = |subject: &str| format!("NATS/1.0 503\r\nNats-Subject: {subject}\r\n\r\n");
    for subject in ["nobody", "$JS.API.CONSUMER.MSG.NEXT.S.c", "$JS.ACK.S.c.1.1.1.1.0"] {
        let received = harness.publish(subject, "");
        assert!(received.contains(&no_responders(subject)), "{subject}: {received}");
    }
    harness.create_stream("S", "s");
    let received = harness.publish("$JS.API.DIRECT.GET.S", r#"{"seq":1}"#);
    assert!(received.contains("503"), "a stream without direct gets: {received}");
}

#[test]
fn acknowledged_messages_survive_a_crash() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s.>");
    harness.publish("s.a", "x");
    harness.crash();
    harness.connect(1);
    let info = harness.request("STREAM.INFO.S", "");
    assert!(info.contains("\"messages\":1"), "{info}");
    assert!(harness.publish("s.a", "y").contains("\"seq\":2"));
}
