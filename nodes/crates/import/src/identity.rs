//! Derives the command id of a row from its content. An aggregate never forgets the id of an accepted command, so an import
//! needs no state of its own.
//!
//! | the id depends on | so that |
//! |---|---|
//! | the command, the aggregate and the payload, but not the line or the file | an edited or sorted file repeats no row |
//! | the [`plain`] form of its strings | a file that a spreadsheet has saved again repeats no row |
//! | the number of equal rows before it | two equal rows are two commands |
//! | the id of the import | the user can send the same rows again |
//!
//! A row in a file of rejected rows is another attempt at its original: it has the id of that, and a suffix. An aggregate decides
//! each attempt, and carries out only one. A key of another import, or one that the user has copied, is only part of the content.
//!
//! Changing this derivation would double the rows of an import that continues after an upgrade. Earlier releases derived it
//! from the strings as they are written. So a row that is not plain also knows its earlier id.

use crate::options::Options;
use crate::plain::{self, Locale};
use crate::row::{Command, Reading, Row};
use crate::schema::Schema;
use crate::{canonical, dates, numbers};
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// A slot has a hash of 16 bytes, and a count of 8. The count of a free slot is 0.
const SLOT_BYTES: usize = 24;

/// The start of the key of a row that was rejected only for its position.
const UNSENT: &str = "unsent-";

/// Ends each key in a file of rejected rows. It stands for the command, and for the id of the import.
fn tag(options: &Options) -> String {
    format!("~{:08x}", hash([options.import_id.as_str(), &options.command]) as u32)
}

/// Gives rows their command ids.
pub(crate) struct Identities {
    schema: Schema,
    command: String,
    import_id: String,
    pub(crate) tag: String,
    /// The rows so far.
    counts: Counts,
    /// All rows, and the originals of rejected ones.
    in_file: Counts,
}

impl Identities {
    /// It must not get more than this many rows.
    pub(crate) fn new(schema: &Schema, options: &Options, rows: u64) -> io::Result<Self> {
        Ok(Self {
            schema: schema.clone(),
            command: options.command.clone(),
            import_id: options.import_id.clone(),
            tag: tag(options),
            counts: Counts::new(2 * rows)?,
            in_file: Counts::new(2 * rows)?,
        })
    }

    /// Gives the next row its command id, and its other readings theirs. `row.key` is still the key that the file has for it.
    pub(crate) fn assign(&mut self, row: &mut Row) -> io::Result<()> {
        let readings = std::mem::take(&mut row.other_readings);
        let original = self.original_of(row);
        row.key.truncate(untagged(&row.key).len());
        if let Some(key) = self.reserved_key(row) {
            row.key = key;
            return Ok(());
        }

        let Forms { written, plain } = self.of_row(row);
        let mut count = self.counts.add(written)?;
        if written != plain {
            row.other_keys.push(key(written, count));
            count = self.counts.add(plain)?;
        }

        if let Ok(command) = &row.command {
            for other in self.of_originals(&row.key, command) {
                row.other_keys.extend(self.unused_key(other, count)?);
            }
        }

        for Reading { command, .. } in readings {
            for other in self.of_command(&row.key, &command).distinct() {
                let key = self.unused_key(other, count)?;
                row.other_readings.extend(key.map(|key| Reading { key, command: command.clone() }));
            }
        }

        let key_in_file = std::mem::replace(&mut row.key, key(plain, count));
        if let Some(original) = original {
            let attempt = original.attempt(&key_in_file, row);
            if self.in_file.get(original.identity)? == 1 {
                row.other_keys.push(std::mem::replace(&mut row.key, attempt));
            } else if count == 1 {
                row.other_keys.push(attempt);
            }
        }

        row.equals = (self.in_file.get(plain)? > 1).then_some(plain);
        if row.may_be_total && row.command.is_ok() {
            row.key.insert_str(0, UNSENT);
            row.command = Err("it has the sums of the rows above it, so it may be a total: remove the row. If it is none, import the rejected rows, or add --as-written".to_owned());
        }
        Ok(())
    }

    /// The row of this import that the key of a row names.
    fn original_of(&self, row: &Row) -> Option<Original> {
        let key = row.key.strip_suffix(&self.tag)?;
        let mut parts = key.strip_prefix(UNSENT).unwrap_or(key).strip_prefix("import-")?.split('-');
        let key = self::key(u128::from_str_radix(parts.next()?, 16).ok()?, parts.next()?.parse().ok()?);

        let aggregate = row.command.as_ref().map_or("", |command| &command.id);
        Some(Original { identity: hash([aggregate, &key]), key })
    }

    /// The identities of the rows from which a spreadsheet with other settings may have made this one.
    fn of_originals(&self, key_in_file: &str, command: &Command) -> BTreeSet<u128> {
        let schema = self.schema.payload();
        let may_vary = plain::may_vary(&command.payload);
        let locales = if may_vary { Vec::from_iter(Locale::all()) } else { vec![Locale::FIRST] };

        let mut identities = BTreeSet::new();
        for locale in locales {
            let plain = plain::of(&command.payload, &schema, locale);
            let mut originals = plain::with_other_marks(&plain, &schema);
            originals.extend(may_vary.then_some(plain));
            identities
                .extend(originals.into_iter().map(|payload| self.of_payload(key_in_file, command, payload)));
        }
        identities
    }

    /// The id of an unchanged row that was rejected as a possible total. In another order, the first file would send it with that.
    fn reserved_key(&self, row: &Row) -> Option<String> {
        let key = row.key.strip_prefix(UNSENT)?;
        let command = row.command.as_ref().ok()?;
        let mut identities = self.of_command("", command).distinct().into_iter();
        identities
            .any(|identity| key.starts_with(&format!("import-{identity:032x}-")))
            .then(|| key.to_owned())
    }

