//! Finds the manifests in the folder of an application. A file in the wrong place that is probably a manifest is reported
//! as a fault, because its author expects that it is read.
//!
//! | in the folder | result |
//! |---|---|
//! | `app.yaml`, `definitions.yaml`, `sagas/*.yaml`, `sagas/*.yml` and so on | a manifest |
//! | `schemas/*.json`, `schemas/*.yaml` | a schema of payloads |
//! | `saga/` with YAML files, `sagas/x.YAML`, `sagas/sub/x`, a broken link | a fault |
//! | `x.yaml` next to `app.yaml`, if it starts with `saga:` and so on | a fault |
//! | `tests/*.yaml`, `tests/*.yml` | tests, which only `cloudlysis test` reads |
//! | `simulation/*.yaml`, `simulation/*.yml` | simulations, for `cloudlysis simulate` and for tests |
//! | anything else | ignored |

use super::{ApplicationError, Fault};
use cloudlysis_core::manifest::suggest::closest;
use cloudlysis_core::manifest::yaml::{SOURCE_BYTES_MAX, Span};
use cloudlysis_core::manifest::{Diagnostic, SourceFile};
use std::fs;
use std::io;
use std::path::Path;

const MAIN: &str = "app.yaml";
/// Constants and functions for all expressions.
pub(super) const DEFINITIONS: &str = "definitions.yaml";
/// The folder with the schemas of payloads, in JSON or YAML.
pub(super) const SCHEMAS: &str = "schemas";
/// The folder with the roles.
pub(super) const ACCESS: &str = "access";
/// The folders with the other manifests.
pub(super) const FOLDERS: [&str; 5] = ["aggregates", "projections", "sagas", "schedules", "effects"];
/// The maximum number of manifests in an application.
pub(super) const FILES_MAX: usize = 10_000;

/// The manifests and faults in a folder.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) files: Vec<SourceFile>,
    pub(super) faults: Vec<Fault>,
}

/// The extension of a file name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extension {
    Yaml,
    /// Like `.yaml` or `.yml`, but with upper-case letters.
    NearlyYaml,
    Other,
}

impl Extension {
    pub(super) fn of(name: &str) -> Self {
        match name.rsplit_once('.') {
            Some((_, "yaml" | "yml")) => Self::Yaml,
            Some((_, extension))
                if ["yaml", "yml"].iter().any(|yaml| extension.eq_ignore_ascii_case(yaml)) =>
            {
                Self::NearlyYaml
            }
            Some(_) | None => Self::Other,
        }
    }
}

/// What is at a path, after links are followed.
enum Kind {
    /// With its size in bytes.
    File(u64),
    Folder,
    Missing,
    Other,
}

fn kind(path: &Path) -> io::Result<Kind> {
    match fs::metadata(path) {
        Ok(metadata) if metadata.is_dir() => Ok(Kind::Folder),
        Ok(metadata) if metadata.is_file() => Ok(Kind::File(metadata.len())),
        Ok(_) => Ok(Kind::Other),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Kind::Missing),
        Err(error) => Err(error),
    }
}

/// Whether a missing file is no fault: it was just removed, or it is a lock of Emacs (`.#NAME`, a broken link).
fn is_temporary(path: &Path) -> bool {
    let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    is_hidden || !path.is_symlink()
}

/// The sorted names in a folder.
fn names(folder: &Path) -> Result<Vec<String>, ApplicationError> {
    let io_error = |source| ApplicationError::Io { path: folder.to_owned(), source };
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(io_error)? {
        names.push(entry.map_err(io_error)?.file_name().to_string_lossy().into_owned());
    }
    names.sort();
    Ok(names)
}

