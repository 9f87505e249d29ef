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
//!
//! The modules import each other in this order: `check`, `eval`, `syntax`, `functions`, `values`.

#![forbid(unsafe_code)]

mod check;
mod eval;
mod functions;
pub mod suggest;
mod syntax;
mod values;

#[cfg(test)]
mod tests;

pub use check::{Certainty, Checker, Finding};
pub use eval::Evaluator;
pub use functions::{describe_function, is_reserved, url_encode};
pub use syntax::ExprError;
pub use syntax::definitions::Definitions;
pub use syntax::parser::SOURCE_BYTES_MAX;
pub use syntax::parser::{Parsed, function_names, parse};
pub use syntax::{ExprKind, Literal, Node, Operator, Relation};
pub use values::decimal::Decimal;
pub use values::duration::parse as parse_duration;
pub use values::fault::{Fault, Outcome};
pub use values::json::OBJECT_GAS;
pub use values::message::{Message, Quoting};
pub use values::meter::Meter;
pub use values::pattern::Pattern;
pub use values::shape::{Shape, Shapes};
pub use values::timestamp;
pub use values::types::{Kind, Object, Type, Variables};
pub use values::value::Value;
