//! What a node reports in `/info` about its machine: the clock, the disk and its certificates. `cloudlysis doctor` reads it.

use crate::settings::{Key, Settings};
use cloudlysis_core::Wall;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::pem::certificates;
use rustls::pki_types::{CertificateDer, UnixTime};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;

const CERTIFICATE_FILES: [Key; 6] = [
    Key::TlsCertFile,
    Key::TlsClientCaFile,
    Key::UpstreamCertFile,
    Key::UpstreamCaFile,
    Key::BrokerCertFile,
    Key::BrokerCaFile,
];

#[derive(Clone, Debug)]
pub struct Host {
    process: String,
    data: Option<PathBuf>,
    certificates: Vec<(Key, PathBuf)>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HostReport {
    /// Differs between processes, so that two addresses of one node can be recognised.
    pub process: String,
    pub time: String,
    pub disk: Option<Disk>,
    pub certificates: Vec<Expiry>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Disk {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Expiry {
    pub setting: String,
    pub not_after: String,
}

impl Disk {
    pub fn of(directory: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(directory).ok()?;
        Some(Self { free_bytes: disk.f_bavail * disk.f_frsize, total_bytes: disk.f_blocks * disk.f_frsize })
    }
}

/// The library has no accessor for the end of a certificate, but it reports the end when it checks an expired one.
fn not_after(certificate: &CertificateDer<'_>) -> Option<Wall> {
    let far_future = UnixTime::since_unix_epoch(Duration::from_secs(u64::MAX / 2));
    let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    let checked =
        certificate.verify_for_usage(&[], &[], &[], far_future, webpki::KeyUsage::server_auth(), None, None);
    let Err(webpki::Error::CertExpired { not_after, .. }) = checked else { return None };
    Some(Wall::from_ms(not_after.as_secs() * 1_000))
}

impl Host {
    pub fn new(settings: &Settings, data: Option<&Path>) -> Self {
        let keys = CERTIFICATE_FILES.into_iter().filter(|key| key.is_of(settings.node()));
        let certificates = keys.filter_map(|key| Some((key, settings.file(key)?.to_owned()))).collect();
        Self { process: uuid::Uuid::new_v4().to_string(), data: data.map(Path::to_owned), certificates }
    }

    /// The current report. A certificate file that cannot be read is left out.
    pub fn report(&self) -> HostReport {
        let expiry = |(key, file): &(Key, PathBuf)| {
            let all = certificates(file).ok()?;
            let ends = all.iter().filter_map(not_after);
            // A chain needs all its certificates. A file of CAs often keeps an old one beside its successor.
            let end = if key.name().ends_with("ca_file") { ends.max() } else { ends.min() };
            Some(Expiry { setting: key.name().to_owned(), not_after: end?.rfc3339() })
        };
        HostReport {
            process: self.process.clone(),
            disk: self.data.as_deref().and_then(Disk::of),
            certificates: self.certificates.iter().filter_map(expiry).collect(),
            time: Clock::default().now().wall.rfc3339(),
        }
    }
}
