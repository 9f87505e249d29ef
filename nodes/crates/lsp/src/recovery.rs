//! Error recovery by deletion: what the parser or the checker refuses is left out, until they accept the rest.
//!
//! The results serve completion and hover only. Diagnostics are always about the real text.

use crate::positions::Lines;
use cloudlysis_core::manifest::{App, Overrides, SourceFile};
use cloudlysis_core::source::yaml::{self, Node, SOURCE_BYTES_MAX, Span, Yaml};
use cloudlysis_core::wire::id::Name;
use cloudlysis_process::application::{self, ApplicationError};
use serde_json::{Value, json};

const ROUNDS_MAX: usize = 12;
/// A text with more invalid lines is cut off.
const BLANKED_MAX: usize = 3;
/// The parser notices an open bracket or quote only later. So many lines before an error can be its cause.
const SUSPECTS_MAX: usize = 8;
/// An expression that has no value, and so adds nothing to a type.
const NO_VALUE: &str = "= [][0]";

/// The tree, or the offset of the first error.
pub(crate) fn parse_strictly(text: &str) -> Result<Node, usize> {
    yaml::parse("", text).map_err(|error| error.span.start)
}

/// The tree of a text without its invalid lines. All positions stay the same.
pub(crate) fn parse(text: &str) -> Option<Node> {
    if text.len() > SOURCE_BYTES_MAX {
        return None;
    }

    let lines = Lines::of(text);
    let mut text = text.to_owned();
    let mut blanked_lines = 0;
    loop {
        let last = match parse_strictly(&text) {
            Ok(root) => return Some(root),
            Err(offset) => lines.number_at(offset),
        };
        let suspects = (last.saturating_sub(SUSPECTS_MAX)..=last).map(|number| lines.line(number));

        // The best candidate lets the parser get furthest.
        let candidates = suspects
            .clone()
            .map(|line| blanked(&text, line))
            .filter(|candidate| blanked_lines < BLANKED_MAX && *candidate != text);
        match candidates.max_by_key(|candidate| parse_strictly(candidate).err().unwrap_or(usize::MAX)) {
            Some(best) => text = best,
            None => return suspects.rev().find_map(|line| parse_strictly(&text[..line.start]).ok()),
        }
        blanked_lines += 1;
    }
}

fn blanked(text: &str, Span { start, end }: Span) -> String {
    [&text[..start], &" ".repeat(end - start), &text[end..]].concat()
}

/// Loads an application without its invalid parts. `can_drop` says whether a whole file may be left out.
pub(crate) fn load(
    files: &[SourceFile],
    overrides: &Overrides,
    can_drop: impl Fn(&str) -> bool,
) -> Option<App> {
    let mut files = files.to_vec();
    for _ in 0..ROUNDS_MAX {
        let errors = match application::load_files(&files, overrides) {
            Ok((app, _)) => return Some(app),
            Err(ApplicationError::Diagnostics(errors)) => errors,
            Err(_) => return None,
        };

        for SourceFile { path, text } in std::mem::take(&mut files) {
            let spans =
                Vec::from_iter(errors.iter().filter(|error| error.file == path).map(|error| error.span));
            match without(text, &spans) {
                Some(text) => files.push(SourceFile { path, text }),
                None if can_drop(&path) => {}
                None => return None,
            }
        }
    }
    None
}

/// The file as JSON, without the parts that have these errors. `None` if that is all of it.
fn without(text: String, errors: &[Span]) -> Option<String> {
    if errors.is_empty() {
        return Some(text);
    }

    let strict = parse_strictly(&text).ok();
    let is_valid_yaml = strict.is_some();
    let mut root = strict.or_else(|| parse(&text))?;

    let completed = with_sections(&root);
    if !is_valid_yaml || completed != root.to_json() {
        return Some(completed.to_string());
    }
    prune(&mut root, errors).then(|| with_sections(&root).to_string())
}

/// An aggregate gets the sections and the programs that are still to be written. Otherwise the types of their payloads would be lost.
fn with_sections(root: &Node) -> Value {
    let mut json = root.to_json();
    if root.field("aggregate").is_none() {
        return json;
    }

    for section in ["initial_state", "commands", "events"] {
        if !json[section].is_object() {
            json[section] = json!({});
        }
    }

    let mut require = |section: &str, name: &str, placeholder: Value| {
        if Name::parse(name).is_ok() && json[section][name].is_null() {
            json[section][name] = placeholder;
        }
    };
    for event in emitted_events(root).filter_map(Node::as_text) {
        require("events", event, json!({}));
    }
    for (command, _) in command_schemas(root).into_iter().flat_map(Node::entries) {
        require("commands", &command.text, json!({ "refusal": { "code": "missing", "message": "missing" } }));
    }
    json
}

pub(crate) fn command_schemas(root: &Node) -> Option<&Node> {
    root.field("schemas")?.field("commands")
}

/// The `type` of each event in the commands of an aggregate.
pub(crate) fn emitted_events(root: &Node) -> impl Iterator<Item = &Node> {
    let cases =
        root.field("commands").into_iter().flat_map(Node::entries).flat_map(|(_, program)| cases_of(program));
    cases
        .filter_map(|case| case.field("events"))
        .flat_map(Node::items)
        .filter_map(|event| event.field("type"))
}

/// A program is one case, a list of cases, or an object with such a list.
pub(crate) fn cases_of(program: &Node) -> impl Iterator<Item = &Node> {
    std::iter::once(program).chain(program.field("cases").unwrap_or(program).items())
}

/// Removes the innermost parts with errors. Returns `false` if the node itself must go.
fn prune(node: &mut Node, errors: &[Span]) -> bool {
    let has_error =
        |span: Span| errors.iter().any(|error| span.start <= error.start && error.end <= span.end);
    if !has_error(node.span) {
        return true;
    }

    let before = node.value.clone();
    match &mut node.value {
        Yaml::Map(entries) => {
            entries.retain_mut(|(key, value)| !errors.contains(&key.span) && prune(value, errors))
        }
        Yaml::List(items) => items.retain_mut(|item| prune(item, errors)),
        // If a required field were removed, its whole object would follow.
        scalar @ (Yaml::Text(_) | Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_)) => {
            *scalar = Yaml::Text(NO_VALUE.to_owned())
        }
    }
    node.value != before
}
