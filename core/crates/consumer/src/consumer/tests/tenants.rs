//! Tests of the tenants of a partition: whose messages are applied, and how another tenant joins.

use super::properties::{Op, World, op_with};
use super::{Config, Consuming, Harness, Sent, Upstream, bind, config, log, words};
use crate::consumer::registry::marks;
use crate::consumer::{CatchUp, CheckpointedConsumer, Output};
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::jetstream::{ClusterInfo, PeerInfo};
use cloudlysis_machine::wire::stream::PlatformStream;
use cloudlysis_machine::wire::subject::Filter;
use proptest::prelude::*;

fn tenant(raw: &str) -> TenantId {
    TenantId::parse(raw).expect("a tenant")
}

fn of(tenants: &[&str]) -> Config {
    Config { tenants: tenants.iter().map(|raw| tenant(raw)).collect(), ..config() }
}

/// The same for a stream that is always read completely.
fn of_commands(tenants: &[&str]) -> Config {
    let filters = vec![Filter::parse("tenant.*.effect.>").expect("a filter")];
    Config { stream: PlatformStream::WorkflowCommands, filters, ..of(tenants) }
}

fn order(tenant: &str) -> String {
    format!("tenant.{tenant}.aggregate.order.o-1")
}

fn orders(tenants: &[&str]) -> Upstream {
    let mut upstream = Upstream::new();
    for tenant in tenants {
        upstream.store(&order(tenant), Headers::default(), "x");
    }
    upstream
}

/// Restarts the consumer with this configuration and runs it until it is idle.
fn restart_with(harness: Harness<Consuming>, config: Config, upstream: &mut Upstream) -> Harness<Consuming> {
    let mut harness = Harness::with(harness.store, config);
    run_until_idle(&mut harness, upstream);
    harness
}

/// Runs the consumer until it is idle, including the second binding after a catch-up.
fn run_until_idle(harness: &mut Harness<Consuming>, upstream: &mut Upstream) {
    bind(harness, upstream);
    while let Some(delivery) = upstream.serve() {
        let mut outputs = harness.turn([super::Input::Delivered(delivery)]);
        while !outputs.is_empty() {
            let sent: Vec<Sent> = outputs.drain(..).filter_map(|output| upstream.perform(output)).collect();
            outputs = harness.turn(sent.into_iter().map(super::Input::from));
        }
    }
}

/// The filters of the next positioning.
fn filters(harness: &mut Harness<Consuming>, upstream: &mut Upstream) -> Vec<String> {
    let sent: Vec<Sent> =
        harness.run_due_timers().into_iter().filter_map(|output| upstream.perform(output)).collect();
    let outputs = harness.turn(sent.into_iter().map(super::Input::from));
    let [Output::Position { consumer, .. }] = &outputs[..] else { panic!("{:?}", words(&outputs)) };
    consumer.filter_subjects.clone()
}

#[test]
fn only_messages_of_its_tenants_are_requested() {
    let mut upstream = orders(&["acme", "globex", "acme"]);
    let mut harness = Harness::new(of(&["acme", "initech"]));
    let requested = filters(&mut harness.clone(), &mut upstream.clone());
    assert_eq!(requested, ["tenant.acme.aggregate.order.*", "tenant.initech.aggregate.order.*"]);
    run_until_idle(&mut harness, &mut upstream);
    assert_eq!(log(&harness), [1, 3]);
}

#[test]
pub(super) fn a_joining_tenant_catches_up_and_then_all_continue() {
    let mut upstream = orders(&["globex", "acme", "globex", "initech", "acme", "globex"]);
    let harness = restart_with(Harness::new(of(&["acme"])), of(&["acme"]), &mut upstream);
    assert_eq!(log(&harness), [2, 5]);
    let mut harness = Harness::with(harness.store, of(&["acme", "globex"]));
    let requested = filters(&mut harness.clone(), &mut upstream.clone());
    assert_eq!(
        requested,
        ["tenant.globex.aggregate.order.*".to_owned(), order("acme")],
        "and the last that was applied"
    );
    upstream.store(&order("acme"), Headers::default(), "x");
    run_until_idle(&mut harness, &mut upstream);
    assert_eq!(log(&harness), [2, 5, 1, 3, 6, 7], "INV-CONSUMER-8");
    assert_eq!(harness.machine().0.catch_up(), None);
    let harness = restart_with(harness, of(&["acme", "globex"]), &mut upstream);
    assert_eq!(log(&harness), [2, 5, 1, 3, 6, 7], "once");
}

