//! Loads an application from its folder of manifests, and reports the diagnostics of the manifests.

mod excerpt;
mod folder;
pub mod time_limit;
pub mod watch;

use cloudlysis_core::calendar::Zones;
use cloudlysis_core::manifest::{App, Diagnostic, Overrides, SourceFile, StoredApp};
use cloudlysis_core::program::Natives;
use cloudlysis_core::source::{Certainty, align, yaml};
use excerpt::Excerpt;
use folder::{FILES_MAX, Found};
use miette::{Diagnostic as MietteDiagnostic, LabeledSpan, Severity, SourceCode};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::{fmt, io};
use thiserror::Error;

/// Returns the application that the process uses now.
pub type CurrentApp = Arc<dyn Fn() -> Arc<App> + Send + Sync>;

#[derive(Debug, Error)]
pub enum ApplicationError {
    /// A file or the folder cannot be read.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// Too many files for an application.
    #[error("{} contains more than {FILES_MAX} manifests: is it the folder of an application?", .0.display())]
    TooMany(PathBuf),
    /// No version can have these files. A folder can.
    #[error("{} has {bytes} bytes as JSON, but `deploy` takes at most {max}: split the application", path.display())]
    TooLarge { path: PathBuf, bytes: usize, max: usize },
    #[error("{0}")]
    Diagnostics(Diagnostics),
}

/// The folder of a process, and the values of its variables.
#[derive(Clone, Debug)]
pub struct Source {
    pub folder: PathBuf,
    pub overrides: Overrides,
}

impl Source {
    /// See [`load`].
    pub fn load(&self) -> Result<App, ApplicationError> {
        load(&self.folder, &self.overrides)
    }
}

impl ApplicationError {
    /// The errors in these files, with their excerpts.
    #[must_use]
    pub fn invalid(errors: Vec<Diagnostic>, files: &[SourceFile]) -> Self {
        Self::Diagnostics(Diagnostics::of(errors, files))
    }

    /// Returns a JSON object for each diagnostic: file, position, message, help.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        match self {
            Self::Diagnostics(diagnostics) => diagnostics.to_json(),
            Self::Io { path, .. } | Self::TooLarge { path, .. } | Self::TooMany(path) => serde_json::json!([{
                "file": path.to_string_lossy(), "line": 1, "column": 1,
                "start": 0, "end": 0, "message": self.to_string(), "help": null,
            }]),
        }
    }
}

/// The errors or warnings of an application, each with an excerpt of its manifest.
#[derive(Debug)]
pub struct Diagnostics {
    entries: Vec<SourceDiagnostic>,
}

impl Diagnostics {
    /// Adds the excerpts from the files.
    #[must_use]
    pub fn of(diagnostics: Vec<Diagnostic>, files: &[SourceFile]) -> Self {
        let mut trees = BTreeMap::new();
        let with_excerpt = |mut diagnostic: Diagnostic| {
            let Some(SourceFile { path, text }) = files.iter().find(|file| file.path == diagnostic.file)
            else {
                return SourceDiagnostic::new(diagnostic, "");
            };
            if let Ok(root) = trees.entry(path).or_insert_with(|| yaml::parse(path, text)) {
                diagnostic.span = align(diagnostic.span, root, text);
            }
            SourceDiagnostic::new(diagnostic, text)
        };
        Self { entries: diagnostics.into_iter().map(with_excerpt).collect() }
    }

    #[must_use]
    pub const fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Diagnostic> {
        self.entries.iter().map(|entry| &entry.diagnostic)
    }

    pub fn append(&mut self, mut others: Self) {
        self.entries.append(&mut others.entries);
    }

    /// The warnings about things that can never work, as errors; `None` if there are none.
    #[must_use]
    pub fn take_certain(&mut self) -> Option<Self> {
        let mut entries: Vec<_> = self
            .entries
            .extract_if(.., |entry| entry.diagnostic.finding == Some(Certainty::Certain))
            .collect();
        entries.iter_mut().for_each(|entry| entry.diagnostic.is_warning = false);
        (!entries.is_empty()).then_some(Self { entries })
    }

    /// Only a list of warnings can be empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns a JSON object for each diagnostic: file, position, message, help.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        let to_json = |entry: &SourceDiagnostic| {
            let Diagnostic { file, span, message, help, .. } = &entry.diagnostic;
            let (line, column) = entry.excerpt.position();
            serde_json::json!({
                "file": file, "line": line, "column": column,
                "start": span.start, "end": span.end, "message": message, "help": help,
            })
        };
        self.entries.iter().map(to_json).collect()
    }
}

impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let theme = miette::GraphicalTheme::unicode_nocolor();
        let handler = miette::GraphicalReportHandler::new_themed(theme).with_width(100);
        for entry in &self.entries {
            handler.render_report(f, entry)?;
            writeln!(f)?;
        }

        let count = self.entries.len();
        let only_warnings = self.entries.iter().all(|entry| entry.diagnostic.is_warning);
        let kind = if only_warnings { "warning" } else { "fault" };
        write!(f, "{count} {kind}{} found", if count == 1 { "" } else { "s" })
    }
}

/// Maximum length of a message or help text, in characters. Both can quote parts of a manifest of any length.
const TEXT_CHARS_MAX: usize = 600;

/// A diagnostic with the excerpt of its manifest.
#[derive(Debug)]
struct SourceDiagnostic {
    diagnostic: Diagnostic,
    excerpt: Excerpt,
}

