//! `cloudlysis serve broker`: runs the built-in NATS server alone.

use crate::cli::BrokerArguments;
use crate::verbs::{VerbError, print};
use cloudlysis_nats_server::server;
use cloudlysis_nats_server::server::options::{HandshakeFirst, Options, TlsOptions};
use cloudlysis_process::server::ListenError;
use cloudlysis_process::shutdown::Signals;
use cloudlysis_serve::built_in;
use std::time::Duration;

pub(super) async fn serve(arguments: &BrokerArguments) -> Result<(), VerbError> {
    let is_local = arguments.listen.ip().is_loopback();
    let authenticates_clients = arguments.tls_client_ca_file.is_some();
    if !(is_local || authenticates_clients || arguments.allow_unauthenticated) {
        return Err(ListenError::OpenBroker(arguments.listen).into());
    }

    let mut signals = Signals::listen().map_err(|source| VerbError::System { what: "signals", source })?;
    let plain = built_in::options(arguments.listen, arguments.data.clone(), arguments.sync);
    let running = server::start(Options { tls: tls_options(arguments), ..plain }).await?;
    print(&format!("cloudlysis {} broker   nats://{}", env!("CARGO_PKG_VERSION"), running.address));

    signals.requested().await;
    Ok(built_in::stop(running, None).await?)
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
