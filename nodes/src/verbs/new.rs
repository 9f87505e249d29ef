//! `cloudlysis new`: makes an application from a template, with the schema of its manifests for editors.
//!
//! It never overwrites a file: the folder must be empty, and each file is created only if it does not exist.

mod templates;
#[cfg(test)]
mod tests;

use super::{exit, print};
use crate::cli::{NewArguments, Template};
use cloudlysis_core::manifest::json_schema::schema;
use cloudlysis_core::wire::id::{IdError, Name};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use thiserror::Error;

/// The schema of the manifests. The settings of the editor refer to it.
const SCHEMA: &str = ".vscode/cloudlysis.schema.json";
/// The files that begin with the name of the template, which is replaced by the name of the application.
const NAMED: [&str; 2] = ["app.yaml", "README.md"];
/// The maximum length of a name.
const NAME_BYTES_MAX: usize = 64;

/// Why an application was not created.
#[derive(Debug, Error)]
pub enum NewError {
    #[error("{} is not empty: choose a new folder; nothing was changed", .0.display())]
    NotEmpty(PathBuf),
    #[error("{} is a file: choose a new folder", .0.display())]
    File(PathBuf),
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("the name of the folder cannot be the name of the application: {0}; add --name")]
    Name(#[from] IdError),
}

impl NewError {
    pub(super) const fn exit_code(&self) -> u8 {
        match self {
            Self::NotEmpty(_) | Self::File(_) => exit::CONFLICT,
            Self::Io { .. } => exit::FAILED,
            Self::Name(_) => exit::INVALID,
        }
    }
}

pub(super) fn run(arguments: &NewArguments) -> Result<(), NewError> {
    let name = create(arguments)?;
    let folder = arguments.dir.display();
    print(&format!("created the application {name} in {folder}"));
    print(&format!("start it with `cloudlysis dev .` in this folder; {folder}/README.md says what to try"));
    Ok(())
}

/// Creates the files. Returns the name of the application.
fn create(arguments: &NewArguments) -> Result<Name, NewError> {
    let NewArguments { dir, template, name } = arguments;
    let io_error = |path: &Path| {
        let path = path.to_owned();
        move |source| NewError::Io { path, source }
    };

    if dir.is_file() {
        return Err(NewError::File(dir.clone()));
    }
    fs::create_dir_all(dir).map_err(io_error(dir))?;
    if fs::read_dir(dir).map_err(io_error(dir))?.next().is_some() {
        return Err(NewError::NotEmpty(dir.clone()));
    }

    let name = match name {
        Some(name) => name.clone(),
        // The path may be `.`.
        None => name_of(&dir.canonicalize().map_err(io_error(dir))?)?,
    };
    for (file, text) in files(*template, &name) {
        let path = dir.join(file);
        if let Some(folder) = path.parent() {
            fs::create_dir_all(folder).map_err(io_error(folder))?;
        }
        let mut created = File::create_new(&path).map_err(io_error(&path))?;
        created.write_all(text.as_bytes()).map_err(io_error(&path))?;
    }
    Ok(name)
}

/// The files of an application with this name: their paths and texts.
fn files(template: Template, name: &Name) -> Vec<(&'static str, String)> {
    let (template_name, files) = templates::of(template);
    // YAML reads these words as other values.
    let is_keyword = ["true", "false", "null"].iter().any(|word| name.as_str().eq_ignore_ascii_case(word));
    let name = if is_keyword { format!("\"{name}\"") } else { name.to_string() };

    let text = |file: &str, text: &str| {
        if NAMED.contains(&file) { text.replacen(template_name, &name, 1) } else { text.to_owned() }
    };
    let files = files.iter().chain(templates::WORKSPACE).map(|(file, content)| (*file, text(file, content)));
    files.chain([(SCHEMA, format!("{:#}\n", schema()))]).collect()
}

/// The name of an application in this folder: `My Shop` becomes `my-shop`.
fn name_of(folder: &Path) -> Result<Name, IdError> {
    let folder = folder.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let words =
        folder.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty());
    let mut name = words.collect::<Vec<_>>().join("-");

    // A name must begin with a letter.
    if !name.starts_with(|c: char| c.is_ascii_alphabetic()) {
        name = format!("app-{name}");
    }
    // All characters are ASCII.
    name.truncate(NAME_BYTES_MAX);
    Name::parse(name.trim_end_matches('-'))
}
