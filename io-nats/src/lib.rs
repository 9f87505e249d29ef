//! The real adapters: they perform the outputs of the machines over NATS, HTTP and LMDB, and report the results to it.
//!
//! | module | contents |
//! |---|---|
//! | [`address`], [`servers`] | the address of the NATS server, displayed without its password, and the login in it |
//! | [`access`] | credentials files and certificates |
//! | [`connect`] | one connection to NATS, its reconnect policy and its state |
//! | [`availability`] | leaves a server through which no leader responds |
//! | [`names`], [`discovery`] | the JetStream domain, and the names of streams and consumers on the server |
//! | [`client`] | publishing and the JetStream API; every response is mapped to what it proves |
//! | [`streams`] | streams are created at bootstrap and always validated |
//! | [`links`] | finds another installation that receives our messages over a leaf link |
//! | [`archive`] | saves and restores whole streams |
//! | [`mirrors`] | copies the streams to a second region, and fails over to the copies |
//! | [`replicas`] | waits until all replicas have a restored stream |
//! | [`restored`] | keeps a runner with an empty store away from streams on which another runner has worked |
//! | [`consumer`] | the requests of a consumer: inspecting, positioning, pulling, acknowledging |
//! | [`leaders`] | lets one server of a cluster lead all our streams and consumers |
//! | [`journal`] | the stream with the journal of a partition, and the presence of its replicas |
//! | [`store`] | LMDB through heed: one environment per partition, durable commits |
//! | [`clock`] | the wall clock and a monotonic clock |
//! | [`worker`] | a thread with a runtime of its own, for a partition or the broker |
//! | [`http`] | effects over HTTP, only to hosts in the allow-list |
//! | [`service`] | effects as requests to NATS services, with the same allow-list |
//! | `response` | reads the response bodies of both |
//! | [`secrets`] | header values for both, from files and the environment |
//!
//! Nothing is decided here: an adapter reports what happened, and the core decides. This crate does not retry; the machines
//! do.

pub mod access;
pub mod address;
pub mod archive;
pub mod availability;
mod bucket;
pub mod client;
pub mod connect;
mod connect_error;
pub mod consumer;
pub mod discovery;
pub mod erasure;
pub mod http;
pub mod journal;
pub mod leaders;
pub mod links;
pub mod mirrors;
pub mod names;
pub mod placement;
pub mod replicas;
mod response;
pub mod restored;
pub mod secrets;
pub mod servers;
pub mod service;
pub mod streams;
pub mod subject_reader;
pub mod versions;

pub use cloudlysis_local::{clock, pem, store, task, worker};

use rustls::{ClientConfig, ConfigBuilder, WantsVerifier};
use std::sync::Arc;

/// Makes ring the TLS provider of the process. Every `main` calls this first: without an explicit choice rustls refuses to
/// pick a provider, and the HTTP client panics. More calls change nothing.
pub fn install_tls_provider() {
    // The only possible error is that a provider is already installed.
    drop(tls_provider().install_default());
}

/// The beginning of the configuration of a TLS client.
#[must_use]
pub fn tls_client() -> ConfigBuilder<ClientConfig, WantsVerifier> {
    let builder = ClientConfig::builder_with_provider(Arc::new(tls_provider()));
    builder.with_safe_default_protocol_versions().expect("ring supports the default versions")
}

/// The cryptography of all TLS connections.
#[must_use]
#[expect(deprecated, reason = "only aws-lc-rs has post-quantum key exchange, and it is a large C library")]
pub fn tls_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
