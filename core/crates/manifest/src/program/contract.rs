//! The contracts of programs: which inputs each kind of program gets, and what its output means.
//!
//! The output of a program consists of JSON sections. This module converts them into typed decisions. If an output does
//! not fit the contract, the result is a [`ProgramError::Output`] with the reason. Sizes are checked here too, so that a
//! program can never produce something that does not fit into a message.

mod undecodable;
mod work;

pub(crate) use work::row_command;
pub use work::{CommandTarget, ReadSource, ReadTarget, RowsTarget, SagaTarget, Target, WorkItem};

use super::dag::{Contract, Section};
use super::payload::FieldError;
use super::{Gas, Inputs, Message, Program, ProgramError};
use cloudlysis_machine::json::{OUTPUT_DEPTH_MAX, is_deeper_than};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::envelope::{AGGREGATE_ERASED, Event, PAYLOAD_BYTES_MAX, is_erasure};
use cloudlysis_machine::wire::id::Name;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use undecodable::undecodable;
use work::work_items;

/// The maximum number of events of one command.
pub const EVENTS_MAX: usize = 16;
/// The maximum number of work items in one reaction.
pub const WORK_MAX: usize = 1_000;
/// The largest `item` of a work item, in bytes of JSON.
pub const ITEM_BYTES_MAX: usize = 4 << 10;
/// The maximum number of timers that one reaction sets.
pub const TIMERS_MAX: usize = 16;
/// The longest time a timer may wait: ten years, in milliseconds.
pub const TIMER_MS_MAX: u64 = 10 * 366 * 24 * 3_600_000;
/// How long a timer waits after an outage of the broker, in milliseconds. A client has time for two attempts.
pub const GRACE_MS_DEFAULT: u64 = 10_000;
/// The longest `grace` of a timer, in milliseconds.
pub const GRACE_MS_MAX: u64 = 300_000;
/// The largest state or view row, in bytes of JSON.
pub const STATE_BYTES_MAX: usize = 256 << 10;
/// The largest reply of a command or result of a saga, in bytes of JSON.
pub const REPLY_BYTES_MAX: usize = 64 << 10;

/// The code of the response to a command whose program failed. Its message may contain values of the state.
pub const PROGRAM_FAILED: &str = "program_failed";

/// The maximum number of items in a section.
pub(super) fn items_max(section: &str) -> Option<usize> {
    match section {
        "events" => Some(EVENTS_MAX),
        "work" => Some(WORK_MAX),
        "timers" => Some(TIMERS_MAX),
        _ => None,
    }
}

/// `decide {state, command} → {events, reply | refusal | erase}`.
pub const DECIDE: Contract = Contract {
    inputs: &["state", "command"],
    sections: &[
        Section::Template("events"),
        Section::Template("reply"),
        Section::Template("refusal"),
        Section::Expression("erase"),
    ],
};

/// `evolve {state, event} → {state}`; `set` replaces single fields.
pub const EVOLVE: Contract = Contract {
    inputs: &["state", "event"],
    sections: &[Section::Template("state"), Section::Template("set")],
};

/// `project {view, event} → {view | delete}`; `set` replaces single fields.
pub const PROJECT: Contract = Contract {
    inputs: &["view", "event"],
    sections: &[Section::Template("view"), Section::Template("set"), Section::Expression("delete")],
};

/// `on_event {state, event} → {state, work, timers, cancel, complete | compensate, result}`; `set` replaces single fields.
pub const ON_EVENT: Contract = Contract {
    inputs: &["state", "event"],
    sections: &[
        Section::Template("state"),
        Section::Template("set"),
        Section::Template("work"),
        Section::Template("timers"),
        Section::Template("cancel"),
        Section::Expression("complete"),
        Section::Expression("compensate"),
        Section::Template("result"),
    ],
};

/// `migrate {state} → {state, timers, cancel}`; `set` replaces single fields. Its result is read by [`react`].
pub const MIGRATE: Contract = Contract {
    inputs: &["state"],
    sections: &[
        Section::Template("state"),
        Section::Template("set"),
        Section::Template("timers"),
        Section::Template("cancel"),
    ],
};

/// `compensation {state, event} → {work}` for one work item.
pub const COMPENSATION: Contract =
    Contract { inputs: &["state", "event"], sections: &[Section::Template("work")] };

