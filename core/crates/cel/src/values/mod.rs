//! Values and their types, the operators on them, and the gas that these take. Nothing here knows the syntax tree.

pub(crate) mod arithmetic;
pub(crate) mod compare;
pub(crate) mod decimal;
pub(crate) mod duration;
pub(crate) mod fault;
pub(crate) mod json;
pub(crate) mod message;
pub(crate) mod meter;
pub(crate) mod operators;
pub(crate) mod pattern;
pub(crate) mod shape;
pub mod timestamp;
pub(crate) mod types;
pub(crate) mod value;
