//! The arguments of `cloudlysis aggregate`.

use super::{NodeArguments, ReasonArgument};
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum Aggregate {
    /// Show the version and the state of an aggregate.
    ///
    /// If an event cannot be applied, it shows the state before it. Then `problem` says why, and the exit code is 1. `has_gap`
    /// means that events are missing.
    Show {
        #[command(flatten)]
        node: NodeArguments,
        /// Type of the aggregate.
        #[arg(value_name = "TYPE")]
        kind: String,
        /// Id of the aggregate.
        id: String,
    },
    /// Accept that events of an aggregate are lost.
    ///
    /// Commands of the aggregate are accepted again. Its state is computed from the remaining events.
    AcceptGap {
        #[command(flatten)]
        node: NodeArguments,
        /// Type of the aggregate.
        #[arg(value_name = "TYPE")]
        kind: String,
        /// Id of the aggregate.
        id: String,
        #[command(flatten)]
        because: ReasonArgument,
    },
}