/// `upcast {event} → {payload}`: converts the payload of an event that was stored in an earlier form.
pub const UPCAST: Contract = Contract { inputs: &["event"], sections: &[Section::Template("payload")] };

/// The result of a command.
#[derive(Clone, PartialEq, Debug)]
pub enum Decision {
    /// The command is accepted.
    Accepted {
        /// The events to append; at least one.
        events: Vec<Event>,
        /// What the caller gets. It is never null.
        reply: Option<Value>,
    },
    /// The command is refused.
    Refused(Refusal),
}

/// The reason why an aggregate refuses a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Refusal {
    /// A stable code, for programs.
    pub code: String,
    /// A text, for people.
    pub message: String,
    /// The wrong fields, if the payload does not match its schema or a program failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<FieldError>,
}

impl Refusal {
    /// A refusal with a code and a message.
    #[must_use]
    pub fn new(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self { code: code.into(), message: message.into(), errors: Vec::new() }
    }

    /// The refusal of a payload that does not match its schema.
    #[must_use]
    pub fn invalid_payload(errors: Vec<FieldError>) -> Self {
        let fields: Vec<String> =
            errors.iter().map(|error| format!("`{}`: {}", error.field, error.message)).collect();
        Self { code: "invalid_payload".to_owned(), message: fields.join("; "), errors }
    }
}

/// The result of a projection.
#[derive(Clone, PartialEq, Debug)]
pub enum RowChange {
    /// The new content of the row.
    Row(Value),
    /// The row is deleted.
    Deleted,
    Unchanged,
}

/// The reaction of a saga to an event.
#[derive(Clone, PartialEq, Debug)]
pub struct Reaction {
    /// The new state of the instance.
    pub state: Value,
    /// The commands and effects to start.
    pub work: Vec<WorkItem>,
    /// The timers to set.
    pub timers: Vec<TimerItem>,
    /// The timers to cancel.
    pub cancel: Vec<Name>,
    /// The status of the instance after the reaction.
    pub then: Then,
    /// What its parent and its callers get, if the reaction ends the instance. It is never null.
    pub result: Option<Value>,
    /// The program returned no section.
    pub is_empty: bool,
}

/// A timer that a saga sets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimerItem {
    /// Its name in the manifest.
    pub name: Name,
    pub due: TimerDue,
    /// Its `grace`, if it has one of its own.
    pub grace_ms: Option<u64>,
}

/// When a timer is due.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TimerDue {
    /// After this number of milliseconds, counted from the reaction.
    AfterMs(u64),
    /// At this time.
    At(Wall),
}

/// The status of a saga instance after a reaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Then {
    /// The instance waits for the next event.
    Continue,
    /// The instance is finished.
    Complete,
    /// The instance runs its compensations, last step first.
    Compensate,
}

/// `detail` must have no value.
fn invalid_output(detail: impl Into<String>) -> ProgramError {
    ProgramError::output(Message::plain(detail))
}

/// Returns the value if its JSON has at most `bytes_max` bytes, and is not too deep to be read again.
pub(super) fn bounded(value: Value, what: &str, bytes_max: usize) -> Result<Value, ProgramError> {
    check_size(&value, what, bytes_max)?;
    Ok(value)
}

fn check_size(value: &Value, what: &str, bytes_max: usize) -> Result<(), ProgramError> {
    check_depth(value, what)?;

    let too_large =
        |bytes| Err(invalid_output(format!("{what} has {bytes} bytes; at most {bytes_max} are allowed")));
    cloudlysis_machine::json::size_above(value, bytes_max).map_or(Ok(()), too_large)
}

fn check_depth(value: &Value, what: &str) -> Result<(), ProgramError> {
    if is_deeper_than(value, OUTPUT_DEPTH_MAX) {
        return Err(invalid_output(format!(
            "{what} has more than {OUTPUT_DEPTH_MAX} levels of lists and objects"
        )));
    }
    Ok(())
}

/// Applies the section named `replace` (`state` or `view`: the whole value) and then `set` (single fields) to the current
/// value. Returns `None` if the output has neither.
pub(super) fn next_value(
    program: &dyn Program,
    sections: &mut Map<String, Value>,
    replace: &str,
    current: &Value,
) -> Result<Option<Value>, ProgramError> {
    let base = sections.remove(replace);
    let next = match sections.remove("set") {
        Some(set) => Some(with_fields(base.unwrap_or_else(|| current.clone()), set)?),
        None => base,
    };

    if let Some(next) = &next {
        check_size(next, replace, STATE_BYTES_MAX)?;
        program.check_value(replace, next)?;
    }
    Ok(next)
}

