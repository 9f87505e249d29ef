//! An index of the stored events by their shapes. A shape is the paths of the fields of a payload, with their kinds in JSON.
//!
//! Most programs that work for one event work for all of its shape. So a plan tries a few examples of each, and reads only the new
//! events to keep the index current. The index has hashes, counts and sequences, but nothing of a payload.
//!
//! Limits: [`SHAPES_MAX`] shapes of one event type, and [`ALL_SHAPES_MAX`] of all. Further ones count as one.

use crate::manifest::CLAIMS;
use crate::wire::envelope::{COMMAND_REFUSED, EventMessage};
use crate::wire::id::{Name, derive_hex};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub const SHAPES_MAX: usize = 256;
pub const ALL_SHAPES_MAX: usize = 8_192;
/// Stands for the shapes beyond the limits.
const FURTHER: &str = "*";

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Shapes {
    /// Identifies the stream.
    pub stream: String,
    /// All messages up to this sequence are counted.
    pub last_seq: u64,
    /// By aggregate type, event type and the hash of the shape.
    types: BTreeMap<Name, BTreeMap<Name, BTreeMap<String, Shape>>>,
    #[serde(rename = "forms")]
    shapes: usize,
}

/// The number of events, and the sequences of the first one, of one in between, and of the last one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Shape(u64, [u64; 3]);

impl Shapes {
    #[must_use]
    pub fn of_stream(stream: String) -> Self {
        Self { stream, ..Self::default() }
    }

    pub fn add(&mut self, seq: u64, message: &EventMessage) {
        if message.aggregate.as_str() == CLAIMS {
            return;
        }

        let events = self.types.entry(message.aggregate.clone()).or_default();
        for event in &message.events {
            if event.is_erasure() || event.kind.as_str() == COMMAND_REFUSED {
                continue;
            }

            let shapes = events.entry(event.kind.clone()).or_default();
            let mut hash = hash_of(&event.payload);
            if !shapes.contains_key(&hash) {
                let has_space = shapes.len() < SHAPES_MAX && self.shapes < ALL_SHAPES_MAX;
                self.shapes += usize::from(has_space);
                hash = if has_space { hash } else { FURTHER.to_owned() };
            }

            let Shape(count, [_, between, last]) = shapes.entry(hash).or_insert(Shape(0, [seq; 3]));
            *count += 1;
            *last = seq;
            if count.is_power_of_two() {
                *between = seq;
            }
        }
    }

    /// The sequences of the examples, with their aggregate types.
    #[must_use]
    pub fn examples(&self) -> BTreeSet<(&Name, u64)> {
        let mut examples = BTreeSet::new();
        for (aggregate, events) in &self.types {
            let shapes = events.values().flat_map(BTreeMap::values);
            examples.extend(shapes.flat_map(|Shape(_, seqs)| seqs.map(|seq| (aggregate, seq))));
        }
        examples
    }

    /// Each aggregate type and event type, with its hashes and their counts.
    pub(super) fn types(&self) -> impl Iterator<Item = (&Name, &Name, BTreeMap<&str, u64>)> {
        self.types.iter().flat_map(|(aggregate, events)| {
            events.iter().map(move |(event, shapes)| {
                let counts = shapes.iter().map(|(hash, Shape(count, _))| (hash.as_str(), *count));
                (aggregate, event, crate::CollectTree::collect_tree(counts))
            })
        })
    }

    /// The number of events that have the shape of this one.
    pub(super) fn count_of(&self, aggregate: &Name, event: &Name, hash: &str) -> u64 {
        let shape = self.types.get(aggregate).and_then(|events| events.get(event)?.get(hash));
        shape.map_or(1, |Shape(count, _)| *count)
    }
}

/// Whether an event type has more shapes than the index.
pub(super) fn has_further(shapes: &BTreeMap<&str, u64>) -> bool {
    shapes.contains_key(FURTHER)
}

pub(super) fn hash_of(payload: &Value) -> String {
    format!("{:.10}", derive_hex(&["form", &shape_of(payload)]))
}

fn shape_of(value: &Value) -> String {
    match value {
        Value::Null => "n".to_owned(),
        Value::Bool(_) => "b".to_owned(),
        Value::Number(number) => if number.is_f64() { "f" } else { "i" }.to_owned(),
        Value::String(_) => "s".to_owned(),
        Value::Array(items) => {
            let mut shapes = Vec::from_iter(items.iter().map(shape_of));
            shapes.sort_unstable();
            shapes.dedup();
            format!("[{}]", shapes.join(","))
        }
        Value::Object(fields) => {
            let shapes = fields.iter().map(|(name, value)| format!("{name:?}:{}", shape_of(value)));
            format!("{{{}}}", Vec::from_iter(shapes).join(","))
        }
    }
}
