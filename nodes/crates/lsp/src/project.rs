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

/// Whether an application reads the file at this path.
pub(crate) fn is_part(path: &str) -> bool {
    let is_json_test = is_test(path) && path.ends_with(".json");
    (FileKind::of_path(path).is_some() && !is_json_test) || path.starts_with("schemas/")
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

    /// Empty if there is no such file.
    pub(crate) fn text(&self, path: &str) -> &str {
        self.manifests.iter().chain(&self.tests).find(|file| file.path == path).map_or("", |file| &file.text)
    }

    /// Reads the folder again.
    pub(crate) fn refresh(&mut self) {
        let (saved, of_folder) = match application::read_all(&self.folder) {
            Ok((files, unread)) => (files, unread.iter().cloned().collect()),
            Err(error) => (Vec::new(), diagnostics_of(&error)),
        };
        self.of_folder = of_folder;

        // Editors do not count a byte order mark.
        let saved = saved.iter().map(|file| (&file.path, file.text.trim_start_matches('\u{feff}')));
        let mut texts = BTreeMap::from_iter(saved);
        texts.extend(self.open.iter().map(|(path, document)| (path, document.text.as_str())));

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

    fn check(&mut self) -> Vec<Diagnostic> {
        let (app, mut warnings) = match application::load_files(&self.manifests, &self.overrides) {
            Ok(loaded) => loaded,
            Err(error) => return diagnostics_of(&error),
        };
        let app = self.app.insert(Arc::new(app));
        self.is_app_current = true;

        let errors = warnings.take_certain();
        warnings.append(Diagnostics::of(Suite::check(app, &self.manifests, &self.tests), &self.tests));
        errors.iter().flat_map(Diagnostics::iter).chain(warnings.iter()).cloned().collect()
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

fn diagnostics_of(error: &ApplicationError) -> Vec<Diagnostic> {
    if let ApplicationError::Diagnostics(diagnostics) = error {
        return diagnostics.iter().cloned().collect();
    }
    vec![Diagnostic::new("app.yaml", Span::default(), error.to_string())]
}
