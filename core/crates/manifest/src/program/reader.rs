//! Reads typed values from a YAML tree. All errors are collected; reading does not stop at the first one.

use crate::cel::Finding;
use crate::program::{Definitions, ExprError, Natives};
use crate::source::suggest::{closest, proposal};
use crate::source::yaml::{Key, Node, Span, Yaml};
use crate::source::{Certainty, Diagnostic};
use cloudlysis_machine::calendar::Zones;
use cloudlysis_machine::wire::id::Name;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Reads the values of one file, and collects its errors and warnings.
#[derive(Debug)]
pub struct Reader<'f> {
    file: &'f str,
    errors: &'f mut Vec<Diagnostic>,
    natives: Natives,
    zones: Zones,
    is_stored: bool,
    keys: BTreeSet<String>,
    definitions: Definitions,
    /// The names of the definitions that compiled expressions have used.
    used_definitions: BTreeSet<String>,
    /// The position of each line break in the file, if its text is known.
    line_ends: Option<Vec<usize>>,
    /// Empty if it is not known.
    text: &'f str,
    /// The schemas in files, by path.
    schema_files: Arc<BTreeMap<String, Value>>,
    /// The paths for which the program that is being checked asks, with `has` or `.?`.
    pub(super) asked: BTreeSet<Vec<String>>,
    /// Whether a value of unknown type is an error where it is stored or compared.
    pub(crate) requires_types: bool,
    /// The names that sagas, schedules and webhooks have as callers, if they are known.
    pub(crate) callers: Option<Arc<BTreeSet<String>>>,
    /// Those of the expressions that were checked.
    pub(crate) optional_reads: Vec<OptionalRead>,
    /// The trigger or the command whose program is being checked.
    program: Option<String>,
}

/// A read with `.?` or `has`. It does not fail if its field is removed, so a change must look for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OptionalRead {
    pub path: String,
    /// Whether the type has the field.
    pub is_found: bool,
    /// `sagas/checkout.yaml:12`
    pub line: String,
    pub expression: String,
}

impl<'f> Reader<'f> {
    pub fn new(file: &'f str, errors: &'f mut Vec<Diagnostic>) -> Self {
        Self {
            file,
            errors,
            natives: Natives::default(),
            zones: Zones::default(),
            is_stored: false,
            keys: BTreeSet::new(),
            definitions: Definitions::default(),
            used_definitions: BTreeSet::new(),
            line_ends: None,
            text: "",
            schema_files: Arc::default(),
            asked: BTreeSet::new(),
            requires_types: false,
            callers: None,
            optional_reads: Vec::new(),
            program: None,
        }
    }

    /// Adds the text of the file, so that errors at run time can name lines.
    pub fn with_text(self, text: &'f str) -> Self {
        Self { line_ends: Some(text.match_indices('\n').map(|(at, _)| at).collect()), text, ..self }
    }

    pub(crate) const fn file(&self) -> &str {
        self.file
    }

    /// A position as `FILE:LINE`. A stored definition has no lines.
    pub(crate) fn line_of(&self, span: Span) -> String {
        match &self.line_ends {
            Some(ends) => format!("{}:{}", self.file, ends.partition_point(|end| *end < span.start) + 1),
            None => self.file.to_owned(),
        }
    }

    /// Collects the names of all fields in the file, for `has_key`.
    pub fn with_keys(mut self, node: &Node) -> Self {
        let mut pending = vec![node];
        while let Some(node) = pending.pop() {
            match &node.value {
                Yaml::Map(entries) => {
                    self.keys.extend(entries.iter().map(|(key, _)| key.text.clone()));
                    pending.extend(entries.iter().map(|(_, value)| value));
                }
                Yaml::List(items) => pending.extend(items),
                Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => {}
            }
        }
        self
    }

    /// Whether a field with this name exists anywhere in the file.
    pub(crate) fn has_key(&self, field: &str) -> bool {
        self.keys.contains(field)
    }

