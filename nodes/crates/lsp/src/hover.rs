//! Hover and "go to definition": what the word at the cursor stands for.

use crate::cursor::{Cursor, is_in_name};
use crate::expression::{Context, Expression, fields_of, is_in_identifier, summary};
use crate::positions::Lines;
use crate::project::Project;
use crate::references;
use crate::schema::Schema;
use crate::symbols::{Kind, Symbol};
use cloudlysis_core::cel::{self, Type};
use cloudlysis_core::source::yaml::Span;
use serde_json::{Value, json};

/// The symbols with the name at the cursor. A step can be requested in several places.
fn symbols_at(project: &Project, cursor: &Cursor, expression: Option<&Expression<'_>>) -> Vec<Symbol> {
    let (known, (word, _)) = match expression.map(|expression| &expression.context) {
        None => (references::at(cursor, project.manifests()), cursor.word(is_in_name)),
        Some(Context::Start) => {
            (references::definitions(cursor, project.manifests()), cursor.word(is_in_identifier))
        }
        Some(Context::Selection(_) | Context::String(_)) => return Vec::new(),
    };
    known.into_iter().filter(|(written, _)| *written == word).map(|(_, symbol)| symbol).collect()
}

pub(crate) fn definition(project: &mut Project, cursor: &Cursor) -> Option<Value> {
    let expression = Expression::at(project, cursor);
    let location = |file: &str, span| json!({ "uri": project.uri(file), "range": Lines::of(project.text(file)).range(span) });

    let value = format!("{}{}", cursor.before, cursor.after);
    if let Some(schema) = project.manifests().iter().find(|file| value.split('#').next() == Some(&file.path))
    {
        return Some(json!([location(&schema.path, Span::default())]));
    }

    let symbols = symbols_at(project, cursor, expression.as_ref());
    (!symbols.is_empty()).then(|| symbols.iter().map(|symbol| location(&symbol.file, symbol.span)).collect())
}

pub(crate) fn hover(project: &mut Project, cursor: &Cursor, has_markdown: bool) -> Option<Value> {
    let expression = Expression::at(project, cursor);
    let (word, span) = cursor.word(if expression.is_some() { is_in_identifier } else { is_in_name });

    let content = match (symbols_at(project, cursor, expression.as_ref()).first(), &expression) {
        (Some(symbol), _) => Content::Code(of_symbol(project, symbol)),
        (None, Some(expression)) => Content::Code(in_expression(cursor, expression, &word)?),
        (None, None) => in_yaml(project, cursor, &word)?,
    };
    let value = match content {
        Content::Code(code) if has_markdown => verbatim(&code),
        Content::Code(text) => text,
        Content::Help(help) => help.to_owned(),
    };

    let kind = if has_markdown { "markdown" } else { "plaintext" };
    let range = Lines::of(project.text(&cursor.file)).range(span);
    Some(json!({ "contents": { "kind": kind, "value": value }, "range": range }))
}

enum Content {
    Code(String),
    /// A description from the manual.
    Help(&'static str),
}

/// A block of code, so that the text of a manifest cannot become a link or an image.
fn verbatim(text: &str) -> String {
    let longest = text.split(|c| c != '`').map(str::len).max().unwrap_or_default();
    let fence = "`".repeat(longest + 3);
    format!("{fence}text\n{text}\n{fence}")
}

fn of_symbol(project: &mut Project, symbol: &Symbol) -> String {
    let detail = if matches!(symbol.kind, Kind::Definition | Kind::Variable) {
        project.text(&symbol.file)[symbol.span.start..].lines().next().map(str::to_owned)
    } else {
        project.app().and_then(|app| symbol.value(&app)).map(|(name, of)| with_fields(name, &of))
    };
    Vec::from_iter([symbol.describe()].into_iter().chain(detail)).join("\n")
}

fn in_expression(
    cursor: &Cursor,
    Expression { scope, context }: &Expression<'_>,
    word: &str,
) -> Option<String> {
    let source = match context {
        Context::Start => word.to_owned(),
        Context::Selection(operand) => format!("{operand}.{word}"),
        Context::String(_) => return None,
    };

    if cursor.after.trim_start_matches(is_in_identifier).starts_with('(') {
        return cel::describe_function(&source).or_else(|| cel::describe_function(word));
    }
    Some(with_fields(word, &scope.type_of(&source)?.content()))
}

fn in_yaml(project: &mut Project, cursor: &Cursor, key: &str) -> Option<Content> {
    let keys = cursor.keys();
    if let Some(container) = references::container(cursor, project.manifests()) {
        let (_, of) = container.value(&*project.app()?)?;
        return Some(Content::Code(with_fields(key, &of.field(key))));
    }

    if !cursor.is_key {
        return Schema::at(cursor.kind, &keys).description().map(Content::Help);
    }

    // A name that the author has chosen gets the help of its section.
    let own = Schema::at(cursor.kind, &[&keys[..], &[key]].concat());
    let of_section = Schema::at(cursor.kind, &keys).description().filter(|_| own.is_known());
    own.description().or(of_section).map(Content::Help)
}

fn with_fields(name: &str, of: &Type) -> String {
    let fields = fields_of(of.as_list().unwrap_or(of))
        .into_iter()
        .map(|(name, of)| format!("\n  {name}: {}", summary(&of)));
    format!("{name}: {}{}", summary(of), String::from_iter(fields))
}
