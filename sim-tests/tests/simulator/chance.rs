//! Tests that random faults are independent: removing one does not move or change the others.

use sim_tests::chance::{Chance, FaultId, Place, RandomFaults};
use sim_tests::fault_kinds::FaultKind;
use sim_tests::plan::Scenario;
use sim_tests::script::{Script, Setting};
use sim_tests::trace::Keep;
use std::collections::BTreeSet;

#[test]
fn the_details_of_a_fault_do_not_depend_on_other_faults() {
    let draw = |chance: &mut Chance| chance.draw(FaultKind::RpcLost, Place::Clients, 3);
    let mut alone = Chance::new(7, RandomFaults::All);
    let expected: Vec<_> = (0..60).filter_map(|_| draw(&mut alone)).collect();
    assert!(expected.len() > 5 && expected[0] != expected[1]);

    let mut without_first =
        Chance::new(7, RandomFaults::Only(alone.happened()[1..].iter().copied().collect()));
    let among_others = (0..60).filter_map(|_| {
        without_first.draw(FaultKind::RpcLost, Place::Services, 2);
        without_first.draw(FaultKind::ResponseLate, Place::Clients, 2);
        draw(&mut without_first)
    });
    assert_eq!(among_others.collect::<Vec<_>>(), expected[1..]);
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn without_its_first_fault_a_world_has_the_other_faults_at_the_same_moments() {
    let mut compared = 0;
    for scenario in [Scenario::Crashes, Scenario::Network, Scenario::Cluster] {
        let run = |random_faults| {
            let script = Script {
                random_faults,
                settings: vec![(Setting::Orders, 4)],
                ..Script::of_seed(scenario, 1)
            };
            let (failure, world) = script.run(None, Keep::Nothing);
            assert_eq!(failure, None);
            world.expect("a world").chance().clone()
        };
        let mut others: BTreeSet<FaultId> =
            run(RandomFaults::All).happened().iter().skip(1).copied().collect();
        let second = run(RandomFaults::Only(others.clone()));
        // The second run may have fewer opportunities before the faults end.
        others.retain(|id| id.moment <= second.opportunities(id.kind, id.place));
        assert_eq!(second.happened().iter().copied().collect::<BTreeSet<_>>(), others, "{scenario:?}");
        compared += others.len();
    }
    assert!(compared > 20, "{compared}");
}
