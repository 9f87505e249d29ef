//! The nodes behind a gateway. Each performs the outputs of its machine, and serves its gRPC interface.
//!
//! | module | contents |
//! |---|---|
//! | [`aggregate`], [`projection`], [`runner`] | the kinds of node |
//! | [`erasure`] | the task of an aggregate node that deletes erased events |
//! | [`files`] | the stores whose files the report of an erasure checks |
//! | [`upstream`] | connections to a node, in this process or in another one |
//! | [`versions`] | the deployed versions of the application, and how nodes switch between them |
//! | [`admin`] | the API for operators, over HTTP and gRPC |

pub mod admin;
pub mod aggregate;
pub mod erasure;
pub mod files;
pub mod jobs;
mod load;
pub mod projection;
pub mod runner;
mod unprocessed;
pub mod upstream;
pub mod versions;
