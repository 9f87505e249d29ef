//! Names in test files: they must exist in the application.

use crate::named::Named;
use cloudlysis_core::manifest::{AggregateDef, App};
use cloudlysis_core::program::reader::Reader;
use cloudlysis_core::source::suggest::closest;
use cloudlysis_core::source::yaml::{Node, Span, Yaml};
use cloudlysis_core::wire::id::{EntityId, IdError, Name, TenantId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The value, or an error at the node.
pub(crate) fn parsed<T>(value: Result<T, IdError>, node: &Node, reader: &mut Reader<'_>) -> Option<T> {
    value.map_err(|error| reader.error(node.span, error.to_string(), None)).ok()
}

/// Reads an id. A number is an error with the text as a proposal: ids are texts.
pub(crate) fn id(node: &Node, reader: &mut Reader<'_>) -> Option<EntityId> {
    if let Yaml::Int(_) | Yaml::Float(_) = node.value {
        let help = format!("write `\"{}\"`", node.to_json());
        reader.error(node.span, "an id must be a string, but this is a number".into(), Some(help));
        return None;
    }
    let text = reader.text(node)?;
    parsed(EntityId::parse(&text), node, reader)
}

/// Adds an error for an unknown name, with the most similar known name.
pub(crate) fn unknown<'k>(
    message: String,
    name: &str,
    known: impl IntoIterator<Item = &'k str>,
    span: Span,
    reader: &mut Reader<'_>,
) {
    let known: Vec<&str> = known.into_iter().collect();
    let help = match closest(name, known.iter().copied()) {
        Some(close) => format!("did you mean `{close}`?"),
        None if known.is_empty() => "the application defines none".to_owned(),
        None => format!("known: {}", known.join(", ")),
    };
    reader.error(span, message, Some(help));
}

/// Finds a definition by its name.
pub(crate) fn find<'a, D>(
    word: &str,
    text: &str,
    defs: &'a BTreeMap<Name, Arc<D>>,
    span: Span,
    reader: &mut Reader<'_>,
) -> Option<(Name, &'a Arc<D>)> {
    let found = Name::parse(text).ok().and_then(|name| defs.get_key_value(&name));
    if found.is_none() {
        unknown(format!("unknown {word} `{text}`"), text, defs.keys().map(Name::as_str), span, reader);
    }
    found.map(|(name, def)| (name.clone(), def))
}

/// Splits `FIRST.SECOND`.
fn split<'t>(text: &'t str, form: &str, span: Span, reader: &mut Reader<'_>) -> Option<(&'t str, &'t str)> {
    let parts = text.split_once('.');
    if parts.is_none() {
        reader.error(span, format!("`{text}` does not have the form `{form}`"), None);
    }
    parts
}

/// Reads `AGGREGATE.COMMAND`.
pub(crate) fn command(node: &Node, app: &App, reader: &mut Reader<'_>) -> Option<(Name, Name)> {
    let text = reader.text(node)?;
    let (kind, command) = split(&text, "aggregate.command", node.span, reader)?;
    let (kind, def) = find("aggregate", kind, &app.aggregates, node.span, reader)?;
    Some((kind.clone(), member(&kind, "command", command, &def.commands, node.span, reader)?))
}

/// Reads `AGGREGATE.EVENT`.
pub(crate) fn event(node: &Node, app: &App, reader: &mut Reader<'_>) -> Option<(Name, Name)> {
    let text = reader.text(node)?;
    let (kind, event) = split(&text, "aggregate.event", node.span, reader)?;
    let (kind, def) = find("aggregate", kind, &app.aggregates, node.span, reader)?;
    check_renamed(&kind, event, def, node.span, reader)?;
    if def.has_event(event) {
        return Some((kind, Name::parse(event).ok()?));
    }
    Some((kind.clone(), member(&kind, "event", event, &def.events, node.span, reader)?))
}

/// Adds an error and returns `None` if this is the old name of a renamed event.
fn check_renamed(
    kind: &Name,
    event: &str,
    def: &AggregateDef,
    span: Span,
    reader: &mut Reader<'_>,
) -> Option<()> {
    let Some(today) = Name::parse(event).ok().and_then(|event| def.renamed.get(&event)) else {
        return Some(());
    };
    let help = format!("use the new name: `{kind}.{today}`");
    reader.error(span, format!("event `{event}` of `{kind}` was renamed to `{today}`"), Some(help));
    None
}

/// Finds a command or an event of an aggregate.
fn member<D>(
    kind: &Name,
    word: &str,
    text: &str,
    members: &BTreeMap<Name, D>,
    span: Span,
    reader: &mut Reader<'_>,
) -> Option<Name> {
    let found = Name::parse(text).ok().filter(|name| members.contains_key(name));
    if found.is_none() {
        let known = members.keys().map(Name::as_str);
        unknown(format!("`{kind}` has no {word} `{text}`"), text, known, span, reader);
    }
    found
}

/// Reads `SAGA.SIGNAL`.
pub(crate) fn signal(node: &Node, app: &App, reader: &mut Reader<'_>) -> Option<(Name, Name)> {
    use cloudlysis_core::manifest::Trigger;
    let text = reader.text(node)?;
    let (saga, signal) = split(&text, "saga.signal", node.span, reader)?;
    let (saga, def) = find("saga", saga, &app.sagas, node.span, reader)?;

    let known: Vec<&Name> = def
        .on_event
        .keys()
        .filter_map(|trigger| match trigger {
            Trigger::Signal { signal } => Some(signal),
            Trigger::Event { .. }
            | Trigger::Work { .. }
            | Trigger::Timer { .. }
            | Trigger::Schedule { .. }
            | Trigger::Parent { .. } => None,
        })
        .collect();

    let found = known.iter().find(|name| name.as_str() == signal).map(|name| (*name).clone());
    if found.is_none() {
        let known = known.into_iter().map(Name::as_str);
        unknown(format!("saga `{saga}` has no signal `{signal}`"), signal, known, node.span, reader);
    }
    Some((saga, found?))
}

/// Reads `NAME/ID`, as in `bookings/b-1`.
pub(crate) fn of_id<D>(
    word: &str,
    text: &str,
    defs: &BTreeMap<Name, Arc<D>>,
    span: Span,
    reader: &mut Reader<'_>,
) -> Option<(Name, EntityId)> {
    let Some((name, id)) = text.split_once('/') else {
        reader.error(span, format!("`{text}` does not have the form `{word}/id`"), None);
        return None;
    };
    let (name, _) = find(word, name, defs, span, reader)?;
    let id = EntityId::parse(id).map_err(|error| reader.error(span, error.to_string(), None)).ok()?;
    Some((name, id))
}

pub(crate) fn tenant(node: &Node, reader: &mut Reader<'_>) -> Option<TenantId> {
    let text = reader.text(node)?;
    parsed(TenantId::of_name(&text), node, reader)
}

/// Reads the name of a value of an enum.
pub(crate) fn one_of<T: Named>(word: &str, node: &Node, reader: &mut Reader<'_>) -> Option<T> {
    let text = reader.text(node)?;
    let value = T::parse(&text);
    if value.is_none() {
        unknown(format!("unknown {word} `{text}`"), &text, T::names(), node.span, reader);
    }
    value
}
