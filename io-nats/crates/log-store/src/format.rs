//! The file format of the log: segment headers, records, and the writes in a record. Numbers are little-endian, and
//! records are aligned to 8 bytes. This module does no I/O.
//!
//! ```text
//! segment  magic 8 │ version 4 │ header bytes 4 │ crc 4 │ store id 16 │ segment 4 │ first 4 │ previous end 4 │ table names
//! record   header crc 4 │ body crc 4 │ body bytes 4 │ first 4 │ synced: segment 4, offset 4 │ body │ padding
//! body     ( table 1 │ kind 1 │ key bytes 2 │ value bytes 4 │ key │ value )*
//! ```
//!
//! - The crc of a record's header includes the ID of the store and the position of the record. So bytes from another
//!   position, file or store are never read as a record. This also holds for a payload that contains a copy of a log.
//! - The header has its own crc. Its statements about *other* positions are therefore valid even if the body is
//!   damaged.
//! - `synced` is the sync mark: everything before this position was on disk when the record was written. A record with
//!   an empty body contains only this mark.
//! - `first` is the oldest segment that is still needed.
//! - Records contain table numbers, and each segment maps these numbers to table names. So the list of tables can
//!   change.
//! - The file of a compressed segment begins with magic, version, header bytes and crc, and the length of the segment.
//! - An encrypted file begins with magic, version, header bytes and crc, and cipher 4, salt 32 and check value 32. All of the
//!   above is its content ([`pieces`](super::pieces)).
//! - Magic, version, header bytes and crc of a segment keep their positions in all future versions.

use cloudlysis_machine::Table;
use std::fmt;
use std::ops::Range;

/// The newest version of the format that this code reads. It is that of encrypted files.
pub(super) const VERSION: u32 = 3;
const COMPRESSED_VERSION: u32 = 2;
const PLAIN_VERSION: u32 = 1;
pub(super) const COMPRESSED_HEADER_BYTES: usize = FIXED_BYTES;
pub(super) const ENCRYPTION_HEADER_BYTES: usize = 88;
const MAGIC: [u8; 8] = *b"CLDLYLOG";
/// The length of a segment header without the table names.
const FIXED_BYTES: usize = 48;
/// Maximum length of a segment header.
pub(super) const SEGMENT_HEADER_BYTES_MAX: usize = 4096;
/// The length of a record header.
pub(super) const RECORD_HEADER_BYTES: usize = 24;
/// The length of a write without its key and value.
pub(super) const WRITE_BYTES: usize = 8;
/// Records begin at multiples of this number.
pub(super) const ALIGN: usize = 8;

const PUT: u8 = 1;
const DELETE: u8 = 2;

const CHACHA20_POLY1305: u32 = 1;
const AES_GCM: u32 = 2;

/// A position in the log, in the order of the log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Position {
    /// The number of the segment, as in its file name.
    pub segment: u32,
    /// The offset in the segment file, in bytes.
    pub offset: u32,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.segment, self.offset)
    }
}

/// The random ID of a store.
pub(super) type StoreId = [u8; 16];

/// The content of a segment header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct SegmentHeader {
    pub(super) store_id: StoreId,
    pub(super) segment: u32,
    pub(super) first: u32,
    /// The end of the previous segment. Bytes after it are not part of the log.
    pub(super) previous_end: u32,
    /// The tables, in the order of their numbers.
    pub(super) tables: Vec<Table>,
    /// The length of the header.
    pub(super) header_bytes: u32,
}

/// Why a segment header cannot be used.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum HeaderError {
    /// The header is damaged.
    Damaged,
    /// The header is valid, but has a newer version.
    Newer(u32),
    /// The header is valid, but contains an unknown table.
    UnknownTable(String),
}

/// Creates the header of a new segment.
pub(super) fn segment_header(store_id: StoreId, segment: u32, first: u32, previous_end: u32) -> Vec<u8> {
    let names: Vec<&str> = Table::ALL.iter().map(|table| table.name()).collect();
    let names = names.join("\n");
    let bytes = (FIXED_BYTES + names.len()).next_multiple_of(ALIGN);
    let mut out = Vec::with_capacity(bytes);
    out.extend_from_slice(&MAGIC);
    out.extend_from_slice(&PLAIN_VERSION.to_le_bytes());
    out.extend_from_slice(&to_u32(bytes).to_le_bytes());

    // The place of the crc, which is filled in last.
    out.extend_from_slice(&[0; 4]);
    out.extend_from_slice(&store_id);
    for number in [segment, first, previous_end] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    out.extend_from_slice(names.as_bytes());
    out.resize(bytes, 0);
    let crc = segment_crc(&out);
    out[16..20].copy_from_slice(&crc.to_le_bytes());
    out
}

