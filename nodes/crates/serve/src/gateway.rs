//! Starts a gateway, alone or beside other roles, and connects a runner to one.

use crate::launch::{Launch, secrets};
use crate::listener::Listener;
use crate::{ServeError, info, streams};
use cloudlysis_backends::admin::deployments::ask_node;
use cloudlysis_backends::upstream::{Bearer, Pool, PoolOptions, Upstream};
use cloudlysis_backends::versions::Versions;
use cloudlysis_gateway::gateway::{AuditStream, Gateway, Upstreams, routes};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::task;
use cloudlysis_process::host::Host;
use cloudlysis_process::probes::{self, Probes};
use cloudlysis_process::server::ListenerAccess;
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_process::shutdown::{ShutdownSource, Signals};
use cloudlysis_process::token::{Guard, Token};
use cloudlysis_process::watched::Watched;
use cloudlysis_process::{telemetry, tls};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const REPORT_WARNING_EVERY: Duration = Duration::from_secs(60);

/// `admin` is the guard of a process that must serve operators.
#[must_use]
pub fn listener_access(settings: &Settings, admin: Option<Guard>) -> ListenerAccess {
    // Access rules authenticate every caller, also operators, so the listener needs no other protection.
    if settings.enforces_access() {
        ListenerAccess { unauthenticated: None, admin: None }
    } else {
        ListenerAccess { unauthenticated: Some(settings.is_on(Key::AllowUnauthenticated)), admin }
    }
}

/// Warns if callers can do more than access rules would allow. In the mode `report`, the warning is repeated.
fn warn_if_open(settings: &Settings) {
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

/// `broker` is needed if the audit log goes to a stream.
pub(crate) fn start(
    settings: &Settings,
    upstreams: Upstreams,
    versions: &Versions,
    broker: Option<JetStreamClient>,
) -> Result<Arc<Gateway>, ServeError> {
    warn_if_open(settings);
    let bytes_max = settings.number(Key::AuditStreamMib) << 20;
    let broker = broker.filter(|_| settings.is_on(Key::AuditStream));
    let audit = broker.map(|broker| AuditStream::start(broker, bytes_max, settings.replicas()));

    let guard = Guard::new(settings.admin_token()?.as_ref());
    Ok(Gateway::start(settings, guard, upstreams, versions.clone(), secrets(settings), audit)?)
}

/// The time for which a gateway still serves after `/ready` has begun to fail. Load balancers need it to react.
pub(crate) fn shutdown_delay(settings: &Settings, source: ShutdownSource) -> Duration {
    let waits = source == ShutdownSource::Supervisor && Key::ShutdownDelayMs.is_of(settings.node());
    if waits { settings.time(Key::ShutdownDelayMs) } else { Duration::ZERO }
}

pub(crate) fn pool(settings: &Settings, bearer: Option<Bearer>) -> Result<Arc<Pool>, ServeError> {
    let connections_max = settings.count(Key::UpstreamConnectionsMax);
    let idle_max = settings.time(Key::UpstreamIdleMs);
    Ok(Pool::new(PoolOptions { connections_max, idle_max, tls: tls::client(settings)?, bearer }))
}

/// The gateway to which a runner sends its commands.
pub(crate) fn of_runner(settings: &Settings) -> Result<Upstream, ServeError> {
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
fn upstreams(settings: &Settings, token: Option<Token>) -> Result<Upstreams, ServeError> {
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
pub(crate) fn listed(
    settings: &Settings,
    key: Key,
    role: NodeKind,
    pool: &Arc<Pool>,
) -> Result<Vec<Upstream>, ServeError> {
    let node = |(at, url)| Ok(Upstream::remote(format!("{role}[{at}]"), url, pool)?.of_role(role));
    settings.list(key).enumerate().map(node).collect()
}

/// Runs a gateway alone, until a signal. `announce` gets its URL.
pub async fn serve(
    settings: &Settings,
    launch: &Launch,
    announce: impl FnOnce(&str),
) -> Result<(), ServeError> {
    let versions = launch.versions(settings)?;
    let metrics = telemetry::metrics(launch.commit)?;
    let listener = Listener::bind(settings, listener_access(settings, None)).await?;

    let upstreams = upstreams(settings, settings.admin_token()?)?;
    let broker =
        if settings.is_on(Key::AuditStream) { Some(streams::connect(settings).await?) } else { None };
    versions.follow_node(ask_node(upstreams.aggregate.clone())).await;
    let gateway = start(settings, upstreams, &versions, broker)?;

    let (drain, draining) = watch::channel(false);
    let info = info::of(&versions, &[], launch, settings, Host::new(settings, None), None);
    let probes = Probes::new(probes::Parts { broker: None, partitions: Vec::new(), draining, metrics, info });
    let probes = gateway.add_findings(versions.add_findings(probes.start_sampling("gateway")));

    let mut signals = Signals::listen().map_err(|source| ServeError::System { what: "signals", source })?;
    let (stop, stopping) = watch::channel(false);
    let server = listener.serve(routes::router(&gateway, &probes, settings), stopping)?;
    announce(&listener.url());
    drop(listener);

    let source = signals.requested().await;
    drain.send_replace(true);
    tokio::time::sleep(shutdown_delay(settings, source)).await;

    stop.send_replace(true);
    // Requests in flight may finish. No request of a client has a longer deadline than this.
    drop(tokio::time::timeout(settings.time(Key::CommandDeadlineMs), server).await);
    gateway.finish().await;
    Ok(())
}
