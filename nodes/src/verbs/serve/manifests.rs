//! The manifests with which a runner begins a partition that it takes over.
//!
//! They are those of its folder. If the folder has an error, they are its last valid ones, so that a failed deployment does not
//! prevent a takeover. The folder is read regularly, because a standby gets no reloads.
//!
//! In `serve all`, they are those of the start. Newer sagas could send commands that the aggregates of the process do not know.

use super::secrets;
use crate::cli::NodeFlags;
use crate::verbs::VerbError;
use cloudlysis_core::manifest::{self, App, SourceFile};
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
    last_valid: RefCell<Arc<App>>,
    can_change: bool,
    /// Reports the state of the folder.
    partitions: Partitions,
}

impl<'f> Manifests<'f> {
    pub(super) fn of_folder(
        flags: &'f NodeFlags,
        settings: Settings,
        app: Arc<App>,
        partitions: Partitions,
    ) -> Self {
        partitions.set_folder(Folder { fingerprint: app.fingerprint.clone(), has_error: false });
        Self { flags, settings, last_valid: app.into(), can_change: true, partitions }
    }

    /// The same, without reading the folder again.
    pub(super) fn fixed(self) -> Self {
        Self { can_change: false, ..self }
    }

    pub(super) const fn can_change(&self) -> bool {
        self.can_change
    }

    pub(super) fn last_valid(&self) -> Arc<App> {
        Arc::clone(&self.last_valid.borrow())
    }

    pub(super) async fn follow(&self) -> Infallible {
        loop {
            tokio::time::sleep(READ_EVERY).await;
            self.read().await;
        }
    }

    /// Reads the folder, and returns its last valid manifests.
    pub(super) async fn read(&self) -> Arc<App> {
        if !self.can_change {
            return self.last_valid();
        }

        let path = self.flags.application.app_dir.clone();
        let Ok(files) = task::blocking(move || application::read_manifests(&path)).await else {
            return self.last_valid();
        };

        let result = self.load(files);
        let app = self.last_valid();
        let folder = Folder { fingerprint: app.fingerprint.clone(), has_error: result.is_err() };
        let is_new = self.partitions.set_folder(folder);
        if is_new && let Err(error) = result {
            tracing::error!(%error, "the manifests in the folder cannot be used; a takeover uses the last valid ones");
        }
        app
    }

    fn load(&self, files: Result<Vec<SourceFile>, ApplicationError>) -> Result<(), VerbError> {
        let files = files?;
        let earlier = self.last_valid();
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