fn with_fields(base: Value, set: Value) -> Result<Value, ProgramError> {
    let Value::Object(set) = set else { return Err(invalid_output("`set` must be an object")) };

    let mut next = match base {
        Value::Object(fields) => fields,
        Value::Null => Map::new(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            return Err(invalid_output("`set` requires an object, but the current value is not one"));
        }
    };
    next.extend(set);
    Ok(Value::Object(next))
}

/// Runs a program, and converts the sections of its output. An error gets the place of the case that has applied.
fn run<T>(
    program: &dyn Program,
    inputs: &Inputs<'_>,
    gas: &mut Gas,
    convert: impl FnOnce(&mut Map<String, Value>) -> Result<T, ProgramError>,
) -> Result<T, ProgramError> {
    let mut gas_at_start = *gas;
    let output = super::lost_body::check(program, inputs).and_then(|()| program.run(inputs, gas));
    let result = output.and_then(|output| match output {
        Value::Object(mut sections) => convert(&mut sections),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => {
            Err(invalid_output("the program must return an object of sections"))
        }
    });

    result.map_err(|error| match error {
        ProgramError::Located { .. } | ProgramError::OutOfTime { .. } => error,
        ProgramError::Evaluation { .. }
        | ProgramError::Output { .. }
        | ProgramError::OutOfGas { .. }
        | ProgramError::Explained { .. } => error.at(program.location(inputs, &mut gas_at_start)),
    })
}

fn take_flag(sections: &mut Map<String, Value>, name: &str) -> Result<bool, ProgramError> {
    match sections.remove(name) {
        None | Some(Value::Bool(false) | Value::Null) => Ok(false),
        Some(Value::Bool(true)) => Ok(true),
        Some(other) => Err(ProgramError::output(Message::quoting(|quoting| {
            format!("`{name}` must be true or false, not {}", quoting.json(&other))
        }))),
    }
}

/// Takes the section `reply` or `result`. Null counts as none.
fn take_reply(sections: &mut Map<String, Value>, name: &str) -> Result<Option<Value>, ProgramError> {
    let value = sections.remove(name).filter(|value| !value.is_null());
    value.map(|value| bounded(value, name, REPLY_BYTES_MAX)).transpose()
}

/// Runs a `decide` program.
///
/// # Errors
/// [`ProgramError`] when the program fails or its output does not fit the contract.
pub fn decide(
    program: &dyn Program,
    state: &Value,
    command: &Value,
    gas: &mut Gas,
) -> Result<Decision, ProgramError> {
    run(program, &[("state", state), ("command", command)], gas, decision)
}

fn decision(sections: &mut Map<String, Value>) -> Result<Decision, ProgramError> {
    #[derive(Deserialize)]
    struct Emitted {
        #[serde(rename = "type")]
        kind: Name,
        #[serde(default)]
        payload: Value,
    }

    let erases = take_flag(sections, "erase")?;
    let reply = take_reply(sections, "reply")?;
    match (sections.remove("events"), sections.remove("refusal")) {
        (None, _) if reply.is_some() => Err(invalid_output("`reply` needs `events`")),
        (None, None) if erases => Ok(Decision::Accepted { events: vec![Event::erasure(None)], reply }),
        _ if erases => Err(invalid_output("`erase` cannot be used with `events` or `refusal`")),
        (Some(events), None) => {
            let emitted: Vec<Emitted> =
                serde_json::from_value(events).map_err(|error| undecodable("events", &error))?;
            if emitted.is_empty() || emitted.len() > EVENTS_MAX {
                return Err(invalid_output(format!(
                    "{} events; from 1 to {EVENTS_MAX} are allowed",
                    emitted.len()
                )));
            }

            let events = emitted.into_iter().map(|emitted| {
                if is_erasure(emitted.kind.as_str(), &emitted.payload) {
                    return Err(invalid_output(format!("the field `{AGGREGATE_ERASED}` is reserved")));
                }
                let payload = bounded(emitted.payload, "the payload of an event", PAYLOAD_BYTES_MAX)?;
                Ok(Event { kind: emitted.kind, payload })
            });
            Ok(Decision::Accepted { events: events.collect::<Result<_, ProgramError>>()?, reply })
        }
        (None, Some(refusal)) => {
            let refusal: Refusal =
                serde_json::from_value(refusal).map_err(|error| undecodable("refusal", &error))?;
            Ok(Decision::Refused(refusal))
        }
        (None, None) => Ok(Decision::Refused(Refusal::new(
            "not_applicable",
            "no case of this command applies to the current state",
        ))),
        (Some(_), Some(_)) => {
            Err(invalid_output("`events` and `refusal` cannot be used together: a command has one result"))
        }
    }
}

