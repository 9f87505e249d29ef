//! The arguments of `cloudlysis partition`.

use super::PlacementBroker;
use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Partition {
    /// List the journals in streams, with their owners and standbys.
    ///
    /// It listens to the runners for a second. The exit code is 1 if a journal has no owner.
    Ls {
        #[command(flatten)]
        at: PlacementBroker,
    },
    /// Give half of the tenants of a partition to a new one, while the runners work.
    ///
    /// The partition pauses for one drain. This cannot be undone.
    Split {
        /// Number of the partition.
        partition: u32,
        /// Number of the new partition. If that split exists, nothing changes. A partition that was split before needs it.
        #[arg(long, value_name = "NUMBER")]
        into: Option<u32>,
        #[command(flatten)]
        new: NewPartition,
    },
    /// Go back to a local journal: bring one data directory up to date, and delete the stream.
    ///
    /// Stop all runners of the partition first. The command can be interrupted and repeated.
    Detach(StoppedReplica),
    /// Replace a damaged journal: convert one data directory as a restore does, and delete the stream.
    ///
    /// Stop all runners of the partition first. Without --yes, it only prints how far the directory has got: use the one that is
    /// furthest ahead. Its runner then begins a new journal. Effects that may have been called since wait for your decision.
    Reseed {
        #[command(flatten)]
        replica: StoppedReplica,
        /// Convert the directory, and delete the journal.
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub struct NewPartition {
    #[command(flatten)]
    pub at: PlacementBroker,
    /// Size limit in GiB of the new journal; by default that of the old one.
    #[arg(long, value_name = "GIB", value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub journal_gib: Option<u64>,
    /// Time to wait for the nodes, in seconds. They go on afterwards.
    #[arg(long, value_name = "SECONDS", default_value_t = 3_600, value_parser = clap::value_parser!(u64).range(..=604_800))]
    pub wait: u64,
    /// Do not ask before a partition is created. The command asks only at a terminal.
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct StoppedReplica {
    /// Data directory of the runner, or the folder of its store.
    #[arg(long, value_name = "FOLDER", default_value = ".cloudlysis")]
    pub data: PathBuf,
    #[command(flatten)]
    pub at: PlacementBroker,
}
