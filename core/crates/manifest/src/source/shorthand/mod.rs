//! Shorthands are syntactic sugar: each is rewritten into its long form when a file is read.
//!
//! | file | short form | long form |
//! |---|---|---|
//! | aggregate | `payload` in a command | `schemas.commands.NAME` |
//! | aggregate | `refusals` and `refuse_if` | the first cases of each command |
//! | projection | one `view_id` | `view_id` and `project` in each entry |
//! | saga | `correlate` for a type of aggregates | an entry for each of its events |
//! | saga | `command: stock.reserve`, and `undo` | an object with `name`, and `compensation.NAME` |
//! | projection, saga | `a.b, c.d` as a key | an entry for each trigger |
//!
//! - Hashes are computed from the long form, and versions store the text. So these rules must never change.
//! - A long form stays as it is. No expression is rewritten.
//! - Each node has the position of what the user wrote, so a copy has the position of its original.
//!
//! Limit: the copies in one file have at most [`COPIED_BYTES_MAX`].

mod aggregate;
mod projection;
mod saga;
#[doc(hidden)]
pub mod testing;

pub use aggregate::TYPES;

use super::Diagnostic;
use super::suggest::closest;
use super::yaml::{self, Key, Node, SOURCE_BYTES_MAX, Span, Yaml};
use std::collections::{BTreeMap, BTreeSet};

/// Without a limit, a small file could have a long form of gigabytes.
pub const COPIED_BYTES_MAX: usize = SOURCE_BYTES_MAX;

/// Parses a file of an application, and returns its long form. Shorthands with errors are left out.
#[must_use]
pub fn parse(path: &str, text: &str) -> Option<Node> {
    let mut root = yaml::parse(path, text).ok()?;
    expand(path, &mut root);
    Some(root)
}

/// Rewrites the tree of the file at this path. After an error, the result lacks the shorthand that has it.
pub fn expand(path: &str, root: &mut Node) -> Expansion {
    let mut expansion =
        Expansion { file: path.to_owned(), errors: Vec::new(), copied: BTreeSet::new(), copied_bytes: 0 };
    match path.split_once('/') {
        Some(("aggregates", _)) => aggregate::expand(root, &mut expansion),
        Some(("projections", _)) => projection::expand(root, &mut expansion),
        Some(("sagas", _)) => saga::expand(root, &mut expansion),
        Some(_) | None => {}
    }
    expansion
}

/// What the rewriting of one file has found.
#[derive(Debug)]
pub struct Expansion {
    file: String,
    pub errors: Vec<Diagnostic>,
    /// The starts and ends of the parts that stand in several programs.
    copied: BTreeSet<(usize, usize)>,
    copied_bytes: usize,
}

impl Expansion {
    fn error(&mut self, span: Span, message: String, help: impl Into<String>) {
        self.errors
            .push(Diagnostic { help: Some(help.into()), ..Diagnostic::new(&self.file, span, message) });
    }

    /// A copy of a node. Beyond the limit, it is an empty value.
    fn copy(&mut self, node: &Node) -> Node {
        let Span { start, end } = node.span;
        let was_within_limit = self.copied_bytes <= COPIED_BYTES_MAX;
        self.copied_bytes += end - start;
        self.copied.insert((start, end));
        if self.copied_bytes <= COPIED_BYTES_MAX {
            return node.clone();
        }

        if was_within_limit {
            let message = format!("the shorthands of this file repeat more than {COPIED_BYTES_MAX} bytes");
            self.error(node.span, message, "move long expressions to `define`");
        }
        node_at(node.span, Yaml::Null)
    }

