//! JSON in the hot paths of the machines, with few allocations; and the limits of its depth.
//!
//! serde compiles a type once for each kind of input: bytes, a string, a value. So the machines read their types only from bytes.
//!
//! Whatever was accepted can be read again. A row contains its input some levels deeper, so the limits of messages and
//! rows leave room for it:
//!
//! | levels | what | checked by |
//! |---|---|---|
//! | 120 | a payload of a client or an operator, a response of a service | [`check_payload_depth`] |
//! | 120 | a value that a program stores or publishes | the contracts of programs |
//! | 127 | a message of a stream; also what earlier releases accepted | the parser |
//! | 160 | the body of a dead letter, which can be a row | [`depth`] |
//! | 256 | a row | [`decode`] |

use crate::CollectTree;
use crate::halt::Halt;
use crate::store::{ReadTxn, Table};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::io;
use thiserror::Error;

/// The most levels of lists and objects in a payload. The rest of the parser's 127 levels is for the message around it.
pub const PAYLOAD_DEPTH_MAX: usize = 120;
/// The same for a value of a program. A manifest and its expressions cannot reach it, but a native program can.
pub const OUTPUT_DEPTH_MAX: usize = PAYLOAD_DEPTH_MAX;
/// The same for the body of a dead letter that is shown as JSON, or that an operator sets.
pub const DEAD_LETTER_DEPTH_MAX: usize = 160;
/// The same for a row. It keeps a damaged row from overflowing the stack.
const ROW_DEPTH_MAX: usize = 256;

/// The error for JSON with too many levels.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("{levels} levels of lists and objects; at most {max} are allowed")]
pub struct TooDeep {
    pub levels: usize,
    pub max: usize,
}

/// Encodes a row. The first buffer is large enough for a usual one.
pub fn encode(row: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1_024);
    serde_json::to_writer(&mut bytes, row).expect("a row serialises");
    bytes
}

