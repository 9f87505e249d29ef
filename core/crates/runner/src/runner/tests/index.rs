//! The index for operators: lists and totals equal a scan of all instances, also after a rebuild.

use super::{Config, Dispatch, Mode, World, config, order_events, pause, shop_with, tenant};
use crate::saga::queries::{self, InstanceFilter, ListedInstance, Moment, Order, StatusFilter, WaitCause};
use crate::saga::{Verb, keys};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::Harness;
use cloudlysis_machine::time::Wall;
use cloudlysis_manifest::program::Natives;
use proptest::prelude::*;
use proptest::sample::select;

/// An order with `soldout` in its id is stuck after its confirmation. An invoice is a dead letter.
const CHECKOUT: &str = "
saga: checkout
correlate:
  order.order_placed: event.aggregate_id
  order.order_confirmed: event.aggregate_id
  order.order_shipped: event.aggregate_id
  order.order_invoiced: event.aggregate_id
starts_on: [order.order_placed]
runs: many
on_event:
  order.order_placed: { state: { stage: placed }, timers: [{ name: deadline, after: 1h }] }
  order.order_confirmed:
    set: { stage: confirmed }
    cancel: [deadline]
    work: [{ name: reserve, command: { aggregate: stock, id: tea, name: reserve, payload: { order: = event.aggregate_id, qty: 1 } } }]
  reserve.accepted: {}
  order.order_shipped: { complete: true }
  order.order_invoiced: { set: { share: = 1 / (event.payload.qty - 2) } }
  deadline.fired: { complete: true }
";
const SEARCHABLE: &str = "searchable: [stage]";
const RETENTION_MS: u64 = 60_000;
const START_MS: u64 = 1_795_231_870_000;

fn config_with(section: &str) -> Config {
    let sagas = shop_with(&[("sagas/checkout.yaml", &format!("{CHECKOUT}{section}"))]).sagas;
    Config { sagas, mode: Mode::Combined(Dispatch::Commit), retention_ms: RETENTION_MS, ..config() }
}

impl World {
    fn store_event_at(&mut self, tenant_id: &str, order: &str, version: u64, kind: &str, at_ms: u64) {
        let mut message = order_events(tenant_id, order, version, &[kind]);
        message.timestamp = Some(Wall::from_ms(START_MS + at_ms).rfc3339());
        self.publish(&message);
        self.run();
    }

    fn restart_as(&mut self, config: Config) {
        let now = self.harness.now;
        self.harness = Harness::with(self.harness.store.clone(), config);
        self.harness.now.wall = now.wall;
    }

    fn all_pages(&self, which: &InstanceFilter, limit: usize) -> Vec<ListedInstance> {
        let mut all = Vec::new();
        let mut cursor = Vec::new();
        loop {
            let page = queries::list(&self.harness.store, &Natives::default(), which, &cursor, limit)
                .expect("a page");
            all.extend(page.instances);

            let Some(next) = page.next else { return all };
            assert!(which.accepts_cursor(&next));
            cursor = next;
        }
    }

    /// Each total as `STATUS STEP COUNT`.
    fn totals(&self) -> Vec<String> {
        let totals = queries::totals(&self.harness.store, None).expect("totals");
        assert!(totals.complete);

        let line = |total: &queries::Total| {
            let status = if total.group.stuck { "stuck" } else { total.group.status.as_str() };
            format!(
                "{status} {} {}",
                total.group.step.as_ref().map_or("-", |step| step.as_str()),
                total.instances
            )
        };
        totals.totals.iter().map(line).collect()
    }
}

#[test]
pub(super) fn totals_follow_an_instance_from_step_to_step() {
    let mut world = World::new(config_with(""));
    world.run();
    for order in ["o-1", "o-2", "soldout"] {
        world.store_event_at("acme", order, 1, "order_placed", 0);
    }
    assert_eq!(world.totals(), ["running deadline 3"]);

    world.store_event_at("acme", "o-1", 2, "order_confirmed", 1);
    world.store_event_at("acme", "soldout", 2, "order_confirmed", 1);
    world.store_event_at("acme", "o-2", 2, "order_shipped", 1);
    assert_eq!(world.totals(), ["running - 1", "stuck reserve 1", "completed - 1"]);

    world.live(2 * RETENTION_MS + 1);
    assert_eq!(world.totals(), ["running - 1", "stuck reserve 1"]);
}