    /// Marks the file as a stored definition. An earlier release may have accepted it, so it gets no warnings, and no errors
    /// from [`error_if_new`](Self::error_if_new).
    pub(crate) fn for_stored_definition(self) -> Self {
        Self { is_stored: true, ..self }
    }

    /// Adds the native programs of the binary.
    pub fn with_natives(self, natives: &Natives) -> Self {
        Self { natives: natives.clone(), ..self }
    }

    /// Replaces the built-in time zones.
    pub fn with_zones(self, zones: &Zones) -> Self {
        Self { zones: zones.clone(), ..self }
    }

    /// The time zones that schedules may use.
    pub(crate) const fn zones(&self) -> &Zones {
        &self.zones
    }

    /// Sets the definitions that expressions can use from now on.
    pub(crate) fn set_definitions(&mut self, definitions: Definitions) {
        self.definitions = definitions;
    }

    pub(crate) const fn definitions(&self) -> &Definitions {
        &self.definitions
    }

    /// Records that a compiled expression uses these definitions.
    pub(crate) fn add_used_definitions(&mut self, names: &BTreeSet<String>) {
        self.used_definitions.extend(names.iter().cloned());
    }

    /// The names of the definitions that expressions have used since the last call.
    pub(crate) fn take_used_definitions(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.used_definitions)
    }

    /// Adds the schemas in files, by path.
    pub(crate) fn with_schema_files(self, schema_files: &Arc<BTreeMap<String, Value>>) -> Self {
        Self { schema_files: Arc::clone(schema_files), ..self }
    }

    pub(crate) fn schema_files(&self) -> &BTreeMap<String, Value> {
        &self.schema_files
    }

    /// The native programs of the binary.
    pub(crate) const fn natives(&self) -> &Natives {
        &self.natives
    }

    /// Removes the errors and warnings so far, and returns them.
    pub(crate) fn take_diagnostics(&mut self) -> Vec<Diagnostic> {
        std::mem::take(self.errors)
    }

    /// Says for which trigger or command the next findings are.
    pub(crate) fn set_program(&mut self, name: impl std::fmt::Display) {
        self.program = self.reports_findings().then(|| name.to_string());
    }

    /// Adds an error.
    pub fn error(&mut self, span: Span, message: String, help: Option<String>) {
        self.add(span, message, help, false);
    }

    /// Adds an error for something that can never work, but that earlier releases accepted. In a stored definition, it is
    /// not reported.
    pub fn error_if_new(&mut self, span: Span, message: String, help: Option<String>) {
        if !self.is_stored {
            self.error(span, message, help);
        }
    }

    /// Adds a warning about something that is probably a mistake.
    pub fn warning(&mut self, span: Span, message: String, help: Option<String>) {
        if !self.is_stored {
            self.add(span, message, help, true);
        }
    }

    /// Whether the file is a stored definition.
    pub(crate) const fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Whether warnings are wanted. Otherwise the work to find them can be saved.
    pub(crate) const fn reports_findings(&self) -> bool {
        !self.is_stored
    }

    /// Adds a warning about types.
    pub fn type_warning(&mut self, span: Span, message: String, help: Option<String>) {
        self.add_finding(span, message, help, Certainty::Probable);
    }

    /// Adds a finding of the type checker. `source` is the position of its expression.
    pub(crate) fn finding(&mut self, source: Span, finding: Finding) {
        let span = part_of(source, finding.span.start, finding.span.len());
        self.add_finding(span, finding.message, finding.help, finding.certainty);
    }

    /// Adds an error for a value of unknown type, if the application requires types. `what` names the value.
    pub(crate) fn untyped(&mut self, span: Span, what: &str) {
        if self.requires_types && !self.is_stored {
            let help = "give the payload or the response that it comes from a schema, or convert it, as in `string(x)`, `int(x)` or `decimal(x)`";
            self.error(
                span,
                format!("the type of {what} is unknown, and app.yaml has `types: strict`"),
                Some(help.to_owned()),
            );
        }
    }

    fn add_finding(&mut self, span: Span, message: String, help: Option<String>, certainty: Certainty) {
        if !self.is_stored {
            self.add(span, message, help, true).finding = Some(certainty);
        }
    }

    fn add(
        &mut self,
        span: Span,
        message: String,
        help: Option<String>,
        is_warning: bool,
    ) -> &mut Diagnostic {
        let program = self.program.clone();
        self.errors.push_mut(Diagnostic {
            help,
            is_warning,
            program,
            ..Diagnostic::new(self.file, span, message)
        })
    }

    /// Adds an error inside an expression. The expression starts `skipped` bytes after the beginning of the node's text.
    pub fn expression_error(&mut self, node: &Node, skipped: usize, error: &ExprError) {
        let span = part_of(node.span_after(skipped), error.at, error.len);
        let help = self
            .is_cut_by_comma(node)
            .then(|| "a comma ends a value inside `{ }` or `[ ]`: put the expression into quotes".to_owned());
        self.error(span, error.message.clone(), help.or_else(|| error.help.clone()));
    }

    /// Whether a string without quotes ends at a comma, inside a call or a string of its expression.
    fn is_cut_by_comma(&self, node: &Node) -> bool {
        let count = |c: char| node.as_text().unwrap_or_default().matches(c).count();
        let is_open = count('(') > count(')') || count('\'') % 2 == 1;
        let rest = self.text.get(node.span.end..).unwrap_or_default();
        is_open && node.text_offset == 0 && rest.trim_start_matches(' ').starts_with(',')
    }

    pub fn text(&mut self, node: &Node) -> Option<String> {
        if let Yaml::Text(text) = &node.value {
            return Some(text.clone());
        }
        self.error(node.span, format!("expected a string, found {}", node.kind()), None);
        None
    }

    /// Adds an error if the node is not a text.
    pub(crate) fn check_text(&mut self, node: &Node) {
        self.text(node);
    }

    pub fn name(&mut self, node: &Node) -> Option<Name> {
        let text = self.text(node)?;
        match Name::parse(&text) {
            Ok(name) => Some(name),
            Err(_) if text.starts_with('=') => {
                self.error(node.span, "this name must be a constant".to_owned(), None);
                None
            }
            Err(error) => {
                self.error(node.span, error.to_string(), None);
                None
            }
        }
    }

    /// A text that must be one of the known names. `what` is their kind.
    pub(crate) fn one_of<'k>(
        &mut self,
        node: &Node,
        what: &str,
        known: impl Iterator<Item = &'k str> + Clone,
    ) -> Option<&'k str> {
        let text = self.text(node)?;
        let found = known.clone().find(|name| *name == text);
        if found.is_none() {
            self.unknown(node.span, what, &text, known);
        }
        found
    }

    /// Adds an error for an unknown name, with a proposal. `what` is its kind.
    pub(crate) fn unknown<'k>(
        &mut self,
        span: Span,
        what: &str,
        name: &str,
        known: impl Iterator<Item = &'k str>,
    ) {
        self.error(span, format!("unknown {what} `{name}`"), Some(proposal(name, known)));
    }

    pub fn flag(&mut self, node: &Node) -> bool {
        let flag = node.to_json().as_bool();
        if flag.is_none() {
            self.error(node.span, "expected `true` or `false`".to_owned(), None);
        }
        flag == Some(true)
    }

    pub fn key_name(&mut self, key: &Key) -> Option<Name> {
        match Name::parse(&key.text) {
            Ok(name) => Some(name),
            Err(error) => {
                self.error(key.span, error.to_string(), None);
                None
            }
        }
    }

    /// A whole number from `min` to `max`.
    pub fn integer(&mut self, node: &Node, min: u64, max: u64) -> Option<u64> {
        let whole = match node.value {
            Yaml::Int(int) => u64::try_from(int).ok(),
            // `3.0` is 3, as in expressions. Numbers from 10^15 on are beyond every limit.
            Yaml::Float(float) if float.fract() == 0.0 && (0.0..1e15).contains(&float) => Some(float as u64),
            Yaml::Null | Yaml::Bool(_) | Yaml::Float(_) | Yaml::Text(_) | Yaml::List(_) | Yaml::Map(_) => {
                None
            }
        };
        if let Some(int) = whole.filter(|int| (min..=max).contains(int)) {
            return Some(int);
        }
        self.error(node.span, format!("expected an integer from {min} to {max}"), None);
        None
    }

    pub fn entries<'n>(&mut self, node: &'n Node) -> &'n [(Key, Node)] {
        if let Yaml::Map(entries) = &node.value {
            return entries;
        }
        self.error(node.span, format!("expected an object, found {}", node.kind()), None);
        &[]
    }

    pub fn items<'n>(&mut self, node: &'n Node) -> &'n [Node] {
        if let Yaml::List(items) = &node.value {
            return items;
        }
        self.error(node.span, format!("expected a list, found {}", node.kind()), None);
        &[]
    }
}

