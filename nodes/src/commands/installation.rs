//! Reads what the nodes and the broker of a running installation say about themselves.

use super::CommandError;
use super::request::{self, RequestError};
use crate::cli::{BrokerAccess, NodeArguments};
use crate::host::HostReport;
use cloudlysis_core::wire::jetstream::ConsumerInfo;
use cloudlysis_core::wire::stream::{ConsumerRole, PlatformStream};
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{ConnectError, Connection, Options};
use cloudlysis_io_nats::erasure;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The answer of `/info`. Earlier releases, and nodes that are starting, lack some fields.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeInfo {
    pub(super) starting: bool,
    pub(super) version: String,
    pub(super) commit: Option<String>,
    pub(super) application: String,
    /// By kind of node. A gateway has none, and `dev` has three.
    pub(super) nodes: BTreeMap<String, StoreInfo>,
    pub(super) host: Option<HostReport>,
    pub(super) time_zones: Value,
    pub(super) settings: Value,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct StoreInfo {
    pub(super) store: String,
    /// Its name in the data directory.
    pub(super) folder: Option<String>,
    pub(super) partition: u32,
    pub(super) mode: Option<String>,
}

impl NodeInfo {
    pub(super) async fn of(node: &NodeArguments) -> Result<Self, RequestError> {
        request::get(node, &["info"], &()).await?.read()
    }

    /// `null` if the node has no such setting.
    pub(super) fn setting(&self, name: &str) -> &Value {
        let mut all = self.settings["settings"].as_array().into_iter().flatten();
        // `dev` lists a few settings as plain fields.
        all.find(|setting| setting["name"] == name).map_or(&self.settings[name], |setting| &setting["value"])
    }
}

/// Connects for one command: it fails at once if the server is away.
pub(super) async fn connect(
    address: &Address,
    access: &BrokerAccess,
) -> Result<JetStreamClient, ConnectError> {
    let (url, name, seed) =
        (address.clone(), "cloudlysis-operator".to_owned(), u64::from(std::process::id()));
    let connection =
        Connection::open(&Options { url, access: access.access(), name, fail_fast: true, seed }).await?;
    Ok(JetStreamClient::new(connection))
}

/// The durable consumers of all runners and projection nodes.
pub(super) async fn consumers(broker: &JetStreamClient) -> Result<Vec<ConsumerInfo>, CommandError> {
    let mut all = Vec::new();
    for stream in PlatformStream::ALL {
        all.extend(erasure::consumers(broker, stream).await?);
    }
    all.retain(|consumer| ConsumerRole::ALL.iter().any(|role| role.is_of(&consumer.name)));
    Ok(all)
}
