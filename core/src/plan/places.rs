//! Finds a manifest, or the line of one of its keys, in the files of an application.

use crate::manifest::App;
use crate::source::shorthand;
use crate::source::yaml::{Node, Yaml};
use crate::wire::id::Name;
use serde_json::Value;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Place {
    pub(super) file: String,
    pub(super) line: usize,
}

impl Place {
    /// The last of `keys` that the manifest of this kind and name has, one inside the other.
    pub(super) fn of(app: &App, kind: &str, name: &Name, keys: &[impl AsRef<str>]) -> Option<Self> {
        let (file, manifest) = find(app, kind, name)?;
        let mut found = (entry(&manifest, kind)?.0, &manifest);
        for key in keys {
            let Some(inner) = entry(found.1, key.as_ref()) else { break };
            found = inner;
        }
        Some(Self::at(app, file, found.0))
    }

    /// The place of a byte.
    pub(super) fn at(app: &App, file: &str, offset: usize) -> Self {
        let text = app.sources.texts().get(file).map_or("", String::as_str);
        let line = 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
        Self { file: file.to_owned(), line }
    }

    /// Reads `FILE:LINE`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (file, line) = text.rsplit_once(':')?;
        Some(Self { file: file.to_owned(), line: line.parse().ok()? })
    }
}

/// The manifest of this kind and name in its long form, or null.
pub(super) fn manifest_of(app: &App, kind: &str, name: &Name) -> Value {
    find(app, kind, name).map(|(_, manifest)| manifest.to_json()).unwrap_or_default()
}

fn find<'a>(app: &'a App, kind: &str, name: &Name) -> Option<(&'a str, Node)> {
    // The file usually has the name of its manifest. Then no other one is parsed.
    let prefix = format!("{kind}s/{name}.");
    let likely =
        app.sources.texts().range(prefix.clone()..).take_while(|(file, _)| file.starts_with(&prefix));
    let others = app
        .sources
        .texts()
        .iter()
        .filter(|(file, text)| file.starts_with(kind) && text.contains(name.as_str()));

    let mut manifests =
        likely.chain(others).filter_map(|(file, text)| Some((file.as_str(), shorthand::parse(file, text)?)));
    manifests
        .find(|(_, manifest)| entry(manifest, kind).is_some_and(|(_, own)| own.to_json() == name.as_str()))
}

/// The position of a key, and its value.
fn entry<'n>(node: &'n Node, key: &str) -> Option<(usize, &'n Node)> {
    let Yaml::Map(entries) = &node.value else { return None };
    entries.iter().find(|(own, _)| own.text == key).map(|(own, value)| (own.span.start, value))
}
