//! Scheduled messages: when they are stored, their content, and what ends a schedule. The clock starts at 03:31:10.

use super::*;

fn read(harness: &mut Harness, by: MessageBy) -> String {
    let response = harness.request(Request::MessageGet { stream: "S".into(), by });
    let Response::Message(message) = response else { return "none".into() };
    let headers = message.headers.to_headers();
    let headers: Vec<String> = headers.iter().map(|(name, value)| format!("{name}={value}")).collect();
    format!("{} {} {:?}", message.subject, headers.join(","), message.payload)
}

fn last(harness: &mut Harness, subject: &str) -> String {
    read(harness, MessageBy::LastBySubject(subject.into()))
}

fn count(harness: &Harness, subject: &str) -> usize {
    let mut count = 0;
    let mut visit = |message: crate::jetstream::StoredMessage| {
        count += usize::from(&*message.subject == subject);
        std::ops::ControlFlow::Continue(())
    };
    JetStream::log(&harness.store, "S", 0, &mut visit).expect("readable");
    count
}

fn with_stream() -> Harness {
    let mut harness = Harness::new();
    harness.stream("S", |config| (config.allow_msg_schedules, config.allow_msg_ttl) = (true, true));
    harness
}

/// Publishes a schedule with the target `s.t`.
fn schedule(harness: &mut Harness, subject: &str, pattern: &str, extra: &[(&str, &str)]) -> String {
    let mut headers = vec![("Nats-Schedule", pattern), ("Nats-Schedule-Target", "s.t")];
    headers.extend_from_slice(extra);
    harness.publish_with(subject, "body", &headers)
}

#[test]
fn a_single_schedule_stores_one_message_and_is_removed() {
    let mut harness = with_stream();
    let extra = [("Nats-Schedule-TTL", "5m"), ("X", "kept"), ("Nats-Msg-Id", "1"), ("Nats-TTL", "1h")];
    let extra =
        [&extra[..], &[("Nats-Schedule-Rollup", "sub"), ("Nats-Expected-Last-Sequence", "0")]].concat();
    assert_eq!(schedule(&mut harness, "s.a", "@at 2026-11-21T03:31:20Z", &extra), "S 1");
    let stored = last(&mut harness, "s.a");
    assert!(
        stored.ends_with("Nats-Schedule-Rollup=sub,Nats-Expected-Last-Sequence=0,Nats-Rollup=sub b\"body\""),
        "{stored}"
    );
    harness.advance(5_000);
    // After the crash the monotonic clock starts at zero, and one millisecond of the wall clock has passed.
    harness.crash();
    harness.advance(4_998);
    assert_eq!(last(&mut harness, "s.t"), "none");
    harness.advance(1);
    assert_eq!(
        last(&mut harness, "s.t"),
        "s.t X=kept,Nats-Scheduler=s.a,Nats-Schedule-Next=purge,Nats-TTL=5m,Nats-Rollup=sub b\"body\""
    );
    assert_eq!(harness.show("S").split_once(' ').expect("a state").1, "2..2 0");
    harness.crash();
    harness.advance(60_000);
    assert_eq!(harness.state("S").last_seq, 2);
    // The TTL is that of the schedule.
    harness.advance(240_000);
    assert_eq!(harness.state("S").messages, 0);
}

#[test]
fn a_schedule_in_the_past_is_due_after_a_short_delay() {
    let mut harness = with_stream();
    schedule(&mut harness, "s.a", "@at 2009-01-01T00:00:00Z", &[]);
    harness.advance(249);
    assert_eq!(harness.state("S").last_seq, 1);
    harness.advance(1);
    assert_eq!(harness.state("S").last_seq, 2);
}

#[test]
fn a_repeated_schedule_keeps_its_interval_over_crashes() {
    let mut harness = with_stream();
    schedule(&mut harness, "s.a", "@every 10s", &[]);
    harness.advance(10_000);
    assert_eq!(
        last(&mut harness, "s.t"),
        "s.t Nats-Scheduler=s.a,Nats-Schedule-Next=2026-11-21T03:31:30Z b\"body\""
    );
    harness.crash();
    harness.advance(9_999);
    assert_eq!(count(&harness, "s.t"), 2);
    // The stored messages are removed, but the next time is still known.
    harness.purge("S", Some("s.t"), None, None);
    harness.crash();
    harness.advance(9_997);
    assert_eq!(count(&harness, "s.t"), 0);
    harness.advance(2);
    assert_eq!(count(&harness, "s.t"), 1);
    // Missed times are stored once. The next message follows a whole interval later.
    harness.broker = boot(&mut harness.store, harness.limits);
    harness.now.mono = Mono::ZERO;
    harness.now.wall = Wall::from_ms(harness.now.wall.as_ms() + 25_400);
    harness.advance(0);
    assert_eq!(count(&harness, "s.t"), 2);
    harness.advance(9_599);
    assert_eq!(count(&harness, "s.t"), 2);
    harness.advance(1);
    assert_eq!(count(&harness, "s.t"), 3);
}

