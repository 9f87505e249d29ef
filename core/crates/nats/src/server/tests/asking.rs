//! Tests of the JetStream API: errors and response envelopes.

use super::Harness;

#[test]
fn unknown_fields_are_errors_and_null_means_absent() {
    let mut harness = Harness::new();
    let response = harness.request("STREAM.CREATE.S", r#"{"name":"S","subjcts":["s"]}"#);
    assert!(
        response.starts_with(r#"{"type":"io.nats.jetstream.api.v1.stream_create_response","#),
        "{response}"
    );
    for part in [
        r#""code":400"#,
        r#""err_code":10025"#,
        r#""description":"invalid JSON: json: unknown field \"subjcts\"""#,
    ] {
        assert!(response.contains(part), "{part}: {response}");
    }
    let response = harness.request("STREAM.CREATE.S", r#"{"name":"S","subjects":["s"],"description":null}"#);
    assert!(response.contains(r#""did_create":true"#), "{response}");
}

#[test]
fn names_in_subject_and_body_must_be_equal() {
    let mut harness = Harness::new();
    assert!(harness.request("STREAM.CREATE.S", r#"{"name":"T"}"#).contains("10056"));
    harness.create_stream("S", "s");
    let body = |config: &str| format!(r#"{{"stream_name":"S","config":{{{config}}}}}"#);
    for (call, config, number) in [
        ("CONSUMER.CREATE.S.c", r#""durable_name":"d""#, "10017"),
        ("CONSUMER.DURABLE.CREATE.S.c", r#""durable_name":"d""#, "10017"),
        ("CONSUMER.DURABLE.CREATE.S.c", r#""name":"c""#, "10018"),
        ("CONSUMER.CREATE.S.c.s", r#""name":"c","filter_subject":"t""#, "10131"),
    ] {
        let response = harness.request(call, &body(config));
        assert!(response.contains(number), "{call} {config}: {response}");
    }
    let other = harness.request("CONSUMER.CREATE.S.c", r#"{"stream_name":"T","config":{"name":"c"}}"#);
    assert!(other.contains("10056"), "{other}");
}

#[test]
fn an_unexpected_body_is_refused() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s");
    assert!(harness.request("STREAM.DELETE.S", r#"{"x":1}"#).contains("10038"));
    assert!(harness.request("STREAM.DELETE.S", "").contains(r#""success":true"#));
    assert!(harness.request("STREAM.INFO.S", "").contains("10059"));
}

#[test]
fn the_api_is_also_available_by_domain() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s");
    let received = harness.publish("$JS.hub.API.STREAM.INFO.S", "");
    assert!(received.contains("stream_info_response"), "{received}");
    let received = harness.publish("$JS.other.API.STREAM.INFO.S", "");
    assert!(received.contains("503"), "{received}");
}

#[test]
fn a_stored_message_contains_its_headers() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s.>");
    harness.send(1, "HPUB s.a 17 18\r\nNATS/1.0\r\nA:B\r\n\r\nx\r\n");
    let message = harness.request("STREAM.MSG.GET.S", r#"{"last_by_subj":"s.*"}"#);
    for field in
        [r#""subject":"s.a""#, r#""seq":1"#, r#""data":"eA==""#, r#""hdrs":"TkFUUy8xLjANCkE6Qg0KDQo=""#]
    {
        assert!(message.contains(field), "{field} in {message}");
    }
}

#[test]
fn invalid_requests_are_refused_without_damage() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s");
    for call in [
        "STREAM.CREATE.S",
        "STREAM.UPDATE.S",
        "STREAM.INFO.S",
        "STREAM.PURGE.S",
        "STREAM.NAMES",
        "STREAM.LIST",
        "STREAM.MSG.GET.S",
        "STREAM.MSG.DELETE.S",
        "CONSUMER.CREATE.S",
        "CONSUMER.CREATE.S.c",
        "CONSUMER.DURABLE.CREATE.S.c",
        "CONSUMER.NAMES.S",
        "CONSUMER.LIST.S",
    ] {
        for body in ["{", "[]", "7", "\"x\"", "{\"name\":7}", "\u{0}", "{\"seq\":-1}"] {
            // Where a body may be absent, a value that is neither an object nor an array is treated as absent.
            let is_page = call.starts_with("CONSUMER.") && !call.contains("CREATE");
            let is_error = !is_page || body.starts_with(['{', '[']);
            let response = harness.request(call, body);
            assert_eq!(response.contains("\"error\""), is_error, "{call} {body:?}: {response}");
        }
    }
    assert!(harness.request("STREAM.INFO.S", "").contains("\"messages\":0"));
}

#[test]
fn requests_for_a_cluster_are_refused() {
    let mut harness = Harness::new();
    harness.create_stream("S", "s");
    let description = r#""description":"JetStream clustering support required""#;
    for (call, body, schema) in [
        ("STREAM.LEADER.STEPDOWN.S", "", "stream_leader_stepdown"),
        ("STREAM.LEADER.STEPDOWN.NOPE", r#"{"x":1}"#, "stream_leader_stepdown"),
        ("STREAM.PEER.REMOVE.S", r#"{"peer":"x"}"#, "stream_remove_peer"),
    ] {
        let response = harness.request(call, body);
        assert!(response.contains(description) && response.contains(r#""err_code":10010"#), "{response}");
        assert!(response.contains(&format!("v1.{schema}_response")), "{response}");
    }
}

#[test]
fn a_batch_gets_one_ack() {
    let mut harness = Harness::new();
    harness.request("STREAM.CREATE.S", r#"{"name":"S","subjects":["s.>"],"allow_atomic":true}"#);
    harness.send(1, "SUB ack 9\r\n");
    let headers_of = |seq: u8, fields: &str| {
        format!("NATS/1.0\r\nNats-Batch-Id: \"1\"\r\nNats-Batch-Sequence: {seq}\r\n{fields}\r\n")
    };
    let mut received = String::new();
    for headers in [headers_of(1, ""), headers_of(2, "Nats-Batch-Commit: 1\r\n")] {
        let (length, total) = (headers.len(), headers.len() + 1);
        received += &harness.send(1, &format!("HPUB s.a ack {length} {total}\r\n{headers}x\r\n"));
    }
    let ack = r#"{"stream":"S","seq":2,"batch":"\"1\"","count":2}"#;
    let expected = format!("MSG ack 9 0\r\n\r\nMSG ack 9 {}\r\n{ack}\r\n", ack.len());
    assert!(received.ends_with(&expected), "{received}");
}

#[test]
fn a_request_that_needs_a_higher_api_level_is_refused() {
    let mut harness = Harness::new();
    for (level, is_refused) in [("4", false), ("5", true), ("x", true)] {
        let headers = format!("NATS/1.0\r\nNats-Required-Api-Level: {level}\r\n\r\n");
        let length = headers.len();
        let response =
            harness.send(1, &format!("HPUB $JS.API.INFO _INBOX.1.a {length} {length}\r\n{headers}\r\n"));
        assert_eq!(response.contains("10185"), is_refused, "{response}");
    }
}
