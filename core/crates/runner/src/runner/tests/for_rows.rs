//! Work items with `for_rows`.

use super::erased_aggregates::{SECRET, erasure};
use super::rebuilt::{config_with, replaced, status};
use super::redrive::reason;
use super::restore::restored;
use super::{Config, Input, Instance, Operation, Status, Verb, World, pause, shop_with, tenant};
use crate::runner::erasure_report::remains;
use crate::saga::queries::WaitCause;
use crate::schedules;
use serde_json::{Value, json};

const RESERVES: &str = "
  order.order_placed:
    work:
      - name: each
        for_rows: { line: { view: order_summary, filter: sku == $sku, with: { sku: = event.payload.sku } } }
        at_once: 2
        command: { aggregate: stock, id: = line.id, name: reserve, payload: = line.row.sku }
  each.finished: { result: = event.payload, complete: true }
";
const ALL: [&str; 5] =
    ["acme/a reserve", "acme/b reserve", "acme/c reserve", "acme/d reserve", "acme/soldout reserve: no"];

/// The start event is stored, and not delivered yet.
fn world_with(programs: &str) -> World {
    let mut world = World::new(config_with(programs));
    world.run();
    for id in ["a", "b", "c", "d", "soldout"] {
        world.services.rows.insert(id.to_owned(), json!({ "sku": { "corrected": id } }));
    }
    world.store_event("o-1", 1, "order_placed");
    world
}

/// The commands of the first page have had no response.
fn interrupted(programs: &str) -> World {
    let mut world = world_with(programs);
    world.services.aggregates_are_down = true;
    world.live(500);
    assert_eq!(world.harness.machine().outbox().depth(), 2, "`at_once`");
    assert_eq!(world.with_cause(WaitCause::CommandFailing), ["o-1"]);

    world.services.aggregates_are_down = false;
    world
}

fn instance(world: &World) -> Instance {
    world.instance("timed", "acme", "o-1").expect("an instance")
}

fn counts(accepted: u64, refused: u64) -> Option<Value> {
    Some(json!({ "accepted": accepted, "refused": refused }))
}

/// Lets time pass, and returns all commands that were carried out.
fn sent(world: &mut World) -> Vec<String> {
    world.live(8_000);
    let mut log = world.services.log.clone();
    log.sort();
    log
}

