//! Starts a gateway, alone (`cloudlysis serve gateway`) or beside other nodes, and connects a runner to one.

use super::{VerbError, print};
use crate::cli::NodeFlags;
use axum::Router;
use cloudlysis_backends::admin::deployments::ask_node;
use cloudlysis_backends::upstream::{Bearer, Pool, PoolOptions, Upstream};
use cloudlysis_backends::versions::Versions;
use cloudlysis_gateway::gateway::{AuditStream, Gateway, Upstreams, console, routes};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::task;
use cloudlysis_process::host::Host;
use cloudlysis_process::probes::{self, Probes};
use cloudlysis_process::server::{self, ListenerAccess};
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_process::shutdown::{ShutdownSource, Signals};
use cloudlysis_process::telemetry;
use cloudlysis_process::tls::{self, ServerTls};
use cloudlysis_process::token::{Guard, Token};
use cloudlysis_process::watched::Watched;
use cloudlysis_serve::starting::{Endpoint, Socket, Starting};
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
    /// Served beside the routes of the gateway, and not checked by it.
    other_routes: Router,
}

impl GatewayListener {
    /// Binds the address in the settings. `admin` is the guard of a process that must serve operators.
    pub(super) async fn bind(settings: &Settings, admin: Option<Guard>) -> Result<Self, VerbError> {
        let access = listener_access(settings, admin);
        let (listener, address) = super::serve::bind(settings, &access).await?;
        warn_if_open(settings);
        Ok(Self { listener, address, tls: tls::server(settings)?, access, other_routes: Router::new() })
    }

    /// Adds routes that only need the admin token, like those of other nodes. With access rules, the listener may be open to
    /// other machines without a token; then they are left out.
    pub(super) fn with_admin_routes(self, routes: Router, guard: &Guard) -> Self {
        let is_protected = self.access.admin.is_some() || guard.requires_credentials();
        if is_protected { Self { other_routes: guard.around(routes), ..self } } else { self }
    }

    pub(super) fn url(&self) -> String {
        format!("{}://{}", tls::scheme(self.tls.as_ref()), self.address)
    }

    /// Serves the console, and answers other requests with 503, until the first result is dropped.
    pub(super) fn respond_while_starting(self, settings: &Settings) -> Result<(Starting, Self), VerbError> {
        let routes = console::router(settings);
        let endpoint = Endpoint { address: self.address, access: &self.access, tls: self.tls.clone() };
        let socket = Socket::new(self.listener)?;
        let starting = Starting::serve(&socket, endpoint, routes, "the node is starting")?;
        let listener = socket.listener()?;
        Ok((starting, Self { listener, ..self }))
    }

    pub(super) fn serve(
        self,
        gateway: &Arc<Gateway>,
        probes: &Probes,
        settings: &Settings,
        stop: watch::Receiver<bool>,
    ) -> JoinHandle<()> {
        let router = routes::router(gateway, probes, settings).merge(self.other_routes);
        server::serve(self.listener, self.tls, self.access.check_origin(self.address, router), stop)
    }
}

/// `admin` is the guard of a process that must serve operators.
pub(super) fn listener_access(settings: &Settings, admin: Option<Guard>) -> ListenerAccess {
    // Access rules authenticate every caller, also operators, so the listener needs no other protection.
    if settings.enforces_access() {
        ListenerAccess { unauthenticated: None, admin: None }
    } else {
        ListenerAccess { unauthenticated: Some(settings.is_on(Key::AllowUnauthenticated)), admin }
    }
}