/// Decodes a row. Every stored type that can contain a message or a payload must be read with it, because such a row can
/// be deeper than the parser allows by default.
///
/// # Errors
/// When the row is not a `T`.
pub fn decode<'r, T: Deserialize<'r>>(row: &'r [u8]) -> serde_json::Result<T> {
    // Nearly all rows are shallow, and need not be measured.
    let error = match serde_json::from_slice(row) {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    if depth(row) > ROW_DEPTH_MAX {
        return Err(error);
    }

    // The error may have come from the default limit of 127 levels. This depth is safe, so try again without that limit.
    let mut parser = serde_json::Deserializer::from_slice(row);
    parser.disable_recursion_limit();
    let value = T::deserialize(&mut parser)?;
    parser.end()?;
    Ok(value)
}

/// Reads a value as a `T`, by way of its text. It is slower than `serde_json::from_value`, but a large type that is also
/// read from rows needs no second parser.
///
/// # Errors
/// When the value is not a `T`.
pub fn decode_value<T: DeserializeOwned>(value: &Value) -> serde_json::Result<T> {
    decode(&encode(value))
}

/// The levels of lists and objects in a JSON text: 0 for `1`, and 2 for `[{}]`. The text need not be valid.
#[must_use]
pub fn depth(text: &[u8]) -> usize {
    let mut deepest = 0;
    let mut level = 0_usize;
    let mut is_in_string = false;
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match (is_in_string, *byte) {
            (_, b'"') => is_in_string = !is_in_string,
            (true, b'\\') => {
                bytes.next();
            }
            (false, b'[' | b'{') => {
                level += 1;
                deepest = level.max(deepest);
            }
            (false, b']' | b'}') => level = level.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

/// Checks the JSON text of a payload before it is parsed.
///
/// # Errors
/// When it has more than [`PAYLOAD_DEPTH_MAX`] levels.
pub fn check_payload_depth(text: &[u8]) -> Result<(), TooDeep> {
    let levels = depth(text);
    if levels > PAYLOAD_DEPTH_MAX { Err(TooDeep { levels, max: PAYLOAD_DEPTH_MAX }) } else { Ok(()) }
}

/// Whether the [`depth`] of a value is above `levels`.
#[must_use]
pub fn is_deeper_than(value: &Value, levels: usize) -> bool {
    let is_too_deep = |inner: &Value| is_deeper_than(inner, levels - 1);
    match value {
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => false,
        Value::Array(items) => levels == 0 || items.iter().any(is_too_deep),
        Value::Object(fields) => levels == 0 || fields.values().any(is_too_deep),
    }
}

/// Reads a record from the table `meta`.
pub fn read_meta<T: DeserializeOwned>(txn: &dyn ReadTxn, key: &[u8]) -> Result<Option<T>, Halt> {
    let record = txn.get(Table::Meta, key)?.map(decode).transpose();
    record.map_err(|error| Halt::Corrupt {
        table: Table::Meta,
        detail: format!("{}: {error}", String::from_utf8_lossy(key)),
    })
}

/// The size of a value as JSON, if it is more than `bytes_max`.
pub fn size_above(value: &Value, bytes_max: usize) -> Option<usize> {
    struct Counter(usize);
    impl io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    // The bound is cheap, and saves the serialisation of most values.
    if size_bound(value) <= bytes_max {
        return None;
    }

    let mut counter = Counter(0);
    serde_json::to_writer(&mut counter, value).expect("JSON values serialise");
    Some(counter.0).filter(|bytes| *bytes > bytes_max)
}

/// An upper bound of the size that reads no text. An escaped byte takes at most six.
fn size_bound(value: &Value) -> usize {
    match value {
        // No number has more characters.
        Value::Null | Value::Bool(_) | Value::Number(_) => 32,
        // The small numbers count quotes, brackets, colons and commas.
        Value::String(text) => 2 + 6 * text.len(),
        Value::Array(items) => items.iter().fold(2, |sum, item| sum + 1 + size_bound(item)),
        Value::Object(fields) => {
            fields.iter().fold(2, |sum, (name, value)| sum + 4 + 6 * name.len() + size_bound(value))
        }
    }
}

/// An object. It is built fastest if the names are sorted.
pub fn object<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect_tree())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Puts a value into lists and objects in turn.
    fn nested(inner: Value, levels: usize, name: &str) -> Value {
        (0..levels).fold(inner, |inner, level| {
            if level.is_multiple_of(2) { Value::Array(vec![inner]) } else { object([(name, inner)]) }
        })
    }

    #[test]
    fn a_damaged_row_is_an_error_at_any_depth() {
        let deep = encode(&nested(Value::Null, 200, "a"));
        for row in [vec![b'['; 1 << 20], [&deep[..], &b"1"[..]].concat(), deep[..deep.len() - 1].to_vec()] {
            assert!(decode::<Value>(&row).is_err());
        }
    }

    proptest::proptest! {
        #[test]
        fn a_row_is_measured_and_read_again(text in r#"[\[\]{}"\\a]{0,6}"#, levels in 1..=ROW_DEPTH_MAX) {
            let value = nested(text.as_str().into(), levels, &text);
            let row = encode(&value);
            proptest::prop_assert_eq!(depth(&row), levels);
            proptest::prop_assert_eq!(check_payload_depth(&row).is_ok(), levels <= PAYLOAD_DEPTH_MAX);
            proptest::prop_assert!(is_deeper_than(&value, levels - 1) && !is_deeper_than(&value, levels));
            proptest::prop_assert_eq!(decode::<Value>(&row).ok(), Some(value));
        }

        #[test]
        fn a_limit_is_exact(text in "[\\x00-\\x03a\"é]{0,9}", number: f64) {
            for value in [object([(&text, vec![text.clone()].into())]), number.into()] {
                let size = value.to_string().len();
                proptest::prop_assert_eq!((size_above(&value, size - 1), size_above(&value, size)), (Some(size), None));
            }
        }
    }
}
