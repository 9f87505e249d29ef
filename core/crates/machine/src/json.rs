//! JSON in the hot paths of the machines, with few allocations.

use crate::halt::Halt;
use crate::store::{ReadTxn, Table};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::io;

/// Encodes a row. The first buffer is large enough for a usual one.
pub fn encode(row: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1_024);
    serde_json::to_writer(&mut bytes, row).expect("a row serialises");
    bytes
}

/// Reads a record from the table `meta`.
pub fn read_meta<T: DeserializeOwned>(txn: &dyn ReadTxn, key: &[u8]) -> Result<Option<T>, Halt> {
    let record = txn.get(Table::Meta, key)?.map(serde_json::from_slice).transpose();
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
    Value::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_limit_is_exact(text in "[\\x00-\\x03a\"é]{0,9}", number: f64) {
            for value in [object([(&text, vec![text.clone()].into())]), number.into()] {
                let size = value.to_string().len();
                proptest::prop_assert_eq!((size_above(&value, size - 1), size_above(&value, size)), (Some(size), None));
            }
        }
    }
}
