//! The stores of the roles of a process.

use crate::process::Process;
use crate::runner::attach;
use crate::streams::{check_empty_runner, ensure_streams, read_tenants, refuse_if_journal_exists};
use crate::{ServeError, node_store, replica_names};
use cloudlysis_core::manifest::{App, StoredApp};
use cloudlysis_core::runner::stored_app;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// A role with a local journal, before it starts.
pub(super) struct Stored {
    pub(super) settings: Settings,
    pub(super) store: HeedStore,
    pub(super) placed: PartitionTenants,
}

#[derive(Default)]
pub(super) struct Stores {
    /// In the order in which the roles start. Each may need the earlier ones.
    pub(super) local: Vec<Stored>,
    /// The settings of a runner whose journals are in streams, and the stores of its partitions.
    pub(super) shared: Option<(Settings, BTreeMap<u32, HeedStore>)>,
}

/// The settings of each role that has a store.
fn roles_of(settings: &Settings) -> Vec<Settings> {
    if settings.node() != NodeKind::All {
        return vec![settings.clone()];
    }

    let projection = replica_names::with_replica_name(settings.of_role(NodeKind::Projection));
    let mut roles = vec![settings.of_role(NodeKind::Aggregate), projection];
    roles.extend(replica_names::of_sink_beside_others(settings));
    roles.push(settings.of_role(NodeKind::Runner));
    roles
}

impl Stores {
    pub(super) fn open(settings: &Settings, app: &App) -> Result<Self, ServeError> {
        let mut stores = Self::default();
        for settings in roles_of(settings) {
            if settings.node() == NodeKind::Runner && settings.journal_in_stream().is_some() {
                let partitions = attach::open_stores(&settings, app)?;
                stores.shared = Some((settings, partitions));
            } else {
                let store = node_store::open_local(&settings, app)?;
                stores.local.push(Stored { settings, store, placed: PartitionTenants::all() });
            }
        }
        Ok(stores)
    }

    pub(super) fn of_role(&self, role: NodeKind) -> Option<&HeedStore> {
        self.local.iter().find(|stored| stored.settings.node() == role).map(|stored| &stored.store)
    }

    fn of_partitions(&self) -> impl Iterator<Item = &HeedStore> {
        self.shared.iter().flat_map(|(_, partitions)| partitions.values())
    }

    pub(super) fn has_checkpoints(&self) -> bool {
        let local = self.local.iter().map(|stored| &stored.store);
        local.chain(self.of_partitions()).any(node_store::has_checkpoints)
    }

    /// A folder on the disk of the stores.
    pub(super) fn directory(&self, settings: &Settings) -> PathBuf {
        match self.local.as_slice() {
            [only] => only.store.directory().to_owned(),
            _ => settings.text(Key::Data).into(),
        }
    }

    /// The application that the runner has run last.
    pub(super) fn last_application(&self) -> Result<Option<StoredApp>, ServeError> {
        for store in self.of_role(NodeKind::Runner).into_iter().chain(self.of_partitions()) {
            if let Some(row) = node_store::read(store, stored_app::read)? {
                return Ok(Some(row.app));
            }
        }
        Ok(None)
    }

    /// Gives a new projection node its name, if it reads a mirror.
    pub(super) async fn name_mirror(&mut self, process: &mut Process) -> Result<(), ServeError> {
        let Process { settings, broker, versions, .. } = process;
        let app = &versions.latest();
        let is_unnamed = settings.node() == NodeKind::Projection && settings.text(Key::Replica).is_empty();

        if is_unnamed && !self.has_checkpoints() && ensure_streams(broker, app, settings, false).await? {
            *settings = settings.of_replica(replica_names::MIRROR);
            *self = Self::open(settings, app)?;
        }
        Ok(())
    }

    /// Reads the tenants of each role, and checks that a runner may begin with its store.
    pub(super) async fn place(
        &mut self,
        Process { broker, versions, .. }: &Process,
    ) -> Result<(), ServeError> {
        for Stored { settings, store, placed } in &mut self.local {
            refuse_if_journal_exists(broker, settings).await?;
            *placed = read_tenants(broker, settings, store).await?;

            let is_empty_runner = settings.node() == NodeKind::Runner && !node_store::has_checkpoints(store);
            if is_empty_runner && !settings.is_on(Key::Adopt) {
                check_empty_runner(broker, &versions.latest(), settings, placed).await?;
            }
        }
        Ok(())
    }
}
