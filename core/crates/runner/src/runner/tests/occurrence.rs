//! Occurrences of schedules: each has its effect once, and its end is recorded.

use super::rebuilt::replaced;
use super::redrive::reason;
use super::{
    Committed, Config, Harness, Input, Mode, OUTBOX_LIMITS, Operation, Output, Runner, World, config, effect,
    shop_with,
};
use crate::saga::queries::WaitCause;
use crate::saga::{self, Dispatch, Status};
use crate::schedules::registry::marks;
use crate::schedules::{FIRED_MAX, Row};
use cloudlysis_consumer::dead_letters::DeadLetterKey;
use cloudlysis_consumer::dead_letters::operate::Verb;
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_manifest::program::contract::{TIMERS_MAX, WORK_MAX};

const ADDS: &str = "
schedule: adds
every: 10s
tenants: [acme]
command: { aggregate: stock, id: \"= 'o-' + occurrence.schedule\", name: add, payload: { qty: 1 } }
";
const REFUSED: &str = "
schedule: refused
every: 10s
tenants: [acme]
command: { aggregate: stock, id: o-soldout, name: reserve, payload: { qty: 1 } }
";
const MAILS: &str = "
schedule: mails
every: 10s
tenants: [acme]
effect: { name: send_receipt, payload: { order: o-mail, cents: 1 } }
";
const CHARGES: &str = "
schedule: charges
every: 10s
tenants: [acme]
effect: { name: charge_card, payload: { order: o-1, cents: 1, card: valid } }
";
const STARTS: &str = "
schedule: starts
every: 10s
tenants: [acme]
saga: { name: round, correlation: = occurrence.due_at, payload: { order: o-round } }
";
const ROUND: &str = "
saga: round
starts_on: [schedule.starts]
on_event:
  schedule.starts:
    set: { order: = event.payload.order }
    work: [{ name: first, command: { aggregate: stock, id: = event.payload.order, name: add, payload: { qty: 1 } } }]
  first.accepted: { complete: true }
";

/// A runner with these schedules, bound to its streams.
fn world(names: &[&str], dispatch: Dispatch) -> World {
    let mut world = not_bound(names, dispatch);
    world.run();
    world
}

fn not_bound(names: &[&str], dispatch: Dispatch) -> World {
    World::new(config_of(names, dispatch))
}

fn config_of(names: &[&str], dispatch: Dispatch) -> Config {
    let files = [
        ("schedules/adds.yaml", ADDS),
        ("schedules/refused.yaml", REFUSED),
        ("schedules/mails.yaml", MAILS),
        ("schedules/charges.yaml", CHARGES),
        ("schedules/starts.yaml", STARTS),
        ("sagas/round.yaml", ROUND),
    ];
    let app = shop_with(&files);
    let (sagas, mut schedules) = (app.sagas, app.schedules);
    schedules.retain(|name, _| names.contains(&name.as_str()));
    Config { sagas, schedules, mode: Mode::Combined(dispatch), ..config() }
}

impl World {
    /// Lets time pass, and delivers all effects and answers.
    pub(super) fn wait(&mut self, ms: u64) {
        let outputs = self.harness.advance(ms);
        self.deliver_all(outputs);
    }

    fn row(&self, schedule: &str) -> Row {
        let mut rows = self.harness.machine().schedules().rows();
        rows.find(|(key, _)| key.schedule.as_str() == schedule).expect("a row").1.clone()
    }
}

#[test]
pub(super) fn no_effect_is_called_before_the_consumers_are_bound() {
    let mut world = not_bound(&["mails"], Dispatch::Commit);
    world.harness.run_due_timers();
    let outputs = world.harness.advance(10_000);
    let calls =
        |outputs: &[Output]| outputs.iter().filter(|output| matches!(output, Output::Effect(_))).count();
    assert_eq!(world.harness.machine().effects().open(), 1, "it was due");
    assert_eq!(calls(&outputs), 0, "somebody else may own this partition");
    world.deliver_all(outputs);
    assert_eq!(world.services.log_of("acme/o-mail"), ["send_receipt"]);
    // The partition is known to be ours, so calls do not wait for a NATS server that is not reachable.
    world.harness.turn([Input::ConnectionChanged { connected: false }]);
    world.wait(10_000);
    assert_eq!(world.services.log_of("acme/o-mail"), ["send_receipt", "send_receipt"]);
}

#[test]
pub(super) fn a_stopped_runner_starts_no_call() {
    let call = |outputs: &[Output]| {
        outputs.iter().find_map(|output| {
            let Output::Effect(effect::Output::Execute { token, .. }) = output else { return None };
            Some(*token)
        })
    };
    let mut world = world(&["charges"], Dispatch::Commit);
    let token = call(&world.harness.advance(10_000)).expect("a call");
    world.harness.turn([Input::Stopped { deadline_ms: 60_000 }]);
    let silence = effect::Input::Returned { token, outcome: Outcome::Unknown, why: None };
    let mut outputs = world.harness.turn([Input::Effect(silence)]);
    outputs.extend(world.harness.advance(120_000));
    assert_eq!(call(&outputs), None, "INV-DRN-5: it would be tried again");
    assert!(outputs.iter().any(|output| matches!(output, Output::Drained(report) if report.clean)));
    world.harness.crash();
    world.run();
    assert_eq!(world.services.log_of("acme/o-1"), ["charge_card"], "the next life does");
}

#[test]
pub(super) fn nothing_is_sent_after_the_report_of_a_drain() {
    let mut world = not_bound(&["adds"], Dispatch::Commit);
    world.services.aggregates_are_down = true;
    world.run();
    world.wait(10_000);
    assert!(world.harness.machine().outbox().depth() > 0, "it waits to be tried again");
    let mut outputs = world.harness.turn([Input::Stopped { deadline_ms: 1 }]);
    outputs.extend(world.harness.advance(1));
    let reported = outputs.iter().position(|output| matches!(output, Output::Drained(_))).expect("a report");
    outputs.extend(world.harness.advance(120_000));
    let sent = outputs.split_off(reported).into_iter().find(|output| matches!(output, Output::Outbox(_)));
    assert_eq!(sent, None, "INV-DRN-5");
}

/// Its standby, or the next version, would wait for the whole deadline.
#[test]
fn a_drain_does_not_wait_for_entries_that_it_can_never_send() {
    let mut world = not_bound(&["adds"], Dispatch::Commit);
    world.services.aggregates_are_down = true;
    world.run();
    world.wait(10_000);

    let stop = [Input::ConnectionChanged { connected: false }, Input::Stopped { deadline_ms: 15_000 }];
    let mut outputs = world.harness.turn(stop);
    outputs.extend(world.harness.advance(1));

    let is_reported = |output: &Output| matches!(output, Output::Drained(report) if report.clean && report.left.waiting > 0);
    assert!(outputs.iter().any(is_reported), "{outputs:?}");
}

/// Otherwise the occurrence would never end.
#[test]
fn a_schedule_continues_when_its_dead_letter_is_discarded() {
    for skips in [true, false] {
        let mut world = world(&["adds"], Dispatch::Commit);
        world.services.aggregates_are_down = true;
        world.wait(10_000);
        world.harness.advance_without_waking(OUTBOX_LIMITS.retry_ms_max);
        for _ in 0..8 {
            world.wait(OUTBOX_LIMITS.backoff_ms_max);
        }
        assert!(world.row("adds").running.is_some() && world.blocked_keys().len() == 1);
        if skips {
            let key = DeadLetterKey::parse(&world.blocked_keys()[0].key).expect("a key");
            world.operate_dead_letters(Verb::Skip { key, position: 0, reason: reason() }).expect("done");
        } else {
            assert_eq!(world.discard_all().discarded, 1);
        }
        let row = world.row("adds");
        assert_eq!((row.counts.failed, row.error.as_deref()), (1, Some("an operator discarded it")));
        world.services.aggregates_are_down = false;
        world.wait(10_000);
        assert_eq!(world.services.log_of("acme/o-adds").last(), Some(&"add"));
    }
}

#[test]
fn a_command_is_sent_once_for_every_occurrence() {
    let mut world = world(&["adds"], Dispatch::Commit);
    for _ in 0..3 {
        world.wait(10_000);
    }
    assert_eq!(world.services.log_of("acme/o-adds"), ["add", "add", "add"]);
    assert_eq!(world.services.done.len(), 3, "each under an id of its own");
    let row = world.row("adds");
    assert_eq!((row.counts.fired, row.counts.skipped, row.running), (3, 0, None));
}

#[test]
fn a_refusal_is_counted_and_recorded() {
    let mut world = world(&["refused"], Dispatch::Commit);
    world.wait(10_000);
    let row = world.row("refused");
    assert_eq!((row.counts.failed, row.running), (1, None));
    assert_eq!(row.error.as_deref(), Some("refused: out_of_stock: none"));
}

#[test]
fn an_effect_is_requested_once_with_every_dispatch() {
    for dispatch in [Dispatch::Broker, Dispatch::Commit] {
        let mut world = world(&["mails"], dispatch);
        world.wait(10_000);
        world.wait(10_000);
        assert_eq!(world.services.log_of("acme/o-mail"), ["send_receipt", "send_receipt"], "{dispatch:?}");
        assert_eq!((world.row("mails").counts.fired, world.row("mails").running), (2, None), "{dispatch:?}");
        assert_eq!(world.harness.mark_count(marks::RECURRING_SKIPPED), 0);
    }
}

#[test]
fn a_saga_is_started_in_the_commit_of_its_occurrence() {
    for landed in [Committed::Yes, Committed::No] {
        let mut world = world(&["starts"], Dispatch::Broker);
        world.harness.advance_without_waking(10_000);
        let due = world.row("starts").next.expect("due").rfc3339();
        let audits = world.harness.run_due_timers();
        let responses: Vec<Input> = audits.into_iter().filter_map(|output| world.perform(output)).collect();
        assert!(world.harness.turn_without_response(landed, responses).is_empty());
        assert_eq!(world.instance("round", "acme", &due).is_some(), landed == Committed::Yes);
        world.wait(5_000);
        let instance = world.instance("round", "acme", &due).expect("it is started");
        assert_eq!((instance.status, instance.state["order"].as_str()), (Status::Completed, Some("o-round")));
        assert_eq!(world.services.log_of("acme/o-round"), ["add"], "{landed:?}");
        assert_eq!(world.row("starts").counts.fired, 1);
    }
}

#[test]
fn only_schedules_of_sagas_wait_while_the_broker_is_away() {
    let mut world = world(&["starts", "mails"], Dispatch::Commit);
    world.harness.turn([Input::ConnectionChanged { connected: false }]);
    world.wait(10_000);
    assert_eq!((world.row("starts").counts.fired, world.row("mails").counts.fired), (0, 1));

    let outputs = world.harness.turn([Input::ConnectionChanged { connected: true }]);
    world.deliver_all(outputs);
    assert_eq!(world.row("starts").counts.fired, 1);
}

mod slow {
    use super::*;

    /// A saga that requests as much as one reaction may, for many tenants at once.
    #[test]
    #[ignore = "slow: it checks all instances after each turn"]
    fn a_schedule_can_fire_for_many_tenants_at_once() {
        let each = |count: usize, item: &dyn Fn(usize) -> String| {
            (0..count).map(item).collect::<Vec<_>>().join(", ")
        };
        let work = each(WORK_MAX, &|n| {
            format!("{{ name: w{n}, command: {{ aggregate: stock, id: tea, name: add }} }}")
        });
        let timers = each(TIMERS_MAX, &|n| format!("{{ name: t{n}, after: 1h }}"));
        let fired = each(TIMERS_MAX, &|n| format!("t{n}.fired: {{}}"));
        let saga = format!(
            "saga: much\nstarts_on: [schedule.crowd]\n\
         on_event: {{ schedule.crowd: {{ work: [{work}], timers: [{timers}] }}, {fired} }}\n"
        );
        let tenants = each(60, &|n| format!("t{n}"));
        let crowd = format!("schedule: crowd\nevery: 10s\ntenants: [{tenants}]\nsaga: {{ name: much }}\n");
        let app = shop_with(&[("sagas/much.yaml", &saga), ("schedules/crowd.yaml", &crowd)]);
        let limits = crate::timers::Limits { fired_max: 256, clock_check_ms_max: 1_000, settle_ms: 0 };
        let (sagas, schedules) = (app.sagas, app.schedules);
        let mut world = World::new(Config { sagas, schedules, schedule_limits: limits, ..config() });
        world.run();
        world.harness.advance_without_waking(10_000);
        let audits = world.harness.run_due_timers();
        let mut responses: Vec<Input> =
            audits.into_iter().filter_map(|output| world.perform(output)).collect();

        let mut harness: Harness<Runner> = world.harness;
        let mut turns = 0;
        while harness.machine().schedules().rows().any(|(_, row)| row.counts.fired == 0) {
            harness.turn(std::mem::take(&mut responses));
            turns += 1;
        }
        assert_eq!(
            (turns, harness.machine().outbox().depth()),
            (60_usize.div_ceil(FIRED_MAX), 60 * WORK_MAX as u64)
        );
    }
}

#[test]
fn a_recovery_lists_the_instances_of_a_schedule_once() {
    let first = world(&["starts", "adds"], Dispatch::Commit);
    assert_eq!(first.with_cause(WaitCause::NotRebuilt), [""; 0]);

    let mut world = replaced(first, config_of(&["starts", "adds"], Dispatch::Commit));
    world.live(1_000);
    assert_eq!(world.with_cause(WaitCause::NotRebuilt), ["schedule.starts"], "INV-SAGA-20");

    let cancel = saga::Operation {
        tenant: super::tenant("acme"),
        saga: "round".parse().expect("a name"),
        correlation: "schedule.starts".parse().expect("an id"),
        verb: saga::Verb::Cancel { reason: reason() },
    };
    drop(
        world
            .harness
            .turn([Input::OperatorRequest { ticket: 1, operation: Box::new(Operation::Saga(cancel)) }]),
    );
    assert_eq!(world.with_cause(WaitCause::NotRebuilt), ["schedule.starts"]);

    world.operate_on_id("round", "schedule.starts", saga::Verb::Kill { reason: reason() });
    world.restart();
    world.live(1_000);
    assert_eq!(world.with_cause(WaitCause::NotRebuilt), [""; 0]);
}