#[test]
pub(super) fn each_row_gets_one_command_after_a_crash_at_any_step() {
    for requests in 0..10 {
        let mut world = world_with(RESERVES);
        let is_reached = |world: &World| world.services.log.len() + world.services.pages.len() >= requests;
        for _ in 0..20 {
            if !is_reached(&world) {
                let outputs = world.harness.run_due_timers();
                world.deliver_until(outputs, is_reached);
            }
        }
        world.restart();

        assert_eq!(sent(&mut world), ALL, "INV-SAGA-27");
        assert_eq!(instance(&world).result, counts(4, 1));
        assert_eq!(world.services.pages[0].filter.trim(), r#"sku ==  "tea""#);
    }
}

#[test]
fn it_finishes_without_rows() {
    let mut world = world_with(RESERVES);
    world.services.rows.clear();
    world.live(1_000);
    assert_eq!(instance(&world).result, counts(0, 0));
}

#[test]
fn an_operator_can_pause_or_stop_it() {
    for is_paused in [false, true] {
        for (verb, rows, end) in [
            (Verb::Resume, 5, Status::Completed),
            (Verb::Cancel { reason: reason() }, 2, Status::Compensated),
            (Verb::Kill { reason: reason() }, 2, Status::Killed),
        ] {
            let mut world = interrupted(RESERVES);
            if is_paused {
                world.operate_on("timed", pause());
                assert_eq!(sent(&mut world), ALL[..2]);
            }

            world.operate_on("timed", verb);
            assert_eq!(sent(&mut world), ALL[..rows]);
            assert_eq!((status(&world), instance(&world).has_work_in_flight()), (end, false));
        }
    }
}

#[test]
fn a_timer_can_stop_it_but_cannot_complete_its_instance() {
    let with_timer = RESERVES.replace("    work:", "    timers: [{ name: late, after: 0s }]\n    work:");
    let mut world = world_with(&format!("{with_timer}  late.fired: {{ compensate: true }}"));
    world.services.aggregates_are_down = true;
    world.live(3_000);
    world.services.aggregates_are_down = false;
    assert!(sent(&mut world).len() <= 2);
    assert_eq!(status(&world), Status::Compensated);

    let mut world = world_with(&format!("{with_timer}  late.fired: {{ complete: true }}"));
    world.services.aggregates_are_down = true;
    world.live(3_000);
    assert!(world.only_blocked_key().1.cause.detail.contains("wait for `each.finished`"));
}

#[test]
fn a_command_that_fails_keeps_its_place_and_the_others_continue() {
    for is_replayed in [true, false] {
        let mut world = world_with(RESERVES);
        world.services.commands_fail = true;
        world.services.rows.insert("a".to_owned(), json!({ "sku": {} }));
        assert_eq!(sent(&mut world), ALL[1..]);
        assert_eq!(world.with_cause(WaitCause::DeadLetter), ["o-1"]);

        world.services.commands_fail = false;
        if is_replayed {
            world.replay_all()
        } else {
            world.discard_all()
        };
        world.live(2_000);
        assert_eq!(instance(&world).result, if is_replayed { counts(4, 1) } else { counts(3, 2) });
    }
}

#[test]
fn a_row_for_which_an_expression_fails_is_read_again_or_skipped() {
    for is_replayed in [true, false] {
        let mut world = world_with(RESERVES);
        world.services.rows.insert("b".to_owned(), json!({}));
        assert_eq!(sent(&mut world), ALL[..1]);
        assert!(world.only_blocked_key().1.cause.detail.contains("for row `b`"));

        world.services.rows.insert("b".to_owned(), json!({ "sku": {} }));
        if is_replayed {
            world.replay_all()
        } else {
            world.discard_all()
        };
        world.live(2_000);
        assert_eq!(instance(&world).result, if is_replayed { counts(4, 1) } else { counts(3, 2) });
    }
}

#[test]
fn it_stops_while_its_view_has_other_ids() {
    let mut world = interrupted(RESERVES);
    world.services.id_rule = "another";
    assert_eq!(sent(&mut world), ALL[..2], "INV-SAGA-27");
    assert!(world.only_blocked_key().1.cause.detail.contains("other ids"));

    world.services.id_rule = "";
    world.replay_all();
    assert_eq!(sent(&mut world), ALL);
}

#[test]
fn after_a_lost_store_an_operator_decides_and_no_row_gets_a_second_command() {
    for (verb, rows) in
        [(Verb::Resume, 6), (Verb::Cancel { reason: reason() }, 5), (Verb::Kill { reason: reason() }, 5)]
    {
        let mut first = world_with(RESERVES);
        assert_eq!(sent(&mut first), ALL);
        first.services.rows.insert("0".to_owned(), json!({ "sku": {} }));

        let mut world = replaced(first, config_with(RESERVES));
        assert_eq!(sent(&mut world), ALL, "INV-SAGA-18");
        assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);

        world.operate_on("timed", verb);
        assert_eq!(sent(&mut world).len(), rows, "INV-SAGA-27");
        assert!(status(&world).is_final() && !instance(&world).has_work_in_flight());
    }
}