/// The header of the file of a compressed segment that has this length.
pub(super) fn compressed_header(content_bytes: u32) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    for number in [COMPRESSED_VERSION, to_u32(COMPRESSED_HEADER_BYTES), 0, content_bytes] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    out.resize(COMPRESSED_HEADER_BYTES, 0);

    let crc = segment_crc(&out);
    out[16..20].copy_from_slice(&crc.to_le_bytes());
    out
}

/// The length of the segment, if these bytes are the header of a compressed one.
pub(super) fn parse_compressed_header(header: &[u8]) -> Option<u32> {
    let content_bytes = u32::from_le_bytes(header.get(20..24)?.try_into().ok()?);
    (header == compressed_header(content_bytes)).then_some(content_bytes)
}

/// The algorithm that encrypts and authenticates the files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Cipher {
    /// The default of `nats-server`.
    #[default]
    ChaCha20Poly1305,
    /// AES-256 in Galois/Counter Mode.
    AesGcm,
}

/// What is needed to find the key of an encrypted file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct EncryptionHeader {
    pub(super) cipher: Cipher,
    pub(super) salt: [u8; 32],
    /// Shows whether a key is the right one.
    pub(super) check: [u8; 32],
}

/// The beginning of an encrypted file.
pub(super) fn encryption_header(header: &EncryptionHeader) -> Vec<u8> {
    let cipher = match header.cipher {
        Cipher::ChaCha20Poly1305 => CHACHA20_POLY1305,
        Cipher::AesGcm => AES_GCM,
    };

    let mut out = MAGIC.to_vec();
    for number in [VERSION, to_u32(ENCRYPTION_HEADER_BYTES), 0, cipher] {
        out.extend_from_slice(&number.to_le_bytes());
    }
    out.extend_from_slice(&header.salt);
    out.extend_from_slice(&header.check);

    let crc = segment_crc(&out);
    out[16..20].copy_from_slice(&crc.to_le_bytes());
    out
}

/// Returns `None` unless these bytes are the valid header of an encrypted file.
pub(super) fn parse_encryption_header(bytes: &[u8]) -> Option<EncryptionHeader> {
    if bytes.len() != ENCRYPTION_HEADER_BYTES {
        return None;
    }

    let cipher = match number(bytes, 20) {
        CHACHA20_POLY1305 => Cipher::ChaCha20Poly1305,
        AES_GCM => Cipher::AesGcm,
        _ => return None,
    };
    let salt = bytes[24..56].try_into().ok()?;
    let check = bytes[56..].try_into().ok()?;

    let header = EncryptionHeader { cipher, salt, check };
    (bytes == encryption_header(&header)).then_some(header)
}

/// The crc of a segment header, without the field that holds it.
fn segment_crc(header: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&header[..16]);
    hasher.update(&header[20..]);
    hasher.finalize()
}

/// Parses the header at the beginning of a segment file.
pub(super) fn parse_segment_header(file: &[u8]) -> Result<SegmentHeader, HeaderError> {
    if file.len() < FIXED_BYTES || file[..8] != MAGIC {
        return Err(HeaderError::Damaged);
    }
    // The offsets are those of the segment layout in the module documentation.
    let header_bytes = number(file, 12);
    let header = file
        .get(..header_bytes as usize)
        .filter(|header| (FIXED_BYTES..=SEGMENT_HEADER_BYTES_MAX).contains(&header.len()))
        .ok_or(HeaderError::Damaged)?;
    if segment_crc(header) != number(header, 16) {
        return Err(HeaderError::Damaged);
    }

    let version = number(header, 8);
    if version > VERSION {
        return Err(HeaderError::Newer(version));
    }

    let names = std::str::from_utf8(&header[FIXED_BYTES..]).map_err(|_| HeaderError::Damaged)?;
    let table = |name: &str| {
        let found = Table::ALL.iter().find(|table| table.name() == name);
        found.copied().ok_or_else(|| HeaderError::UnknownTable(name.to_owned()))
    };
    let tables = names.trim_end_matches('\0').split('\n').map(table).collect::<Result<_, _>>()?;

    Ok(SegmentHeader {
        store_id: header[20..36].try_into().map_err(|_| HeaderError::Damaged)?,
        segment: number(header, 36),
        first: number(header, 40),
        previous_end: number(header, 44),
        tables,
        header_bytes,
    })
}

/// The content of a record header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RecordHeader {
    pub(super) body_bytes: u32,
    pub(super) body_crc: u32,
    pub(super) first: u32,
    pub(super) synced: Position,
}

