//! The results of `cloudlysis test` in their forms: text, JSON and JUnit XML. And the changes that `--watch` waits for.
//!
//! The tests themselves run in the crate `cloudlysis-testing`.

pub(crate) mod changes;
pub(crate) mod json;
pub(crate) mod junit;
#[cfg(test)]
mod tests;
pub(crate) mod text;