/// So many bytes from a position inside a span, and never beyond its end.
pub(super) fn part_of(whole: Span, at: usize, len: usize) -> Span {
    let start = (whole.start + at).min(whole.end);
    Span { start, end: (start + len).min(whole.end) }
}

/// The fields of an object. All fields that are not read are errors, with a proposal for the correct name.
#[derive(Debug)]
pub struct Fields<'n> {
    what: &'static str,
    span: Span,
    entries: &'n [(Key, Node)],
    known: Vec<&'static str>,
    /// Earlier names of fields that were read. Messages do not suggest them.
    aliases: Vec<&'static str>,
}

impl<'n> Fields<'n> {
    /// Starts reading an object; `what` describes it in messages.
    pub fn of(node: &'n Node, what: &'static str, reader: &mut Reader<'_>) -> Self {
        Self { what, span: node.span, entries: reader.entries(node), known: Vec::new(), aliases: Vec::new() }
    }

    /// Reads a field that may be missing.
    pub fn optional(&mut self, name: &'static str) -> Option<&'n Node> {
        self.known.push(name);
        self.entries.iter().find(|(key, _)| key.text == name).map(|(_, value)| value)
    }

    /// Reads a field that may be missing, or may have its earlier name. It is an error to write both.
    pub fn optional_with_alias(&mut self, name: &'static str, alias: &'static str) -> Option<&'n Node> {
        self.optional(name).or_else(|| {
            self.aliases.push(alias);
            self.entries.iter().find(|(key, _)| key.text == alias).map(|(_, value)| value)
        })
    }

