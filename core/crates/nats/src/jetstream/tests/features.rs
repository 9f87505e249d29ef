//! Subject transforms, republishing, counters, message TTLs and delete markers.

use super::super::api::{Republish, StreamConfig, SubjectTransform};
use super::{Bytes, Harness, Input, MessageBy, Output, Publish, Request, Response, S};
use cloudlysis_machine::wire::header_block::HeaderBlock;

fn read(harness: &mut Harness, stream: &str, by: MessageBy) -> String {
    let response = harness.request(Request::MessageGet { stream: stream.into(), by });
    let Response::Message(message) = response else { return format!("{response:?}") };
    let headers = message.headers.to_headers();
    let headers: Vec<String> = headers.iter().map(|(name, value)| format!("{name}={value}")).collect();
    format!("{} {} {} {:?}", message.seq, message.subject, headers.join(","), message.payload)
}

#[test]
fn all_features_use_the_transformed_subject() {
    let mut harness = Harness::new();
    harness.stream("T", |config| {
        let (src, dest) = ("t.*".into(), "u.$1".into());
        config.subject_transform = Some(SubjectTransform { src, dest });
    });
    harness.durable("T", "c", |config| config.filter_subject = Some("u.a".into()));
    assert_eq!(harness.publish("t.a"), "T 1");
    assert_eq!(harness.publish("t.a.b"), "T 2");
    assert_eq!(read(&mut harness, "T", MessageBy::Seq(1)), "1 u.a  b\"x\"");
    assert_eq!(read(&mut harness, "T", MessageBy::Seq(2)), "2 t.a.b  b\"x\"");
    assert_eq!(harness.fetch("T", "c", 5), ["1.1.1 0", "404 No Messages"]);
    let expected = [("Nats-Expected-Last-Subject-Sequence", "1")];
    assert_eq!(harness.publish_with("t.a", "x", &expected), "T 3");
    harness.crash();
    assert_eq!(harness.publish_with("t.a", "x", &expected), "400 10071 wrong last sequence: 3");
}

#[test]
fn stored_messages_are_republished() {
    let mut harness = Harness::new();
    for (name, headers_only) in [("R", false), ("H", true)] {
        harness.stream(name, |config| {
            let (src, dest) = (format!("{}.a", name.to_lowercase()), "again".into());
            config.republish = Some(Republish { src, dest, headers_only });
        });
    }
    let mut publish = |subject: &str| {
        let headers: HeaderBlock = [("A", "1")].into_iter().collect();
        let publish =
            Publish { subject: subject.into(), reply: None, headers, payload: Bytes::from_static(b"xyz") };
        harness.turn(vec![Input::Published(publish)])
    };
    publish("r.a");
    assert_eq!(publish("r.b"), []);
    let outputs = publish("r.a");
    let [Output::Republish { subject, headers, payload }] = outputs.as_slice() else { panic!("{outputs:?}") };
    assert_eq!((subject.as_str(), payload.as_ref()), ("again", &b"xyz"[..]));
    let expected = "NATS/1.0\r\nA: 1\r\nNats-Stream: R\r\nNats-Subject: r.a\r\nNats-Sequence: 3\r\n\
                    Nats-Time-Stamp: 2026-11-21T03:31:10.000Z\r\nNats-Last-Sequence: 1\r\n\r\n";
    assert_eq!(headers.as_bytes(), expected);
    let outputs = publish("h.a");
    let [Output::Republish { headers, payload, .. }] = outputs.as_slice() else { panic!("{outputs:?}") };
    assert_eq!((headers.text("Nats-Msg-Size"), payload.len()), (Some("3"), 0));
}

