//! Reads what the nodes and the broker of a running installation say about themselves.

use super::request::{self, RequestError};
use crate::cli::{BrokerAccess, NodeArguments};
use cloudlysis_backends::upstream::addresses;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::PartFingerprints;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{ConnectError, Connection, Options};
use cloudlysis_io_nats::discovery::discover;
use cloudlysis_process::host::HostReport;
use cloudlysis_serve::info::ManifestsInfo;
use reqwest::Url;
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The response of `/info`. Earlier releases, and nodes that are starting, lack some fields.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct NodeInfo {
    pub(super) starting: bool,
    /// The journal that the process follows, if it is a runner that is not the owner.
    pub(super) standby_of: Option<String>,
    pub(super) version: String,
    pub(super) commit: Option<String>,
    pub(super) application: String,
    /// 0 while it runs a folder.
    pub(super) application_version: u32,
    pub(super) manifests: Option<ManifestsInfo>,
    /// By kind of node. A gateway has none, and `dev` has three.
    pub(super) nodes: BTreeMap<String, StoreInfo>,
    /// Those of which a runner with a journal in a stream has a store. Only the ones that it owns have an id.
    partitions: Vec<StoreInfo>,
    /// The addresses of the other processes of `serve all`.
    pub(super) peers: Vec<String>,
    pub(super) host: Option<HostReport>,
    /// The API prefix, and the names of the streams.
    pub(super) jetstream: Value,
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
    /// The fingerprint of the manifests that a runner uses, or would use after a takeover.
    pub(super) manifests: Option<String>,
    /// Those of the definitions that a runner uses.
    pub(super) manifest_parts: Option<PartFingerprints>,
}

impl NodeInfo {
    pub(super) async fn of(node: &NodeArguments) -> Result<Self, RequestError> {
        request::get(node, &["info"], &()).await?.read()
    }

    /// The stores in which its nodes work, with the kind of the node.
    pub(super) fn stores(&self) -> Vec<(&str, &StoreInfo)> {
        let local = self.nodes.iter().filter(|(kind, _)| *kind != "runner" || self.partitions.is_empty());
        let owned = self.partitions.iter().filter(|store| !store.store.is_empty());
        local
            .map(|(kind, store)| (kind.as_str(), store))
            .chain(owned.map(|store| ("runner", store)))
            .collect()
    }

    /// Whether it is a process of `serve all`.
    pub(super) fn has_all_roles(&self) -> bool {
        self.settings["node"] == "all"
    }

    /// Whether it is a process of `serve all` that was given no broker.
    pub(super) fn has_built_in_server(&self) -> bool {
        let mut all = self.settings["settings"].as_array().into_iter().flatten();
        self.has_all_roles()
            && all.any(|setting| setting["name"] == "broker" && setting["origin"] == "default")
    }

    /// The fingerprints of the manifests of its runner.
    pub(super) fn runner_manifests(&self) -> BTreeSet<&str> {
        let stores = self.partitions.iter().chain(self.nodes.get("runner"));
        stores.filter_map(|store| store.manifests.as_deref()).collect_tree()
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
    let broker = JetStreamClient::new(Connection::open(&options).await?);
    Ok(discover(&broker, &PlatformStream::ALL).await)
}

/// One address for each node behind a host name. With TLS the name stays, because the certificates are made for it.
pub(super) async fn each_address(node: &Address) -> Vec<Address> {
    let resolve = async || {
        let url = Url::parse(node.as_str()).ok().filter(|url| url.scheme() == "http")?;
        let resolved = tokio::net::lookup_host((url.domain()?, url.port_or_known_default()?)).await.ok()?;
        let each = addresses(&Vec::from_iter(resolved)).into_iter();
        each.map(|address| Some(Address::from(format!("http://{}", address?)))).collect::<Option<Vec<_>>>()
    };
    resolve().await.unwrap_or_else(|| vec![node.clone()])
}
