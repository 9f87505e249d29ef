//! Consumers that are paused, reset, started at a time, or replayed at the original speed.

use super::super::api::{AckPolicy, ConsumerConfig, DeliverPolicy, ReplayPolicy, ZERO_TIME};
use super::super::{ConsumerAction, Output, Request, Response};
use super::{Harness, MS, S, advisories, no_wait, received, refused, waiting};
use cloudlysis_machine::time::Wall;

const LATER: &str = "2100-01-01T00:00:00Z";
const BEFORE: &str = "2000-01-01T00:00:00Z";

/// The response in the form `paused until`, and all outputs.
fn pause(harness: &mut Harness, until: Option<&str>) -> (String, Vec<Output>) {
    let reply = harness.inbox();
    let pause_until = until.map(str::to_owned);
    let request = Request::ConsumerPause { stream: "P".into(), consumer: "c".into(), pause_until };
    let outputs = harness.turn(vec![super::Input::Requested { reply: reply.clone(), request }]);
    let response = super::responses(outputs.clone(), &reply).pop().expect("an answer");
    if let Response::Failed(error) = &response {
        return (refused(error), outputs);
    }
    let Response::ConsumerPaused { is_paused, pause_until, pause_remaining_ns } = response else {
        panic!("{response:?}")
    };
    assert_eq!(is_paused, pause_remaining_ns > 0);
    (format!("{is_paused} {pause_until}"), outputs)
}

fn reset(harness: &mut Harness, consumer: &str, seq: Option<u64>) -> Result<u64, String> {
    let response =
        harness.request(Request::ConsumerReset { stream: "R".into(), consumer: consumer.into(), seq });
    if let Response::Failed(error) = &response {
        return Err(refused(error));
    }
    let Response::ConsumerReset { reset_seq, .. } = response else { panic!("{response:?}") };
    Ok(reset_seq)
}

#[test]
fn a_paused_consumer_delivers_nothing() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    harness.durable("P", "c", |_| {});
    harness.publish_many("p.a", 3);
    let (response, outputs) = pause(&mut harness, Some("2100-01-01T01:00:00+01:00"));
    assert_eq!(
        (response.as_str(), advisories(&outputs).as_slice()),
        ("true 2100-01-01T00:00:00Z", ["CONSUMER.PAUSE.P.c".to_owned()].as_slice())
    );
    assert_eq!(harness.pull("P", "c", waiting(1, 300 * MS), 300), ["408 Request Timeout 1/0"]);
    assert_eq!(harness.pull("P", "c", no_wait(1), 0), ["404 No Messages"]);
    let (waiting_inbox, _) = harness.start_pull("P", "c", waiting(2, 10 * S));
    // The same pause again has no effect.
    let (_, outputs) = pause(&mut harness, Some(LATER));
    assert_eq!(advisories(&outputs), [""; 0]);
    let (response, outputs) = pause(&mut harness, None);
    assert_eq!(response, format!("false {ZERO_TIME}"));
    assert_eq!(received(&outputs, &waiting_inbox), ["1.1.1 2", "1.2.2 1"]);
    assert_eq!(advisories(&outputs), ["CONSUMER.PAUSE.P.c"]);
    assert_eq!(pause(&mut harness, Some(BEFORE)).0, format!("false {BEFORE}"));
    assert!(pause(&mut harness, Some("soon")).0.starts_with("400 10025 invalid JSON: parsing time"));
}

#[test]
fn a_pause_survives_a_restart_and_ends_at_its_time() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    harness.durable("P", "c", |_| {});
    harness.publish("p.a");
    let soon = Wall::from_ms(harness.now.wall.as_ms() + 500).rfc3339();
    pause(&mut harness, Some(&soon));
    harness.advance(200);
    harness.crash();
    harness.turn(Vec::new());
    assert!(harness.broker.machine().consumer("P", "c").is_some_and(|info| info.paused));
    let (waiting_inbox, _) = harness.start_pull("P", "c", waiting(1, 10 * S));
    assert_eq!(received(&harness.advance(298), &waiting_inbox), [""; 0]);
    let outputs = harness.advance(2);
    assert_eq!(received(&outputs, &waiting_inbox), ["1.1.1 0"]);
    assert_eq!(advisories(&outputs), ["CONSUMER.PAUSE.P.c"]);
}

#[test]
fn an_update_does_not_end_a_pause() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    harness.durable("P", "c", |config| config.pause_until = Some(LATER.into()));
    assert_eq!(
        harness.consumer("P", "c", ConsumerAction::Update, |c| c.description = Some("x".into())),
        None
    );
    assert!(harness.broker.machine().consumer("P", "c").is_some_and(|info| info.paused));
}

