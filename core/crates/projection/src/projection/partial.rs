//! Decodes some fields of a JSON object, and skips the others without allocations.

use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::{Map, Value};
use std::fmt;

/// `None` if it is no object, or one of its names has an escape.
pub(crate) fn decode(json: &[u8], names: &[&str]) -> Option<Value> {
    serde_json::Deserializer::from_str(str::from_utf8(json).ok()?).deserialize_map(Only(names)).ok()
}

struct Only<'n>(&'n [&'n str]);

impl<'de> Visitor<'de> for Only<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let mut found = Map::new();
        while let Some(name) = fields.next_key::<&str>()? {
            if self.0.contains(&name) {
                found.insert(name.to_owned(), fields.next_value()?);
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found.into())
    }
}
