//! The arguments of `cloudlysis validate`.

use super::{ApplicationArguments, BrokerAccess};
use clap::Args;
use cloudlysis_io_nats::address::Address;

#[derive(Debug, Args)]
pub struct ValidateArguments {
    #[command(flatten)]
    pub application: ApplicationArguments,
    /// Also read the events on this NATS server, and report those that the manifests cannot read.
    #[arg(long, value_name = "URL")]
    pub broker: Option<Address>,
    #[command(flatten)]
    pub access: BrokerAccess,
    /// Maximum number of sequences to check in the stream, from its first one on.
    #[arg(long, value_name = "NUMBER", default_value_t = 1_000_000)]
    pub messages_max: u64,
    /// Also check this grants file.
    #[arg(long = "access", value_name = "FILE")]
    pub grants: Option<std::path::PathBuf>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
    /// Treat warnings as errors.
    #[arg(long)]
    pub strict: bool,
}
