//! Random values from the operating system: keys and tokens that must not be guessed, and ids.

use cloudlysis_core::wire::id::hex;
use ring::rand::SystemRandom;
use std::hash::{BuildHasher, RandomState};

#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    ring::rand::SecureRandom::fill(&SystemRandom::new(), &mut bytes).expect("the system has random numbers");
    bytes
}

/// A password or a token of 256 bits.
#[must_use]
pub fn random_hex() -> String {
    hex(&random::<32>())
}

/// An id that differs between processes, and is no secret. Unlike [`random`], the network simulation can repeat it.
#[must_use]
pub fn unique_id() -> u64 {
    RandomState::new().hash_one(())
}
