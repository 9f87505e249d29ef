//! The documents that the editor has open, and their applications. Other documents are ignored.

use crate::cursor::Cursor;
use crate::positions::Lines;
use crate::project::{Project, is_part};
use crate::{completion, hover, occurrences, rename};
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
    /// Whether the editor shows Markdown in a hover.
    has_markdown: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RequestError {
    Unsupported,
    /// With the reason, for the user.
    Refused(String),
}

impl Server {
    #[must_use]
    pub const fn new(overrides: Overrides) -> Self {
        Self { overrides, projects: BTreeMap::new(), published: BTreeMap::new(), has_markdown: false }
    }

    /// The result of the request `initialize`.
    pub fn initialize(&mut self, params: &Value) -> Value {
        let of_editor = &params["capabilities"]["textDocument"];
        let formats = of_editor["hover"]["contentFormat"].as_array();
        self.has_markdown = formats.is_some_and(|formats| formats.contains(&json!("markdown")));

        let can_prepare = of_editor["rename"]["prepareSupport"] == true;
        json!({ "capabilities": {
            "textDocumentSync": { "openClose": true, "change": 1 },
            "completionProvider": { "triggerCharacters": [".", "?"] },
            "hoverProvider": true,
            "definitionProvider": true,
            "referencesProvider": true,
            "renameProvider": if can_prepare { json!({ "prepareProvider": true }) } else { json!(true) },
        } })
    }

    /// The possible application of a document, and its path in there.
    fn locate(&mut self, uri: &Value) -> Option<(&mut Project, String)> {
        // Editors open an earlier revision of a file under another scheme, such as `git:`.
        let file =
            Url::parse(uri.as_str()?).ok().filter(|url| url.scheme() == "file")?.to_file_path().ok()?;
        let places = file
            .ancestors()
            .skip(1)
            .filter_map(|folder| Some((folder, file.strip_prefix(folder).ok()?.to_str()?)));
        // `sagas/app.yaml` could be either.
        let (folder, path) = places
            .filter(|(_, path)| is_part(path))
            .min_by_key(|(folder, _)| !folder.join("app.yaml").exists())?;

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

    /// # Errors
    /// If the method is not supported, or if a rename is refused.
    pub fn request(&mut self, method: &str, params: &Value) -> Result<Value, RequestError> {
        const METHODS: [&str; 6] =
            ["completion", "hover", "definition", "references", "prepareRename", "rename"];
        let method = method.strip_prefix("textDocument/").filter(|method| METHODS.contains(method));
        let method = method.ok_or(RequestError::Unsupported)?;

        let has_markdown = self.has_markdown;
        let Some((project, path, offset)) = self.position_in(params) else { return Ok(Value::Null) };
        let cursor = |project: &Project| Cursor::at(&path, project.text(&path), offset);

        let result = match method {
            "completion" => cursor(project).and_then(|cursor| completion::complete(project, &cursor)),
            "hover" => cursor(project).and_then(|cursor| hover::hover(project, &cursor, has_markdown)),
            "definition" => cursor(project).and_then(|cursor| hover::definition(project, &cursor)),
            "references" => {
                occurrences::find(project, &path, offset, params["context"]["includeDeclaration"] != false)
            }
            "prepareRename" => Some(rename::prepare(project, &path, offset).map_err(RequestError::Refused)?),
            _ => {
                let name = params["newName"].as_str().unwrap_or_default();
                Some(rename::rename(project, &path, offset, name).map_err(RequestError::Refused)?)
            }
        };
        Ok(result.unwrap_or_default())
    }

    /// The application, the file and the offset that a request is about.
    fn position_in(&mut self, params: &Value) -> Option<(&mut Project, String, usize)> {
        let (project, path) = self.locate(&params["textDocument"]["uri"])?;
        project.is_application().then(|| project.refresh())?;

        let offset = Lines::of(project.text(&path)).offset(&params["position"])?;
        Some((project, path, offset))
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
