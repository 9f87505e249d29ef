//! The expression at the cursor. It is usually incomplete, so only parts of it are given to the type checker.

use crate::cursor::{Cursor, left_open};
use crate::project::Project;
use crate::schema::Schema;
use cloudlysis_core::cel::{SOURCE_BYTES_MAX, Type};
use cloudlysis_core::manifest::Scope;
use cloudlysis_core::manifest::json_schema::FileKind;
pub(crate) use cloudlysis_core::source::identifiers::is_in_identifier;

/// What comes before the word at the cursor.
pub(crate) enum Context<'c> {
    Start,
    /// An operand and a dot.
    Selection(&'c str),
    /// An open quote, and the operand that is compared with this string, if there is one.
    String(Option<&'c str>),
}

pub(crate) struct Expression<'c> {
    pub(crate) scope: Scope,
    pub(crate) context: Context<'c>,
}

impl<'c> Expression<'c> {
    pub(crate) fn at(project: &mut Project, cursor: &'c Cursor) -> Option<Self> {
        if !is_expression(cursor) || cursor.before.len() > SOURCE_BYTES_MAX {
            return None;
        }

        let source = cursor.before.trim_end_matches(is_in_identifier);
        let open = left_open(source);
        let mut scope =
            project.app().map(|app| Scope::at(&app, cursor.kind, &cursor.path())).unwrap_or_default();
        for (at, _) in open.iter().filter(|(_, opener)| *opener == '(') {
            let bound = bound_by(&scope, last_operand(&source[..*at]), &arguments(&source[at + 1..]));
            scope.variables.extend(bound.unwrap_or_default());
        }

        let context = if let Some((at, '"' | '\'')) = open.last() {
            let compared =
                ["==", "!="].into_iter().find_map(|operator| source[..*at].trim_end().strip_suffix(operator));
            Context::String(compared.map(last_operand))
        } else {
            source
                .trim_end_matches('?')
                .strip_suffix('.')
                .map(last_operand)
                .map_or(Context::Start, Context::Selection)
        };
        Some(Self { scope, context })
    }
}

pub(crate) fn is_expression(cursor: &Cursor) -> bool {
    let keys = cursor.keys();
    let is_function = keys.last().is_some_and(|key| key.ends_with(')'));
    let can_be = !cursor.is_key && cursor.kind != FileKind::Test && !cursor.is_in_variable();
    // The JSON Schema does not describe the programs of a service.
    let is_of_service = matches!(
        keys[..],
        ["services", _, "response" | "answer" | "callback", ref inside @ ..]
            if matches!(inside, ["when"] | ["cases", "when"] | ["steps", _])
    );
    can_be
        && (cursor.before.starts_with('=')
            || is_function
            || is_of_service
            || Schema::at(cursor.kind, &keys).is_expression())
}

/// The chain of names, calls and indexes with which a text ends: `state.lines[0]` of `1 + state.lines[0]`.
fn last_operand(source: &str) -> &str {
    let source = source.trim_end();
    let mut rest = source;
    loop {
        let shorter = if let Some(inner) = rest.strip_suffix([')', ']', '}', '"', '\'']) {
            left_open(inner).last().map_or(rest, |(at, _)| &inner[..*at])
        } else if let Some(operand) = rest.strip_suffix(".?").or(rest.strip_suffix('.')) {
            operand.trim_end()
        } else {
            rest.trim_end_matches(is_in_identifier)
        };

        if shorter.len() == rest.len() {
            return &source[rest.len()..];
        }
        rest = shorter;
    }
}

/// The complete arguments at the beginning of an open call.
fn arguments(mut source: &str) -> Vec<&str> {
    let mut found = Vec::new();
    while let Some((at, _)) = source.match_indices(',').find(|(at, _)| left_open(&source[..*at]).is_empty()) {
        found.push(source[..at].trim());
        source = &source[at + 1..];
    }
    found
}

/// The variables that an open call declares, such as `line` in `state.lines.map(line,`.
fn bound_by(scope: &Scope, callee: &str, arguments: &[&str]) -> Option<Vec<(String, Type)>> {
    let (receiver, method) = callee.rsplit_once('.')?;
    // A call declares a name if it can read it.
    let declares = |head: &str| scope.type_of(&format!("{callee}({head}, declared)")).is_some();
    let item_of = |call: &str| Some(scope.type_of(&format!("{receiver}.{call}"))?.item());

    let types = match arguments {
        [_, value, ..] if callee == "cel.bind" => vec![scope.type_of(value)?],
        _ if method.starts_with("opt") => vec![scope.type_of(receiver)?.content()],
        [_, _, ..] if declares("first, declared") => {
            vec![item_of("transformList(k, v, k)")?, item_of("transformList(k, v, v)")?]
        }
        _ if declares("declared") => vec![item_of("map(v, v)")?],
        _ => return None,
    };
    Some(arguments.iter().map(|name| (*name).to_owned()).zip(types).collect())
}

/// The known fields of an object, also of an optional one.
pub(crate) fn fields_of(of: &Type) -> Vec<(String, Type)> {
    of.content().as_object().map(|object| Vec::from_iter(object.fields.clone())).unwrap_or_default()
}

/// A type in one line.
pub(crate) fn summary(of: &Type) -> String {
    match (
        of.strings().filter(|strings| !strings.is_empty() && !of.is_dynamic()),
        of.as_list().filter(|item| !item.is_never()),
    ) {
        (Some(strings), _) => {
            format!("{of}: {}", Vec::from_iter(strings.iter().map(|text| format!("{text:?}"))).join(", "))
        }
        (None, Some(item)) => format!("{of}; each item is {item}"),
        (None, None) if of.is_never() => Type::dynamic().to_string(),
        (None, None) => of.to_string(),
    }
}
