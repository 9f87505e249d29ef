//! Fuzz targets for the parsers of untrusted input. Each module is one target: its `run` takes any bytes, and panics if
//! a property is broken.
//!
//! `fuzz/run` lets libFuzzer search for such bytes. The test of this crate replays the inputs in `fuzz/seeds`.

pub mod api;
pub mod archives;
pub mod credentials;
pub mod envelopes;
pub mod expression_cost;
pub mod expressions;
pub mod headers;
pub mod imports;
pub mod journal;
pub mod log_store;
pub mod manifests;
pub mod protocol;
pub mod queries;
pub mod server_config;
#[cfg(test)]
mod tests;
pub mod tokens;
pub mod webhooks;

/// Checks one input.
pub type Target = fn(&[u8]);

/// All targets, by the names of their folders in `fuzz/seeds`.
pub const TARGETS: &[(&str, Target)] = &[
    ("api", api::run),
    ("archives", archives::run),
    ("credentials", credentials::run),
    ("envelopes", envelopes::run),
    ("expression_cost", expression_cost::run),
    ("expressions", expressions::run),
    ("headers", headers::run),
    ("imports", imports::run),
    ("journal", journal::run),
    ("log_store", log_store::run),
    ("manifests", manifests::run),
    ("protocol", protocol::run),
    ("queries", queries::run),
    ("server_config", server_config::run),
    ("tokens", tokens::run),
    ("webhooks", webhooks::run),
];

/// Splits an input at its first NUL bytes. Missing parts are empty.
fn parts<const N: usize>(data: &[u8]) -> [&[u8]; N] {
    let mut parts = data.splitn(N, |byte| *byte == 0);
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}