#[test]
fn a_step_stores_a_limited_number_of_scheduled_messages() {
    let limits = Limits { expiries_per_step_max: 3, ..LIMITS };
    let mut harness = Harness::with(limits);
    harness.stream("S", |config| config.allow_msg_schedules = true);
    for number in 0..10 {
        schedule(&mut harness, &format!("s.a{number}"), "@at 2026-11-21T03:31:20Z", &[]);
    }
    harness.advance(9_999);
    assert_eq!(count(&harness, "s.t"), 0);
    harness.now.mono = harness.now.mono.plus_ms(1);
    harness.now.wall = Wall::from_ms(harness.now.wall.as_ms() + 1);
    harness.turn(Vec::new());
    assert_eq!(count(&harness, "s.t"), 3);
    harness.advance(0);
    assert_eq!((count(&harness, "s.t"), harness.state("S").messages), (10, 10));
}

#[test]
fn schedules_end_when_they_are_removed_replaced_or_cancelled() {
    let messages_after = |action: &dyn Fn(&mut Harness)| {
        let mut harness = with_stream();
        schedule(&mut harness, "s.a", "@every 10s", &[]);
        harness.advance(10_000);
        action(&mut harness);
        let before = count(&harness, "s.t");
        harness.advance(20_000);
        harness.crash();
        harness.advance(20_000);
        (count(&harness, "s.t") - before, harness)
    };
    assert_eq!(messages_after(&|_| ()).0, 4);
    assert_eq!(messages_after(&|harness| drop(harness.delete_message("S", 1))).0, 0);
    assert_eq!(messages_after(&|harness| drop(harness.purge("S", Some("s.a"), None, None))).0, 0);
    let (count_after, harness) = messages_after(&|harness| drop(harness.publish("s.a")));
    assert_eq!((count_after, count(&harness, "s.a")), (0, 2));
    // This holds even if the message that ended the schedule is deleted.
    let (count_after, harness) = messages_after(&|harness| {
        harness.publish("s.a");
        harness.delete_message("S", 3);
    });
    assert_eq!((count_after, count(&harness, "s.a")), (0, 1));
    let cancel = |harness: &mut Harness| {
        let headers = [("Nats-Schedule-Next", "purge"), ("Nats-Scheduler", "s.a")];
        assert_eq!(harness.publish_with("s.done", "x", &headers), "S 3");
    };
    let (count_after, harness) = messages_after(&cancel);
    assert_eq!((count_after, count(&harness, "s.a"), count(&harness, "s.done")), (0, 0, 1));
    // A new schedule replaces the old one.
    let (count_after, harness) = messages_after(&|harness| drop(schedule(harness, "s.a", "@every 40s", &[])));
    assert_eq!((count_after, count(&harness, "s.a")), (1, 1));
    let (count_after, _) = messages_after(&|harness| harness.purge("S", None, None, None).clear());
    assert_eq!(count_after, 0);
}

#[test]
fn a_schedule_can_copy_the_last_message_of_its_source() {
    let mut harness = with_stream();
    schedule(&mut harness, "s.a", "@every 10s", &[("Nats-Schedule-Source", "s.src"), ("Own", "1")]);
    harness.advance(10_000);
    assert!(last(&mut harness, "s.t").starts_with("s.t Own=1,"), "{}", last(&mut harness, "s.t"));
    harness.publish_with("s.src", "sample", &[("From", "src"), ("Nats-TTL", "1h"), ("Nats-Msg-Id", "1")]);
    harness.advance(10_000);
    assert_eq!(
        last(&mut harness, "s.t"),
        "s.t From=src,Nats-Scheduler=s.a,Nats-Schedule-Next=2026-11-21T03:31:40Z b\"sample\""
    );
    // If the source message was stored in the same step, the next turn reads it.
    harness.publish_with("s.b", "b", &[("Nats-Schedule", "@every 10s"), ("Nats-Schedule-Target", "s.src")]);
    harness.advance(10_000);
    harness.advance(10_000);
    assert!(last(&mut harness, "s.t").ends_with("b\"b\""), "{}", last(&mut harness, "s.t"));
}

