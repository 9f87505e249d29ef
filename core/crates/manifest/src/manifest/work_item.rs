//! Reads the work items of a saga: their names, and which command, effect, read or child saga each one is.
//!
//! Names and targets are literals, so that `validate` can check them. One name has one target in a whole saga.

use super::for_rows;
use super::native::ASKS;
use super::trigger::WorkKind;
use crate::program::contract::ReadSource;
use crate::program::reader::{Fields, Reader};
use crate::source::yaml::{Node, Span, Yaml};
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeMap;

/// Collects the work items in the `work` sections of a program. Their names are literals, so that references to them can be
/// checked.
pub(super) fn collect_works(
    program: &Node,
    out: &mut BTreeMap<Name, (WorkKind, Span)>,
    reader: &mut Reader<'_>,
) {
    match &program.value {
        Yaml::List(cases) => cases.iter().for_each(|case| collect_works(case, out, reader)),
        Yaml::Map(entries) => {
            for (key, value) in entries {
                match key.text.as_str() {
                    "cases" => collect_works(value, out, reader),
                    "work" => {
                        for item in reader.items(value) {
                            let work = read_work(item, Item::Written, reader);
                            declare(work, item.span, out, reader);
                        }
                    }
                    // A native program has no `work` section. It declares its work items in `asks`.
                    ASKS => {
                        for item in reader.items(value) {
                            // The errors are reported when the program itself is read.
                            let mut errors = Vec::new();
                            let ask = read_work(item, Item::Declared, &mut Reader::new("", &mut errors));
                            declare(ask, item.span, out, reader);
                        }
                    }
                    _ => {}
                }
            }
        }
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => {}
    }
}

/// How a work item appears in a manifest: with all its fields (`work`), or only as a declaration (`asks`).
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Item {
    Written,
    Declared,
}

/// Reads the name of a work item, and its target. Its other fields are only allowed here: they are
/// compiled with the program.
pub(super) fn read_work(item: &Node, form: Item, reader: &mut Reader<'_>) -> Option<(Name, WorkKind)> {
    let mut fields = Fields::of(item, "work item", reader);
    if form == Item::Written {
        fields.allow("for");
        fields.allow("if");
        fields.allow("item");
        fields.allow(for_rows::FIELD);
        fields.allow("at_once");
        ["id", "payload", "undo"].into_iter().for_each(|name| fields.allow_shorthand(name));
    }
    let name = fields.required("name", reader).and_then(|node| reader.name(node));
    let command = fields.optional("command");
    let effect = fields.optional("effect");
    let read = fields.optional("read");
    let saga = fields.optional("saga");
    fields.finish(reader);

    let kind = match (command, effect, read, saga) {
        (Some(node), None, None, None) => read_command(node, form, reader),
        (None, Some(node), None, None) => read_effect(node, form, reader),
        (None, None, Some(node), None) => read_source(node, form, reader),
        (None, None, None, Some(node)) => read_child(node, form, reader),
        _ => {
            let message = "a work item must have one of `command`, `effect`, `read` and `saga`";
            reader.error(item.span, message.into(), None);
            None
        }
    };
    name.zip(with_rows(item, kind?, reader))
}

/// The kind of a work item that may have `for_rows`.
fn with_rows(item: &Node, kind: WorkKind, reader: &mut Reader<'_>) -> Option<WorkKind> {
    let Some(section) = item.field(for_rows::FIELD) else {
        if let Some(at_once) = item.field("at_once") {
            reader.error(at_once.span, "`at_once` needs `for_rows`".into(), None);
        }
        return Some(kind);
    };

    if let Some(each) = item.field("for") {
        let help = "test for the whole list in the filter: `field in $list`".to_owned();
        reader.error(each.span, "`for` and `for_rows` cannot be used together".into(), Some(help));
    }
    let WorkKind::Command { aggregate, command } = kind else {
        let help = "send a command, and let its event start a saga".to_owned();
        reader.error(section.span, "`for_rows` can only send commands".into(), Some(help));
        return None;
    };
    Some(WorkKind::ForRows { view: for_rows::read_view(section, reader)?, aggregate, command })
}

/// Reads the `command` of a work item. A declaration has no id and no payload.
fn read_command(node: &Node, form: Item, reader: &mut Reader<'_>) -> Option<WorkKind> {
    let mut fields = Fields::of(node, "command of a work item", reader);
    let aggregate = fields.required("aggregate", reader).and_then(|node| reader.name(node));
    let command = fields.required("name", reader).and_then(|node| reader.name(node));
    if form == Item::Written {
        fields.check_present("id", reader);
        fields.allow("payload");
    }
    fields.finish(reader);
    Some(WorkKind::Command { aggregate: aggregate?, command: command? })
}

/// Reads the `effect` of a work item. A declaration has no payload.
fn read_effect(node: &Node, form: Item, reader: &mut Reader<'_>) -> Option<WorkKind> {
    let mut fields = Fields::of(node, "effect of a work item", reader);
    let effect = fields.required("name", reader).and_then(|node| reader.name(node));
    if form == Item::Written {
        fields.allow("payload");
    }
    fields.finish(reader);
    Some(WorkKind::Effect { effect: effect? })
}

/// Reads the `read` of a work item. A declaration has no id.
fn read_source(node: &Node, form: Item, reader: &mut Reader<'_>) -> Option<WorkKind> {
    let mut fields = Fields::of(node, "read of a work item", reader);
    let aggregate = fields.optional("aggregate");
    let view = fields.optional("view");
    if form == Item::Written {
        fields.check_present("id", reader);
    }
    fields.finish(reader);

    let source = match (aggregate, view) {
        (Some(name), None) => ReadSource::Aggregate(reader.name(name)?),
        (None, Some(name)) => ReadSource::View(reader.name(name)?),
        (None, None) | (Some(_), Some(_)) => {
            reader.error(node.span, "`read` must have either an `aggregate` or a `view`".into(), None);
            return None;
        }
    };
    Some(WorkKind::Read { source })
}

/// Reads the `saga` of a work item. A declaration has no id and no payload.
fn read_child(node: &Node, form: Item, reader: &mut Reader<'_>) -> Option<WorkKind> {
    let mut fields = Fields::of(node, "child saga of a work item", reader);
    let saga = fields.required("name", reader).and_then(|node| reader.name(node));
    if form == Item::Written {
        fields.allow("id");
        fields.allow("payload");
    }
    fields.finish(reader);
    Some(WorkKind::Saga { saga: saga? })
}

/// Adds a work item. It is an error if the same name is already used for another target.
fn declare(
    work: Option<(Name, WorkKind)>,
    span: Span,
    out: &mut BTreeMap<Name, (WorkKind, Span)>,
    reader: &mut Reader<'_>,
) {
    if let Some((name, kind)) = work {
        match out.get(&name) {
            Some((known, _)) if *known != kind => {
                let message = format!("work item `{name}` is already defined differently in this saga");
                reader.error(span, message, Some("give one of the two another `name`".into()));
            }
            Some((WorkKind::ForRows { .. }, _)) => {
                let message = format!("work item `{name}` has `for_rows`, so it can be written only once");
                reader.error(span, message, Some("choose another name".into()));
            }
            _ => {
                out.insert(name, (kind, span));
            }
        }
    }
}
