//! `cloudlysis restore`: creates streams and stores from a backup.
//!
//! It checks all files and all targets before it changes anything, and it replaces nothing. A store gets its name only when it
//! is complete. A complete stream is kept, and an unfinished one is restored again, so the verb can be repeated after a failure.

use super::folder::{self, Contents, Folder, STORES, STREAMS, SavedStore, SavedStream};
use super::{BackupError, report};
use crate::cli::{BrokerAccess, RestoreArguments};
use crate::verbs::{VerbError, installation, progress};
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::journal::position::is_local_row;
use cloudlysis_core::runner::restore::convert_row;
use cloudlysis_io_nats::store::{HeedStore, MapSize};
use cloudlysis_nats_server::server::options::SyncPolicy;
use cloudlysis_process::random::random_hex;
use cloudlysis_serve::built_in;
use cloudlysis_serve::node_store;
use std::fs::{self, File};
use std::io::BufReader;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// The stores with these names, or all stores if there are no names.
fn selected<'c>(contents: &'c Contents, names: &[String]) -> Result<Vec<&'c SavedStore>, BackupError> {
    let all: Vec<&str> = contents.stores.iter().map(|store| store.file.name.as_str()).collect();
    if let Some(store) = names.iter().find(|name| !all.contains(&name.as_str())) {
        return Err(BackupError::NoStore { store: store.clone(), all: all.join(", ") });
    }
    Ok(contents.stores.iter().filter(|store| names.is_empty() || names.contains(&store.file.name)).collect())
}

/// Whose store a copy is.
#[derive(Clone, Copy)]
pub(in crate::verbs) enum Owner {
    /// With the last sequence of the events, if the copy is from an exact backup.
    Runner {
        events_end: Option<u64>,
    },
    OtherNode,
}

/// Builds the store for the folder `target` under a temporary name, and returns that.
pub(in crate::verbs) fn fill_store(
    target: &Path,
    copy: File,
    owner: Owner,
    application: &str,
) -> Result<PathBuf, VerbError> {
    let partial = target.with_added_extension("restoring");
    if partial.exists() {
        // An interrupted restore has left this folder. If that restore still runs, it has the lock, and this one fails.
        let _lock = cloudlysis_io_nats::store::lock(&partial)?;
        fs::remove_dir_all(&partial).map_err(folder::file_error(&partial))?;
    }

    let filled =
        HeedStore::open(&partial, MapSize::default())?.fill_from(BufReader::new(copy), |row, out| {
            let (table, key, value) = row;
            match owner {
                // It is no replica of the journal that the saved store had.
                Owner::Runner { .. } if is_local_row(table, key) => {}
                // A runner may have called services since the backup, so its rows are converted.
                Owner::Runner { events_end } => convert_row(row, events_end, InjectedFaults::NONE, out)?,
                Owner::OtherNode => out.put(table, key, value),
            }
            Ok(())
        });
    let store = target.file_name().unwrap_or_default().display().to_string();
    filled.map_err(|source| BackupError::Store { store, source })?;

    node_store::write_owner(&partial, application).map_err(folder::file_error(&partial))?;
    folder::sync(&partial)?;
    Ok(partial)
}

/// Gives a complete store its name.
pub(in crate::verbs) fn finish_store(partial: &Path, target: &Path) -> Result<(), VerbError> {
    fs::rename(partial, target).map_err(folder::file_error(target))?;
    Ok(folder::sync(&target.with_file_name("."))?)
}

pub(in crate::verbs) async fn run(arguments: RestoreArguments) -> Result<(), VerbError> {
    let RestoreArguments { from, broker, replicas, data, built_in, stores, verify, access, json } = arguments;
    // `--verify` changes nothing, even if the environment names a broker.
    let broker = if verify || built_in { None } else { broker };
    if broker.is_none() && data.is_none() && !verify {
        return Err(VerbError::Argument(
            "say what to restore: --broker for the streams, --data for the stores, or both".to_owned(),
        ));
    }

    let folder = Folder(from);
    let contents = folder.contents()?;
    progress(&format!("backup of `{}` from {}", contents.application, contents.started_at));
    let stores = if verify || data.is_some() { selected(&contents, &stores)? } else { Vec::new() };
    if contents.partial {
        progress("warning: the backup was made with --partial, so it may lack runners");
    }
    if data.is_some() && stores.is_empty() && !verify {
        return Err(BackupError::NoStores.into());
    }

    // Opening a file compares its checksum. So all files are checked before anything is changed.
    let streams = if verify || built_in || broker.is_some() { &contents.streams[..] } else { &[] };
    let open = |part, file| folder.open(part, file);
    let copies = stores.iter().map(|store| open(STORES, &store.file)).collect::<Result<Vec<_>, _>>()?;
    let archives = streams.iter().map(|stream| open(STREAMS, &stream.file)).collect::<Result<Vec<_>, _>>()?;
    if verify {
        stores.iter().for_each(|store| report(json, "intact", STORES, &store.file));
        streams.iter().for_each(|stream| report(json, "intact", STREAMS, &stream.file));
        return Ok(());
    }
    if let Some(data) = &data {
        check_targets(data, &stores)?;
        warn_of_other_runners(&contents, &stores);
    }
    if built_in && stores.iter().filter(|store| store.node == "runner").count() > 1 {
        progress("the backup has several partitions, so start `serve all` with --set journal=stream");
    }

    progress(
        "what was erased after this backup comes back: when the nodes run, use `cloudlysis erasure apply`, and repeat `tenant erase`",
    );
    if let Some(address) = broker {
        let broker = installation::connect(&address, &access).await?;
        super::streams::restore(&broker, streams, archives, replicas, json).await?;
    } else if let Some(data) = data.as_ref().filter(|_| built_in) {
        mark_unfinished(data)?;
        restore_built_in(data, streams, archives, json).await?;
    }
    match data {
        Some(data) => {
            restore_stores(&stores, copies, &data, &contents, json)?;
            if built_in { mark_finished(&data) } else { Ok(()) }
        }
        None => {
            progress("restore the store of each runner too, with --data: a runner does not start without it");
            Ok(())
        }
    }
}

