//! Finds the job in the beginning of a `complete` request whose body is too large to be read.
//!
//! Limit: `id` and `lease` must come before the large `result`.

use serde::Deserializer;
use serde::de::{IgnoredAny, MapAccess, Visitor};
use std::fmt;

#[derive(Default)]
struct Found {
    id: Option<String>,
    lease: Option<String>,
}

impl<'de> Visitor<'de> for &mut Found {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        while let Some(name) = fields.next_key::<String>()? {
            match name.as_str() {
                "id" => self.id = Some(fields.next_value()?),
                "lease" => self.lease = Some(fields.next_value()?),
                _ => drop(fields.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }
}

pub(super) fn id_and_lease(beginning: &[u8]) -> Option<(String, String)> {
    let mut found = Found::default();

    // The text ends inside the result, so an error is expected.
    drop(serde_json::Deserializer::from_slice(beginning).deserialize_map(&mut found));
    found.id.zip(found.lease)
}
