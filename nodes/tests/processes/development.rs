//! What only `dev` and `test` allow: a moved clock, and callers without credentials.

use crate::world::{Node, World, cloudlysis};
use cloudlysis_core::Wall;
use cloudlysis_testkit::eventually;
use serde_json::Value;
use std::path::PathBuf;

const LOAN: &str = "
aggregate: loan
initial_state: {}
commands:
  lend: { events: [{ type: lent, payload: { to: = command.caller } }] }
  note: { events: [{ type: noted, payload: = command.payload }] }
events: { lent: {}, noted: {} }
";

/// Each timer but the first is set by an event that the one before has caused.
const REMINDERS: &str = "
saga: reminders
correlate: { loan.lent: event.aggregate_id, loan.noted: event.aggregate_id }
starts_on: [loan.lent]
on_event:
  loan.lent:
    state: { loan: = event.aggregate_id }
    timers: [{ name: remind, after: 2d }]
    work: [{ name: stamp, effect: { name: stamp } }]
  loan.noted: { timers: [{ name: remind, after: 2d }] }
  remind.fired:
    work: [{ name: note, command: { aggregate: loan, id: = state.loan, name: note, payload: reminder } }]
  stamp.failed:
    work: [{ name: lost, command: { aggregate: loan, id: other, name: note, payload: failure } }]
  signal.return: { complete: true }
";

const RECALL: &str = "
saga: recall
auto_migrate: true
correlate: { loan.lent: event.aggregate_id }
starts_on: [loan.lent]
on_event:
  loan.lent: { work: [{ name: wait, saga: { name: grace } }] }
  wait.succeeded:
    work: [{ name: note, command: { aggregate: loan, id: other, name: note, payload: recalled } }]
    complete: true
";

const GRACE: &str = "
saga: grace
starts_on: [parent.started]
on_event:
  parent.started: { timers: [{ name: end, after: 30h }] }
  end.fired: { complete: true }
";

const CARD: &str = "
aggregate: card
initial_state: {}
retention: { after: [returned], keep: 20h, command: forget }
commands:
  return: { events: [{ type: returned, payload: { holder: Ann } }] }
  forget: { erase: true }
events: { returned: {} }
";

const LOANS: &str = "
projection: loans
expires: until
on:
  loan.lent:
    view_id: event.aggregate_id
    project: { view: { to: = event.payload.to, until: = event.timestamp + duration('5d') } }
";

const READER: &str = "
role: reader
commands: { loan.lend: { when: claims.?card == 'gültig' } }
signals: { reminders.return: { when: id == caller.id } }
views: { loans: { rows: row.to == caller.name } }
";

const TESTS: &str = "
- test: rules
  steps:
    - { command: loan.lend, id: ann, as: { roles: [reader], user: ann }, then: { denied: true, events: [] } }
    - command: loan.lend
      id: ann
      as: { roles: [reader], user: 'city:ann', claims: { card: gültig } }
      then:
        queries:
          - { view: loans, as: { roles: [reader], user: 'city:ann' }, ids: [ann] }
          - { view: loans, as: { roles: [reader], user: ann }, ids: [] }
    - { signal: reminders.return, id: ann, as: { roles: [reader], user: bob }, then: { denied: true } }
- { test: rules deny it unexpectedly, command: loan.note, id: ann, as: { roles: [reader] } }
- { test: rules allow it unexpectedly, command: loan.lend, id: a, as: { role: reader, claims: { card: gültig } }, then: { denied: true } }
";

fn library(world: &World) -> PathBuf {
    world.application_with(&[
        ("aggregates/loan.yaml", LOAN),
        ("sagas/reminders.yaml", REMINDERS),
        ("projections/loans.yaml", LOANS),
        ("access/reader.yaml", READER),
        ("tests/rules.yaml", TESTS),
        ("effects/stamp.yaml", "{ effect: stamp, worker: { heartbeat: 1h, timeout: 1d }, retry: { attempts_max: 1, then: fail } }"),
        ("schedules/count.yaml", "{ schedule: count, cron: 0 12 * * *, command: { aggregate: loan, id: other, name: note, payload: noon } }"),
    ])
}

