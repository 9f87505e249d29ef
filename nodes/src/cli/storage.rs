//! The arguments of `cloudlysis stream` and `cloudlysis store`.

use super::PlacementBroker;
use clap::{ArgGroup, Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Stream {
    /// List the streams with their sizes, and the days until they are full.
    Ls {
        #[command(flatten)]
        at: PlacementBroker,
    },
    /// Create mirrors of the streams and buckets in the domain of --broker, for a second region.
    ///
    /// The last message of an existing mirror is compared with its origin, and the events of erased aggregates are deleted there.
    Mirror {
        #[command(flatten)]
        at: PlacementBroker,
        /// JetStream domain that has the streams.
        #[arg(long, value_name = "NAME", value_parser = super::broker::parse_domain)]
        origin_domain: String,
        /// Number of replicas of each mirror.
        #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
        replicas: u8,
        /// Delete existing mirrors, and copy everything again.
        #[arg(long)]
        replace: bool,
    },
    /// Turn the mirrors into streams, after their origin is lost.
    ///
    /// Messages that the mirrors had not copied yet are lost.
    Promote {
        #[command(flatten)]
        at: PlacementBroker,
    },
    /// Raise the size limit of a stream, or turn its compression on or off.
    ///
    /// The nodes keep running.
    #[command(group = ArgGroup::new("change").required(true).multiple(true))]
    Update {
        #[command(flatten)]
        at: PlacementBroker,
        /// Name of the stream, as `stream ls` prints it.
        stream: String,
        /// New size limit in GiB, before compression. The NATS server reserves this space.
        #[arg(long, group = "change", value_name = "GIB", value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
        max_gib: Option<u64>,
        /// Compress new messages; only for a stream with one replica. `nats-server` begins at its next start.
        #[arg(long, group = "change")]
        compress: bool,
        /// Do not compress new messages.
        #[arg(long, group = "change", conflicts_with = "compress")]
        no_compress: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum Store {
    /// Give the free space in the stores of stopped nodes back to the disk.
    ///
    /// Each store is copied, so the disk needs room for its rows. No copy of a removed row stays in the new file. The
    /// command can be interrupted.
    Compact(StoreArguments),
    /// Convert the stores of stopped nodes for releases before 0.3.0.
    ///
    /// Finished sagas then need about three times the space. The command can be interrupted and repeated.
    Downgrade(StoreArguments),
}

#[derive(Debug, Args)]
pub struct StoreArguments {
    /// Data directory of the nodes, or the folder of one store in it.
    #[arg(long, value_name = "FOLDER", default_value = ".cloudlysis")]
    pub data: PathBuf,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}
