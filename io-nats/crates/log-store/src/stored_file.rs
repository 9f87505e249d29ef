//! Reads and appends the content of a file, whether it is clear or encrypted.
//!
//! INV: the content and its offsets are the same in both forms. So the log, its compression and its checkpoint do not
//! depend on encryption, and the key of a file can change without an effect on any other file.

use super::decryptor::{Decryptor, Filled};
use super::encryption::Encryption;
use super::format::{self, ENCRYPTION_HEADER_BYTES, EncryptionHeader};
use super::pieces::{Boundary, Encryptor};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

/// The size of a step of a copy, in bytes.
const COPY_BYTES: u64 = 1 << 20;

/// Fills all of `bytes` by repeated reads. The error for damage is of the kind `InvalidData`.
pub(super) fn fill(
    mut bytes: &mut [u8],
    mut offset: u64,
    read_at: impl Fn(&mut [u8], u64) -> io::Result<Filled>,
) -> io::Result<()> {
    while !bytes.is_empty() {
        match read_at(bytes, offset)? {
            Filled::Valid(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Filled::Valid(count) => {
                bytes = &mut bytes[count..];
                offset += count as u64;
            }
            Filled::Damaged(_) => {
                return Err(io::Error::new(io::ErrorKind::InvalidData, "a part of the file is damaged"));
            }
        }
    }
    Ok(())
}

/// The header of a file that was just opened, if it is encrypted and the header is valid.
pub(super) fn encryption_header(file: &File) -> io::Result<Option<EncryptionHeader>> {
    let mut header = Vec::new();
    file.take(ENCRYPTION_HEADER_BYTES as u64).read_to_end(&mut header)?;
    Ok(format::parse_encryption_header(&header))
}

/// A file for reading.
#[derive(Debug)]
pub(super) struct StoredFile {
    pub(super) file: Arc<File>,
    decryptor: Option<Decryptor>,
}

impl StoredFile {
    /// Fails if the file is encrypted, and its key is not given.
    pub(super) fn open(path: &Path, encryption: Option<&Encryption>) -> io::Result<Self> {
        Self::of(File::open(path)?, encryption)
    }

    fn of(file: File, encryption: Option<&Encryption>) -> io::Result<Self> {
        let file = Arc::new(file);
        let Some(header) = encryption_header(&file)? else { return Ok(Self { file, decryptor: None }) };

        let key = encryption.and_then(|encryption| encryption.file_key(&header));
        let key = key.ok_or_else(|| io::Error::other("the file is encrypted with an unknown key"))?;
        let decryptor = Decryptor::open(Arc::clone(&file), key)?;
        Ok(Self { file, decryptor: Some(decryptor) })
    }

    /// The length of the content.
    pub(super) fn bytes(&self) -> io::Result<u64> {
        match &self.decryptor {
            Some(decryptor) => Ok(decryptor.bytes()),
            None => Ok(self.file.metadata()?.len()),
        }
    }

    pub(super) fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<Filled> {
        match &self.decryptor {
            Some(decryptor) => decryptor.read_at(bytes, offset),
            None => self.file.read_at(bytes, offset).map(Filled::Valid),
        }
    }

    pub(super) fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        fill(bytes, offset, |bytes, offset| self.read_at(bytes, offset))
    }

    /// Where the file can be truncated so that its content ends at this offset. `None` inside an encrypted piece.
    pub(super) fn boundary(&self, offset: u64) -> io::Result<Option<Boundary>> {
        match &self.decryptor {
            Some(decryptor) => decryptor.boundary(offset),
            None => Ok(Some(Boundary { content: offset, stored: offset })),
        }
    }
}

/// A file for appending.
#[derive(Debug)]
pub(super) struct FileWriter {
    pub(super) file: Arc<File>,
    encryptor: Option<Encryptor>,
    end: Boundary,
}

impl FileWriter {
    /// Begins the content of an empty file.
    pub(super) fn new(file: File, encryption: Option<&Encryption>) -> io::Result<Self> {
        let file = Arc::new(file);
        let Some(encryption) = encryption else {
            return Ok(Self { file, encryptor: None, end: Boundary { content: 0, stored: 0 } });
        };

        let (header, key) = encryption.new_file_key()?;
        file.write_all_at(&format::encryption_header(&header), 0)?;
        Ok(Self { file, encryptor: Some(Encryptor::new(key)?), end: Boundary::START })
    }

    /// Continues a file at an offset of its content, at which an earlier append has ended.
    pub(super) fn resume(path: &Path, encryption: Option<&Encryption>, offset: u64) -> io::Result<Self> {
        let stored = StoredFile::of(File::options().read(true).write(true).open(path)?, encryption)?;
        let end = stored.boundary(offset)?.ok_or(io::ErrorKind::InvalidData)?;
        let key = stored.decryptor.as_ref().map(|decryptor| Arc::clone(decryptor.key()));
        Ok(Self { file: stored.file, encryptor: key.map(Encryptor::new).transpose()?, end })
    }

    /// The offset in the file at which the next append begins.
    pub(super) const fn stored_end(&self) -> u64 {
        self.end.stored
    }

    /// After an error the end is unchanged, but a part of the content may be in the file.
    pub(super) fn append(&mut self, content: &[u8]) -> io::Result<()> {
        if let Some(encryptor) = &mut self.encryptor {
            self.end = encryptor.write(&self.file, self.end, content)?;
            return Ok(());
        }

        self.file.write_all_at(content, self.end.stored)?;
        let end = self.end.stored + content.len() as u64;
        self.end = Boundary { content: end, stored: end };
        Ok(())
    }

    /// Appends everything from a reader.
    pub(super) fn append_all(&mut self, mut source: impl Read) -> io::Result<()> {
        let mut content = Vec::new();
        while source.by_ref().take(COPY_BYTES).read_to_end(&mut content)? > 0 {
            self.append(&content)?;
            content.clear();
        }
        Ok(())
    }

    /// Replaces the content of the first append by content of the same length.
    pub(super) fn replace_first_append(&mut self, content: &[u8]) -> io::Result<()> {
        match &mut self.encryptor {
            Some(encryptor) => encryptor.write(&self.file, Boundary::START, content).map(drop),
            None => self.file.write_all_at(content, 0),
        }
    }

    /// A reader for what was appended until now.
    pub(super) fn reader(&self) -> StoredFile {
        let key = self.encryptor.as_ref().map(|encryptor| Arc::clone(encryptor.key()));
        let decryptor = key.map(|key| Decryptor::new(Arc::clone(&self.file), key, self.end));
        StoredFile { file: Arc::clone(&self.file), decryptor }
    }
}
