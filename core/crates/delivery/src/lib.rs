//! The machines that deliver the work of sagas.
//!
//! | module | contents |
//! |---|---|
//! | [`outbox`] | entries that were decided and are not delivered yet |
//! | [`effect`] | calls to services: attempts, limits, idempotency keys |
//! | [`retention`] | the index of finished rows |

#![forbid(unsafe_code)]

pub mod effect;
pub mod outbox;
pub mod retention;

#[cfg(test)]
cloudlysis_manifest::shop_fixture!();
