//! The manifests with which a runner begins a partition that it takes over.
//!
//! They are those of the active version, or else of its folder. If the folder has an error, they are its last valid ones, so that
//! this does not prevent a takeover. The folder is read regularly, because a standby gets no reloads. `serve all` keeps the
//! manifests of its start, like its other roles.
//!
//! Nobody asks for a takeover, so it must not do what an operator would not. It keeps the manifests that the journal has if:
//!
//! - they are of a later version;
//! - they have replaced those of the folder, which is so during a rolling update;
//! - a reload would refuse those of the folder.

use super::process::Process;
use super::{manifest_reader, secrets};
use crate::cli::NodeFlags;
use crate::verbs::VerbError;
use cloudlysis_backends::admin::reload::{Read, why_not_reloadable};
use cloudlysis_backends::versions::{Fault, Versions};
use cloudlysis_core::manifest::{self, App, SourceFile};
use cloudlysis_core::plan::why_plan_is_needed;
use cloudlysis_core::runner::stored_app::{self, Row};
use cloudlysis_core::{Halt, ReadTxn};
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::task;
use cloudlysis_process::application::{self, ApplicationError};
use cloudlysis_process::settings::Settings;
use cloudlysis_serve::node;
use cloudlysis_serve::partitions::{Folder, Partitions};
use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

const READ_EVERY: Duration = Duration::from_secs(5);

pub(super) struct Manifests<'f> {
    flags: &'f NodeFlags,
    settings: Settings,
    versions: Versions,
    last_valid: RefCell<Arc<App>>,
    can_change: bool,
    /// Reports the state of the folder.
    partitions: Partitions,
}

impl<'f> Manifests<'f> {
    pub(super) fn new(process: &Process<'f>, partitions: Partitions) -> Self {
        let flags = process.flags;
        let settings = process.settings.clone();
        let versions = process.versions.clone();
        let app = versions.latest();
        partitions.set_folder(Folder { fingerprint: app.fingerprint.clone(), has_error: false });
        Self {
            flags,
            settings,
            can_change: versions.has_folder(),
            versions,
            last_valid: app.into(),
            partitions,
        }
    }

    /// The same, without reading the folder again.
    pub(super) fn fixed(self) -> Self {
        Self { can_change: false, ..self }
    }

    /// What a reload gets. If the other roles cannot follow it, it can only bring the runner back to their manifests.
    pub(super) fn reader(&self) -> Read {
        let read = manifest_reader(&self.flags.application);
        if self.can_change {
            return read;
        }

        let own = self.own();
        let folder = self.flags.application.app_dir.clone();
        Arc::new(move || {
            let app = read()?;
            if app.fingerprint == own.fingerprint {
                Ok(app)
            } else {
                Err(ApplicationError::Changed(folder.clone()))
            }
        })
    }

    /// The active version, or else the last valid manifests of the folder.
    pub(super) fn own(&self) -> Arc<App> {
        self.versions.deployed().unwrap_or_else(|| Arc::clone(&self.last_valid.borrow()))
    }

    /// The manifests for a store that this runner has claimed.
    pub(super) async fn for_takeover(&self, store: &HeedStore) -> Result<Arc<App>, VerbError> {
        // The last owner may have reloaded the manifests a moment ago.
        let own = self.read().await;
        let Some(Row { app: stored, replaced }) = read_store(store, stored_app::read)? else {
            return Ok(own);
        };

        if Fault::TakeoverIgnoresJournal.is_injected() {
            return Ok(own);
        }

        let version = stored.deployment.version;
        if version > own.version() {
            self.versions.expect(version);
            let unusable = |why| {
                VerbError::Conflict(format!("the journal has version {version}, which cannot be used: {why}"))
            };
            return self.versions.load(stored).await.map_err(unusable);
        }
        if own.version() > 0 || stored == own.stored() {
            return Ok(own);
        }

        // A new release or a new binary may be unable to run them.
        let Ok(of_journal) = self.versions.load(stored).await else { return Ok(own) };
        let why = if replaced.contains(&own.fingerprint) {
            Some("they have replaced those of this runner; `cloudlysis node reload` goes back".to_owned())
        } else {
            read_store(store, |txn| why_not_reloadable(txn, &of_journal, &own))?
        };
        let Some(why) = why else { return Ok(own) };
        tracing::warn!("this takeover keeps the manifests of the journal: {why}");
        Ok(of_journal)
    }

    pub(super) async fn follow(&self) -> Infallible {
        loop {
            tokio::time::sleep(READ_EVERY).await;
            self.read().await;
        }
    }

    /// Reads the folder if it is used, and returns [`Self::own`].
    async fn read(&self) -> Arc<App> {
        if !self.can_change || self.versions.deployed().is_some() {
            let app = self.own();
            self.partitions.set_folder(Folder { fingerprint: app.fingerprint.clone(), has_error: false });
            return app;
        }

        let path = self.flags.application.app_dir.clone();
        let Ok(files) = task::blocking(move || application::read_manifests(&path)).await else {
            return self.own();
        };

        let result = self.load(files);
        let app = self.own();
        let folder = Folder { fingerprint: app.fingerprint.clone(), has_error: result.is_err() };
        let is_new = self.partitions.set_folder(folder);
        if is_new && let Err(error) = result {
            tracing::error!(%error, "the manifests in the folder cannot be used; a takeover uses the last valid ones");
        }
        app
    }

    fn load(&self, files: Result<Vec<SourceFile>, ApplicationError>) -> Result<(), VerbError> {
        let files = files?;
        let earlier = self.own();
        if manifest::fingerprint(&files) == earlier.fingerprint {
            return Ok(());
        }

        let (app, _) = application::load_files(&files, &self.flags.application.overrides())?;
        if app.name != earlier.name {
            return Err(VerbError::Conflict(format!("they are of the application `{}` now", app.name)));
        }
        node::check_secrets(&app, &secrets(&self.settings))?;

        self.last_valid.replace(Arc::new(app));
        Ok(())
    }
}

/// Refuses to start with a folder that would give the open work in this store a wrong value.
pub(super) fn refuse_if_plan_is_needed(store: &HeedStore, own: &App) -> Result<(), VerbError> {
    let stored = read_store(store, stored_app::read)?;
    let changed = stored.filter(|row| own.version() == 0 && row.app.fingerprint() != own.fingerprint);
    let Some(Ok(earlier)) = changed.map(|row| row.app.load(&own.zones, &own.natives)) else { return Ok(()) };

    let why = read_store(store, |txn| why_plan_is_needed(txn, &earlier, own))?;
    why.map_or(Ok(()), |why| Err(VerbError::Conflict(why)))
}

fn read_store<T>(
    store: &HeedStore,
    read: impl FnOnce(&dyn ReadTxn) -> Result<T, Halt>,
) -> Result<T, VerbError> {
    let result = store.snapshots().read(read).map_err(|error| VerbError::Halted(error.to_string()))?;
    result.map_err(|error| VerbError::Halted(error.to_string()))
}
