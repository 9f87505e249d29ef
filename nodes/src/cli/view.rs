//! The arguments of `cloudlysis view`.

use super::NodeArguments;
use clap::{Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum View {
    /// List the versions of all views, with their state and lag.
    Ls {
        #[command(flatten)]
        node: NodeArguments,
    },
    /// Build a new version of a view, while the current one serves queries.
    ///
    /// With --tenant, only the rows of that tenant are deleted and built again, in the serving version. Its queries are refused
    /// meanwhile, and the rows of other tenants are not updated.
    Rebuild {
        #[command(flatten)]
        change: ViewChange,
        /// Leave out the events before this sequence. Such a version waits for `view promote`.
        #[arg(long, value_name = "SEQUENCE")]
        from_seq: Option<u64>,
        /// Let the version wait for `view promote`.
        #[arg(long)]
        no_promote: bool,
    },
    /// Compare the rows of the serving version with the new one, or else with the retired one.
    Diff {
        #[command(flatten)]
        node: NodeArguments,
        /// Name of the view.
        view: String,
        /// Number of rows that are read of each version; 10,000 by default.
        #[arg(long, value_name = "NUMBER")]
        sample: Option<usize>,
    },
    /// Let the new version serve queries.
    Promote(ViewSwitch),
    /// Let the retired version serve queries again.
    Rollback(ViewSwitch),
    /// Remove a version that serves no queries, with its rows, its consumer and its dead letters.
    Drop {
        #[command(flatten)]
        change: ViewChange,
        /// Number of the version.
        #[arg(value_name = "VERSION")]
        number: u32,
    },
}

#[derive(Debug, Args)]
pub struct ViewChange {
    #[command(flatten)]
    pub node: NodeArguments,
    /// Name of the view.
    pub view: String,
    /// Reason for the log of the node.
    #[arg(long)]
    pub reason: Option<String>,
}

#[derive(Debug, Args)]
pub struct ViewSwitch {
    #[command(flatten)]
    pub change: ViewChange,
    /// Accept that the version has more dead letters than the serving one.
    #[arg(long, requires = "reason")]
    pub force: bool,
}