/// The folder to which a file next to `app.yaml` belongs, according to its first key.
fn folder_of(path: &Path, name: &str) -> Option<&'static str> {
    let is_small = fs::metadata(path)
        .is_ok_and(|metadata| metadata.is_file() && metadata.len() <= SOURCE_BYTES_MAX as u64);
    if Extension::of(name) != Extension::Yaml || !is_small {
        return None;
    }
    let text = fs::read_to_string(path).ok()?;
    let first = text.lines().find(|line| !line.trim().is_empty() && !line.starts_with(['#', '-', '%']))?;
    let kind = first.split_once(':')?.0;
    FOLDERS.into_iter().find(|folder| folder.strip_suffix('s') == Some(kind))
}

impl Found {
    pub(super) fn read(folder: &Path) -> Result<Self, ApplicationError> {
        if !folder.is_dir() {
            let problem = if folder.exists() {
                "this is a file; name the folder of the application"
            } else {
                "the folder does not exist"
            };
            let source = io::Error::new(io::ErrorKind::NotFound, problem);
            return Err(ApplicationError::Io { path: folder.to_owned(), source });
        }
        let mut found = Self::default();
        for name in names(folder)? {
            let path = folder.join(&name);
            if name == MAIN || name == DEFINITIONS {
                found.manifest(&path, name);
            } else if name == SCHEMAS && path.is_dir() {
                found.schemas(&path)?;
            } else if FOLDERS.contains(&name.as_str()) || (name == ACCESS && path.is_dir()) {
                found.manifests(&path, &name)?;
            } else if [MAIN, "app.yml"].iter().any(|main| name.eq_ignore_ascii_case(main)) && !path.is_dir() {
                let message = format!("`{name}` is not read: the file must be named `{MAIN}`");
                found.fault(&name, message, format!("rename it to `{MAIN}`"));
            } else if let Some(folder) = folder_of(&path, &name) {
                let message = format!("`{name}` is not read: it is not in the folder `{folder}`");
                found.fault(&name, message, format!("move it to `{folder}/{name}`"));
            } else if let Some(suggestion) = closest(&name.to_lowercase(), FOLDERS)
                && path.is_dir()
                && names(&path)
                    .is_ok_and(|inner| inner.iter().any(|file| Extension::of(file) != Extension::Other))
            {
                let message = format!("the folder `{name}` is not read");
                found.fault(&name, message, format!("did you mean `{suggestion}`?"));
            }
            if found.files.len() + found.faults.len() > FILES_MAX {
                return Err(ApplicationError::TooMany(folder.to_owned()));
            }
        }
        Ok(found)
    }

    /// Reads the schemas of payloads. Other files in their folder are ignored.
    fn schemas(&mut self, folder: &Path) -> Result<(), ApplicationError> {
        for name in names(folder)? {
            let is_schema = name.ends_with(".json") || Extension::of(&name) == Extension::Yaml;
            if is_schema && !name.starts_with('.') && self.files.len() <= FILES_MAX {
                self.manifest(&folder.join(&name), format!("{SCHEMAS}/{name}"));
            }
        }
        Ok(())
    }

    /// Reads the tests or the simulations. Their folder may contain other files and folders, too.
    pub(super) fn within(folder: &Path, subfolder: &str) -> Result<Self, ApplicationError> {
        let (mut found, folder) = (Self::default(), folder.join(subfolder));
        if !folder.is_dir() {
            return Ok(found);
        }
        for name in names(&folder)? {
            let file = format!("{subfolder}/{name}");
            match Extension::of(&name) {
                Extension::Yaml => found.manifest(&folder.join(&name), file),
                Extension::NearlyYaml if !name.starts_with('.') => {
                    let message = format!("`{file}` is not read: its name must end with `.yaml` or `.yml`");
                    found.fault(&file, message, "use lower-case letters in the extension".into());
                }
                Extension::NearlyYaml | Extension::Other => {}
            }
            if found.files.len() + found.faults.len() > FILES_MAX {
                return Err(ApplicationError::TooMany(folder));
            }
        }
        Ok(found)
    }

