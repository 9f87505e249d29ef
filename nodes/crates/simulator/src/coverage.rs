//! Coverage: the cases of an application's programs that no test reached.
//!
//! The programs record their cases themselves. The manifests say where these are.

use crate::sources::{Manifest, Sources, cases};
use cloudlysis_core::manifest::{App, SagaProgram};
use cloudlysis_core::program::dag::DagProgram;
use std::fmt;

/// How much of the programs the tests have reached.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Coverage {
    /// The number of cases in all manifests.
    pub cases: usize,
    /// The cases that no test reached, in the order of the files.
    pub missed: Vec<MissedCase>,
}

/// A case that no test reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MissedCase {
    /// The manifest, relative to the application's folder.
    pub file: String,
    pub line: usize,
    /// The program: `command book`.
    pub program: String,
    /// The number of the case, counted from 1.
    pub case: usize,
}

/// `aggregates/booking.yaml:12 command book, case 2`
impl fmt::Display for MissedCase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, line, program, case } = self;
        write!(f, "{file}:{line} {program}, case {case}")
    }
}

impl Coverage {
    /// What has been reached since the application was loaded.
    pub(crate) fn of(app: &App, sources: &Sources) -> Self {
        let mut coverage = Self::default();
        for file in sources.manifests() {
            let Manifest { kind, name, .. } = file;
            if kind == "aggregate"
                && let Some(def) = app.aggregates.get(name)
            {
                let commands = def.commands.iter().map(|(name, program)| (name.to_string(), program));
                coverage.add(file, "commands", "command", commands);
                let events = def.events.iter().map(|(name, program)| (name.to_string(), program));
                coverage.add(file, "events", "event", events);
            } else if kind == "projection"
                && let Some(def) = app.projections.get(name)
            {
                let on =
                    def.on.iter().map(|((kind, event), source)| (format!("{kind}.{event}"), &source.project));
                coverage.add(file, "on", "on", on);
            } else if kind == "saga"
                && let Some(def) = app.sagas.get(name)
            {
                let on_event = def.on_event.iter().map(|(trigger, program)| (trigger.to_string(), program));
                coverage.add(file, "on_event", "on_event", on_event.filter_map(written));
                let compensation = def.compensation.iter().map(|(work, program)| (work.to_string(), program));
                coverage.add(file, "compensation", "compensation", compensation.filter_map(written));
            }
        }
        coverage
    }

    /// Adds the programs in a section of a manifest. `word` stands before the name of each in the report.
    fn add<'p>(
        &mut self,
        file: &Manifest,
        section: &str,
        word: &str,
        programs: impl Iterator<Item = (String, &'p DagProgram)>,
    ) {
        let Some(section) = file.root.field(section) else { return };

        let mut missed = Vec::new();
        for (name, program) in programs {
            let Some(node) = section.field(&name) else { continue };
            for (at, case) in cases(node).into_iter().enumerate() {
                self.cases += 1;
                if !program.coverage().has(at) {
                    let line = file.location(case.span).line;
                    let program = format!("{word} {name}");
                    missed.push(MissedCase { file: file.source.path.clone(), line, program, case: at + 1 });
                }
            }
        }

        missed.sort_by_key(|missed| (missed.line, missed.case));
        self.missed.extend(missed);
    }
}

/// A program that is written in the manifest; `None` if it is compiled into the binary.
fn written((name, program): (String, &SagaProgram)) -> Option<(String, &DagProgram)> {
    match program {
        SagaProgram::Written(program) => Some((name, program.as_ref())),
        SagaProgram::Native(_) => None,
    }
}
