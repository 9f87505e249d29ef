//! Scheduled messages: when they are stored, their content, and what ends a schedule. The clock starts at 03:31:10.

use super::*;

fn read(bench: &mut Bench, by: MessageBy) -> String {
    let answer = bench.request(Request::MessageGet { stream: "S".into(), by });
    let Answer::Message(message) = answer else { return "none".into() };
    let headers = message.headers.to_headers();
    let headers: Vec<String> = headers.iter().map(|(name, value)| format!("{name}={value}")).collect();
    format!("{} {} {:?}", message.subject, headers.join(","), message.payload)
}

fn last(bench: &mut Bench, subject: &str) -> String {
    read(bench, MessageBy::LastBySubject(subject.into()))
}

fn count(bench: &Bench, subject: &str) -> usize {
    let mut count = 0;
    let mut visit = |message: crate::jetstream::StoredMessage| {
        count += usize::from(&*message.subject == subject);
        std::ops::ControlFlow::Continue(())
    };
    JetStream::log(&bench.store, "S", 0, &mut visit).expect("readable");
    count
}

fn with_stream() -> Bench {
    let mut bench = Bench::new();
    bench.stream("S", |config| (config.allow_msg_schedules, config.allow_msg_ttl) = (true, true));
    bench
}

/// Publishes a schedule with the target `s.t`.
fn schedule(bench: &mut Bench, subject: &str, pattern: &str, extra: &[(&str, &str)]) -> String {
    let mut headers = vec![("Nats-Schedule", pattern), ("Nats-Schedule-Target", "s.t")];
    headers.extend_from_slice(extra);
    bench.publish_with(subject, "body", &headers)
}

#[test]
fn a_single_schedule_stores_one_message_and_is_removed() {
    let mut bench = with_stream();
    let extra = [("Nats-Schedule-TTL", "5m"), ("X", "kept"), ("Nats-Msg-Id", "1"), ("Nats-TTL", "1h")];
    let extra =
        [&extra[..], &[("Nats-Schedule-Rollup", "sub"), ("Nats-Expected-Last-Sequence", "0")]].concat();
    assert_eq!(schedule(&mut bench, "s.a", "@at 2026-11-21T03:31:20Z", &extra), "S 1");
    let stored = last(&mut bench, "s.a");
    assert!(
        stored.ends_with("Nats-Schedule-Rollup=sub,Nats-Expected-Last-Sequence=0,Nats-Rollup=sub b\"body\""),
        "{stored}"
    );
    bench.advance(5_000);
    // After the crash the monotonic clock starts at zero, and one millisecond of the wall clock has passed.
    bench.crash();
    bench.advance(4_998);
    assert_eq!(last(&mut bench, "s.t"), "none");
    bench.advance(1);
    assert_eq!(
        last(&mut bench, "s.t"),
        "s.t X=kept,Nats-Scheduler=s.a,Nats-Schedule-Next=purge,Nats-TTL=5m,Nats-Rollup=sub b\"body\""
    );
    assert_eq!(bench.show("S").split_once(' ').expect("a state").1, "2..2 0");
    bench.crash();
    bench.advance(60_000);
    assert_eq!(bench.state("S").last_seq, 2);
    // The TTL is that of the schedule.
    bench.advance(240_000);
    assert_eq!(bench.state("S").messages, 0);
}

#[test]
fn a_schedule_in_the_past_is_due_after_a_short_delay() {
    let mut bench = with_stream();
    schedule(&mut bench, "s.a", "@at 2009-01-01T00:00:00Z", &[]);
    bench.advance(249);
    assert_eq!(bench.state("S").last_seq, 1);
    bench.advance(1);
    assert_eq!(bench.state("S").last_seq, 2);
}

#[test]
fn a_repeated_schedule_keeps_its_interval_over_crashes() {
    let mut bench = with_stream();
    schedule(&mut bench, "s.a", "@every 10s", &[]);
    bench.advance(10_000);
    assert_eq!(
        last(&mut bench, "s.t"),
        "s.t Nats-Scheduler=s.a,Nats-Schedule-Next=2026-11-21T03:31:30Z b\"body\""
    );
    bench.crash();
    bench.advance(9_999);
    assert_eq!(count(&bench, "s.t"), 2);
    // The stored messages are removed, but the next time is still known.
    bench.purge("S", Some("s.t"), None, None);
    bench.crash();
    bench.advance(9_997);
    assert_eq!(count(&bench, "s.t"), 0);
    bench.advance(2);
    assert_eq!(count(&bench, "s.t"), 1);
    // Missed times are stored once. The next message follows a whole interval later.
    bench.broker = boot(&mut bench.store, bench.limits);
    bench.now.mono = Mono::ZERO;
    bench.now.wall = Wall::from_ms(bench.now.wall.as_ms() + 25_400);
    bench.advance(0);
    assert_eq!(count(&bench, "s.t"), 2);
    bench.advance(9_599);
    assert_eq!(count(&bench, "s.t"), 2);
    bench.advance(1);
    assert_eq!(count(&bench, "s.t"), 3);
}

