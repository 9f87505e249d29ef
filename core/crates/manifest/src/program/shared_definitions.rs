//! `definitions.yaml`: constants and functions that the expressions of all manifests can use.
//!
//! ```yaml
//! free_until_hours: 24
//! vat: = decimal('0.21')
//! with_vat(price): (decimal(price) * (1 + vat)).round(2)
//! ```
//!
//! The definitions that a manifest uses become part of it, under `define`. So a saga instance keeps the definitions with
//! which it started, and a view is rebuilt when a definition changes that it uses. A manifest can also have its own `define`.

use super::GAS_MAX_DEFAULT;
use super::reader::{Fields, Reader};
use crate::cel::{Checker, Definitions, Evaluator, Meter, Shapes, Variables};
use crate::source::diagnostic::Diagnostic;
use crate::source::yaml::{Key, Node, Span, Yaml};
use cloudlysis_machine::CollectTree;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The file in the application's folder.
const FILE: &str = "definitions.yaml";

pub(crate) fn is_file(path: &str) -> bool {
    path == FILE || path == "definitions.json"
}
const DEFINE: &str = "define";
/// The variables that programs read. A definition cannot have such a name.
const VARIABLES: [&str; 5] = ["command", "event", "occurrence", "state", "view"];

/// Entries of `define`, as they are written.
pub(crate) type UsedDefinitions = BTreeMap<String, Value>;

/// The entries of the file, by the names of the definitions.
#[derive(Clone, Debug, Default)]
pub struct SharedDefinitions(BTreeMap<String, (Key, Node)>);

/// Whether one of these errors is in the file of the definitions.
pub(crate) fn have_errors(errors: &[Diagnostic]) -> bool {
    errors.iter().any(|error| is_file(&error.file) && !error.is_warning)
}

/// The name of a definition, and its parameters if it is a function.
pub(crate) fn signature(key: &str) -> (&str, Option<Vec<String>>) {
    match key.strip_suffix(')').and_then(|key| key.split_once('(')) {
        Some((name, parameters)) => {
            let parameters = parameters.split(',').map(|parameter| parameter.trim().to_owned());
            (name.trim(), Some(parameters.filter(|parameter| !parameter.is_empty()).collect()))
        }
        None => (key, None),
    }
}

/// The words in the texts of a manifest that can be the names of definitions.
fn words(node: &Node, out: &mut BTreeSet<String>) {
    match &node.value {
        Yaml::Text(text) => {
            let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
            let mut before = None;
            for word in text.split_inclusive(|c| !is_part(c)) {
                let name = word.trim_end_matches(|c| !is_part(c));
                // `event.total` reads a field, and not the constant `total`.
                if !name.is_empty() && before != Some('.') {
                    out.insert(name.to_owned());
                }
                before = word.chars().next_back();
            }
        }
        Yaml::List(items) => items.iter().for_each(|item| words(item, out)),
        Yaml::Map(entries) => entries.iter().for_each(|(_, value)| words(value, out)),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => {}
    }
}

/// A name in a string, or after `.?`, is no use of a definition, so it closes no cycle.
///
/// [`words`] counts these, and must go on doing so: the definitions that it finds are a part of stored hashes.
fn words_outside_strings(node: &Node) -> BTreeSet<String> {
    let Yaml::Text(text) = &node.value else { return BTreeSet::new() };

    let mut code = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        code.push(c);
        if c == '\'' || c == '"' {
            let mut is_escaped = false;
            chars.find(|own| {
                let ends = *own == c && !is_escaped;
                is_escaped = *own == '\\' && !is_escaped;
                ends
            });
        }
    }

    let mut found = BTreeSet::new();
    words(&Node { value: Yaml::Text(code.replace(".?", ".")), ..node.clone() }, &mut found);
    found
}

/// Always equal: each manifest contains the definitions that it uses, and the others do not matter.
impl PartialEq for SharedDefinitions {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl SharedDefinitions {
    /// Reads the file, and reports its errors.
    pub(crate) fn read(node: &Node, reader: &mut Reader<'_>) -> Self {
        let entries = reader.entries(node);
        let definitions = compile(entries, reader);
        check(entries, &definitions, Reader::error, reader);

        let by_name = entries.iter().map(|(key, value)| {
            let (name, _) = signature(&key.text);
            (name.to_owned(), (key.clone(), value.clone()))
        });
        Self(by_name.collect_tree())
    }

