//! Several tenants share a relay: many entries of one tenant do not delay those of another.

use super::{
    Config, Entry, Harness, LIMITS, Output, Relay, command, config, done, enqueued, message, result,
    result_of, summary, unknown, waiting,
};
use crate::outbox::{Limits, has_unsettled, last_position};
use cloudlysis_machine::time::Wall;
use proptest::prelude::*;
use std::collections::BTreeMap;

fn harness(limits: Limits) -> Harness<Relay> {
    Harness::new(Config { limits, ..config() })
}

fn results(tenant: &str, ids: std::ops::RangeInclusive<u64>) -> Vec<Entry> {
    ids.map(|id| result_of(tenant, &format!("{tenant}-{id}"))).collect()
}

fn enqueue(harness: &mut Harness<Relay>, entries: Vec<Entry>) -> Vec<Output> {
    harness.turn(entries.into_iter().map(enqueued))
}

/// Answers the requests in flight, oldest first. Returns the ids in the order in which they were sent.
fn leave(harness: &mut Harness<Relay>, mut in_flight: Vec<Output>) -> Vec<String> {
    let mut order = Vec::new();
    while !in_flight.is_empty() {
        let attempt = in_flight.remove(0);
        order.extend(summary(std::slice::from_ref(&attempt)));
        in_flight.extend(harness.turn([done(&attempt, 1)]));
    }
    order.into_iter().map(|summary| summary.replace("publish ", "")).collect()
}

#[test]
fn only_an_earlier_message_of_the_tenant_at_the_head_of_its_lane_may_be_repeated() {
    let mut harness = harness(Limits {
        in_flight_max: 8,
        in_flight_tenant_max: 8,
        tracked_max: 8,
        tracked_tenant_max: 8,
        ..LIMITS
    });
    let acme = "acme".parse().expect("a tenant");
    let tea = "tea".parse().expect("an id");
    let may_repeat = |harness: &Harness<Relay>, up_to| has_unsettled(&harness.store, &acme, &tea, up_to);
    let last = |harness: &Harness<Relay>| last_position(&harness.store).expect("reads").expect("an entry");

    enqueue(&mut harness, vec![command("o-1", "w-1"), message("o-1", "w-2"), result_of("beta", "w-3")]);
    let before = last(&harness);
    let sent = enqueue(&mut harness, vec![result("w-4")]);
    let after = last(&harness);
    assert_eq!([may_repeat(&harness, before), may_repeat(&harness, after)], [Ok(false), Ok(true)]);

    harness.turn([done(&sent[0], 1)]);
    assert_eq!(may_repeat(&harness, after), Ok(false));
}

#[test]
pub(super) fn tenants_are_served_in_round_robin() {
    let mut harness = harness(Limits { in_flight_max: 1, tracked_max: 64, tracked_tenant_max: 64, ..LIMITS });
    let mut entries = results("acme", 1..=5);
    entries.extend(results("beta", 1..=2));
    entries.extend(results("zeta", 1..=3));
    let first = enqueue(&mut harness, entries);
    let order = leave(&mut harness, first);
    let expected = "acme-1 acme-2 beta-1 zeta-1 acme-3 beta-2 zeta-2 acme-4 zeta-3 acme-5";
    assert_eq!(order.join(" "), expected, "INV-OUT-7: acme-2 queued up before anybody else had come");
}

#[test]
pub(super) fn many_entries_of_one_tenant_do_not_delay_another_tenant() {
    let mut harness = harness(LIMITS);
    let mut in_flight = enqueue(&mut harness, results("acme", 1..=10_000));
    assert_eq!(summary(&in_flight), ["publish acme-1", "publish acme-2"]);
    assert_eq!(enqueue(&mut harness, results("zeta", 1..=1)), [], "no place is free");
    in_flight.extend(harness.turn([done(&in_flight[0], 1)]));
    in_flight.extend(harness.turn([done(&in_flight[1], 1)]));
    assert_eq!(summary(&in_flight[2..]), ["publish zeta-1", "publish acme-3"], "INV-OUT-7");

    let mut harness = Harness::<Relay>::with(harness.store.clone(), Config { limits: LIMITS, ..config() });
    let sent = summary(&harness.run_due_timers());
    assert_eq!(sent, ["publish acme-3", "publish zeta-1"], "a new life reads both from disk");
}

#[test]
fn a_new_entry_does_not_take_the_place_of_a_tenant_from_before_a_restart() {
    let mut harness = harness(Limits { in_flight_max: 1, tracked_max: 1, tracked_tenant_max: 1, ..LIMITS });
    enqueue(&mut harness, results("acme", 1..=2));
    harness.crash();
    let first = enqueue(&mut harness, results("zeta", 1..=1));
    assert_eq!(summary(&first), ["publish acme-1"], "INV-OUT-7");
    assert_eq!(leave(&mut harness, first), ["acme-1", "zeta-1", "acme-2"]);
}