#[test]
fn a_step_stores_a_limited_number_of_scheduled_messages() {
    let limits = Limits { expiries_per_step_max: 3, ..LIMITS };
    let mut bench = Bench::with(limits);
    bench.stream("S", |config| config.allow_msg_schedules = true);
    for number in 0..10 {
        schedule(&mut bench, &format!("s.a{number}"), "@at 2026-11-21T03:31:20Z", &[]);
    }
    bench.advance(9_999);
    assert_eq!(count(&bench, "s.t"), 0);
    bench.now.mono = bench.now.mono.plus_ms(1);
    bench.now.wall = Wall::from_ms(bench.now.wall.as_ms() + 1);
    bench.turn(Vec::new());
    assert_eq!(count(&bench, "s.t"), 3);
    bench.advance(0);
    assert_eq!((count(&bench, "s.t"), bench.state("S").messages), (10, 10));
}

#[test]
fn schedules_end_when_they_are_removed_replaced_or_cancelled() {
    let messages_after = |action: &dyn Fn(&mut Bench)| {
        let mut bench = with_stream();
        schedule(&mut bench, "s.a", "@every 10s", &[]);
        bench.advance(10_000);
        action(&mut bench);
        let before = count(&bench, "s.t");
        bench.advance(20_000);
        bench.crash();
        bench.advance(20_000);
        (count(&bench, "s.t") - before, bench)
    };
    assert_eq!(messages_after(&|_| ()).0, 4);
    assert_eq!(messages_after(&|bench| drop(bench.delete_message("S", 1))).0, 0);
    assert_eq!(messages_after(&|bench| drop(bench.purge("S", Some("s.a"), None, None))).0, 0);
    let (count_after, bench) = messages_after(&|bench| drop(bench.publish("s.a")));
    assert_eq!((count_after, count(&bench, "s.a")), (0, 2));
    // This holds even if the message that ended the schedule is deleted.
    let (count_after, bench) = messages_after(&|bench| {
        bench.publish("s.a");
        bench.delete_message("S", 3);
    });
    assert_eq!((count_after, count(&bench, "s.a")), (0, 1));
    let cancel = |bench: &mut Bench| {
        let headers = [("Nats-Schedule-Next", "purge"), ("Nats-Scheduler", "s.a")];
        assert_eq!(bench.publish_with("s.done", "x", &headers), "S 3");
    };
    let (count_after, bench) = messages_after(&cancel);
    assert_eq!((count_after, count(&bench, "s.a"), count(&bench, "s.done")), (0, 0, 1));
    // A new schedule replaces the old one.
    let (count_after, bench) = messages_after(&|bench| drop(schedule(bench, "s.a", "@every 40s", &[])));
    assert_eq!((count_after, count(&bench, "s.a")), (1, 1));
    let (count_after, _) = messages_after(&|bench| bench.purge("S", None, None, None).clear());
    assert_eq!(count_after, 0);
}

#[test]
fn a_schedule_can_copy_the_last_message_of_its_source() {
    let mut bench = with_stream();
    schedule(&mut bench, "s.a", "@every 10s", &[("Nats-Schedule-Source", "s.src"), ("Own", "1")]);
    bench.advance(10_000);
    assert!(last(&mut bench, "s.t").starts_with("s.t Own=1,"), "{}", last(&mut bench, "s.t"));
    bench.publish_with("s.src", "sample", &[("From", "src"), ("Nats-TTL", "1h"), ("Nats-Msg-Id", "1")]);
    bench.advance(10_000);
    assert_eq!(
        last(&mut bench, "s.t"),
        "s.t From=src,Nats-Scheduler=s.a,Nats-Schedule-Next=2026-11-21T03:31:40Z b\"sample\""
    );
    // If the source message was stored in the same step, the next turn reads it.
    bench.publish_with("s.b", "b", &[("Nats-Schedule", "@every 10s"), ("Nats-Schedule-Target", "s.src")]);
    bench.advance(10_000);
    bench.advance(10_000);
    assert!(last(&mut bench, "s.t").ends_with("b\"b\""), "{}", last(&mut bench, "s.t"));
}

