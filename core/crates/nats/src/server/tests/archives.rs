//! Tests of the archive requests, and of a stream that is saved and restored.

use super::{Harness, Input};
use crate::nats::{ConnectionId, server};
use bytes::Bytes;

#[test]
fn archive_requests_are_decoded_as_by_the_original_server() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s");
    for (call, body, expected) in [
        ("STREAM.SNAPSHOT.S", "", r#""err_code":10003"#),
        ("STREAM.SNAPSHOT.S", "{}", r#""err_code":10003"#),
        ("STREAM.SNAPSHOT.S", "[]", r#""err_code":10025"#),
        ("STREAM.SNAPSHOT.S", r#"{"deliver_subject":"d","x":1}"#, r#""err_code":10025"#),
        ("STREAM.SNAPSHOT.S", r#"{"deliver_subject":"a.*"}"#, r#""err_code":10015"#),
        ("STREAM.SNAPSHOT.S", r#"{"chunk_size":5}"#, r#""err_code":10015"#),
        ("STREAM.SNAPSHOT.T", r#"{"deliver_subject":"d"}"#, r#""err_code":10059"#),
        (
            "STREAM.SNAPSHOT.S",
            r#"{"deliver_subject":"d","jsck":true,"no_consumers":true}"#,
            r#""first_seq":0"#,
        ),
        ("STREAM.RESTORE.S", "{}", r#""err_code":10003,"description":"bad request"},"deliver_subject":"""#),
        ("STREAM.RESTORE.S", r#"{"config":{"name":"S"}}"#, r#""err_code":10130"#),
        ("STREAM.RESTORE.S", r#"{"config":{"name":"S","max_age":1}}"#, r#""err_code":10052"#),
        ("STREAM.RESTORE.T", r#"{"config":{"name":"S"}}"#, r#""err_code":10056"#),
        ("STREAM.RESTORE.T", r#"{"config":{"name":"T"},"x":1}"#, r#""err_code":10025"#),
        ("STREAM.RESTORE.T", r#"{"config":{"name":"T","x":1}}"#, r#""err_code":10025"#),
        ("STREAM.RESTORE.T", r#"{"config":{"name":"T"},"state":{"messages":-1}}"#, r#""err_code":10025"#),
        (
            "STREAM.RESTORE.T",
            r#"{"config":{"name":"T"},"state":{"lost":{"msgs":[1]}}}"#,
            "$JS.SNAPSHOT.RESTORE.T.",
        ),
        ("STREAM.RESTORE.T", r#"{"state":{}}"#, "$JS.SNAPSHOT.RESTORE.T."),
    ] {
        let response = harness.request(call, body);
        assert!(response.contains(expected), "{call} {body}: {response}");
    }
}

#[test]
fn a_stream_can_be_saved_and_restored() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s.>");
    for n in 0..50 {
        harness.publish("s.a", &format!("{n}"));
    }
    let push =
        r#"{"stream_name":"S","config":{"durable_name":"p","deliver_subject":"push","ack_policy":"none"}}"#;
    harness.request("CONSUMER.CREATE.S.p", push);
    harness.send(1, "SUB archive 8\r\n");
    let body = r#"{"deliver_subject":"archive"}"#;
    let request = format!("PUB $JS.API.STREAM.SNAPSHOT.S _INBOX.1.a {}\r\n{body}\r\n", body.len());
    harness.turn(Input::Client(server::Input::Received {
        connection: ConnectionId(1),
        bytes: Bytes::from(request.into_bytes()),
    }));
    let received = harness.received.remove(&1).unwrap_or_default();
    let find = |text: &str| received.windows(text.len()).position(|bytes| bytes == text.as_bytes());
    let chunk = find("MSG archive 8 ").expect("a chunk") + "MSG archive 8 ".len();
    let line = received[chunk..].iter().position(|byte| *byte == b'\r').expect("a line");
    let length: usize = String::from_utf8_lossy(&received[chunk..chunk + line]).parse().expect("a length");
    let archive = received[chunk + line + 2..][..length].to_vec();
    assert!(received.ends_with(b"MSG archive 8 0\r\n\r\n"), "{}", String::from_utf8_lossy(&received));

    harness.request("STREAM.DELETE.S", "");
    harness.send(1, "SUB push 10\r\n");
    let response = harness.request("STREAM.RESTORE.S", r#"{"config":{"name":"S","subjects":["s.>"]}}"#);
    let response: serde_json::Value = serde_json::from_str(&response).expect("JSON");
    let subject = response["deliver_subject"].as_str().expect("a subject").to_owned();
    let mut request = format!("PUB {subject} _INBOX.1.a {}\r\n", archive.len()).into_bytes();
    request.extend_from_slice(&archive);
    request.extend_from_slice(b"\r\n");
    harness
        .turn(Input::Client(server::Input::Received { connection: ConnectionId(1), bytes: request.into() }));
    assert_eq!(harness.received(1), "MSG _INBOX.1.a 1 0\r\n\r\n");
    let end = harness.publish(&subject, "");
    assert!(end.contains("v1.stream_create_response") && end.contains(r#""messages":50"#), "{end}");
    assert!(!end.contains("did_create"), "{end}");
    // The subscription existed before the consumer was restored.
    assert_eq!(end.matches("MSG s.a 10 $JS.ACK.S.p.").count(), 50, "{end}");
    let after_end = harness.publish(&subject, "");
    assert!(after_end.contains("503"), "{after_end}");
}
