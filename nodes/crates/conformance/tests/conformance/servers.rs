//! Starts the two servers as processes.

use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::needs;
use std::path::Path;

/// The program of our server.
pub(crate) const OURS: &str = env!("CARGO_BIN_EXE_server-under-test");

/// Starts our server, which stores its data below `dir`.
pub(crate) async fn ours(dir: &Path) -> NatsServer {
    NatsServer::start(Path::new(OURS), &dir.join("ours")).await
}

/// Starts the original server, which stores its data below `dir`.
pub(crate) async fn original(dir: &Path) -> NatsServer {
    NatsServer::start(&needs::original_nats_server(), &dir.join("original")).await
}