/// A new stream has no message at sequence 0 that could be inspected.
#[test]
fn a_tenant_joins_before_anything_was_applied() {
    let mut upstream = Upstream::new();
    let harness = restart_with(Harness::new(of(&["acme"])), of(&["acme"]), &mut upstream);
    let mut harness = Harness::with(harness.store, of(&["acme", "globex"]));
    let outputs = harness.clone().run_due_timers();
    let [Output::Inspect { look_at, .. }] = &outputs[..] else { panic!("{:?}", words(&outputs)) };
    assert_eq!(look_at, &[] as &[u64]);
    upstream.store(&order("globex"), Headers::default(), "x");
    run_until_idle(&mut harness, &mut upstream);
    assert_eq!(log(&harness), [1]);
}

#[test]
fn a_second_tenant_joins_during_a_catch_up() {
    let mut upstream = orders(&["globex", "initech", "globex", "initech", "acme"]);
    let mut harness = restart_with(Harness::new(of(&["acme"])), of(&["acme"]), &mut upstream);
    harness = Harness::with(harness.store, of(&["acme", "globex"]));
    bind(&mut harness, &mut upstream);
    let delivery = upstream.serve().expect("the first of globex");
    harness.turn([super::Input::Delivered(delivery)]);
    assert_eq!(harness.machine().0.catch_up().map(|catch_up| catch_up.seq), Some(1));
    harness = Harness::with(harness.store, of(&["acme", "globex", "initech"]));
    bind(&mut harness, &mut upstream);
    let from = [(tenant("globex"), 1), (tenant("initech"), 0)].into();
    assert_eq!(harness.machine().0.catch_up(), Some(&CatchUp { seq: 0, from }));
    assert_eq!(
        ["acme", "globex", "initech", "x"].map(|name| harness.machine().0.passed(&tenant(name))),
        [5, 1, 0, 0]
    );
    run_until_idle(&mut harness, &mut upstream);
    assert_eq!(log(&harness), [5, 1, 2, 3, 4]);
}

#[test]
fn a_tenant_joins_on_a_workflow_stream() {
    let command = |tenant: &str| format!("tenant.{tenant}.effect.charge.c-1");
    let mut upstream = Upstream::new();
    for tenant in ["globex", "acme", "initech", "globex"] {
        upstream.store(&command(tenant), Headers::default(), "x");
    }
    let harness = restart_with(Harness::new(of_commands(&["acme"])), of_commands(&["acme"]), &mut upstream);
    assert_eq!(
        (log(&harness), super::committed(&harness)),
        (vec![2], 4),
        "the checkpoint moves with every message"
    );
    assert_eq!(harness.mark_count(marks::CONSUMER_FOREIGN), 3);
    let both = || of_commands(&["acme", "globex"]);
    let harness = restart_with(harness, both(), &mut upstream);
    assert_eq!(log(&harness), [2, 1, 4], "the last one, too");
    // The message at the checkpoint has expired.
    let all = || of_commands(&["acme", "globex", "initech"]);
    upstream.expire_before(5);
    upstream.store(&command("initech"), Headers::default(), "x");
    let harness = restart_with(harness, all(), &mut upstream);
    assert_eq!((log(&harness), harness.machine().0.catch_up()), (vec![2, 1, 4, 5], None));
}

