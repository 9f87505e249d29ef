//! CEL, the language of expressions: its parser, its evaluator and its type checker.
//!
//! ```text
//! source ─ lexer, parser ─► Node ─┬─ check, with the types of the variables ─► a Type, and findings
//!                                 └─ eval, with JSON inputs and their shapes ─► a Value, or a Fault
//! ```
//!
//! JSON has no decimals, timestamps or durations. They are stored as strings, and a [`Shape`] tells the evaluator which
//! strings these are. Shapes derive from the types that the checker finds. The evaluator needs nothing else from the checker.
//!
//! Where a type is unknown, an operation gives the value on which all readings agree, or it fails (`compare`).
//!
//! Every step of an evaluation takes gas from a `Meter`, in proportion to its time and to the memory that it allocates.

mod arithmetic;
mod check;
mod compare;
mod decimal;
mod definitions;
mod duration;
mod eval;
mod fault;
mod functions;
mod json;
mod lexer;
mod loops;
mod meter;
mod parser;
mod pattern;
mod shape;
mod syntax;
pub(crate) mod timestamp;
mod types;
mod value;

#[cfg(test)]
mod tests;

pub(crate) use check::{Checker, Finding};
pub(crate) use decimal::Decimal;
pub use definitions::Definitions;
pub(crate) use duration::parse as parse_duration;
pub(crate) use eval::Evaluator;
pub(crate) use fault::{Fault, Outcome};
pub(crate) use functions::{is_reserved, url_encode};
pub(crate) use json::OBJECT_GAS;
pub(crate) use meter::Meter;
pub use parser::SOURCE_BYTES_MAX;
pub(crate) use parser::{Parsed, parse};
pub(crate) use pattern::Pattern;
pub use shape::{Shape, Shapes};
pub use syntax::ExprError;
pub(crate) use syntax::{Form, Literal, Node, Operator, Relation};
pub use types::{Kind, Object, Type, Variables};
pub(crate) use value::Value;