/// Runs a command line, checks its exit code, and returns its output.
async fn run(world: &World, node: &Node, line: &str, code: i32) -> String {
    let words = Vec::from_iter(line.split(' '));
    let (actual, output) = node.run(world, words[0], &words[1..]).await;
    assert_eq!(actual, Some(code), "{line}: {output}");
    output
}

/// The payload of each note, with the hours since the first event.
async fn notes(world: &World, node: &Node) -> Vec<(String, u64)> {
    let output = run(world, node, "event ls --json", 0).await;
    let events = Vec::from_iter(output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()));
    let time =
        |event: &Value| Wall::of_rfc3339(event["stored_at"].as_str().expect("a string")).expect("a time");

    let lent = events.iter().position(|event| event["events"][0]["event_type"] == "lent").expect("a loan");
    let note = |event: &Value| {
        Some((
            event["events"][0]["payload"].as_str()?.to_owned(),
            time(event).ms_since(time(&events[lent])) / 3_600_000,
        ))
    };
    events[lent..].iter().filter_map(note).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_week_passes_in_order_and_a_restart_keeps_the_time() {
    let world = World::without_broker();
    let app = library(&world);
    let mut node = world.dev_of(&app, "data").await;

    // The loan is made at half past two, on any day.
    run(&world, &node, "clock advance --to next", 0).await;
    run(&world, &node, "clock advance 2h30m", 0).await;
    run(&world, &node, "command loan l-1 lend", 0).await;
    let job = node.shop().post_as("", "/v1/jobs/stamp/take", r#"{"wait_ms": 60000}"#.into()).await;
    assert_eq!(job.expect("a response").status, 200);

    run(&world, &node, "clock advance 3d", 0).await;
    assert!(run(&world, &node, "query loans", 0).await.contains("l-1"));
    node.kill();
    node.exit().await;
    node.restart().await;
    node.ready().await;
    run(&world, &node, "clock advance 4d", 0).await;

    let mut expected = vec![("failure".to_owned(), 1)];
    expected.extend((0..7).map(|day| ("noon".to_owned(), 21 + 24 * day)));
    expected.extend([48, 96, 144].map(|hours| ("reminder".to_owned(), hours)));
    expected.sort_by_key(|(_, hours)| *hours);
    assert_eq!(notes(&world, &node).await, expected);
    assert!(!run(&world, &node, "query loans", 0).await.contains("l-1"), "the row has expired");
    assert!(run(&world, &node, "saga ls --until 6d", 0).await.contains("l-1"));

    for (wrong, message) in
        [("--to 2020-01-01", "cannot go back"), ("week", "not a duration"), ("4000d", "ten years")]
    {
        assert!(run(&world, &node, &format!("clock advance {wrong}"), 2).await.contains(message));
    }

    node.kill();
    let data = format!("--data={}", world.data("data").display());
    let arguments = ["dev", &app.to_string_lossy(), &data, "--broker=nats://127.0.0.1:1"].map(str::to_owned);
    let mut with_real_time = cloudlysis("refused", &arguments, world.dir());
    assert!(!with_real_time.exit().await.success());
    assert!(with_real_time.log().contains("was moved forward"), "{}", with_real_time.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_includes_child_sagas_erasures_and_changed_manifests() {
    let world = World::without_broker();
    let app = world.application_with(&[
        ("aggregates/loan.yaml", LOAN),
        ("aggregates/card.yaml", CARD),
        ("sagas/recall.yaml", RECALL),
        ("sagas/grace.yaml", GRACE),
    ]);
    let node = world.dev_of(&app, "data").await;

    run(&world, &node, "command loan l-1 lend", 0).await;
    run(&world, &node, "command card c-1 return", 0).await;
    run(&world, &node, "clock advance 10h", 0).await;
    assert!(run(&world, &node, "event ls --json", 0).await.contains("holder"));

    std::fs::write(app.join("sagas/recall.yaml"), RECALL.replace("recalled", "overdue")).expect("written");
    eventually("the change is loaded", async || {
        let output = node.out() + &node.log();
        if output.contains("changed: saga recall") { Ok(()) } else { Err(output) }
    })
    .await;
    run(&world, &node, "clock advance 7d", 0).await;

    assert_eq!(notes(&world, &node).await, [("overdue".to_owned(), 30)]);
    eventually("the card is erased", async || {
        let events = run(&world, &node, "event ls --json", 0).await;
        if events.contains("holder") { Err(events) } else { Ok(()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_keeps_failing_is_given_up_at_its_own_time() {
    for (retry, hours) in [("attempts_max: 30", 0..=0), ("backoff_ms: 100", 22..=23)] {
        let world = World::without_broker();
        let app = library(&world);
        let effect =
            format!("{{ effect: stamp, builtin: {{ status: 503 }}, retry: {{ {retry}, then: fail }} }}");
        std::fs::write(app.join("effects/stamp.yaml"), effect).expect("written");
        std::fs::remove_dir_all(app.join("schedules")).expect("removed");
        let node = world.dev_of(&app, "data").await;

        run(&world, &node, "command loan l-1 lend", 0).await;
        // The first minutes have 200 stops, which are too many for one command on a busy machine.
        for duration in ["3m", "3m", "3m", "3m", "3m", "40h"] {
            run(&world, &node, &format!("clock advance {duration}"), 0).await;
        }
        let notes = notes(&world, &node).await;
        assert!(
            notes.iter().any(|(note, after)| note == "failure" && hours.contains(after)),
            "{retry}: {notes:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rules_apply_to_a_user_that_a_developer_acts_as() {
    let world = World::without_broker();
    let node = world.dev_of(&library(&world), "data").await;

    assert!(
        run(&world, &node, "command loan l-1 lend --as reader --user ann", 5)
            .await
            .contains("access/reader.yaml:3")
    );
    run(&world, &node, "command loan l-1 lend --as reader --user saga:reminders", 2).await;
    run(&world, &node, r#"command loan l-1 lend --as reader --claims {"sub":""}"#, 2).await;
    run(&world, &node, "saga ls --as reader", 5).await;
    assert!(run(&world, &node, "query loans --as raeder", 2).await.contains("did you mean `reader`"));

    let accepted = run(
        &world,
        &node,
        r#"command loan l-1 lend --as reader --user ann --claims {"card":"gültig"} --json"#,
        0,
    )
    .await;
    let accepted: Value = serde_json::from_str(&accepted).expect("JSON");
    for (user, sees_it) in [("ann", true), ("bob", false), ("key:ann", false)] {
        let line = format!(
            "query loans --as reader --user {user} --at-least {}",
            accepted["position"].as_str().expect("a string")
        );
        assert_eq!(run(&world, &node, &line, 0).await.contains("dev:ann"), sees_it, "{user}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn serve_and_a_grants_file_allow_neither() {
    let world = World::on_our_server().await;
    let app = library(&world).display().to_string();
    let grants = world.data("grants.yaml");
    std::fs::write(&grants, "grants: []").expect("written");

    let local = World::without_broker();
    let mut with_grants = local.start_dev_of(&app, "data", &["--access", &grants.to_string_lossy()]).await;
    let mut all = world.serve_of(&app, "all", "all", &["--events-gib=1", "--workflow-gib=1"]).await;

    for (node, code_of_clock) in [(&mut with_grants, 5), (&mut all, 4)] {
        node.ready().await;
        assert!(
            run(&world, node, "query loans --as reader", 5).await.contains("only `cloudlysis dev` without")
        );
        run(&world, node, "clock advance 1d", code_of_clock).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_test_can_expect_a_denial() {
    let world = World::without_broker();
    let arguments = ["test", &library(&world).to_string_lossy(), "--filter=rules.yaml"].map(str::to_owned);
    let mut process = cloudlysis("test", &arguments, world.dir());
    process.exit().await;

    let output = process.out() + &process.log();
    for expected in ["1 passed, 2 failed", "role reader has no rule for loan.note", "failed: rules allow it"]
    {
        assert!(output.contains(expected), "{output}");
    }
}
