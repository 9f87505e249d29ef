//! The key of a row in a file of rejected rows. It ties the row to its original, so that only one of them is carried out.
//!
//! ```text
//! [sent-]ID~TAGS[~ORIGINAL[~ALIAS~FINGERPRINT[~CELLS]]]
//! ```
//!
//! | part | meaning |
//! |---|---|
//! | `sent-` | the row may have been carried out in another form, so this import never sends it |
//! | `ID` | all that earlier releases have written. They derived the next command id from it |
//! | `TAGS` | stand for the command, and for the id of the import |
//! | `ORIGINAL` | the command id of the original row, unless `ID` begins with it |
//! | `ALIAS` | stands for the original in the first release |
//! | `FINGERPRINT` | shows whether a spreadsheet has changed a cell. Earlier releases have not written it |
//! | `CELLS` | the [`CellsId`] of the original, or `keyed` if key columns identify the row. Earlier releases have not written it |

use crate::fingerprint::Fingerprint;
use crate::hash::hash;
use std::fmt;

const ID_DIGITS: usize = 32;
const SENT: &str = "sent-";
/// Earlier releases have marked a possible total with this.
const UNSENT: &str = "unsent-";
const KEYED: &str = "keyed";
/// The length of an alias in a command id.
const ALIAS_BYTES: usize = 10;

/// The command id of a row in an original file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RowId {
    pub(crate) identity: u128,
    /// 1 for the first of several equal rows.
    pub(crate) count: u64,
}

impl RowId {
    /// It ignores the suffix of an attempt.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(UNSENT).unwrap_or(text).strip_prefix("import-")?.split('-');
        let identity = u128::from_str_radix(parts.next()?, 16).ok()?;
        Some(Self { identity, count: parts.next()?.parse().ok()? })
    }

    /// The command id of one attempt at this row. It must fit into 64 bytes.
    pub(crate) fn attempt(self, hash: u128, alias: impl fmt::Display) -> String {
        format!("{self}-{:05x}-{alias}", hash & 0xf_ffff)
    }

    /// The command id of the row itself.
    pub(crate) fn with_cells(self, cells: CellsId) -> String {
        format!("{self}-0-{cells}")
    }

    /// A command id that asks whether an attempt at this row was carried out.
    pub(crate) fn probe(self) -> String {
        format!("{self}-0")
    }
}

impl fmt::Display for RowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "import-{:032x}-{}", self.identity, self.count)
    }
}

/// A short hash of the id that a row had in the first release. An aggregate remembers an attempt under it too. So the attempts
/// from a file of that release and from a current one count as one command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Alias(u64);

impl Alias {
    pub(crate) fn of(id: RowId) -> Self {
        Self(hash([id.to_string().as_str()]) as u64 >> 24)
    }

    fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().filter(|_| text.len() == ALIAS_BYTES).map(Self)
    }
}

impl fmt::Display for Alias {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010x}", self.0)
    }
}

/// A hash of a row as it is written, with 59 bits. No schema and no option changes it. An aggregate remembers it as an alias.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct CellsId([u8; ALIAS_BYTES]);

impl CellsId {
    pub(crate) fn of(id: RowId) -> Self {
        const DIGITS: &[u8] = b"0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
        let base = DIGITS.len() as u128;
        let hash = hash([id.to_string().as_str()]);
        Self(std::array::from_fn(|place| DIGITS[(hash / base.pow(place as u32) % base) as usize]))
    }

    fn parse(text: &str) -> Option<Self> {
        let digits: [u8; ALIAS_BYTES] = text.as_bytes().try_into().ok()?;
        digits.iter().all(u8::is_ascii_alphanumeric).then_some(Self(digits))
    }

    /// A command id that asks whether these cells were accepted, under any id.
    pub(crate) fn probe(self) -> String {
        RowId { identity: 0, count: 0 }.with_cells(self)
    }
}

impl fmt::Display for CellsId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Tags {
    pub(crate) command: u32,
    pub(crate) import: u32,
}

impl Tags {
    fn parse(text: &str) -> Option<Self> {
        let (command, import) = text.split_at_checked(8)?;
        let number = |digits| u32::from_str_radix(digits, 16).ok();
        Some(Self { command: number(command)?, import: number(import)? })
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Key {
    pub(crate) is_sent: bool,
    /// Any text, if the user has written the key. It is empty in an original file.
    pub(crate) id: String,
    pub(crate) tags: Option<Tags>,
    pub(crate) original: Option<RowId>,
    pub(crate) alias: Option<Alias>,
    pub(crate) fingerprint: Option<Fingerprint>,
    pub(crate) cells: Option<CellsId>,
    pub(crate) is_keyed: bool,
}

impl Key {
    pub(crate) fn parse(text: &str) -> Self {
        Self::parse_with_tags(text).unwrap_or_else(|| Self {
            id: text.to_owned(),
            original: RowId::parse(text),
            ..Self::default()
        })
    }

    fn parse_with_tags(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(SENT).unwrap_or(text).split('~');
        let id = parts.next()?;
        let tags = Tags::parse(parts.next()?)?;
        let original = RowId::parse(parts.next().unwrap_or(id))?;
        let alias = parts.next().and_then(Alias::parse);
        let fingerprint = parts.next().and_then(Fingerprint::parse);
        let last = parts.next().unwrap_or_default();

        let is_sent = text.starts_with(SENT);
        Some(Self {
            is_sent,
            id: id.to_owned(),
            tags: Some(tags),
            original: Some(original),
            alias,
            fingerprint,
            cells: CellsId::parse(last),
            is_keyed: last == KEYED,
        })
    }
}

/// Whether a text has a key of the releases that sent a rejected row as a command of its own. Such a key ends with its id.
pub(crate) fn has_untied_key(text: &str) -> bool {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !matches!(c, '-' | '~'));
    words.map(Key::parse).any(|key| key.original.is_some() && key.tags.is_none() && key.id.len() > ID_DIGITS)
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { is_sent, id, tags, original, alias, fingerprint, cells, is_keyed } = self;
        write!(f, "{}{id}", if *is_sent { SENT } else { "" })?;

        let Some(Tags { command, import }) = tags else { return Ok(()) };
        write!(f, "~{command:08x}{import:08x}")?;

        let last = if *is_keyed { Some(KEYED.to_owned()) } else { cells.as_ref().map(CellsId::to_string) };
        match original {
            Some(original) if alias.is_some() || fingerprint.is_some() || last.is_some() => {
                let alias = alias.as_ref().map(Alias::to_string).unwrap_or_default();
                let fingerprint = fingerprint.as_ref().map(Fingerprint::to_string).unwrap_or_default();
                write!(f, "~{original}~{alias}~{fingerprint}")?;
                last.map_or(Ok(()), |last| write!(f, "~{last}"))
            }
            Some(original) if Some(*original) != RowId::parse(id) => write!(f, "~{original}"),
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn any_text_is_a_key_that_can_be_written_and_read_again(
            text in "(sent-|unsent-)?(import-[0-9a-f]{1,33}-[0-9]{1,21})?(-[a-f]|ä)?(~[0-9a-fä]{0,17})?(~import-[0-9a-f]{2}-1)?(~[0-9a-f]{9,10})?(~([0-9a-fä]{0,25}[.]){0,2}[0-9]{0,2})?(~keyed|~[0-9a-zZä]{9,10})?",
        ) {
            let key = Key::parse(&text);
            prop_assert_eq!(Key::parse(&key.to_string()), key);
        }
    }
}
