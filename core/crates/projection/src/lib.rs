//! Views: [`projection`] is the machine that changes their rows, and [`query`] reads them.

#![forbid(unsafe_code)]

pub mod projection;
pub mod query;

#[cfg(test)]
cloudlysis_manifest::shop_fixture!();
