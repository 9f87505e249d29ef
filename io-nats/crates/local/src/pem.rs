//! Reads certificates and private keys from PEM files.

use rustls::RootCertStore;
use rustls::crypto::ring;
use rustls::pki_types::pem::{Error as PemError, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::VerifierBuilderError;
use std::path::{Path, PathBuf};
use thiserror::Error;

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
