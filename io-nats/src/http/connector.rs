//! Opens the connections of effects: resolves the host, connects, and makes the TLS handshake.
//!
//! A call that `egress` allows only to public addresses uses a resolver that drops all others. So the rule applies to the address
//! that is connected, whatever the name resolved to before. A URL with an IP address is not resolved: `Egress` checks it.
//! A proxy gets such an address instead of the name.

use super::errors::with_causes;
use super::{Proxy, forbidden, unreachable};
use cloudlysis_core::effect::NotSent;
use cloudlysis_core::manifest::{Allowed, is_public};
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::BuilderVerifierExt;
use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower::{Service, service_fn};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// TCP keepalive: the time before each probe, and their number.
const PROBE_EVERY: Duration = Duration::from_secs(15);
const PROBES: u32 = 3;
/// How long sent bytes may stay without an acknowledgement.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(30);

type AnyError = Box<dyn Error + Send + Sync>;

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Connection for Box<dyn Stream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

#[derive(Debug, Error)]
#[error("{0} has no public address")]
struct NotPublic(String);

/// Finds the addresses of a host name.
pub(super) type Lookup = fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

pub(super) fn system_lookup(host: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
    Box::pin(async move { Ok(tokio::net::lookup_host((host, 0)).await?.collect()) })
}

/// The addresses of a host that a call may use.
pub(super) async fn resolve(
    lookup: Lookup,
    allowed: Allowed,
    host: String,
) -> Result<std::vec::IntoIter<SocketAddr>, AnyError> {
    let mut addresses = lookup(host.clone()).await?;
    if allowed == Allowed::IfPublic {
        addresses.retain(|address| is_public(address.ip()));
        if addresses.is_empty() {
            return Err(NotPublic(host).into());
        }
    }
    Ok(addresses.into_iter())
}

#[derive(Clone)]
pub(super) struct Connector {
    pub(super) lookup: Lookup,
    pub(super) allowed: Allowed,
    pub(super) tls: Arc<ClientConfig>,
    pub(super) proxy: Option<Proxy>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = AnyError;
    type Future = BoxFuture<'static, Result<Self::Response, AnyError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), AnyError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, origin: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move {
            let stream = tokio::time::timeout(CONNECT_TIMEOUT, connector.open(origin)).await;
            let stream = stream.map_err(|_| no_connection_within(CONNECT_TIMEOUT))??;
            Ok(TokioIo::new(stream))
        })
    }
}

/// What an error of the [`Connector`] means for a call.
pub(super) fn not_sent(error: &(dyn Error + 'static)) -> NotSent {
    let mut causes = std::iter::successors(Some(error), |cause| (*cause).source());
    let is_not_public = causes.any(<dyn Error>::is::<NotPublic>);
    if is_not_public { forbidden(with_causes(error)) } else { unreachable(with_causes(error)) }
}

pub(super) fn no_connection_within(timeout: Duration) -> String {
    format!("no connection within {:.1} s", timeout.as_secs_f64())
}

impl Connector {
    fn connect_tcp(
        lookup: Lookup,
        allowed: Allowed,
        address: Uri,
    ) -> BoxFuture<'static, Result<TokioIo<TcpStream>, AnyError>> {
        let resolver = service_fn(move |name: Name| resolve(lookup, allowed, name.as_str().to_owned()));
        let mut connector = HttpConnector::new_with_resolver(resolver);
        connector.enforce_http(false);
        connector.set_nodelay(true);
        // It divides this time among the addresses.
        connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
        connector.set_keepalive(Some(PROBE_EVERY));
        connector.set_keepalive_interval(Some(PROBE_EVERY));
        connector.set_keepalive_retries(Some(PROBES));
        #[cfg(target_os = "linux")]
        connector.set_tcp_user_timeout(Some(UNACKNOWLEDGED_MAX));

        Box::pin(connector.call(address).err_into())
    }

    async fn open_tunnel(&self, proxy: &Intercept, origin: &Uri) -> Result<TokioIo<TcpStream>, AnyError> {
        let lookup = self.lookup;
        let to_proxy = service_fn(move |address| Self::connect_tcp(lookup, Allowed::Listed, address));
        let mut tunnel = Tunnel::new(proxy.uri().clone(), to_proxy);
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }

        let stream = tunnel.call(self.end_of_tunnel(origin).await?).await;
        stream.map_err(|error| format!("the proxy has opened no tunnel: {}", with_causes(&error)).into())
    }

    /// The host and the port to which the proxy connects.
    async fn end_of_tunnel(&self, origin: &Uri) -> Result<Uri, AnyError> {
        let host = origin.host().unwrap_or_default();
        let port = origin.port_u16().unwrap_or(if origin.scheme_str() == Some("http") { 80 } else { 443 });
        if self.allowed == Allowed::Listed {
            return Ok(format!("{host}:{port}").parse()?);
        }

        let name = host.trim_matches(['[', ']']).to_owned();
        let addresses = resolve(self.lookup, self.allowed, name).await?;
        let address = addresses.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| NotPublic(host.to_owned()))?;
        Ok(SocketAddr::new(address.ip(), port).to_string().parse()?)
    }

    async fn open(&self, origin: Uri) -> Result<Box<dyn Stream>, AnyError> {
        let stream = match self.proxy.as_ref().and_then(|proxy| proxy.for_origin(&origin)) {
            Some(proxy) => self.open_tunnel(&proxy, &origin).await?.into_inner(),
            None => Self::connect_tcp(self.lookup, self.allowed, origin.clone()).await?.into_inner(),
        };
        if origin.scheme_str() == Some("http") {
            return Ok(Box::new(stream));
        }

        let host = origin.host().unwrap_or_default();
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())?;
        Ok(Box::new(TlsConnector::from(Arc::clone(&self.tls)).connect(name, stream).await?))
    }
}

/// The TLS settings for the client's `certificate` with its key, and for the trusted certificates `ca`. Both are PEM. Without
/// `ca`, those of the system are trusted.
pub(super) fn tls_config(certificate: Option<&str>, ca: Option<&str>) -> Result<ClientConfig, AnyError> {
    let builder = match ca {
        Some(pem) => {
            let mut trusted = RootCertStore::empty();
            for certificate in certificates(pem)? {
                trusted.add(certificate)?;
            }
            crate::tls_client().with_root_certificates(trusted)
        }
        // Small containers have no CA certificates. Calls without TLS must still work there.
        None => crate::tls_client().with_platform_verifier().unwrap_or_else(|error| {
            tracing::warn!(%error, "no CA certificates were found: calls to https:// will fail");
            crate::tls_client().with_root_certificates(RootCertStore::empty())
        }),
    };

    let mut config = match certificate {
        Some(pem) => builder
            .with_client_auth_cert(certificates(pem)?, PrivateKeyDer::from_pem_slice(pem.as_bytes())?)?,
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(config)
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, AnyError> {
    let found = CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    if found.is_empty() { Err("no certificate".into()) } else { Ok(found) }
}
