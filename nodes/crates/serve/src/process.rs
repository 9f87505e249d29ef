//! What the roles of a process share. `lifecycle` creates it, and starts them.

use crate::folder::Folder;
use crate::launch::{Launch, secrets};
use crate::node::{Common, Reloading};
use axum::Router;
use cloudlysis_backends::admin::deployments::Deployments;
use cloudlysis_backends::admin::reload::Reloaders;
use cloudlysis_backends::files::OtherStores;
use cloudlysis_backends::runner::OutboxHold;
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::server::ListenerAccess;
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_process::token::Guard;
use metrics_exporter_prometheus::PrometheusHandle;
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) settings: Settings,
    pub(crate) launch: Arc<Launch>,
    pub(crate) versions: Versions,
    pub(crate) deployments: Deployments,
    /// Only a process with all roles has one.
    pub(crate) folder: Option<Folder>,
    pub(crate) metrics: PrometheusHandle,
    pub(crate) broker: JetStreamClient,
    pub(crate) guard: Guard,
    pub(crate) address: SocketAddr,
    pub(crate) has_built_in_server: bool,
    /// The store with which it is in the list of members, if it is.
    pub(crate) member_store: Option<String>,
    /// Only a process with all roles has them.
    pub(crate) other_stores: Option<OtherStores>,
}

impl Process {
    /// The parts of the role with these settings.
    pub(crate) fn common(
        &self,
        settings: Settings,
        app: Arc<App>,
        placed: PartitionTenants,
        erased: Erased,
    ) -> Common {
        let is_runner = settings.node() == NodeKind::Runner;
        Common {
            app,
            versions: self.versions.clone(),
            deployments: self.deployments.clone(),
            broker: self.broker.clone(),
            secrets: if is_runner { secrets(&settings) } else { Secrets::new(None) },
            reloading: match &self.folder {
                Some(folder) => Reloading::Process(folder.reloader()),
                None => Reloading::Runner(self.launch.source.clone(), Reloaders::default()),
            },
            hold: OutboxHold::default(),
            member_store: self.member_store.clone(),
            other_stores: self.other_stores.clone(),
            settings,
            placed,
            erased,
        }
    }

    /// The services of a role for gateways need credentials, except for programs on the same machine.
    pub(crate) fn protect(&self, role: &Settings, services: Router) -> Router {
        if role.is_on(Key::AllowUnauthenticated) {
            tracing::warn!(
                "this node accepts calls without credentials: start the gateways with --admin-token-file, then remove \
                 --allow-unauthenticated here (docs/reference/access.md)"
            );
            services
        } else if self.address.ip().is_loopback() && role.file(Key::TlsClientCaFile).is_none() {
            // No credentials are needed here. `check_origin` refuses requests whose headers show that they are not local.
            ListenerAccess { unauthenticated: Some(false), admin: None }.check_origin(self.address, services)
        } else {
            self.guard.around(services)
        }
    }
}
