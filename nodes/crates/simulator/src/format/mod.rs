//! The parts of test files: steps, expectations, answers of services, and names. Files of simulations use some of them too.
//!
//! [`test_case`](crate::test_case) reads whole tests.

pub(crate) mod caller;
mod expected;
mod expected_types;
pub(crate) mod names;
pub(crate) mod query;
pub(crate) mod responses;
pub(crate) mod step;

pub(crate) use expected::{Expected, Section};
pub(crate) use step::{Action, Step};

use cloudlysis_core::Wall;
use cloudlysis_core::source::yaml::{Node, Span};

/// When a test begins if it does not say so: 2026-01-01T12:00:00Z.
pub(crate) const BEGINS_AT: Wall = Wall::from_ms(1_767_268_800_000);

/// The first byte of a node: the position of errors that concern the node as a whole.
pub(crate) fn first_byte(node: &Node) -> Span {
    let start = node.span.start;
    Span { start, end: node.span.end.min(start + 1).max(start) }
}
