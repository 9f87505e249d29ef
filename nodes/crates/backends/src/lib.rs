//! The nodes behind a gateway. Each performs the outputs of its machine, and serves its gRPC interface.
//!
//! | module | contents |
//! |---|---|
//! | [`aggregate`], [`projection`], [`runner`] | the kinds of node |
//! | [`erasure`] | the task of an aggregate node that deletes erased events |
//! | [`upstream`] | connections to a node, in this process or in another one |
//! | [`admin`] | the API for operators, over HTTP and gRPC |

pub mod admin;
pub mod aggregate;
pub mod erasure;
pub mod jobs;
pub mod projection;
pub mod runner;
pub mod upstream;
