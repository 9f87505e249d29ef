//! A reachability analysis of a saga: which steps can an instance still request, if one command is known to be among them?
//!
//! The end of a step selects one case. So if a step is requested only once, a case that does not lead to the known command was not
//! taken, and neither were the steps that only it requests.
//!
//! The result is never too small: conditions are not evaluated, signals can always come, and a native program can do all that it
//! declares. Only events are left out, unless they wait already.

use super::native::SagaProgram;
use super::outline::ProgramOutline;
use super::saga::SagaDef;
use super::timer;
use super::trigger::{Trigger, WorkKind};
use crate::source::yaml::{Node, Yaml};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use std::collections::{BTreeMap, BTreeSet};

/// A count that stands for all counts above one.
const MANY: u8 = 2;

/// What selects a case.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Source {
    Step(Name),
    Timer(Name),
    Signal,
    Event(Trigger),
    Compensation,
}

#[derive(Clone, PartialEq, Debug)]
struct Case {
    source: Source,
    is_for_failure: bool,
    steps: Vec<Name>,
    /// It may request one of its steps more than once.
    repeats_steps: bool,
    timers: Vec<Name>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct StepGraph {
    cases: Vec<Case>,
    children: BTreeSet<Name>,
    /// Whether a program can return a result.
    pub has_result: bool,
    /// The effects that an instance can leave in flight when it finishes.
    pub unawaited_effects: Vec<Name>,
}

/// What an instance waits for.
#[derive(Clone, Debug, Default)]
pub struct OpenWork<'i> {
    /// The name of each work item in flight.
    pub steps: Vec<&'i Name>,
    /// The timers that can fire.
    pub timers: Vec<&'i Name>,
    /// The events that it has not applied yet.
    pub events: Vec<&'i Trigger>,
}

/// The cases of a program.
fn cases_of(program: &Node) -> Vec<&Node> {
    match (&program.value, program.field("cases")) {
        (Yaml::List(cases), _) => cases.iter().flat_map(cases_of).collect(),
        (_, Some(cases)) if program.field("work").is_none() && program.field("timers").is_none() => {
            cases_of(cases)
        }
        (_, Some(_) | None) => vec![program],
    }
}

impl Case {
    fn of(source: Source, is_for_failure: bool, case: &Node) -> Self {
        let ProgramOutline { steps, timers, completes: _ } = ProgramOutline::of(case);

        let mut single_items = 0;
        let mut has_lists = false;
        for section in timer::sections(case, "work") {
            let Yaml::List(items) = &section.value else { continue };
            single_items += items.len();
            has_lists |= items.iter().any(|item| item.field("for").is_some());
        }

        // A native program has no items.
        let repeats_steps = has_lists || single_items != steps.len();
        Self { source, is_for_failure, steps, repeats_steps, timers }
    }
}

impl StepGraph {
    #[must_use]
    pub fn of(saga: &SagaDef) -> Self {
        let manifest = Node::of_json(&serde_json::from_str(&saga.canonical).unwrap_or_default());
        let program =
            |section: &str, key: &str| manifest.field(section).and_then(|section| section.field(key));

        let mut cases = Vec::new();
        let mut has_result = false;
        for (trigger, compiled) in &saga.on_event {
            let Some(program) = program("on_event", &trigger.to_string()) else { continue };
            has_result |=
                matches!(compiled, SagaProgram::Native(_)) || !timer::sections(program, "result").is_empty();

            let (source, is_for_failure) = match trigger {
                Trigger::Work { work, outcome } => (Source::Step(work.clone()), !outcome.is_done()),
                Trigger::Timer { timer } => (Source::Timer(timer.clone()), false),
                Trigger::Signal { .. } => (Source::Signal, false),
                Trigger::Event { .. } | Trigger::Schedule { .. } | Trigger::Parent { .. } => {
                    (Source::Event(trigger.clone()), false)
                }
            };
            cases.extend(
                cases_of(program).into_iter().map(|case| Case::of(source.clone(), is_for_failure, case)),
            );
        }
        for program in saga.compensation.keys().filter_map(|step| program("compensation", step.as_str())) {
            cases.push(Case::of(Source::Compensation, false, program));
        }

        let children = saga.steps().filter(|(_, kind)| matches!(kind, WorkKind::Saga { .. }));
        let effects = saga.steps().filter(|(_, kind)| matches!(kind, WorkKind::Effect { .. }));
        let unawaited_effects =
            effects.map(|(name, _)| name).filter(|name| !is_awaited(name, &cases)).cloned().collect();
        Self {
            cases,
            children: children.map(|(name, _)| name.clone()).collect_tree(),
            has_result,
            unawaited_effects,
        }
    }

