//! `access/*.yaml`: a role, and what it may do.
//!
//! ```yaml
//! role: clerk
//! commands: { order.place: {}, order.cancel: { when: payload.reason != "" }, stock.*: {} }
//! signals: { checkout.hurry: {} }
//! views: { order_summary: { rows: row.clerk == caller.id, hide: [margin] } }
//! admin: [read, saga.show]
//! ```
//!
//! Roles are read last, because every name in them is checked against the other manifests.

use super::Lines;
use super::rows::RowRule;
use super::verb::AdminVerb;
use crate::manifest::reader::{Fields, Reader};
use crate::manifest::yaml::{Node, first_of};
use crate::manifest::{App, Diagnostic, ScheduleTarget, SourceFile, Trigger, WorkKind, definitions};
use crate::program::dag::Expression;
use crate::program::fields::KnownFields;
use crate::wire::id::Name;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The built-in role of runners. It may send all commands, because saga instances can outlive their manifests.
pub const NODE_ROLE: &str = "node";

pub type Roles = BTreeMap<Name, Arc<Role>>;

/// By aggregate type and command, or by saga and signal.
type Rules = BTreeMap<String, BTreeMap<String, Rule>>;
/// The commands of each aggregate type, or the signals of each saga.
type Messages<'a> = BTreeMap<&'a str, Vec<&'a str>>;

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Rule {
    /// The file and the line.
    pub(super) origin: Arc<str>,
    pub(super) when: Option<Expression>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Role {
    pub(super) commands: Rules,
    pub(super) signals: Rules,
    /// With the origin of each rule.
    pub(super) views: BTreeMap<String, (Arc<str>, Arc<RowRule>)>,
    /// With the origin of each verb.
    pub(super) admin: BTreeMap<AdminVerb, Arc<str>>,
}

fn commands(app: &App) -> Messages<'_> {
    app.aggregates
        .iter()
        .map(|(name, def)| (name.as_str(), def.commands.keys().map(Name::as_str).collect()))
        .collect()
}

fn signals(app: &App) -> Messages<'_> {
    fn signal(trigger: &Trigger) -> Option<&str> {
        if let Trigger::Signal { signal } = trigger { Some(signal.as_str()) } else { None }
    }
    app.sagas
        .iter()
        .map(|(name, def)| (name.as_str(), def.on_event.keys().filter_map(signal).collect()))
        .collect()
}

pub(crate) fn read_all(app: &App, files: &[(&SourceFile, Node)], errors: &mut Vec<Diagnostic>) -> Roles {
    let (mut roles, commands, signals) = (Roles::new(), commands(app), signals(app));
    for (file, node) in files {
        let (reader, lines) = (&mut Reader::new(&file.path, errors), Lines::of(file));
        definitions::use_stored(node, reader);
        reader.set_fields("caller", KnownFields::named(&["id", "name", "kind"]));
        let mut fields = Fields::of(node, "role", reader);
        let name = fields.required("role", reader).and_then(|name| reader.name(name));
        let mut role = Role::default();
        if let Some(rules) = fields.optional("commands") {
            role.commands = read_rules(rules, ("aggregate", "command"), &commands, &lines, reader);
        }
        if let Some(rules) = fields.optional("signals") {
            role.signals = read_rules(rules, ("saga", "signal"), &signals, &lines, reader);
        }
        for (key, rule) in fields.optional("views").map(|views| reader.entries(views)).unwrap_or_default() {
            let Some(view) = Name::parse(&key.text).ok().and_then(|view| app.projections.get(&view)) else {
                reader.unknown(key.span, "view", &key.text, app.projections.keys().map(Name::as_str));
                continue;
            };
            if let Some(rule) = RowRule::read(rule, node.field("define"), &view.nested_row, reader) {
                role.views.insert(key.text.clone(), (lines.origin(key.span), Arc::new(rule)));
            }
        }
        for item in fields.optional("admin").map(|verbs| reader.items(verbs)).unwrap_or_default() {
            let Some(word) = reader.one_of(item, "operator verb", AdminVerb::words()) else { continue };
            let verbs = AdminVerb::ALL.iter().filter(|verb| verb.name() == word || verb.group() == word);
            role.admin.extend(verbs.map(|verb| (*verb, lines.origin(item.span))));
        }
        definitions::accept(&mut fields);
        fields.finish(reader);
        let Some(name) = name else { continue };
        if name.as_str() == NODE_ROLE {
            let message = format!("`{NODE_ROLE}` is the built-in role of runners");
            reader.error(first_of(node), message, Some("choose another name".to_owned()));
        } else if roles.insert(name.clone(), Arc::new(role)).is_some() {
            reader.error(first_of(node), format!("role `{name}` is defined twice"), None);
        }
    }
    roles
}

