//! The checksums of files.

use cloudlysis_core::wire::id::hex;
use sha2::{Digest, Sha256};
use std::io::{self, Read, Write};

/// Reads to the end. Returns the number of bytes, and their SHA-256 in hexadecimal digits.
pub(super) fn sha256(mut input: impl Read) -> io::Result<(u64, String)> {
    let mut hasher = Hasher(Sha256::new());
    let bytes = io::copy(&mut input, &mut hasher)?;
    Ok((bytes, hex(&hasher.0.finalize())))
}

struct Hasher(Sha256);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