#[test]
fn a_scheduled_message_without_free_space_is_retried() {
    let mut harness = Harness::with(Limits { messages_per_stream_max: 2, ..LIMITS });
    harness.stream("S", |config| config.allow_msg_schedules = true);
    schedule(&mut harness, "s.a", "@at 2026-11-21T03:31:20Z", &[]);
    harness.publish("s.x");
    harness.advance(15_000);
    assert_eq!(count(&harness, "s.t"), 0);
    harness.crash();
    harness.delete_message("S", 2);
    harness.advance(1_000);
    assert_eq!((count(&harness, "s.t"), harness.state("S").messages), (1, 1));
}

#[test]
fn scheduled_messages_without_interest_are_not_stored() {
    let mut harness = Harness::new();
    harness.stream("S", |config| {
        (config.allow_msg_schedules, config.retention) = (true, crate::jetstream::api::Retention::Interest);
    });
    harness.durable("S", "c", |config| config.filter_subject = Some("s.a".into()));
    schedule(&mut harness, "s.a", "@at 2026-11-21T03:31:20Z", &[]);
    harness.advance(10_000);
    assert!(harness.show("S").ends_with(" 3..2 0"), "{}", harness.show("S"));
}

#[test]
fn subject_transforms_apply_to_schedules_and_their_messages() {
    let mut harness = Harness::new();
    harness.stream("S", |config| {
        config.allow_msg_schedules = true;
        let (src, dest) = ("s.>".into(), "t.>".into());
        config.subject_transform = Some(crate::jetstream::api::SubjectTransform { src, dest });
    });
    schedule(&mut harness, "s.a", "@at 2026-11-21T03:31:20Z", &[]);
    harness.advance(10_000);
    assert_eq!(last(&mut harness, "t.t"), "t.t Nats-Scheduler=t.a,Nats-Schedule-Next=purge b\"body\"");
}

#[test]
fn schedules_of_a_memory_stream_end_with_a_restart() {
    let mut harness = Harness::new();
    harness.stream("S", |config| {
        (config.allow_msg_schedules, config.storage) = (true, crate::jetstream::api::Storage::Memory);
    });
    schedule(&mut harness, "s.a", "@every 10s", &[]);
    harness.advance(25_000);
    assert_eq!(harness.state("S").messages, 3);
    harness.crash();
    harness.advance(25_000);
}

#[test]
fn a_batch_can_create_and_cancel_schedules() {
    let mut harness = Harness::new();
    harness.stream("S", |config| (config.allow_msg_schedules, config.allow_atomic) = (true, true));
    schedule(&mut harness, "s.a", "@every 10s", &[]);
    let publish_part = |harness: &mut Harness, subject: &str, extra: &[(&str, &str)]| {
        let inbox = harness.inbox();
        let headers = extra.iter().copied().chain([("Nats-Batch-Id", "b")]).collect::<HeaderBlock>();
        let (subject, payload) = (subject.to_owned(), Bytes::from_static(b"x"));
        let publish = Publish { subject, reply: Some(inbox.clone()), headers, payload };
        responses(harness.turn(vec![Input::Published(publish)]), &inbox).pop()
    };
    let target = ("Nats-Schedule-Target", "s.t");
    publish_part(
        &mut harness,
        "s.b",
        &[("Nats-Batch-Sequence", "1"), ("Nats-Schedule", "@every 1h"), target],
    );
    let cancel = [("Nats-Schedule-Next", "purge"), ("Nats-Scheduler", "s.a")];
    let commit = [("Nats-Batch-Sequence", "2"), ("Nats-Batch-Commit", "1")];
    let done = publish_part(&mut harness, "s.done", &[&cancel[..], &commit[..]].concat());
    assert!(matches!(done, Some(Response::BatchPublished { count: 2, .. })), "{done:?}");
    harness.advance(3_600_000);
    assert_eq!(count(&harness, "s.t"), 1);
    assert!(last(&mut harness, "s.t").contains("Nats-Scheduler=s.b,"), "{}", last(&mut harness, "s.t"));
}
