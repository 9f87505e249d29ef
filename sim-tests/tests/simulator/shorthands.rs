//! A generated application has the same hashes and the same findings in its short form as in its long form.

use cloudlysis_core::manifest::{App, SourceFile};
use cloudlysis_core::plan::Planner;
use cloudlysis_core::plan::shapes::Shapes;
use cloudlysis_core::saga::queries::open_work::{OpenDefinition, OpenWork};
use cloudlysis_core::source::shorthand::{self, testing::shorten};
use cloudlysis_io_sim::rng::Rng;
use sim_tests::generated::Shape;
use sim_tests::generated::changes::{Change, Version};
use std::collections::{BTreeMap, BTreeSet};

const SEEDS: u64 = if cfg!(debug_assertions) { 2 } else { 60 };

fn load(files: &[SourceFile]) -> Option<App> {
    App::load(files, &BTreeMap::new()).ok()
}

fn in_short_form(files: &[SourceFile]) -> Vec<SourceFile> {
    let short = Vec::from_iter(files.iter().map(shorten));
    let long_form = |file: &SourceFile| shorthand::parse(&file.path, &file.text).map(|root| root.to_json());
    for (long, short) in files.iter().zip(&short) {
        assert_eq!(long_form(short), long_form(long), "{}", short.text);
    }
    short
}

fn hashes(app: &App) -> Vec<String> {
    let of_aggregates = app.aggregates.values().map(|aggregate| aggregate.fold.clone());
    let of_views = app.projections.values().map(|view| view.hash.clone());
    let of_sagas = app.sagas.values().map(|saga| saga.hash.clone());
    let of_effects = app.effects.values().map(|effect| effect.hash.clone());
    of_aggregates.chain(of_views).chain(of_sagas).chain(of_effects).chain(app.pins()).collect()
}

/// Those of `validate`, and those of a plan with one open instance of each saga.
fn findings(active: &App, next: &App) -> BTreeSet<String> {
    let open = active.sagas.values().map(|saga| {
        let (canonical, types) = (saga.canonical.clone(), saga.types.clone());
        (
            saga.hash.clone(),
            OpenDefinition { canonical, types, instances: 1, tried: 1, ..OpenDefinition::default() },
        )
    });
    let work = OpenWork { definitions: open.collect(), ..OpenWork::default() };

    let plan = Planner::new(active, next, &Shapes::default()).finish(&work);
    let of_plan = plan.findings.iter().map(|finding| format!("{:?} {}", finding.severity, finding.title));
    of_plan.chain(next.warnings.iter().map(|warning| warning.message.clone())).collect()
}

#[test]
fn the_short_form_has_the_same_hashes_and_findings() {
    let mut compared = 0;
    for seed in 0..SEEDS {
        let shape = Shape::draw(seed);
        let first = Version::first(&shape, 1);
        let second = first.changed(Change::draw(&shape, &mut Rng::new(seed)), 1);

        let long = [first.files(), second.files()];
        let short = long.each_ref().map(|files| load(&in_short_form(files)));
        let long = long.each_ref().map(|files| load(files));
        let hashes_of = |apps: &[Option<App>; 2]| apps.each_ref().map(|app| app.as_ref().map(hashes));
        assert_eq!(hashes_of(&short), hashes_of(&long), "seed {seed}");

        // A random change can make the manifests invalid.
        let ([Some(active), Some(next)], [Some(short_active), Some(short_next)]) = (&long, &short) else {
            continue;
        };
        assert_eq!(findings(short_active, short_next), findings(active, next), "seed {seed}");
        assert_eq!(findings(active, short_next), findings(active, next), "seed {seed}");
        compared += 1;
    }
    assert!(compared >= SEEDS / 2);
}