#[test]
fn after_a_lost_store_it_stops_if_a_row_can_have_another_target() {
    let programs = &RESERVES.replace("line.id", "line.row.sku.corrected");
    let mut first = world_with(programs);
    assert_eq!(sent(&mut first), ALL);
    let row = first.services.rows.insert("a".to_owned(), json!({ "sku": { "corrected": "other" } }));

    let mut world = replaced(first, config_with(programs));
    assert_eq!(sent(&mut world), ALL);
    world.operate_on("timed", Verb::Resume);
    assert_eq!(sent(&mut world), ALL, "INV-SAGA-27");
    assert_eq!(world.only_blocked_key().1.cause.kind, "targets_unknown");

    world.services.rows.insert("a".to_owned(), row.expect("a row"));
    world.replay_all();
    assert_eq!(sent(&mut world), ALL);
    assert_eq!(status(&world), Status::Completed);
}

#[test]
fn a_backfill_finishes_the_run_of_a_lost_schedule_and_no_row_gets_a_second_command() {
    assert_eq!(sent(&mut backfilled("line.id")), ALL[..2], "INV-SAGA-27");

    let mut world = backfilled("line.row.?to.orValue(line.id)");
    assert_eq!(world.only_blocked_key().1.cause.kind, "targets_unknown");
    world.replay_all();
    assert_eq!(sent(&mut world), ALL[..2]);
}

/// A schedule has run for one row. Then its store is lost, and it gets two backfills with one more row.
fn backfilled(target: &str) -> World {
    let manifest = "
        schedule: all
        every: 1m
        overlap: allow
        tenants: [acme]
        for_rows: { line: { view: order_summary } }
        command: { aggregate: stock, id: '= TARGET', name: reserve, payload: = line.row.sku }";
    let app = shop_with(&[("schedules/all.yaml", &manifest.replace("TARGET", target))]);
    let config = Config { sagas: app.sagas, schedules: app.schedules, ..config_with(RESERVES) };

    let mut first = World::new(config.clone());
    first.run();
    first.services.rows.insert("a".to_owned(), json!({ "sku": {} }));
    first.wait(1);
    let from = first.harness.now.wall;
    first.wait(60_000);
    let to = first.harness.now.wall;
    assert_eq!(sent(&mut first), ALL[..1]);

    first.services.rows.insert("b".to_owned(), json!({ "sku": {} }));
    let mut world = replaced(first, config);
    assert_eq!(sent(&mut world), ALL[..1]);

    for key in ["first", "second"] {
        let verb = schedules::Verb::Backfill { key: key.parse().expect("an id"), from, to, reason: reason() };
        let backfill =
            schedules::Operation { schedule: "all".parse().expect("a name"), tenant: tenant("acme"), verb };
        let operation = Box::new(Operation::Schedule(backfill));
        world.request(|ticket| Input::OperatorRequest { ticket, operation }).expect("it is accepted");
        world.live(8_000);
    }
    world
}

#[test]
fn a_restored_instance_reads_no_further_rows_without_an_operator() {
    let mut world = interrupted(RESERVES);
    world.harness.store = restored(&world.harness.store);
    world.restart();
    assert_eq!(sent(&mut world), ALL[..2]);

    world.operate_on("timed", Verb::Resume);
    assert_eq!(sent(&mut world), ALL);
    assert_eq!(instance(&world).result, counts(4, 1));
}

#[test]
fn an_erasure_waits_for_the_command_of_its_row() {
    let mut world = world_with(RESERVES);
    world.services.rows.insert("a".to_owned(), json!({ "sku": SECRET }));
    world.services.aggregates_are_down = true;
    world.live(500);
    world.publish(&erasure("a"));
    world.live(2_000);

    let source = ("order".parse().expect("a name"), "a".parse().expect("an id"));
    let left = |world: &World| {
        let left = remains(&world.harness.store, &tenant("acme"), &source, 10).expect("reads");
        (left.is_pending, left.instances.len(), world.has_text(SECRET))
    };
    assert_eq!(left(&world), (true, 0, true));

    world.services.aggregates_are_down = false;
    world.services.commands_fail = true;
    world.live(4_000);
    assert_eq!(left(&world), (false, 1, true));

    world.services.commands_fail = false;
    world.replay_all();
    world.live(4_000);
    assert_eq!(left(&world), (false, 0, false));
}
