//! After an erasure, a summary becomes what a build without the erased aggregate gives.

use super::node::Node;
use super::{Config, Input, blocked_keys, config_with, message, name, store};
use crate::projection::keys::ViewMeta;
use crate::projection::operate::ViewVerb;
use cloudlysis_consumer::dead_letters::DeadLetterKey;
use cloudlysis_consumer::dead_letters::operate::{Operation, Verb};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::{ERASED_AT, Table};
use cloudlysis_machine::wire::envelope::Event;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// One row with the sum of all quantities. A quantity of zero is a dead letter.
fn total(lines: &str) -> Config {
    let sum =
        "{ set: { sum: '= view.?sum.orValue(0) + int(event.payload.qty) + 0 / int(event.payload.qty)' } }";
    let erased = "{ set: { erased: '= view.?erased.orValue(0) + 1' } }";
    let on = format!(
        "stock.stock_added: {{ view_id: \"'all'\", project: {sum} }}\n  stock.erased: {{ view_id: \"'all'\", project: {erased} }}"
    );
    config_with("odd", &format!("projection: odd\n{lines}\non:\n  {on}"))
}

impl Node {
    fn with_articles(config: Config) -> Self {
        let mut node = Self::new(config);
        node.settle();
        node.add("tea", json!({ "qty": 700 }));
        node.add("mug", json!({ "qty": 30 }));
        node.settle();
        node
    }

    /// The row, and whether its response has the mark.
    fn total(&self) -> (Value, bool) {
        let is_marked = self.view().expect("it responds").includes_erased(&self.harness.store);
        (self.row("all"), is_marked.expect("reads"))
    }

    fn serving(&self) -> String {
        self.view().expect("it responds").version.name.to_string()
    }

    fn repair(&mut self, verb: impl FnOnce(DeadLetterKey, Reason) -> Verb) {
        let key = DeadLetterKey::parse(&blocked_keys(&self.harness)[0].key).expect("a key");
        let verb = verb(key, Reason::parse("a test").expect("a reason"));
        self.turn(vec![Input::OperatorRequest {
            ticket: 1,
            operation: Box::new(Operation { tenant: None, verb }),
        }]);
    }
}

#[test]
pub(super) fn the_old_rows_serve_with_a_mark_until_the_replacement_has_caught_up() {
    let mut node = Node::with_articles(total("indexes: { by_sum: [sum] }"));
    node.store("globex", "pot", "stock_added", json!({ "qty": 1 }));
    node.erase("tea");
    while node.deliver("odd") {}
    assert_eq!(node.total(), (json!({ "sum": 730, "erased": 1 }), true));

    let of_globex = node
        .view()
        .expect("it responds")
        .version
        .includes_erased(&node.harness.store, &super::tenant("globex"));
    assert_eq!(of_globex, Ok(false));

    node.run_timers();
    node.add("mug", json!({ "qty": 5 }));
    while node.deliver("odd") {}
    for _ in 0..5 {
        assert_eq!(node.total(), (json!({ "sum": 735, "erased": 1 }), true));
        assert!(node.deliver("odd-v01"));
    }

    assert_eq!(node.total(), (json!({ "sum": 35 }), false));
    assert_eq!((node.roles(), node.serving()), ([0, 1, 0], "odd-v01".to_owned()));

    node.settle();
    assert_eq!(node.harness.store.table(Table::View).count(), 2, "one row of each tenant");
    assert_eq!(node.harness.store.table(Table::Erasure).count(), 0);
}

#[test]
pub(super) fn the_program_for_an_erasure_needs_an_earlier_event() {
    let mut node = Node::new(total("on_erasure: keep"));
    node.add("mug", json!({ "qty": 30 }));
    node.change_stream(|stream| _ = store(stream, &message("acme", "tea", 7, vec![Event::erasure(None)])));
    node.settle();
    assert_eq!(node.total(), (json!({ "sum": 30 }), false));
}

#[test]
fn a_view_keeps_its_rows_only_while_its_manifest_says_so() {
    let mut node = Node::with_articles(total("on_erasure: keep"));
    node.erase("tea");
    node.pass(60_000);
    assert_eq!(node.total(), (json!({ "sum": 730, "erased": 1 }), true));

    node.deploy(total(""));
    node.settle();
    assert_eq!((node.total(), node.roles()), ((json!({ "sum": 30 }), false), [0, 1, 0]));
}