#[test]
fn the_number_of_entries_in_flight_of_one_tenant_is_limited() {
    let mut harness = harness(Limits { in_flight_max: 3, in_flight_tenant_max: 2, ..LIMITS });
    let mut in_flight = enqueue(&mut harness, results("acme", 1..=4));
    assert_eq!(summary(&in_flight), ["publish acme-1", "publish acme-2"], "INV-OUT-4: a place stays free");
    in_flight.extend(enqueue(&mut harness, results("zeta", 1..=2)));
    assert_eq!(summary(&in_flight[2..]), ["publish zeta-1"]);
    assert_eq!(summary(&harness.turn([done(&in_flight[2], 1)])), ["publish zeta-2"]);
    assert_eq!(
        summary(&harness.turn([unknown(&in_flight[0])])),
        ["publish acme-3"],
        "a pause gives its place away"
    );
}

#[test]
pub(super) fn the_limit_of_entries_in_flight_is_for_all_tenants() {
    let mut harness = harness(LIMITS);
    assert_eq!(enqueue(&mut harness, results("acme", 1..=2)).len(), LIMITS.in_flight_max);
    assert_eq!(enqueue(&mut harness, results("zeta", 1..=1)), [], "INV-OUT-4");
}

#[test]
fn the_oldest_entry_and_the_load_by_target_are_reported() {
    let mut harness = harness(LIMITS);
    let began = harness.now.wall;
    assert_eq!(harness.machine().0.oldest(), None);
    let first = enqueue(&mut harness, results("zeta", 1..=1));
    harness.advance(40);
    enqueue(&mut harness, vec![result("acme-1")]);
    assert_eq!(harness.machine().0.oldest(), Some(began));
    harness.turn([done(&first[0], 1)]);
    assert_eq!(harness.machine().0.oldest(), Some(Wall::from_ms(began.as_ms() + 40)));
    let loads: Vec<(&str, u64, usize)> =
        harness.machine().0.loads().map(|(kind, load)| (kind.as_str(), load.depth, load.in_flight)).collect();
    assert_eq!(loads, [("aggregates", 0, 0), ("workflow_commands", 0, 0), ("workflow_events", 1, 1)]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// INV-OUT-7 is checked after every turn. This test observes it from outside: while a tenant has entries but none
    /// in flight, no other tenant sends two.
    #[test]
    fn no_tenant_waits_for_two_entries_of_another(
        in_flight_max in 1..4_usize,
        tracked in 1..6_usize,
        ops in prop::collection::vec((0..4_usize, any::<prop::sample::Index>(), 1..12_u64), 1..80),
    ) {
        const TENANTS: [&str; 3] = ["acme", "beta", "zeta"];
        let limits = Limits {
            in_flight_max,
            in_flight_tenant_max: 2,
            tracked_max: tracked,
            tracked_tenant_max: tracked.div_ceil(2),
            ..LIMITS
        };
        let mut harness = harness(limits);
        let (mut in_flight, mut count) = (Vec::<Output>::new(), 0);
        let tenant_of = |output: &Output| {
            let summary = summary(std::slice::from_ref(output)).remove(0);
            summary.replace("publish ", "").split('-').next().map(str::to_owned).expect("a tenant")
        };
        // For every tenant that waits: the number of entries that each other tenant has sent since then.
        let mut passed = BTreeMap::<String, BTreeMap<String, u64>>::new();
        for (op, nth, many) in ops {
            let sent = match TENANTS.get(op) {
                Some(tenant) => {
                    count += many;
                    enqueue(&mut harness, results(tenant, count - many + 1..=count))
                }
                None if in_flight.is_empty() => Vec::new(),
                None => {
                    let attempt = in_flight.remove(nth.index(in_flight.len()));
                    harness.turn([done(&attempt, 1)])
                }
            };
            for output in &sent {
                let tenant = tenant_of(output);
                passed.remove(&tenant);
                for others in passed.values_mut() {
                    *others.entry(tenant.clone()).or_default() += 1;
                }
            }
            in_flight.extend(sent);
            let waiting = waiting(&harness);
            for tenant in TENANTS {
                let has = waiting.values().any(|entry| entry.tenant().as_str() == tenant);
                if has && in_flight.iter().all(|output| tenant_of(output) != tenant) {
                    passed.entry(tenant.to_owned()).or_default();
                }
            }
            let twice = passed.values().flat_map(BTreeMap::values).find(|count| **count > 1);
            prop_assert!(twice.is_none(), "{passed:?}");
        }
    }
}