    /// Whether an instance may start another child before it finishes. `last_command` was accepted, and has completed it.
    /// Without one, it may also compensate.
    #[must_use]
    pub fn may_start_child(&self, open: &OpenWork<'_>, last_command: Option<&Name>) -> bool {
        let starts_child =
            |requested: &BTreeMap<&Name, u8>| requested.keys().any(|step| self.children.contains(*step));
        let Some(last) = last_command.filter(|_| !self.children.is_empty()) else {
            return !self.children.is_empty() && starts_child(&self.requests(open, &|_| true));
        };

        let is_forward = |case: &Case| case.source != Source::Compensation;
        let all = self.requests(open, &is_forward);
        let is_possible = |case: &&Case| match &case.source {
            Source::Step(step) if ends_of(step, open, &all) == 1 && step == last => !case.is_for_failure,
            Source::Step(step) if ends_of(step, open, &all) == 1 => {
                let if_taken =
                    |other: &Case| is_forward(other) && (other.source != case.source || other == *case);
                self.requests(open, &if_taken).contains_key(last)
            }
            Source::Step(_) | Source::Timer(_) | Source::Signal | Source::Event(_) => true,
            Source::Compensation => false,
        };

        let possible: Vec<&Case> = self.cases.iter().filter(is_possible).collect();
        starts_child(&self.requests(open, &|case| possible.contains(&case)))
    }

    /// How often each step can still be requested, by the cases that are allowed. It is the least fixed point.
    fn requests(&self, open: &OpenWork<'_>, is_allowed: &dyn Fn(&Case) -> bool) -> BTreeMap<&Name, u8> {
        let mut requested = BTreeMap::new();
        let mut timers: BTreeSet<&Name> = open.timers.iter().copied().collect_tree();
        loop {
            // The cases of one source exclude each other, so the largest count stands for all of them.
            let mut by_source = BTreeMap::<(&Name, &Source), u8>::new();
            let timers_before = timers.len();
            for case in self.cases.iter().filter(|case| is_allowed(case)) {
                let times = match &case.source {
                    Source::Step(step) => ends_of(step, open, &requested),
                    Source::Timer(timer) => MANY * u8::from(timers.contains(timer)),
                    Source::Event(trigger) => MANY * u8::from(open.events.contains(&trigger)),
                    Source::Signal | Source::Compensation => MANY,
                };
                if times == 0 {
                    continue;
                }

                timers.extend(&case.timers);
                for step in &case.steps {
                    let count = by_source.entry((step, &case.source)).or_default();
                    *count = if case.repeats_steps { MANY } else { times.max(*count) };
                }
            }

            let mut next = BTreeMap::<&Name, u8>::new();
            for ((step, _), count) in by_source {
                let total = next.entry(step).or_default();
                *total = MANY.min(*total + count);
            }
            if next == requested && timers.len() == timers_before {
                return requested;
            }
            requested = next;
        }
    }
}

/// How often a step can still end.
fn ends_of(step: &Name, open: &OpenWork<'_>, requested: &BTreeMap<&Name, u8>) -> u8 {
    let in_flight = open.steps.iter().filter(|open| **open == step).take(MANY.into()).count();
    MANY.min(in_flight as u8 + requested.get(step).copied().unwrap_or_default())
}

/// Whether a step is always requested alone, and later work depends on its end. A compensation waits for each of its steps.
fn is_awaited(step: &Name, cases: &[Case]) -> bool {
    let its_end = Source::Step(step.clone());
    let mut on_success = cases.iter().filter(|case| case.source == its_end && !case.is_for_failure);
    let leads_on = on_success.any(|case| !case.steps.is_empty() || !case.timers.is_empty());

    let mut requests = cases.iter().filter(|case| case.steps.contains(step));
    requests.all(|case| case.steps.len() == 1 && (leads_on || case.source == Source::Compensation))
}