#[test]
fn versions_that_do_not_serve_are_replaced_too() {
    let mut node = Node::with_articles(total(""));
    node.deploy(total("define: { unused: 1 }\nschemas: { row: { type: object } }"));
    node.settle();
    assert_eq!(node.ask(ViewVerb::Rebuild { from_seq: 2, is_manual: true }), Some(Ok(3)));
    node.settle();

    // The versions apply the erasure in different turns, so some wait for the pause after the first build.
    node.erase("mug");
    node.settle();
    node.pass(10_000);
    assert_eq!((node.total(), node.roles()), ((json!({ "sum": 700 }), false), [1, 2, 3]));

    assert_eq!(node.ask(ViewVerb::Promote { force: false }), Some(Ok(3)));
    assert_eq!(node.total(), (Value::Null, false), "it still leaves out the first event");
    assert_eq!(node.ask(ViewVerb::Rollback { force: false }), Some(Ok(2)));
    assert_eq!(node.total(), (json!({ "sum": 700 }), false));
}

#[test]
fn erasures_share_builds_that_take_a_twentieth_of_the_time() {
    const BUILD_MS: u64 = 2_000;
    let mut node = Node::with_articles(total(""));
    let began = node.harness.now.mono;
    let mut names = BTreeSet::new();
    let mut builds = 0;

    for number in 0..1_200 {
        let id = format!("a-{number}");
        node.add(&id, json!({ "qty": 1 }));
        node.erase(&id);
        let serving = node.serving();
        while node.deliver(&serving) {}

        node.harness.advance_without_waking(100);
        node.turn(Vec::new());
        if node.harness.machine().consumers().count() > 1 {
            for _ in 0..BUILD_MS / 100 {
                node.harness.advance_without_waking(100);
                node.turn(Vec::new());
            }
            node.deliver_all();
            node.run_timers();

            builds += 1;
            names.insert(node.serving());
        }
    }

    let elapsed_ms = node.harness.now.mono.ms_since(began);
    assert!(builds >= 3 && (builds - 1) * BUILD_MS * 20 <= elapsed_ms, "{builds} builds in {elapsed_ms} ms");
    assert_eq!(Vec::from_iter(names), ["odd-v01", "odd-v02"]);

    node.pass(60 * BUILD_MS);
    assert_eq!(node.total(), (json!({ "sum": 730 }), false));
}

#[test]
fn each_replacement_repeats_the_repairs_of_operators() {
    let mut node = Node::with_articles(total(""));
    node.add("pot", json!({ "qty": 0 }));
    node.settle();
    node.repair(|key, reason| Verb::Skip { key, position: 0, reason });

    node.add("jar", json!({ "qty": 0 }));
    node.settle();
    let payload = message("acme", "jar", 1, vec![super::added(4)]).encode().to_vec();
    node.repair(|key, reason| Verb::Edit { key, position: 0, payload, reason });
    node.add("pot", json!({ "qty": 2 }));

    for (erased, sum) in [("tea", 36), ("mug", 6), ("jar", 2)] {
        node.erase(erased);
        node.pass(60_000);
        assert_eq!((node.total(), blocked_keys(&node.harness)), ((json!({ "sum": sum }), false), vec![]));
    }
    assert_eq!(node.harness.store.table(Table::Erasure).count(), 1, "the edited body is erased too");
}

#[test]
fn a_program_that_fails_for_an_erasure_does_not_delay_it() {
    let added =
        "stock.stock_added: { view_id: event.aggregate_id, project: { set: { qty: = event.payload.qty } } }";
    let erased = "stock.erased: { view_id: event.aggregate_id, project: { set: { qty: = view.qty / 0 } } }";
    let mut node =
        Node::with_articles(config_with("odd", &format!("projection: odd\non:\n  {added}\n  {erased}")));

    node.erase("tea");
    node.settle();
    assert_eq!((node.ids("", "", 10), blocked_keys(&node.harness)), (Ok(vec!["mug".to_owned()]), vec![]));
}