    /// `None` if a row of this file has this id: then the import itself sends it.
    fn unused_key(&self, identity: u128, count: u64) -> io::Result<Option<String>> {
        Ok((self.in_file.get(identity)? < count).then(|| key(identity, count)))
    }

    /// Notes a row before the import begins.
    pub(crate) fn note(&mut self, row: &Row) -> io::Result<()> {
        if let Some(original) = self.original_of(row) {
            self.in_file.add(original.identity)?;
        }
        self.in_file.add(self.of_row(row).plain).map(drop)
    }

    fn of_row(&self, row: &Row) -> Forms {
        if let Ok(command) = &row.command {
            return self.of_command(&row.key, command);
        }

        let cells = hash(["", "rejected"].into_iter().chain(row.cells.iter().map(String::as_str)));
        let written = self.of_content(&row.key, cells);
        Forms { written, plain: written }
    }

    fn of_command(&self, key_in_file: &str, command: &Command) -> Forms {
        let plain = plain::of(&command.payload, &self.schema.payload(), Locale::FIRST);
        Forms {
            written: self.of_payload(key_in_file, command, command.payload.clone()),
            plain: self.of_payload(key_in_file, command, plain),
        }
    }

    /// The identity of a command with this form of its payload.
    fn of_payload(&self, key_in_file: &str, command: &Command, payload: Value) -> u128 {
        self.of_content(key_in_file, hash([command.id.as_str(), &content(payload)]))
    }

    fn of_content(&self, key_in_file: &str, content: u128) -> u128 {
        hash([self.import_id.as_str(), &self.command, untagged(key_in_file), &format!("{content:032x}")])
    }
}

/// The row of which a rejected row is another attempt.
struct Original {
    key: String,
    /// Stands for that key in one aggregate.
    identity: u128,
}

impl Original {
    /// The command id of an attempt. It is new for each file of rejected rows, and for each correction.
    fn attempt(&self, key_in_file: &str, row: &Row) -> String {
        let payload = row.command.as_ref().map(|command| command.payload.to_string()).unwrap_or_default();
        format!("{}-{:016x}", self.key, hash([key_in_file, &payload]) as u64)
    }
}

/// A key without its [`tag`], as earlier releases have written it.
fn untagged(key: &str) -> &str {
    let is_own = key.strip_prefix(UNSENT).unwrap_or(key).starts_with("import-");
    key.rsplit_once('~').filter(|_| is_own).map_or(key, |(key, _)| key)
}

/// The identity of a row with its strings as they are written, and in their plain form.
struct Forms {
    written: u128,
    plain: u128,
}

impl Forms {
    fn distinct(self) -> BTreeSet<u128> {
        BTreeSet::from([self.written, self.plain])
    }
}

fn key(identity: u128, count: u64) -> String {
    format!("import-{identity:032x}-{count}")
}

/// Counts equal rows in a hash table with linear probing. It is in a temporary file, so that memory does not grow.
struct Counts {
    table: File,
    slots: u64,
}

impl Counts {
    fn new(rows: u64) -> io::Result<Self> {
        let slots = 2 * rows + 1;
        let table = tempfile::tempfile()?;
        table.set_len(slots * SLOT_BYTES as u64)?;
        Ok(Self { table, slots })
    }

    /// The offset of the slot for an identity, and its count.
    fn find(&self, identity: u128) -> io::Result<(u64, u64)> {
        let mut slot = identity as u64 % self.slots;
        loop {
            let offset = slot * SLOT_BYTES as u64;
            let mut bytes = [0; SLOT_BYTES];
            self.table.read_exact_at(&mut bytes, offset)?;

            let (stored, count) = bytes.split_at(16);
            let count = u64::from_le_bytes(count.try_into().expect("8 bytes"));
            if count == 0 || *stored == identity.to_le_bytes() {
                return Ok((offset, count));
            }
            slot = (slot + 1) % self.slots;
        }
    }

    fn get(&self, identity: u128) -> io::Result<u64> {
        Ok(self.find(identity)?.1)
    }

    /// Counts a row, and returns how many there are now.
    fn add(&mut self, identity: u128) -> io::Result<u64> {
        let (offset, before) = self.find(identity)?;
        self.table
            .write_all_at(&[&identity.to_le_bytes()[..], &(before + 1).to_le_bytes()].concat(), offset)?;
        Ok(before + 1)
    }
}

fn hash<'p>(parts: impl IntoIterator<Item = &'p str>) -> u128 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    u128::from_be_bytes(hash.finalize()[..16].try_into().expect("16 bytes"))
}

/// JSON with sorted fields, and without the notation of values that look like numbers or times, whatever their type.
///
/// So a row whose string `007` a spreadsheet has saved as `7` has the id of its original. The aggregate refuses it, because
/// the payload differs. It is not carried out twice.
fn content(mut payload: Value) -> String {
    payload.sort_all_objects();
    remove_notation(&mut payload);
    payload.to_string()
}

fn remove_notation(value: &mut Value) {
    match value {
        Value::String(text) if numbers::is_plain(text) => {
            *text = numbers::without_last_zeros(text).trim_start_matches('0').to_owned();
        }
        Value::String(text) => {
            if let Some(time) = dates::with_offset(text) {
                *text = time;
            }
        }
        Value::Number(_) => canonical::whole_number(value),
        Value::Array(items) => items.iter_mut().for_each(remove_notation),
        Value::Object(fields) => fields.values_mut().for_each(remove_notation),
        Value::Null | Value::Bool(_) => {}
    }
}
