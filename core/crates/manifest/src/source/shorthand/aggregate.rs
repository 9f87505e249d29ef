//! The shorthands of an aggregate: the fields of a payload inside its command, and refusals that several commands share.
//!
//! ```yaml
//! refusals:
//!   not_open:
//!     when: state.status != 'open'
//!     refusal: { code: not_open, message: the order is not open }
//! commands:
//!   add:
//!     payload: { sku: string, qty: integer, note?: string }
//!     refuse_if: [not_open]
//!     events: [{ type: added, payload: = command.payload }]
//! ```

use super::{Expansion, entry, node_at, string_at};
use crate::source::suggest::closest;
use crate::source::yaml::{Key, Node, Span, Yaml};
use std::collections::{BTreeMap, BTreeSet};

const PAYLOAD: &str = "payload";
const OTHER_FIELDS: &str = "other_fields";
const REFUSE_IF: &str = "refuse_if";
/// The fields that belong to a whole command, and not to one of its cases.
const OF_COMMAND: [&str; 3] = [PAYLOAD, OTHER_FIELDS, REFUSE_IF];

const VALUE_INSTEAD_OF_TYPE: &str = "the `payload` of a command has types, and no values";
const VALUES_BELONG_IN_EVENTS: &str = "values belong in an event: `events: [{ type: NAME, payload: = … }]`";

/// The name of each type, with its `type` and `format` in JSON Schema.
pub const TYPES: [(&str, &str, Option<&str>); 7] = [
    ("string", "string", None),
    ("integer", "integer", None),
    ("number", "number", None),
    ("boolean", "boolean", None),
    ("decimal", "string", Some("decimal")),
    ("timestamp", "string", Some("date-time")),
    ("duration", "string", Some("duration")),
];

pub(super) fn expand(root: &mut Node, expansion: &mut Expansion) {
    expansion.report_misspelt(root, &["refusals"], "aggregate");
    if !expansion.errors.is_empty() {
        return;
    }

    let mut refusals = Refusals::read(root.remove("refusals"), expansion);

    let mut schemas = Vec::new();
    for (name, program) in root.field_mut("commands").map(Node::entries_mut).unwrap_or_default() {
        check_places(program, expansion);
        if OF_COMMAND.iter().all(|field| program.field(field).is_none()) {
            continue;
        }

        schemas.extend(take_schema(program, expansion).map(|schema| (name.clone(), schema)));
        let first = program.remove(REFUSE_IF).map(|(_, names)| refusals.cases(&names, expansion));
        if program.entries().iter().all(|(key, _)| key.text == "steps") && expansion.errors.is_empty() {
            let help =
                "add what it does otherwise, as in `events: [{ type: NAME }]`. `events: []` does nothing";
            expansion.error(
                name.span,
                format!("the command `{}` has no `events` or `cases`", name.text),
                help,
            );
        }
        prepend_cases(program, first.unwrap_or_default());
    }

    for (name, schema) in schemas {
        add_schema(root, name, schema, expansion);
    }
    refusals.report_unused(expansion);
}

fn check_places(program: &Node, expansion: &mut Expansion) {
    expansion.report_misspelt(program, &OF_COMMAND, "command");

    let cases = program.field("cases").unwrap_or(program).items();
    for key in cases.iter().flat_map(|case| OF_COMMAND.map(|name| case.key(name))).flatten() {
        let message = format!("`{}` belongs to the whole command, and not to a case", key.text);
        expansion.error(
            key.span,
            message,
            "write it under the command, and put the list under `cases` beside it",
        );
    }
}

/// Puts these cases before those of a program. Without `steps`, several cases become a plain list.
fn prepend_cases(program: &mut Node, mut cases: Vec<Node>) {
    let start = program.entries().iter().find(|(key, _)| key.text != "steps").map(|(key, _)| key.span.start);
    let own_span = Span { start: start.unwrap_or(program.span.start), end: program.span.end };

    if let Some(own) = program.field_mut("cases") {
        let Yaml::List(own) = &mut own.value else { return };
        own.splice(..0, cases);
    } else if cases.is_empty() {
        program.span = own_span;
    } else {
        let steps = program.remove("steps");
        cases.push(Node { span: own_span, ..program.clone() });

        let cases = entry("cases", node_at(program.span, Yaml::List(cases)));
        program.value = Yaml::Map(steps.into_iter().chain([cases]).collect());
    }

    if program.entries().len() == 1
        && let Some((_, cases)) = program.remove("cases")
    {
        program.value = cases.value;
    }
}

/// The section `refusals`.
#[derive(Default)]
struct Refusals {
    cases: BTreeMap<String, (Key, Node)>,
    used: BTreeSet<String>,
}