#[test]
fn a_list_of_a_rare_problem_reads_no_other_instance() {
    let mut world = World::new(config_with(""));
    world.run();
    for (at_ms, order) in (0..).zip(["a", "blocked", "soldout", "z"]) {
        world.store_event_at("acme", order, 1, "order_placed", at_ms);
    }
    world.store_event_at("acme", "blocked", 2, "order_invoiced", 9);
    world.store_event_at("acme", "soldout", 2, "order_confirmed", 9);

    let all = InstanceFilter { moment: Some(Moment::default()), ..InstanceFilter::default() };
    for (which, expected) in [
        (InstanceFilter { cause: Some(WaitCause::DeadLetter), ..all.clone() }, "blocked"),
        (InstanceFilter { status: Some(StatusFilter::Stuck), ..all }, "soldout"),
    ] {
        let page = queries::list(&world.harness.store, &Natives::default(), &which, b"", 1).expect("a page");
        assert_eq!(page.instances[0].correlation.as_str(), expected);
        assert_eq!(page.next, None, "a scan would continue with the other instances");
    }
}

#[test]
fn a_new_searchable_field_finds_earlier_instances_and_is_no_new_definition() {
    let mut world = World::new(config_with(""));
    world.run();
    world.store_event_at("acme", "o-1", 1, "order_placed", 0);
    let definition = world.instance("checkout", "acme", "o-1").expect("an instance").definition;

    let config = config_with(SEARCHABLE);
    assert!(config.sagas.values().any(|saga| saga.hash == definition));
    world.restart_as(config);
    world.live(100);

    let fields = [("stage".to_owned(), "placed".to_owned())].into();
    let found = world.all_pages(&InstanceFilter { fields, ..InstanceFilter::default() }, 10);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].fields["stage"], "placed");
}

#[test]
fn the_index_is_built_again_after_an_earlier_release_has_used_the_store() {
    let mut world = World::new(config_with(""));
    world.run();
    world.store_event_at("acme", "o-1", 1, "order_placed", 0);

    // Such a release changes instances, but neither the index nor its stamp.
    let is_of_index = |table: Table, key: &[u8]| table == Table::ViewIndex || key == b"saga_index_4";
    let mut untouched = world.harness.store.rows.clone();
    untouched.retain(|(table, key), _| is_of_index(*table, key));
    world.harness.crash();
    world.store_event_at("acme", "o-1", 2, "order_shipped", 1);
    world.harness.store.rows.retain(|(table, key), _| !is_of_index(*table, key));
    world.harness.store.rows.extend(untouched);

    world.restart_as(config_with(""));
    world.live(100);
    assert_eq!(world.totals(), ["completed - 1"]);
}