    /// Gives each trigger of a key such as `order.closed, order.erased` an entry of its own.
    fn split_triggers(&mut self, section: &mut Node) {
        let Yaml::Map(entries) = &mut section.value else { return };

        let mut seen = BTreeSet::new();
        for (key, program) in std::mem::take(entries) {
            let is_list = key.text.contains(',');
            for trigger in key.split(',') {
                if is_list && trigger.text.is_empty() {
                    self.error(
                        key.span,
                        "a trigger is missing beside a comma".to_owned(),
                        "remove the comma",
                    );
                } else if !seen.insert(trigger.text.clone()) {
                    let message = format!("`{}` already has a program", trigger.text);
                    self.error(
                        trigger.span,
                        message,
                        "write each trigger once, and give its program several cases",
                    );
                } else {
                    entries.push((trigger, if is_list { self.copy(&program) } else { program.clone() }));
                }
            }
        }
    }

    /// Reports a field that is probably one of these names, because the reader of the long form would not suggest them.
    fn report_misspelt(&mut self, object: &Node, names: &[&str], what: &str) {
        for (key, _) in object.entries() {
            if let Some(close) = closest(&key.text, names.iter().copied()).filter(|close| *close != key.text)
            {
                let message = format!("unknown field `{}` in this {what}", key.text);
                self.error(key.span, message, format!("did you mean `{close}`?"));
            }
        }
    }

    fn is_copied(&self, span: Span) -> bool {
        self.copied.range(..=(span.start, usize::MAX)).any(|(_, end)| span.end <= *end)
    }
}

/// Each copy of a part reports its errors at the same place. This keeps one of them, and names the programs that have it.
pub(crate) fn merge_copies(diagnostics: Vec<Diagnostic>, files: &[Expansion]) -> Vec<Diagnostic> {
    let mut merged: Vec<(Diagnostic, Vec<String>)> = Vec::new();
    let mut positions = BTreeMap::new();
    for diagnostic in diagnostics {
        let Diagnostic { file, span, message, program, .. } = &diagnostic;
        let key = (file.clone(), span.start, span.end, message.clone());
        let position = *positions.entry(key).or_insert(merged.len());
        let name = program.as_ref().map(|name| format!("`{name}`"));

        if position == merged.len() {
            merged.push((diagnostic, Vec::new()));
        }
        merged[position].1.extend(name);
    }

    let with_names = |(mut diagnostic, mut names): (Diagnostic, Vec<String>)| {
        let is_copied = |file: &Expansion| file.file == diagnostic.file && file.is_copied(diagnostic.span);
        if !names.is_empty() && files.iter().any(is_copied) {
            names.dedup();
            let names = format!("this applies to {}", names.join(", "));
            diagnostic.help = Some(diagnostic.help.map_or(names.clone(), |help| format!("{help} ({names})")));
        }
        diagnostic
    };
    merged.into_iter().map(with_names).collect()
}

const fn node_at(span: Span, value: Yaml) -> Node {
    Node { span, text_offset: 0, value }
}

fn string_at(span: Span, text: &str) -> Node {
    node_at(span, Yaml::Text(text.to_owned()))
}

/// An entry whose key is not written. It gets the position of its value.
fn entry(name: &str, value: Node) -> (Key, Node) {
    (Key { span: value.span, text: name.to_owned() }, value)
}

impl Node {
    fn entries_mut(&mut self) -> &mut [(Key, Self)] {
        if let Yaml::Map(entries) = &mut self.value { entries } else { &mut [] }
    }

    fn field_mut(&mut self, name: &str) -> Option<&mut Self> {
        self.entries_mut().iter_mut().find(|(key, _)| key.text == name).map(|(_, value)| value)
    }

    fn remove(&mut self, name: &str) -> Option<(Key, Self)> {
        let Yaml::Map(entries) = &mut self.value else { return None };
        let position = entries.iter().position(|(key, _)| key.text == name)?;
        Some(entries.remove(position))
    }

    /// Does nothing if it is no object. The reader of the long form reports that.
    fn push(&mut self, entry: (Key, Self)) {
        if let Yaml::Map(entries) = &mut self.value {
            entries.push(entry);
        }
    }

    /// The field with this name. If it is missing, it is added as an empty object at `span`.
    fn section(&mut self, name: &str, span: Span) -> Option<&mut Self> {
        if self.field(name).is_none() {
            self.push(entry(name, node_at(span, Yaml::Map(Vec::new()))));
        }
        self.field_mut(name)
    }
}
