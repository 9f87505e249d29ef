//! The arguments of `cloudlysis command`.

use super::{ImportArguments, NodeArguments};
use clap::Args;

#[derive(Debug, Args)]
pub struct CommandArguments {
    #[command(flatten)]
    pub node: NodeArguments,
    /// Type of the aggregate.
    pub aggregate: String,
    /// Id of the aggregate; left out with --from.
    pub id: String,
    /// Name of the command.
    #[arg(required_unless_present = "from")]
    pub name: Option<String>,
    #[command(flatten)]
    pub import: Box<ImportArguments>,
    /// Payload of the command: JSON, `@FILE` for the content of a file, or `-` for standard input.
    #[arg(long)]
    pub payload: Option<String>,
    /// Id of the command: commands with the same id are carried out once; by default, a new id.
    #[arg(long = "id", value_name = "COMMAND_ID")]
    pub command_id: Option<String>,
    /// Carry out the command only if the aggregate is at this version; 0 means that it has no events.
    #[arg(long, value_name = "VERSION")]
    pub if_version: Option<u64>,
    /// Wait for the instance of this saga that the command starts, and print its result.
    ///
    /// The exit code is 4 if the instance has not completed, and 6 if it is still running after 30 seconds.
    #[arg(long, value_name = "SAGA", conflicts_with = "from")]
    pub wait: Option<String>,
}