impl RecordHeader {
    /// The length of the whole record in bytes.
    pub(super) const fn record_bytes(&self) -> usize {
        (RECORD_HEADER_BYTES + self.body_bytes as usize).next_multiple_of(ALIGN)
    }
}

/// Creates and verifies the record headers of one store.
#[derive(Clone, Debug)]
pub(super) struct Seal(crc32fast::Hasher);

impl Seal {
    pub(super) fn new(store_id: &StoreId) -> Self {
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(store_id);
        Self(hasher)
    }

    fn crc(&self, position: Position, fields: &[u8]) -> u32 {
        let mut hasher = self.0.clone();
        hasher.update(&position.segment.to_le_bytes());
        hasher.update(&position.offset.to_le_bytes());
        hasher.update(fields);
        hasher.finalize()
    }

    /// Completes a record: writes its header into the reserved bytes before the body, and adds the padding.
    pub(super) fn seal(&self, record: &mut Vec<u8>, position: Position, first: u32, synced: Position) {
        let body = &record[RECORD_HEADER_BYTES..];
        let fields = [crc32fast::hash(body), to_u32(body.len()), first, synced.segment, synced.offset];

        // The first four bytes are for the crc of these fields.
        for (field, bytes) in fields.iter().zip(record[4..].as_chunks_mut::<4>().0) {
            *bytes = field.to_le_bytes();
        }
        let crc = self.crc(position, &record[4..RECORD_HEADER_BYTES]);
        record[..4].copy_from_slice(&crc.to_le_bytes());
        record.resize(record.len().next_multiple_of(ALIGN), 0);
    }

    /// Parses a record header at a position. Returns `None` if the bytes are not a valid header for this position.
    pub(super) fn parse(&self, bytes: &[u8], position: Position) -> Option<RecordHeader> {
        let header = bytes.get(..RECORD_HEADER_BYTES)?;
        (self.crc(position, &header[4..]) == number(header, 0)).then(|| RecordHeader {
            body_crc: number(header, 4),
            body_bytes: number(header, 8),
            first: number(header, 12),
            synced: Position { segment: number(header, 16), offset: number(header, 20) },
        })
    }
}

/// Begins a record with reserved bytes for its header, which [`Seal::seal`] fills in.
pub(super) fn begin_record(record: &mut Vec<u8>) {
    record.clear();
    record.resize(RECORD_HEADER_BYTES, 0);
}

/// Appends a write to a record, and returns the ranges of its key and value.
pub(super) fn add_write(record: &mut Vec<u8>, table: u8, key: &[u8], value: Option<&[u8]>) -> WriteAt {
    record.push(table);
    record.push(if value.is_some() { PUT } else { DELETE });
    let key_bytes = u16::try_from(key.len()).unwrap_or_else(|_| unreachable!("keys are short"));
    record.extend_from_slice(&key_bytes.to_le_bytes());
    record.extend_from_slice(&to_u32(value.map_or(0, <[u8]>::len)).to_le_bytes());
    let key = append_bytes(record, key);
    let value = value.map(|value| append_bytes(record, value));
    WriteAt { table, key, value }
}

fn append_bytes(record: &mut Vec<u8>, bytes: &[u8]) -> Range<usize> {
    let start = record.len();
    record.extend_from_slice(bytes);
    start..record.len()
}

/// A write, with the ranges of its key and value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct WriteAt {
    pub(super) table: u8,
    pub(super) key: Range<usize>,
    /// `None` if the write deletes the row.
    pub(super) value: Option<Range<usize>>,
}

/// The writes in the body of a record. An item is `None` if it is malformed: this is a bug, because the crc of the body
/// was valid.
pub(super) fn writes(body: &[u8]) -> impl Iterator<Item = Option<WriteAt>> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        if offset == body.len() {
            return None;
        }
        let write = parse_write(body, offset);

        // The next write begins after the value, or after the key of a delete. A malformed write is the last item.
        offset = write.as_ref().map_or(body.len(), |write| write.value.as_ref().unwrap_or(&write.key).end);
        Some(write)
    })
}

/// The write at `offset` in the body of a record; `None` if it is malformed or ends after the body.
fn parse_write(body: &[u8], offset: usize) -> Option<WriteAt> {
    let head = body.get(offset..offset + WRITE_BYTES)?;
    let table = head[0];
    let kind = head[1];
    let key_bytes = usize::from(u16::from_le_bytes([head[2], head[3]]));
    let value_bytes = number(head, 4) as usize;

    let key_start = offset + WRITE_BYTES;
    let key = key_start..key_start + key_bytes;
    let value = key.end..key.end + value_bytes;
    let value = match kind {
        PUT => Some(value),
        DELETE if value.is_empty() => None,
        _ => return None,
    };
    let end = value.as_ref().unwrap_or(&key).end;
    (end <= body.len()).then_some(WriteAt { table, key, value })
}

