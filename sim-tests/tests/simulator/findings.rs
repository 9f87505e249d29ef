//! Tests the list of expected findings. A kind that is not listed fails the random worlds of `seeds`.

use sim_tests::exemptions::{EXPECTED, Expected};
use sim_tests::findings::Kind;
use sim_tests::plan::{Application, Scenario};
use sim_tests::run::{self, Job, jobs};
use sim_tests::script::Script;
use sim_tests::trace::Keep;

/// The worlds in which a kind is searched for, if its own world no longer shows it.
const SEARCHED_WORLDS: u64 = 2_000;

fn script_of((kind, scenario, seed): Expected) -> Script {
    Script { application: Application::Generated, finds: Some(kind), ..Script::of_seed(scenario, seed) }
}

/// For each of these kinds, another world that shows it, or the advice to remove it from the list.
fn search(mut kinds: Vec<Kind>) -> Vec<String> {
    let mut advice = Vec::new();
    let worlds = jobs(Application::Generated, 1, SEARCHED_WORLDS, &Scenario::ALL, None);
    run::run_all(&worlds, Keep::Nothing, |verdict| {
        let Job { scenario, seed, .. } = verdict.job;
        for kind in kinds.extract_if(.., |kind| verdict.kinds.contains(kind)) {
            advice.push(format!(
                "`{kind}` needs another world: (Kind::{kind:?}, Scenario::{scenario:?}, {seed})"
            ));
        }
        !kinds.is_empty()
    });

    let gone = |kind| {
        format!(
            "`{kind}` is in none of {SEARCHED_WORLDS} worlds: remove it if its fault is corrected; or else search with `sim run --app generated`"
        )
    };
    advice.extend(kinds.iter().map(gone));
    advice
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn every_expected_kind_still_occurs() {
    let missing = EXPECTED.iter().filter(|expected| script_of(**expected).check().is_err());
    let missing = Vec::from_iter(missing.map(|(kind, ..)| *kind));
    assert!(missing.is_empty(), "change `EXPECTED`:\n{}", search(missing).join("\n"));
}
