//! Starts and stops the embedded broker, for `serve broker`, `dev` and `bench saga`.

use super::{CommandError, print};
use crate::cli::BrokerArguments;
use crate::server::ListenError;
use crate::shutdown::Signals;
use cloudlysis_io_nats::connect::Connection;
use cloudlysis_nats_server::server::options::{
    HandshakeFirst, JetStream, Listen, Options, SyncPolicy, TlsOptions,
};
use cloudlysis_nats_server::server::{self, Running, StartError};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

/// How many ports after the requested one are tried.
const PORTS_MAX: u16 = 100;

fn options(listen: SocketAddr, data: PathBuf, sync: SyncPolicy) -> Options {
    let listen = Listen { host: listen.ip().to_string(), port: listen.port() };
    Options { jetstream: Some(JetStream::in_directory(data, sync)), ..Options::on(listen) }
}

/// `cloudlysis serve broker`.
pub(super) async fn serve(arguments: &BrokerArguments) -> Result<(), CommandError> {
    if !arguments.listen.ip().is_loopback()
        && !arguments.allow_unauthenticated
        && arguments.tls_client_ca_file.is_none()
    {
        return Err(ListenError::OpenBroker(arguments.listen).into());
    }
    let mut signals = Signals::listen().map_err(|source| CommandError::System { what: "signals", source })?;
    let tls =
        arguments.tls_cert_file.clone().zip(arguments.tls_key_file.clone()).map(|(certificates, key)| {
            TlsOptions {
                certificates,
                key,
                authorities: arguments.tls_client_ca_file.clone(),
                verify: arguments.tls_client_ca_file.is_some(),
                timeout: Duration::from_secs(10),
                first: HandshakeFirst::No,
                optional: false,
            }
        });
    let running =
        server::start(Options { tls, ..options(arguments.listen, arguments.data.clone(), arguments.sync) })
            .await?;
    print(&format!("cloudlysis {} broker   nats://{}", env!("CARGO_PKG_VERSION"), running.address));
    signals.requested().await;
    stop(running, None).await
}

/// Starts a broker on a port. If the port is in use, tries the next ones.
pub(super) async fn start_near(
    listen: SocketAddr,
    data: PathBuf,
    sync: SyncPolicy,
) -> Result<Running, StartError> {
    let mut address = listen;
    loop {
        match server::start(options(address, data.clone(), sync)).await {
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

/// `connection` is that of this process to the broker.
pub(super) async fn stop(running: Running, connection: Option<&Connection>) -> Result<(), CommandError> {
    connection.into_iter().for_each(Connection::expect_loss);
    running.stop().await.map_err(|halt| CommandError::Halted(format!("the broker stopped: {halt}")))
}