#[test]
fn a_reset_clears_all_pending_deliveries() {
    let mut harness = Harness::new();
    harness.stream("R", |_| {});
    harness.publish_many("r.a", 6);
    harness.durable("R", "c", |_| {});
    let taken = harness.take("R", "c", 5);
    harness.ack(&taken[0]);
    assert_eq!(reset(&mut harness, "c", None), Ok(2));
    assert_eq!(harness.info("R", "c"), "del 0/1 floor 0/1 ackp 0 redel 0 wait 0 pend 5");
    assert_eq!(harness.fetch("R", "c", 1), ["1.2.1 4"]);
    assert_eq!(reset(&mut harness, "c", Some(100)), Ok(100));
    assert_eq!(harness.fetch("R", "c", 1), ["404 No Messages"]);
    let (waiting_inbox, _) = harness.start_pull("R", "c", waiting(2, 10 * S));
    assert_eq!(reset(&mut harness, "c", Some(5)), Ok(5));
    assert_eq!(harness.info("R", "c"), "del 2/6 floor 0/4 ackp 2 redel 0 wait 0 pend 0");
    assert_eq!(received(&harness.advance(10_000), &waiting_inbox), [""; 0]);
}

#[test]
fn a_reset_must_not_go_before_the_configured_start() {
    let mut harness = Harness::new();
    harness.stream("R", |_| {});
    harness.publish_many("r.a", 6);
    let start: fn(&mut ConsumerConfig) =
        |c| (c.deliver_policy, c.opt_start_seq) = (DeliverPolicy::ByStartSequence, Some(3));
    let late: fn(&mut ConsumerConfig) = |c| {
        (c.deliver_policy, c.opt_start_time) = (DeliverPolicy::ByStartTime, Some(LATER.into()));
    };
    let not_allowed = Err("400 10204 invalid reset: not allowed".to_owned());
    for (name, change, responses) in [
        ("seq", start, [Err("400 10204 invalid reset: below start seq".to_owned()), Ok(4)]),
        ("late", late, [2, 4].map(|_| Err("400 10204 invalid reset: below start time".to_owned()))),
        ("last", |c| c.deliver_policy = DeliverPolicy::Last, [not_allowed.clone(), not_allowed.clone()]),
        ("new", |c| c.deliver_policy = DeliverPolicy::New, [not_allowed.clone(), not_allowed]),
        ("none", |c| c.ack_policy = AckPolicy::None, [Ok(2), Ok(4)]),
    ] {
        harness.durable("R", name, change);
        assert_eq!([2, 4].map(|seq| reset(&mut harness, name, Some(seq))), responses, "{name}");
    }
    assert_eq!(reset(&mut harness, "nobody", None), Err("404 10014 consumer not found".to_owned()));
}

#[test]
fn a_consumer_can_start_at_a_time() {
    let mut harness = Harness::new();
    harness.stream("T", |_| {});
    for subject in ["t.a", "t.b", "t.a"] {
        harness.publish(subject);
        harness.advance(10);
    }
    let between = harness.now.wall.rfc3339();
    harness.publish("t.b");
    harness.publish("t.a");
    let start_at = |time: &str, filter: Option<&str>| {
        let (time, filter) = (time.to_owned(), filter.map(str::to_owned));
        move |config: &mut ConsumerConfig| {
            (config.deliver_policy, config.opt_start_time) = (DeliverPolicy::ByStartTime, Some(time));
            config.filter_subject = filter;
        }
    };
    harness.durable("T", "before", start_at(BEFORE, None));
    harness.durable("T", "between", start_at(&between, None));
    harness.durable("T", "filtered", start_at(&between, Some("t.a")));
    harness.durable("T", "later", start_at(LATER, None));
    assert_eq!(harness.fetch("T", "before", 9)[0], "1.1.1 4");
    assert_eq!(harness.fetch("T", "between", 9), ["1.4.1 1", "1.5.2 0", "404 No Messages"]);
    assert_eq!(harness.fetch("T", "filtered", 9), ["1.5.1 0", "404 No Messages"]);
    assert_eq!(harness.fetch("T", "later", 9), ["404 No Messages"]);
    harness.publish("t.a");
    assert_eq!(harness.fetch("T", "later", 1), ["1.6.1 0"]);
}

#[test]
fn a_replay_keeps_the_original_speed() {
    let mut harness = Harness::new();
    harness.stream("O", |_| {});
    for ms in [300, 200, 0] {
        harness.publish("o.a");
        harness.advance(ms);
    }
    harness.durable("O", "c", |config| config.replay_policy = ReplayPolicy::Original);
    let (inbox, outputs) = harness.start_pull("O", "c", waiting(4, 10 * S));
    assert_eq!(received(&outputs, &inbox), ["1.1.1 2"]);
    assert_eq!(received(&harness.advance(299), &inbox), [""; 0]);
    assert_eq!(received(&harness.advance(1), &inbox), ["1.2.2 1"]);
    assert_eq!(received(&harness.advance(199), &inbox), [""; 0]);
    assert_eq!(received(&harness.advance(1), &inbox), ["1.3.3 0"]);
    // Messages that are stored later are delivered at once.
    harness.advance(1000);
    assert_eq!(received(&harness.publish_outputs("o.a"), &inbox), ["1.4.4 0"]);
}
