//! `cloudlysis openapi`: prints the OpenAPI description of an application.

use super::{VerbError, print};
use crate::cli::ApplicationArguments;
use cloudlysis_gateway::openapi::Description;
use cloudlysis_process::application;

pub(super) fn run(arguments: &ApplicationArguments) -> Result<(), VerbError> {
    let app = application::load(&arguments.app_dir, &arguments.overrides())?;
    print(&Description::of(&app).json);
    Ok(())
}
