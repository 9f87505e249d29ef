//! Credentials that a service does not accept: they have a circuit breaker of their own, beside that of the service.

use super::{
    CircuitLimits, Config, EffectCommand, Harness, Input, LIMITS, Limits, TenantId, TestRunner,
    assert_nothing_open, charge, config, key, only, receipt, received, respond,
};
use crate::effect::upstreams::COMPUTED_MAX;
use crate::effect::{NotSent, Obstacle};
use cloudlysis_machine::outcome::Outcome;

const CIRCUIT: CircuitLimits = CircuitLimits { failures_max: 1, pause_ms: 20_000, pause_ms_max: 20_000 };

fn harness() -> Harness<TestRunner> {
    let limits = Limits { in_flight_max: 1_000, tracked_max: 1_000, circuit: CIRCUIT, ..LIMITS };
    Harness::new(Config { limits, ..config() })
}

fn charge_of(tenant: &str, id: &str) -> Input {
    let tenant = TenantId::parse(tenant).expect("a tenant");
    received(EffectCommand { tenant, ..charge(id) })
}

#[test]
pub(super) fn wrong_credentials_stop_only_one_effect_of_one_tenant() {
    let mut harness = harness();
    let call = only(harness.turn([charge_of("acme", "w-1")]));
    harness.turn([respond(&call, 401)]);

    let calls =
        harness.turn([charge_of("acme", "w-2"), charge_of("globex", "w-3"), received(receipt("w-4"))]);
    assert_eq!(calls.iter().map(key).collect::<Vec<_>>(), ["globex:w-3", "acme:w-4"], "INV-EFF-16");
    assert_eq!(harness.turn(calls.iter().map(|call| respond(call, 200))), [], "INV-EFF-7");

    let probe = only(harness.advance(CIRCUIT.pause_ms));
    let last = only(harness.turn([respond(&probe, 200)]));
    harness.turn([respond(&last, 200)]);
    assert_nothing_open(&harness);
}

#[test]
fn an_effect_waits_for_both_its_service_and_its_credentials() {
    let mut harness = harness();
    let call = only(harness.turn([charge_of("acme", "w-1")]));
    harness.turn([respond(&call, 401)]);
    assert_eq!(harness.advance(CIRCUIT.pause_ms - 1), []);

    // The service fails shortly before the pause of the credentials is over.
    let other = only(harness.turn([charge_of("globex", "w-2")]));
    harness.turn([respond(&other, 503)]);
    assert_eq!(harness.advance(CIRCUIT.pause_ms - 1), [], "INV-EFF-7");

    let probe = only(harness.advance(1));
    let last = only(harness.turn([respond(&probe, 200)]));
    harness.turn([respond(&last, 200)]);
    assert_nothing_open(&harness);
}

#[test]
fn beyond_the_limit_wrong_credentials_do_not_stop_the_service() {
    let mut harness = harness();
    let calls = harness.turn((0..COMPUTED_MAX + 2).map(|nth| charge_of(&format!("t{nth}"), "w-1")));
    harness.turn(calls.iter().map(|call| respond(call, 401)));

    // Only the last two have no circuit breaker of their own. Their retries open the shared one.
    let retries = harness.advance(1_000);
    assert_eq!(retries.len(), 2);
    harness.turn(retries.iter().map(|call| respond(call, 401)));
    assert_eq!(harness.advance(10_000), []);

    assert_eq!(harness.turn([charge_of("healthy", "w-1")]).len(), 1, "INV-EFF-16");
}

#[test]
fn a_missing_secret_stops_only_the_calls_of_its_tenant() {
    let mut harness = harness();
    let call = only(harness.turn([charge_of("acme", "w-1")]));
    let missing =
        NotSent { detail: "no secret".into(), obstacle: Obstacle::Credentials { retry_after_ms: 0 } };
    harness.turn([super::returned(&call, Outcome::Refused(missing))]);

    let calls = harness.turn([charge_of("acme", "w-2"), charge_of("globex", "w-3")]);
    assert_eq!(calls.iter().map(key).collect::<Vec<_>>(), ["globex:w-3"], "INV-EFF-16");
}
