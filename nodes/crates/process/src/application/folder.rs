//! Finds the manifests in the folder of an application. A file in the wrong place that is probably a manifest is reported
//! as a diagnostic, because its author expects that it is read.
//!
//! | in the folder | result |
//! |---|---|
//! | `app.yaml`, `definitions.yaml`, `sagas/*.yaml`, `sagas/*.yml` and so on | a manifest |
//! | `sagas/*.json` and so on; `app.json` and `definitions.json`, unless there is one in YAML | a manifest |
//! | any other file in `sagas` and so on | a warning |
//! | `schemas/*.json`, `schemas/*.yaml` | a schema of payloads |
//! | `saga/` with YAML files, `sagas/x.YAML`, `sagas/sub/x`, a broken link | a diagnostic |
//! | `x.yaml` next to `app.yaml`, if it starts with `saga:` and so on | a diagnostic |
//! | `tests/*.yaml`, `tests/*.yml` | tests, which only `cloudlysis test` reads |
//! | `simulation/*.yaml`, `simulation/*.yml` | simulations, for `cloudlysis simulate` and for tests |
//! | anything else, and all names that begin with a dot | ignored |

use super::{ApplicationError, SourceDiagnostic};
use cloudlysis_core::manifest::{Diagnostic, SourceFile};
use cloudlysis_core::source::suggest::closest;
use cloudlysis_core::source::yaml::{SOURCE_BYTES_MAX, Span};
use std::path::Path;
use std::{fs, io};

const MAIN: &str = "app.yaml";
/// Constants and functions for all expressions.
pub(super) const DEFINITIONS: &str = "definitions.yaml";
/// The same two files in JSON, each with the file that is read instead if it exists.
pub(super) const IN_JSON: [(&str, &str); 2] = [("app.json", MAIN), ("definitions.json", DEFINITIONS)];
/// The folder with the schemas of payloads, in JSON or YAML.
pub(super) const SCHEMAS: &str = "schemas";
/// The folder with the roles.
pub(super) const ACCESS: &str = "access";
/// The folders with the other manifests.
pub(super) const FOLDERS: [&str; 6] =
    ["aggregates", "projections", "sagas", "schedules", "effects", WEBHOOKS];
const WEBHOOKS: &str = "webhooks";
/// The maximum number of manifests in an application.
pub(super) const FILES_MAX: usize = 10_000;

/// The manifests and diagnostics in a folder.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) files: Vec<SourceFile>,
    pub(super) diagnostics: Vec<SourceDiagnostic>,
    pub(super) warnings: Vec<SourceDiagnostic>,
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

/// Whether a missing file is no error: it was just removed, or it is a lock of Emacs (`.#NAME`, a broken link).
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

    // Comments, `---` and directives of YAML can come before the first key.
    let first = text.lines().find(|line| !line.trim().is_empty() && !line.starts_with(['#', '-', '%']))?;
    let kind = first.split_once(':')?.0;

    // The folder of a kind has its name in the plural: `saga` belongs to `sagas`.
    FOLDERS.into_iter().find(|folder| folder.strip_suffix('s') == Some(kind))
}

