//! Types for all requests by operators: the reason that an operator gives, and the refusal that an operator gets.

use crate::halt::{Halt, StoreError};
use crate::wire::id::CommandId;
use std::fmt;
use thiserror::Error;

/// Longest reason in bytes.
pub const REASON_BYTES_MAX: usize = 512;

/// Why an operator does something, in their own words. It is stored with the object that it is about, and logged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reason(String);

/// A text is not a valid reason.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("a reason must have 1 to {REASON_BYTES_MAX} bytes and no control characters")]
pub struct ReasonError;

impl Reason {
    /// Parses a reason.
    ///
    /// # Errors
    /// When it is empty, too long, or contains control characters.
    pub fn parse(text: &str) -> Result<Self, ReasonError> {
        let text = text.trim();
        let fits = (1..=REASON_BYTES_MAX).contains(&text.len()) && !text.chars().any(char::is_control);
        if fits { Ok(Self(text.to_owned())) } else { Err(ReasonError) }
    }

    /// Adds the name of the operator. It does not count towards the limit.
    #[must_use]
    pub fn by(self, operator: &str) -> Self {
        Self(format!("{} (by {operator})", self.0))
    }

    /// A reason that was checked before it was stored.
    pub fn stored(text: &str) -> Self {
        Self(text.to_owned())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Why a request was refused. Nothing has changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Refusal {
    /// The object does not exist.
    #[error("{what} does not exist")]
    NotFound {
        /// The object, as messages name it.
        what: String,
    },
    /// The object has finished.
    #[error("{what} has finished and cannot be changed")]
    Finished {
        /// The object, as messages name it.
        what: String,
    },
    /// The effect has finished, but a saga may still need its result.
    #[error(
        "effect `{id}` has finished and cannot be changed. If a saga cannot continue because of its result, \
         `saga why` shows the dead letter: `dlq replay` requests the effect again, under a new id; `dlq \
         skip` marks it as done by hand"
    )]
    EffectFinished {
        /// The id of its command.
        id: CommandId,
    },
    /// The object is in a state that does not allow the request.
    #[error("{detail}")]
    Conflict {
        /// What prevents the request, and what to do about it.
        detail: String,
    },
    /// The program of a saga fails on the event with which an instance is to be restarted.
    #[error("{what} cannot start: {error}")]
    CannotStart {
        /// The instance, as messages name it.
        what: String,
        /// It can quote the event.
        error: String,
    },
    /// The request itself is invalid.
    #[error("`{field}`: {detail}")]
    Invalid {
        /// The invalid field.
        field: &'static str,
        /// What is wrong with it.
        detail: String,
    },
    /// The node is stopping.
    #[error("the node is draining: retry when it has restarted")]
    Draining,
}

/// Why a request of an operator has no result.
#[derive(Debug, Error)]
pub enum OperationError {
    /// Nothing has changed, and the operator is told why.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The partition halts, and the operator gets no response.
    #[error(transparent)]
    Halted(#[from] Halt),
}

/// The result of a request of an operator.
pub type Operated<T> = Result<T, OperationError>;

impl From<StoreError> for OperationError {
    fn from(error: StoreError) -> Self {
        Self::Halted(error.into())
    }
}

/// Refuses a request because of the state of its object.
///
/// # Errors
/// Always.
pub fn conflict<T>(detail: impl Into<String>) -> Operated<T> {
    Err(Refusal::Conflict { detail: detail.into() }.into())
}

/// The response for the operator.
///
/// # Errors
/// If the partition must halt.
pub fn response_of<T>(operated: Operated<T>) -> Result<Result<T, Refusal>, Halt> {
    match operated {
        Ok(result) => Ok(Ok(result)),
        Err(OperationError::Refused(refusal)) => Ok(Err(refusal)),
        Err(OperationError::Halted(halt)) => Err(halt),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_not_empty_and_fits_on_one_line() {
        assert_eq!(Reason::parse("  a bad deploy ").as_ref().map(Reason::as_str), Ok("a bad deploy"));
        for text in ["", "  ", "two\nlines", &"x".repeat(REASON_BYTES_MAX + 1)] {
            assert_eq!(Reason::parse(text), Err(ReasonError), "{text:?}");
        }
        assert!(Reason::parse(&"x".repeat(REASON_BYTES_MAX)).is_ok());
    }
}
