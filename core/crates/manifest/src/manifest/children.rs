//! Checks the steps that start child sagas.
//!
//! No saga may start itself, directly or through others. So a tree of instances is never deeper than the number of sagas.

use super::parts::Kind;
use super::{SagaDef, Trigger, WorkKind};
use crate::program::reader::Reader;
use crate::source::yaml::Span;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeSet;

/// Checks the step of `parent` at `span`, which starts `child`.
pub(super) fn check_step(
    sagas: &Kind<SagaDef>,
    parent: &Name,
    child: &SagaDef,
    span: Span,
    reader: &mut Reader<'_>,
) {
    let name = &child.name;
    if !child.starts_on_parent {
        let help = format!("add `{}` to its `starts_on` and its `on_event`", Trigger::PARENT_STARTED);
        reader.error(span, format!("saga `{name}` cannot be started by another saga"), Some(help));
    }
    if descendants(sagas, name).contains(parent) {
        let help = "repeat the step in the parent, for example after a timer".to_owned();
        reader.error(span, format!("saga `{parent}` would start itself, through `{name}`"), Some(help));
    }
}

/// A saga, and all that it starts directly or through others.
fn descendants<'s>(sagas: &'s Kind<SagaDef>, first: &'s Name) -> BTreeSet<&'s Name> {
    let mut found: BTreeSet<_> = [first].collect_tree();
    let mut unvisited = vec![first];
    while let Some(name) = unvisited.pop() {
        for (_, kind) in sagas.get(name).into_iter().flat_map(SagaDef::steps) {
            if let WorkKind::Saga { saga } = kind
                && found.insert(saga)
            {
                unvisited.push(saga);
            }
        }
    }
    found
}
