//! Creates the TLS acceptor of a listener from its certificates, and again when their files change.
//!
//! It uses the crypto provider `ring`, TLS 1.2 and 1.3, and the default cipher suites of rustls.

use super::options::TlsOptions;
use cloudlysis_local::pem::{TlsError, authorities, certificates, private_key};
use rustls::crypto::ring;
use rustls::server::WebPkiClientVerifier;
use std::sync::{Arc, Mutex, PoisonError};
use tokio_rustls::TlsAcceptor;

/// The contents of the certificates, the key and the authorities.
type Contents = [Option<Vec<u8>>; 3];

/// An acceptor that follows its files. They are read for each connection, which costs much less than the handshake.
pub(super) struct RenewedAcceptor {
    options: TlsOptions,
    current: Mutex<(Contents, TlsAcceptor)>,
}

fn contents(options: &TlsOptions) -> Contents {
    [Some(&options.certificates), Some(&options.key), options.authorities.as_ref()]
        .map(|path| std::fs::read(path?).ok())
}

impl RenewedAcceptor {
    pub(super) fn new(options: &TlsOptions) -> Result<Self, TlsError> {
        Ok(Self { options: options.clone(), current: Mutex::new((contents(options), acceptor(options)?)) })
    }

    /// The acceptor for the files as they are now. Files that cannot be loaded are tried again only after the next change.
    pub(super) fn get(&self) -> TlsAcceptor {
        let (seen, current) = &mut *self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let latest = contents(&self.options);
        if latest != *seen {
            *seen = latest;
            match acceptor(&self.options) {
                Ok(renewed) => *current = renewed,
                Err(error) => {
                    tracing::error!(%error, "cannot load the changed TLS files; the previous version stays in use")
                }
            }
        }
        current.clone()
    }
}

/// Creates a TLS acceptor.
///
/// # Errors
/// [`TlsError`] with the file that cannot be used.
pub fn acceptor(options: &TlsOptions) -> Result<TlsAcceptor, TlsError> {
    #[expect(
        deprecated,
        reason = "only aws-lc-rs has post-quantum key exchange, and it is a large C library"
    )]
    let provider = Arc::new(ring::default_provider());
    let chain = certificates(&options.certificates)?;
    let key = private_key(&options.key)?;
    let builder = rustls::ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()?;
    let builder = if options.verify {
        let path = options.authorities.as_deref().ok_or(TlsError::NoAuthorities)?;
        let verifier =
            WebPkiClientVerifier::builder_with_provider(authorities(path)?.into(), provider).build()?;
        builder.with_client_cert_verifier(verifier)
    } else {
        builder.with_no_client_auth()
    };
    Ok(TlsAcceptor::from(Arc::new(builder.with_single_cert(chain, key)?)))
}
