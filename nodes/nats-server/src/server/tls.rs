//! Creates the TLS acceptor of a listener from its certificates, and again when their files change.
//!
//! It uses the crypto provider `ring`, TLS 1.2 and 1.3, and the default cipher suites of rustls.

use super::options::TlsOptions;
use rustls::RootCertStore;
use rustls::crypto::ring;
use rustls::pki_types::pem::{Error as PemError, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use thiserror::Error;
use tokio_rustls::TlsAcceptor;

/// Why the TLS settings cannot be used.
#[derive(Debug, Error)]
pub enum TlsError {
    /// A file cannot be read, or is not in PEM format.
    #[error("error parsing X509 certificate/key pair: {}: {source}", path.display())]
    File { path: PathBuf, source: PemError },
    /// A file contains no certificates.
    #[error("no certificates in {}", .0.display())]
    Empty(PathBuf),
    #[error("no usable private key in {}: it must be RSA, P-256, P-384 or Ed25519, in PEM format, without a password", .0.display())]
    NoKey(PathBuf),
    /// A certificate or key is invalid.
    #[error("invalid certificate or private key: {0}")]
    Unfit(#[from] rustls::Error),
    /// The verifier for client certificates cannot be created.
    #[error("cannot verify client certificates: {0}")]
    Verifier(#[from] VerifierBuilderError),
    /// Clients must be verified, but there is no file with certificate authorities.
    #[error("cannot verify client certificates without certificate authorities: set ca_file or --tlscacert")]
    NoAuthorities,
}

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

    pub(super) fn get(&self) -> TlsAcceptor {
        let (seen, current) = &mut *self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(seen, contents(&self.options)) != *seen {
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

/// # Errors
/// If the file has no private key in PEM format.
pub fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    match PrivateKeyDer::from_pem_file(path) {
        Ok(key) if ring::sign::any_supported_type(&key).is_ok() => Ok(key),
        Ok(_) | Err(PemError::NoItemsFound) => Err(TlsError::NoKey(path.to_owned())),
        Err(source) => Err(TlsError::File { path: path.to_owned(), source }),
    }
}

/// # Errors
/// If the file has no valid certificates in PEM format.
pub fn authorities(path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    certificates(path)?.into_iter().try_for_each(|certificate| roots.add(certificate))?;
    Ok(roots)
}

/// # Errors
/// If the file has no certificates in PEM format.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let file_error = |source| TlsError::File { path: path.to_owned(), source };
    let chain: Vec<_> = CertificateDer::pem_file_iter(path)
        .map_err(file_error)?
        .collect::<Result<_, _>>()
        .map_err(file_error)?;
    if chain.is_empty() { Err(TlsError::Empty(path.to_owned())) } else { Ok(chain) }
}