pub(super) fn number(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes([bytes[offset], bytes[offset + 1], bytes[offset + 2], bytes[offset + 3]])
}

/// All lengths in the log are far below 4 GiB.
pub(super) fn to_u32(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or_else(|_| unreachable!("lengths are bounded: {bytes}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT: Position = Position { segment: 3, offset: 4096 };
    const SYNCED: Position = Position { segment: 2, offset: 77 };

    fn record(seal: &Seal) -> Vec<u8> {
        let mut record = Vec::new();
        begin_record(&mut record);
        add_write(&mut record, 4, b"key", Some(b"value"));
        add_write(&mut record, 5, b"gone", None);
        add_write(&mut record, 4, b"empty", Some(b""));
        seal.seal(&mut record, AT, 1, SYNCED);
        record
    }

    #[test]
    fn a_record_contains_its_writes() {
        let seal = Seal::new(&[7; 16]);
        let record = record(&seal);
        assert_eq!(record.len() % ALIGN, 0);
        let header = seal.parse(&record, AT).expect("valid");
        assert_eq!((header.first, header.synced, header.record_bytes()), (1, SYNCED, record.len()));
        let body = &record[RECORD_HEADER_BYTES..][..header.body_bytes as usize];
        assert_eq!(crc32fast::hash(body), header.body_crc);
        let writes: Vec<_> = writes(body)
            .map(|write| write.expect("readable"))
            .map(|write| (write.table, &body[write.key], write.value.map(|value| &body[value])))
            .collect();
        let expected = [
            (4, &b"key"[..], Some(&b"value"[..])),
            (5, &b"gone"[..], None),
            (4, &b"empty"[..], Some(&b""[..])),
        ];
        assert_eq!(writes, expected);
    }

    #[test]
    fn a_header_is_valid_only_at_its_own_position_in_its_own_store() {
        let seal = Seal::new(&[7; 16]);
        let record = record(&seal);
        assert_eq!(seal.parse(&record, Position { offset: AT.offset + 8, ..AT }), None);
        assert_eq!(seal.parse(&record, Position { segment: 4, ..AT }), None);
        assert_eq!(Seal::new(&[8; 16]).parse(&record, AT), None);
        assert_eq!(seal.parse(&[0; 64], AT), None, "zeros are not a record");
        for bit in 0..RECORD_HEADER_BYTES * 8 {
            let mut flipped = record.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(seal.parse(&flipped, AT), None, "bit {bit}");
        }
    }

    #[test]
    fn a_changed_segment_header_is_damaged() {
        let header = segment_header([9; 16], 4, 2, 4096);
        let parsed = parse_segment_header(&header).expect("valid");
        assert_eq!((parsed.segment, parsed.first, parsed.previous_end), (4, 2, 4096));
        assert_eq!(parsed.tables, Table::ALL);
        assert_eq!(parsed.header_bytes as usize, header.len());
        for bit in 0..header.len() * 8 {
            let mut flipped = header.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(parse_segment_header(&flipped), Err(HeaderError::Damaged), "bit {bit}");
        }
        for cut in 0..header.len() {
            assert_eq!(parse_segment_header(&header[..cut]), Err(HeaderError::Damaged));
        }
    }

    #[test]
    fn newer_versions_and_unknown_tables_are_reported() {
        let parse_changed = |change: &dyn Fn(&mut Vec<u8>)| {
            let mut header = segment_header([9; 16], 4, 2, 4096);
            change(&mut header);
            let crc = segment_crc(&header);
            header[16..20].copy_from_slice(&crc.to_le_bytes());
            parse_segment_header(&header)
        };
        assert_eq!(parse_changed(&|header| header[8] = 4), Err(HeaderError::Newer(4)));
        let unknown = parse_changed(&|header| header[FIXED_BYTES] = b'x');
        assert_eq!(unknown, Err(HeaderError::UnknownTable("xeta".into())));
    }

    #[test]
    fn an_unreadable_body_is_reported() {
        let seal = Seal::new(&[7; 16]);
        let record = record(&seal);
        let body = &record[RECORD_HEADER_BYTES..RECORD_HEADER_BYTES + 12];
        assert_eq!(writes(body).collect::<Vec<_>>(), [None]);
    }
}
