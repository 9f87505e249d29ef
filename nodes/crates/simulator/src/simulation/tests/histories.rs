//! Histories of instances: recorded in worlds with faults, compared with changed sagas, and run again with faults.

use super::{Example, explore, passes};
use crate::simulation::{Profile, describe_difference, describe_history};
use cloudlysis_core::quick_or_full;
use cloudlysis_core::saga::compare::Comparison;
use cloudlysis_core::saga::history::{ENTRIES_MAX, SagaHistory};

const SAGA: &str = "sagas/checkout.yaml";

fn recorded(example: &Example, worlds: u64) -> Vec<SagaHistory> {
    let simulation = example.simulation();
    (0..worlds).flat_map(|seed| simulation.histories(seed, Profile::Contract).expect("a world")).collect()
}

fn compare(histories: &[SagaHistory], example: &Example) -> Vec<Comparison> {
    let app = example.app();
    histories
        .iter()
        .map(|one| {
            cloudlysis_core::saga::compare::compare(one, &app.sagas[&one.saga], &app.natives)
                .expect("compared")
        })
        .collect()
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn the_same_manifests_decide_as_recorded_whatever_the_faults_were() {
    for name in ["shop", "bank", "booking", super::BEACON] {
        let example = Example::named(name);
        let json = serde_json::to_string(&recorded(&example, 20)).expect("JSON");
        let histories: Vec<SagaHistory> = serde_json::from_str(&json).expect("histories");
        assert!(histories.len() >= 20, "{name}");
        for (history, comparison) in histories.iter().zip(compare(&histories, &example)) {
            assert!(
                !history.truncated
                    && history.entries.last().is_some_and(|entry| entry.decided.status != "running"),
                "{history:?}"
            );
            assert_eq!((comparison.compared, comparison.differences), (history.entries.len(), Vec::new()));
        }
    }
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn a_changed_saga_decides_differently() {
    let shop = || Example::named("shop");
    let histories = recorded(&shop(), 20);
    let changes = [
        shop().planted("forget-refund"),
        shop().with(SAGA, "cents: = state.cents, card", "cents: = state.cents + 1, card"),
        shop().with(SAGA, "charge: = string(event.payload.id)", "charge: = string(event.payload.reference)"),
        shop().with(
            SAGA,
            "{ order: event.aggregate_id }",
            "{ order: event.aggregate_id, order.order_cancelled: 'null' }",
        ),
    ];
    let first_differences = changes.map(|changed| {
        let mut all = compare(&histories, &changed).into_iter().flat_map(|comparison| comparison.differences);
        describe_difference(&all.next().expect("a difference")).join("\n")
    });
    insta::assert_snapshot!("differences", first_differences.join("\n"));
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn faults_find_a_mistake_that_the_recorded_instance_did_not_meet() {
    for (name, mistake) in [("shop", "forget-refund"), ("booking", "")] {
        let example = Example::named(name);
        let is_completed =
            |history: &SagaHistory| history.entries.iter().any(|entry| entry.decided.status == "completed");
        let history = recorded(&example, 5).into_iter().find(is_completed).expect("a completed instance");
        insta::assert_snapshot!(
            name,
            describe_history(&history, &example.app().sagas[&history.saga], &example.manifests)
        );
        let simulation = example.simulation().of_history(&history).expect("a simulation");
        assert!(simulation.histories(1, Profile::None).expect("a world").iter().any(is_completed), "{name}");
        passes(&simulation, quick_or_full(5, 50), Profile::Contract);
        if !mistake.is_empty() {
            let wrong = example.planted(mistake).simulation().of_history(&history).expect("a simulation");
            let story = explore(&wrong, 500, Profile::Contract).failure.expect("a failure").story.to_string();
            assert!(story.contains("effect charge_card is carried out and never undone"), "{story}");
        }
    }
}

#[test]
#[ignore = "slow: it fills a history"]
fn a_history_that_reaches_its_limit_says_so() {
    let timer = "timers: [{ name: again, after: 1s }]";
    let example = Example::named("bank")
        .with(
            "sagas/transfer.yaml",
            "    complete: true\n",
            &format!("    {timer}\n  again.fired: {{ {timer} }}\n"),
        )
        .with("simulation/transfers.yaml", "times: 6", "times: 1")
        .with("simulation/transfers.yaml", "from: [a, a, b, c], to: [a, b, c, unknown]", "from: [a], to: [b]")
        .with("simulation/transfers.yaml", "values:", "limits: { timers: 1100 }\nvalues:");
    let history = recorded(&example, 1).remove(0);
    assert_eq!((history.truncated, history.entries.len()), (true, usize::from(ENTRIES_MAX)));
    assert!(history.newest[0].at > history.entries[history.entries.len() - 1].at);
}

#[test]
fn the_ids_of_a_restarted_instance_are_no_difference() {
    let example = Example::named("shop").with(
        SAGA,
        "card: = state.card }",
        "card: = state.card, after: = event.command_id }",
    );
    let json = serde_json::to_string(&recorded(&example, 1)).expect("JSON");
    let other_ids =
        json.replace(r#""command_id":""#, r#""command_id":"x"#).replace(r#""after":""#, r#""after":"x"#);
    assert!(json.contains(r#""after":""#));
    let histories: Vec<SagaHistory> = serde_json::from_str(&other_ids).expect("histories");
    assert!(compare(&histories, &example).iter().all(|comparison| comparison.differences.is_empty()));
}

#[test]
fn a_history_says_why_its_instance_is_blocked() {
    let histories = recorded(
        &Example::named("shop").with(
            SAGA,
            "charge: = string(event.payload.id)",
            "charge: = string(event.payload.reference)",
        ),
        3,
    );
    assert!(
        histories
            .iter()
            .filter_map(|history| history.blocked.as_ref())
            .any(|cause| cause.contains("no field `reference`"))
    );
}