    /// Reads all manifests of one kind.
    fn manifests(&mut self, folder: &Path, folder_name: &str) -> Result<(), ApplicationError> {
        match kind(folder) {
            Ok(Kind::Folder) => {}
            Ok(Kind::Missing) => {
                self.broken_link(folder_name);
                return Ok(());
            }
            Ok(Kind::File(_) | Kind::Other) => {
                let message = format!("`{folder_name}` is a file, but must be a folder with manifests");
                let help =
                    format!("create a folder, and a file for each manifest: `{folder_name}/NAME.yaml`");
                self.fault(folder_name, message, help);
                return Ok(());
            }
            Err(source) => return Err(ApplicationError::Io { path: folder.to_owned(), source }),
        }
        for name in names(folder)? {
            let (path, file) = (folder.join(&name), format!("{folder_name}/{name}"));
            match Extension::of(&name) {
                Extension::Yaml => self.manifest(&path, file),
                // Tools such as editors create files whose names start with a dot.
                Extension::NearlyYaml | Extension::Other if name.starts_with('.') => {}
                Extension::NearlyYaml => {
                    let message = format!(
                        "`{file}` is not read: the name of a manifest must end with `.yaml` or `.yml`"
                    );
                    self.fault(&file, message, "use lower-case letters in the extension".into());
                }
                Extension::Other if path.is_dir() && names(&path).is_ok_and(|inner| !inner.is_empty()) => {
                    let message =
                        format!("`{file}` is not read: folders in `{folder_name}` are not supported");
                    self.fault(&file, message, format!("move its manifests to `{folder_name}`"));
                }
                Extension::Other => {}
            }
            if self.files.len() + self.faults.len() > FILES_MAX {
                break;
            }
        }
        Ok(())
    }

    /// Reads one manifest.
    fn manifest(&mut self, path: &Path, file: String) {
        match kind(path) {
            Ok(Kind::File(bytes)) if bytes > SOURCE_BYTES_MAX as u64 => {
                let message = format!("the file has {bytes} bytes; the maximum is {SOURCE_BYTES_MAX}");
                self.fault(&file, message, "split it into several files".into());
            }
            Ok(Kind::File(_)) => match fs::read(path) {
                Ok(bytes) => self.text(file, bytes),
                Err(error) => self.unreadable(&file, &error),
            },
            Ok(Kind::Missing) if is_temporary(path) => {}
            Ok(Kind::Missing) => self.broken_link(&file),
            Ok(Kind::Folder) => {
                let message = format!("`{file}` is a folder, but must be a file");
                self.fault(&file, message, "a manifest is one file".into());
            }
            Ok(Kind::Other) => {
                let message = format!("`{file}` is not a regular file");
                self.fault(&file, message, "a manifest is one file".into());
            }
            Err(error) => self.unreadable(&file, &error),
        }
    }

    fn text(&mut self, path: String, bytes: Vec<u8>) {
        match String::from_utf8(bytes) {
            Ok(text) => self.files.push(SourceFile { path, text }),
            Err(error) => {
                let at = error.utf8_error().valid_up_to();
                let message = format!("the file is not valid UTF-8: the byte at offset {at} is invalid");
                let help = Some("save it as UTF-8".to_owned());
                let span = Span { start: at, end: at };
                let diagnostic = Diagnostic { help, ..Diagnostic::new(&path, span, message) };
                let text = String::from_utf8_lossy(error.as_bytes());
                self.faults.push(Fault::new(diagnostic, &text));
            }
        }
    }

    fn broken_link(&mut self, file: &str) {
        let help = "remove it, or correct its target".to_owned();
        self.fault(file, format!("`{file}` is a broken link"), help);
    }

    fn unreadable(&mut self, file: &str, error: &io::Error) {
        self.fault(
            file,
            format!("`{file}` cannot be read: {error}"),
            "check the permissions of the file".into(),
        );
    }

    fn fault(&mut self, file: &str, message: String, help: String) {
        let diagnostic = Diagnostic { help: Some(help), ..Diagnostic::new(file, Span::default(), message) };
        self.faults.push(Fault::new(diagnostic, ""));
    }
}
