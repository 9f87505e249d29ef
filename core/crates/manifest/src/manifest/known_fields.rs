//! The fields of states, rows and events, as far as the programs of a manifest write them. Expressions that read another field
//! get a warning.

use super::Trigger;
use crate::program::fields::KnownFields;
use crate::program::reader::Reader;
use crate::source::yaml::{Node, Yaml};
use std::collections::BTreeMap;

/// The fields of every command, besides its payload.
pub(super) fn command() -> KnownFields {
    KnownFields::named(&["name", "payload", "id", "command_id", "tenant_id", "timestamp"])
}

/// The fields of every event of an aggregate.
pub(super) fn event() -> KnownFields {
    KnownFields::named(&[
        "type",
        "name",
        "payload",
        "version",
        "aggregate_type",
        "aggregate_id",
        "tenant_id",
        "timestamp",
    ])
}

/// The fields of what a saga reacts to.
pub(super) fn of_trigger(trigger: &Trigger, reader: &Reader<'_>) -> KnownFields {
    let further: &[&str] = match trigger {
        Trigger::Event { aggregate, event } => return event_of(aggregate.as_str(), event.as_str(), reader),
        Trigger::Work { .. } => &["work", "command_id", "in_doubt", "item", "remaining"],
        Trigger::Timer { .. } => &["timer", "due_at"],
        Trigger::Signal { .. } => &["signal"],
        Trigger::Schedule { .. } => &["schedule", "occurrence"],
    };
    let common = ["type", "name", "payload", "tenant_id", "timestamp"];
    KnownFields::named(&[&common, further].concat())
}

/// Calls `visit` with each value of a section, such as `set`, in the cases of a program.
fn sections<'n>(program: &'n Node, wanted: &[&str], visit: &mut impl FnMut(&'n Node)) {
    match &program.value {
        Yaml::List(cases) => cases.iter().for_each(|case| sections(case, wanted, visit)),
        Yaml::Map(entries) => {
            for (key, value) in entries {
                match key.text.as_str() {
                    "cases" => sections(value, wanted, visit),
                    section if wanted.contains(&section) => visit(value),
                    _ => {}
                }
            }
        }
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => {}
    }
}

/// The fields of a value that these programs change with the given sections.
pub(super) fn written(initial: KnownFields, programs: &[&Node], wanted: &[&str]) -> KnownFields {
    collect(initial, programs, wanted, KnownFields::of_template)
}

/// The fields of the rows of a view, at every depth.
pub(super) fn nested_in_rows(programs: &[&Node]) -> KnownFields {
    collect(KnownFields::named(&[]), programs, &["view", "set"], KnownFields::of_nested_template)
}

/// Joins `initial` with the fields of every `wanted` section of the programs. `fields_of` reads them from one section.
fn collect(
    initial: KnownFields,
    programs: &[&Node],
    wanted: &[&str],
    fields_of: fn(&Node) -> KnownFields,
) -> KnownFields {
    let mut fields = initial;
    for program in programs {
        // A native program can write every field.
        let is_native = program.field("native").is_some();
        if is_native {
            return KnownFields::Any;
        }
        sections(program, wanted, &mut |value| {
            fields = std::mem::take(&mut fields).or(fields_of(value));
        });
    }
    fields
}

/// The fields of the payloads of events, by event type, as far as the commands of an aggregate write them.
pub(super) fn payloads(commands: &[&Node]) -> BTreeMap<String, KnownFields> {
    let mut known: BTreeMap<String, KnownFields> = BTreeMap::new();
    let mut has_computed_type = false;
    for command in commands {
        sections(command, &["events"], &mut |events| {
            let Yaml::List(events) = &events.value else {
                has_computed_type = true;
                return;
            };
            for event in events {
                let Yaml::Map(entries) = &event.value else {
                    has_computed_type = true;
                    continue;
                };

                let field =
                    |name: &str| entries.iter().find(|(key, _)| key.text == name).map(|(_, value)| value);
                let payload =
                    field("payload").map_or_else(|| KnownFields::named(&[]), KnownFields::of_template);
                match field("type").map(|kind| &kind.value) {
                    Some(Yaml::Text(kind)) if !kind.starts_with('=') => {
                        let fields = match known.remove(kind) {
                            Some(other) => other.or(payload),
                            None => payload,
                        };
                        known.insert(kind.clone(), fields);
                    }
                    _ => has_computed_type = true,
                }
            }
        });
    }

    // An event whose type is computed can add fields to the payload of any type.
    if has_computed_type { BTreeMap::new() } else { known }
}

/// What is known of the event that a projection or a saga reads.
pub(super) fn event_of(aggregate: &str, event_type: &str, reader: &Reader<'_>) -> KnownFields {
    event().with("payload", reader.payload(aggregate, event_type))
}