#[test]
fn a_summary_of_an_earlier_release_is_built_again_if_its_store_has_seen_an_erasure() {
    for (has_seen_erasure, serving) in [(false, "odd"), (true, "odd-v01")] {
        let mut node = Node::with_articles(total(""));
        let rows = &mut node.harness.store.rows;
        let catalog = rows.get_mut(&(Table::Meta, ViewMeta::Catalog.of(&name("odd")))).expect("a catalog");
        *catalog =
            String::from_utf8_lossy(catalog).replace(r#","unrecorded_erasures":false"#, "").into_bytes();
        if has_seen_erasure {
            rows.insert((Table::Meta, ERASED_AT.to_vec()), vec![1]);
        }

        node.deploy(total(""));
        assert_eq!(node.total().1, has_seen_erasure);
        node.settle();
        assert_eq!((node.total(), node.serving()), ((json!({ "sum": 730 }), false), serving.to_owned()));
    }
}

#[test]
fn the_rows_of_a_removed_version_leave_no_copy_on_disk() {
    let mut node = Node::with_articles(total(""));
    node.deploy(Config { definitions: BTreeMap::new(), ..total("") });
    assert_eq!(node.harness.store.row(Table::Meta, ERASED_AT), None);

    node.settle();
    assert_eq!(node.harness.store.table(Table::View).count(), 0);
    assert!(node.harness.store.row(Table::Meta, ERASED_AT).is_some());
}

#[test]
fn the_consumer_of_a_version_that_a_restored_store_lacks_is_deleted() {
    let mut node = Node::with_articles(total(""));
    let backup = node.harness.store.clone();
    node.erase("tea");
    node.settle();
    assert!(node.copies[&name("odd-v01")].facts().consumer.is_some());

    node.harness.store = backup;
    node.change_stream(|stream| stream.siblings.views = vec![name("odd"), name("odd-v01")]);
    node.deploy(total("on_erasure: keep"));
    node.settle();
    assert!(node.copies[&name("odd-v01")].facts().consumer.is_none());
}

#[derive(Clone, Debug)]
enum Step {
    Add {
        article: u8,
        qty: u64,
    },
    Erase {
        article: u8,
    },
    /// The consumer with this number, modulo their count, gets its next event.
    Deliver {
        consumer: usize,
    },
    Wait {
        ms: u64,
    },
    Crash,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..8_u8, 1..1_000_u64).prop_map(|(article, qty)| Step::Add { article, qty }),
        1 => (0..8_u8).prop_map(|article| Step::Erase { article }),
        12 => (0..2_usize).prop_map(|consumer| Step::Deliver { consumer }),
        4 => (0..2_000_u64).prop_map(|ms| Step::Wait { ms }),
        1 => Just(Step::Crash),
    ]
}

/// The quantities in the order of the stream. `None` is an erasure.
#[derive(Default)]
struct History(Vec<(u8, Option<u64>)>);

impl History {
    fn is_erased(events: &[(u8, Option<u64>)], article: u8) -> bool {
        events.contains(&(article, None))
    }

    /// The row that a build gives, if the stream ends at this sequence.
    fn row_at(&self, seq: u64) -> Value {
        let events = &self.0[..seq as usize];
        let remaining = events.iter().filter(|(article, _)| !Self::is_erased(events, *article));
        match remaining.filter_map(|(_, qty)| *qty).sum::<u64>() {
            0 => Value::Null,
            sum => json!({ "sum": sum }),
        }
    }
}

proptest! {
    #[test]
    fn a_row_without_the_mark_equals_a_new_build(steps in prop::collection::vec(step(), 0..150)) {
        let mut node = Node::new(total(""));
        let mut history = History::default();
        node.settle();

        for step in steps {
            match step {
                Step::Add { article, .. } | Step::Erase { article } if History::is_erased(&history.0, article) => {}
                Step::Add { article, qty } => {
                    node.add(&format!("a-{article}"), json!({ "qty": qty }));
                    history.0.push((article, Some(qty)));
                }
                Step::Erase { article } => {
                    node.erase(&format!("a-{article}"));
                    history.0.push((article, None));
                }
                Step::Deliver { consumer } => {
                    let names = Vec::from_iter(node.harness.machine().consumers().map(|(name, _)| name.to_string()));
                    node.deliver(&names[consumer % names.len()]);
                }
                Step::Wait { ms } => {
                    node.harness.advance_without_waking(ms);
                    node.turn(Vec::new());
                }
                Step::Crash => node.deploy(total("")),
            }

            let seq = node.view().expect("it responds").as_of(&node.harness.store).expect("reads").seq;
            let (row, is_marked) = node.total();
            prop_assert!(is_marked || row == history.row_at(seq), "{row} at {seq}");
        }

        for _ in 0..10 {
            node.pass(60_000);
        }
        prop_assert_eq!(node.total(), (history.row_at(history.0.len() as u64), false));
        prop_assert_eq!(node.harness.machine().views_in_progress(), 0);
    }
}
