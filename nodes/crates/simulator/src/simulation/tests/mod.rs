//! Tests of simulations, on the examples. Stories are snapshots: `INSTA_UPDATE=always` writes them.

mod checks;
mod deployments;
mod erasure;
mod files;
mod histories;
mod order;
mod outside;
mod payloads;
mod queries;
mod steps;
mod versions;

use super::world::World;
use super::{Counterexample, Options, Profile, Report, Simulation};
use crate::Suite;
use cloudlysis_core::manifest::{App, SourceFile};
use cloudlysis_core::quick_or_full;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;

/// The files of an application.
#[derive(Clone)]
struct Example {
    manifests: Vec<SourceFile>,
    simulations: Vec<SourceFile>,
}

/// An example of an earlier release that has only schedules, relative to `examples`.
const BEACON: &str = "../nodes/tests/released/2fb01c52/examples/beacon";

impl Example {
    fn named(name: &str) -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../examples").join(name);
        let files = |folders: &[&str]| -> Vec<SourceFile> {
            let entries = folders.iter().flat_map(|folder| fs::read_dir(root.join(folder))).flatten();
            let paths = entries.map(|entry| entry.expect("an entry").path());
            let read = |path: &Path| SourceFile {
                path: path.strip_prefix(&root).expect("inside").to_string_lossy().into_owned(),
                text: fs::read_to_string(path).expect("a file"),
            };
            paths
                .filter(|path| path.extension().is_some_and(|end| end == "yaml" || end == "json"))
                .map(|path| read(&path))
                .collect()
        };
        Self {
            manifests: files(&[
                "",
                "aggregates",
                "projections",
                "sagas",
                "effects",
                "schedules",
                "schemas",
                "webhooks",
            ]),
            simulations: files(&["simulation"]),
        }
    }

    /// Replaces a text in a file.
    fn with(mut self, path: &str, from: &str, to: &str) -> Self {
        let file = self
            .manifests
            .iter_mut()
            .chain(&mut self.simulations)
            .find(|file| file.path == path)
            .expect(path);
        assert!(file.text.contains(from), "{path} does not contain {from}");
        file.text = file.text.replacen(from, to, 1);
        self
    }

    fn planted(mut self, mistake: &str) -> Self {
        self.simulation().mistakes[mistake].plant(&mut self.manifests).expect(mistake);
        self
    }

    fn app(&self) -> Arc<App> {
        Arc::new(App::load(&self.manifests, &BTreeMap::new()).expect("valid manifests"))
    }

    fn simulation(&self) -> Simulation {
        Simulation::load(&self.app(), &self.manifests, &self.simulations)
            .unwrap_or_else(|invalid| panic!("{:?}", invalid.errors))
            .remove(0)
    }

    fn failure(&self) -> Counterexample {
        explore(&self.simulation(), 2_000, Profile::Contract).failure.expect("a failure within 2,000 seeds")
    }

    fn suite(&self, test: &str) -> Result<Suite, crate::Invalid> {
        let test = SourceFile { path: "tests/saved.yaml".to_owned(), text: test.to_owned() };
        Suite::load(&self.app(), self.manifests.clone(), [&self.simulations[..], &[test]].concat())
    }

    /// The story of a saved world, if it fails.
    fn run_saved(&self, test: &str) -> Option<String> {
        let suite = self.suite(test).unwrap_or_else(|invalid| panic!("{test}{:?}", invalid.errors));
        suite.run("").remove(0).failure.map(|failure| failure.notes.join("\n"))
    }
}

fn explore(simulation: &Simulation, worlds: u64, profile: Profile) -> Report {
    simulation.explore(&Options { seeds: 1..worlds + 1, profile, deadline: None, progress: &|_| {} })
}

fn passes(simulation: &Simulation, worlds: u64, profile: Profile) -> Report {
    let report = explore(simulation, worlds, profile);
    if let Some(Counterexample { seed, story, .. }) = &report.failure {
        panic!("{} fails with seed {seed} in {profile:?}:\n{story}", simulation.name);
    }
    assert_eq!(report.totals.worlds, worlds);
    report
}

#[test]
fn billing_holds_with_its_workers_and_webhooks() {
    passes(&Example::named("billing").simulation(), quick_or_full(5, 20), Profile::Contract);
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn the_examples_hold_and_reach_every_step() {
    for name in ["shop", "bank", "booking", BEACON] {
        let simulation = Example::named(name).simulation();
        let totals = passes(&simulation, quick_or_full(30, 100), Profile::Contract).totals;
        assert!(totals.faults > 100, "{name}: {totals:?}");
        assert_eq!(simulation.gaps(&totals), [""; 0], "{name}");
        assert!(
            passes(&simulation, quick_or_full(8, 30), Profile::Disaster).totals.data_losses > 0,
            "{name}"
        );
        assert_eq!(passes(&simulation, 5, Profile::None).totals.faults, 0, "{name}");
    }
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn each_planted_mistake_has_a_story_and_a_test_that_fails_until_it_is_corrected() {
    for name in ["shop", "bank", "booking"] {
        let correct = Example::named(name);
        let mistakes = correct.simulation().mistakes;
        assert_eq!(mistakes.len(), 3, "{name}");
        for mistake in mistakes.keys() {
            let wrong = correct.clone().planted(mistake);
            let Counterexample { seed, is_minimal, story, test, .. } = wrong.failure();
            let test = test.expect("a test");
            assert!(is_minimal, "{mistake}");
            insta::assert_snapshot!(mistake.as_str(), format!("seed {seed}\n{story}\n{test}"));
            assert_eq!(wrong.run_saved(&test).as_deref(), Some(story.to_string().trim_end()), "{mistake}");
            assert_eq!(correct.run_saved(&test), None, "{mistake}");
        }
    }
}

#[test]
#[ignore = "slow: it tells the stories of many worlds"]
fn a_saved_scenario_runs_like_the_seed_that_it_came_from() {
    // This rule fails at the end of every world, so the whole story is compared.
    let example = Example::named("shop").with(
        "simulation/orders.yaml",
        "eventually:\n",
        "eventually:\n  never: false\n",
    );
    let simulation = example.simulation();
    for seed in 0..20 {
        let (scenario, faults) = simulation.scenario(seed, Profile::Contract).expect("a scenario");
        let mut world = World::start(&simulation).expect("a world");
        world.run(scenario, Some(faults)).expect_err("the rule fails");
        let saved = example.run_saved(&super::saved::write("a: #title", "orders", &world.scenario));
        assert_eq!(
            saved.as_deref(),
            Some(simulation.tell_seed(seed, Profile::Contract).to_string().trim_end()),
            "seed {seed}"
        );
    }
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn without_a_file_commands_come_from_schemas_and_gaps_are_named() {
    let generated = |name| Example { simulations: Vec::new(), ..Example::named(name) }.simulation();
    let booking = generated("booking");
    assert_eq!(booking.gaps(&passes(&booking, 100, Profile::Contract).totals), [""; 0]);
    let shop = generated("shop");
    insta::assert_snapshot!("gaps", shop.gaps(&passes(&shop, 10, Profile::Contract).totals).join("\n"));
}