fn read_rules(
    node: &Node,
    (receiver_kind, kind): (&str, &str),
    known: &Messages<'_>,
    lines: &Lines<'_>,
    reader: &mut Reader<'_>,
) -> Rules {
    let mut all = Rules::new();
    for (key, node) in reader.entries(node) {
        let mut fields = Fields::of(node, "rule", reader);
        let when = fields.optional("when");
        fields.finish(reader);
        let inputs = ["caller", "claims", "tenant", "id", "payload"];
        let when = match when.map(|when| Expression::compile(when, &inputs, reader)) {
            Some(None) => continue,
            when => when.flatten(),
        };
        let rule = Rule { origin: lines.origin(key.span), when };
        let Some((receiver, name)) = key.text.split_once('.') else {
            reader.error(
                key.span,
                format!("`{}` does not have the form `{receiver_kind}.{kind}`", key.text),
                None,
            );
            continue;
        };
        let Some(names) = known.get(receiver) else {
            reader.unknown(key.span, receiver_kind, receiver, known.keys().copied());
            continue;
        };
        let rules = all.entry(receiver.to_owned()).or_default();
        if name == "*" {
            for name in names {
                rules.entry((*name).to_owned()).or_insert_with(|| rule.clone());
            }
        } else if names.contains(&name) {
            rules.insert(name.to_owned(), rule);
        } else {
            reader.unknown(key.span, kind, name, names.iter().copied());
        }
    }
    all
}

impl App {
    /// The commands, signals and views that no role allows. Commands that sagas or schedules send are left out. It is empty
    /// for an application without roles.
    #[must_use]
    pub fn without_role(&self) -> Vec<String> {
        if self.roles.is_empty() {
            return Vec::new();
        }
        let mut reached = BTreeSet::new();
        for (work, _) in self.sagas.values().flat_map(|saga| saga.works.values()) {
            if let WorkKind::Command { aggregate, command } = work {
                reached.insert(format!("command {aggregate}.{command}"));
            }
        }
        for schedule in self.schedules.values() {
            if let ScheduleTarget::Command { aggregate, command, .. } = &schedule.target {
                reached.insert(format!("command {aggregate}.{command}"));
            }
        }
        for role in self.roles.values() {
            reached.extend(role.views.keys().map(|view| format!("view {view}")));
            for (kind, rules) in [("command", &role.commands), ("signal", &role.signals)] {
                for (receiver, rules) in rules {
                    reached.extend(rules.keys().map(|name| format!("{kind} {receiver}.{name}")));
                }
            }
        }
        self.actions().into_iter().filter(|action| !reached.contains(action)).collect()
    }

    /// Everything that clients can request: `command order.place`, `signal checkout.hurry`, `view orders`.
    #[must_use]
    pub fn actions(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (kind, messages) in [("command", commands(self)), ("signal", signals(self))] {
            for (receiver, names) in messages {
                all.extend(names.iter().map(|name| format!("{kind} {receiver}.{name}")));
            }
        }
        all.extend(self.projections.keys().map(|view| format!("view {view}")));
        all
    }
}
