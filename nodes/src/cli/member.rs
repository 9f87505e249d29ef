//! The arguments of `cloudlysis member`.

use super::PlacementBroker;
use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub enum Member {
    /// List the processes and consumers for which deployments and erasures wait.
    Ls {
        #[command(flatten)]
        at: PlacementBroker,
        /// Also list those that are retired.
        #[arg(long)]
        all: bool,
    },
    /// Stop waiting for a member that is gone for good, and delete its consumers.
    ///
    /// Stop its process first. If a retired view returns, it is built again. The sagas of a retired runner can miss erased events.
    Retire {
        #[command(flatten)]
        at: PlacementBroker,
        /// The name of a member, or the id of a store for all its members.
        name: String,
        /// Why it is retired.
        #[arg(long)]
        reason: String,
    },
}
