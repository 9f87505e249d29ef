//! Why a connection to NATS cannot be made.

use crate::address::Address;
use std::path::PathBuf;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum ConnectError {
    /// The address is invalid.
    #[error(
        "`{url}` is not a NATS address: use nats://host:port; several addresses, separated by commas, must \
         have the same user and password, or the same token"
    )]
    Address { url: Address },
    /// The credentials file cannot be used.
    #[error("cannot read the credentials file {}: {source}", path.display())]
    Credentials { path: PathBuf, source: std::io::Error },
    /// Both the address and a file contain credentials.
    #[error("both `{url}` and {} contain credentials: remove one of them", path.display())]
    ConflictingCredentials { url: Address, path: PathBuf },
    /// The server refuses our credentials, or needs some.
    #[error("the NATS server at {url} refused the credentials, or requires some: {advice}")]
    Unauthorised { url: Address, advice: String },
    #[error("{}: {detail}", path.display())]
    Tls { path: PathBuf, detail: String },
    #[error("no NATS server at {url}: {source}; start one with JetStream enabled, or check the address")]
    Unreachable { url: Address, source: async_nats::ConnectError },
}
