//! The story of a world: what happened, which line of a manifest decided it, and what does not hold.

use crate::flow;
use crate::sources::{Location, Sources};
use cloudlysis_core::manifest::{SagaDef, SagaProgram};
use cloudlysis_core::program::contract::{self, CommandTarget, ReadTarget, SagaTarget, Target};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::saga::history::{self, Entry, Received, RequestedWork};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::{CollectTree, Halt, Wall};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Of a longer story, the text has the beginning and the end.
const LINES_MAX: usize = 200;

/// Something that does not hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// It contains no ids: two worlds with the same title show the same mistake.
    pub title: String,
    pub location: Option<Location>,
    pub details: Vec<String>,
}

impl Violation {
    pub(super) const fn new(title: String, location: Option<Location>) -> Self {
        Self { title, location, details: Vec::new() }
    }

    pub(super) fn with(mut self, detail: impl Into<String>) -> Self {
        self.details.push(detail.into());
        self
    }

    /// A guarantee of the platform is broken.
    pub(super) fn of_platform(title: &str, detail: String) -> Self {
        Self::new(title.to_owned(), None)
            .with(detail)
            .with("This is a bug in Cloudlysis, not in the application. Please report it.")
    }
}

impl From<Halt> for Violation {
    fn from(halt: Halt) -> Self {
        Self::of_platform("a node has stopped", halt.to_string())
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoryLine {
    /// The time since the beginning.
    pub at_ms: u64,
    /// `None` for nodes and the broker.
    pub tenant: Option<TenantId>,
    /// The line that decided it.
    pub location: Option<Location>,
    pub text: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Story {
    pub lines: Vec<StoryLine>,
    pub violation: Option<Violation>,
}

impl Story {
    /// Writes a table of times, locations and texts.
    fn write_lines(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_tenants =
            self.lines.iter().filter_map(|line| line.tenant.as_ref()).collect_tree::<BTreeSet<_>>().len() > 1;
        let place = |line: &StoryLine| line.location.as_ref().map(Location::to_string).unwrap_or_default();
        let place_width = self.lines.iter().map(|line| place(line).chars().count()).max().unwrap_or(0);
        let time_width = self.lines.iter().map(|line| duration_text(line.at_ms).len()).max().unwrap_or(0);
        let left_out = LINES_MAX / 2..self.lines.len().saturating_sub(LINES_MAX / 2);

        let mut last_ms = None;
        for (at, line) in self.lines.iter().enumerate() {
            if left_out.contains(&at) {
                if at == left_out.start {
                    writeln!(f, "  … {} more lines; `simulate --json` prints all", left_out.len())?;
                }
                continue;
            }

            let is_same_time = last_ms.replace(line.at_ms) == Some(line.at_ms);
            let time = if is_same_time { String::new() } else { duration_text(line.at_ms) };
            let tenant = match &line.tenant {
                Some(tenant) if has_tenants => format!("[{}] ", tenant.token()),
                Some(_) | None => String::new(),
            };
            writeln!(
                f,
                "  {time:>time_width$}  {:place_width$}  {}{}",
                place(line),
                tenant,
                one_line(&line.text)
            )?;
        }
        Ok(())
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_lines(f)?;
        let Some(Violation { title, location, details }) = &self.violation else { return Ok(()) };

        if !self.lines.is_empty() {
            writeln!(f)?;
        }
        let location = location.as_ref().map(|location| format!("{location}: ")).unwrap_or_default();
        writeln!(f, "failed: {location}{}", one_line(title))?;
        details.iter().try_for_each(|detail| writeln!(f, "  {}", one_line(detail)))
    }
}

fn one_line(text: &str) -> String {
    text.replace('\n', "\\n")
}

/// A duration as manifests write it: `2h 5ms`.
#[must_use]
pub fn duration_text(ms: u64) -> String {
    let parts = [(ms / 3_600_000, "h"), (ms / 60_000 % 60, "m"), (ms / 1_000 % 60, "s"), (ms % 1_000, "ms")];
    let parts: Vec<String> =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}")).collect();
    if parts.is_empty() { "0ms".to_owned() } else { parts.join(" ") }
}

/// A payload after a space; nothing if it is empty.
pub(super) fn payload_text(payload: &Value) -> String {
    let is_empty = payload.is_null() || payload.as_object().is_some_and(serde_json::Map::is_empty);
    if is_empty { String::new() } else { format!(" {}", flow::line(payload)) }
}

/// `` `charge`: effect charge_card { cents: 900 } ``
pub(super) fn work_text(RequestedWork { work, .. }: &RequestedWork) -> String {
    match &work.target {
        Target::Command(CommandTarget { aggregate, id, name, payload }) => {
            format!("`{}`: command {aggregate}.{name} {id}{}", work.name, payload_text(payload))
        }
        Target::Effect { name, payload } => {
            format!("`{}`: effect {name}{}", work.name, payload_text(payload))
        }
        Target::Read(ReadTarget { source, id }) => format!("`{}`: read {}/{id}", work.name, source.name()),
        Target::ForRows(rows) => format!("`{}`: a command for each row of {}", work.name, rows.view),
        Target::Saga(SagaTarget { name, payload, .. }) => {
            format!("`{}`: saga {name}{}", work.name, payload_text(payload))
        }
    }
}

/// Describes the entries in the history of one instance, in order.
#[derive(Clone, Debug)]
pub(super) struct InstanceStory {
    pub(super) state: Value,
    pub(super) status: String,
    pub(super) timers: BTreeMap<Name, Wall>,
}

impl Default for InstanceStory {
    fn default() -> Self {
        Self { state: Value::Null, status: "running".to_owned(), timers: BTreeMap::new() }
    }
}

impl InstanceStory {
    /// The lines for the next entry, each with the line of the manifest that decided it.
    pub(super) fn next(
        &mut self,
        entry: &Entry<'_>,
        def: &SagaDef,
        id: &EntityId,
        sources: &Sources,
    ) -> Vec<(Option<Location>, String)> {
        let Entry { received, decided, .. } = entry;
        if history::is_final(&self.status) {
            return vec![(None, format!("saga {}/{id} has finished, and ignores {received}", def.name))];
        }

        let mut location = None;
        let mut cause = received.to_string();
        let mut does = Vec::new();
        if let Received::Message { trigger, event } = received {
            if let Some(program) = def.on_event.get(trigger) {
                let case = self.react(program, event);
                location = sources.program("saga", &def.name, "on_event", &cause, case);
            } else if self.status == "running" {
                does.push("has no program for it".to_owned());
            }
            if !event["item"].is_null() {
                cause.push_str(&format!(" for {}", flow::line(&event["item"])));
            }
            if event["in_doubt"] == true {
                cause.push_str(" (in doubt: an earlier attempt had no response)");
            }
        }

        does.extend(self.changes(entry, &cause));
        self.status = decided.status.to_string();
        self.timers = decided.timers.clone();

        let who = format!("saga {}/{id}", def.name);
        let mut lines = Vec::new();
        // A message without a program that changes nothing gets no line.
        let is_message = matches!(received, Received::Message { .. });
        let is_ignored = is_message && location.is_none() && does.is_empty();
        if !is_ignored {
            let does: String = does.iter().map(|text| format!(", {text}")).collect();
            lines.push((location, format!("{who} gets {cause}{does}")));
        }
        for step in decided.work.iter() {
            let Some(undone) = &step.undoes else { continue };
            let location = sources.program("saga", &def.name, "compensation", undone.as_str(), None);
            lines.push((location, format!("{who} requests `{}` to undo `{undone}`", step.work.name)));
        }
        lines
    }

    /// Applies an event to the state. Returns the case of the program that has handled it.
    fn react(&mut self, program: &SagaProgram, event: &Value) -> Option<usize> {
        let inputs = [("state", &self.state), ("event", event)];
        let case = match program {
            SagaProgram::Written(program) => program.case_for(&inputs, &mut Gas::new(GAS_MAX_DEFAULT)),
            SagaProgram::Native(_) => None,
        };

        if let Ok(reaction) = contract::react(program, &self.state, event, &mut Gas::new(GAS_MAX_DEFAULT)) {
            self.state = reaction.state;
        }
        case
    }

    /// Describes the steps, timers and status that are new in an entry. Compensations get lines of their own.
    fn changes(&self, entry: &Entry<'_>, cause: &str) -> Vec<String> {
        let Entry { at, decided, .. } = entry;
        let forward = decided.work.iter().filter(|step| step.undoes.is_none());
        let mut changes: Vec<String> = forward.map(|step| format!("requests `{}`", step.work.name)).collect();
        changes.dedup();

        for (name, due) in &decided.timers {
            if self.timers.get(name) != Some(due) {
                changes.push(format!("sets timer `{name}` to {}", duration_text(due.ms_since(*at))));
            }
        }

        // A new status ends the timers too, so they are not listed as cancelled.
        if decided.status != self.status {
            changes.push(format!("is {}", decided.status));
            return changes;
        }
        for name in self.timers.keys() {
            // The timer that has just fired is gone too, but it was not cancelled.
            if !decided.timers.contains_key(name) && cause != format!("{name}.fired") {
                changes.push(format!("cancels timer `{name}`"));
            }
        }
        changes
    }
}