/// Warns if callers can do more than access rules would allow. In the mode `report`, the warning is repeated.
pub(super) fn warn_if_open(settings: &Settings) {
    match (settings.file(Key::AccessFile), settings.is_on(Key::AllowUnauthenticated)) {
        (Some(_), _) if !settings.enforces_access() => drop(task::spawn(async {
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
             report, then enforce the rules (docs/reference/access.md)"
        ),
        (_, false) => {}
    }
}

pub(super) fn audit_stream(settings: &Settings, broker: JetStreamClient) -> AuditStream {
    let bytes_max = settings.number(Key::AuditStreamMib) << 20;
    AuditStream::start(broker, bytes_max, settings.replicas())
}

pub(super) fn pool(settings: &Settings, bearer: Option<Bearer>) -> Result<Arc<Pool>, VerbError> {
    let connections_max = settings.count(Key::UpstreamConnectionsMax);
    let idle_max = settings.time(Key::UpstreamIdleMs);
    Ok(Pool::new(PoolOptions { connections_max, idle_max, tls: tls::client(settings)?, bearer }))
}

/// The gateway to which a runner sends its commands.
pub(super) fn of_runner(settings: &Settings) -> Result<Upstream, VerbError> {
    let bearer = match settings.file(Key::GatewayKeyFile) {
        Some(file) => {
            let file = file.to_owned();
            let key = Watched::start("key for the gateway", vec![file.clone()], move |_| Token::read(&file))?;
            Some(Bearer::File(key))
        }
        None => None,
    };

    let pool = pool(settings, bearer)?;
    Ok(Upstream::remote("gateway".to_owned(), settings.text(Key::Gateway), &pool)?)
}

/// The nodes to which a gateway forwards requests.
fn upstreams(settings: &Settings, token: Option<Token>) -> Result<Upstreams, VerbError> {
    let pool = pool(settings, token.map(Bearer::Fixed))?;
    let aggregate = Upstream::remote("aggregate".to_owned(), settings.text(Key::Aggregate), &pool)?;
    Ok(Upstreams {
        aggregate: aggregate.of_role(NodeKind::Aggregate),
        projections: listed(settings, Key::Projection, NodeKind::Projection, &pool)?,
        sinks: None,
        runners: listed(settings, Key::Runner, NodeKind::Runner, &pool)?,
        is_dev: false,
    })
}

/// One node for each address in a setting.
pub(super) fn listed(
    settings: &Settings,
    key: Key,
    role: NodeKind,
    pool: &Arc<Pool>,
) -> Result<Vec<Upstream>, VerbError> {
    let node = |(at, url)| Ok(Upstream::remote(format!("{role}[{at}]"), url, pool)?.of_role(role));
    settings.list(key).enumerate().map(node).collect()
}

/// `cloudlysis serve gateway`: runs a gateway until a signal.
pub(super) async fn serve(
    settings: &Settings,
    versions: Versions,
    flags: &NodeFlags,
) -> Result<(), VerbError> {
    let metrics = telemetry::metrics(crate::cli::COMMIT)?;
    let token = settings.admin_token()?;
    let listener = GatewayListener::bind(settings, None).await?;

    let upstreams = upstreams(settings, token.clone())?;
    let stream = if settings.is_on(Key::AuditStream) {
        let connection = super::serve::connect(settings).await?;
        Some(audit_stream(settings, JetStreamClient::new(connection)))
    } else {
        None
    };
    versions.follow_node(ask_node(upstreams.aggregate.clone())).await;
    let gateway = Gateway::start(
        settings,
        Guard::new(token.as_ref()),
        upstreams,
        versions.clone(),
        super::serve::secrets(settings),
        stream,
    )?;

    let (drain, draining) = watch::channel(false);
    let info = super::info::of(
        &versions,
        &[],
        &flags.application,
        settings.to_json(),
        Host::new(settings, None),
        None,
    );
    let probes = Probes::new(probes::Parts { broker: None, partitions: Vec::new(), draining, metrics, info })
        .start_sampling("gateway");
    let probes = gateway.add_findings(versions.add_findings(probes));

    let mut signals = Signals::listen().map_err(|source| VerbError::System { what: "signals", source })?;
    let (stop, stopping) = watch::channel(false);
    let url = listener.url();
    let server = listener.serve(&gateway, &probes, settings, stopping);
    print(&format!("cloudlysis {} gateway   {url}", env!("CARGO_PKG_VERSION")));

    let signal = signals.requested().await;
    drain.send_replace(true);

    // `/ready` now fails, but the gateway still serves: load balancers need time to react.
    if signal == ShutdownSource::Supervisor {
        tokio::time::sleep(settings.time(Key::ShutdownDelayMs)).await;
    }

    stop.send_replace(true);
    // Requests in flight may finish. No request of a client has a longer deadline than this.
    drop(tokio::time::timeout(settings.time(Key::CommandDeadlineMs), server).await);
    gateway.finish().await;
    Ok(())
}
