//! One application: its files on disk, with the texts of the editor in their place.

use crate::recovery;
use cloudlysis_core::manifest::json_schema::FileKind;
use cloudlysis_core::manifest::{App, Diagnostic, Overrides, SourceFile};
use cloudlysis_core::source::yaml::{Node, Span};
use cloudlysis_process::application::{self, ApplicationError, Diagnostics, TEST_FOLDERS};
use cloudlysis_simulator::Suite;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use url::Url;

/// Whether an application reads the file at this path, or reports that it is in a subfolder.
pub(crate) fn is_part(path: &str) -> bool {
    let is_json_test = is_test(path) && path.ends_with(".json");
    let without_subfolders = path
        .split_once('/')
        .zip(path.rsplit_once('/'))
        .map(|((folder, _), (_, name))| format!("{folder}/{name}"));
    let is_manifest = FileKind::of_path(without_subfolders.as_deref().unwrap_or(path)).is_some();
    (is_manifest && !is_json_test) || path.starts_with("schemas/")
}

fn is_in_subfolder(path: &str) -> bool {
    FileKind::of_path(path).is_none() && !path.starts_with("schemas/")
}

fn is_test(path: &str) -> bool {
    path.split_once('/').is_some_and(|(folder, _)| TEST_FOLDERS.contains(&folder))
}

#[derive(Debug)]
struct Document {
    /// As the editor spells it.
    uri: String,
    text: String,
}

#[derive(Debug, Default)]
pub(crate) struct Project {
    folder: PathBuf,
    overrides: Overrides,
    open: BTreeMap<String, Document>,
    manifests: Vec<SourceFile>,
    tests: Vec<SourceFile>,
    /// About the files that are not read.
    of_folder: Vec<Diagnostic>,
    /// `None` if a file has changed since the last check.
    findings: Option<Vec<Diagnostic>>,
    /// The source of types. It may be repaired, or from earlier texts.
    app: Option<Arc<App>>,
    is_app_current: bool,
}

impl Project {
    /// Other tools have an `app.yaml` or an `app.json` too.
    pub(crate) fn is_application(&self) -> bool {
        let has_name = |text: &str| {
            recovery::parse(text).is_some_and(|root| root.field("app").and_then(Node::as_text).is_some())
        };

        ["app.yaml", "app.json"].into_iter().any(|name| {
            let saved = std::fs::read_to_string(self.folder.join(name)).ok();
            let mut texts = saved.iter().chain(self.open.get(name).map(|document| &document.text));
            texts.any(|text| self.folder.join("aggregates").is_dir() || has_name(text))
        })
    }

    pub(crate) fn new(folder: PathBuf, overrides: Overrides) -> Self {
        Self { folder, overrides, ..Self::default() }
    }

    pub(crate) fn edit(&mut self, path: String, uri: &str, text: &str) {
        self.open.insert(path, Document { uri: uri.to_owned(), text: text.to_owned() });
    }

