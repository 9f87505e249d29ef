//! Loads an application from its folder of manifests, and reports the faults of the manifests.

mod excerpt;
mod folder;
pub mod watch;

use cloudlysis_core::manifest::{App, Diagnostic, Overrides, SourceFile};
use cloudlysis_core::program::Natives;
use cloudlysis_testing::{Invalid, Suite, simulation};
use excerpt::Excerpt;
use folder::{FILES_MAX, Found};
use miette::{Diagnostic as MietteDiagnostic, LabeledSpan, Severity, SourceCode};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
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
    #[error("{0}")]
    Faults(Faults),
}

impl ApplicationError {
    /// Returns a JSON object for each fault: file, position, message, help.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        match self {
            Self::Faults(faults) => faults.to_json(),
            Self::Io { path, .. } | Self::TooMany(path) => serde_json::json!([{
                "file": path.to_string_lossy(), "line": 1, "column": 1,
                "start": 0, "end": 0, "message": self.to_string(), "help": null,
            }]),
        }
    }
}

/// The faults or warnings of an application, each with an excerpt of its manifest.
#[derive(Debug)]
pub struct Faults {
    faults: Vec<Fault>,
}

impl Faults {
    /// Adds the excerpts from the files.
    fn of(diagnostics: Vec<Diagnostic>, files: &[SourceFile]) -> Self {
        let fault = |diagnostic: Diagnostic| {
            let source = files.iter().find(|file| file.path == diagnostic.file);
            Fault::new(diagnostic, source.map_or("", |file| &file.text))
        };
        Self { faults: diagnostics.into_iter().map(fault).collect() }
    }

    #[must_use]
    pub const fn len(&self) -> usize {
        self.faults.len()
    }

    /// Only a list of warnings can be empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.faults.is_empty()
    }

    /// Returns a JSON object for each fault: file, position, message, help.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        let fault = |fault: &Fault| {
            let Diagnostic { file, span, message, help, is_warning: _ } = &fault.diagnostic;
            let (line, column) = fault.excerpt.position();
            serde_json::json!({
                "file": file, "line": line, "column": column,
                "start": span.start, "end": span.end, "message": message, "help": help,
            })
        };
        self.faults.iter().map(fault).collect()
    }
}

impl fmt::Display for Faults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let theme = miette::GraphicalTheme::unicode_nocolor();
        let handler = miette::GraphicalReportHandler::new_themed(theme).with_width(100);
        for fault in &self.faults {
            handler.render_report(f, fault)?;
            writeln!(f)?;
        }
        let count = self.faults.len();
        let kind =
            if self.faults.iter().all(|fault| fault.diagnostic.is_warning) { "warning" } else { "fault" };
        write!(f, "{count} {kind}{} found", if count == 1 { "" } else { "s" })
    }
}

/// Maximum length of a message or help text, in characters. Both can quote parts of a manifest of any length.
const TEXT_CHARS_MAX: usize = 600;

#[derive(Debug)]
struct Fault {
    diagnostic: Diagnostic,
    excerpt: Excerpt,
}

impl Fault {
    fn new(diagnostic: Diagnostic, source: &str) -> Self {
        let Diagnostic { file, span, message, help, is_warning } = diagnostic;
        let excerpt = Excerpt::around(&file, source, span);
        let (message, help) = (truncate_text(message), help.map(truncate_text));
        Self { diagnostic: Diagnostic { file, span, message, help, is_warning }, excerpt }
    }
}

fn truncate_text(mut text: String) -> String {
    if let Some((at, _)) = text.char_indices().nth(TEXT_CHARS_MAX) {
        text.truncate(at);
        text.push('…');
    }
    text
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.diagnostic.message)
    }
}

impl std::error::Error for Fault {}

impl MietteDiagnostic for Fault {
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
pub(crate) fn install(natives: Natives) {
    // An error means that they are registered already, by the same `main`.
    drop(NATIVES.set(natives));
}

/// Loads and checks the application in a folder, and logs its warnings. If files cannot be read, only these faults are
/// reported, because references to their contents would fail too.
///
/// # Errors
/// [`ApplicationError`] if the folder cannot be read, or if manifests have faults (all of them are reported).
pub fn load(folder: &Path, vars: &Overrides) -> Result<App, ApplicationError> {
    let (app, warnings) = check(folder, vars)?;
    for Fault { diagnostic: Diagnostic { file, message, help, .. }, excerpt } in warnings.faults {
        let (line, _) = excerpt.position();
        tracing::warn!(%file, line, help, "{message}");
    }
    Ok(app)
}

/// Like [`load`], but returns the warnings.
///
/// # Errors
/// As [`load`].
pub fn check(folder: &Path, vars: &Overrides) -> Result<(App, Faults), ApplicationError> {
    let files = read(Found::read(folder)?)?;
    load_files(&files, vars)
}

/// Loads an application with its tests.
///
/// # Errors
/// As [`load`], also if the tests have faults.
pub fn load_tests(folder: &Path, vars: &Overrides) -> Result<Suite, ApplicationError> {
    let manifests = read_manifests(folder)?;
    let files = [read(Found::within(folder, "tests")?)?, read_simulations(folder)?].concat();
    let (app, _) = load_files(&manifests, vars)?;
    Ok(Suite::load(&Arc::new(app), manifests, files)?)
}

pub(crate) fn read_manifests(folder: &Path) -> Result<Vec<SourceFile>, ApplicationError> {
    read(Found::read(folder)?)
}

pub(crate) fn read_simulations(folder: &Path) -> Result<Vec<SourceFile>, ApplicationError> {
    read(Found::within(folder, simulation::FOLDER)?)
}

impl From<Invalid> for ApplicationError {
    fn from(Invalid { errors, files }: Invalid) -> Self {
        Self::Faults(Faults::of(errors, &files))
    }
}

fn read(Found { files, faults }: Found) -> Result<Vec<SourceFile>, ApplicationError> {
    if faults.is_empty() { Ok(files) } else { Err(ApplicationError::Faults(Faults { faults })) }
}

pub(crate) fn load_files(files: &[SourceFile], vars: &Overrides) -> Result<(App, Faults), ApplicationError> {
    let mut app = App::load_with(files, vars, NATIVES.get_or_init(Natives::default))
        .map_err(|diagnostics| ApplicationError::Faults(Faults::of(diagnostics, files)))?;
    let warnings = Faults::of(std::mem::take(&mut app.warnings), files);
    Ok((app, warnings))
}

#[cfg(test)]
mod tests;
