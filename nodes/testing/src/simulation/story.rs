//! The story of a world: what happened, which line of a manifest decided it, and what does not hold.

use crate::flow;
use crate::sources::{Location, Sources};
use cloudlysis_core::manifest::{SagaDef, SagaProgram};
use cloudlysis_core::program::contract::{self, CommandTarget, Target};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::saga::history::{Entry, Received, RequestedWork};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::{Halt, Wall};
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

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let has_tenants =
            self.lines.iter().filter_map(|line| line.tenant.as_ref()).collect::<BTreeSet<_>>().len() > 1;
        let place = |line: &StoryLine| line.location.as_ref().map(Location::to_string).unwrap_or_default();
        let places = self.lines.iter().map(|line| place(line).chars().count()).max().unwrap_or(0);
        let times = self.lines.iter().map(|line| duration_text(line.at_ms).len()).max().unwrap_or(0);
        let left_out = LINES_MAX / 2..self.lines.len().saturating_sub(LINES_MAX / 2);
        let mut last_ms = None;
        for (at, line) in self.lines.iter().enumerate() {
            if left_out.contains(&at) {
                if at == left_out.start {
                    writeln!(f, "  … {} more lines; `simulate --json` prints all", left_out.len())?;
                }
                continue;
            }
            let time = if last_ms.replace(line.at_ms) == Some(line.at_ms) {
                String::new()
            } else {
                duration_text(line.at_ms)
            };
            let tenant =
                line.tenant.as_ref().filter(|_| has_tenants).map(|tenant| format!("[{}] ", tenant.token()));
            writeln!(
                f,
                "  {time:>times$}  {:places$}  {}{}",
                place(line),
                tenant.unwrap_or_default(),
                one_line(&line.text)
            )?;
        }
        let Some(Violation { title, location, details }) = &self.violation else { return Ok(()) };
        let location = location.as_ref().map(|location| format!("{location}: ")).unwrap_or_default();
        writeln!(
            f,
            "{}failed: {location}{}",
            if self.lines.is_empty() { "" } else { "\n" },
            one_line(title)
        )?;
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
    pub(super) fn next(
        &mut self,
        entry: &Entry<'_>,
        (def, id): (&SagaDef, &EntityId),
        sources: &Sources,
    ) -> Vec<(Option<Location>, String)> {
        let Entry { at, received, decided } = entry;
        let (saga, who) = (("saga", &def.name), format!("saga {}/{id}", def.name));
        let (mut location, mut cause) = (None, received.to_string());
        let mut does = Vec::new();
        if let Received::Message { trigger, event } = received {
            if let Some(program) = def.on_event.get(trigger) {
                let case = match program {
                    SagaProgram::Written(program) => program.case_for(
                        &[("state", &self.state), ("event", event)],
                        &mut Gas::new(GAS_MAX_DEFAULT),
                    ),
                    SagaProgram::Native(_) => None,
                };
                location = sources.program(saga, "on_event", &cause, case);
                if let Ok(reaction) =
                    contract::react(program, &self.state, event, &mut Gas::new(GAS_MAX_DEFAULT))
                {
                    self.state = reaction.state;
                }
            } else if self.status == "running" {
                does.push("has no program for it".to_owned());
            }
            if !event["item"].is_null() {
                cause.push_str(&format!(" for {}", flow::line(&event["item"])));
            }
            if event["in_doubt"] == true {
                cause.push_str(" (in doubt: an earlier attempt had no answer)");
            }
        }
        let forward = decided.work.iter().filter(|step| step.undoes.is_none());
        does.extend(forward.map(|step| format!("requests `{}`", step.work.name)));
        does.dedup();
        let new_timers = decided.timers.iter().filter(|(name, due)| self.timers.get(*name) != Some(due));
        does.extend(
            new_timers
                .map(|(name, due)| format!("sets timer `{name}` to {}", duration_text(due.ms_since(*at)))),
        );
        if decided.status == self.status {
            let cancelled = self
                .timers
                .keys()
                .filter(|name| !decided.timers.contains_key(*name) && cause != format!("{name}.fired"));
            does.extend(cancelled.map(|name| format!("cancels timer `{name}`")));
        } else {
            does.push(format!("is {}", decided.status));
        }
        (self.status, self.timers) = (decided.status.to_string(), decided.timers.clone());
        let mut lines = Vec::new();
        if location.is_some() || !does.is_empty() || !matches!(received, Received::Message { .. }) {
            let does: String = does.iter().map(|text| format!(", {text}")).collect();
            lines.push((location, format!("{who} gets {cause}{does}")));
        }
        for (step, undone) in
            decided.work.iter().filter_map(|step| Some((&step.work.name, step.undoes.as_ref()?)))
        {
            let location = sources.program(saga, "compensation", undone.as_str(), None);
            lines.push((location, format!("{who} requests `{step}` to undo `{undone}`")));
        }
        lines
    }
}
