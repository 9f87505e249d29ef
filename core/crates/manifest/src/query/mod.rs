//! The syntax of queries, which manifests use too: fields, filters, sort orders and indexes.

mod ambiguity;
mod dates;
pub mod field;
pub mod filter;
pub mod index;
pub mod key;
pub mod parse;
pub mod totals;
pub mod words;

pub use ambiguity::Reading;
pub use field::{Field, SortField};
