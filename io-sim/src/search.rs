//! Searches a whole store for a text, to check that an erasure has left nothing.

use cloudlysis_core::runner::downgrade::expand_row;
use cloudlysis_core::store::{Write, WriteBatch};
use cloudlysis_core::{Halt, ReadTxn, Table};

/// The tables and keys of all rows with a text for which `is_wanted` holds, also in compressed form.
///
/// # Errors
/// When a row cannot be read.
pub fn rows_with(
    store: &dyn ReadTxn,
    is_wanted: &dyn Fn(&str) -> bool,
) -> Result<Vec<(Table, Vec<u8>)>, Halt> {
    let has_text = |bytes: &[u8]| is_wanted(&String::from_utf8_lossy(bytes));

    let mut found = Vec::new();
    for table in Table::ALL.iter().copied() {
        for row in table.rows(store, b"") {
            let (key, value) = row?;
            let mut forms = WriteBatch::default();
            forms.put(table, &key, &value);
            expand_row(store, (table, &key, &value), &mut forms)?;

            if has_text(&key)
                || forms.iter().any(|form| matches!(form, Write::Put { value, .. } if has_text(value)))
            {
                found.push((table, key));
            }
        }
    }
    Ok(found)
}