    /// Allows a field whose value is read elsewhere, so that [`finish`](Self::finish) does not report it.
    pub fn allow(&mut self, name: &'static str) {
        self.known.push(name);
    }

    /// Lets messages suggest a [shorthand](crate::source::shorthand). The object itself no longer has it.
    pub(crate) fn allow_shorthand(&mut self, name: &'static str) {
        self.known.push(name);
    }

    /// Adds an error if a field is missing. Its value is read elsewhere.
    pub(crate) fn check_present(&mut self, name: &'static str, reader: &mut Reader<'_>) {
        self.required(name, reader);
    }

    /// Reads a field that must exist.
    pub fn required(&mut self, name: &'static str, reader: &mut Reader<'_>) -> Option<&'n Node> {
        let found = self.optional(name);
        if found.is_none() {
            // The error marks only the first byte of the object.
            let start = self.span.start;
            let span = Span { start, end: self.span.end.min(start + 1).max(start) };
            reader.error(span, format!("`{name}` is missing from this {}", self.what), None);
        }
        found
    }

    /// Adds an error for every field that was not read.
    pub fn finish(self, reader: &mut Reader<'_>) {
        for (key, _) in self.entries {
            if self.known.iter().chain(&self.aliases).any(|name| *name == key.text) {
                continue;
            }
            let help = match closest(&key.text, self.known.iter().copied()) {
                Some(close) => format!("did you mean `{close}`?"),
                None => format!("allowed: {}", self.known.join(", ")),
            };
            reader.error(key.span, format!("unknown field `{}` in this {}", key.text, self.what), Some(help));
        }
    }
}
