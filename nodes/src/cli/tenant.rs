//! The arguments of `cloudlysis tenant`.

use super::BrokerAccess;
use clap::{Args, Subcommand};
use cloudlysis_core::placement::PARTITION_MAX;
use cloudlysis_io_nats::address::Address;

#[derive(Debug, Subcommand)]
pub enum Tenant {
    /// List tenants and their partitions.
    Ls {
        #[command(flatten)]
        at: PlacementBroker,
    },
    /// Place tenants in a partition.
    ///
    /// The running nodes of the partition start to serve them. Only its views can move to another partition later.
    Place {
        #[command(flatten)]
        at: PlacementBroker,
        /// Ids of the tenants; `_` is the default tenant.
        #[arg(required_unless_present = "existing")]
        tenants: Vec<String>,
        /// Place all tenants that have events.
        ///
        /// Use it before you add partitions to an application that had only one.
        #[arg(long, conflicts_with = "tenants")]
        existing: bool,
        /// Number of the partition.
        #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(..=i64::from(PARTITION_MAX)))]
        partition: u32,
        /// Number of replicas of the bucket TENANT_PLACEMENT, if the command creates it.
        #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=5))]
        replicas: u32,
    },
    /// Give the sagas and effects of a tenant a partition of their own, or move its views, while the nodes work.
    ///
    /// The runners need --journal stream, and no placement. Its old partition pauses for one drain. This cannot be undone.
    Move {
        /// Id of the tenant; `_` is the default tenant.
        tenant: String,
        /// Move its views instead, to the projection nodes of this partition. They need --placement bucket.
        #[arg(long, value_name = "NUMBER", conflicts_with = "journal_gib", value_parser = clap::value_parser!(u32).range(..=i64::from(PARTITION_MAX)))]
        views_to: Option<u32>,
        #[command(flatten)]
        new: super::NewPartition,
    },
    /// Erase all data of a tenant from all nodes and streams.
    ///
    /// This cannot be undone.
    Erase(Erase),
}

#[derive(Debug, Args)]
pub struct Erase {
    #[command(flatten)]
    pub at: PlacementBroker,
    /// Id of the tenant; `_` is the default tenant.
    pub tenant: String,
    /// Reason for the erasure.
    ///
    /// It is stored for good, so it must not contain personal data.
    #[arg(long, required_unless_present = "dry_run")]
    pub reason: Option<String>,
    /// Confirm the erasure: it cannot be undone, and the tenant id cannot be used again.
    #[arg(long, required_unless_present = "dry_run", conflicts_with = "dry_run")]
    pub yes: bool,
    /// Erase a tenant that has no messages in any stream; its id cannot be used afterwards.
    #[arg(long, conflicts_with = "dry_run")]
    pub unknown: bool,
    /// Count what would be removed, and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// Let `nats-server` overwrite the messages in its files, instead of only marking them as deleted.
    ///
    /// This is slow: some thousands of messages in a second.
    #[arg(long, conflicts_with = "dry_run")]
    pub overwrite: bool,
    /// How long to wait for the nodes, in seconds.
    ///
    /// A node that is not running removes the data when it starts.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(5..=3_600))]
    pub wait: u64,
}

#[derive(Debug, Args)]
pub struct PlacementBroker {
    /// Address of the NATS server; JetStream must be enabled.
    #[arg(
        long,
        value_name = "URL",
        default_value = "nats://127.0.0.1:4222",
        env = "CLOUDLYSIS_BROKER",
        hide_env_values = true
    )]
    pub broker: Address,
    #[command(flatten)]
    pub access: BrokerAccess,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}
