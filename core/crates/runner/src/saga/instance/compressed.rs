//! A finished instance and its history as one compressed row.
//!
//! ```text
//! row       COMPRESSED 1 │ zstd frame, with the dictionary
//! content   instance │ "\n" position " " entry │ "\n" position " " entry │ …
//! ```
//!
//! The instance and the entries are the JSON of their uncompressed rows, which has no line breaks. A compressed instance
//! stays compressed when it changes. Later entries of its history are rows of their own again.
//!
//! The dictionary has the texts that most instances share. Its header has the entropy tables that `ZDICT_finalizeDictionary`
//! gives for the examples; they halve the time for a row. Both are part of the stored format, and never change.
//!
//! Limit: an instance with more than [`CONTENT_BYTES_MAX`] is not compressed.

use cloudlysis_machine::store::{COMPRESSED, VALUE_BYTES_MAX};
use cloudlysis_machine::{CollectTree, Halt, Result, Table};
use std::cell::RefCell;
use std::collections::BTreeMap;
use zstd::bulk::{Compressor, Decompressor};

const DICTIONARY: &[u8] = include_bytes!("compressed.dictionary");
const TABLES: &[u8] = include_bytes!("compressed.tables");
const LEVEL: i32 = 1;
/// It leaves room for content that cannot be compressed, and for later changes of the instance.
pub(crate) const CONTENT_BYTES_MAX: usize = VALUE_BYTES_MAX / 4 * 3;

// Loading the dictionary takes longer than compressing a row. The results do not depend on earlier rows.
thread_local! {
    static COMPRESSOR: RefCell<Compressor<'static>> =
        RefCell::new(Compressor::with_dictionary(LEVEL, &[TABLES, DICTIONARY].concat()).expect("a dictionary"));
    static DECOMPRESSOR: RefCell<Decompressor<'static>> =
        RefCell::new(Decompressor::with_dictionary(&[TABLES, DICTIONARY].concat()).expect("a dictionary"));
}

/// The entries of a history that are stored in the row of their instance: the content after the instance.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct InlineHistory(Vec<u8>);

impl InlineHistory {
    /// The rows of the entries by their positions.
    pub(crate) fn rows(&self) -> Result<BTreeMap<u16, &[u8]>> {
        let lines = self.0.split(|byte| *byte == b'\n').skip(1);
        lines
            .map(|line| parse_line(line).ok_or_else(|| corrupt("an entry has no position")))
            .try_collect_tree()
    }

    /// The compressed row with this history. `instance` is its uncompressed row.
    pub(crate) fn compress_with(&self, instance: &[u8]) -> Vec<u8> {
        compress(&[instance, &self.0].concat())
    }
}

fn parse_line(line: &[u8]) -> Option<(u16, &[u8])> {
    let space = line.iter().position(|byte| *byte == b' ')?;
    let position = str::from_utf8(&line[..space]).ok()?.parse().ok()?;
    Some((position, &line[space + 1..]))
}

fn corrupt(detail: impl ToString) -> Halt {
    Table::Saga.corrupt(detail)
}

pub(crate) fn compress(content: &[u8]) -> Vec<u8> {
    let frame = COMPRESSOR.with_borrow_mut(|compressor| compressor.compress(content));
    [&[COMPRESSED][..], &frame.expect("the buffer is large enough")].concat()
}

/// The size of a compressed row without compression. `None` for another row, or if the size is invalid.
pub(crate) fn content_bytes(row: &[u8]) -> Option<usize> {
    let [COMPRESSED, frame @ ..] = row else { return None };
    let bytes = zstd::zstd_safe::get_frame_content_size(frame).ok()??;
    usize::try_from(bytes).ok().filter(|bytes| *bytes <= VALUE_BYTES_MAX)
}

/// The uncompressed row of the instance, and its history. `None` if the row is not compressed.
pub(crate) fn decompress(row: &[u8]) -> Result<Option<(Vec<u8>, InlineHistory)>> {
    let [COMPRESSED, frame @ ..] = row else { return Ok(None) };
    let bytes = content_bytes(row).ok_or_else(|| corrupt("the compressed row has no valid size"))?;

    let content = DECOMPRESSOR.with_borrow_mut(|decompressor| decompressor.decompress(frame, bytes));
    let mut instance = content.map_err(corrupt)?;
    let end = instance.iter().position(|byte| *byte == b'\n').unwrap_or(instance.len());
    let history = instance.split_off(end);
    Ok(Some((instance, InlineHistory(history))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_machine::wire::id::derive_hex;

    #[test]
    fn the_dictionary_never_changes() {
        let dictionary = str::from_utf8(DICTIONARY).expect("text");
        assert_eq!(derive_hex(&[dictionary]), "e06838202d7f7d76be9a4a4a39db2121");
        assert_eq!(derive_hex(&[&format!("{TABLES:?}")]), "f85fc36f30c723a59d57c1ba1402f86b");
    }

    #[test]
    fn a_row_that_was_compressed_without_the_tables_can_be_read() {
        let instance = br#"{"status":"completed","state":{"amount":1},"works":[]}"#;
        let frame = Compressor::with_dictionary(LEVEL, DICTIONARY).and_then(|mut old| old.compress(instance));

        let row = [vec![COMPRESSED], frame.expect("compressed")].concat();
        assert_eq!(decompress(&row), Ok(Some((instance.to_vec(), InlineHistory::default()))));
    }

    proptest::proptest! {
        #[test]
        fn a_damaged_row_causes_no_panic(at in 0..40_usize, byte: u8) {
            let mut row = compress(b"{\"status\":\"completed\"}\n0 [1,[],[],{},\"running\"]\n1 {}");
            let at = at % row.len();
            row[at] = byte;
            if let Ok(Some((_, history))) = decompress(&row) {
                drop(history.rows());
            }
        }
    }
}
