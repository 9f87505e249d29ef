//! Writes as bytes. Journals and backups store them like this, so the format never changes.
//!
//! ```text
//! write    kind 1 │ name bytes 1 │ table │ key bytes 2 │ key │ value bytes 4 │ value     (the last two of a put only)
//! ```

use super::{Table, Write};
use thiserror::Error;

const PUT: u8 = 1;
const DELETE: u8 = 2;

/// Each text follows the name of what was read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DecodeError {
    #[error("contains an unknown table: it was written by a later release")]
    UnknownTable,
    #[error("contains an unknown operation: it was written by a later release")]
    UnknownKind,
    #[error("contains an incomplete operation")]
    Incomplete,
}

/// Appends a write.
///
/// # Panics
/// If its key or its value is far above the limits of a store.
pub fn push(bytes: &mut Vec<u8>, write: Write<'_>) {
    let (kind, table, key, value) = match write {
        Write::Put { table, key, value } => (PUT, table, key, Some(value)),
        Write::Delete { table, key } => (DELETE, table, key, None),
    };

    let name = table.name().as_bytes();
    bytes.push(kind);
    bytes.push(u8::try_from(name.len()).expect("names of tables are short"));
    bytes.extend_from_slice(name);
    bytes.extend_from_slice(&u16::try_from(key.len()).expect("keys are bounded").to_be_bytes());
    bytes.extend_from_slice(key);
    if let Some(value) = value {
        bytes.extend_from_slice(&u32::try_from(value.len()).expect("values are bounded").to_be_bytes());
        bytes.extend_from_slice(value);
    }
}

/// The writes in order. Nothing follows an error.
pub fn decode(mut bytes: &[u8]) -> impl Iterator<Item = Result<Write<'_>, DecodeError>> {
    std::iter::from_fn(move || {
        (!bytes.is_empty()).then(|| take_write(&mut bytes).inspect_err(|_| bytes = &[]))
    })
}

fn take_write<'b>(bytes: &mut &'b [u8]) -> Result<Write<'b>, DecodeError> {
    let [kind, name_bytes] = take_array(bytes)?;
    let name = take(bytes, name_bytes.into())?;
    let table = Table::ALL.iter().copied().find(|table| table.name().as_bytes() == name);
    let table = table.ok_or(DecodeError::UnknownTable)?;

    let key_bytes = u16::from_be_bytes(take_array(bytes)?);
    let key = take(bytes, key_bytes.into())?;
    match kind {
        PUT => {
            let value_bytes = u32::from_be_bytes(take_array(bytes)?);
            let value = take(bytes, usize::try_from(value_bytes).unwrap_or(usize::MAX))?;
            Ok(Write::Put { table, key, value })
        }
        DELETE => Ok(Write::Delete { table, key }),
        _ => Err(DecodeError::UnknownKind),
    }
}

fn take<'b>(bytes: &mut &'b [u8], count: usize) -> Result<&'b [u8], DecodeError> {
    bytes.split_off(..count).ok_or(DecodeError::Incomplete)
}

fn take_array<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], DecodeError> {
    take(bytes, N)?.try_into().map_err(|_| DecodeError::Incomplete)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn writes_are_read_back_and_no_changed_byte_causes_a_panic(
            table in proptest::sample::select(Table::ALL),
            key in vec(any::<u8>(), 1..20),
            value in vec(any::<u8>(), 0..20),
            at: prop::sample::Index,
            byte: u8,
        ) {
            let writes = [Write::Put { table, key: &key, value: &value }, Write::Delete { table, key: &key }];
            let mut bytes = Vec::new();
            writes.into_iter().for_each(|write| push(&mut bytes, write));
            assert_eq!(Vec::from_iter(decode(&bytes)), writes.map(Ok));
            assert_eq!(decode(&bytes[..bytes.len() - 1]).last(), Some(Err(DecodeError::Incomplete)));

            *at.get_mut(&mut bytes) = byte;
            decode(&bytes).for_each(drop);
        }
    }
}
