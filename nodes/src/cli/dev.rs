//! The arguments of `cloudlysis dev` and `cloudlysis serve broker`.

use super::{ApplicationArguments, BrokerAccess};
use clap::Args;
use cloudlysis_core::saga::Dispatch;
use cloudlysis_io_nats::address::Address;
use cloudlysis_nats_server::server::options::SyncPolicy;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Args)]
pub struct DevArguments {
    #[command(flatten)]
    pub application: ApplicationArguments,
    /// NATS server with JetStream; by default, a broker runs in this process.
    #[arg(long, env = "CLOUDLYSIS_BROKER", hide_env_values = true)]
    pub broker: Option<Address>,
    #[command(flatten)]
    pub access: BrokerAccess,
    /// Address of the built-in server; if the port is in use, the next free one is used.
    #[arg(
        long,
        default_value = "127.0.0.1:4222",
        env = "CLOUDLYSIS_BROKER_LISTEN",
        conflicts_with = "broker"
    )]
    pub broker_listen: SocketAddr,
    /// How often the built-in server syncs to disk: `always` (before each acknowledgement) or an interval such as `2m`.
    #[arg(long, default_value = "2m", value_parser = parse_sync, env = "CLOUDLYSIS_BROKER_SYNC")]
    pub broker_sync: SyncPolicy,
    /// Data directory of the nodes.
    #[arg(long, default_value = ".cloudlysis", env = "CLOUDLYSIS_DATA")]
    pub data: PathBuf,
    /// Address of the gateway.
    #[arg(long, default_value = "127.0.0.1:8080", env = "CLOUDLYSIS_LISTEN")]
    pub listen: String,
    /// Grants file: who has which roles for which tenants. Without it, all programs on this machine may do everything.
    #[arg(long = "access", value_name = "FILE")]
    pub grants: Option<String>,
    /// Also start the services that app.yaml lists under `dev`.
    #[arg(long)]
    pub services: bool,
    /// Do not load manifests when they are saved.
    #[arg(long)]
    pub no_watch: bool,
    /// Directory with one file for each secret.
    ///
    /// A secret without a file is read from the variable CLOUDLYSIS_SECRETS__NAME.
    #[arg(long, value_name = "DIR", env = "CLOUDLYSIS_SECRETS_DIR")]
    pub secrets_dir: Option<PathBuf>,
    /// Take over consumers that belong to another data directory.
    #[arg(long)]
    pub adopt: bool,
    /// File with the token that is required for requests to /admin.
    #[arg(long, env = "CLOUDLYSIS_ADMIN_TOKEN_FILE", value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,
    #[command(flatten)]
    pub dispatch: DispatchArgument,
    /// Allow a listen address that other machines can reach, although there is no authentication.
    #[arg(long)]
    pub allow_unauthenticated: bool,
}

#[derive(Debug, Args)]
pub struct BrokerArguments {
    /// Address for client connections.
    #[arg(long, default_value = "127.0.0.1:4222", env = "CLOUDLYSIS_BROKER_LISTEN")]
    pub listen: SocketAddr,
    /// Data directory of the streams.
    #[arg(long, default_value = ".cloudlysis/broker", env = "CLOUDLYSIS_BROKER_DATA")]
    pub data: PathBuf,
    /// How often the broker syncs to disk: `always` (before each acknowledgement) or an interval such as `2m`.
    #[arg(long, default_value = "2m", value_parser = parse_sync, env = "CLOUDLYSIS_BROKER_SYNC")]
    pub sync: SyncPolicy,
    /// File with the certificate chain of the broker. With it, clients must use TLS.
    #[arg(long, value_name = "FILE", requires = "tls_key_file")]
    pub tls_cert_file: Option<PathBuf>,
    /// File with the private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    pub tls_key_file: Option<PathBuf>,
    /// File with CA certificates. With it, clients need a certificate of one of them.
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    pub tls_client_ca_file: Option<PathBuf>,
    /// Allow a listen address that other machines can reach, although there is no authentication.
    #[arg(long)]
    pub allow_unauthenticated: bool,
}

#[derive(Debug, Args)]
pub struct DispatchArgument {
    /// How effects are dispatched: `commit` (inside the runner's commit; default) or `broker` (as messages).
    #[arg(long, value_parser = parse_dispatch, env = "CLOUDLYSIS_DISPATCH")]
    dispatch: Option<Dispatch>,
    /// Earlier name of --dispatch.
    #[arg(long, value_name = "DISPATCH", value_parser = parse_dispatch, env = "CLOUDLYSIS_HAND_OVER")]
    hand_over: Option<Dispatch>,
}

impl DispatchArgument {
    /// The value of `--dispatch` or of its earlier name, or the default.
    #[must_use]
    pub fn get(&self) -> Dispatch {
        self.dispatch.or(self.hand_over).unwrap_or(Dispatch::Commit)
    }
}

fn parse_dispatch(text: &str) -> Result<Dispatch, String> {
    Dispatch::parse(text).ok_or_else(|| "expected `commit` or `broker`".into())
}

fn parse_sync(text: &str) -> Result<SyncPolicy, String> {
    if text == "always" {
        return Ok(SyncPolicy::Always);
    }
    let interval: jiff::SignedDuration =
        text.parse().map_err(|error| format!("{error}; expected `always` or an interval such as `2m`"))?;
    let interval = Duration::try_from(interval).map_err(|_| "the interval is negative".to_owned())?;
    if interval.is_zero() {
        Err("the interval is 0; use `always` to sync before each acknowledgement".into())
    } else {
        Ok(SyncPolicy::Every(interval))
    }
}
