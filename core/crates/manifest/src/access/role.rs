//! `access/*.yaml`: a role, and what it may do.
//!
//! ```yaml
//! role: clerk
//! commands: { order.place: {}, order.cancel: { when: payload.reason != "" }, stock.*: {} }
//! signals: { checkout.hurry: {} }
//! views: { order_summary: { rows: row.clerk == caller.id, hide: [margin] } }
//! jobs: [render_pdf]
//! results: [checkout]
//! admin: [read, saga.show]
//! ```
//!
//! Roles are read last, because every name in them is checked against the other manifests.

use super::rows::RowRule;
use super::variables;
use super::verb::AdminVerb;
use crate::cel::Type;
use crate::program::Expected;
use crate::program::dag::Expression;
use crate::program::fields::KnownFields;
use crate::program::reader::{Fields, Reader};
use crate::program::shared_definitions;
use crate::source::yaml::{Node, first_of};
use crate::source::{Diagnostic, SourceFile};
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The built-in role of runners. It may send all commands and read all views, because saga instances can outlive their manifests.
pub const NODE_ROLE: &str = "node";

/// The built-in role that may plan, deploy and roll back. No deployment can remove it. If an application has a role with this
/// name, its callers only get the rules of that role.
pub const DEPLOYER_ROLE: &str = "deployer";

pub type Roles = BTreeMap<Name, Arc<Role>>;

/// By aggregate type and command, or by saga and signal.
type Rules = BTreeMap<String, BTreeMap<String, Rule>>;
/// The commands of each aggregate type, or the signals of each saga, with the types of their payloads.
pub(crate) type Messages<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Type>>;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Rule {
    /// The file and the line.
    pub(super) origin: Arc<str>,
    pub(super) when: Option<Expression>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Role {
    pub(crate) commands: Rules,
    pub(crate) signals: Rules,
    /// With the origin of each rule.
    pub(crate) views: BTreeMap<String, (Arc<str>, Arc<RowRule>)>,
    /// The effects whose jobs it may take, with the origin of each.
    pub(crate) jobs: BTreeMap<String, Arc<str>>,
    /// The sagas whose results it may read, with the origin of each.
    pub(crate) results: BTreeMap<String, Arc<str>>,
    /// With the origin of each verb.
    pub(super) admin: BTreeMap<AdminVerb, Arc<str>>,
}

impl Role {
    pub fn admin_verbs(&self) -> impl Iterator<Item = AdminVerb> {
        self.admin.keys().copied()
    }

    /// What it may do, such as "the command `order.place`", each with a text that changes with its conditions.
    #[must_use]
    pub fn rights(&self) -> BTreeMap<String, String> {
        let mut rights = BTreeMap::new();
        for (kind, rules) in [("command", &self.commands), ("signal", &self.signals)] {
            for (receiver, rules) in rules {
                let condition = |rule: &Rule| {
                    rule.when.as_ref().map(|when| when.assignment().into_formula().code).unwrap_or_default()
                };
                rights.extend(
                    rules
                        .iter()
                        .map(|(name, rule)| (format!("the {kind} `{receiver}.{name}`"), condition(rule))),
                );
            }
        }

        let views = self.views.iter();
        rights.extend(views.map(|(view, (_, rule))| {
            (format!("the view `{view}`"), format!("{rule} {}", rule.allows_lists))
        }));

        let jobs = self.jobs.keys().map(|job| format!("the job `{job}`"));
        let results = self.results.keys().map(|saga| format!("the results of `{saga}`"));
        let verbs = self.admin.keys().map(|verb| format!("the admin right `{}`", verb.name()));
        rights.extend(jobs.chain(results).chain(verbs).map(|right| (right, String::new())));
        rights
    }

    #[must_use]
    pub fn may_take(&self, job: &Name) -> bool {
        self.jobs.contains_key(job.as_str())
    }

    pub(crate) fn hides_beyond(&self, view: &Name, row: &KnownFields) -> bool {
        self.views.get(view.as_str()).is_some_and(|(_, rule)| rule.hides_beyond(row))
    }

    /// Lets its rule for a view hide the fields that `row` lacks.
    pub(crate) fn show_only(&mut self, view: &Name, row: &KnownFields) {
        if let Some((_, rule)) = self.views.get_mut(view.as_str()) {
            *rule = Arc::new(RowRule::clone(rule).showing_only(row));
        }
    }
}

/// The names in the other manifests that a role can refer to.
pub(crate) struct Targets<'a> {
    pub(crate) commands: Messages<'a>,
    pub(crate) signals: Messages<'a>,
    /// Each view, with the fields that its rows are known to have, and their type.
    pub(crate) views: BTreeMap<&'a str, (&'a KnownFields, Type)>,
    /// The effects with `worker`.
    pub(crate) jobs: Vec<&'a str>,
    /// The sagas that no event starts.
    pub(crate) without_results: Vec<&'a str>,
}

