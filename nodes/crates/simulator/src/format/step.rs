//! A step of a test: one action, and what is expected after it.
//!
//! ```yaml
//! - command: booking.book                  # to an aggregate; `event` appends an event as if the aggregate had decided it
//!   id: b-1
//!   payload: { room: r-1 }
//!   then: …
//! - signal: reservation.waive              # to a saga instance
//!   id: b-1
//! - webhook: stripe                        # a delivery with a valid signature
//!   body: { id: evt_1 }
//! - schedule: nightly                      # fires one occurrence now
//! - respond: { charge: { succeeded: {} } }  # as `effects` of a test, from now on; calls in flight are answered first
//! - migrate: reservation                   # an open instance of an earlier definition, with this state
//!   id: b-1
//!   state: { room: r-1 }
//! - wait: 15m
//! - until: 2026-06-02T02:30:00Z
//! ```

use super::expected::Expected;
use super::responses::{self, Responses};
use super::{caller, first_byte, names};
use cloudlysis_core::Wall;
use cloudlysis_core::access::Rights;
use cloudlysis_core::manifest::App;
use cloudlysis_core::program::contract::after_ms;
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::{Node, Span, Yaml};
use cloudlysis_core::wire::envelope::PAYLOAD_BYTES_MAX;
use cloudlysis_core::wire::id::{EntityId, Name};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

/// The fields that a step may have.
const FIELDS: [&str; 18] = [
    "command", "event", "signal", "webhook", "body", "headers", "schedule", "respond", "answer", "wait",
    "until", "id", "payload", "caller", "then", "migrate", "state", "as",
];

/// The year 2500. The broker counts nanoseconds in 64 bits, which end in 2554.
const LATEST: Wall = Wall::from_ms(16_725_225_600_000);

/// The other fields of a test.
const TEST_FIELDS: [&str; 6] = ["test", "tenant", "at", "given", "effects", "steps"];

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Step {
    /// The position of the action.
    pub(crate) span: Span,
    pub(crate) action: Action,
    /// Those of the caller in `as`.
    pub(crate) rights: Option<Rights>,
    pub(crate) expected: Expected,
}

/// What a step does.
#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Action {
    Command {
        aggregate: Name,
        name: Name,
        id: EntityId,
        payload: Value,
        caller: Option<String>,
    },
    Event {
        aggregate: Name,
        name: Name,
        id: EntityId,
        payload: Value,
    },
    Signal {
        saga: Name,
        name: Name,
        id: EntityId,
        payload: Value,
    },
    Webhook {
        webhook: Name,
        body: Value,
        headers: Value,
    },
    Schedule {
        schedule: Name,
    },
    Migrate {
        saga: Name,
        id: EntityId,
        state: Value,
    },
    Response {
        responses: BTreeMap<Name, Responses>,
    },
    /// Lets this much time pass, in milliseconds.
    Wait {
        ms: u64,
        text: String,
    },
    Until {
        at: Wall,
    },
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command { aggregate, name, id, .. } => write!(f, "command {aggregate}.{name} {id}"),
            Self::Event { aggregate, name, id, .. } => write!(f, "event {aggregate}.{name} {id}"),
            Self::Signal { saga, name, id, .. } => write!(f, "signal {saga}.{name} {id}"),
            Self::Webhook { webhook, .. } => write!(f, "webhook {webhook}"),
            Self::Schedule { schedule } => write!(f, "schedule {schedule}"),
            Self::Migrate { saga, id, .. } => write!(f, "migrate {saga} {id}"),
            Self::Response { responses } => {
                let effects: Vec<&str> = responses.keys().map(Name::as_str).collect();
                write!(f, "respond {}", effects.join(", "))
            }
            Self::Wait { text, .. } => write!(f, "wait {text}"),
            Self::Until { at } => write!(f, "until {}", at.rfc3339()),
        }
    }
}

/// The fields of a step, before they are read.
#[derive(Default)]
pub(crate) struct Parts<'n> {
    actions: [(&'static str, Option<&'n Node>); 9],
    id: Option<&'n Node>,
    payload: Option<&'n Node>,
    caller: Option<&'n Node>,
    acts_as: Option<&'n Node>,
    body: Option<&'n Node>,
    headers: Option<&'n Node>,
    state: Option<&'n Node>,
    then: Option<&'n Node>,
}

impl<'n> Parts<'n> {
    pub(crate) fn of(fields: &mut Fields<'n>) -> Self {
        let actions =
            ["command", "event", "signal", "webhook", "schedule", "respond", "wait", "until", "migrate"].map(
                |name| match name {
                    "respond" => (name, fields.optional_with_alias(name, "answer")),
                    _ => (name, fields.optional(name)),
                },
            );
        Self {
            actions,
            id: fields.optional("id"),
            payload: fields.optional("payload"),
            caller: fields.optional("caller"),
            acts_as: fields.optional("as"),
            body: fields.optional("body"),
            headers: fields.optional("headers"),
            state: fields.optional("state"),
            then: fields.optional("then"),
        }
    }

