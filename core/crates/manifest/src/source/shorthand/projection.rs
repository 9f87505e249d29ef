//! The shorthands of a projection: one `view_id` for all events, and an entry that is only a program.
//!
//! ```yaml
//! view_id: event.aggregate_id
//! on:
//!   order.placed: { set: { status: placed } }
//!   order.cancelled, order.expired: { delete: true }
//! ```

use super::{Expansion, entry, node_at};
use crate::source::yaml::{Key, Node, Yaml};

const VIEW_ID: &str = "view_id";
const PROJECT: &str = "project";
/// An entry without these fields is a program.
const OF_ENTRY: [&str; 3] = [PROJECT, VIEW_ID, "for_each"];
const OF_PROGRAM: [&str; 6] = ["view", "set", "delete", "when", "cases", "steps"];

pub(super) fn expand(root: &mut Node, expansion: &mut Expansion) {
    expansion.report_misspelt(root, &[VIEW_ID], "projection");
    let view_id = root.remove(VIEW_ID);
    let Some(on) = root.field_mut("on") else { return };
    expansion.split_triggers(on);

    let mut without_id = Vec::new();
    for (trigger, source) in on.entries_mut() {
        add_project(source, expansion);
        if source.field(VIEW_ID).is_none() {
            without_id.push((&*trigger, source));
        }
    }

    match (view_id, without_id.first()) {
        (Some((key, rule)), Some(_)) => {
            without_id.into_iter().for_each(|(_, source)| source.push((key.clone(), expansion.copy(&rule))));
        }
        (Some((key, _)), None) => {
            let message = "no entry of `on` uses this `view_id`";
            expansion.error(
                key.span,
                message.to_owned(),
                "it applies to the entries that have no `view_id` of their own",
            );
        }
        (None, Some((trigger, _))) => report_missing_id(trigger, expansion),
        (None, None) => {}
    }
}

/// Makes a program the `project` of its entry.
fn add_project(source: &mut Node, expansion: &mut Expansion) {
    if source.field(VIEW_ID).is_none() {
        expansion.report_misspelt(source, &[VIEW_ID], "source of a projection");
    }
    if OF_ENTRY.iter().all(|name| source.field(name).is_none()) {
        *source = node_at(source.span, Yaml::Map(vec![entry(PROJECT, source.clone())]));
        return;
    }

    let misplaced =
        OF_PROGRAM.iter().find_map(|name| source.key(name)).filter(|_| source.field(PROJECT).is_none());
    if let Some(key) = misplaced {
        let message = format!("`{}` belongs under `project` here", key.text);
        expansion.error(
            key.span,
            message,
            "an entry with its own `view_id` or `for_each` has its program under `project`",
        );
    }
}

/// There is no default, because a guessed id would write the wrong row without an error.
fn report_missing_id(trigger: &Key, expansion: &mut Expansion) {
    // An earlier error may be a misspelt `view_id`.
    if expansion.errors.is_empty() {
        let help = "add `view_id: event.aggregate_id` above `on`, for one row for each aggregate";
        expansion.error(
            trigger.span,
            format!("no `view_id` says which row `{}` changes", trigger.text),
            help,
        );
    }
}
