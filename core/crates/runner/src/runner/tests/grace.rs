//! After an outage of the broker, a timer waits for the clients that were in time (INV-TIME-3).

use super::order::{DEADLINE_MS, PAYMENT, config_with, placed};
use super::{Source, World, json, tenant};
use crate::runner::downgrade::expand_row;
use crate::saga::history::{self, Entry, Received, SagaHistory};
use crate::saga::{POSTPONEMENTS_MAX, compare};
use cloudlysis_machine::{Table, Wall, Write, WriteBatch};
use cloudlysis_manifest::program::contract::GRACE_MS_DEFAULT;

impl World {
    /// The broker stores nothing for this time, and then has a new leader. The runner restarts, as after a takeover.
    fn outage(&mut self, ms: u64) {
        self.harness.advance_without_waking(ms);
        self.elect();
        self.harness.crash();
    }

    fn elect(&mut self) {
        let now = self.harness.now.wall;
        for source in [Source::Events, Source::Results] {
            self.stream(source).leader_since = Some(now);
        }
    }

    fn payment_history(&self, order: &str) -> SagaHistory {
        let instance = self.instance("payment", "acme", order).expect("an instance");
        let (saga, id) = ("payment".parse().expect("a name"), order.parse().expect("an id"));
        history::read(&self.harness.store, (&tenant("acme"), &saga, &id), &instance).expect("a history")
    }
}

#[test]
pub(super) fn messages_of_the_grace_period_come_first_and_later_ones_do_not() {
    // The deadline is in the outage, or shortly after it.
    for outage_ms in [DEADLINE_MS + 3_000, DEADLINE_MS - 3_000] {
        let mut world = placed(PAYMENT, &["o-1", "o-2", "o-3"]);
        world.outage(outage_ms);

        world.store_approval("payment", "o-1");
        world.live(GRACE_MS_DEFAULT - 250);
        world.store_event("o-2", 2, "order_confirmed");
        assert_eq!(world.seen("o-3"), json!([]));

        world.harness.advance_without_waking(1_500);
        world.store_approval("payment", "o-3");
        world.restart();
        assert_eq!(world.seen("o-1"), json!(["approved", "deadline"]));
        assert_eq!(world.seen("o-2"), json!(["paid", "deadline"]));
        assert_eq!(world.seen("o-3"), json!(["deadline", "approved"]));
    }
}

#[test]
pub(super) fn a_timer_has_its_own_grace_period_or_none() {
    for (grace, waits_ms) in [("0s", 0), ("30s", 30_000)] {
        let mut world =
            placed(&PAYMENT.replace("after: 8s", &format!("after: 8s, grace: {grace}")), &["o-1"]);
        world.outage(DEADLINE_MS + 3_000);

        world.live(waits_ms.max(250) - 250);
        assert_eq!(world.seen("o-1"), json!([]), "{grace}");
        world.live(1_000);
        assert_eq!(world.seen("o-1"), json!(["deadline"]), "{grace}");
    }
}

#[test]
fn a_timer_does_not_inherit_the_grace_period_of_an_earlier_one() {
    let manifest = PAYMENT.replace("timers: [", "timers: [{ name: remind, after: 7s, grace: 30s }, ");
    let mut world = placed(&format!("{manifest}  remind.fired: {{}}\n"), &["o-1"]);
    world.outage(DEADLINE_MS);

    world.live(GRACE_MS_DEFAULT + 1_000);
    assert_eq!(world.seen("o-1"), json!(["deadline"]));
}

#[test]
fn an_instance_that_starts_after_the_outage_gets_no_grace_period() {
    let mut world = placed(PAYMENT, &[]);
    world.outage(5_000);
    world.live(250);

    world.store_event("o-1", 1, "order_placed");
    world.live(DEADLINE_MS + 750);
    assert_eq!(world.seen("o-1"), json!(["deadline"]));
}

#[test]
fn an_election_long_after_a_late_message_does_not_help_that_message() {
    let mut world = placed(PAYMENT, &["o-1"]);
    world.harness.advance_without_waking(DEADLINE_MS + 5_000);
    world.store_event("o-1", 2, "order_confirmed");

    world.outage(60_000);
    world.live(1_000);
    assert_eq!(world.seen("o-1"), json!(["deadline", "paid"]));
}