#[test]
fn republishing_in_a_cycle_is_refused() {
    let mut harness = Harness::new();
    let republish = |subject: &str, dest: &str| {
        let (subjects, dest) = (vec![subject.to_owned()], dest.to_owned());
        move |config: &mut StreamConfig| {
            config.subjects.clone_from(&subjects);
            config.republish =
                Some(Republish { src: String::new(), dest: dest.clone(), headers_only: false });
        }
    };
    let cycle = Some("500 10052 stream configuration for republish destination forms a cycle".to_owned());
    assert_eq!(harness.stream("A", republish("a.>", "b.>")), None);
    assert_eq!(harness.stream("B", republish("b.>", "a.>")), cycle);
    assert_eq!(harness.stream("B", republish("b.>", "c.x.>")), None);
    for dest in ["a.>", "a.b.>", "b.>", ">"] {
        assert_eq!(harness.stream("C", republish("c.*.>", dest)), cycle, "{dest}");
    }
    assert_eq!(harness.stream("C", republish("c.*.>", "d.>")), None);
    assert_eq!(harness.update("B", |config| config.subjects = vec!["b.*".into(), "d.>".into()]), cycle);
    assert_eq!(harness.update("B", |config| config.republish = None), None);
    assert_eq!(harness.update("B", |config| config.subjects = vec!["b.*".into(), "d.>".into()]), None);
    // An empty destination disables republishing.
    assert_eq!(harness.stream("E", republish("e", "")), None);
    assert_eq!(harness.publish("e"), "E 1");
}

#[test]
fn messages_add_to_a_counter() {
    let mut harness = Harness::new();
    harness.stream("N", |config| config.allow_msg_counter = true);
    let count = |harness: &mut Harness, by| harness.publish_with("n.a", "", &[("Nats-Incr", by)]);
    assert_eq!(count(&mut harness, "1"), "N 1 counts 1");
    assert_eq!(count(&mut harness, "-10"), "N 2 counts -9");
    harness.crash();
    assert_eq!(count(&mut harness, "+99999999999999999999"), "N 3 counts 99999999999999999990");
    assert_eq!(
        read(&mut harness, "N", MessageBy::Seq(3)),
        "3 n.a Nats-Incr=+99999999999999999999 b\"{\\\"val\\\":\\\"99999999999999999990\\\"}\""
    );
    assert_eq!(harness.publish_with("n.a", "", &[]), "400 10169 message counter increment is missing");
}

#[test]
fn messages_expire_after_their_ttl() {
    let mut harness = Harness::new();
    harness.stream("D", |config| (config.allow_msg_ttl, config.max_age_ns) = (true, 10 * S));
    for (subject, ttl) in [("d.a", "1s"), ("d.b", "never"), ("d.c", "3"), ("d.d", "1h")] {
        harness.publish_with(subject, "x", &[("Nats-TTL", ttl)]);
    }
    harness.advance(1_000);
    assert_eq!(harness.show("D"), "3/194 2..4 0");
    harness.crash();
    harness.advance(1_998);
    assert_eq!(harness.state("D").messages, 3);
    harness.advance(1);
    assert_eq!(harness.show("D"), "2/131 2..4 1");
    harness.advance(7_000);
    assert_eq!(harness.show("D"), "1/67 2..4 2", "an age applies to what did not say never");
}

#[test]
fn an_expired_last_message_leaves_a_delete_marker() {
    let mut harness = Harness::new();
    harness.stream("M", |config| config.subject_delete_marker_ttl_ns = 2 * S);
    harness.publish_with("m.a", "x", &[("Nats-TTL", "1")]);
    harness.publish_with("m.b", "x", &[("Nats-TTL", "1")]);
    harness.publish("m.b");
    harness.advance(1_000);
    let marker = "4 m.a Nats-Marker-Reason=MaxAge,Nats-TTL=2s,Nats-Rollup=sub b\"\"";
    assert_eq!(read(&mut harness, "M", MessageBy::LastBySubject("m.a".into())), marker);
    assert_eq!(harness.state("M").messages, 2);
    harness.crash();
    harness.advance(2_000);
    assert_eq!((harness.state("M").messages, harness.state("M").last_seq), (1, 4));
}

#[test]
fn a_stream_without_acks_sends_no_responses() {
    let mut harness = Harness::new();
    harness.stream("Q", |config| config.no_ack = true);
    let publish = |payload: usize| Publish {
        subject: "q.a".into(),
        reply: Some("r".into()),
        headers: HeaderBlock::NONE,
        payload: vec![0; payload].into(),
    };
    assert_eq!(harness.turn(vec![Input::Published(publish(1)), Input::Published(publish(2 << 20))]), []);
    assert_eq!(harness.state("Q").messages, 1);
}
