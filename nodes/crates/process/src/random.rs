//! Random bytes from the operating system, for keys and tokens that must not be guessed.

use ring::rand::SystemRandom;

#[must_use]
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    ring::rand::SecureRandom::fill(&SystemRandom::new(), &mut bytes).expect("the system has random numbers");
    bytes
}
