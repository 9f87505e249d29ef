//! The hash from which ids and keys are made. It must never change.

use sha2::{Digest, Sha256};

pub(crate) fn hash<'p>(parts: impl IntoIterator<Item = &'p str>) -> u128 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    u128::from_be_bytes(hash.finalize()[..16].try_into().expect("16 bytes"))
}
