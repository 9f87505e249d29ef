//! Timers and signals of a saga: what it can wait for, besides events and the outcomes of its work items.
//!
//! ```yaml
//! on_event:
//!   order.order_placed:
//!     timers:                              # a timer fires once, even if nodes restart; its name is a literal
//!       - { name: payment, after: 15m }    # or `at: = event.payload.pay_until`, RFC 3339
//!       - { name: auction, after: 1h, grace: 0s }   # an outage of the broker does not postpone it
//!   charge.succeeded: { cancel: [payment] }
//!   payment.fired: { compensate: true }    # the timer fired
//!   signal.hurry: { set: { fast: true } }  # `cloudlysis saga signal`; `event.payload` is the data of the signal
//! ```
//!
//! An instance has at most one pending timer with the same name: setting it again changes the time. When an instance
//! finishes or starts to compensate, its pending timers are cancelled.

use crate::program::contract::{after_ms, grace_ms};
use crate::program::reader::{Fields, Reader};
use crate::source::yaml::{Node, Span, Yaml};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeMap;

/// The end of a timer's trigger, as in `payment.fired`.
pub(super) const FIRED: &str = "fired";
/// The beginning of a signal's trigger, as in `signal.hurry`.
pub(super) const SIGNAL: &str = "signal";

/// Collects the timers that the cases of a program set. Only these may be cancelled.
pub(super) fn collect(program: &Node, out: &mut BTreeMap<Name, Span>, reader: &mut Reader<'_>) {
    for section in sections(program, "timers") {
        for item in reader.items(section) {
            let mut fields = Fields::of(item, "timer", reader);
            fields.allow("if");
            let name = fields.required("name", reader).and_then(|node| reader.name(node));
            let after = fields.optional("after");
            let at = fields.optional("at");
            let grace = fields.optional("grace");
            fields.finish(reader);

            if after.is_some() == at.is_some() {
                reader.error(item.span, "a timer must have either `after` or `at`".into(), None);
            }
            if let Some(node) = after {
                check_duration(&AFTER, node, reader);
            }
            if let Some(node) = grace {
                check_duration(&GRACE, node, reader);
            }
            if let Some(node) = at {
                check_at(node, reader);
            }
            if let Some(name) = name {
                out.insert(name, item.span);
            }
        }
    }
}

/// A field of a timer that has an expression or a duration.
struct DurationField {
    name: &'static str,
    parse: fn(&str) -> Result<u64, String>,
    examples: &'static str,
}

const AFTER: DurationField =
    DurationField { name: "after", parse: after_ms, examples: "`500ms`, `90s`, `15m` or `2h 30m`" };
const GRACE: DurationField = DurationField {
    name: "grace",
    parse: |text| grace_ms(text).map_err(|why| why.to_string()),
    examples: "`0s` or `30s`",
};

fn check_duration(field: &DurationField, node: &Node, reader: &mut Reader<'_>) {
    let DurationField { name, parse, examples } = field;
    let help = || Some(format!("for example {examples}"));
    match &node.value {
        Yaml::Text(text) if text.starts_with('=') => {}
        Yaml::Text(text) => {
            if let Err(error) = parse(text) {
                reader.error(node.span, error, help());
            }
        }
        Yaml::Int(_) | Yaml::Float(_) => {
            let number = node.to_json();
            let help = format!("write `{number}s` for seconds; the units are `ms`, `s`, `m`, `h` and `d`");
            reader.error_if_new(node.span, format!("`{name}: {number}` has no unit"), Some(help));
        }
        Yaml::Null | Yaml::Bool(_) | Yaml::List(_) | Yaml::Map(_) => {
            let message = format!("`{name}` must be a duration, but this is {}", node.kind());
            reader.error_if_new(node.span, message, help());
        }
    }
}

/// Checks the time at which a timer fires: an expression or a time.
fn check_at(node: &Node, reader: &mut Reader<'_>) {
    let is_time = match &node.value {
        Yaml::Text(text) => text.starts_with('=') || Wall::not_before(text).is_some(),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::List(_) | Yaml::Map(_) => false,
    };
    if !is_time {
        let help = "for example `= event.payload.pay_until`, or `2026-11-21T05:00:00Z`".to_owned();
        reader.error_if_new(node.span, "`at` is not an RFC 3339 time".into(), Some(help));
    }
}

/// Checks that a program cancels only timers of its saga.
pub(super) fn check_cancelled(program: &Node, timers: &BTreeMap<Name, Span>, reader: &mut Reader<'_>) {
    for section in sections(program, "cancel") {
        for item in reader.items(section) {
            let Some(name) = reader.name(item) else { continue };
            if !timers.contains_key(&name) {
                report_unknown(&name, item.span, timers, reader);
            }
        }
    }
}

pub(super) fn report_unknown(
    name: &Name,
    span: Span,
    timers: &BTreeMap<Name, Span>,
    reader: &mut Reader<'_>,
) {
    let help = crate::source::suggest::closest(name.as_str(), timers.keys().map(Name::as_str))
        .map(|close| format!("did you mean `{close}`?"));
    reader.error(span, format!("no timer is named `{name}`"), help);
}

/// The sections with this name, in all cases of a program.
pub(super) fn sections<'n>(program: &'n Node, name: &str) -> Vec<&'n Node> {
    match &program.value {
        Yaml::List(cases) => cases.iter().flat_map(|case| sections(case, name)).collect(),
        Yaml::Map(entries) => entries
            .iter()
            .flat_map(|(key, value)| match key.text.as_str() {
                "cases" => sections(value, name),
                text if text == name => vec![value],
                _ => Vec::new(),
            })
            .collect(),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => Vec::new(),
    }
}
