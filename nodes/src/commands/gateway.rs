//! Starts a gateway, alone (`cloudlysis serve gateway`) or beside other nodes, and connects a runner to one.

use super::starting::Starting;
use super::{CommandError, print};
use crate::cli::NodeFlags;
use crate::gateway::{AuditStream, Gateway, Upstreams, console, routes};
use crate::host::Host;
use crate::probes::{self, Probes};
use crate::server::{self, ListenerAccess};
use crate::settings::{Key, Settings};
use crate::shutdown::{ShutdownSource, Signals};
use crate::telemetry;
use crate::tls::{self, ServerTls};
use crate::token::{Guard, Token};
use crate::upstream::{Bearer, Pool, PoolOptions, Upstream};
use crate::watched::Watched;
use cloudlysis_core::manifest::App;
use cloudlysis_io_nats::client::JetStreamClient;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

const REPORT_WARNING_EVERY: Duration = Duration::from_secs(60);

/// The listener of a gateway that does not serve yet.
pub(super) struct GatewayListener {
    listener: TcpListener,
    pub(super) address: SocketAddr,
    tls: Option<ServerTls>,
    access: ListenerAccess,
}

impl GatewayListener {
    /// `admin` is the guard of a process that must serve operators.
    pub(super) async fn bind(settings: &Settings, admin: Option<Guard>) -> Result<Self, CommandError> {
        let is_open = settings.is_on(Key::AllowUnauthenticated);
        let access = match settings.enforces_access() {
            true => ListenerAccess { unauthenticated: None, admin: None },
            false => ListenerAccess { unauthenticated: Some(is_open), admin },
        };
        let listener = server::bind(settings.text(Key::Listen), &access).await?;
        let address = listener
            .local_addr()
            .map_err(|source| CommandError::System { what: "a listener's address", source })?;
        warn_if_open(settings);
        Ok(Self { listener, address, tls: tls::server(settings)?, access })
    }

    pub(super) fn url(&self) -> String {
        format!("{}://{}", tls::scheme(self.tls.as_ref()), self.address)
    }

    /// Serves the console, and answers other requests with 503, until the first result is dropped.
    pub(super) fn answer_while_starting(self, settings: &Settings) -> Result<(Starting, Self), CommandError> {
        let (routes, at) = (console::router(settings), (self.address, &self.access, self.tls.clone()));
        let (starting, listener) = Starting::serve(self.listener, at, routes, "the node is starting")?;
        Ok((starting, Self { listener, ..self }))
    }

    pub(super) fn serve(
        self,
        gateway: &Arc<Gateway>,
        probes: &Probes,
        settings: &Settings,
        stop: watch::Receiver<bool>,
    ) -> JoinHandle<()> {
        let router = routes::router(gateway, probes, settings);
        server::serve(self.listener, self.tls, self.access.check_origin(self.address, router), stop)
    }
}

fn warn_if_open(settings: &Settings) {
    match (settings.file(Key::AccessFile), settings.is_on(Key::AllowUnauthenticated)) {
        (Some(_), _) if !settings.enforces_access() => drop(tokio::spawn(async {
            loop {
                tracing::warn!(
                    "access rules only report: requests that they deny are carried out (--access-mode report)"
                );
                tokio::time::sleep(REPORT_WARNING_EVERY).await;
            }
        })),
        (Some(_), true) => {
            tracing::warn!("--allow-unauthenticated has no effect, because access rules are enforced")
        }
        (None, true) => tracing::warn!(
            "callers are not authenticated, and can use every tenant: define roles, start with --access FILE --access-mode \
             report, then enforce the rules (docs/operations/access.md)"
        ),
        (_, false) => {}
    }
}

pub(super) fn audit_stream(settings: &Settings, broker: JetStreamClient) -> AuditStream {
    AuditStream::start(broker, settings.number(Key::AuditStreamMib) << 20, settings.number(Key::Replicas))
}

fn pool(settings: &Settings, bearer: Option<Bearer>) -> Result<Arc<Pool>, CommandError> {
    let (connections_max, idle_max) =
        (settings.count(Key::UpstreamConnectionsMax), settings.time(Key::UpstreamIdleMs));
    Ok(Pool::new(PoolOptions { connections_max, idle_max, tls: tls::client(settings)?, bearer }))
}

/// The gateway to which a runner sends its commands.
pub(super) fn of_runner(settings: &Settings) -> Result<Upstream, CommandError> {
    let file = settings.file(Key::GatewayKeyFile).map(ToOwned::to_owned);
    let key = file
        .map(|file| Watched::start("key for the gateway", vec![file.clone()], move |_| Token::read(&file)));
    let pool = pool(settings, key.transpose()?.map(Bearer::File))?;
    Ok(Upstream::remote("gateway".to_owned(), settings.text(Key::Gateway), &pool)?)
}

pub(super) async fn serve(
    settings: &Settings,
    app: &Arc<App>,
    flags: &NodeFlags,
) -> Result<(), CommandError> {
    let (metrics, token) = (telemetry::metrics()?, settings.admin_token()?);
    let listener = GatewayListener::bind(settings, None).await?;
    let pool = pool(settings, token.clone().map(Bearer::Fixed))?;
    let nodes = |key: Key| -> Result<Vec<Upstream>, _> {
        settings
            .list(key)
            .enumerate()
            .map(|(at, url)| Upstream::remote(format!("{}[{at}]", key.name()), url, &pool))
            .collect()
    };
    let aggregate = Upstream::remote("aggregate".to_owned(), settings.text(Key::Aggregate), &pool)?;
    let upstreams =
        Upstreams { aggregate, projections: nodes(Key::Projection)?, runners: nodes(Key::Runner)? };
    let stream = match settings.is_on(Key::AuditStream) {
        true => Some(audit_stream(settings, JetStreamClient::new(super::serve::connect(settings).await?))),
        false => None,
    };
    let current = Arc::clone(app);
    let gateway = Gateway::start(
        settings,
        Guard::new(token.as_ref()),
        upstreams,
        Arc::new(move || Arc::clone(&current)),
        stream,
    )?;
    let ((stop, stopping), (drain, draining)) = (watch::channel(false), watch::channel(false));
    let info = super::info::of(
        app,
        &[],
        &flags.application.time_zones,
        settings.to_json(),
        Host::new(settings, None),
    );
    let probes = Probes::new(probes::Parts { broker: None, partitions: Vec::new(), draining, metrics, info })
        .start_sampling("gateway")
        .with_gateway(&gateway);
    let mut signals = Signals::listen().map_err(|source| CommandError::System { what: "signals", source })?;
    let (url, server) = (listener.url(), listener.serve(&gateway, &probes, settings, stopping));
    print(&format!("cloudlysis {} gateway   {url}", env!("CARGO_PKG_VERSION")));
    let signal = signals.requested().await;
    drain.send_replace(true);
    if signal == ShutdownSource::Supervisor {
        tokio::time::sleep(settings.time(Key::ShutdownDelayMs)).await;
    }
    stop.send_replace(true);
    // Requests in flight may finish. No request of a client has a longer deadline than this.
    drop(tokio::time::timeout(settings.time(Key::CommandDeadlineMs), server).await);
    gateway.finish().await;
    Ok(())
}
