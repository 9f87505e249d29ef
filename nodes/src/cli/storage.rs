//! The arguments of `cloudlysis stream` and `cloudlysis store`.

use super::PlacementBroker;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, Subcommand};
use cloudlysis_core::wire::stream::PlatformStream;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum Stream {
    /// List the streams with their sizes, and the days until they are full.
    Ls {
        #[command(flatten)]
        at: PlacementBroker,
    },
    /// Raise the size limit of a stream, or turn its compression on.
    ///
    /// The nodes keep running.
    #[command(group = ArgGroup::new("change").required(true).multiple(true))]
    Update {
        #[command(flatten)]
        at: PlacementBroker,
        /// Name of the stream.
        #[arg(value_parser = stream_parser())]
        stream: PlatformStream,
        /// New size limit in GiB, before compression. The NATS server reserves this space.
        #[arg(long, group = "change", value_name = "GIB", value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
        max_gib: Option<u64>,
        /// Compress the messages that are stored from now on.
        #[arg(long, group = "change")]
        compress: bool,
    },
}

fn stream_parser() -> impl TypedValueParser<Value = PlatformStream> {
    let named =
        |name: String| PlatformStream::ALL.into_iter().find(|stream| stream.name() == name).ok_or("unknown");
    PossibleValuesParser::new(PlatformStream::ALL.map(PlatformStream::name)).try_map(named)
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
