//! TLS for listeners and for connections to other nodes. New connections use renewed files without a restart.
//!
//! A listener verifies a client certificate if there is one, but the handshake does not require it: probes have none, and
//! other callers have tokens. Each route decides what it requires.

use crate::settings::{Key, Settings};
use crate::watched::Watched;
use cloudlysis_io_nats::pem::{TlsError, authorities, certificates, private_key};
use cloudlysis_io_nats::{tls_client, tls_provider};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, ServerConfig};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

pub type ServerTls = Watched<ListenerTls>;
pub type ClientTls = Watched<ClientConfig>;

#[derive(Debug)]
pub struct ListenerTls {
    pub(crate) config: Arc<ServerConfig>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl ListenerTls {
    /// Whether a handshake would accept this chain of a client now.
    pub(crate) fn accepts(&self, chain: &[CertificateDer<'_>]) -> bool {
        chain
            .split_first()
            .is_some_and(|(own, rest)| self.verifier.verify_client_cert(own, rest, UnixTime::now()).is_ok())
    }
}

#[derive(Debug, Error)]
#[error("`{}`: {source}", key.name())]
pub struct TlsFileError {
    key: Key,
    source: TlsError,
}

/// Returns a function that adds the setting to an error of its file.
fn in_setting<E: Into<TlsError>>(key: Key) -> impl Fn(E) -> TlsFileError {
    move |source| TlsFileError { key, source: source.into() }
}

/// Parses the file that a setting names.
fn read<T>(
    settings: &Settings,
    key: Key,
    parse: fn(&Path) -> Result<T, TlsError>,
) -> Result<T, TlsFileError> {
    parse(Path::new(settings.text(key))).map_err(in_setting(key))
}

/// Watches the files of these settings. `None` if the first one is not set.
fn watch<T: Send + Sync + 'static>(
    settings: &Settings,
    keys: [Key; 3],
    load: fn(&Settings) -> Result<T, TlsFileError>,
) -> Result<Option<Watched<T>>, TlsFileError> {
    if settings.file(keys[0]).is_none() {
        return Ok(None);
    }
    let paths = keys.into_iter().filter_map(|key| settings.file(key)).map(PathBuf::from).collect();
    let settings = settings.clone();
    Watched::start("TLS files", paths, move |_| load(&settings)).map(Some)
}

/// The TLS configuration of a listener. `None` if it has no certificate.
pub fn server(settings: &Settings) -> Result<Option<ServerTls>, TlsFileError> {
    watch(settings, [Key::TlsCertFile, Key::TlsKeyFile, Key::TlsClientCaFile], |settings| {
        let provider = Arc::new(tls_provider());
        let verifier = match settings.file(Key::TlsClientCaFile) {
            None => WebPkiClientVerifier::no_client_auth(),
            Some(_) => {
                let trusted = read(settings, Key::TlsClientCaFile, authorities)?;
                WebPkiClientVerifier::builder_with_provider(trusted.into(), Arc::clone(&provider))
                    .allow_unauthenticated()
                    .build()
                    .map_err(in_setting(Key::TlsClientCaFile))?
            }
        };

        let chain = read(settings, Key::TlsCertFile, certificates)?;
        let key = read(settings, Key::TlsKeyFile, private_key)?;
        let builder = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_client_cert_verifier(Arc::clone(&verifier));
        let mut config = builder.with_single_cert(chain, key).map_err(in_setting(Key::TlsKeyFile))?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        if settings.file(Key::TlsClientCaFile).is_some() {
            // A resumed session is not verified again, so a client could use an expired certificate for ever.
            config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        }
        Ok(ListenerTls { config: Arc::new(config), verifier })
    })
}

/// The TLS configuration for connections to other nodes. `None` if no CA is set for them.
pub fn client(settings: &Settings) -> Result<Option<ClientTls>, TlsFileError> {
    watch(settings, [Key::UpstreamCaFile, Key::UpstreamCertFile, Key::UpstreamKeyFile], |settings| {
        let builder = tls_client().with_root_certificates(read(settings, Key::UpstreamCaFile, authorities)?);
        let mut config = match settings.file(Key::UpstreamCertFile) {
            None => builder.with_no_client_auth(),
            Some(_) => {
                let chain = read(settings, Key::UpstreamCertFile, certificates)?;
                let key = read(settings, Key::UpstreamKeyFile, private_key)?;
                builder.with_client_auth_cert(chain, key).map_err(in_setting(Key::UpstreamKeyFile))?
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    })
}

pub const fn scheme(tls: Option<&ServerTls>) -> &'static str {
    if tls.is_some() { "https" } else { "http" }
}