#[test]
fn a_message_between_two_elections_of_one_outage_comes_first() {
    let mut world = placed(PAYMENT, &["o-1"]);
    world.outage(DEADLINE_MS + 3_000);
    world.store_approval("payment", "o-1");

    world.outage(9_000);
    world.live(GRACE_MS_DEFAULT + 1_000);
    assert_eq!(world.seen("o-1"), json!(["approved", "deadline"]));
}

#[test]
fn a_broker_that_keeps_failing_does_not_stop_a_timer() {
    let mut world = placed(PAYMENT, &["o-1"]);
    for _ in 0..=POSTPONEMENTS_MAX {
        assert_eq!(world.seen("o-1"), json!([]));
        world.outage(GRACE_MS_DEFAULT);
        world.live(1_000);
    }
    assert_eq!(world.seen("o-1"), json!(["deadline"]));
}

#[test]
fn a_clock_of_the_broker_that_is_ahead_does_not_extend_the_grace_period() {
    let mut world = placed(PAYMENT, &["o-1"]);
    world.outage(DEADLINE_MS);
    let in_an_hour = Wall::from_ms(world.harness.now.wall.as_ms() + 3_600_000);
    world.stream(Source::Results).leader_since = Some(in_an_hour);

    world.live(GRACE_MS_DEFAULT + 1_000);
    assert_eq!(world.seen("o-1"), json!(["deadline"]));
}

#[test]
fn postponed_timers_keep_their_order_and_their_first_times() {
    let names = ["e", "a", "d", "b", "c"];
    let timer = |(at, name)| format!("{{ name: {name}, after: {}s }}", at + 1);
    let timers = Vec::from_iter(names.iter().enumerate().map(timer)).join(", ");
    let program =
        |name| format!("  {name}.fired: {{ set: {{ seen: \"= state.seen + [event.due_at]\" }} }}\n");
    let manifest =
        PAYMENT.replace("timers: [", &format!("timers: [{timers}, ")) + &names.map(program).concat();

    let mut world = placed(&manifest, &["o-1"]);
    let timers = world.instance("payment", "acme", "o-1").expect("an instance").timers;
    let mut expected = Vec::from_iter(timers[..names.len()].iter().map(|timer| timer.due.rfc3339()));
    expected.push("deadline".to_owned());

    world.outage(DEADLINE_MS);
    world.live(GRACE_MS_DEFAULT - 250);
    assert_eq!(world.seen("o-1"), json!([]));
    world.live(1_000);
    assert_eq!(world.seen("o-1"), json!(expected));
}

#[test]
fn the_history_of_a_postponed_timer_can_be_replayed_and_downgraded() {
    let mut world = placed(PAYMENT, &["o-1"]);
    world.outage(DEADLINE_MS + 3_000);
    world.store_approval("payment", "o-1");
    world.live(GRACE_MS_DEFAULT + 1_000);

    let history = world.payment_history("o-1");
    assert!(matches!(history.entries[1].received, Received::Postponed { .. }), "{history:?}");
    let config = config_with(PAYMENT);
    let comparison =
        compare::compare(&history, &config.sagas[&history.saga], &config.natives).expect("compared");
    assert_eq!((comparison.compared, comparison.differences), (4, Vec::new()));

    let strict = config_with(&PAYMENT.replace("after: 8s", "after: 8s, grace: 0s"));
    let comparison =
        compare::compare(&history, &strict.sagas[&history.saga], &strict.natives).expect("compared");
    assert_eq!(Vec::from_iter(comparison.differences.iter().map(|difference| difference.entry)), [1]);

    let mut batch = WriteBatch::default();
    for (key, row) in world.harness.store.table(Table::SagaHistory) {
        expand_row(&world.harness.store, (Table::SagaHistory, key, row), &mut batch).expect("readable");
    }
    let [Write::Put { value, .. }] = &Vec::from_iter(batch.iter())[..] else { panic!("one entry changes") };
    assert!(matches!(Entry::decode(value).expect("an entry").received, Received::Operator { .. }));
}
