//! The settings of encryption at rest, and the key of each file.
//!
//! ```text
//!  key of the operator, cipher, random salt of the file ─► HKDF-SHA256 ─┬─ key of the file
//!                                                                       └─ check value, in the header of the file
//! ```
//!
//! The check value shows which key a file needs. So a wrong key is never mistaken for damage.
//!
//! Limits: the key of the operator is not stretched, so it must be long and random. Keys are not erased from memory.
//! Someone who can write to the directory can replace files by older or clear ones, and this is not detected.

use super::format::{Cipher, EncryptionHeader};
use ring::aead::{self, LessSafeKey, UnboundKey};
use ring::hkdf::{self, HKDF_SHA256};
use ring::rand::{SecureRandom, SystemRandom};
use std::sync::Arc;
use std::{fmt, io};

/// A secret of the operator. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Key(Arc<[u8]>);

impl Key {
    /// Returns `None` for an empty secret, which means "no key" in `nats-server`.
    #[must_use]
    pub fn new(secret: impl AsRef<[u8]>) -> Option<Self> {
        let secret = secret.as_ref();
        (!secret.is_empty()).then(|| Self(secret.into()))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(hidden)")
    }
}

/// How a store is encrypted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Encryption {
    pub key: Key,
    /// The key before a change. It is needed until the store was opened once with both keys.
    pub previous_key: Option<Key>,
    /// The cipher for writing. Files with the other cipher can be read.
    pub cipher: Cipher,
}

/// The key of one file.
pub(super) type FileKey = Arc<LessSafeKey>;

impl Encryption {
    /// The header and the key for a new file.
    pub(super) fn new_file_key(&self) -> io::Result<(EncryptionHeader, FileKey)> {
        let salt = random()?;
        let derivation = Derivation::new(&self.key, self.cipher, &salt);
        let header = EncryptionHeader { cipher: self.cipher, salt, check: derivation.check() };
        Ok((header, derivation.file_key()))
    }

    /// The key of an existing file. `None` if it was written with neither the key nor the previous key.
    pub(super) fn file_key(&self, header: &EncryptionHeader) -> Option<FileKey> {
        let mut keys = std::iter::once(&self.key).chain(&self.previous_key);
        keys.find_map(|key| Derivation::of_file(key, header)).map(|derivation| derivation.file_key())
    }

    /// Whether a file was written with the key and the cipher that new files get.
    pub(super) fn is_current(&self, header: &EncryptionHeader) -> bool {
        header.cipher == self.cipher && Derivation::of_file(&self.key, header).is_some()
    }
}

/// The source of the key and the check value of one file.
struct Derivation {
    secret: hkdf::Prk,
    cipher: Cipher,
}

impl Derivation {
    fn new(key: &Key, cipher: Cipher, salt: &[u8]) -> Self {
        Self { secret: hkdf::Salt::new(HKDF_SHA256, salt).extract(&key.0), cipher }
    }

    /// `None` if the file was written with another key.
    fn of_file(key: &Key, header: &EncryptionHeader) -> Option<Self> {
        let derivation = Self::new(key, header.cipher, &header.salt);
        (derivation.check() == header.check).then_some(derivation)
    }

    fn check(&self) -> [u8; 32] {
        self.expand(b"cloudlysis log check")
    }

    fn file_key(&self) -> FileKey {
        let algorithm = match self.cipher {
            Cipher::ChaCha20Poly1305 => &aead::CHACHA20_POLY1305,
            Cipher::AesGcm => &aead::AES_256_GCM,
        };
        let key = UnboundKey::new(algorithm, &self.expand(b"cloudlysis log key"));
        let key = key.unwrap_or_else(|_| unreachable!("both ciphers have keys of 32 bytes"));
        Arc::new(LessSafeKey::new(key))
    }

    /// The labels are part of the file format.
    fn expand(&self, purpose: &[u8]) -> [u8; 32] {
        let cipher: &[u8] = match self.cipher {
            Cipher::ChaCha20Poly1305 => b" chacha20-poly1305",
            Cipher::AesGcm => b" aes-256-gcm",
        };

        let mut bytes = [0; 32];
        let filled = self.secret.expand(&[purpose, cipher], HKDF_SHA256).and_then(|out| out.fill(&mut bytes));
        filled.unwrap_or_else(|_| unreachable!("SHA-256 gives 32 bytes"));
        bytes
    }
}

/// Random bytes from the operating system.
pub(super) fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the system has no random numbers"))?;
    Ok(bytes)
}
