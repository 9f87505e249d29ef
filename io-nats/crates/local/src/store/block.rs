//! A block: small rows in key order, as one value that fills one page of LMDB.
//!
//! ```text
//! block   row │ row │ …
//! row     bytes shared with the previous key 1 │ further key bytes 1 │ value bytes 1 │ rest of the key │ value
//! ```
//!
//! Limit: a key and a value have at most 255 bytes each.

use heed::{Error, MdbError};
use std::cmp::Ordering;

/// A page of 4 KiB, less its header.
pub(super) const BYTES_MAX: usize = 4096 - 16;
const ROW_HEADER_BYTES: usize = 3;

/// A key and its value.
pub(super) type Row<'v> = (Vec<u8>, &'v [u8]);

#[derive(Default)]
pub(super) struct Block {
    pub(super) last_key: Vec<u8>,
    pub(super) bytes: Vec<u8>,
}

struct EncodedRow<'b> {
    shared: usize,
    rest_of_key: &'b [u8],
    value: &'b [u8],
}

pub(super) fn can_hold(key: &[u8], value: &[u8]) -> bool {
    key.len().max(value.len()) <= u8::MAX.into()
}

fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// Takes the first row off a block. `None` if it is incomplete.
fn take_row<'b>(block: &mut &'b [u8]) -> Option<EncodedRow<'b>> {
    let &[shared, key_bytes, value_bytes] = block.split_off(..ROW_HEADER_BYTES)? else { return None };
    let rest_of_key = block.split_off(..usize::from(key_bytes))?;
    let value = block.split_off(..usize::from(value_bytes))?;
    Some(EncodedRow { shared: shared.into(), rest_of_key, value })
}

pub(super) fn decode(mut block: &[u8]) -> Result<Vec<Row<'_>>, Error> {
    let mut rows: Vec<Row<'_>> = Vec::new();
    while !block.is_empty() {
        let row = take_row(&mut block).ok_or(MdbError::Corrupted)?;
        let previous = rows.last().map_or(&[][..], |(key, _)| key);
        let key = [previous.get(..row.shared).ok_or(MdbError::Corrupted)?, row.rest_of_key].concat();
        if !can_hold(&key, row.value) {
            return Err(MdbError::Corrupted.into());
        }
        rows.push((key, row.value));
    }
    Ok(rows)
}

/// The value of a key. It does not put the other keys together.
pub(super) fn find<'b>(mut block: &'b [u8], key: &[u8]) -> Result<Option<&'b [u8]>, Error> {
    // The bytes that the previous key shares with the wanted one.
    let mut matched = 0;
    while !block.is_empty() {
        let row = take_row(&mut block).ok_or(MdbError::Corrupted)?;
        if row.shared < matched {
            break;
        }

        if row.shared == matched {
            let shared = shared_bytes(row.rest_of_key, &key[matched..]);
            matched += shared;
            match row.rest_of_key.get(shared).cmp(&key.get(matched)) {
                Ordering::Less => {}
                Ordering::Equal => return Ok(Some(row.value)),
                Ordering::Greater => break,
            }
        }
    }
    Ok(None)
}

/// Encodes rows that are in key order. All blocks but the last one are full.
pub(super) fn encode(rows: &[Row<'_>]) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    for (key, value) in rows {
        if !blocks.last_mut().is_some_and(|block| block.try_push(key, value)) {
            let mut block = Block::default();
            block.try_push(key, value);
            blocks.push(block);
        }
    }
    blocks
}

impl Block {
    /// Appends a row, unless the block is full.
    fn try_push(&mut self, key: &[u8], value: &[u8]) -> bool {
        let shared = shared_bytes(&self.last_key, key);
        let rest_of_key = &key[shared..];
        if self.bytes.len() + ROW_HEADER_BYTES + rest_of_key.len() + value.len() > BYTES_MAX {
            return false;
        }

        let header = [shared, rest_of_key.len(), value.len()];
        self.bytes.extend(header.map(|bytes| u8::try_from(bytes).expect("the row is small")));
        self.bytes.extend(rest_of_key);
        self.bytes.extend(value);

        key.clone_into(&mut self.last_key);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn exactly_the_encoded_rows_are_found(
            expected in btree_map(vec(0..3_u8, 1..6), vec(any::<u8>(), 0..256), 0..80),
            wanted in vec(vec(0..3_u8, 1..6), 100),
        ) {
            let rows = Vec::from_iter(expected.iter().map(|(key, value)| (key.clone(), &value[..])));
            let blocks = encode(&rows);
            assert_eq!(Vec::from_iter(blocks.iter().flat_map(|block| decode(&block.bytes).expect("valid"))), rows);

            for key in wanted {
                let found = blocks.iter().filter_map(|block| find(&block.bytes, &key).expect("valid"));
                assert_eq!(Vec::from_iter(found), Vec::from_iter(expected.get(&key)));
            }
        }

        #[test]
        fn a_damaged_block_causes_no_panic(block in vec(0..4_u8, 0..40), key in vec(0..4_u8, 0..4)) {
            drop(find(&block, &key));
            drop(decode(&block).map(|rows| encode(&rows)));
        }
    }
}
