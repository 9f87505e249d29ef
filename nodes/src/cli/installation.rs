//! The arguments of the commands for a whole installation: `setup`, `backup`, `restore`, `doctor` and `health`.

use super::{ApplicationArguments, BrokerAccess, COMMON, Credentials, NodeArguments};
use clap::Args;
use cloudlysis_io_nats::address::Address;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct NodeList {
    /// Addresses of nodes, separated by commas; can be repeated.
    #[arg(
        long = "node",
        value_name = "URL",
        value_delimiter = ',',
        env = "CLOUDLYSIS_NODE",
        hide_env_values = true
    )]
    pub nodes: Vec<Address>,
    #[command(flatten)]
    pub credentials: Credentials,
}

impl NodeList {
    /// The options for a request to one node.
    #[must_use]
    pub fn at(&self, node: &Address) -> NodeArguments {
        let credentials = self.credentials.clone();
        NodeArguments {
            node: node.clone(),
            tenant: None,
            credentials,
            act_as: super::ActAs::default(),
            target: None,
            includes_sinks: false,
            json: false,
        }
    }
}

#[derive(Debug, Args)]
pub struct SetupArguments {
    #[command(flatten)]
    pub application: ApplicationArguments,
    /// New folder for the files.
    #[arg(long, value_name = "FOLDER")]
    pub to: PathBuf,
    /// Names or IP addresses of three or five machines, separated by commas; by default, there is only one.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub machines: Vec<String>,
}

#[derive(Debug, Args)]
pub struct BackupArguments {
    /// New folder for the backup.
    #[arg(long, value_name = "FOLDER")]
    pub to: PathBuf,
    #[command(flatten)]
    pub nodes: NodeList,
    /// Make the backup even if --node does not name all runners.
    #[arg(long)]
    pub partial: bool,
    #[command(flatten)]
    pub broker: super::PlacementBroker,
}

#[derive(Debug, Args)]
pub struct RestoreArguments {
    /// Folder of the backup.
    #[arg(long, value_name = "FOLDER")]
    pub from: PathBuf,
    /// Restore the streams on this NATS server.
    #[arg(long, value_name = "URL", env = "CLOUDLYSIS_RESTORE_BROKER", hide_env_values = true)]
    pub broker: Option<Address>,
    /// Number of replicas of each stream; by default, as many as it had.
    #[arg(long, value_name = "NUMBER", requires = "broker", value_parser = clap::value_parser!(u8).range(1..=5))]
    pub replicas: Option<u8>,
    /// Restore the stores in this data directory.
    #[arg(long, value_name = "FOLDER")]
    pub data: Option<PathBuf>,
    /// Restore the streams into the data directory too, for `serve all` without --broker.
    #[arg(long, requires = "data", conflicts_with = "replicas")]
    pub built_in: bool,
    /// Restore only this store, such as `runner-p1`; can be repeated.
    #[arg(long = "store", value_name = "NAME", requires = "data")]
    pub stores: Vec<String>,
    /// Only check the files of the backup, and list them.
    #[arg(long, conflicts_with_all = ["data", "replicas"])]
    pub verify: bool,
    #[command(flatten)]
    pub access: BrokerAccess,
    /// Print JSON.
    #[arg(help_heading = COMMON, long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub struct DoctorArguments {
    #[command(flatten)]
    pub nodes: NodeList,
    /// Address of the NATS server; by default, the one that the nodes use, if it needs no password.
    #[arg(long, value_name = "URL", env = "CLOUDLYSIS_BROKER", hide_env_values = true)]
    pub broker: Option<Address>,
    /// Monitoring addresses of the NATS servers, with their `http_port`, to check that they sync every message.
    #[arg(long = "monitor", value_name = "URL", value_delimiter = ',')]
    pub monitors: Vec<Address>,
    /// Also check the rows in the stores of runners and projection nodes. It can take minutes.
    #[arg(long)]
    pub stores: bool,
    #[command(flatten)]
    pub access: BrokerAccess,
    /// Print JSON.
    #[arg(help_heading = COMMON, long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub struct HealthArguments {
    /// Address of the node. No credentials are sent, and its certificate is not verified.
    #[arg(long, value_name = "URL", default_value = super::DEFAULT_NODE, env = "CLOUDLYSIS_NODE", hide_env_values = true)]
    pub node: Address,
    /// Succeed if the node responds, even if its partition has halted. This is the default.
    #[arg(long, conflicts_with = "ready")]
    pub live: bool,
    /// Succeed only if the node accepts work.
    #[arg(long)]
    pub ready: bool,
    /// Try again for this time, in seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = clap::value_parser!(u64).range(..=86_400))]
    pub wait: u64,
}
