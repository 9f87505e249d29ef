//! All tests of an application: reads their files, runs them on all processors, and collects the results.

use crate::coverage::Coverage;
use crate::run::{self, StepFailure};
use crate::simulation::{self, SavedScenario, Simulation};
use crate::sources::{Invalid, Sources};
use crate::test_case::{self, Test};
use crate::threads;
use crate::world::{Stuck, World};
use crate::{compare, panics};
use cloudlysis_core::Wall;
use cloudlysis_core::manifest::{App, SourceFile};
use cloudlysis_core::program::reader::Reader;
use cloudlysis_core::source::Diagnostic;
use cloudlysis_core::source::yaml::Span;
use cloudlysis_core::wire::id::TenantId;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// A position in a file, counted from 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Position {
    pub line: usize,
    /// In characters.
    pub column: usize,
}

/// A file of tests, with the beginnings of its lines.
#[derive(Debug)]
struct TestFile {
    source: SourceFile,
    /// The offset of each line.
    lines: Vec<usize>,
}

impl TestFile {
    fn new(source: SourceFile) -> Self {
        let ends = source.text.bytes().enumerate().filter(|(_, byte)| *byte == b'\n');
        let lines = std::iter::once(0).chain(ends.map(|(at, _)| at + 1)).collect();
        Self { source, lines }
    }

    fn position(&self, span: Span) -> Position {
        let start = self.source.text.floor_char_boundary(span.start);
        let line = self.lines.partition_point(|line| *line <= start);
        let line_start = self.lines.get(line.wrapping_sub(1)).copied().unwrap_or(0);
        Position { line, column: self.source.text[line_start..start].chars().count() + 1 }
    }
}

/// The result of one test.
#[derive(Clone, PartialEq, Debug)]
pub struct TestResult {
    /// The file, relative to the application's folder.
    pub file: String,
    pub name: String,
    /// Where the test begins.
    pub at: Position,
    pub took: Duration,
    /// `None` if it passed.
    pub failure: Option<Failure>,
}

/// The first step of a test that was not as expected.
#[derive(Clone, PartialEq, Debug)]
pub struct Failure {
    /// What the step does: `command booking.book b-1`.
    pub step: String,
    pub at: Position,
    /// What happened that the test does not expect.
    pub notes: Vec<String>,
    pub differences: Vec<Difference>,
}

/// A part that is not as expected.
#[derive(Clone, PartialEq, Debug)]
pub struct Difference {
    /// Where the test says what it expects.
    pub at: Position,
    /// The part: `events[0].payload.cents`.
    pub path: String,
    /// `None` if the test does not expect it.
    pub expected: Option<Value>,
    /// `None` if it did not come.
    pub actual: Option<Value>,
}

/// The tests of an application.
#[derive(Debug)]
pub struct Suite {
    app: Arc<App>,
    sources: Arc<Sources>,
    /// The simulations whose worlds are tests.
    simulations: Vec<Simulation>,
    files: Vec<TestFile>,
    /// The tests, each with the index of its file.
    tests: Vec<(usize, Test)>,
}

impl Suite {
    /// Reads the test files of an application that was loaded from these manifests. `files` also contains its simulations.
    ///
    /// # Errors
    /// [`Invalid`] with all errors.
    pub fn load(app: &Arc<App>, manifests: Vec<SourceFile>, files: Vec<SourceFile>) -> Result<Self, Invalid> {
        let (simulation_files, files): (Vec<_>, Vec<_>) =
            files.into_iter().partition(|file| file.path.starts_with(simulation::FOLDER));

        let mut errors = Vec::new();
        let mut tests: Vec<(usize, Test)> = Vec::new();
        for (index, file) in files.iter().enumerate() {
            tests.extend(test_case::read(file, app, &mut errors).into_iter().map(|test| (index, test)));
        }

        let sources = Arc::new(Sources::of(&manifests));
        let mut simulations = Vec::new();

        // Only the tests with a saved scenario need simulations.
        if tests.iter().any(|(_, test)| test.saved.is_some()) {
            simulations = Simulation::read_all(app, &sources, &simulation_files, &mut errors);
            simulations.push(Simulation::generated(app, &sources));
        }

        simulation::keep_errors(&mut errors);

        // A simulation with errors would make its saved scenarios look wrong too.
        if errors.is_empty() {
            for (file, saved) in tests.iter().filter_map(|(file, test)| Some((file, test.saved.as_ref()?))) {
                saved.check(&simulations, &mut Reader::new(&files[*file].path, &mut errors));
            }
        }

        if !errors.is_empty() {
            return Err(Invalid { errors, files: [files, simulation_files].concat() });
        }
        let files = files.into_iter().map(TestFile::new).collect();
        Ok(Self { app: Arc::clone(app), sources, simulations, files, tests })
    }