/// Runs an `evolve` program on a copy of the state. [`DagProgram::evolve`](super::dag::DagProgram::evolve) needs no copy.
///
/// # Errors
/// [`ProgramError`] when the program fails or its output does not fit the contract.
pub fn evolve(
    program: &dyn Program,
    state: &Value,
    event: &Value,
    gas: &mut Gas,
) -> Result<Value, ProgramError> {
    let inputs = [("state", state), ("event", event)];
    let next = run(program, &inputs, gas, |sections| next_value(program, sections, "state", state))?;
    Ok(next.unwrap_or_else(|| state.clone()))
}

/// Runs an `upcast` program. `event` is the input of programs that read events; its payload is replaced if a case applies.
///
/// # Errors
/// [`ProgramError`] when the program fails.
pub fn upcast(program: &dyn Program, mut event: Value, gas: &mut Gas) -> Result<Value, ProgramError> {
    let checked = |payload| bounded(payload, "the payload of an event", PAYLOAD_BYTES_MAX);
    let payload = run(program, &[("event", &event)], gas, |sections| {
        sections.remove("payload").map(checked).transpose()
    })?;
    if let Some(payload) = payload {
        event["payload"] = payload;
    }
    Ok(event)
}

/// Runs a `project` program. It has the input `item` only if its source has `for_each`.
///
/// # Errors
/// [`ProgramError`] when the program fails or its output does not fit the contract.
pub fn project(
    program: &dyn Program,
    view: &Value,
    (event, item): (&Value, Option<&Value>),
    gas: &mut Gas,
) -> Result<RowChange, ProgramError> {
    let inputs = [("view", view), ("event", event), ("item", item.unwrap_or(&Value::Null))];
    let input_count = if item.is_some() { 3 } else { 2 };

    run(program, &inputs[..input_count], gas, |sections| {
        let deleted = take_flag(sections, "delete")?;
        match (deleted, next_value(program, sections, "view", view)?) {
            (true, None) => Ok(RowChange::Deleted),
            (true, Some(_)) => Err(invalid_output("a row and `delete` cannot be used together")),
            (false, Some(row)) => Ok(RowChange::Row(row)),
            (false, None) => Ok(RowChange::Unchanged),
        }
    })
}

/// Parses a duration as it is written in manifests, such as `500ms`, `90s`, `2h 30m` or `30d`. Returns milliseconds.
///
/// # Errors
/// The reason why the text is not a valid duration.
pub fn after_ms(text: &str) -> Result<u64, String> {
    duration_ms(text).map_err(|why| why.to_string())
}

pub(crate) fn duration_ms(text: &str) -> Result<u64, Message> {
    let invalid = || about(text, "is not a duration: use `d`, `h`, `m`, `s` and `ms`");
    let duration = crate::cel::parse_duration(text).ok_or_else(invalid)?;
    u64::try_from(duration.as_millis())
        .ok()
        .filter(|ms| *ms <= TIMER_MS_MAX)
        .ok_or_else(|| about(text, "is negative, or longer than ten years"))
}

/// A sentence that begins with a string.
fn about(text: &str, rest: &str) -> Message {
    Message::quoting(|quoting| format!("{} {rest}", quoting.string(text)))
}

/// Parses the `grace` of a timer. Returns milliseconds.
pub(crate) fn grace_ms(text: &str) -> Result<u64, Message> {
    let minutes_max = GRACE_MS_MAX / 60_000;
    let invalid = || {
        Message::quoting(|quoting| {
            format!("`grace`: {} is not a duration from `0s` to `{minutes_max}m`", quoting.string(text))
        })
    };
    after_ms(text).ok().filter(|ms| *ms <= GRACE_MS_MAX).ok_or_else(invalid)
}

