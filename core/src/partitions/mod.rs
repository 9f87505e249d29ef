//! The partitions of runners that share their work: which one has which tenants, and how one is split.
//!
//! | module | contents |
//! |---|---|
//! | `layout` | what the journals say about their tenants, and which splits are requested |
//! | `rows` | what a split writes to the stores of the parent and the child |
//!
//! The protocol is in [`journal::split`](crate::journal::split), and the choice of runners in
//! [`journal::members`](crate::journal::members).

mod layout;
mod rows;
mod splitter;

pub use layout::{HASHED_MAX, Layout, Origin, Partition, Request, SplitError};
pub use rows::{Child, divide};
pub use splitter::{SplitStep, Splitter};