    /// All errors in the files of tests and simulations, and the findings of the type checker.
    #[must_use]
    pub fn check(app: &Arc<App>, manifests: &[SourceFile], files: &[SourceFile]) -> Vec<Diagnostic> {
        let (simulations, tests): (Vec<_>, Vec<_>) =
            files.iter().cloned().partition(|file| file.path.starts_with(simulation::FOLDER));

        let mut found = Vec::new();
        for file in &tests {
            test_case::read(file, app, &mut found);
        }
        if !simulations.is_empty() {
            Simulation::read_all(app, &Arc::new(Sources::of(manifests)), &simulations, &mut found);
        }

        // A node does not need these files.
        found.iter_mut().for_each(|diagnostic| diagnostic.is_warning = true);
        found
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.tests.is_empty()
    }

    /// What all runs so far have reached.
    #[must_use]
    pub fn coverage(&self) -> Coverage {
        Coverage::of(&self.app, &self.sources)
    }

    /// Runs the tests whose file and name contain `filter`. The results have the order of the files.
    #[must_use]
    pub fn run(&self, filter: &str) -> Vec<TestResult> {
        let is_wanted = |(file, test): &&(usize, Test)| {
            format!("{}: {}", self.files[*file].source.path, test.name).contains(filter)
        };
        let tests: Vec<_> = self.tests.iter().filter(is_wanted).collect();

        let next = AtomicUsize::new(0);
        let results = Mutex::new(BTreeMap::new());
        let workers = thread::available_parallelism().map_or(1, usize::from).min(tests.len());

        thread::scope(|scope| {
            for _ in 0..workers {
                threads::spawn(scope, || {
                    let mut worlds = Worlds { app: &self.app, latest: None };
                    loop {
                        let at = next.fetch_add(1, Ordering::Relaxed);
                        let Some((file, test)) = tests.get(at) else { break };
                        let result = run_test(&self.files[*file], test, &self.simulations, &mut worlds);
                        results.lock().unwrap_or_else(PoisonError::into_inner).insert(at, result);
                    }
                });
            }
        });
        results.into_inner().unwrap_or_else(PoisonError::into_inner).into_values().collect()
    }
}

/// Makes the worlds in which tests begin. Many tests have the same tenant and begin at the same time, so the last world is
/// cloned.
struct Worlds<'a> {
    app: &'a Arc<App>,
    latest: Option<((Wall, TenantId), World)>,
}

impl Worlds<'_> {
    /// The world in which a test begins: the last one if its time and tenant are the same, or else a new one.
    fn for_test(&mut self, test: &Test) -> Result<&World, Stuck> {
        let wanted = (test.at, test.tenant.clone());
        let world = match self.latest.take() {
            Some((begins, world)) if begins == wanted => world,
            Some(_) | None => World::new(self.app, test.at, &test.tenant)?,
        };
        let (_, world) = self.latest.insert((wanted, world));
        Ok(world)
    }
}

fn run_test(file: &TestFile, test: &Test, simulations: &[Simulation], worlds: &mut Worlds<'_>) -> TestResult {
    let started = Instant::now();
    let outcome = panics::catch(|| match &test.saved {
        Some(saved) => run_saved(saved, simulations),
        None => {
            let world = worlds.for_test(test).map_err(|stuck| failed_to_begin(test, stuck.to_string()))?;
            run::run(test, world)
        }
    });
    let outcome = outcome.unwrap_or_else(|panic| Err(failed_to_begin(test, panic)));

    TestResult {
        file: file.source.path.clone(),
        name: test.name.clone(),
        at: file.position(test.span),
        took: started.elapsed(),
        failure: outcome.err().map(|failed| with_positions(failed, file)),
    }
}

/// Converts the byte offsets of a failure to lines and columns.
fn with_positions(failed: StepFailure, file: &TestFile) -> Failure {
    let convert = |compare::Difference { span, path, expected, actual }| Difference {
        at: file.position(span),
        path,
        expected,
        actual,
    };
    Failure {
        step: failed.step,
        at: file.position(failed.span),
        notes: failed.notes,
        differences: failed.differences.into_iter().map(convert).collect(),
    }
}

/// A failure that belongs to no step.
fn failed_to_begin(test: &Test, note: String) -> StepFailure {
    StepFailure { step: "test".to_owned(), span: test.span, notes: vec![note], differences: Vec::new() }
}

fn run_saved(saved: &SavedScenario, simulations: &[Simulation]) -> Result<(), StepFailure> {
    let Some(story) = saved.run(simulations) else { return Ok(()) };
    let notes = story.to_string().lines().map(str::to_owned).collect();
    Err(StepFailure {
        step: format!("simulation {}", saved.simulation),
        span: saved.span,
        notes,
        differences: Vec::new(),
    })
}
