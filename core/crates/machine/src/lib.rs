//! What every state machine of Cloudlysis is built on: the trait, the driver, the store, time, and the wire format.
//!
//! The crate `cloudlysis-core` describes the rules. A machine keeps its own keys, invariants, marks and injected faults, so a
//! new feature changes this crate only if it needs a new [`Table`] or a new message.
//!
//! | module | contents |
//! |---|---|
//! | [`cx`], [`driver`] | what a machine may do in a step; turns and commits |
//! | [`store`], [`table`], [`typed`], [`json`] | the local store, its tables, and the encoding of rows |
//! | [`time`], [`calendar`], [`backoff`] | clocks as inputs; cron and time zones; delays before retries |
//! | [`outcome`], [`attempts`], [`halt`] | results of requests; errors that stop a partition |
//! | [`drain`], [`operator`] | how a node stops; the reasons and refusals of operators |
//! | [`wire`] | ids, subjects, headers, envelopes |
//! | [`invariants`], [`marks`], [`faults`], [`register!`] | the types of the lists that each machine registers |
//! | [`CollectTree`] | a `collect` for B-trees that is quick to compile |
//! | [`testkit`] | runs one machine in a test |

#![forbid(unsafe_code)]

pub mod attempts;
pub mod backoff;
pub mod calendar;
pub mod cx;
pub mod drain;
pub mod driver;
pub mod faults;
pub mod halt;
pub mod invariants;
pub mod json;
pub mod marks;
mod named_enum;
pub mod operator;
pub mod outcome;
pub(crate) mod registry;
pub mod store;
pub mod table;
pub mod testkit;
pub mod time;
mod tree;
pub mod typed;
pub mod wire;

pub use cx::{Cx, Machine, StoreCx, Tick};
pub use driver::{Checks, Driver, Released};
pub use faults::{InjectedFault, InjectedFaults};
pub use halt::{Broken, Fence, Halt, Result, StoreError};
pub use invariants::Invariant;
pub use marks::{Mark, MarkCounts};
pub use outcome::{Outcome, Token, Tokens};
pub use store::{ReadTxn, Store, Table, Txn, Write, WriteBatch};
pub use time::{Mono, Now, Wall, ns_of_rfc3339};
pub use tree::{CollectTree, Tree};

/// The size of the stack of each thread that runs a machine or reads manifests. Expressions are evaluated by recursion, and
/// the deepest one needs more than the usual 2 MiB. Only the part that is used takes memory.
pub const STACK_BYTES: usize = 32 << 20;
