//! Starts and stops the embedded broker, for `serve`, `dev` and `bench saga`.

use super::{VerbError, print};
use crate::cli::BrokerArguments;
use cloudlysis_io_nats::connect::Connection;
use cloudlysis_nats_server::server::options::{
    Auth, HandshakeFirst, JetStream, Listen, Options, SyncPolicy, TlsOptions,
};
use cloudlysis_nats_server::server::{self, Running, StartError};
use cloudlysis_process::server::ListenError;
use cloudlysis_process::shutdown::Signals;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// The folder of the broker in the data directory of a process with all nodes.
pub(super) const FOLDER: &str = "broker";

/// How many ports after the requested one are tried.
const PORTS_MAX: u16 = 100;

fn options(listen: SocketAddr, data: PathBuf, sync: SyncPolicy) -> Options {
    let listen = Listen { host: listen.ip().to_string(), port: listen.port() };
    Options { jetstream: Some(JetStream::in_directory(data, sync)), ..Options::on(listen) }
}

/// `cloudlysis serve broker`.
pub(super) async fn serve(arguments: &BrokerArguments) -> Result<(), VerbError> {
    let is_local = arguments.listen.ip().is_loopback();
    let authenticates_clients = arguments.tls_client_ca_file.is_some();
    if !(is_local || authenticates_clients || arguments.allow_unauthenticated) {
        return Err(ListenError::OpenBroker(arguments.listen).into());
    }

    let mut signals = Signals::listen().map_err(|source| VerbError::System { what: "signals", source })?;
    let plain = options(arguments.listen, arguments.data.clone(), arguments.sync);
    let running = server::start(Options { tls: tls_options(arguments), ..plain }).await?;
    print(&format!("cloudlysis {} broker   nats://{}", env!("CARGO_PKG_VERSION"), running.address));

    signals.requested().await;
    stop(running, None).await
}

/// `None`, for a broker without TLS, unless both a certificate and a key are given.
fn tls_options(arguments: &BrokerArguments) -> Option<TlsOptions> {
    Some(TlsOptions {
        certificates: arguments.tls_cert_file.clone()?,
        key: arguments.tls_key_file.clone()?,
        authorities: arguments.tls_client_ca_file.clone(),
        verify: arguments.tls_client_ca_file.is_some(),
        timeout: Duration::from_secs(10),
        first: HandshakeFirst::No,
        optional: false,
    })
}

/// Starts a broker on a port. If the port is in use, tries the next ones.
pub(super) async fn start_near(
    listen: SocketAddr,
    data: PathBuf,
    sync: SyncPolicy,
    token: Option<&str>,
) -> Result<Running, StartError> {
    let mut address = listen;
    loop {
        let auth = token.map_or(Auth::Open, Auth::token);
        match server::start(Options { auth, ..options(address, data.clone(), sync) }).await {
            Err(StartError::Bind { source, .. })
                if source.kind() == std::io::ErrorKind::AddrInUse
                    && address.port() < u16::MAX
                    && address.port() - listen.port() < PORTS_MAX =>
            {
                address.set_port(address.port() + 1);
            }
            started => return started,
        }
    }
}

/// Stops the broker. `connection` is that of this process to it, which is told to expect the loss.
pub(super) async fn stop(running: Running, connection: Option<&Connection>) -> Result<(), VerbError> {
    if let Some(connection) = connection {
        connection.expect_loss();
    }
    running.stop().await.map_err(|halt| VerbError::Halted(format!("the broker stopped: {halt}")))
}
