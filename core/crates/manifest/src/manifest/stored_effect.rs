//! The stored form of an effect. Work that has begun keeps it after a deployment.
//!
//! That form is the manifest with its [`StoredTypes`], as JSON. An object is stored as a list of pairs, because the order of the
//! fields in a form or a query is a part of the request.

use super::types::stored::StoredTypes;
use super::{Delivery, EffectDef};
use crate::program::reader::Reader;
use crate::program::{Reads, shared_definitions};
use crate::source::yaml::{Key, Node, Span, Yaml};
use cloudlysis_machine::wire::id::derive_hex;
use serde_json::{Value, json};
use std::collections::BTreeMap;

impl EffectDef {
    /// Makes its stored form, after its types were inferred.
    pub(super) fn set_stored(&mut self, manifest: &Node, files: &BTreeMap<String, Value>) {
        let mut types = StoredTypes::of_programs(self.reads_mut());
        self.response.iter().for_each(|schema| types.add_files_of(schema, files));

        self.stored = json!([with_pairs(manifest), types]).to_string();
        self.hash = hash_of(&self.stored);
    }

    /// Reads a [`stored`](Self::stored) definition.
    ///
    /// # Errors
    /// A message that says why the definition is invalid.
    pub fn of_stored(stored: &str) -> Result<Self, String> {
        let (manifest, types): (Value, StoredTypes) =
            serde_json::from_str(stored).map_err(|error| error.to_string())?;
        let node = of_pairs(&manifest);

        let mut errors = Vec::new();
        let reader = Reader::new("an earlier definition of an effect", &mut errors).for_stored_definition();
        let mut reader = reader.with_schema_files(&types.files());
        shared_definitions::use_stored(&node, &mut reader);
        let definition = Self::read(&node, &mut reader);
        if let Some(error) = errors.first() {
            return Err(error.message.clone());
        }

        let mut definition = definition.ok_or("it is not the definition of an effect")?;
        types.restore(definition.reads_mut());
        stored.clone_into(&mut definition.stored);
        definition.hash = hash_of(stored);
        Ok(definition)
    }

    /// Its request and the meaning of its responses, with the limits and the times of the current definition.
    #[must_use]
    pub fn with_limits_of(self, current: &Self) -> Self {
        let Self { provider, upstream, delivery, response, succeeded, failed, stored, hash, .. } = self;

        let mut merged = current.clone();
        if delivery == Delivery::AtMostOnce {
            merged.delivery = delivery;
        }
        (merged.provider, merged.upstream, merged.response) = (provider, upstream, response);
        (merged.succeeded, merged.failed) = (succeeded, failed);
        (merged.stored, merged.hash) = (stored, hash);
        merged
    }

    fn reads_mut(&mut self) -> Vec<(String, &mut Reads)> {
        let templates = self.provider.templates_mut().into_iter().enumerate();
        templates.map(|(nth, template)| (nth.to_string(), &mut template.reads)).collect()
    }
}

/// It is short, because each unsettled effect has it.
fn hash_of(stored: &str) -> String {
    format!("{:.12}", derive_hex(&["effect", stored]))
}

fn with_pairs(node: &Node) -> Value {
    match &node.value {
        Yaml::Map(entries) => {
            let pairs = entries.iter().map(|(key, value)| json!([key.text, with_pairs(value)]));
            json!({ "pairs": Vec::from_iter(pairs) })
        }
        Yaml::List(items) => items.iter().map(with_pairs).collect(),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => node.to_json(),
    }
}

fn of_pairs(json: &Value) -> Node {
    let entry = |pair: &Value| {
        let key = Key { span: Span::default(), text: pair[0].as_str().unwrap_or_default().to_owned() };
        (key, of_pairs(&pair[1]))
    };
    let value = match (json["pairs"].as_array(), json.as_array()) {
        (Some(pairs), _) => Yaml::Map(pairs.iter().map(entry).collect()),
        (None, Some(items)) => Yaml::List(items.iter().map(of_pairs).collect()),
        (None, None) => return Node::of_json(json),
    };
    Node { span: Span::default(), text_offset: 0, value }
}
