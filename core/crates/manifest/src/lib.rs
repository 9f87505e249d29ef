//! The manifests of an application: how they are read and checked, and how their programs run.
//!
//! | module | contents |
//! |---|---|
//! | [`source`] | files, YAML, and diagnostics with their positions |
//! | [`cel`] | the language of expressions, which is the crate `cloudlysis-cel` |
//! | [`program`] | templates and programs, which contain expressions |
//! | [`query`] | the syntax of filters, sort orders and indexes |
//! | [`access`] | roles and grants: who may do what, for which tenant |
//! | [`manifest`] | the application, with all its definitions |
//!
//! Each module imports only those above it.

#![forbid(unsafe_code)]

pub mod access;
pub mod manifest;
pub mod program;
pub mod query;
pub mod source;
mod testkit;

pub use cloudlysis_cel as cel;

#[cfg(test)]
shop_fixture!();
