//! The outcome of an attempt, and the token that says to which attempt a response belongs.

/// How one attempt of one effect ended. There is no fourth case. [`Unknown`](Outcome::Unknown) must never be treated as
/// [`Refused`](Outcome::Refused).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<T, R> {
    /// It was done, with the proof.
    Done(T),
    /// It was definitely not done, with the reason.
    Refused(R),
    /// It may have been done: the request left this process, and there is no conclusive answer.
    Unknown,
}

impl<T, R> Outcome<T, R> {
    /// Maps the value of `Done`.
    pub fn map<U>(self, f: impl FnOnce(T) -> U) -> Outcome<U, R> {
        match self {
            Self::Done(done) => Outcome::Done(f(done)),
            Self::Refused(refusal) => Outcome::Refused(refusal),
            Self::Unknown => Outcome::Unknown,
        }
    }
}

/// Identifies one attempt of one effect. A response with another token than the current one is counted and dropped.
///
/// This is no idempotency key: that identifies the *intent* and stays the same across attempts and restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token {
    /// The incarnation of the machine that issued the token; it grows by one at every recovery.
    pub incarnation: u64,
    /// Counts the tokens of that incarnation.
    pub seq: u64,
}

/// Issues the tokens of one machine. It is not persisted: a new incarnation makes all earlier tokens invalid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tokens {
    incarnation: u64,
    seq: u64,
}

impl Tokens {
    /// Issues tokens of this incarnation.
    #[must_use]
    pub const fn new(incarnation: u64) -> Self {
        Self { incarnation, seq: 0 }
    }

    /// Issues tokens of this incarnation that no other range has. Range 0 is that of [`new`](Self::new).
    #[must_use]
    pub const fn of_range(incarnation: u64, range: u32) -> Self {
        Self { incarnation, seq: (range as u64) << 32 }
    }

    /// The token that was issued last.
    pub const fn last(&self) -> Token {
        Token { incarnation: self.incarnation, seq: self.seq }
    }

    /// Issues a new token. No incarnation of this machine has issued it before.
    pub fn issue(&mut self) -> Token {
        self.seq += 1;
        Token { incarnation: self.incarnation, seq: self.seq }
    }
}
