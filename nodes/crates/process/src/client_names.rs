//! The names in the certificate of a client.

use rustls::pki_types::CertificateDer;
use std::sync::Arc;

/// The URI names, then the DNS names, of a verified client certificate. Only the listener adds this extension to a request.
#[derive(Clone, Debug)]
pub struct ClientNames(pub Arc<[String]>);

impl ClientNames {
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
        Some(Self(
            certificate.valid_uri_names().chain(certificate.valid_dns_names()).map(str::to_owned).collect(),
        ))
    }
}