    pub(crate) fn close(&mut self, path: &str) {
        self.open.remove(path);
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    pub(crate) fn uri(&self, path: &str) -> String {
        match self.open.get(path) {
            Some(document) => document.uri.clone(),
            None => Url::from_file_path(self.folder.join(path)).map(String::from).unwrap_or_default(),
        }
    }

    pub(crate) fn manifests(&self) -> &[SourceFile] {
        &self.manifests
    }

    /// Its manifests, tests and simulations.
    pub(crate) fn files(&self) -> impl Iterator<Item = &SourceFile> {
        self.manifests.iter().chain(&self.tests)
    }

    /// Empty if there is no such file.
    pub(crate) fn text(&self, path: &str) -> &str {
        self.files().find(|file| file.path == path).map_or("", |file| &file.text)
    }

    /// Reads the folder again.
    pub(crate) fn refresh(&mut self) {
        let (saved, of_folder) = match application::read_all(&self.folder) {
            Ok((files, unread)) => (files, unread.iter().cloned().collect()),
            Err(error) => (Vec::new(), diagnostics_of(&error)),
        };
        self.of_folder = of_folder;
        self.report_open_files_in_subfolders();

        // Editors do not count a byte order mark.
        let saved = saved.iter().map(|file| (&file.path, file.text.trim_start_matches('\u{feff}')));
        let mut texts = BTreeMap::from_iter(saved);
        let open = self.open.iter().filter(|(path, _)| !is_in_subfolder(path));
        texts.extend(open.map(|(path, document)| (path, document.text.as_str())));

        let files =
            texts.into_iter().map(|(path, text)| SourceFile { path: path.clone(), text: text.to_owned() });
        let (tests, manifests): (Vec<_>, Vec<_>) = files.partition(|file| is_test(&file.path));
        self.is_app_current &= manifests == self.manifests;
        self.findings.take_if(|_| manifests != self.manifests || tests != self.tests);
        self.manifests = manifests;
        self.tests = tests;
    }

    pub(crate) fn diagnostics(&mut self) -> Vec<Diagnostic> {
        let findings = self.findings.take().unwrap_or_else(|| self.check());
        self.of_folder.iter().chain(&*self.findings.insert(findings)).cloned().collect()
    }

    /// `validate` reports the subfolder, which an editor cannot show.
    fn report_open_files_in_subfolders(&mut self) {
        for path in self.open.keys().filter(|path| is_in_subfolder(path)) {
            let of_subfolder =
                self.of_folder.iter().find(|finding| path.starts_with(&format!("{}/", finding.file)));
            self.of_folder
                .extend(of_subfolder.cloned().map(|finding| Diagnostic { file: path.clone(), ..finding }));
        }
    }

    fn check(&mut self) -> Vec<Diagnostic> {
        let (app, findings) = check(&self.manifests, &self.tests, &self.overrides);
        self.is_app_current |= app.is_some();
        self.app = app.or(self.app.take());
        findings
    }

    /// The findings that it would have with these files.
    pub(crate) fn findings_with(&self, files: &[SourceFile]) -> Vec<Diagnostic> {
        let (tests, manifests): (Vec<_>, Vec<_>) =
            files.iter().cloned().partition(|file| is_test(&file.path));
        check(&manifests, &tests, &self.overrides).1
    }

    /// The application, as far as it can be read.
    pub(crate) fn app(&mut self) -> Option<Arc<App>> {
        if !self.is_app_current {
            self.is_app_current = true;

            // Earlier types are better than none of a whole file.
            let can_drop =
                |path: &str| self.app.as_ref().is_none_or(|app| !app.sources.texts().contains_key(path));
            if let Some(repaired) = recovery::load(&self.manifests, &self.overrides, can_drop) {
                self.app = Some(Arc::new(repaired));
            }
        }
        self.app.clone()
    }
}

/// The application if it is valid, and the findings of `validate`.
fn check(
    manifests: &[SourceFile],
    tests: &[SourceFile],
    overrides: &Overrides,
) -> (Option<Arc<App>>, Vec<Diagnostic>) {
    let (app, mut warnings) = match application::load_files(manifests, overrides) {
        Ok((app, warnings)) => (Arc::new(app), warnings),
        Err(error) => return (None, diagnostics_of(&error)),
    };

    let errors = warnings.take_certain();
    warnings.append(Diagnostics::of(Suite::check(&app, manifests, tests), tests));
    (Some(app), errors.iter().flat_map(Diagnostics::iter).chain(warnings.iter()).cloned().collect())
}

fn diagnostics_of(error: &ApplicationError) -> Vec<Diagnostic> {
    if let ApplicationError::Diagnostics(diagnostics) = error {
        return diagnostics.iter().cloned().collect();
    }
    vec![Diagnostic::new("app.yaml", Span::default(), error.to_string())]
}
