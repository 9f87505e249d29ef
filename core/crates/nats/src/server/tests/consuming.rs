//! Consumer requests over the client protocol: the responses are the same as those of the original server.

use super::Harness;

/// A stream with three messages and a durable consumer.
fn harness() -> Harness {
    let mut harness = Harness::new();
    harness.create_stream("S", "s.>");
    for _ in 0..3 {
        harness.publish("s.a", "x");
    }
    let config =
        r#"{"stream_name":"S","config":{"durable_name":"d","ack_policy":"explicit"},"action":"create"}"#;
    let response = harness.request("CONSUMER.CREATE.S.d", config);
    assert!(!response.contains("error"), "{response}");
    harness
}

fn create(harness: &mut Harness, call: &str, config: &str) -> String {
    harness.request(call, &format!(r#"{{"stream_name":"S","config":{{{config}}}}}"#))
}

#[test]
fn pause_requests_are_answered_as_by_the_original_server() {
    let mut harness = harness();
    let schema = r#"{"type":"io.nats.jetstream.api.v1.consumer_pause_response""#;
    let not_paused = r#""paused":false,"pause_until":"0001-01-01T00:00:00Z"}"#;
    for body in ["", "{}", "7", "null", r#"{"pause_until":null}"#, "  "] {
        assert_eq!(harness.request("CONSUMER.PAUSE.S.d", body), format!("{schema},{not_paused}"), "{body}");
    }
    let response = harness.request("CONSUMER.PAUSE.S.d", r#"{"pause_until":"2036-01-01T02:00:00+02:00"}"#);
    let paused = r#""paused":true,"pause_until":"2036-01-01T00:00:00Z","pause_remaining":"#;
    assert!(response.starts_with(&format!("{schema},{paused}")), "{response}");
    assert!(harness.request("CONSUMER.INFO.S.d", "").contains(r#""paused":true,"pause_remaining":"#));
    for (call, body, error) in [
        (
            "S.d",
            r#"{"x":1}"#,
            r#"{"code":400,"err_code":10025,"description":"invalid JSON: json: unknown field \"x\""}"#,
        ),
        ("S.e", "", r#"{"code":404,"err_code":10014,"description":"consumer not found"}"#),
        ("X.e", "", r#"{"code":404,"err_code":10059,"description":"stream not found"}"#),
    ] {
        let response = harness.request(&format!("CONSUMER.PAUSE.{call}"), body);
        assert_eq!(response, format!(r#"{schema},"error":{error},{not_paused}"#), "{call} {body}");
    }
    assert!(harness.request("CONSUMER.PAUSE.S.d", r#"{"pause_until":"soon"}"#).contains("10025"));
    assert!(harness.request("CONSUMER.PAUSE.S.d", "[]").contains("10025"));
}

#[test]
fn reset_requests_are_answered_as_by_the_original_server() {
    let mut harness = harness();
    let schema = r#"{"type":"io.nats.jetstream.api.v1.consumer_reset_response""#;
    for (body, seq) in [("", 1), (r#"{"seq":2}"#, 2), (r#"{"seq":0}"#, 2), (r#"{"x":1}"#, 2), ("null", 2)] {
        let response = harness.request("CONSUMER.RESET.S.d", body);
        assert!(response.starts_with(&format!(r#"{schema},"stream_name":"S","name":"d","#)), "{response}");
        assert!(response.ends_with(&format!(r#","reset_seq":{seq}}}"#)), "{body}: {response}");
    }
    for body in ["[]", "7", r#"{"seq":-1}"#, r#"{"seq":"1"}"#, "{"] {
        let response = harness.request("CONSUMER.RESET.S.d", body);
        assert!(
            response.starts_with(&format!(r#"{schema},"error":{{"code":400,"err_code":10025"#)),
            "{response}"
        );
        assert!(response.ends_with(r#"},"reset_seq":0}"#), "{response}");
    }
}

#[test]
fn unpin_requests_are_answered_as_by_the_original_server() {
    let mut harness = harness();
    create(
        &mut harness,
        "CONSUMER.CREATE.S.p",
        r#""durable_name":"p","ack_policy":"explicit","priority_policy":"pinned_client","priority_groups":["g"]"#,
    );
    let schema = r#"{"type":"io.nats.jetstream.api.v1.consumer_unpin_response""#;
    assert_eq!(harness.request("CONSUMER.UNPIN.S.p", r#"{"group":"g"}"#), format!("{schema}}}"));
    for (call, body, error) in [
        (
            "S.p",
            "",
            r#"{"code":400,"err_code":10025,"description":"invalid JSON: unexpected end of JSON input"}"#,
        ),
        (
            "S.p",
            r#"{"x":1}"#,
            r#"{"code":400,"err_code":10025,"description":"invalid JSON: consumer group not specified"}"#,
        ),
        (
            "S.p",
            r#"{"group":"h"}"#,
            r#"{"code":400,"err_code":10160,"description":"Provided priority group does not exist for this consumer"}"#,
        ),
        ("S.e", r#"{"group":"g"}"#, r#"{"code":404,"err_code":10014,"description":"consumer not found"}"#),
    ] {
        let response = harness.request(&format!("CONSUMER.UNPIN.{call}"), body);
        assert_eq!(response, format!(r#"{schema},"error":{error}}}"#), "{call} {body}");
    }
    // The consumer has the priority group, but no pinned client.
    let info = harness.request("CONSUMER.INFO.S.p", "");
    assert!(
        info.ends_with(r#""priority_groups":[{"group":"g","pinned_ts":"0001-01-01T00:00:00Z"}]}"#),
        "{info}"
    );
}

#[test]
fn consumer_lists_have_pages_but_no_filter() {
    let mut harness = harness();
    let schema = r#"{"type":"io.nats.jetstream.api.v1.consumer_names_response""#;
    for body in ["", "7", "null", r#"{"offset":-1}"#] {
        let first_page = r#""total":1,"offset":0,"limit":1024,"consumers":["d"]}"#;
        assert_eq!(harness.request("CONSUMER.NAMES.S", body), format!("{schema},{first_page}"), "{body}");
    }
    let empty_page = r#""total":1,"offset":1,"limit":1024,"consumers":[]}"#;
    assert_eq!(harness.request("CONSUMER.NAMES.S", r#"{"offset":9}"#), format!("{schema},{empty_page}"));
    let no_page = r#""total":0,"offset":0,"limit":0,"consumers":[]}"#;
    let error =
        r#"{"code":400,"err_code":10025,"description":"invalid JSON: json: unknown field \"subject\""}"#;
    let response = harness.request("CONSUMER.NAMES.S", r#"{"subject":"x"}"#);
    assert_eq!(response, format!(r#"{schema},"error":{error},{no_page}"#));
    let response = harness.request("CONSUMER.LIST.X", "");
    let error = r#"{"code":404,"err_code":10059,"description":"stream not found"}"#;
    let schema = r#"{"type":"io.nats.jetstream.api.v1.consumer_list_response""#;
    assert_eq!(response, format!(r#"{schema},"error":{error},{no_page}"#));
}

#[test]
fn invalid_consumer_configurations_are_refused() {
    let mut harness = harness();
    for (config, error) in [
        (
            r#""ack_policy":"bogus""#,
            r#""err_code":10025,"description":"invalid JSON: can not unmarshal \"\\\"bogus\\\"\"""#,
        ),
        (r#""ack_policy":7"#, r#"can not unmarshal \"7\""#),
        (r#""deliver_policy":null"#, r#"can not unmarshal \"null\""#),
        (r#""priority_policy":"bogus""#, r#"invalid JSON: unknown priority policy: \"bogus\""#),
        (r#""bogus":1"#, r#"invalid JSON: json: unknown field \"bogus\""#),
        (r#""num_replicas":-1"#, r#""err_code":10133,"description":"replicas count cannot be negative""#),
        (r#""ack_wait":-1"#, r#""err_code":10183,"description":"consumer ack wait needs to be positive""#),
        (
            r#""backoff":[1000,-1],"max_deliver":3"#,
            r#""err_code":10184,"description":"consumer backoff needs to be positive""#,
        ),
        (r#""ack_policy":"flow_control""#, r#""err_code":10218"#),
        (
            r#""direct":true"#,
            r#""err_code":10090,"description":"consumer direct requires a push based consumer""#,
        ),
        (r#""opt_start_seq":-1"#, r#""err_code":10025"#),
        (r#""headers_only":"x""#, r#""err_code":10025"#),
        (r#""metadata":{"a":1}"#, r#""err_code":10025"#),
    ] {
        let response = create(&mut harness, "CONSUMER.CREATE.S.e", &format!(r#""name":"e",{config}"#));
        assert!(
            response.contains(r#""error":{"code":400,"#) && response.contains(error),
            "{config}: {response}"
        );
    }
    for config in [
        r#""inactive_threshold":-1"#,
        r#""idle_heartbeat":-5,"max_expires":-1,"priority_timeout":-1"#,
        r#""filter_subjects":null,"metadata":null,"deliver_subject":"""#,
        r#""max_ack_pending":-5,"max_waiting":-5,"max_deliver":-5,"max_batch":-1,"max_bytes":-1"#,
        r#""direct":false,"priority_policy":"none","priority_groups":[],"opt_start_seq":0"#,
    ] {
        let response = create(&mut harness, "CONSUMER.CREATE.S.e", &format!(r#""name":"e",{config}"#));
        assert!(response.contains(r#""name":"e","created""#), "{config}: {response}");
        harness.request("CONSUMER.DELETE.S.e", "");
    }
    for (body, error) in [
        ("", "10056"),
        ("null", "10056"),
        (r#"{"config":{"name":"e"}}"#, "10056"),
        ("[]", "10025"),
        ("{", "10025"),
        (
            r#"{"stream_name":"S","config":{"name":"e"},"action":"foo"}"#,
            r#"unknown consumer action: \"foo\""#,
        ),
        (r#"{"stream_name":"S","config":{"name":"e"},"action":7}"#, "unknown consumer action: 7"),
        (r#"{"stream_name":"S","config":{"name":"e"},"pedantic":7}"#, "10025"),
        (r#"{"stream_name":"S","config":{"name":"e","max_waiting":-1},"pedantic":true}"#, "10157"),
    ] {
        let response = harness.request("CONSUMER.CREATE.S.e", body);
        assert!(response.contains(error), "{body}: {response}");
    }
}

#[test]
fn the_consumer_name_in_the_subject_has_priority() {
    let mut harness = harness();
    let response = create(&mut harness, "CONSUMER.CREATE.S.g", r#""name":"h""#);
    assert!(response.contains(r#""name":"g","created""#), "{response}");
    assert!(create(&mut harness, "CONSUMER.CREATE.S.g", r#""durable_name":"h""#).contains("10017"));
    assert!(create(&mut harness, "CONSUMER.CREATE.S", r#""durable_name":"h""#).contains("10020"));
    assert!(harness.request("CONSUMER.LEADER.STEPDOWN.S.d", "").contains(r#""code":503,"err_code":10010"#));
}

#[test]
fn a_malformed_pull_request_gets_one_message() {
    let mut harness = harness();
    let message = "MSG s.a 1 $JS.ACK.S.d.";
    for body in [
        "",
        "0",
        "-1",
        "x",
        "2.5",
        "[]",
        "null",
        "\"1\"",
        "{}",
        r#"{"batch":-1}"#,
        r#"{"batch":1,"bogus":1}"#,
    ] {
        harness.request("CONSUMER.RESET.S.d", r#"{"seq":1}"#);
        let received = harness.publish("$JS.API.CONSUMER.MSG.NEXT.S.d", body);
        assert_eq!(received.matches(message).count(), 1, "{body}: {received}");
    }
    harness.request("CONSUMER.RESET.S.d", r#"{"seq":1}"#);
    let received = harness.publish("$JS.API.CONSUMER.MSG.NEXT.S.d", " 2 ");
    assert_eq!(received.matches(message).count(), 2, "{received}");
    let received = harness.publish("$JS.API.CONSUMER.MSG.NEXT.S.d", r#"{"batch":1"#);
    assert!(
        received.contains("NATS/1.0 400 Bad Request - unexpected end of JSON input\r\n\r\n"),
        "{received}"
    );
    let received = harness.publish("$JS.API.CONSUMER.MSG.NEXT.S.d", r#"{"batch":3,"expires":-1}"#);
    harness.advance_ms(1);
    let received = received + &harness.received(1);
    assert!(received.contains("NATS/1.0 408 Request Timeout\r\nNats-Pending-Messages: 2\r\n"), "{received}");
}

#[test]
fn an_ack_can_request_the_next_message() {
    let mut harness = harness();
    let received = harness.publish("$JS.API.CONSUMER.MSG.NEXT.S.d", "");
    let ack = |received: &str| {
        let start = received.find("$JS.ACK.").expect("a message");
        received[start..].split(' ').next().expect("a subject").to_owned()
    };
    let first = ack(&received);
    let received = harness.publish(&first, r#"+NXT {"batch":1,"no_wait":true}"#);
    assert!(received.contains("$JS.ACK.S.d.1.2.2."), "{received}");
    let info = harness.request("CONSUMER.INFO.S.d", "");
    assert!(info.contains(r#""ack_floor":{"consumer_seq":1,"stream_seq":1,"#), "{info}");
    let second = ack(&received);
    let received = harness.publish(&second, "+NXT {\"batch\":");
    assert!(received.contains("NATS/1.0 400 Bad Request - unexpected end of JSON input"), "{received}");
    let info = harness.request("CONSUMER.INFO.S.d", "");
    assert!(info.contains(r#""num_ack_pending":0"#), "{info}");
}
