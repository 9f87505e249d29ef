//! The documents that the editor has open, and their applications. Other documents are ignored.

use crate::cursor::Cursor;
use crate::positions::Lines;
use crate::project::{Project, is_part};
use crate::{completion, hover};
use cloudlysis_core::manifest::{Diagnostic, Overrides};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use url::Url;

#[derive(Debug)]
pub struct Server {
    overrides: Overrides,
    /// By their folders.
    projects: BTreeMap<PathBuf, Project>,
    /// The diagnostics that the editor has, by URI.
    published: BTreeMap<String, Vec<Value>>,
}

impl Server {
    #[must_use]
    pub const fn new(overrides: Overrides) -> Self {
        Self { overrides, projects: BTreeMap::new(), published: BTreeMap::new() }
    }

    /// The possible application of a document, and its path in there.
    fn locate(&mut self, uri: &Value) -> Option<(&mut Project, String)> {
        let file = Url::parse(uri.as_str()?).ok()?.to_file_path().ok()?;
        let places = file
            .ancestors()
            .skip(1)
            .take(2)
            .filter_map(|folder| Some((folder, file.strip_prefix(folder).ok()?.to_str()?)));
        // `sagas/app.yaml` could be either.
        let (folder, path) = places
            .filter(|(_, path)| is_part(path))
            .max_by_key(|(folder, _)| folder.join("app.yaml").exists())?;

        let project = self
            .projects
            .entry(folder.to_owned())
            .or_insert_with(|| Project::new(folder.to_owned(), self.overrides.clone()));
        Some((project, path.to_owned()))
    }

    pub fn notify(&mut self, method: &str, params: &Value) {
        let document = &params["textDocument"];
        let Some((project, path)) = self.locate(&document["uri"]) else { return };

        let changed = match method {
            "textDocument/didOpen" => Some(document),
            "textDocument/didChange" => {
                params["contentChanges"].as_array().and_then(|changes| changes.last())
            }
            "textDocument/didClose" => return project.close(&path),
            _ => None,
        };
        if let Some((uri, text)) =
            document["uri"].as_str().zip(changed.and_then(|changed| changed["text"].as_str()))
        {
            project.edit(path, uri, text);
        }
    }

    /// `None` if the method is not supported.
    pub fn request(&mut self, method: &str, params: &Value) -> Option<Value> {
        let respond = match method {
            "textDocument/completion" => completion::complete,
            "textDocument/hover" => hover::hover,
            "textDocument/definition" => hover::definition,
            _ => return None,
        };

        let result = self.locate(&params["textDocument"]["uri"]).and_then(|(project, path)| {
            project.is_application().then(|| project.refresh())?;
            let text = project.text(&path);
            let cursor = Cursor::at(&path, text, Lines::of(text).offset(&params["position"])?)?;
            respond(project, &cursor)
        });
        Some(result.unwrap_or_default())
    }

    /// The parameters of `publishDiagnostics` for each file whose diagnostics have changed since the last call.
    pub fn changed_diagnostics(&mut self) -> Vec<Value> {
        self.projects.retain(|_, project| project.is_open());

        let mut current = BTreeMap::<String, Vec<Value>>::new();
        for project in self.projects.values_mut().filter(|project| project.is_application()) {
            project.refresh();
            for of_file in project.diagnostics().chunk_by(|one, next| one.file == next.file) {
                let path = &of_file[0].file;
                let lines = Lines::of(project.text(path));
                current
                    .entry(project.uri(path))
                    .or_default()
                    .extend(of_file.iter().map(|one| to_json(one, &lines)));
            }
        }

        let none = Vec::new();
        let cleared = self.published.keys().filter(|uri| !current.contains_key(*uri)).map(|uri| (uri, &none));
        let changed =
            current.iter().filter(|(uri, diagnostics)| self.published.get(*uri) != Some(diagnostics));
        let params = cleared
            .chain(changed)
            .map(|(uri, diagnostics)| json!({ "uri": uri, "diagnostics": diagnostics }))
            .collect();

        self.published = current;
        params
    }
}

fn to_json(diagnostic: &Diagnostic, lines: &Lines<'_>) -> Value {
    const ERROR: u8 = 1;
    const WARNING: u8 = 2;

    let Diagnostic { span, message, help, is_warning, .. } = diagnostic;
    json!({
        "range": lines.range(*span),
        "severity": if *is_warning { WARNING } else { ERROR },
        "source": "cloudlysis",
        "message": help.as_ref().map_or_else(|| message.clone(), |help| format!("{message}\nhelp: {help}")),
    })
}