impl Found {
    /// Reads all manifests of an application, and reports misplaced files.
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
                found.read_file(&path, name);
            } else if let Some((_, yaml)) = IN_JSON.iter().find(|(json, _)| *json == name) {
                // Other tools have files with these names too, so one beside the YAML file is no mistake.
                if !folder.join(yaml).exists() {
                    found.read_file(&path, name);
                }
            } else if name == SCHEMAS && path.is_dir() {
                found.read_schemas(&path)?;
            } else if name == WEBHOOKS && !has_webhook(&path) {
                // Earlier releases ignored this folder, so an application can have its own code in it.
            } else if FOLDERS.contains(&name.as_str()) || (name == ACCESS && path.is_dir()) {
                found.read_manifests(&path, &name)?;
            } else {
                found.report_if_misplaced(&path, &name);
            }
            if found.is_over_limit() {
                return Err(ApplicationError::TooMany(folder.to_owned()));
            }
        }
        Ok(found)
    }

    fn is_over_limit(&self) -> bool {
        self.files.len() + self.diagnostics.len() + self.warnings.len() > FILES_MAX
    }

    /// Reports a file or folder next to `app.yaml` that is not read, although it looks like a part of the application.
    fn report_if_misplaced(&mut self, path: &Path, name: &str) {
        let is_nearly_main = [MAIN, "app.yml"].iter().any(|main| name.eq_ignore_ascii_case(main));
        let contains_yaml = || {
            names(path).is_ok_and(|inner| inner.iter().any(|file| Extension::of(file) != Extension::Other))
        };

        if is_nearly_main && !path.is_dir() {
            let message = format!("`{name}` is not read: the file must be named `{MAIN}`");
            self.report(name, message, format!("rename it to `{MAIN}`"));
        } else if let Some(folder) = folder_of(path, name) {
            let message = format!("`{name}` is not read: it is not in the folder `{folder}`");
            self.report(name, message, format!("move it to `{folder}/{name}`"));
        } else if let Some(suggestion) = closest(&name.to_lowercase(), FOLDERS)
            && path.is_dir()
            && contains_yaml()
        {
            let message = format!("the folder `{name}` is not read");
            self.report(name, message, format!("did you mean `{suggestion}`?"));
        }
    }

    /// Reads the schemas of payloads. Other files in their folder are ignored.
    fn read_schemas(&mut self, folder: &Path) -> Result<(), ApplicationError> {
        for name in names(folder)? {
            let is_schema = name.ends_with(".json") || Extension::of(&name) == Extension::Yaml;

            // One file above the limit is enough for the caller to refuse the folder.
            if is_schema && !name.starts_with('.') && self.files.len() <= FILES_MAX {
                self.read_file(&folder.join(&name), format!("{SCHEMAS}/{name}"));
            }
        }
        Ok(())
    }

    /// Reads the tests or the simulations. Their folder may contain other files and folders, too.
    pub(super) fn read_subfolder(folder: &Path, subfolder: &str) -> Result<Self, ApplicationError> {
        let mut found = Self::default();
        let folder = folder.join(subfolder);
        if !folder.is_dir() {
            return Ok(found);
        }

        for name in names(&folder)? {
            let file = format!("{subfolder}/{name}");
            match Extension::of(&name) {
                _ if name.starts_with('.') => {}
                Extension::Yaml => found.read_file(&folder.join(&name), file),
                Extension::NearlyYaml => {
                    let message = format!("`{file}` is not read: its name must end with `.yaml` or `.yml`");
                    found.report(&file, message, "use lower-case letters in the extension".into());
                }
                Extension::Other => {}
            }
            if found.is_over_limit() {
                return Err(ApplicationError::TooMany(folder));
            }
        }
        Ok(found)
    }

    /// Reads all manifests of one kind.
    fn read_manifests(&mut self, folder: &Path, folder_name: &str) -> Result<(), ApplicationError> {
        match kind(folder) {
            Ok(Kind::Folder) => {}

            // The name was just listed, so it is a link without a target.
            Ok(Kind::Missing) => {
                self.report_broken_link(folder_name);
                return Ok(());
            }
            Ok(Kind::File(_) | Kind::Other) => {
                let message = format!("`{folder_name}` is a file, but must be a folder with manifests");
                let help =
                    format!("create a folder, and a file for each manifest: `{folder_name}/NAME.yaml`");
                self.report(folder_name, message, help);
                return Ok(());
            }
            Err(source) => return Err(ApplicationError::Io { path: folder.to_owned(), source }),
        }

        for name in names(folder)? {
            let path = folder.join(&name);
            let file = format!("{folder_name}/{name}");
            match Extension::of(&name) {
                // Tools such as editors create files whose names start with a dot.
                _ if name.starts_with('.') => {}
                Extension::Yaml => self.read_file(&path, file),
                Extension::Other if name.ends_with(".json") => self.read_file(&path, file),
                Extension::NearlyYaml => {
                    let message = format!(
                        "`{file}` is not read: the name of a manifest must end with `.yaml` or `.yml`"
                    );
                    self.report(&file, message, "use lower-case letters in the extension".into());
                }
                Extension::Other if path.is_dir() && names(&path).is_ok_and(|inner| !inner.is_empty()) => {
                    let message =
                        format!("`{file}` is not read: folders in `{folder_name}` are not supported");
                    self.report(&file, message, format!("move its manifests to `{folder_name}`"));
                }
                Extension::Other if path.is_dir() => {}
                Extension::Other => self.warn_of_unread(&file),
            }

            // The caller reports that there are too many files.
            if self.is_over_limit() {
                break;
            }
        }
        Ok(())
    }

    /// Reads one file, or reports why it cannot be used. `file` is its path within the application.
    fn read_file(&mut self, path: &Path, file: String) {
        match kind(path) {
            Ok(Kind::File(bytes)) if bytes > SOURCE_BYTES_MAX as u64 => {
                let message = format!("the file has {bytes} bytes; the maximum is {SOURCE_BYTES_MAX}");
                self.report(&file, message, "split it into several files".into());
            }
            Ok(Kind::File(_)) => match fs::read(path) {
                Ok(bytes) => self.add_if_utf8(file, bytes),
                Err(error) => self.report_unreadable(&file, &error),
            },
            Ok(Kind::Missing) if is_temporary(path) => {}
            Ok(Kind::Missing) => self.report_broken_link(&file),
            Ok(Kind::Folder) => {
                let message = format!("`{file}` is a folder, but must be a file");
                self.report(&file, message, "a manifest is one file".into());
            }
            Ok(Kind::Other) => {
                let message = format!("`{file}` is not a regular file");
                self.report(&file, message, "a manifest is one file".into());
            }
            Err(error) => self.report_unreadable(&file, &error),
        }
    }

    /// Adds the file, or reports the position of its first byte that is not valid UTF-8.
    fn add_if_utf8(&mut self, path: String, bytes: Vec<u8>) {
        match String::from_utf8(bytes) {
            Ok(text) => self.files.push(SourceFile { path, text }),
            Err(error) => {
                let at = error.utf8_error().valid_up_to();
                let message = format!("the file is not valid UTF-8: the byte at offset {at} is invalid");
                let help = Some("save it as UTF-8".to_owned());
                let span = Span { start: at, end: at };
                let diagnostic = Diagnostic { help, ..Diagnostic::new(&path, span, message) };
                let text = String::from_utf8_lossy(error.as_bytes());
                self.diagnostics.push(SourceDiagnostic::new(diagnostic, &text));
            }
        }
    }

    fn warn_of_unread(&mut self, file: &str) {
        let message =
            format!("`{file}` is not read: the name of a manifest ends with `.yaml`, `.yml` or `.json`");
        let help = Some("rename it, or move it out of this folder".to_owned());
        let diagnostic =
            Diagnostic { help, is_warning: true, ..Diagnostic::new(file, Span::default(), message) };
        self.warnings.push(SourceDiagnostic::new(diagnostic, ""));
    }

    fn report_broken_link(&mut self, file: &str) {
        let help = "remove it, or correct its target".to_owned();
        self.report(file, format!("`{file}` is a broken link"), help);
    }

    fn report_unreadable(&mut self, file: &str, error: &io::Error) {
        self.report(
            file,
            format!("`{file}` cannot be read: {error}"),
            "check the permissions of the file".into(),
        );
    }

    fn report(&mut self, file: &str, message: String, help: String) {
        let diagnostic = Diagnostic { help: Some(help), ..Diagnostic::new(file, Span::default(), message) };
        self.diagnostics.push(SourceDiagnostic::new(diagnostic, ""));
    }
}

/// Whether a folder has a file that is meant as the manifest of a webhook.
fn has_webhook(folder: &Path) -> bool {
    let is_manifest = |name: &String| {
        let path = folder.join(name);
        let is_readable = matches!(kind(&path), Ok(Kind::File(_)))
            && (Extension::of(name) != Extension::Other || name.ends_with(".json"));
        let text = is_readable.then(|| std::fs::read(&path).ok()).flatten().unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        ["webhook", "verify", "cases"].iter().filter(|field| text.contains(**field)).count() >= 2
    };
    names(folder).is_ok_and(|names| names.iter().any(is_manifest))
}