#[test]
fn a_catch_up_ends_although_the_message_at_the_checkpoint_is_gone() {
    let command = "tenant.acme.effect.charge.c-1";
    let mut upstream = Upstream::new();
    upstream.store(command, Headers::default(), "x");
    let harness = restart_with(Harness::new(of_commands(&["acme"])), of_commands(&["acme"]), &mut upstream);

    upstream.expire_before(2);
    let mut harness = restart_with(harness, of_commands(&["acme", "globex"]), &mut upstream);
    assert!(harness.machine().0.catch_up().is_some());

    // A later message must not move the watermark, because those of other subjects may come before it.
    let mut busy = upstream.clone();
    busy.store(command, Headers::default(), "x");
    assert!(!harness.machine().0.is_next(&busy.serve().expect("a delivery")));

    harness.now.mono = harness.now.mono.plus_ms(10);
    let mut outputs = harness.turn([super::Input::WatermarkRequested]);
    outputs.extend(harness.run_due_timers());
    let audit = outputs.into_iter().find_map(|output| upstream.perform(output)).expect("an audit");

    let mut cut_off = audit.clone();
    if let Sent::Fact(crate::consumer::Input::Inspected { outcome: Outcome::Done(facts), .. }) = &mut cut_off
    {
        let silent = PeerInfo { active: 60_000_000_000, ..PeerInfo::default() };
        facts.replicas =
            Some(Box::new(ClusterInfo { leader: "a".into(), leader_since: None, replicas: vec![silent; 2] }));
    }
    let mut misled = harness.clone();
    misled.turn([super::Input::from(cut_off)]);
    assert!(misled.machine().0.catch_up().is_some(), "INV-CONSUMER-8");

    harness.turn([super::Input::from(audit)]);
    assert_eq!((log(&harness), harness.machine().0.catch_up()), (vec![1], None));
}

#[test]
fn a_placement_cannot_take_a_tenant_away() {
    let mut upstream = orders(&["acme", "globex"]);
    let harness = restart_with(Harness::new(of(&["acme", "globex"])), of(&["acme", "globex"]), &mut upstream);
    let lost_tenants = |harness: &Harness<Consuming>, config: Config| match CheckpointedConsumer::recover(
        config,
        0,
        &harness.store,
    ) {
        Err(Halt::Fenced(Fence::TenantsRemoved { tenants, .. })) => Some(tenants),
        Err(halt) => panic!("{halt}"),
        Ok(_) => None,
    };
    assert_eq!(lost_tenants(&harness, of(&["acme", "globex"])), None);
    assert_eq!(lost_tenants(&harness, of(&["globex", "initech"])), Some("acme".into()));
    assert_eq!(lost_tenants(&harness, config()), Some("acme, globex".into()), "nor is it opened to all");
    let harness = restart_with(Harness::new(config()), config(), &mut upstream);
    assert_eq!(lost_tenants(&harness, of(&["acme"])), Some("all tenants".into()));
    // `narrows` says that no other tenant has ever had messages.
    let narrows = || Config { had_no_other_tenants: true, ..of(&["acme", "globex"]) };
    assert_eq!(CheckpointedConsumer::has_recorded_tenants(&harness.store), Ok(false));
    let harness = restart_with(harness, narrows(), &mut upstream);
    assert_eq!(CheckpointedConsumer::has_recorded_tenants(&harness.store), Ok(true));
    upstream.store(&order("initech"), Headers::default(), "x");
    let harness = restart_with(harness, of(&["acme", "globex"]), &mut upstream);
    assert_eq!(
        (log(&harness), lost_tenants(&harness, config())),
        (vec![1, 2], Some("acme, globex".into())),
        "it is on record"
    );
    let harness = restart_with(harness, of(&["acme", "globex", "initech"]), &mut upstream);
    assert_eq!(log(&harness), [1, 2, 3]);
}

fn joining(subjects: Vec<&'static str>) -> impl Strategy<Value = Op> {
    let tenant = prop::sample::select(vec!["globex", "initech"]);
    prop_oneof![40 => op_with(subjects), 4 => tenant.prop_map(|tenant| Op::Join { tenant })]
}

fn events() -> Vec<&'static str> {
    vec![
        "tenant.acme.aggregate.order.o-1",
        "tenant.globex.aggregate.order.o-1",
        "tenant.initech.aggregate.order.o-1",
        "tenant.initech.aggregate.stock.tea",
    ]
}

fn commands() -> Vec<&'static str> {
    vec!["tenant.acme.effect.a.c", "tenant.globex.effect.a.c", "tenant.initech.effect.a.c"]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn tenants_join_at_any_time_without_loss_or_repetition(
        ops in prop::collection::vec(joining(events()), 1..150),
    ) {
        let mut world = World::of(of(&["acme"]), Upstream::new());
        ops.iter().for_each(|op| world.apply(op));
        world.heal();
    }

    #[test]
    fn tenants_join_at_any_time_on_a_workflow_stream(ops in prop::collection::vec(joining(commands()), 1..150)) {
        let mut world = World::of(of_commands(&["acme"]), Upstream::new());
        ops.iter().for_each(|op| world.apply(op));
        world.heal();
    }
}
