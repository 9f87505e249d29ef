//! The order of timers and messages during outages that are longer than a deadline.

use super::{Example, passes};
use crate::cluster::{NodeFault, NodeId};
use crate::simulation::scenario::{
    Attempt, BrokerFault, Fault, FaultKind, Message, MessageKind, MessageType, Request, RequestFault,
    Scenario, Start,
};
use crate::simulation::{Profile, Simulation};
use cloudlysis_core::InjectedFaults;
use cloudlysis_core::quick_or_full;
use cloudlysis_core::registry::faults;
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use serde_json::{Value, json};

const HOUR_MS: u64 = 3_600_000;
const TIMER_OVERTAKES: &str = "failed: a timer overtakes a message that was stored in time";

/// A payment is released if it is not captured within 168 hours.
fn payments() -> Simulation {
    Example::named("../nodes/templates/payment").simulation()
}

fn command(name: &str, payload: Value, start: Start, after_ms: u64) -> Request {
    let owner = Name::parse("payment").expect("a name");
    let of = MessageType { kind: MessageKind::Command, owner, name: Name::parse(name).expect("a name") };
    let message = Message { of, id: EntityId::parse("p-1").expect("an id"), payload, caller: None };
    Request { tenant: TenantId::default_tenant(), message, start, after_ms }
}

/// One payment, and a fault that lasts beyond its deadline.
fn scenario(capture_ms: u64, kind: FaultKind) -> Scenario {
    let request = command("request", json!({ "amount": "1.00", "card": "visa" }), Start::Beginning, 0);
    let capture = command("capture", Value::Null, Start::Accepted(0), capture_ms);
    Scenario {
        requests: vec![request, capture],
        faults: vec![Fault { kind, for_ms: 192 * HOUR_MS }],
        switches: Vec::new(),
    }
}

fn runner_crash() -> FaultKind {
    FaultKind::Node { at_ms: HOUR_MS, node: NodeId::Runner, fault: NodeFault::CrashBeforeCommit }
}

fn late_response() -> FaultKind {
    let request = "collect/p-1/authorise".to_owned();
    let attempt = Attempt { tenant: TenantId::default_tenant(), request, nth: 1 };
    FaultKind::Request { attempt, fault: RequestFault::ResponseLate }
}

#[test]
fn the_order_holds_for_early_and_late_messages() {
    let simulation = payments();
    let broker_crash = FaultKind::Broker { at_ms: HOUR_MS, fault: BrokerFault::Crash };
    for kind in [runner_crash(), broker_crash, late_response()] {
        for capture_hours in [2, 170, 200] {
            let story = simulation.tell(&scenario(capture_hours * HOUR_MS, kind.clone()));
            assert!(story.violation.is_none(), "{story}");
        }
    }
}

#[test]
fn a_timer_that_overtakes_an_event_or_an_outcome_is_found() {
    for (fault, scenario) in [
        (faults::TIMER_OVERTAKES_STREAM, scenario(2 * HOUR_MS, runner_crash())),
        (faults::TIMER_OVERTAKES_OUTCOME, scenario(200 * HOUR_MS, late_response())),
    ] {
        let simulation = Simulation { injected: InjectedFaults::planted(fault), ..payments() };
        let story = simulation.tell(&scenario).to_string();
        assert!(story.contains(TIMER_OVERTAKES), "{fault:?}: {story}");
    }
}

/// The faults of the first seeds that are longer than this.
fn faults_longer_than(simulation: &Simulation, ms: u64) -> Vec<FaultKind> {
    let scenarios = (1..=200).map(|seed| simulation.scenario(seed, Profile::Contract).expect("a scenario").0);
    let all = scenarios.flat_map(|scenario| scenario.faults);
    all.filter(|fault| fault.for_ms > ms).map(|fault| fault.kind).collect()
}

#[test]
fn outages_of_the_runner_and_of_the_broker_outlast_the_deadline() {
    let simulation = payments();
    let long = faults_longer_than(&simulation, 168 * HOUR_MS);
    assert!(long.iter().any(|kind| matches!(kind, FaultKind::Node { node: NodeId::Runner, .. })));
    assert!(long.iter().any(|kind| matches!(kind, FaultKind::Broker { .. })));
    passes(&simulation, quick_or_full(20, 200), Profile::Contract);
}

#[test]
fn a_written_limit_applies_to_all_outages() {
    let example =
        Example::named("booking").with("simulation/stays.yaml", "values:", "limits: { outage: 2h }\nvalues:");
    assert!(faults_longer_than(&example.simulation(), 2 * HOUR_MS).is_empty());
}
