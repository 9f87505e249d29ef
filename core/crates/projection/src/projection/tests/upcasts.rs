//! Tests of views whose events change: upcasts, the constants that these use, and renamed events.

use super::node::Node;
use super::{Config, config, name};
use crate::projection::keys::ViewMeta;
use crate::projection::operate::ViewVerb;
use cloudlysis_machine::store::Table;
use cloudlysis_manifest::manifest::{App, SourceFile};
use proptest::prelude::*;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::LazyLock;

const VIEW: &str = "
projection: odd
on:
  stock.stock_added: { view_id: event.aggregate_id, project: { set: { n: = view.?n.orValue(0) + event.payload.n } } }
  stock.stock_moved: { view_id: event.aggregate_id, project: { set: { n: = view.?n.orValue(0) - event.payload.n } } }
";
const PLAIN: &str = "{ stock_added: {}, stock_moved: {} }";
const SCALES_ADDED: &str =
    "{ stock_added: { upcast: [{ payload: { n: = scaled(event.payload.n) } }] }, stock_moved: {} }";
const SCALES_MOVED: &str =
    "{ stock_added: {}, stock_moved: { upcast: [{ payload: { n: = scaled(event.payload.n) } }] } }";

/// An application with this view, these events, and this factor in the function `scaled`.
fn application(view: &str, events: &str, factor: i64) -> Config {
    let definitions = format!("factor: {factor}\nscaled(n): n * factor\n");
    let stock = format!("aggregate: stock\ninitial_state: {{}}\ncommands: {{}}\nevents: {events}\n");
    let files = [
        ("app.yaml", "app: a\n"),
        ("definitions.yaml", definitions.as_str()),
        ("aggregates/stock.yaml", stock.as_str()),
        ("projections/odd.yaml", view),
    ];
    let files = files.map(|(path, text)| SourceFile { path: path.into(), text: text.into() });
    let app = App::load(&files, &BTreeMap::new()).expect("valid");
    Config { definitions: app.projections, ..config("odd") }
}

/// A node that has applied one event with the number 3.
fn filled(config: Config) -> Node {
    let mut node = Node::new(config);
    node.add("a", json!({ "n": 3 }));
    node.settle();
    node
}

#[test]
pub(super) fn an_upcast_that_is_taken_back_leaves_no_trace() {
    let mut node = filled(application(VIEW, PLAIN, 1));
    node.deploy(application(VIEW, SCALES_ADDED, 100));
    node.add("a", json!({ "n": 4 }));
    node.settle();
    assert_eq!(node.row("a"), json!({ "n": 700 }));

    node.deploy(application(VIEW, PLAIN, 1));
    node.add("a", json!({ "n": 1 }));
    node.settle();
    assert_eq!((node.roles(), node.row("a")), ([2, 1, 0], json!({ "n": 8 })), "INV-PRJ-2");

    node.deploy(application(VIEW, SCALES_ADDED, 100));
    node.settle();
    assert_eq!((node.roles(), node.row("a")), ([1, 2, 0], json!({ "n": 800 })), "INV-PRJ-2");
}

#[test]
fn an_upcast_that_moves_to_another_event_makes_a_new_version() {
    let mut node = filled(application(VIEW, SCALES_ADDED, 10));
    node.deploy(application(VIEW, SCALES_MOVED, 10));
    assert_eq!(node.row("a"), json!({ "n": 30 }), "the old version answers during the build");

    node.settle();
    assert_eq!((node.roles(), node.row("a")), ([1, 2, 0], json!({ "n": 3 })));
}

#[test]
fn a_version_follows_a_renaming_and_is_replaced_when_that_is_taken_back() {
    let view = format!("{}promote: manual\n", VIEW.replace("stock_added", "stock_put"));
    let mut node = filled(application(VIEW, PLAIN, 1));
    node.deploy(application(&view, "{ stock_put: { renamed_from: stock_added }, stock_moved: {} }", 1));
    node.store("acme", "a", "stock_put", json!({ "n": 4 }));
    node.settle();
    assert_eq!((node.roles(), node.row("a")), ([0, 1, 2], json!({ "n": 7 })));

    node.deploy(application(VIEW, PLAIN, 1));
    node.settle();
    assert_eq!((node.roles(), node.row("a")), ([1, 3, 0], json!({ "n": 3 })));
}

#[test]
fn versions_without_stored_upcasts_continue() {
    let mut node = filled(application(VIEW, PLAIN, 1));
    node.deploy(application(VIEW, SCALES_ADDED, 10));
    node.settle();

    let prefix = ViewMeta::EventNames.prefix();
    node.harness.store.rows.retain(|(table, key), _| *table != Table::Meta || !key.starts_with(prefix));
    node.deploy(application(VIEW, SCALES_ADDED, 10));
    node.add("a", json!({ "n": 4 }));
    node.settle();
    assert_eq!((node.roles(), node.row("a")), ([1, 2, 0], json!({ "n": 70 })));

    // It is unknown which upcasts the retired version has applied, so it is not used again.
    node.deploy(application(VIEW, PLAIN, 1));
    node.settle();
    assert_eq!((node.roles(), node.row("a")), ([2, 3, 0], json!({ "n": 7 })));
}

/// Applications, each with the factors by which it multiplies the numbers of `stock_added` and of `stock_moved`.
static EDITIONS: LazyLock<[(Config, [i64; 2]); 4]> = LazyLock::new(|| {
    [
        (application(VIEW, PLAIN, 1), [1, 1]),
        (application(VIEW, SCALES_ADDED, 10), [10, 1]),
        (application(VIEW, SCALES_ADDED, 100), [100, 1]),
        (application(VIEW, SCALES_MOVED, 10), [1, 10]),
    ]
});

const VERBS: [ViewVerb; 3] = [
    ViewVerb::Promote { force: false },
    ViewVerb::Rollback { force: false },
    ViewVerb::Rebuild { from_seq: 1, is_manual: false },
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_serving_view_equals_a_fresh_fold_after_any_deployments_rollbacks_and_crashes(
        steps in prop::collection::vec((0..8, 0..12_usize), 0..30),
    ) {
        let mut node = filled(EDITIONS[0].0.clone());
        let mut deployed = 0_usize;
        let mut edition_of_version = BTreeMap::from([(1_u32, deployed)]);
        let mut added = 3_i64;
        let mut moved = 0_i64;

        for (step, choice) in steps {
            match step {
                0 | 1 => {
                    deployed = choice % EDITIONS.len();
                    node.deploy(EDITIONS[deployed].0.clone());
                }
                2 => node.harness.crash(),
                3 => drop(node.ask(VERBS[choice % VERBS.len()].clone())),
                4 => {
                    node.add("a", json!({ "n": 1 }));
                    added += 1;
                }
                5 => {
                    node.store("acme", "a", "stock_moved", json!({ "n": 1 }));
                    moved += 1;
                }
                _ => node.settle(),
            }
            for version in node.roles() {
                edition_of_version.entry(version).or_insert(deployed);
            }

            // Only a node at rest has applied all events.
            if step < 6 {
                continue;
            }
            let serving = node.view().expect("it responds").version;
            let is_current = serving.hash == EDITIONS[deployed].0.definitions[&name("odd")].hash;
            let edition = if is_current { deployed } else { edition_of_version[&serving.number] };
            let [added_factor, moved_factor] = EDITIONS[edition].1;
            let expected = json!({ "n": added * added_factor - moved * moved_factor });
            prop_assert_eq!(node.row("a"), expected, "INV-PRJ-2");
        }
    }
}
