//! A "workspace hack": this empty crate gives `cargo build` the features that `cargo test --workspace` needs.
//!
//! Cargo unifies the features of a dependency among the selected packages. If only tests need a feature, the dependency and
//! all crates above it are compiled twice. This crate is a default member, so both commands select the same features.
//!
//! No program depends on it. So `cargo install` and `deploy/build` do not get these features. The step `size` of CI names
//! each library that the tests compile again. Then add the feature to `Cargo.toml` here, and a `use` for a new crate.

#![no_std]

use async_nats as _;
use miette as _;
use tokio as _;
