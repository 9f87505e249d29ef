//! The directory of a store, with the names and the keys of its files.
//!
//! INV: every file with rows is created with the encryption of its `Directory`. So a store with a key never writes a row
//! in clear, not even to a temporary file.

use super::encryption::Encryption;
use super::format::EncryptionHeader;
use super::segment_file::SegmentFile;
use super::stored_file::{self, FileWriter, StoredFile};
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The name of the file in which the new form of a file is written.
pub(super) const TEMPORARY: &str = "segment.new";

pub(super) fn segment_path(directory: &Path, segment: u32) -> PathBuf {
    directory.join(format!("{segment:010}.log"))
}

/// Returns the segment number in a file name.
pub(super) fn parse_segment_name(name: &str) -> Option<u32> {
    let number = name.strip_suffix(".log").filter(|number| number.len() == 10)?;
    // `parse` alone would accept a sign.
    let has_only_digits = number.bytes().all(|digit| digit.is_ascii_digit());
    if has_only_digits { number.parse().ok() } else { None }
}

#[derive(Clone, Debug)]
pub(super) struct Directory {
    path: PathBuf,
    encryption: Option<Encryption>,
}

impl Directory {
    pub(super) fn new(path: &Path, encryption: Option<Encryption>) -> Self {
        Self { path: path.to_owned(), encryption }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) const fn encryption(&self) -> Option<&Encryption> {
        self.encryption.as_ref()
    }

    pub(super) fn segment_path(&self, segment: u32) -> PathBuf {
        segment_path(&self.path, segment)
    }

    pub(super) fn open_segment(&self, segment: u32) -> io::Result<SegmentFile> {
        SegmentFile::new(self.open(&self.segment_path(segment))?)
    }

    /// Reads a segment from its beginning, at most `bytes_max`.
    pub(super) fn read_segment(&self, segment: u32, bytes_max: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.open_segment(segment)?.reader(0).take(bytes_max).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn open(&self, path: &Path) -> io::Result<StoredFile> {
        StoredFile::open(path, self.encryption())
    }

    /// Creates a file, or empties an existing one.
    pub(super) fn create(&self, path: &Path) -> io::Result<FileWriter> {
        FileWriter::new(File::create(path)?, self.encryption())
    }

    /// Replaces a file durably. After a crash it has either its old or its new content.
    pub(super) fn replace(&self, path: &Path, content: impl Read) -> io::Result<()> {
        let temporary = self.path.join(TEMPORARY);
        let replaced = self.create(&temporary).and_then(|mut writer| {
            writer.append_all(content)?;
            writer.file.sync_all()?;
            std::fs::rename(&temporary, path)
        });

        // A full disk gets its space back.
        replaced.inspect_err(|_| drop(std::fs::remove_file(&temporary)))?;
        self.sync()
    }

    /// Whether a file has the form that a new one would get: clear, or encrypted with the same key and cipher.
    pub(super) fn is_current(&self, path: &Path) -> io::Result<bool> {
        Ok(match (self.encryption(), encryption_header(path)?) {
            (Some(encryption), Some(header)) => encryption.is_current(&header),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        })
    }

    /// Whether a file is clear, or its key is given.
    pub(super) fn has_key_for(&self, path: &Path) -> io::Result<bool> {
        let Some(header) = encryption_header(path)? else { return Ok(true) };
        Ok(self.encryption().is_some_and(|encryption| encryption.file_key(&header).is_some()))
    }

    /// Brings the names of the files to disk.
    pub(super) fn sync(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }
}

/// The header of a file, if it is encrypted and the header is valid.
pub(super) fn encryption_header(path: &Path) -> io::Result<Option<EncryptionHeader>> {
    stored_file::encryption_header(&File::open(path)?)
}
