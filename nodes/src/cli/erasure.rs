//! The arguments of `cloudlysis erasure`.

use super::NodeArguments;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Erasure {
    /// List the erased aggregates, who asked, and the places that may still have their data.
    ///
    /// Keep the output of --json apart from your backups: `erasure apply` reads it.
    Ls {
        #[command(flatten)]
        node: NodeArguments,
        /// List only those with a place that is not clean.
        #[arg(long)]
        unfinished: bool,
    },
    /// Erase the aggregates of a list again, after a restore.
    Apply {
        #[command(flatten)]
        node: NodeArguments,
        /// File with the output of `erasure ls --json` or `aggregate erase --json`.
        #[arg(long, value_name = "FILE")]
        from: PathBuf,
        #[command(flatten)]
        how: Irreversible,
    },
}

#[derive(Debug, Args)]
pub struct Irreversible {
    /// Confirm the erasure: it cannot be undone, and the id cannot be used again.
    #[arg(long, required = true)]
    pub yes: bool,
    /// How long to wait for the deletion, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(..=3_600))]
    pub wait: u64,
}
