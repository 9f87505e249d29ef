//! The machine of aggregates: it decides commands and appends their events.

#![forbid(unsafe_code)]

pub mod aggregate;

#[cfg(test)]
cloudlysis_manifest::shop_fixture!();
