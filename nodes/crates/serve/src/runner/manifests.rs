//! The manifests with which a runner begins a partition that it takes over.
//!
//! They are those of the active version, or else of its folder. If the folder has an error, they are its last valid ones, so that
//! this does not prevent a takeover. The folder is read regularly, because a standby gets no reloads. The runner of a process
//! with all roles has the application of that process.
//!
//! Nobody asks for a takeover, so it must not do what an operator would not. It keeps the manifests that the journal has if:
//!
//! - they are of a later version;
//! - they have replaced those of the folder, which is so during a rolling update;
//! - a reload would refuse those of the folder.

use crate::launch::secrets;
use crate::partitions::{Folder, Partitions};
use crate::process::Process;
use crate::{ServeError, node, node_store};
use cloudlysis_backends::admin::reload::why_not_reloadable;
use cloudlysis_backends::versions::{Fault, Versions};
use cloudlysis_core::manifest::{self, App, SourceFile};
use cloudlysis_core::runner::stored_app::{self, Row};
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::task;
use cloudlysis_process::application::{self, ApplicationError, Source};
use std::cell::RefCell;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

const READ_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct Manifests {
    /// The folder of a separate runner.
    source: Option<Source>,
    secrets: Secrets,
    versions: Versions,
    last_valid: RefCell<Arc<App>>,
    /// Reports the state of the folder.
    partitions: Partitions,
}

impl Manifests {
    pub(crate) fn new(process: &Process, partitions: Partitions) -> Self {
        let versions = process.versions.clone();
        let app = versions.latest();
        partitions.set_folder(Folder { fingerprint: app.fingerprint.clone(), has_error: false });

        let source =
            (versions.has_folder() && process.folder.is_none()).then(|| process.launch.source.clone());
        Self { source, secrets: secrets(&process.settings), versions, last_valid: app.into(), partitions }
    }

    /// The active version, or else the last valid manifests of the folder.
    pub(crate) fn own(&self) -> Arc<App> {
        self.versions.deployed().unwrap_or_else(|| Arc::clone(&self.last_valid.borrow()))
    }

    /// The manifests for a store that this runner has claimed.
    pub(crate) async fn for_takeover(&self, store: &HeedStore) -> Result<Arc<App>, ServeError> {
        // The last owner may have reloaded the manifests a moment ago.
        let own = self.read().await;
        let Some(Row { app: stored, replaced }) = node_store::read(store, stored_app::read)? else {
            return Ok(own);
        };

        if Fault::TakeoverIgnoresJournal.is_injected() {
            return Ok(own);
        }

        let version = stored.deployment.version;
        if version > own.version() {
            self.versions.expect(version);
            let unusable = |why| {
                ServeError::Conflict(format!(
                    "the journal has version {version}, which cannot be used: {why}"
                ))
            };
            return self.versions.load(stored).await.map_err(unusable);
        }
        if own.version() > 0 || self.source.is_none() || stored == own.stored() {
            return Ok(own);
        }

        // A new release or a new binary may be unable to run them.
        let Ok(of_journal) = self.versions.load(stored).await else { return Ok(own) };
        let why = if replaced.contains(&own.fingerprint) {
            Some("they have replaced those of this runner; `cloudlysis node reload` goes back".to_owned())
        } else {
            node_store::read(store, |txn| why_not_reloadable(txn, &of_journal, &own))?
        };
        let Some(why) = why else { return Ok(own) };
        tracing::warn!("this takeover keeps the manifests of the journal: {why}");
        Ok(of_journal)
    }

    pub(crate) async fn follow(&self) -> Infallible {
        loop {
            tokio::time::sleep(READ_EVERY).await;
            self.read().await;
        }
    }

    /// Reads the folder if it is used, and returns [`Self::own`].
    async fn read(&self) -> Arc<App> {
        let Some(source) = self.source.as_ref().filter(|_| self.versions.deployed().is_none()) else {
            let app = self.own();
            self.partitions.set_folder(Folder { fingerprint: app.fingerprint.clone(), has_error: false });
            return app;
        };

        let path = source.folder.clone();
        let Ok(files) = task::blocking(move || application::read_manifests(&path)).await else {
            return self.own();
        };

        let result = self.load(source, files);
        let app = self.own();
        let folder = Folder { fingerprint: app.fingerprint.clone(), has_error: result.is_err() };
        let is_new = self.partitions.set_folder(folder);
        if is_new && let Err(error) = result {
            tracing::error!(%error, "the manifests in the folder cannot be used; a takeover uses the last valid ones");
        }
        app
    }

    fn load(
        &self,
        source: &Source,
        files: Result<Vec<SourceFile>, ApplicationError>,
    ) -> Result<(), ServeError> {
        let files = files?;
        let earlier = self.own();
        if manifest::fingerprint(&files) == earlier.fingerprint {
            return Ok(());
        }

        let (app, _) = application::load_files(&files, &source.overrides)?;
        if app.name != earlier.name {
            return Err(ServeError::Conflict(format!("they are of the application `{}` now", app.name)));
        }
        node::check_secrets(&app, &self.secrets)?;

        self.last_valid.replace(Arc::new(app));
        Ok(())
    }
}