    /// The position of the first field of a step in this object, if it has one.
    pub(crate) fn first_key(&self, node: &Node) -> Option<Span> {
        let Yaml::Map(entries) = &node.value else { return None };
        entries.iter().find(|(key, _)| FIELDS.contains(&key.text.as_str())).map(|(key, _)| key.span)
    }

    /// Reads the step in the object `node`.
    pub(crate) fn read(self, node: &Node, app: &App, reader: &mut Reader<'_>) -> Option<Step> {
        let named = |(name, node): &(&'static str, Option<&'n Node>)| node.map(|node| (*name, node));
        let actions: Vec<_> = self.actions.iter().filter_map(named).collect();
        let expected = self.then.map_or_else(Expected::default, |then| Expected::read(then, app, reader));

        let (word, value) = match actions.as_slice() {
            [one] => *one,
            // An unknown field is reported already. It may be the misspelt action.
            [] if has_unknown_field(node, &[&FIELDS[..], &TEST_FIELDS].concat()) => return None,
            [] => {
                let help =
                    "add `command`, `event`, `signal`, `webhook`, `schedule`, `migrate`, `respond`, `wait` or `until`"
                        .to_owned();
                reader.error(first_byte(node), "this step does nothing".into(), Some(help));
                return None;
            }
            [(first, _), (second, at), ..] => {
                let message = format!("this step has both `{first}` and `{second}`");
                reader.error(at.span, message, Some("write two steps".into()));
                return None;
            }
        };

        let rights = self.rights(word, app, reader);
        let action = self.action(word, value, node, app, reader)?;
        Some(Step { span: value.span, action, rights, expected })
    }

    fn rights(&self, word: &str, app: &App, reader: &mut Reader<'_>) -> Option<Rights> {
        let Some(node) = self.acts_as else {
            let denied = self.then?.field("denied")?;
            reader.error(
                denied.span,
                "no access rule applies to this step".into(),
                Some("add `as: { roles: [NAME] }`".into()),
            );
            return None;
        };

        if !matches!(word, "command" | "signal") {
            reader.error(
                node.span,
                format!("`{word}` has no `as`"),
                Some("commands, signals and queries have it".into()),
            );
        } else if let Some(caller) = self.caller {
            reader.error(
                caller.span,
                "this step has both `as` and `caller`".into(),
                Some("write the caller as `user` in `as`".into()),
            );
        }
        caller::read(node, app, reader)
    }

    /// Reads the action `word: value` of the step in the object `node`.
    fn action(
        &self,
        word: &str,
        value: &Node,
        node: &Node,
        app: &App,
        reader: &mut Reader<'_>,
    ) -> Option<Action> {
        let extras = [
            ("body", self.body, "webhook"),
            ("headers", self.headers, "webhook"),
            ("caller", self.caller, "command"),
            ("state", self.state, "migrate"),
        ];
        for (name, extra, owner) in extras {
            if let Some(extra) = extra.filter(|_| word != owner) {
                reader.error(
                    extra.span,
                    format!("`{word}` has no `{name}`"),
                    Some(format!("only `{owner}` has it")),
                );
            }
        }
        if matches!(word, "command" | "event" | "signal") {
            return self.message(word, value, node, app, reader);
        }

        for (name, extra) in [("id", self.id.filter(|_| word != "migrate")), ("payload", self.payload)] {
            if let Some(extra) = extra {
                reader.error(extra.span, format!("`{word}` has no `{name}`"), None);
            }
        }

        Some(match word {
            "schedule" => {
                let text = reader.text(value)?;
                let (schedule, _) = names::find("schedule", &text, &app.schedules, value.span, reader)?;
                Action::Schedule { schedule }
            }
            "webhook" => {
                let text = reader.text(value)?;
                let (webhook, _) = names::find("webhook", &text, &app.webhooks, value.span, reader)?;
                let headers = self.headers.map(|node| reader.entries(node)).unwrap_or_default();
                let headers =
                    headers.iter().map(|(key, value)| (key.text.as_str(), value.to_json())).collect();
                Action::Webhook { webhook, body: self.body.map_or(Value::Null, Node::to_json), headers }
            }
            "migrate" => self.migration(value, node, app, reader)?,
            "respond" => Action::Response { responses: responses::read(value, app, reader) },
            "wait" => Action::Wait { ms: duration(word, value, reader)?, text: reader.text(value)? },
            _ => Action::Until { at: time(value, reader)? },
        })
    }