impl Refusals {
    fn read(section: Option<(Key, Node)>, expansion: &mut Expansion) -> Self {
        const FIELDS: [&str; 2] = ["when", "refusal"];
        const EXAMPLE: &str = "for example `not_open: { when: state.closed, refusal: { code: not_open, message: it is closed } }`";

        let mut refusals = Self::default();
        let Some((_, section)) = section else { return refusals };
        if !matches!(section.value, Yaml::Map(_)) {
            expansion.error(section.span, format!("expected an object, found {}", section.kind()), EXAMPLE);
        }

        for (name, case) in section.entries() {
            if let Some((key, _)) =
                case.entries().iter().find(|(key, _)| !FIELDS.contains(&key.text.as_str()))
            {
                let message = format!("unknown field `{}` in this named refusal", key.text);
                expansion.error(key.span, message, format!("allowed: {}", FIELDS.join(", ")));
            } else if case.entries().len() < FIELDS.len() {
                let message = format!("the refusal `{}` needs `when` and `refusal`", name.text);
                expansion.error(name.span, message, EXAMPLE);
            }
            refusals.cases.insert(name.text.clone(), (name.clone(), case.clone()));
        }
        refusals
    }

    /// The cases that `refuse_if` names. Each has the position of its name there.
    fn cases(&mut self, names: &Node, expansion: &mut Expansion) -> Vec<Node> {
        if !matches!(&names.value, Yaml::List(items) if items.iter().all(|item| item.as_text().is_some())) {
            let help = "write `refuse_if: [NAME]`, and the condition under `refusals.NAME`";
            expansion.error(names.span, "expected a list of names".to_owned(), help);
            return Vec::new();
        }

        let mut seen = BTreeSet::new();
        let mut cases = Vec::new();
        for (span, name) in names.items().iter().filter_map(|item| Some((item.span, item.as_text()?))) {
            let Some((_, case)) = self.cases.get(name) else {
                let close = closest(name, self.cases.keys().map(String::as_str));
                let help = close
                    .map_or("add it under `refusals`".to_owned(), |close| format!("did you mean `{close}`?"));
                expansion.error(span, format!("unknown refusal `{name}`"), help);
                continue;
            };

            self.used.insert(name.to_owned());
            if seen.insert(name) {
                cases.push(Node { span, ..expansion.copy(case) });
            } else {
                expansion.error(span, format!("the refusal `{name}` is listed twice"), "remove one");
            }
        }
        cases
    }

    fn report_unused(&self, expansion: &mut Expansion) {
        // A command with an error may be the one that needs it.
        if !expansion.errors.is_empty() {
            return;
        }
        for (key, _) in self.cases.values().filter(|(key, _)| !self.used.contains(&key.text)) {
            let help = format!("add `refuse_if: [{}]` to a command, or remove it", key.text);
            expansion.error(key.span, format!("no command uses the refusal `{}`", key.text), help);
        }
    }
}

/// Removes `payload` and `other_fields` from a command, and returns the schema that they stand for.
fn take_schema(program: &mut Node, expansion: &mut Expansion) -> Option<Node> {
    let payload = program.remove(PAYLOAD).map(|(_, payload)| payload);
    let other_fields = program.remove(OTHER_FIELDS);

    let mut schema = payload.as_ref().and_then(|payload| schema_of_payload(payload, expansion));
    let Some((key, is_allowed)) = other_fields else { return schema };

    if !payload.is_some_and(|payload| matches!(payload.value, Yaml::Map(_))) {
        let help = "list the fields, as in `payload: { qty: integer }`; a file can have `additionalProperties: false`";
        expansion.error(key.span, "`other_fields` needs a `payload` with fields".to_owned(), help);
    } else if is_allowed.value == Yaml::Bool(false) {
        schema.as_mut()?.push(entry("additionalProperties", is_allowed));
    } else if is_allowed.value != Yaml::Bool(true) {
        let help = "`false` refuses a payload with fields that are not listed";
        expansion.error(is_allowed.span, "expected `true` or `false`".to_owned(), help);
    }
    schema
}

fn schema_of_payload(payload: &Node, expansion: &mut Expansion) -> Option<Node> {
    const EXAMPLE: &str =
        "write its fields, as in `payload: { qty: integer }`, or the path of a file in `schemas`";

    let is_json_schema = payload.field("type").and_then(Node::as_text) == Some("object");
    let (message, help) = match &payload.value {
        Yaml::Map(_) if is_json_schema => (
            "`payload` lists fields, and is no JSON Schema".to_owned(),
            "write `payload: { qty: integer }`, or move this schema to `schemas.commands`",
        ),
        Yaml::Map(fields) => return Some(schema_of_fields(fields, payload.span, expansion)),
        Yaml::Text(text) if text.starts_with('=') => {
            (VALUE_INSTEAD_OF_TYPE.to_owned(), VALUES_BELONG_IN_EVENTS)
        }
        Yaml::Text(_) => return Some(payload.clone()),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::List(_) => {
            (format!("expected the fields of the payload, found {}", payload.kind()), EXAMPLE)
        }
    };
    expansion.error(payload.span, message, help);
    None
}

