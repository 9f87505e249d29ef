//! What a stored definition needs of the rest of its application, so that it gives the same results for ever.
//!
//! It is stored with sagas and views, and is a part of the hashes of views and states. A view or a state whose results do not
//! depend on types has none, so its hash is that of earlier releases, and it is not computed again.

use crate::cel::Shapes;
use crate::manifest::Pin;
use crate::program::Reads;
use crate::program::payload::PayloadSchema;
use crate::source::yaml::Node;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Its field in the stored manifest of a view.
pub(in crate::manifest) const FIELD: &str = "types";

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::manifest) struct StoredTypes {
    /// The shapes of the inputs, by program. Each program that calculates has an entry.
    inputs: BTreeMap<String, Shapes>,
    /// The schemas of responses, by effect.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::manifest) responses: BTreeMap<Name, Value>,
    /// The schema files that its schemas use, by path.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    files: BTreeMap<String, Value>,
    /// See [`SagaDef::found_fields`](crate::manifest::SagaDef).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(in crate::manifest) found_fields: BTreeMap<String, BTreeSet<String>>,
    /// That of a saga. Earlier releases have stored none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(in crate::manifest) pin: Option<Pin>,
}

impl StoredTypes {
    pub(in crate::manifest) fn of_programs(programs: Vec<(String, &mut Reads)>) -> Self {
        let inputs = programs.into_iter().filter_map(|(name, reads)| Some((name, reads.shapes()?.clone())));
        Self { inputs: inputs.collect_tree(), ..Self::default() }
    }

    /// The same for the programs of a view or a state.
    pub(in crate::manifest) fn of_fold(programs: Vec<(String, &mut Reads)>) -> Self {
        let depends_on_types = programs.iter().any(|(_, reads)| reads.depends_on_types());
        if depends_on_types { Self::of_programs(programs) } else { Self::default() }
    }

    /// Reads the field of a stored definition. One of an earlier release has none.
    pub(in crate::manifest) fn of_definition(definition: &Node) -> Option<Self> {
        definition
            .field(FIELD)
            .map_or_else(|| Some(Self::default()), |types| serde_json::from_value(types.to_json()).ok())
    }

    /// Keeps the files that a schema needs, also the one that it is.
    pub(in crate::manifest) fn add_files_of(
        &mut self,
        schema: &PayloadSchema,
        all: &BTreeMap<String, Value>,
    ) {
        let own = all.iter().filter(|(_, file)| **file == schema.source);
        self.files.extend(own.chain(schema.files()).map(|(path, file)| (path.clone(), file.clone())));
    }

    pub(in crate::manifest) fn files(&self) -> Arc<BTreeMap<String, Value>> {
        Arc::new(self.files.clone())
    }

    /// Gives the programs of a stored definition their shapes.
    pub(in crate::manifest) fn restore(&self, programs: Vec<(String, &mut Reads)>) {
        for (name, reads) in programs {
            reads.set_shapes(self.inputs.get(&name).cloned().unwrap_or_default());
        }
    }

    /// Its JSON; `None` if it is empty.
    pub(in crate::manifest) fn to_json(&self) -> Option<Value> {
        (*self != Self::default()).then(|| json!(self))
    }
}
