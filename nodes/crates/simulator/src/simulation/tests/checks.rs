//! Each built-in check finds a mistake in a manifest, or an injected fault in the platform.

use super::{Example, explore, passes};
use crate::simulation::{Profile, Simulation, Story};
use cloudlysis_core::InjectedFaults;
use cloudlysis_core::quick_or_full;
use cloudlysis_core::registry::faults;

const SAGA: &str = "sagas/checkout.yaml";
const SIMULATION: &str = "simulation/orders.yaml";

/// The shop with clients and services, but without rules.
fn shop() -> Example {
    let mut shop = Example::named("shop");
    let text = &mut shop.simulations[0].text;
    text.truncate(text.find("values:").expect("rules"));
    shop
}

#[test]
#[ignore = "slow: it searches and reduces worlds for 19 mistakes"]
fn mistakes_are_found_without_any_rule() {
    let booking = Example::named("booking");
    let sold = "  sell.accepted: { complete: true }\n";
    let past = "{ timers: [{ name: again, at: '2020-01-01T00:00:00Z' }] }";
    let more =
        "{ work: [{ name: more, command: { aggregate: stock, id: tea, name: add, payload: { qty: 1 } } }] }";
    let alone = || shop().with(SIMULATION, "times: 3", "times: 1").with(SIMULATION, ", globex", "");
    let mistakes = [
        alone().with(SAGA, sold, &format!("  sell.accepted: {past}\n  again.fired: {past}\n")),
        alone().with(SAGA, sold, &format!("  sell.accepted: {more}\n  more.accepted: {more}\n")),
        alone().with(SIMULATION, "status: 402", "status: 503"),
        shop()
            .with(SAGA, "undo: { name: refund,", "undo: { if: state.charge != null, name: refund,")
            .with(SIMULATION, "services:\n  charge_card:\n", "allow: { repeated: [charge_card] }\nservices:\n  charge_card:\n    keys: ignored\n    faults: [answer_lost, refused]\n"),
        shop().with(SAGA, "  sell.accepted: { complete: true }\n", ""),
        shop().with(SAGA, "parcel.failed:", "signal.unused:"),
        shop().with(SAGA, "      charge: null\n", ""),
        shop().with(
            SAGA,
            "{ order: event.aggregate_id }",
            "{ order: event.aggregate_id, order.order_cancelled: event.version }",
        ),
        shop().with(SAGA, "id: = state.sku\n        payload: { order: = state.order }", "id: = state.sku"),
        shop().with("effects/charge_card.yaml", "[402, 422]", "[402, 409, 422]"),
        shop().with("effects/refund_card.yaml", "command.payload.cents", "command.payload.amount"),
        shop().with("projections/stock_level.yaml", "view.sold +", "view.gone +"),
        shop().with(SIMULATION, "  ship_parcel:\n", "  ship_parcel:\n    keys: ignored\n"),
        shop().with(SIMULATION, "  charge_card:\n", "  charge_card:\n    keys: 10m\n"),
        shop().with(SIMULATION, "payload: { qty: 5 }", "payload: { qty: 0 }"),
        shop().with(SIMULATION, "qty * 450", "sku * 450"),
        shop().with(SIMULATION, "request.card", "request.number"),
        shop().with(SIMULATION, "services:", "always: order.total > 0\nservices:"),
        booking.with(
            "schedules/nightly.yaml",
            "id: = occurrence.due_at",
            "id: = timestamp(occurrence.due_at.replace('2026-01-02', 'x'))",
        ),
    ];
    let found = mistakes.map(|example| Story { lines: Vec::new(), ..example.failure().story }.to_string());
    insta::assert_snapshot!("built_in", found.join("\n"));
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn allow_switches_a_check_off() {
    let example = shop()
        .with(SAGA, "  sell.accepted: { complete: true }\n", "  receipt.failed: {}\n")
        .with(SAGA, "undo: { name: refund", "# undo: { name: refund")
        .with(SIMULATION, "  ship_parcel:\n", "  ship_parcel:\n    keys: ignored\n");
    let all = ["waiting: [checkout]", "not_undone: [charge_card]", "repeated: [ship_parcel]"];
    let allowing = |entries: &[&str]| {
        example.clone().with(
            SIMULATION,
            "services:",
            &format!("allow: {{ {} }}\nservices:", entries.join(", ")),
        )
    };
    passes(&allowing(&all).simulation(), quick_or_full(5, 50), Profile::Contract);
    for missing in all {
        let others: Vec<_> = all.into_iter().filter(|entry| *entry != missing).collect();
        assert!(allowing(&others).failure().story.to_string().contains(missing), "{missing}");
    }
}

/// The beacon, whose rounds all have the same id.
fn rounds_with_one_id() -> Example {
    Example::named(super::BEACON).with(
        "schedules/rounds.yaml",
        "name: round,",
        "name: round, correlation: all,",
    )
}

#[test]
fn an_ignored_start_event_is_found_unless_it_is_allowed() {
    let mut simulation = rounds_with_one_id().simulation();
    let story = explore(&simulation, 1, Profile::None).failure.expect("a failure").story.to_string();
    assert!(story.contains("saga round/all has finished, and ignores schedule.rounds"), "{story}");
    assert!(story.contains("saga round ignores a start event"), "{story}");

    simulation.allowed.ignored_starts.insert("round".parse().expect("a name"));
    passes(&simulation, 1, Profile::None);
}

#[test]
fn a_saga_with_many_runs_ignores_no_start_event() {
    let example = rounds_with_one_id().with("sagas/round.yaml", "starts_on:", "runs: many\nstarts_on:");
    passes(&example.simulation(), 1, Profile::None);
}

#[test]
fn a_finished_instance_that_continues_is_found() {
    let injected = InjectedFaults::planted(faults::SAGA_REACT_WHEN_FINISHED);
    let simulation = Simulation { injected, ..rounds_with_one_id().simulation() };
    let story = simulation.tell_seed(1, Profile::None).to_string();
    assert!(story.contains("failed: a finished instance continues"), "{story}");
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn injected_faults_of_the_platform_are_found() {
    for (fault, profile, title) in [
        (faults::EFFECT_RETRY_AT_MOST_ONCE, Profile::Contract, "an at-most-once effect is carried out twice"),
        (faults::EFFECT_KEY_PER_ATTEMPT, Profile::Contract, "a call is not in the ledger"),
        (faults::SAGA_COMPENSATE_FORWARDS, Profile::Contract, "steps are undone in the wrong order"),
        (faults::OUTBOX_DELETE_ON_UNKNOWN, Profile::Contract, "accepted work does not finish"),
        (faults::AGGREGATE_TRUST_SEQUENCE, Profile::Disaster, "a node does not notice lost events"),
    ] {
        let simulation = Simulation { injected: InjectedFaults::planted(fault), ..shop().simulation() };
        let violation =
            explore(&simulation, 500, profile).failure.and_then(|failure| failure.story.violation);
        assert_eq!(violation.map(|violation| violation.title).as_deref(), Some(title), "{fault:?}");
    }
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn a_world_ends_although_a_saga_sets_its_timer_again_and_again() {
    let again = "  sell.accepted: { timers: [{ name: again, after: 24h }] }\n  again.fired: { timers: [{ name: again, after: 24h }] }\n";
    let example = shop().with(SAGA, "  sell.accepted: { complete: true }\n", again);
    let simulation = example.simulation();
    let totals = passes(&simulation, 3, Profile::None).totals;
    assert!(totals.simulated_ms > 100 * 86_400_000);
    assert!(simulation.gaps(&totals)[0].contains("ended before all timers had fired"));
}

#[test]
#[ignore = "slow: its world has the longest list"]
fn a_long_list_and_its_compensation_are_no_endless_chain() {
    // The last seat is taken already.
    let seats = "\"= lists.range(650).map(n, string(n)) + ['0']\"";
    let example = Example::named("recipes/each-item")
        .with("simulation/parties.yaml", "times: 4", "times: 1")
        .with("sagas/seating.yaml", "= event.payload.seats", seats)
        .with("simulation/parties.yaml", "aggregates.seat.filter(s, s.party == party.id).size() ==", "0 ==");
    passes(&example.simulation(), 1, Profile::None);
}