pub(crate) fn read_all(
    targets: &Targets<'_>,
    files: &[(&SourceFile, Node)],
    errors: &mut Vec<Diagnostic>,
) -> Roles {
    let mut roles = Roles::new();
    for (file, node) in files {
        let reader = &mut Reader::new(&file.path, errors).with_text(&file.text);
        shared_definitions::use_stored(node, reader);

        let mut fields = Fields::of(node, "role", reader);
        let name = fields.required("role", reader).and_then(|name| reader.name(name));

        let mut role = Role::default();
        if let Some(rules) = fields.optional("commands") {
            role.commands = read_rules(rules, "aggregate", "command", &targets.commands, reader);
        }
        if let Some(rules) = fields.optional("signals") {
            role.signals = read_rules(rules, "saga", "signal", &targets.signals, reader);
        }

        for (key, rule) in fields.optional("views").map(|views| reader.entries(views)).unwrap_or_default() {
            let Some((row_fields, row_type)) = targets.views.get(key.text.as_str()) else {
                reader.unknown(key.span, "view", &key.text, targets.views.keys().copied());
                continue;
            };
            if let Some(rule) = RowRule::read(rule, node.field("define"), row_fields, reader) {
                let rule = rule.with_type(row_type, reader);
                role.views.insert(key.text.clone(), (reader.line_of(key.span).into(), Arc::new(rule)));
            }
        }

        for item in fields.optional("jobs").map(|jobs| reader.items(jobs)).unwrap_or_default() {
            if let Some(effect) = reader.one_of(item, "job", targets.jobs.iter().copied()) {
                role.jobs.insert(effect.to_owned(), reader.line_of(item.span).into());
            }
        }

        for item in fields.optional("results").map(|sagas| reader.items(sagas)).unwrap_or_default() {
            if let Some(saga) = reader.one_of(item, "saga", targets.signals.keys().copied()) {
                role.results.insert(saga.to_owned(), reader.line_of(item.span).into());
                if targets.without_results.contains(&saga) {
                    let message =
                        format!("no command starts the saga `{saga}`, so no caller can wait for its result");
                    reader.warning(item.span, message, Some("for a child, name its parent".to_owned()));
                }
            }
        }

        for item in fields.optional("admin").map(|verbs| reader.items(verbs)).unwrap_or_default() {
            let Some(word) = reader.one_of(item, "operator verb", AdminVerb::words()) else { continue };
            let verbs = AdminVerb::ALL.iter().filter(|verb| verb.name() == word || verb.group() == word);
            role.admin.extend(verbs.map(|verb| (*verb, reader.line_of(item.span).into())));
        }

        shared_definitions::accept(&mut fields);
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

/// Reads the rules for commands or for signals. The two kinds are words for messages, such as `aggregate` and `command`.
fn read_rules(
    node: &Node,
    receiver_kind: &str,
    kind: &str,
    known: &Messages<'_>,
    reader: &mut Reader<'_>,
) -> Rules {
    let mut all = Rules::new();
    for (key, node) in reader.entries(node) {
        let mut fields = Fields::of(node, "rule", reader);
        let when = fields.optional("when");
        fields.finish(reader);

        let inputs = ["caller", "claims", "tenant", "id", "payload"];
        let when = match when {
            Some(when) => {
                let Some(mut condition) = Expression::compile(when, &inputs, Expected::Condition, reader)
                else {
                    continue;
                };
                condition.infer(&variables([("payload", payload_type(&key.text, known))]), reader);
                Some(condition)
            }
            None => None,
        };
        let rule = Rule { origin: reader.line_of(key.span).into(), when };

        let Some((receiver, name)) = key.text.split_once('.') else {
            let message = format!("`{}` does not have the form `{receiver_kind}.{kind}`", key.text);
            reader.error(key.span, message, None);
            continue;
        };
        let Some(names) = known.get(receiver) else {
            reader.unknown(key.span, receiver_kind, receiver, known.keys().copied());
            continue;
        };

        let rules = all.entry(receiver.to_owned()).or_default();
        if name == "*" {
            // A rule for one name has priority, whether it stands before or after the wildcard.
            for name in names.keys() {
                rules.entry((*name).to_owned()).or_insert_with(|| rule.clone());
            }
        } else if names.contains_key(name) {
            rules.insert(name.to_owned(), rule);
        } else {
            reader.unknown(key.span, kind, name, names.keys().copied());
        }
    }
    all
}

/// The type of the payloads for which a rule such as `order.place` or `order.*` holds.
fn payload_type(rule: &str, known: &Messages<'_>) -> Type {
    let (receiver, name) = rule.split_once('.').unwrap_or_default();
    let payloads = known.get(receiver).into_iter().flatten().filter(|(own, _)| name == "*" || **own == name);
    Type::union(payloads.map(|(_, payload)| payload.clone()))
}