    /// Adds the definitions that a manifest uses to the manifest, and to the reader of its expressions.
    pub fn add_to(&self, manifest: &mut Node, reader: &mut Reader<'_>) {
        let mut used = BTreeSet::new();
        words(manifest, &mut used);

        let Yaml::Map(fields) = &mut manifest.value else { return };
        let at = fields.iter().position(|(key, _)| key.text == DEFINE);
        let own = at.map(|at| fields[at].1.clone());
        let own = own.as_ref().map(|node| reader.entries(node)).unwrap_or_default();
        let own_names: BTreeSet<&str> = own.iter().map(|(key, _)| signature(&key.text).0).collect_tree();

        let entries = self.needed_for(used, &own_names);
        if entries.is_empty() && own.is_empty() {
            return;
        }

        let all: Vec<(Key, Node)> = entries.into_values().chain(own).cloned().collect();
        if own.is_empty() {
            // Their errors were reported for the file of the definitions.
            let mut errors = Vec::new();
            let definitions = compile(&all, &mut Reader::new(FILE, &mut errors));
            reader.set_definitions(definitions);
        } else {
            let definitions = compile(&all, reader);
            check(own, &definitions, Reader::warning, reader);
            reader.set_definitions(definitions);
        }

        let define = Node { span: Span::default(), text_offset: 0, value: Yaml::Map(all) };
        match at {
            Some(at) => fields[at].1 = define,
            None => fields.push((Key { span: Span::default(), text: DEFINE.to_owned() }, define)),
        }
    }

    /// The definitions that these words name, and those that they use in turn. A manifest's own definition hides a shared
    /// one with the same name.
    fn needed_for<'s>(
        &'s self,
        used: BTreeSet<String>,
        own_names: &BTreeSet<&str>,
    ) -> BTreeMap<&'s str, &'s (Key, Node)> {
        let mut entries: BTreeMap<&str, &(Key, Node)> = BTreeMap::new();
        let mut pending: Vec<String> = used.into_iter().collect();
        while let Some(name) = pending.pop() {
            if let Some((name, entry)) = self.0.get_key_value(&name)
                && !own_names.contains(name.as_str())
                && entries.insert(name, entry).is_none()
            {
                let (_, value) = entry;
                let mut further = BTreeSet::new();
                words(value, &mut further);
                pending.extend(further);
            }
        }
        entries
    }
}

/// Makes the definitions of a stored manifest available to its expressions.
pub(crate) fn use_stored(manifest: &Node, reader: &mut Reader<'_>) {
    SharedDefinitions::default().add_to(&mut manifest.clone(), reader);
}

/// The definitions of a manifest that its expressions have used since the last call. They belong to the hash of whatever
/// these expressions compute.
pub(crate) fn take_used(manifest: &Node, reader: &mut Reader<'_>) -> UsedDefinitions {
    let names = reader.take_used_definitions();
    let Some(Yaml::Map(entries)) = manifest.field(DEFINE).map(|define| &define.value) else {
        return UsedDefinitions::new();
    };

    let used = entries.iter().filter(|(key, _)| names.contains(signature(&key.text).0));
    used.map(|(key, value)| (key.text.clone(), value.to_json())).collect_tree()
}

/// Accepts the field with the definitions of a manifest. They were read before.
pub(crate) fn accept(fields: &mut Fields<'_>) {
    fields.allow(DEFINE);
}

