//! The manifests of an application as text: finds the line of a program, a case or a step.

use cloudlysis_core::manifest::{Diagnostic, SourceFile};
use cloudlysis_core::source::shorthand;
use cloudlysis_core::source::yaml::{Node, Span, Yaml};
use cloudlysis_core::wire::id::Name;
use std::fmt;

/// A line of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location {
    /// The path, relative to the application's folder.
    pub file: String,
    pub line: usize,
}

impl Location {
    pub(crate) fn of(file: &SourceFile, span: Span) -> Self {
        let line = file.text.bytes().take(span.start).filter(|byte| *byte == b'\n').count() + 1;
        Self { file: file.path.clone(), line }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

#[derive(Debug)]
pub(crate) struct Manifest {
    /// `aggregate`, `saga` and so on.
    pub(crate) kind: String,
    pub(crate) name: Name,
    pub(crate) source: SourceFile,
    pub(crate) root: Node,
}

impl Manifest {
    pub(crate) fn location(&self, span: Span) -> Location {
        Location::of(&self.source, span)
    }
}

#[derive(Debug)]
pub(crate) struct Sources(Vec<Manifest>);

impl Sources {
    /// `files` are those from which the application was loaded, so they are valid.
    pub(crate) fn of(files: &[SourceFile]) -> Self {
        let manifest = |source: &SourceFile| {
            // The folder names the kind: `sagas/order.yaml` is a `saga`. That field holds its name.
            let kind = source.path.split_once('/')?.0.strip_suffix('s')?;
            let root = shorthand::parse(&source.path, &source.text)?;
            let name = Name::parse(root.field(kind)?.to_json().as_str()?).ok()?;
            Some(Manifest { kind: kind.to_owned(), name, source: source.clone(), root })
        };
        Self(files.iter().filter_map(manifest).collect())
    }

    pub(crate) fn manifests(&self) -> &[Manifest] {
        &self.0
    }

    fn manifest(&self, kind: &str, name: &Name) -> Option<&Manifest> {
        self.0.iter().find(|manifest| manifest.kind == kind && manifest.name == *name)
    }

    /// The first line of a manifest.
    pub(crate) fn head(&self, kind: &str, name: &Name) -> Option<Location> {
        self.manifest(kind, name).map(|manifest| manifest.location(manifest.root.span))
    }

    /// A program as JSON text, to search in it. Empty if there is none.
    pub(crate) fn text(&self, kind: &str, name: &Name, section: &str, key: &str) -> String {
        let program = self.manifest(kind, name).and_then(|manifest| manifest.root.field(section)?.field(key));
        program.map(|program| program.to_json().to_string()).unwrap_or_default()
    }

    /// The line of a program, or of its case if it has several.
    pub(crate) fn program(
        &self,
        kind: &str,
        name: &Name,
        section: &str,
        key: &str,
        case: Option<usize>,
    ) -> Option<Location> {
        let manifest = self.manifest(kind, name)?;
        let Yaml::Map(programs) = &manifest.root.field(section)?.value else { return None };
        let (key, program) = programs.iter().find(|(other, _)| other.text == key)?;

        let cases = cases(program);
        let case = if cases.len() > 1 { case.and_then(|at| cases.get(at)) } else { None };
        Some(manifest.location(case.map_or(key.span, |case| case.span)))
    }

    /// The first line that requests a step of a saga.
    pub(crate) fn step(&self, saga: &Name, step: &Name) -> Option<Location> {
        let manifest = self.manifest("saga", saga)?;
        find_step(&manifest.root, step).map(|span| manifest.location(span))
    }
}

/// The position of the `name` of the first command or effect with this step name, at any depth in `node`.
fn find_step(node: &Node, step: &Name) -> Option<Span> {
    match &node.value {
        Yaml::Map(entries) => {
            let is_work = node.field("command").or_else(|| node.field("effect")).is_some();
            if is_work
                && let Some(name) = node.field("name")
                && name.to_json() == step.as_str()
            {
                return Some(name.span);
            }
            entries.iter().find_map(|(_, value)| find_step(value, step))
        }
        Yaml::List(items) => items.iter().find_map(|item| find_step(item, step)),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => None,
    }
}

/// The cases of a program in all forms in which it can be written.
pub(crate) fn cases(program: &Node) -> Vec<&Node> {
    match &program.field("cases").unwrap_or(program).value {
        Yaml::List(cases) => cases.iter().collect(),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) | Yaml::Map(_) => {
            vec![program]
        }
    }
}

/// Files of tests or simulations with errors.
#[derive(Debug)]
pub struct Invalid {
    /// All errors, in the order of the files.
    pub errors: Vec<Diagnostic>,
    pub files: Vec<SourceFile>,
}
