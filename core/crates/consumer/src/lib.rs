//! What every machine needs that reads a stream.
//!
//! | module | contents |
//! |---|---|
//! | [`consumer`] | messages may arrive several times; each is applied once, in order |
//! | [`dead_letters`] | messages that cannot be applied, and the keys that they block |
//! | [`fairness`] | time slices: one tenant cannot delay the messages of the others |
//! | [`placement`] | which partition has which tenants |
//! | [`erasure`] | which tenants were erased, and which messages may be missing afterwards |
//! | [`of_tenant`] | scans that see the rows of one tenant |
//! | [`testkit`] | a stream with one durable consumer, for tests |

#![forbid(unsafe_code)]

pub mod consumer;
pub mod dead_letters;
pub mod erasure;
pub mod fairness;
pub mod of_tenant;
pub mod placement;
pub mod testkit;
