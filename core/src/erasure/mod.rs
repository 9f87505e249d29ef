//! Erasure of a tenant. [`cloudlysis_consumer::erasure`] describes the procedure.
//!
//! The tests are here, because they need the keys of all machines.

#[cfg(test)]
mod tests;

pub use cloudlysis_consumer::erasure::{ERASED_MAX, Erased, ErasureId, TENANT_ERASED, losses, registry};
pub use cloudlysis_runner::sweep;