impl SourceDiagnostic {
    fn new(diagnostic: Diagnostic, source: &str) -> Self {
        let excerpt = Excerpt::around(&diagnostic.file, source, diagnostic.span);
        let message = truncate_text(diagnostic.message);
        let help = diagnostic.help.map(truncate_text);
        Self { diagnostic: Diagnostic { message, help, ..diagnostic }, excerpt }
    }
}

fn truncate_text(mut text: String) -> String {
    if let Some((at, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
        text.truncate(at);
        text.push('…');
    }
    text
}

impl fmt::Display for SourceDiagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.diagnostic.message)
    }
}

impl std::error::Error for SourceDiagnostic {}

impl MietteDiagnostic for SourceDiagnostic {
    fn severity(&self) -> Option<Severity> {
        Some(if self.diagnostic.is_warning { Severity::Warning } else { Severity::Error })
    }
    fn help<'a>(&'a self) -> Option<Box<dyn fmt::Display + 'a>> {
        self.diagnostic.help.as_ref().map(|help| Box::new(help) as Box<dyn fmt::Display>)
    }
    fn source_code(&self) -> Option<&dyn SourceCode> {
        Some(&self.excerpt)
    }
    fn labels(&self) -> Option<Box<dyn Iterator<Item = LabeledSpan> + '_>> {
        let label = LabeledSpan::new_with_span(Some("here".into()), self.excerpt.span);
        Some(Box::new(std::iter::once(label)))
    }
}

/// The native programs of this binary. Manifests refer to them by name.
static NATIVES: OnceLock<Natives> = OnceLock::new();

/// Registers the native programs of this binary. Must be called before an application is loaded.
pub fn install(natives: Natives) {
    // An error means that they are registered already, by the same `main`.
    drop(NATIVES.set(time_limit::apply(&natives)));
}

/// Loads and checks the application in a folder, and logs its warnings. If files cannot be read, only these diagnostics are
/// reported, because references to their contents would fail too.
///
/// # Errors
/// [`ApplicationError`] if the folder cannot be read, or if manifests have errors (all of them are reported).
pub fn load(folder: &Path, vars: &Overrides) -> Result<App, ApplicationError> {
    let (app, warnings) = check(folder, vars)?;
    for SourceDiagnostic { diagnostic: Diagnostic { file, message, help, .. }, excerpt } in warnings.entries {
        let (line, _) = excerpt.position();
        tracing::warn!(%file, line, help, "{message}");
    }
    Ok(app)
}

/// Like [`load`], but returns the warnings.
///
/// # Errors
/// As [`load`].
pub fn check(folder: &Path, vars: &Overrides) -> Result<(App, Diagnostics), ApplicationError> {
    let files = read_manifests(folder)?;
    let (app, mut warnings) = load_files(&files, vars)?;
    warnings.append(unread_files(folder));
    Ok((app, warnings))
}

/// The warnings about files that are among the manifests, but are not read.
#[must_use]
pub fn unread_files(folder: &Path) -> Diagnostics {
    // `read_manifests` reports a folder that cannot be read.
    Diagnostics { entries: Found::read(folder).unwrap_or_default().warnings }
}

/// Reads the manifests in the folder of an application, without parsing them.
pub fn read_manifests(folder: &Path) -> Result<Vec<SourceFile>, ApplicationError> {
    files_or_errors(Found::read(folder)?)
}

/// Reads the YAML files in one folder of an application, such as `tests`.
///
/// # Errors
/// [`ApplicationError`] if they cannot be read.
pub fn read_within(folder: &Path, name: &str) -> Result<Vec<SourceFile>, ApplicationError> {
    files_or_errors(Found::read_subfolder(folder, name)?)
}

/// The folders with tests and simulations. A node does not read them.
pub const TEST_FOLDERS: [&str; 2] = ["tests", "simulation"];

/// Reads the manifests, tests and simulations that can be read. The diagnostics are about the other files.
pub fn read_all(folder: &Path) -> Result<(Vec<SourceFile>, Diagnostics), ApplicationError> {
    let Found { mut files, diagnostics: mut entries, warnings } = Found::read(folder)?;
    entries.extend(warnings);
    for name in TEST_FOLDERS {
        files.extend(Found::read_subfolder(folder, name)?.files);
    }
    Ok((files, Diagnostics { entries }))
}

fn files_or_errors(Found { files, diagnostics, .. }: Found) -> Result<Vec<SourceFile>, ApplicationError> {
    if diagnostics.is_empty() {
        Ok(files)
    } else {
        Err(ApplicationError::Diagnostics(Diagnostics { entries: diagnostics }))
    }
}

/// Parses and checks manifests that were already read. Returns the application and its warnings.
pub fn load_files(files: &[SourceFile], vars: &Overrides) -> Result<(App, Diagnostics), ApplicationError> {
    let mut app = App::load_with(files, vars, NATIVES.get_or_init(Natives::default))
        .map_err(|diagnostics| ApplicationError::Diagnostics(Diagnostics::of(diagnostics, files)))?;
    let warnings = Diagnostics::of(std::mem::take(&mut app.warnings), files);
    Ok((app, warnings))
}

/// Loads a stored application. It keeps its warnings.
///
/// # Errors
/// If its manifests have errors, for example because this binary lacks a native program.
pub fn load_stored(stored: &StoredApp, zones: &Zones) -> Result<App, ApplicationError> {
    let loaded = stored.load(zones, NATIVES.get_or_init(Natives::default));
    loaded.map_err(|errors| ApplicationError::invalid(errors, &stored.source_files()))
}

#[cfg(test)]
mod tests;
