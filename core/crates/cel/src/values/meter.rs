//! Counts the gas of an evaluation. One unit stands for the time of one simple operation, and at most 48 bytes.
//!
//! | what | gas |
//! |---|---|
//! | a node of the syntax tree, each time that it is evaluated | 1 |
//! | an item of a list or a field of an object that is read, compared or created | 1 to 3 |
//! | a string that is read | 1 for 64 bytes |
//! | a string that is created | 2, and 1 for 32 bytes |
//! | a function that parses, prints or uses a time zone | up to 40 more |
//!
//! The amount depends only on the expression and its inputs (INV-PRG-1).

use super::fault::{Fault, Outcome};
use super::message::Message;

const READ_BYTES: usize = 64;
const CREATED_BYTES: usize = 32;
/// The gas for an allocation.
pub(crate) const ALLOCATION_GAS: usize = 2;
/// The maximum length of a string that an expression creates, in bytes.
pub(crate) const STRING_BYTES_MAX: usize = 1 << 20;

/// The gas that remains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Meter(u64);

impl Meter {
    pub const fn new(gas: u64) -> Self {
        Self(gas)
    }

    pub const fn remaining(self) -> u64 {
        self.0
    }

    #[inline]
    pub fn charge(&mut self, gas: usize) -> Outcome<()> {
        let remaining = self.0.checked_sub(gas as u64);
        self.0 = remaining.unwrap_or(0);
        remaining.map(drop).ok_or(Fault::OutOfGas)
    }

    /// Takes the gas for reading so many bytes.
    pub(crate) fn read(&mut self, bytes: usize) -> Outcome<()> {
        self.charge(bytes / READ_BYTES)
    }

    /// Takes the gas for work on each character of so many bytes, which is slower than reading.
    pub(crate) fn scan(&mut self, bytes: usize) -> Outcome<()> {
        self.charge(bytes / 4)
    }

    /// Takes the gas for a copy of so many bytes.
    pub fn copy(&mut self, bytes: usize) -> Outcome<()> {
        self.charge(ALLOCATION_GAS + bytes / CREATED_BYTES)
    }

    /// Checks the length of a new string, and takes the gas for it.
    pub(crate) fn create(&mut self, bytes: usize) -> Outcome<()> {
        if bytes > STRING_BYTES_MAX {
            let message = format!("the result has {bytes} bytes; at most {STRING_BYTES_MAX} are allowed");
            return Err(Fault::of_value(Message::plain(message)));
        }
        self.copy(bytes)
    }
}
