//! TLS for the connections to PostgreSQL. The certificate of the server is always verified.
//!
//! A certificate that is itself in the file of authorities is trusted as it is. Most self-signed ones need that: they say that
//! they are an authority, and have their name only as the common name.

use crate::error::{AccessError, is_about_name};
use cloudlysis_io_nats::pem::{TlsError, authorities};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_postgres_rustls::MakeRustlsConnect;

/// What the settings and the URL say about certificates.
#[derive(Debug)]
pub(crate) struct Certificates {
    /// `None` for those of the system.
    pub(crate) authorities: Option<PathBuf>,
    /// It is off with `sslmode=verify-ca`.
    pub(crate) checks_name: bool,
    /// The certificate of the sink, and its key.
    pub(crate) chain: Option<PathBuf>,
    pub(crate) key: Option<PathBuf>,
}

/// `certificates` is `None` for a connection without TLS. Such a connector trusts nobody.
pub(crate) fn connector(certificates: Option<&Certificates>) -> Result<MakeRustlsConnect, AccessError> {
    let provider = Arc::new(cloudlysis_io_nats::tls_provider());
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .map_err(TlsError::from)?;
    let roots = certificates.map(trusted).transpose()?.unwrap_or_else(RootCertStore::empty);

    // Small containers have no authorities, and a verifier cannot be built without one.
    let builder = match certificates
        .zip(WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider).build().ok())
    {
        Some((certificates, usual)) => {
            let known = certificates.authorities.as_deref().and_then(read_chain).unwrap_or_default();
            // The authorities of the system sign for every name.
            let checks_name = certificates.checks_name || certificates.authorities.is_none();
            builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier {
                usual,
                known,
                checks_name,
            }))
        }
        None => builder.with_root_certificates(RootCertStore::empty()),
    };

    let mut config = match certificates
        .filter(|certificates| certificates.chain.is_some() || certificates.key.is_some())
    {
        Some(certificates) => {
            let (chain, key) = identity(certificates).ok_or(AccessError::ClientCertificate)?;
            builder.with_client_auth_cert(chain, key).map_err(|_| AccessError::ClientCertificate)?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"postgresql".to_vec()];
    Ok(MakeRustlsConnect::new(config))
}

fn trusted(certificates: &Certificates) -> Result<RootCertStore, TlsError> {
    if let Some(path) = &certificates.authorities {
        return authorities(path);
    }

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Ok(roots)
}

fn read_chain(path: &Path) -> Option<Vec<CertificateDer<'static>>> {
    CertificateDer::pem_file_iter(path).ok()?.collect::<Result<_, _>>().ok()
}

fn identity(certificates: &Certificates) -> Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)> {
    let chain = certificates.chain.as_deref()?;
    let key = PrivateKeyDer::from_pem_file(certificates.key.as_deref().unwrap_or(chain)).ok()?;
    Some((read_chain(chain)?, key))
}

#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    /// The certificates in the file of authorities.
    known: Vec<CertificateDer<'static>>,
    checks_name: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let result = self.usual.verify_server_cert(certificate, intermediates, name, ocsp_response, now);
        let Err(rustls::Error::InvalidCertificate(error)) = &result else { return result };

        // The dates are checked before both errors, and the chain before the name.
        let is_known = self.known.contains(certificate);
        let is_authority = format!("{error:?}").contains("CaUsedAsEndEntity");
        let is_trusted =
            (is_known && is_authority) || (is_about_name(error) && (is_known || !self.checks_name));
        if is_trusted { Ok(ServerCertVerified::assertion()) } else { result }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}