/// A directory that has streams already gets no mark: nobody may be advised to empty it.
fn mark_unfinished(data: &Path) -> Result<(), BackupError> {
    if data.join(built_in::FOLDER).exists() {
        return Ok(());
    }

    let mark = data.join(built_in::UNFINISHED_RESTORE);
    fs::create_dir_all(data).and_then(|()| File::create(&mark)).map_err(folder::file_error(&mark))?;
    folder::sync(data)
}

fn mark_finished(data: &Path) -> Result<(), VerbError> {
    let mark = data.join(built_in::UNFINISHED_RESTORE);
    if mark.exists() {
        fs::remove_file(&mark).map_err(folder::file_error(&mark))?;
    }
    Ok(folder::sync(data)?)
}

/// Runs the built-in server of this data directory until it has the streams.
async fn restore_built_in(
    data: &Path,
    streams: &[SavedStream],
    archives: Vec<File>,
    json: bool,
) -> Result<(), VerbError> {
    let token = random_hex();
    let any_port = (Ipv4Addr::LOCALHOST, 0).into();
    let server =
        built_in::start_near(any_port, data.join(built_in::FOLDER), SyncPolicy::Always, Some(&token)).await?;

    let address = format!("nats://{token}@{}", server.address).into();
    let broker = installation::connect(&address, &BrokerAccess::default()).await?;
    let restored = super::streams::restore(&broker, streams, archives, Some(1), json).await;
    built_in::stop(server, Some(broker.connection())).await?;
    Ok(restored?)
}

/// Checks that the folder of each store is missing or empty, also under the name that it has with a journal in a stream.
fn check_targets(data: &Path, stores: &[&SavedStore]) -> Result<(), BackupError> {
    for store in stores {
        for suffix in ["", node_store::STREAM_SUFFIX] {
            let target = data.join(format!("{}{suffix}", store.file.name));
            let is_empty = fs::read_dir(&target).is_ok_and(|mut entries| entries.next().is_none());
            if target.exists() && !is_empty {
                return Err(BackupError::StoreExists(target));
            }
        }
    }
    Ok(())
}

/// Names the stores of runners that are not selected. Without one of them, the sagas of its tenants stand still.
fn warn_of_other_runners(contents: &Contents, selected: &[&SavedStore]) {
    let is_selected = |name: &str| selected.iter().any(|store| store.file.name == name);
    let of_runners = contents.stores.iter().filter(|store| store.node == "runner");
    let others =
        Vec::from_iter(of_runners.map(|store| store.file.name.as_str()).filter(|name| !is_selected(name)));

    if !others.is_empty() && selected.iter().any(|store| store.node == "runner") {
        progress(&format!(
            "warning: the backup also has the runners {}; restore each that is lost",
            others.join(", ")
        ));
    }
}

/// Restores each store into `data`. `copies` are their opened files from the backup, in the same order.
fn restore_stores(
    stores: &[&SavedStore],
    copies: Vec<File>,
    data: &Path,
    contents: &Contents,
    json: bool,
) -> Result<(), VerbError> {
    for (store, copy) in stores.iter().zip(copies) {
        let target = data.join(&store.file.name);
        let is_runner = store.node == "runner";
        let owner =
            if is_runner { Owner::Runner { events_end: contents.exact_end() } } else { Owner::OtherNode };
        finish_store(&fill_store(&target, copy, owner, &contents.application)?, &target)?;
        report(json, "restored", STORES, &store.file);
        progress(&format!("start its node with --data {}", data.display()));
    }

    if stores.iter().any(|store| store.node == "runner") {
        progress(
            "effects that may have been called since the backup will wait for your decision: start the runners first, then see \
             `cloudlysis effect ls --stage parked`",
        );
    }
    Ok(())
}
