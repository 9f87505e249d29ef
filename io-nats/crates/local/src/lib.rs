//! The adapters for the local machine. The nodes and the NATS server share them.
//!
//! | module | contents |
//! |---|---|
//! | [`store`] | LMDB through heed: one environment per partition, durable commits |
//! | [`clock`] | the wall clock and a monotonic clock |
//! | [`worker`] | a thread with a runtime of its own, for a partition or the broker |
//! | [`task`] | tasks of tokio that are quick to compile |
//! | [`pem`] | files with certificates and keys |

pub mod clock;
pub mod pem;
pub mod store;
pub mod task;
pub mod worker;