/// Compiles definitions. Those that others use come first.
fn compile(entries: &[(Key, Node)], reader: &mut Reader<'_>) -> Definitions {
    let mut definitions = Definitions::default();
    // Each entry with a valid signature, and the words that it uses.
    let mut pending: Vec<(&(Key, Node), BTreeSet<String>)> = Vec::new();
    for entry in entries {
        let (key, value) = entry;
        let (name, parameters) = signature(&key.text);
        let names = std::iter::once(name).chain(parameters.iter().flatten().map(String::as_str));
        if let Some(invalid) = names.clone().find(|name| !is_free(name)) {
            let message = format!("`{invalid}` cannot be the name of a definition or of a parameter");
            let help = "use letters, digits and `_`, and no name that expressions already know".to_owned();
            reader.error(key.span, message, Some(help));
            continue;
        }

        let mut uses = BTreeSet::new();
        if source_of(value, parameters.is_some()).is_some() {
            words(value, &mut uses);
        }
        uses.retain(|word| !parameters.iter().flatten().any(|parameter| parameter == word));
        pending.push((entry, uses));
    }

    // Each round compiles the definitions that use no pending one. If there is none, the rest contains a cycle.
    while !pending.is_empty() {
        let names: BTreeSet<String> =
            pending.iter().map(|((key, _), _)| signature(&key.text).0.to_owned()).collect_tree();
        if pending.iter().all(|(_, uses)| !uses.is_disjoint(&names)) {
            for ((_, value), uses) in &mut pending {
                let needed = words_outside_strings(value);
                uses.retain(|word| needed.contains(word));
            }
        }

        let (ready, waiting): (Vec<_>, Vec<_>) =
            pending.into_iter().partition(|(_, uses)| uses.is_disjoint(&names));
        if ready.is_empty() {
            let names = names.into_iter().collect::<Vec<_>>().join(", ");
            let span = waiting.first().map_or(Span::default(), |((key, _), _)| key.span);
            reader.error(span, format!("these definitions use each other: {names}"), None);
            return definitions;
        }

        for ((key, node), _) in ready {
            let (name, parameters) = signature(&key.text);
            let Some((source, skipped)) = source_of(node, parameters.is_some()) else {
                definitions.add_value(name, node.to_json());
                continue;
            };
            if let Err(error) = definitions.add(name, parameters, &source) {
                reader.expression_error(node, skipped, &error);
            }
        }
        pending = waiting;
    }
    definitions
}

fn is_free(name: &str) -> bool {
    crate::program::is_free_name(name) && !VARIABLES.contains(&name)
}

/// Checks the types in definitions, and evaluates the constants. `report` adds the diagnostic for one that fails.
fn check<'f>(
    entries: &[(Key, Node)],
    definitions: &Definitions,
    report: fn(&mut Reader<'f>, Span, String, Option<String>),
    reader: &mut Reader<'f>,
) {
    if !reader.reports_findings() {
        return;
    }

    let zones = reader.zones().clone();
    let variables = Variables::new();
    let shapes = Shapes::new();
    for (key, node) in entries {
        let (name, parameters) = signature(&key.text);
        let Some((parsed, count)) = definitions.expression(name) else { continue };

        let mut evaluator = Evaluator::new(&[], &shapes, &zones, Meter::new(GAS_MAX_DEFAULT));
        if parameters.is_none()
            && count == 0
            && let Err(fault) = evaluator.eval(&parsed.root)
        {
            report(reader, node.span, format!("`{name}` cannot be evaluated: {fault}"), None);
            continue;
        }

        let mut checker = Checker::new(&variables, &zones).with_parameters(count);
        checker.check(&parsed.root);
        checker.check_constants(&parsed.root);
        let skipped = source_of(node, parameters.is_some()).map_or(0, |(_, skipped)| skipped);
        for finding in checker.findings {
            reader.finding(node.span_after(skipped), finding);
        }
    }
}

/// The expression of a definition, and its position in the text. `None` for a constant without `=`: it stands for itself.
fn source_of(node: &Node, is_function: bool) -> Option<(String, usize)> {
    match &node.value {
        Yaml::Text(text) if is_function || text.starts_with('=') => {
            let source = text.strip_prefix('=').unwrap_or(text).trim_start();
            Some((source.to_owned(), text.len() - source.len()))
        }
        // JSON is also an expression.
        Yaml::Text(_)
        | Yaml::Null
        | Yaml::Bool(_)
        | Yaml::Int(_)
        | Yaml::Float(_)
        | Yaml::List(_)
        | Yaml::Map(_) => is_function.then(|| (node.to_json().to_string(), 0)),
    }
}