fn schema_of_fields(fields: &[(Key, Node)], span: Span, expansion: &mut Expansion) -> Node {
    let mut names = BTreeSet::new();
    let mut properties = Vec::new();
    let mut required = Vec::new();
    for (key, of) in fields {
        let name = key.text.strip_suffix('?').unwrap_or(&key.text);
        if !names.insert(name) {
            expansion.error(key.span, format!("the field `{name}` is listed twice"), "remove one");
            continue;
        }

        required.extend((name == key.text).then(|| string_at(key.span, name)));
        properties.push((Key { span: key.span, text: name.to_owned() }, schema_of_type(key, of, expansion)));
    }

    let mut schema = node_at(span, Yaml::Map(Vec::new()));
    schema.push(entry("type", string_at(span, "object")));
    schema.push(entry("properties", node_at(span, Yaml::Map(properties))));
    if !required.is_empty() {
        schema.push(entry("required", node_at(span, Yaml::List(required))));
    }
    schema
}

/// After an error, it is the schema that accepts everything.
fn schema_of_type(field: &Key, of: &Node, expansion: &mut Expansion) -> Node {
    let string = |keyword: &str, text: &str| entry(keyword, string_at(of.span, text));
    let known = TYPES.iter().find(|(name, ..)| of.as_text() == Some(name));

    let keywords = match (&of.value, known) {
        (Yaml::Map(_), _) => {
            check_json_schema(field, of, expansion);
            return of.clone();
        }
        (_, Some((_, kind, format))) => {
            [string("type", kind)].into_iter().chain(format.map(|format| string("format", format))).collect()
        }
        (Yaml::Text(path), _) if path.starts_with("schemas/") => vec![string("$ref", path)],
        (Yaml::List(items), _) if items.len() == 1 => {
            vec![string("type", "array"), entry("items", schema_of_type(field, &items[0], expansion))]
        }
        (
            Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) | Yaml::List(_),
            None,
        ) => {
            report_unknown_type(field, of, expansion);
            Vec::new()
        }
    };
    node_at(of.span, Yaml::Map(keywords))
}

/// JSON Schema ignores unknown keywords, so `address: { street: string }` would accept everything.
fn check_json_schema(field: &Key, schema: &Node, expansion: &mut Expansion) {
    let kind = schema.field("type").and_then(Node::as_text);
    if let Some((name, kind, Some(format))) = TYPES.iter().find(|(name, ..)| kind == Some(name)) {
        let help = format!("write `{{ type: {kind}, format: {format} }}`, or only `{}: {name}`", field.text);
        expansion.error(schema.span, format!("JSON Schema has no type `{name}`"), help);
    } else if has_short_types(schema) {
        let help = "write `{ type: object, required: [street], properties: { street: { type: string } } }`, \
                    or the path of a file in `schemas`";
        expansion.error(
            field.span,
            format!("the object `{}` needs JSON Schema for its fields", field.text),
            help,
        );
    }
}

fn has_short_types(node: &Node) -> bool {
    const WITH_ANY_VALUE: [&str; 7] = ["type", "format", "const", "default", "enum", "examples", "required"];

    let values = node.entries().iter().filter(|(key, _)| !WITH_ANY_VALUE.contains(&key.text.as_str()));
    TYPES.iter().any(|(name, ..)| node.as_text() == Some(name))
        || values.map(|(_, value)| value).chain(node.items()).any(has_short_types)
}

fn report_unknown_type(field: &Key, of: &Node, expansion: &mut Expansion) {
    let names = TYPES.map(|(name, ..)| name);
    let all = format!(
        "a type is {}, a list such as `[string]`, a path in `schemas/`, or an object with JSON Schema",
        names.join(", ")
    );
    if field.text == OTHER_FIELDS {
        let message = format!("`{OTHER_FIELDS}` belongs to the command");
        return expansion.error(field.span, message, "write it beside `payload`, and not inside it");
    }
    let Some(text) = of.as_text() else {
        return expansion.error(
            field.span,
            format!("`{}` needs one type, found {}", field.text, of.kind()),
            all,
        );
    };
    if text.starts_with('=') {
        return expansion.error(of.span, VALUE_INSTEAD_OF_TYPE.to_owned(), VALUES_BELONG_IN_EVENTS);
    }

    // Other languages have shorter names, such as `int` and `bool`.
    let longer = || names.into_iter().find(|name| text.len() > 2 && name.starts_with(text));
    let help = match (text.strip_suffix('?'), closest(text, names).or_else(longer)) {
        (Some(of), _) => format!("an optional field is written `{}?: {of}`", field.text),
        (None, Some(close)) => format!("did you mean `{close}`?"),
        (None, None) => all,
    };
    expansion.error(of.span, format!("unknown type `{text}`"), help);
}

fn add_schema(root: &mut Node, command: Key, schema: Node, expansion: &mut Expansion) {
    let span = schema.span;
    let Some(schemas) = root.section("schemas", span).and_then(|all| all.section("commands", span)) else {
        return;
    };

    if schemas.field(&command.text).is_some() {
        let message = format!("the command `{}` also has a schema in `schemas.commands`", command.text);
        return expansion.error(span, message, "remove one of them");
    }
    schemas.push((command, schema));
}