fn timer_items(sections: &mut Map<String, Value>) -> Result<Vec<TimerItem>, ProgramError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct RawTimer {
        name: Name,
        #[serde(default)]
        after: Option<String>,
        #[serde(default)]
        at: Option<String>,
        #[serde(default)]
        grace: Option<String>,
    }

    let Some(timers) = sections.remove("timers") else { return Ok(Vec::new()) };
    let timers: Vec<RawTimer> =
        serde_json::from_value(timers).map_err(|error| undecodable("timers", &error))?;
    if timers.len() > TIMERS_MAX {
        return Err(invalid_output(format!("{} timers; at most {TIMERS_MAX} are allowed", timers.len())));
    }

    let due = |timer: &RawTimer| match (&timer.after, &timer.at) {
        (Some(after), None) => duration_ms(after).map(TimerDue::AfterMs).map_err(ProgramError::output),
        (None, Some(at)) => Wall::not_before(at).map(TimerDue::At).ok_or_else(|| {
            ProgramError::output(Message::quoting(|quoting| {
                format!(
                    "`timers`: {} is not an RFC 3339 time, such as 2026-11-21T05:00:00Z",
                    quoting.string(at)
                )
            }))
        }),
        (None, None) | (Some(_), Some(_)) => Err(invalid_output("`timers`: use either `after` or `at`")),
    };
    let item = |timer: RawTimer| {
        let grace_ms = timer.grace.as_deref().map(grace_ms).transpose().map_err(ProgramError::output)?;
        Ok(TimerItem { due: due(&timer)?, name: timer.name, grace_ms })
    };
    timers.into_iter().map(item).collect()
}

fn cancelled(sections: &mut Map<String, Value>) -> Result<Vec<Name>, ProgramError> {
    let Some(names) = sections.remove("cancel") else { return Ok(Vec::new()) };
    serde_json::from_value(names).map_err(|error| undecodable("cancel", &error))
}

/// Runs an `on_event` program.
///
/// # Errors
/// [`ProgramError`] when the program fails or its output does not fit the contract.
pub fn react(
    program: &dyn Program,
    state: &Value,
    event: &Value,
    gas: &mut Gas,
) -> Result<Reaction, ProgramError> {
    run(program, &[("state", state), ("event", event)], gas, |sections| reaction(program, state, sections))
}

fn reaction(
    program: &dyn Program,
    state: &Value,
    sections: &mut Map<String, Value>,
) -> Result<Reaction, ProgramError> {
    let is_empty = sections.is_empty();
    let then = match (take_flag(sections, "complete")?, take_flag(sections, "compensate")?) {
        (false, false) => Then::Continue,
        (true, false) => Then::Complete,
        (false, true) => Then::Compensate,
        (true, true) => return Err(invalid_output("`complete` and `compensate` cannot be used together")),
    };

    let next = next_value(program, sections, "state", state)?.unwrap_or_else(|| state.clone());
    let work = work_items(sections)?;
    let timers = timer_items(sections)?;
    let cancel = cancelled(sections)?;

    // `complete` can be a condition, so a result without an end is no error.
    let result = take_reply(sections, "result")?.filter(|_| then != Then::Continue);
    Ok(Reaction { state: next, work, timers, cancel, then, result, is_empty })
}

/// Runs the `compensation` program of one work item.
///
/// # Errors
/// [`ProgramError`] when the program fails or its output does not fit the contract.
pub fn compensate(
    program: &dyn Program,
    state: &Value,
    event: &Value,
    gas: &mut Gas,
) -> Result<Vec<WorkItem>, ProgramError> {
    run(program, &[("state", state), ("event", event)], gas, work_items)
}

#[cfg(test)]
mod tests;

/// A command that an aggregate accepted, or a read that has found something.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommandAccepted {
    /// The sequence of its events in their stream.
    pub seq: u64,
    /// The aggregate's version after them.
    pub version: u64,
    /// The reply of the command, or the value that was read.
    pub reply: Option<Value>,
}

/// A command that was definitely not carried out.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommandRefused {
    /// A refusal by the aggregate, or by the platform in its place. It is final.
    Refusal(Refusal),
    /// The application has an error, so nothing was decided. The command can be sent again after a correction.
    Failed(Refusal),
    /// The command can be sent again later.
    Busy,
    /// Its aggregate or its view cannot be used now, for this reason. Others can. It was not carried out in this attempt.
    Unavailable(String),
}
