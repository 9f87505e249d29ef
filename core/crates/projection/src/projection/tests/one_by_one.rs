//! The rebuild of one tenant, and `max_deliver`. Both continue after a crash at any step.

use super::node::{Node, view};
use super::{Config, name, tenant};
use crate::projection::keys;
use crate::projection::operate::ViewVerb;
use crate::query::View;
use cloudlysis_machine::store::{Table, scan_prefix};
use proptest::prelude::*;
use serde_json::json;
use std::ops::ControlFlow;

const TENANTS: [&str; 3] = ["acme", "acme2", "globex"];

/// It sums up, so an event that is applied twice shows. An amount of 0 fails.
fn config() -> Config {
    let project = "{ view: { sum: '= view.?sum.orValue(0) + 60 / event.payload.qty' } }";
    Config { removed_at_once_max: 2, ..view("indexes: { by_sum: [sum] }", project) }
}

fn rows(node: &Node, of: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    scan_prefix(
        &node.harness.store,
        Table::View,
        &keys::view_prefix(&tenant(of), &name("odd")),
        &mut |key, row| {
            rows.push((key.to_vec(), row.to_vec()));
            ControlFlow::Continue(())
        },
    )
    .expect("reads");
    rows
}

fn can_query(node: &Node, of: &str) -> bool {
    View::open(&node.harness.store, &tenant(of), &name("odd")).expect("reads").is_some()
}

fn store(node: &mut Node, (of, id, qty): (usize, u8, u8)) {
    node.store(TENANTS[of], &format!("a-{id}"), "stock_added", json!({ "qty": qty }));
}

#[derive(Clone, Debug)]
enum Op {
    Store((usize, u8, u8)),
    Tick,
    Deliver,
    Crash,
}

fn event() -> impl Strategy<Value = (usize, u8, u8)> {
    (0..TENANTS.len(), 0..5_u8, 0..6_u8)
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![1 => event().prop_map(Op::Store), 4 => Just(Op::Tick), 4 => Just(Op::Deliver), 1 => Just(Op::Crash)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn a_rebuilt_tenant_equals_a_fresh_fold_and_shows_no_part_of_it(
        events in prop::collection::vec(event(), 1..30),
        ops in prop::collection::vec(op(), 0..60),
    ) {
        let [mut node, mut fresh] = [(); 2].map(|()| Node::new(config()));
        for node in [&mut node, &mut fresh] {
            events.iter().for_each(|event| store(node, *event));
            node.settle();
        }
        let rows_before = rows(&node, "acme");
        let others_before = rows(&node, "acme2");

        prop_assert_eq!(node.ask(ViewVerb::RebuildTenant { tenant: tenant("acme") }), Some(Ok(1)));
        prop_assert!(!can_query(&node, "acme"));
        for op in ops {
            match op {
                Op::Store(event) => [&mut node, &mut fresh].into_iter().for_each(|node| store(node, event)),
                Op::Tick => node.turn(Vec::new()),
                Op::Deliver => _ = node.deliver("odd"),
                Op::Crash => node.deploy(config()),
            }
            prop_assert!(can_query(&node, "acme2") && rows(&node, "acme2").len() >= others_before.len());
            prop_assert!(!can_query(&node, "acme") || rows(&node, "acme").len() >= rows_before.len());
        }

        node.settle();
        fresh.settle();
        for of in TENANTS {
            prop_assert!(can_query(&node, of));
            prop_assert_eq!(rows(&node, of), rows(&fresh, of));
        }
        let dead_letters = |node: &Node| node.harness.machine().dead_letters().message_count();
        prop_assert_eq!(dead_letters(&node), dead_letters(&fresh));
    }

    #[test]
    fn only_the_message_that_crashes_the_node_is_given_up_after_max_deliver(
        before in 0..10_u64,
        after in 0..10_u64,
        max_deliver in 1..5_u64,
    ) {
        let mut config = config();
        config.consumer_limits.max_deliver = max_deliver;
        config.consumer_limits.in_flight_max = 32;
        let mut node = Node::new(config.clone());
        let poison = before + 1;
        for seq in 1..=poison + after {
            node.add(&format!("a-{seq}"), json!({ "qty": 1 }));
        }

        // The node crashes whenever it would run the program for that message.
        let mut crashes = 0;
        for _ in 0..200 {
            node.turn(Vec::new());
            let (_, consumer) = node.harness.machine().consumers().next().expect("a view");
            if consumer.checkpoint().seq + 1 == poison && consumer.exhausted_deliveries().is_none() {
                crashes += 1;
                node.deploy(config.clone());
            } else {
                node.deliver("odd");
            }
        }

        prop_assert_eq!(crashes, max_deliver);
        prop_assert_eq!(node.harness.machine().dead_letters().message_count(), 1);
        prop_assert_eq!(rows(&node, "acme").len() as u64, before + after);
        prop_assert_eq!(node.row(&format!("a-{poison}")), json!(null));
    }
}
