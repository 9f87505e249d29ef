//! `retention` of an aggregate: some time after it has finished, one of its commands erases it.
//!
//! ```yaml
//! retention: { after: [closed], keep: 30d, command: forget }
//! ```
//!
//! Only a runner has durable timers, so this becomes a saga with the name `TYPE_retention`:
//!
//! ```text
//! an event of `after` ─► timer, set again by each such event ─► the command ─┬─ accepted ─► completed
//!                          ▲                                                 │
//!                          └─────────── the next such event ◄── refused ◄────┘
//! ```
//!
//! Its instances are always migrated. That moves their timers if `keep` has changed.
//!
//! Limit: `keep` is at most the longest timer.

use super::aggregate::AggregateDef;
use super::saga::SagaDef;
use crate::cel::parse_duration;
use crate::program::contract::TIMER_MS_MAX;
use crate::program::reader::{Fields, Reader};
use crate::source::suggest::proposal;
use crate::source::yaml::Node;
use cloudlysis_machine::wire::envelope::ERASED;
use cloudlysis_machine::wire::id::Name;
use serde_json::{Value, json};

pub(super) const FIELD: &str = "retention";
/// The expression for the time of the timer has `keep` between these parts, in milliseconds.
const DUE: [&str; 2] = ["= timestamp(event.timestamp) + duration('", "ms')"];
const ERASE_ACCEPTED: &str = "erase_aggregate.accepted";
const CONDITION: &str = "a `when` that holds only while the aggregate is finished";

struct Retention {
    saga: Name,
    /// The events with which the aggregate finishes.
    after: Vec<Name>,
    keep_ms: u64,
    command: Name,
}

/// The saga for the section `retention` of an aggregate, with its manifest.
pub(super) fn saga(section: &Node, def: &AggregateDef, reader: &mut Reader<'_>) -> Option<(Node, SagaDef)> {
    let manifest = Node::of_json(&Retention::read(section, def, reader)?.manifest(&def.name));
    let mut saga = SagaDef::read(&manifest, reader)?;
    saga.auto_migrate = true;
    Some((manifest, saga))
}

/// How long a saga keeps its aggregate, if it is that of a retention.
pub(super) fn keep_ms_of(saga: &SagaDef) -> Option<u64> {
    let (aggregate, _) = saga.starts_on.first().filter(|_| saga.name.as_str().ends_with(FIELD))?;
    let manifest = saga.manifest();

    let due = manifest["on_event"][manifest["starts_on"][0].as_str()?]["timers"][0]["at"].as_str()?;
    let keep_ms = due.strip_prefix(DUE[0])?.strip_suffix(DUE[1])?.parse().ok()?;
    (saga.name.as_str() == format!("{aggregate}_{FIELD}")
        && manifest["on_event"].get(ERASE_ACCEPTED).is_some())
    .then_some(keep_ms)
}

impl Retention {
    fn read(section: &Node, def: &AggregateDef, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(section, "retention", reader);
        let after = fields.required("after", reader).and_then(|node| read_events(node, def, reader));
        let keep_ms = fields.required("keep", reader).and_then(|node| read_keep_ms(node, reader));
        let command = fields.required("command", reader).and_then(|node| read_command(node, def, reader));
        fields.finish(reader);

        let saga = Name::parse(&format!("{}_{FIELD}", def.name)).inspect_err(|error| {
            reader.error(section.span, format!("the saga for `{FIELD}` can have no name: its {error}"), None);
        });
        Some(Self { saga: saga.ok()?, after: after?, keep_ms: keep_ms?, command: command? })
    }

    fn manifest(&self, aggregate: &Name) -> Value {
        let erased = format!("{aggregate}.{ERASED}");
        let starts_on: Vec<String> = self.after.iter().map(|event| format!("{aggregate}.{event}")).collect();
        let correlate: Value =
            starts_on.iter().chain([&erased]).map(|event| (event, "event.aggregate_id")).collect();

        let command = json!({ "aggregate": aggregate, "id": "= state.id", "name": self.command });
        let mut on_event = json!({
            "retention.fired": { "work": [{ "name": "erase_aggregate", "command": command }] },
            ERASE_ACCEPTED: { "complete": true },
            "erase_aggregate.refused": {},
            erased: { "complete": true },
        });

        let due = DUE.join(&self.keep_ms.to_string());
        for event in &starts_on {
            on_event[event] =
                json!({ "set": { "id": "= event.aggregate_id" }, "timers": [{ "name": FIELD, "at": due }] });
        }
        json!({ "saga": self.saga, "correlate": correlate, "starts_on": starts_on, "on_event": on_event })
    }
}

fn read_events(node: &Node, def: &AggregateDef, reader: &mut Reader<'_>) -> Option<Vec<Name>> {
    let items = reader.items(node);
    if items.is_empty() {
        reader.error(node.span, "`after` needs at least one event".to_owned(), None);
        return None;
    }

    let read_event = |item: &Node| {
        let event = reader.name(item)?;
        if !def.events.contains_key(&event) {
            let help = proposal(event.as_str(), def.events.keys().map(Name::as_str));
            reader.error(item.span, format!("`{}` has no event `{event}`", def.name), Some(help));
            return None;
        }
        Some(event)
    };
    items.iter().map(read_event).collect()
}

fn read_keep_ms(node: &Node, reader: &mut Reader<'_>) -> Option<u64> {
    let duration = node.to_json().as_str().and_then(parse_duration);
    let ms = duration.and_then(|duration| u64::try_from(duration.as_millis()).ok());
    let ms = ms.filter(|ms| *ms <= TIMER_MS_MAX);
    if ms.is_none() {
        let message = format!("`keep` must be a duration of at most {} days", TIMER_MS_MAX / 86_400_000);
        reader.error(node.span, message, Some("write it like `30d` or `12h`".to_owned()));
    }
    ms
}

fn read_command(node: &Node, def: &AggregateDef, reader: &mut Reader<'_>) -> Option<Name> {
    let command = reader.name(node)?;
    let Some(program) = def.commands.get(&command).filter(|program| program.has_section("erase")) else {
        let help = format!("add `{command}` to `commands`, with `erase: true` and {CONDITION}");
        reader.error(
            node.span,
            format!("`{}` has no command `{command}` that erases it", def.name),
            Some(help),
        );
        return None;
    };

    // No later event stops the timer.
    if program.always_gives("erase") {
        let message = format!("`{command}` would also erase a `{}` that is in use again", def.name);
        reader.warning(node.span, message, Some(format!("give its case {CONDITION}")));
    }
    Some(command)
}
