//! The outline of a saga: which steps and timers can follow each trigger, in any of its cases. Diagrams are drawn from it.
//!
//! It is read from the stored form of the manifest when it is needed. A native program declares its steps and timers,
//! but not whether it completes.

use super::work_item::collect_works;
use super::{SagaDef, Trigger, native, timer};
use crate::program::reader::Reader;
use crate::source::yaml::{Node, Yaml};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeMap;

/// What one program of a saga can do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProgramOutline {
    pub steps: Vec<Name>,
    pub timers: Vec<Name>,
    pub completes: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SagaOutline {
    pub on_event: BTreeMap<Trigger, ProgramOutline>,
    /// By the step that is compensated.
    pub compensation: BTreeMap<Name, ProgramOutline>,
}

impl ProgramOutline {
    pub(super) fn of(program: &Node) -> Self {
        // The manifest was checked when it was loaded.
        let mut errors = Vec::new();
        let mut reader = Reader::new("", &mut errors);

        let mut steps = BTreeMap::new();
        collect_works(program, &mut steps, &mut reader);

        let mut timers = BTreeMap::new();
        timer::collect(program, &mut timers, &mut reader);
        native::timers_set(program, &mut timers, &mut reader);

        let ends = timer::sections(program, "complete");
        let completes = ends.iter().any(|end| !matches!(end.value, Yaml::Bool(false) | Yaml::Null));
        Self { steps: steps.into_keys().collect(), timers: timers.into_keys().collect(), completes }
    }
}

/// The outlines of the programs with these keys in one section of a manifest.
fn programs<'k, K: Clone + Ord + ToString + 'k>(
    section: Option<&Node>,
    keys: impl Iterator<Item = &'k K>,
) -> BTreeMap<K, ProgramOutline> {
    let outline = |key: &K| Some((key.clone(), ProgramOutline::of(section?.field(&key.to_string())?)));
    keys.filter_map(outline).collect_tree()
}

impl SagaDef {
    #[must_use]
    pub fn outline(&self) -> SagaOutline {
        let manifest = Node::of_json(&serde_json::from_str(&self.canonical).unwrap_or_default());
        SagaOutline {
            on_event: programs(manifest.field("on_event"), self.on_event.keys()),
            compensation: programs(manifest.field("compensation"), self.compensation.keys()),
        }
    }
}
