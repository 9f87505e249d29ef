//! `cloudlysis store`: rewrites the stores of stopped nodes. A store that is in use is refused.

use super::output::size;
use super::{VerbError, print};
use crate::cli::{Store, StoreArguments};
use cloudlysis_core::runner::downgrade::{EXPANDED_TABLES, downgrade_obstacle, expand_row};
use cloudlysis_io_nats::store::{self, CompactError, HeedStore, MapSize};
use serde_json::json;
use std::io;
use std::path::{Path, PathBuf};

pub(super) fn run(verb: &Store) -> Result<(), VerbError> {
    match verb {
        Store::Compact(StoreArguments { data, json }) => {
            stores_in(data)?.iter().try_for_each(|store| compact(store, *json))
        }
        Store::Downgrade(StoreArguments { data, json }) => {
            stores_in(data)?.iter().try_for_each(|store| downgrade(store, *json))
        }
    }
}

/// The folder itself if it is a store, or else the stores in it.
pub(super) fn stores_in(folder: &Path) -> Result<Vec<PathBuf>, VerbError> {
    let is_store = |folder: &Path| folder.join("data.mdb").is_file();
    if is_store(folder) {
        return Ok(vec![folder.to_owned()]);
    }

    let invalid = |problem: &dyn std::fmt::Display| {
        VerbError::Argument(format!("--data {}: {problem}", folder.display()))
    };
    let entries: io::Result<Vec<PathBuf>> =
        std::fs::read_dir(folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut stores = entries.map_err(|error| invalid(&error))?;
    stores.retain(|folder| is_store(folder));
    stores.sort();

    if stores.is_empty() { Err(invalid(&"it has no store of a node")) } else { Ok(stores) }
}

fn compact(store: &Path, is_json: bool) -> Result<(), VerbError> {
    let [before, after] = store::compact(store).map_err(|error| match error {
        CompactError::Open(error) => VerbError::Store(error),
        error @ CompactError::Rewrite { .. } => VerbError::Halted(error.to_string()),
    })?;

    let store = store.display().to_string();
    print(&if is_json {
        json!({ "store": store, "bytes_before": before, "bytes": after }).to_string()
    } else {
        format!("{store}: {} before, {} now", size(before), size(after))
    });
    Ok(())
}

fn downgrade(store: &Path, is_json: bool) -> Result<(), VerbError> {
    let mut opened = HeedStore::open(store, MapSize::default())?;
    let store = store.display().to_string();
    let failed = |problem: &dyn std::fmt::Display| VerbError::Halted(format!("{store}: {problem}"));

    if cloudlysis_serve::runner::attach::read_position(&mut opened)?.is_some() {
        return Err(failed(&"its journal is in a stream: run `cloudlysis partition detach` first"));
    }
    let obstacle = opened.snapshots().read(downgrade_obstacle).map_err(|error| failed(&error))?;
    if let Some(obstacle) = obstacle.map_err(|halt| failed(&halt))? {
        return Err(failed(&obstacle));
    }
    opened.downgrade(&EXPANDED_TABLES, expand_row).map_err(|halt| failed(&halt))?;

    print(&if is_json { json!({ "store": store }).to_string() } else { format!("{store}: converted") });
    Ok(())
}
