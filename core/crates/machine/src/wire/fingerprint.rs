//! The fingerprint of a command: a short hash of its name and payload. With it, a node detects a different command that
//! is sent with an id that was already used.
//!
//! The fingerprint is a header of the command's events ([`COMMAND_FINGERPRINT`](super::headers::COMMAND_FINGERPRINT)),
//! so every aggregate node can read it. Events of release 0.1.0 have no fingerprint; their commands are not compared.
//!
//! The order of fields in an object does not matter. Numbers are compared as they are written: `1` is not `1.0`.

use super::id::{Name, hash_of_parts};
use crate::CollectTree;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;

const USUAL_PAYLOAD_BYTES: usize = 256;

/// 64 bits of a hash of a command's name and payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Computes the fingerprint of a command.
    #[must_use]
    pub fn of(name: &Name, payload: &Value) -> Self {
        let mut canonical = Vec::with_capacity(USUAL_PAYLOAD_BYTES);
        write_canonical(payload, &mut canonical);
        let hash = hash_of_parts([b"command", name.as_str().as_bytes(), &canonical]);
        Self::from_bytes(*hash.first_chunk().expect("a hash is longer"))
    }

    /// Parses the hexadecimal form that `Display` prints.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // `from_str_radix` alone would also accept a sign, or fewer digits.
        let is_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_hex {
            return None;
        }
        u64::from_str_radix(text, 16).ok().map(Self)
    }

    /// The form in which store rows contain it.
    #[must_use]
    pub const fn to_bytes(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// The inverse of [`to_bytes`](Self::to_bytes).
    #[must_use]
    pub const fn from_bytes(bytes: [u8; 8]) -> Self {
        Self(u64::from_be_bytes(bytes))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Writes the text that is hashed: like JSON, with the fields of every object sorted by name and a comma after each item.
fn write_canonical(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Array(items) => {
            out.push(b'[');
            for item in items {
                write_canonical(item, out);
                out.push(b',');
            }
            out.push(b']');
        }
        Value::Object(fields) => {
            out.push(b'{');
            for (name, value) in fields.iter().collect_tree::<BTreeMap<_, _>>() {
                serde_json::to_writer(&mut *out, name).expect("writing to memory");
                out.push(b':');
                write_canonical(value, out);
                out.push(b',');
            }
            out.push(b'}');
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            serde_json::to_writer(out, value).expect("writing to memory");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(name: &str, payload: &str) -> Fingerprint {
        Fingerprint::of(&name.parse().expect("a name"), &serde_json::from_str(payload).expect("JSON"))
    }

    #[test]
    fn only_the_order_of_fields_is_ignored() {
        let fingerprint = of("place", r#"{"a":1,"b":[{"c":null,"d":"x"}]}"#);
        assert_eq!(fingerprint, of("place", r#"{ "b": [{"d":"x","c":null}], "a": 1 }"#));
        for (name, payload) in [
            ("cancel", r#"{"a":1,"b":[{"c":null,"d":"x"}]}"#),
            ("place", r#"{"a":1,"b":[{"c":null,"d":"y"}]}"#),
            ("place", r#"{"a":1,"b":[{"c":null},{"d":"x"}]}"#),
            ("place", r#"{"a":"1","b":[{"c":null,"d":"x"}]}"#),
            ("place", "null"),
        ] {
            assert_ne!(fingerprint, of(name, payload), "{name} {payload}");
        }
    }

    #[test]
    fn a_fingerprint_can_be_parsed_and_stored() {
        let fingerprint = of("place", "{}");
        assert_eq!(Fingerprint::parse(&fingerprint.to_string()), Some(fingerprint));
        assert_eq!(Fingerprint::from_bytes(fingerprint.to_bytes()), fingerprint);
        for bad in ["", "12", "+123456789abcdef", "0123456789abcdefg"] {
            assert_eq!(Fingerprint::parse(bad), None, "{bad}");
        }
    }
}