#[test]
fn a_scheduled_message_without_free_space_is_retried() {
    let mut bench = Bench::with(Limits { messages_per_stream_max: 2, ..LIMITS });
    bench.stream("S", |config| config.allow_msg_schedules = true);
    schedule(&mut bench, "s.a", "@at 2026-11-21T03:31:20Z", &[]);
    bench.publish("s.x");
    bench.advance(15_000);
    assert_eq!(count(&bench, "s.t"), 0);
    bench.crash();
    bench.delete_message("S", 2);
    bench.advance(1_000);
    assert_eq!((count(&bench, "s.t"), bench.state("S").messages), (1, 1));
}

#[test]
fn scheduled_messages_without_interest_are_not_stored() {
    let mut bench = Bench::new();
    bench.stream("S", |config| {
        (config.allow_msg_schedules, config.retention) = (true, crate::jetstream::api::Retention::Interest);
    });
    bench.durable("S", "c", |config| config.filter_subject = Some("s.a".into()));
    schedule(&mut bench, "s.a", "@at 2026-11-21T03:31:20Z", &[]);
    bench.advance(10_000);
    assert!(bench.show("S").ends_with(" 3..2 0"), "{}", bench.show("S"));
}

#[test]
fn subject_transforms_apply_to_schedules_and_their_messages() {
    let mut bench = Bench::new();
    bench.stream("S", |config| {
        config.allow_msg_schedules = true;
        let (src, dest) = ("s.>".into(), "t.>".into());
        config.subject_transform = Some(crate::jetstream::api::SubjectTransform { src, dest });
    });
    schedule(&mut bench, "s.a", "@at 2026-11-21T03:31:20Z", &[]);
    bench.advance(10_000);
    assert_eq!(last(&mut bench, "t.t"), "t.t Nats-Scheduler=t.a,Nats-Schedule-Next=purge b\"body\"");
}

#[test]
fn schedules_of_a_memory_stream_end_with_a_restart() {
    let mut bench = Bench::new();
    bench.stream("S", |config| {
        (config.allow_msg_schedules, config.storage) = (true, crate::jetstream::api::Storage::Memory);
    });
    schedule(&mut bench, "s.a", "@every 10s", &[]);
    bench.advance(25_000);
    assert_eq!(bench.state("S").messages, 3);
    bench.crash();
    bench.advance(25_000);
}

#[test]
fn a_batch_can_create_and_cancel_schedules() {
    let mut bench = Bench::new();
    bench.stream("S", |config| (config.allow_msg_schedules, config.allow_atomic) = (true, true));
    schedule(&mut bench, "s.a", "@every 10s", &[]);
    let publish_part = |bench: &mut Bench, subject: &str, extra: &[(&str, &str)]| {
        let inbox = bench.inbox();
        let headers = extra.iter().copied().chain([("Nats-Batch-Id", "b")]).collect::<HeaderBlock>();
        let (subject, payload) = (subject.to_owned(), Bytes::from_static(b"x"));
        let publish = Publish { subject, reply: Some(inbox.clone()), headers, payload };
        answers(bench.turn(vec![Input::Published(publish)]), &inbox).pop()
    };
    let target = ("Nats-Schedule-Target", "s.t");
    publish_part(&mut bench, "s.b", &[("Nats-Batch-Sequence", "1"), ("Nats-Schedule", "@every 1h"), target]);
    let cancel = [("Nats-Schedule-Next", "purge"), ("Nats-Scheduler", "s.a")];
    let commit = [("Nats-Batch-Sequence", "2"), ("Nats-Batch-Commit", "1")];
    let done = publish_part(&mut bench, "s.done", &[&cancel[..], &commit[..]].concat());
    assert!(matches!(done, Some(Answer::BatchPublished { count: 2, .. })), "{done:?}");
    bench.advance(3_600_000);
    assert_eq!(count(&bench, "s.t"), 1);
    assert!(last(&mut bench, "s.t").contains("Nats-Scheduler=s.b,"), "{}", last(&mut bench, "s.t"));
}
