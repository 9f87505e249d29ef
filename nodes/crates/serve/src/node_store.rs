//! Opens the store of a node, and checks that it belongs to the application.

use crate::ServeError;
use cloudlysis_backends::admin::clock;
use cloudlysis_core::consumer::CheckpointedConsumer;
use cloudlysis_core::manifest::App;
use cloudlysis_core::placement::Share;
use cloudlysis_core::wire::id::derive_hex;
use cloudlysis_core::{Halt, ReadTxn, Table};
use cloudlysis_io_nats::clock::skipped_ms;
use cloudlysis_io_nats::store::{HeedStore, MapSize};
use cloudlysis_process::settings::{Key, Settings};
use std::path::Path;
use std::{fs, io};

/// The end of the name of a store's folder, if its journal is in a stream.
pub const STREAM_SUFFIX: &str = "-stream";
/// This file contains the name of the application that the store belongs to.
const APPLICATION_FILE: &str = "application";

/// A seed for random numbers that differs between stores, so that nodes do not retry at the same time.
pub fn seed(store: &HeedStore) -> u64 {
    let hex = derive_hex(&["seed", store.store_id()]);

    // Sixteen hex digits are 64 bits.
    u64::from_str_radix(&hex[..16], 16).unwrap_or_default()
}

/// Opens the store of a node. It belongs to one application, which may have been renamed.
pub fn open(data: &Path, name: &str, app: &App, settings: &Settings) -> Result<HeedStore, ServeError> {
    if skipped_ms() == 0 && data.join(clock::FILE).is_file() {
        return Err(ServeError::MovedClock);
    }

    let directory = data.join(name);
    let max_bytes = usize::try_from(settings.number(Key::StoreGib) << 30).unwrap_or(usize::MAX);
    let store = HeedStore::open(&directory, MapSize { max_bytes, ..MapSize::default() })?;

    let owner = owner_of(&directory)?;
    let is_renamed = app.renamed_from.as_ref().is_some_and(|before| owner == before.as_str());

    // A store without an owner is claimed.
    if owner.is_empty() || is_renamed {
        write_owner(&directory, app.name.as_str()).map_err(application_file_error)?;
    } else if owner != app.name.as_str() {
        return Err(ServeError::AnotherApplication { owner, app: app.name.clone() });
    }
    Ok(store)
}

/// Opens the store of a node with a local journal, unless the journal of that node is in a stream.
pub(crate) fn open_local(settings: &Settings, app: &App) -> Result<HeedStore, ServeError> {
    let name = settings.store_name();
    let of_stream = Path::new(settings.text(Key::Data)).join(format!("{name}{STREAM_SUFFIX}"));
    if of_stream.exists() {
        return Err(ServeError::Conflict(format!(
            "the journal of {} is in a stream: start with --journal stream, or go back with `cloudlysis partition detach`",
            of_stream.display()
        )));
    }
    open_named(settings, app, &name)
}

/// Opens the store in the folder `name`, unless a runner in another mode has a store for the same work.
pub(crate) fn open_named(settings: &Settings, app: &App, name: &str) -> Result<HeedStore, ServeError> {
    let data = Path::new(settings.text(Key::Data));
    for other in settings.store_names_of_other_modes() {
        let folders = [data.join(&other), data.join(other + STREAM_SUFFIX)];
        if let Some(store) = folders.into_iter().find(|folder| folder.exists()) {
            return Err(ServeError::Conflict(format!(
                "{} contains the data of a runner in another mode: start the runner in that mode, because its mode cannot be changed",
                store.display()
            )));
        }
    }
    open(data, name, app, settings)
}

pub(crate) fn read<T>(
    store: &HeedStore,
    read: impl FnOnce(&dyn ReadTxn) -> Result<T, Halt>,
) -> Result<T, ServeError> {
    let result = store.snapshots().read(read).map_err(Into::into).flatten();
    result.map_err(|halt| ServeError::Halted(halt.to_string()))
}

fn application_file_error(source: io::Error) -> ServeError {
    ServeError::System { what: "the file `application` in the data directory", source }
}

/// The name of the application that a store belongs to. It is empty if there is none.
pub fn owner_of(directory: &Path) -> Result<String, ServeError> {
    match fs::read_to_string(directory.join(APPLICATION_FILE)) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(application_file_error(error)),
    }
}

/// Closes a store, and gives its folder another name.
pub fn rename(store: HeedStore, target: &Path) -> Result<(), ServeError> {
    let source = store.directory().to_owned();
    let _lock = store.close();

    let renamed =
        fs::rename(&source, target).and_then(|()| fs::File::open(target.with_file_name("."))?.sync_all());
    renamed.map_err(|source| ServeError::System { what: "renaming the folder of a store", source })
}

pub fn write_owner(directory: &Path, application: &str) -> io::Result<()> {
    fs::write(directory.join(APPLICATION_FILE), format!("{application}\n"))
}

/// Whether the store has applied messages of a stream. Then a missing stream means lost data, not a first start.
pub fn has_checkpoints(store: &HeedStore) -> bool {
    let found = store.snapshots().read(|txn| Table::Checkpoint.has_any(txn, b""));

    // If the store cannot be read, missing streams must not be created.
    !matches!(found, Ok(Ok(false)))
}

/// The tenants that splits have left to the store of a runner.
pub fn share(store: &HeedStore) -> Result<Share, ServeError> {
    read(store, |txn| Share::read(txn))
}

/// Whether the store has recorded its tenants. If it cannot be read, the response is yes, so that no tenant is removed.
pub fn is_placed(store: &HeedStore) -> bool {
    match store.snapshots().read(|txn| CheckpointedConsumer::has_recorded_tenants(txn)) {
        Ok(Ok(has_tenants)) => has_tenants,
        Ok(Err(_)) | Err(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::manifest::SourceFile;
    use cloudlysis_process::settings::{NodeKind, SettingSources};

    #[test]
    fn a_store_belongs_to_one_application() {
        let data = tempfile::tempdir().expect("a directory");
        let app = |text: &str| {
            let file = SourceFile { path: "app.yaml".into(), text: text.into() };
            App::load(&[file], &[].into()).expect("an application")
        };
        let settings = Settings::load(NodeKind::Runner, &SettingSources::default()).expect("the defaults");
        let open = |data: &Path, name: &str, app: &App| open(data, name, app, &settings);
        for _ in 0..2 {
            assert!(open(data.path(), "runner", &app("app: shop")).is_ok());
        }
        let refused = open(data.path(), "runner", &app("app: beacon")).map(drop);
        assert!(matches!(refused, Err(ServeError::AnotherApplication { .. })), "{refused:?}");
        assert!(open(data.path(), "aggregate", &app("app: shop")).is_ok());
        for renamed in ["app: store\nrenamed_from: shop", "app: store"] {
            assert!(open(data.path(), "runner", &app(renamed)).is_ok(), "{renamed}");
        }
        assert!(open(data.path(), "runner", &app("app: shop")).is_err());
    }
}
