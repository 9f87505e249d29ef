//! Programs: the functions of an application that make decisions.
//!
//! A program is a pure function of its inputs and a gas budget: it has no clock, no randomness and no I/O. It is never
//! retried automatically: when it fails, its message becomes a dead letter and blocks the key.
//!
//! | contract | inputs | output |
//! |---|---|---|
//! | `decide` | `state`, `command` | events, a refusal, or an erasure |
//! | `evolve` | `state`, `event` | the next state |
//! | `project` | `view`, `event` | a row, its removal, or nothing |
//! | `upcast` | `event` | the payload of an old event in its present form |
//! | `on_event`, `compensation` | `state`, `event` | the next state and work items |
//!
//! [`Program`] is the common trait. Manifests contain programs of the kind [`dag`]. [`contract`] checks the output of a
//! program and converts it into typed decisions. [`native`] programs are written in Rust and implement the same trait.
//!
//! - INV-PRG-1: the same program with the same input gives the same output and uses the same amount of gas.

pub(crate) mod assignments;
pub mod contract;
pub mod coverage;
pub mod dag;
mod expected;
mod expr;
pub mod fields;
mod gas;
pub mod lost_body;
mod missing_equals;
pub mod native;
mod opaque;
mod operands;
pub mod payload;
pub mod reader;
mod reads;
pub mod registry;
mod sections;
pub(crate) mod shared_definitions;
mod template;

pub use crate::cel::{Definitions, ExprError, Message, Quoting, SOURCE_BYTES_MAX};
pub use expected::Expected;
pub(crate) use expr::Piece;
pub use gas::{GAS_MAX_DEFAULT, Gas};
pub use native::Natives;
pub use reads::Reads;
pub(crate) use template::is_identifier;

use serde_json::Value;
use std::fmt::Debug;
use thiserror::Error;

/// What an error has instead of a text that does not tell its values from the rest.
const HIDDEN: &str = "the details are hidden, because they may quote a value";

/// A value for the text of an error. With `hides_values`, the text has a placeholder instead.
#[must_use]
pub fn quote(value: &Value, hides_values: bool) -> String {
    Quoting::hidden_if(hides_values).json(value)
}

/// Whether an application can give this name to a definition: it is an identifier, and expressions do not know it yet.
#[must_use]
pub fn is_free_name(name: &str) -> bool {
    template::is_identifier(name) && !crate::cel::is_reserved(name)
}

/// The named values a program reads.
pub type Inputs<'a> = [(&'static str, &'a Value)];

/// A pure function from named values to an object of output sections.
pub trait Program: Debug + Send + Sync {
    /// Runs the program.
    ///
    /// # Errors
    /// [`ProgramError`] when it cannot give a result. The program is not retried.
    fn run(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError>;

    /// Checks the state or the row that a run has made. `name` is its variable.
    ///
    /// # Errors
    /// [`ProgramError`] when it does not match the schema that the manifest declares.
    fn check_value(&self, _name: &str, _value: &Value) -> Result<(), ProgramError> {
        Ok(())
    }

    /// Whether it may get the outcome of a call whose body is [lost](lost_body). A native program returns `true` if it ignores
    /// the payload, or checks `event["body_lost"]`.
    fn accepts_lost_body(&self, _event: &Value) -> bool {
        false
    }

    /// The file and the line of the case that applies to these inputs, for an error.
    fn location(&self, _inputs: &Inputs<'_>, _gas: &mut Gas) -> Option<String> {
        None
    }
}

/// The reason why a program gave no result.
///
/// [`evaluation`](Self::evaluation) and [`output`](Self::output) make errors that keep their causes where values are hidden.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ProgramError {
    /// An expression failed: for example because of a missing field, a wrong type, or an overflow.
    #[error("expression failed: {detail}")]
    Evaluation {
        /// The message of the evaluator.
        detail: String,
    },
    /// The output does not fit the contract.
    #[error("invalid output: {detail}")]
    Output { detail: String },
    /// The budget is used up. The program needs smaller collections or a larger budget.
    #[error("out of gas: the program needs more than {budget}")]
    OutOfGas { budget: u64 },
    /// A native program has not returned within its time limit.
    #[error("out of time: {detail}")]
    OutOfTime { detail: String },
    /// `Evaluation` or `Output`, with a text that quotes no value.
    #[error("{error}")]
    Explained { error: Box<ProgramError>, without_values: String },
    /// One of the others, with its place in a manifest.
    #[error("{error} ({location})")]
    Located {
        error: Box<ProgramError>,
        /// The file and the line, and the expression if one is to blame.
        location: String,
    },
}

impl ProgramError {
    /// See [`Self::Evaluation`].
    pub fn evaluation(detail: impl Into<Message>) -> Self {
        Self::explained(&detail.into(), |detail| Self::Evaluation { detail })
    }

    /// See [`Self::Output`].
    pub fn output(detail: impl Into<Message>) -> Self {
        Self::explained(&detail.into(), |detail| Self::Output { detail })
    }

    fn explained(detail: &Message, variant: fn(String) -> Self) -> Self {
        let with = |quoting| variant(detail.text(quoting).to_owned());
        Self::Explained {
            error: Box::new(with(Quoting::Shown)),
            without_values: with(Quoting::Hidden).to_string(),
        }
    }

    /// The same error with a location, unless it has one.
    #[must_use]
    pub fn at(self, location: Option<String>) -> Self {
        match location {
            Some(location) if !matches!(self, Self::Located { .. }) => {
                Self::Located { error: Box::new(self), location }
            }
            Some(_) | None => self,
        }
    }

    /// The error as text. With `hides_values`, it quotes no value: it keeps names, types, sizes and causes.
    #[must_use]
    pub fn describe(&self, hides_values: bool) -> String {
        match self {
            Self::Located { error, location } => format!("{} ({location})", error.describe(hides_values)),
            Self::Explained { without_values, .. } if hides_values => without_values.clone(),
            Self::Evaluation { .. } if hides_values => format!("expression failed: {HIDDEN}"),
            Self::Output { .. } if hides_values => format!("invalid output: {HIDDEN}"),
            Self::Evaluation { .. }
            | Self::Output { .. }
            | Self::OutOfGas { .. }
            | Self::OutOfTime { .. }
            | Self::Explained { .. } => self.to_string(),
        }
    }

    /// A short, stable name for the kind of error, used to group errors.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Evaluation { .. } => "evaluation",
            Self::Output { .. } => "output",
            Self::OutOfGas { .. } => "out_of_gas",
            Self::OutOfTime { .. } => "out_of_time",
            Self::Explained { error, .. } | Self::Located { error, .. } => error.kind(),
        }
    }
}
