//! Loads the tests and simulations of an application from its folder.

use cloudlysis_core::manifest::{Overrides, SourceFile};
use cloudlysis_process::application::{self, ApplicationError};
use cloudlysis_simulator::{Invalid, Suite, simulation};
use std::path::Path;
use std::sync::Arc;

/// Loads an application with its tests. Errors in the manifests and in the tests are reported in the same way.
pub(crate) fn load_tests(folder: &Path, vars: &Overrides) -> Result<Suite, ApplicationError> {
    let manifests = application::read_manifests(folder)?;
    let files = [application::read_within(folder, "tests")?, read_simulations(folder)?].concat();

    let (app, _) = application::load_files(&manifests, vars)?;
    Suite::load(&Arc::new(app), manifests, files).map_err(with_excerpts)
}

pub(crate) fn read_simulations(folder: &Path) -> Result<Vec<SourceFile>, ApplicationError> {
    application::read_within(folder, simulation::FOLDER)
}

pub(crate) fn with_excerpts(invalid: Invalid) -> ApplicationError {
    ApplicationError::invalid(invalid.errors, &invalid.files)
}
