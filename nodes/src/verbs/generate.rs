//! `cloudlysis generate`: writes the types of an application for the TypeScript or the Python client.

use super::{VerbError, print};
use crate::cli::{GenerateArguments, Language};
use cloudlysis_gateway::generate;
use cloudlysis_process::application;

pub(super) fn run(arguments: &GenerateArguments) -> Result<(), VerbError> {
    let GenerateArguments { language, application, out } = arguments;
    let app = application::load(&application.app_dir, &application.overrides())?;

    let source = match language {
        Language::Typescript => generate::typescript(&app),
        Language::Python => generate::python(&app),
    };

    let Some(path) = out else {
        print(source.trim_end());
        return Ok(());
    };
    std::fs::write(path, source)
        .map_err(|error| VerbError::Argument(format!("--out {}: {error}", path.display())))
}
