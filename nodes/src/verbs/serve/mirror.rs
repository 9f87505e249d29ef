//! The name of a projection node that reads a mirror.
//!
//! Acknowledgements cross a leaf link, and count for the consumers with the same name in both regions. Then the deletion of
//! erased events would not wait for a view that lags. So a new node on a mirror is the replica [`NAME`], unless it has another name.

use super::ensure_streams;
use crate::verbs::VerbError;
use cloudlysis_core::manifest::App;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_serve::node_store;
use std::path::Path;

const NAME: &str = "mirror";

/// A node keeps the name with its store, also after the mirror was promoted.
pub(super) fn with_earlier_name(settings: Settings) -> Settings {
    let named = settings.of_replica(NAME);
    let has_store = Path::new(settings.text(Key::Data)).join(named.store_name()).exists();
    if has_store && settings.text(Key::Replica).is_empty() { named } else { settings }
}

/// The settings with the name, if this node needs it. It waits for the broker.
pub(super) async fn with_new_name(
    broker: &JetStreamClient,
    app: &App,
    settings: &Settings,
    store: &HeedStore,
) -> Result<Option<Settings>, VerbError> {
    let is_unnamed = settings.node() == NodeKind::Projection && settings.text(Key::Replica).is_empty();
    if !is_unnamed || node_store::has_checkpoints(store) {
        return Ok(None);
    }

    let reads_mirror = ensure_streams(broker.connection(), broker, app, settings, false).await?;
    Ok(reads_mirror.then(|| settings.of_replica(NAME)))
}