    fn migration(&self, value: &Node, node: &Node, app: &App, reader: &mut Reader<'_>) -> Option<Action> {
        let text = reader.text(value)?;
        let (saga, _) = names::find("saga", &text, &app.sagas, value.span, reader)?;
        let Some((id, state)) = self.id.zip(self.state) else {
            let help =
                "write the id of an open instance, and the state that its earlier definition has given it";
            reader.error(first_byte(node), "`migrate` needs `id` and `state`".into(), Some(help.into()));
            return None;
        };
        Some(Action::Migrate { saga, id: names::id(id, reader)?, state: payload(state, reader)? })
    }

    /// Reads a command, an event or a signal.
    fn message(
        &self,
        word: &str,
        value: &Node,
        node: &Node,
        app: &App,
        reader: &mut Reader<'_>,
    ) -> Option<Action> {
        let names = match word {
            "command" => names::command(value, app, reader),
            "event" => names::event(value, app, reader),
            _ => names::signal(value, app, reader),
        };
        if self.id.is_none() {
            let help = match word {
                "signal" => "the correlation id of the saga instance",
                _ => "the id of the aggregate",
            };
            reader.error(first_byte(node), "`id` is missing from this step".into(), Some(help.into()));
        }
        let id = names::id(self.id?, reader);
        let payload = self.payload.map_or(Some(Value::Null), |node| payload(node, reader));
        let caller = self.caller.and_then(|node| reader.text(node));

        // All parts are read before the first `?`, so that all their errors are reported.
        let (owner, name) = names?;
        let id = id?;
        let payload = payload?;
        Some(match word {
            "command" => Action::Command { aggregate: owner, name, id, payload, caller },
            "event" => Action::Event { aggregate: owner, name, id, payload },
            _ => Action::Signal { saga: owner, name, id, payload },
        })
    }
}

impl Step {
    pub(crate) fn read(node: &Node, app: &App, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "step", reader);
        let parts = Parts::of(&mut fields);
        fields.finish(reader);

        // `Fields::of` has reported this already.
        if !matches!(node.value, Yaml::Map(_)) {
            return None;
        }
        parts.read(node, app, reader)
    }

    /// Reads an event or a command that happened before the test.
    pub(crate) fn read_given(node: &Node, app: &App, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "event or command", reader);
        let event = fields.optional("event");
        let command = fields.optional("command");
        let id = fields.optional("id");
        let payload = fields.optional("payload");
        let caller = fields.optional("caller");
        let acts_as = fields.optional("as");
        fields.finish(reader);

        if event.is_none() && command.is_none() {
            if !has_unknown_field(node, &["id", "payload", "caller", "as"]) {
                let help = "add `event` or `command`".to_owned();
                reader.error(first_byte(node), "this is neither an event nor a command".into(), Some(help));
            }
            return None;
        }

        let mut parts = Parts { id, payload, caller, acts_as, ..Parts::default() };
        // The other actions stay empty. `read` reports it if both of these are written.
        parts.actions[0] = ("command", command);
        parts.actions[1] = ("event", event);
        parts.read(node, app, reader)
    }
}

/// Whether the node has an error that was reported already: it is no object, or has another field.
fn has_unknown_field(node: &Node, known: &[&str]) -> bool {
    let Yaml::Map(entries) = &node.value else { return true };
    entries.iter().any(|(key, _)| !known.contains(&key.text.as_str()))
}

pub(crate) fn payload(node: &Node, reader: &mut Reader<'_>) -> Option<Value> {
    let payload = node.to_json();
    let bytes = payload.to_string().len();
    if bytes > PAYLOAD_BYTES_MAX {
        let message = format!("the payload has {bytes} bytes; at most {PAYLOAD_BYTES_MAX} are allowed");
        reader.error(first_byte(node), message, None);
        return None;
    }
    Some(payload)
}

/// Reads a time in the form of RFC 3339.
pub(crate) fn time(node: &Node, reader: &mut Reader<'_>) -> Option<Wall> {
    let text = reader.text(node)?;
    let at = Wall::of_rfc3339(&text);
    if at.is_some_and(|at| at >= LATEST) {
        reader.error(node.span, format!("`{text}` is not before the year 2500"), None);
    }
    if at.is_none() {
        let help = "for example `2026-11-21T05:00:00Z`, or with an offset `2026-11-21T06:00:00+01:00`";
        reader.error(node.span, format!("`{text}` is not an RFC 3339 time after 1970"), Some(help.into()));
    }
    at
}

/// Reads the duration in a field, in milliseconds.
pub(crate) fn duration(field: &str, node: &Node, reader: &mut Reader<'_>) -> Option<u64> {
    let help = || Some("for example `500ms`, `90s`, `15m` or `2h 30m`".to_owned());
    if let Yaml::Int(_) | Yaml::Float(_) = node.value {
        reader.error(node.span, format!("`{field}: {}` has no unit", node.to_json()), help());
        return None;
    }
    after_ms(&reader.text(node)?).map_err(|error| reader.error(node.span, error, help())).ok()
}
