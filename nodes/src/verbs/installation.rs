//! Reads what the nodes and the broker of a running installation say about themselves.

use super::VerbError;
use super::request::{self, RequestError};
use crate::cli::{BrokerAccess, NodeArguments};
use cloudlysis_core::wire::jetstream::ConsumerInfo;
use cloudlysis_core::wire::stream::{ConsumerRole, PlatformStream};
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{ConnectError, Connection, Options};
use cloudlysis_io_nats::erasure;
use cloudlysis_process::host::HostReport;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The answer of `/info`. Earlier releases, and nodes that are starting, lack some fields.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeInfo {
    pub(super) starting: bool,
    /// The journal that the process follows, if it is a runner that is not the owner.
    pub(super) standby_of: Option<String>,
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

    pub(super) fn has_journal_in_stream(&self) -> bool {
        self.setting("journal") == "stream"
    }

    /// `null` if the node has no such setting.
    pub(super) fn setting(&self, name: &str) -> &Value {
        let mut all = self.settings["settings"].as_array().into_iter().flatten();
        // `dev` lists a few settings as plain fields.
        all.find(|setting| setting["name"] == name).map_or(&self.settings[name], |setting| &setting["value"])
    }
}

/// Connects for one verb: it fails at once if the server is away.
pub(super) async fn connect(
    address: &Address,
    access: &BrokerAccess,
) -> Result<JetStreamClient, ConnectError> {
    let options = Options {
        url: address.clone(),
        access: access.access(),
        name: "cloudlysis-operator".to_owned(),
        fail_fast: true,
        seed: u64::from(std::process::id()),
    };
    Ok(JetStreamClient::new(Connection::open(&options).await?))
}

/// The durable consumers of all runners and projection nodes.
pub(super) async fn consumers(broker: &JetStreamClient) -> Result<Vec<ConsumerInfo>, VerbError> {
    let mut all = Vec::new();
    for stream in PlatformStream::ALL {
        all.extend(erasure::consumers(broker, stream).await?);
    }
    all.retain(|consumer| ConsumerRole::ALL.iter().any(|role| role.is_of(&consumer.name)));
    Ok(all)
}
