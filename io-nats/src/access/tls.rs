//! TLS of the connection to the NATS server.
//!
//! A cluster announces its other servers by their IP addresses, which certificates seldom contain. So the certificate of such
//! a server is also accepted if it is valid for a host name in the configured address. The Go client of NATS does the same.
//!
//! The files are read at every connect, so that they can be renewed without a restart of the node.

use super::Access;
use crate::connect_error::ConnectError;
use async_nats::{ConnectOptions, ServerAddr};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    ResolvesClientCert, Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, InconsistentKeys, RootCertStore, SignatureScheme};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

/// Adds the TLS settings to the options. A file that cannot be used is reported now, not only at the first connect.
pub(super) fn configure(
    mut options: ConnectOptions,
    access: &Access,
    servers: &[ServerAddr],
) -> Result<ConnectOptions, ConnectError> {
    if let Some(file) = &access.ca_file {
        authorities(file)?;
        options = options.add_root_certificates(file.clone()).require_tls(true);
    }
    if let Some((certificate, key)) = &access.certificate {
        certified_key(certificate, key)?;
        options = options.add_client_certificate(certificate.clone(), key.clone()).require_tls(true);
    }
    if access.is_tls_first {
        options = options.tls_first();
    }

    // Our configuration alone must not demand TLS. Without a setting that does, the address and the server decide.
    if access.ca_file.is_none() && access.certificate.is_none() && !access.is_tls_first {
        options = options.tls_optional();
    }
    // `ClusterVerifier` also tries the configured host names.
    options = options.verify_discovered_servers_by_ip();

    // With our configuration, async-nats reads the certificates of the system even if they are not used, and fails on any
    // error. Without it, async-nats uses the files above by itself.
    if access.ca_file.is_some()
        && let Some(error) = rustls_native_certs::load_native_certs().errors.first()
    {
        tracing::warn!(%error, "cannot read the CA certificates of the system: NATS servers that `broker` does not list need certificates with their IP addresses");
        return Ok(options);
    }
    Ok(options.tls_client_config(client_config(access, servers)))
}

fn client_config(access: &Access, servers: &[ServerAddr]) -> ClientConfig {
    let hosts = servers.iter().filter_map(|server| ServerName::try_from(server.host().to_owned()).ok());
    let verifier = ClusterVerifier {
        ca_file: access.ca_file.clone(),
        hosts: hosts.collect(),
        algorithms: crate::tls_provider().signature_verification_algorithms,
        logged: Mutex::default(),
    };

    let builder = crate::tls_client().dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match access.certificate.clone() {
        Some((certificate, key)) => {
            builder.with_client_cert_resolver(Arc::new(ClientCertificate { certificate, key }))
        }
        None => builder.with_no_client_auth(),
    };

    // A resumed session would not notice changed files.
    config.resumption = Resumption::disabled();
    config
}

#[derive(Debug)]
struct ClusterVerifier {
    /// Without it, the CA certificates of the system are trusted.
    ca_file: Option<PathBuf>,
    /// The hosts in the configured address.
    hosts: Vec<ServerName<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
    /// The announced servers whose refusal was logged since a certificate was last accepted.
    logged: Mutex<BTreeSet<String>>,
}

impl ClusterVerifier {
    fn trusted(&self) -> Result<RootCertStore, Error> {
        if let Some(file) = &self.ca_file {
            return authorities(file).map_err(|error| Error::General(error.to_string()));
        }

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Ok(roots)
    }

    fn check_name(&self, certificate: &ParsedCertificate<'_>, server: &ServerName<'_>) -> Result<(), Error> {
        let is_announced_by_ip = matches!(server, ServerName::IpAddress(_)) && !self.is_configured(server);
        let mut names = self.hosts.iter().filter(|host| matches!(host, ServerName::DnsName(_)));
        if is_announced_by_ip && names.any(|name| verify_server_name(certificate, name).is_ok()) {
            return Ok(());
        }
        verify_server_name(certificate, server)
    }

    fn is_configured(&self, server: &ServerName<'_>) -> bool {
        self.hosts.iter().any(|host| host == server)
    }

    /// Logs the refusal of an announced server once. The diagnosis of a lost connection tries only the configured ones.
    fn log(&self, server: &ServerName<'_>, result: &Result<(), Error>) {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let Err(error) = result else { return logged.clear() };

        if !self.is_configured(server) && logged.insert(server.to_str().into_owned()) {
            tracing::warn!(server = %server.to_str(), %error, "the certificate of another NATS server of the cluster is refused");
        }
    }
}

impl ServerCertVerifier for ClusterVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let result = ParsedCertificate::try_from(certificate).and_then(|certificate| {
            let roots = self.trusted()?;
            verify_server_cert_signed_by_trust_anchor(
                &certificate,
                &roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            self.check_name(&certificate, server)
        });

        self.log(server, &result);
        result.map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[derive(Debug)]
struct ClientCertificate {
    certificate: PathBuf,
    key: PathBuf,
}

impl ResolvesClientCert for ClientCertificate {
    fn resolve(&self, _authorities: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        // Without a certificate the server refuses the connection. The diagnosis then logs the error of the file.
        certified_key(&self.certificate, &self.key).ok().map(Arc::new)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

fn invalid(path: &Path, detail: impl ToString) -> ConnectError {
    ConnectError::Tls { path: path.to_owned(), detail: detail.to_string() }
}

/// The certificates in a file. It is an error if there are none.
fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ConnectError> {
    let found = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let found = found.map_err(|error| invalid(path, error))?;
    if found.is_empty() {
        return Err(invalid(path, "it contains no certificate"));
    }
    Ok(found)
}

fn authorities(path: &Path) -> Result<RootCertStore, ConnectError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|error| invalid(path, error))?;
    }
    Ok(roots)
}

/// Reads a certificate and its key, and checks that they belong together.
fn certified_key(certificate: &Path, key: &Path) -> Result<CertifiedKey, ConnectError> {
    let chain = certificates(certificate)?;
    let der = PrivateKeyDer::from_pem_file(key).map_err(|error| invalid(key, error))?;
    let signing = any_supported_type(&der).map_err(|error| invalid(key, error))?;

    let certified = CertifiedKey::new(chain, signing);
    match certified.keys_match() {
        // Some kinds of keys cannot be compared.
        Ok(()) | Err(Error::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(certified),
        Err(_) => {
            Err(invalid(key, format!("it does not match the certificate in {}", certificate.display())))
        }
    }
}