#[derive(Clone, Debug)]
enum Op {
    Event { tenant: &'static str, order: &'static str, kind: &'static str, at_ms: u64 },
    Operate { tenant: &'static str, order: &'static str, verb: Verb },
    Wait(u64),
    Restart { section: &'static str },
}

fn op() -> impl Strategy<Value = Op> {
    let instance = || (select(&["", "a", "a-1"][..]), select(&["1", "1.2", "12", "_", "_1", "soldout"][..]));
    let kind =
        select(&["order_placed", "order_placed", "order_confirmed", "order_shipped", "order_invoiced"][..]);
    let reason = Reason::parse("a test").expect("a reason");
    let verb =
        select(vec![pause(), Verb::Resume, Verb::Kill { reason: reason.clone() }, Verb::Cancel { reason }]);

    prop_oneof![
        12 => (instance(), kind, 0..4_u64).prop_map(|((tenant, order), kind, at_ms)| Op::Event { tenant, order, kind, at_ms }),
        3 => (instance(), verb).prop_map(|((tenant, order), verb)| Op::Operate { tenant, order, verb }),
        1 => select(&[10, RETENTION_MS + 1][..]).prop_map(Op::Wait),
        1 => select(&["", SEARCHABLE][..]).prop_map(|section| Op::Restart { section }),
    ]
}

fn filter() -> impl Strategy<Value = InstanceFilter> {
    fn sometimes<T: Clone + std::fmt::Debug>(values: &'static [T]) -> impl Strategy<Value = Option<T>> {
        prop::option::weighted(0.3, select(values))
    }
    let time = || sometimes(&[1, 2, 3]).prop_map(|ms: Option<u64>| ms.map(|ms| Wall::from_ms(START_MS + ms)));
    let status = sometimes(&[
        StatusFilter::Running,
        StatusFilter::Paused,
        StatusFilter::Stuck,
        StatusFilter::Finished,
    ]);
    let cause = sometimes(&[WaitCause::Timer, WaitCause::Stuck, WaitCause::Message, WaitCause::DeadLetter]);
    let texts = (
        sometimes(&["", "a"]),
        sometimes(&["1", "_"]),
        sometimes(&["deadline", "reserve"]),
        sometimes(&["placed"]),
    );

    (texts, status, cause, time(), time()).prop_map(
        |((tenant_id, prefix, step, stage), status, cause, since, until)| InstanceFilter {
            tenant: tenant_id.map(tenant),
            prefix: prefix.map(|prefix| prefix.parse().expect("an id")),
            step: step.map(|step| step.parse().expect("a name")),
            fields: stage.map(|stage| ("stage".to_owned(), stage.to_owned())).into_iter().collect(),
            status,
            cause,
            since,
            until,
            moment: Some(Moment::default()),
            ..InstanceFilter::default()
        },
    )
}

/// What the filter means, for an instance as a list shows it.
fn matches(which: &InstanceFilter, listed: &ListedInstance) -> bool {
    let started_at = listed.started_at.expect("each event has a time");
    let has_status = |status| match status {
        StatusFilter::Paused => listed.paused,
        StatusFilter::Stuck => listed.stuck,
        StatusFilter::Finished => listed.ended_at.is_some(),
        StatusFilter::Running
        | StatusFilter::Compensating
        | StatusFilter::Completed
        | StatusFilter::Compensated
        | StatusFilter::Killed => serde_json::json!(status) == *listed.status,
    };

    which.tenant.as_ref().is_none_or(|tenant| *tenant == listed.tenant_id)
        && which.prefix.as_ref().is_none_or(|prefix| listed.correlation.as_str().starts_with(prefix.as_str()))
        && which.step.as_ref().is_none_or(|step| listed.step.as_ref() == Some(step))
        && which.fields.iter().all(|(path, text)| listed.fields.get(path) == Some(text))
        && which.status.is_none_or(has_status)
        && which.cause.is_none_or(|cause| listed.cause == Some(cause))
        && which.since.is_none_or(|since| since <= started_at)
        && which.until.is_none_or(|until| started_at < until)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    /// The harness checks INV-SAGA-19 after each turn.
    #[test]
    fn a_list_has_the_matching_instances_of_a_scan_in_its_order(
        ops in prop::collection::vec(op(), 1..40),
        filters in prop::collection::vec(filter(), 8),
        limit in 1..4_usize,
    ) {
        let mut world = World::new(config_with(SEARCHABLE));
        world.run();
        for (version, op) in (1..).zip(ops) {
            match op {
                Op::Event { tenant, order, kind, at_ms } => world.store_event_at(tenant, order, version, kind, at_ms),
                Op::Operate { tenant, order, verb } => drop(world.operate_saga(tenant, order, verb)),
                Op::Wait(ms) => world.live(ms),
                Op::Restart { section } => world.restart_as(config_with(section)),
            }
        }
        world.live(100);

        let scanned = world.all_pages(&InstanceFilter { moment: Some(Moment::default()), ..InstanceFilter::default() }, 100);
        for which in filters {
            let mut expected: Vec<_> = scanned.iter().filter(|listed| matches(&which, listed)).cloned().collect();
            let in_order = |order| world.all_pages(&InstanceFilter { order: Some(order), ..which.clone() }, limit);

            // Among open instances, an id comes after the longer ones that continue it with a digit.
            let mut by_id = in_order(Order::Id);
            by_id.sort_by_key(|listed| keys::saga(&listed.tenant_id, &listed.saga, &listed.correlation));
            prop_assert_eq!(&by_id, &expected, "{:?}", which);

            if which.prefix.is_none() {
                expected.sort_by_key(|listed| listed.started_at);
                prop_assert_eq!(&in_order(Order::Oldest), &expected, "{:?}", which);
                expected.reverse();
                prop_assert_eq!(&in_order(Order::Newest), &expected, "{:?}", which);
            }
        }
    }
}
