//! `partition detach` and `partition reseed`: turn the store of a stopped replica into one with a local journal, and delete the
//! stream.
//!
//! ```text
//! detach   follow to the end ─► claim ─► mark the store ─► delete the stream ─► remove the position ─► rename the folder
//! reseed   convert the rows into a new folder ─► delete the stream ─► set the old folder aside ─► rename the new one
//! ```
//!
//! Both can be repeated after an interruption.

use super::replicas;
use crate::cli::StoppedReplica;
use crate::verbs::{VerbError, backup, installation, print, progress, store};
use cloudlysis_core::journal::Limits;
use cloudlysis_core::journal::position::Position;
use cloudlysis_core::placement::Tenants;
use cloudlysis_io_nats::journal::{self, Journal, id_of};
use cloudlysis_io_nats::store::{HeedStore, MapSize};
use cloudlysis_process::replica::{Claimed, Replica, Start};
use cloudlysis_process::settings::limits::journal_of_store;
use cloudlysis_process::status::Status;
use cloudlysis_serve::node_store::{self, STREAM_SUFFIX};
use cloudlysis_serve::runner::attach::{read_position, write};
use cloudlysis_serve::runner::follow;
use serde_json::json;
use std::io::Seek;
use std::path::{Path, PathBuf};
use tokio::sync::watch;

/// The store of a replica, while no runner of its partition is present.
struct Stopped {
    store: HeedStore,
    position: Option<Position>,
    journal: Journal,
    /// The folder that the store has with a local journal.
    local: PathBuf,
}

impl Stopped {
    async fn open(StoppedReplica { data, at }: &StoppedReplica) -> Result<Self, VerbError> {
        let mut found = store::stores_in(data)?.into_iter().filter_map(|folder| {
            let name = folder.file_name()?.to_str()?.strip_suffix(STREAM_SUFFIX)?;
            Some((journal_of_store(name)?, folder.with_file_name(name), folder))
        });
        let (Some((name, local, folder)), None) = (found.next(), found.next()) else {
            let data = data.display();
            return Err(VerbError::Argument(format!(
                "--data {data}: name one folder `runner…{STREAM_SUFFIX}`, or a data directory with only one"
            )));
        };
        if local.exists() {
            return Err(VerbError::Conflict(format!(
                "{} exists already: move it away first",
                local.display()
            )));
        }

        let mut store = HeedStore::open(&folder, MapSize::default())?;
        let journal = Journal::new(installation::connect(&at.broker, &at.access).await?, name);
        if let Some(replica) = replicas(&journal).await?.first() {
            let runner = replica.name.escape_debug();
            return Err(VerbError::Conflict(format!(
                "the runner {runner} uses {name}: stop all its runners first"
            )));
        }
        Ok(Self { position: read_position(&mut store)?, store, journal, local })
    }
}

fn report(is_json: bool, journal: &Journal, store: &Path, next: &str) {
    let journal = journal.name().to_string();
    let store = store.display().to_string();
    if is_json {
        print(&json!({ "journal": journal, "store": store }).to_string());
    } else {
        print(&format!("{journal} is deleted, and {store} has its work"));
        progress(next);
    }
}

pub(super) async fn detach(arguments: &StoppedReplica) -> Result<(), VerbError> {
    let Stopped { mut store, position, journal, local } = Stopped::open(arguments).await?;

    if let Some(info) = journal.describe().await? {
        let layouts = journal::layouts(journal.broker()).await?;
        let tenants =
            layouts.get(&journal.name().part).and_then(|layout| layout.tenants_of(journal.name().partition));
        if tenants.is_some_and(|tenants| tenants != Tenants::All) {
            return Err(VerbError::Conflict(
                "after a split, the partitions cannot go back to local journals".to_owned(),
            ));
        }

        let claimed = claim(&journal, store, id_of(&info)).await?;
        let mut position = claimed.ownership.position().clone();
        position.is_detached = true;

        store = claimed.store;
        write(&mut store, |batch| position.stage(batch))?;
        journal.delete().await?;
    } else if position.is_some_and(|position| !position.is_detached) {
        let name = journal.name();
        return Err(VerbError::Conflict(format!(
            "journal {name} is gone, and this directory may lack its last turns: use `cloudlysis partition reseed`, unless you \
             have detached another directory"
        )));
    }

    write(&mut store, Position::stage_removal)?;
    node_store::rename(store, &local)?;
    report(
        arguments.at.json,
        &journal,
        &local,
        "start this runner without --journal stream, and delete the other directories",
    );
    Ok(())
}

/// Reads the journal to its end, and claims it.
async fn claim(journal: &Journal, store: HeedStore, id: &str) -> Result<Claimed, VerbError> {
    let replica = Replica::start(journal.clone(), "partition detach".to_owned(), Limits::DEFAULT);
    let (status, mut watched) = watch::channel(Status::default());
    let failure = async move {
        while watched.changed().await.is_ok() {
            let status = watched.borrow_and_update().clone();
            match status.halted.or(status.store_error) {
                Some(why) => return Some(why),
                None => status.not_ready.iter().for_each(|reason| progress(reason)),
            }
        }
        None
    };

    let start = Start::Follow { journal: id.to_owned(), confirmed: None };
    tokio::select! {
        claimed = follow(&replica, store, start, status) => Ok(claimed?),
        Some(why) = failure => Err(VerbError::Halted(why)),
    }
}

pub(super) async fn reseed(arguments: &StoppedReplica, is_confirmed: bool) -> Result<(), VerbError> {
    let Stopped { store, position, journal, local } = Stopped::open(arguments).await?;
    let folder = store.directory().to_owned();
    let Some(position) = position.filter(|position| position.is_complete && !position.is_of_parent) else {
        return Err(VerbError::Conflict(format!(
            "{} lacks rows: use the directory of another runner",
            folder.display()
        )));
    };

    let stored = journal.describe().await?.filter(|info| id_of(info) == position.journal);
    if let Some(last_seq) = stored.map(|info| info.state.last_seq).filter(|seq| *seq >= position.last.seq) {
        progress(&format!(
            "warning: {} exists, and goes up to message {last_seq}. If no runner has halted on it, it is not damaged: start \
             the runners, or use `cloudlysis partition detach`",
            journal.name()
        ));
    }

    let has = format!("{} has {} up to message {}", folder.display(), journal.name(), position.last.seq);
    if !is_confirmed {
        return Err(VerbError::Argument(format!(
            "{has}; nothing was changed: if no other directory has more, add --yes"
        )));
    }
    progress(&has);

    let file_error = |source| VerbError::System { what: "a temporary copy of the store", source };
    let mut copy = tempfile::tempfile_in(&folder).map_err(file_error)?;
    store.snapshots().copy_to(&mut copy).map_err(|error| VerbError::Halted(error.to_string()))?;
    copy.rewind().map_err(file_error)?;
    let owner = backup::restore::Owner::Runner { events_end: None };
    let converted = backup::restore::fill_store(&local, copy, owner, &node_store::owner_of(&folder)?)?;

    journal.delete().await?;
    let aside = tempfile::Builder::new().prefix("before-reseed-").tempdir_in(local.with_file_name("."));
    let aside = aside.map_err(file_error)?.keep();
    node_store::rename(store, &aside.join("store"))?;
    backup::restore::finish_store(&converted, &local)?;

    let next = format!(
        "start the runners, then see `cloudlysis effect ls --stage parked`; delete {} when all is well",
        aside.display()
    );
    report(arguments.at.json, &journal, &local, &next);
    Ok(())
}
