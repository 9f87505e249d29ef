//! The arguments of `cloudlysis aggregate`.

use super::{Irreversible, NodeArguments, ReasonArgument};
use clap::{Args, Subcommand};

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
        /// Show an earlier state: that at a version, or at an RFC 3339 time.
        ///
        /// It is computed from the events with the current manifest.
        #[arg(long, value_name = "VERSION_OR_TIME")]
        at: Option<String>,
    },
    /// Claim the unique values of existing aggregates, after `unique` was added to their manifest or changed.
    ///
    /// It lists the aggregates whose value another one has. Then the exit code is 4.
    Claim {
        #[command(flatten)]
        node: NodeArguments,
        /// Type of the aggregates.
        #[arg(value_name = "TYPE")]
        kind: String,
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
    /// Erase an aggregate: delete its events, its state, its rows in views, and its data in finished sagas.
    ///
    /// The exit code is 6 if the deletion has not finished in time; it continues by itself. Instances that are still open are listed.
    Erase(EraseAggregate),
}

#[derive(Debug, Args)]
pub struct EraseAggregate {
    #[command(flatten)]
    pub node: NodeArguments,
    /// Type of the aggregate.
    #[arg(value_name = "TYPE")]
    pub kind: String,
    /// Id of the aggregate.
    pub id: String,
    /// Reason for the erasure.
    ///
    /// It is stored forever, so it must not contain personal data.
    #[arg(long)]
    pub reason: String,
    #[command(flatten)]
    pub how: Irreversible,
}
