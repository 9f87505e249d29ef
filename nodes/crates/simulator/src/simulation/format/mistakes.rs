//! `mistakes` of a simulation: changes to a manifest that the rules should find. No file is changed.

use super::text_field;
use crate::sources::Location;
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::{Node, Span};
use std::collections::BTreeMap;
use thiserror::Error;

/// Replaces a text in a manifest.
#[derive(Clone, Debug)]
pub struct Mistake {
    file: String,
    replace: String,
    with: String,
}

#[derive(Debug, Error)]
pub enum PlantError {
    #[error("`file`: the application has no manifest {0}")]
    NoFile(String),
    #[error("`replace`: the string must be in {file} once, but it is there {count} times")]
    NotOnce { file: String, count: usize },
}

impl Mistake {
    /// Changes the text of the manifest, and returns the line where the replaced text begins in the file on disk.
    ///
    /// # Errors
    /// When the manifest does not contain the text exactly once.
    pub fn plant(&self, manifests: &mut [SourceFile]) -> Result<Location, PlantError> {
        let file = manifests.iter_mut().find(|file| file.path == self.file);
        let file = file.ok_or_else(|| PlantError::NoFile(self.file.clone()))?;
        file.text = file.text.replace("\r\n", "\n");

        let found: Vec<usize> = file.text.match_indices(&self.replace).map(|(at, _)| at).collect();
        let [start] = found[..] else {
            return Err(PlantError::NotOnce { file: self.file.clone(), count: found.len() });
        };
        file.text.replace_range(start..start + self.replace.len(), &self.with);

        // This comes before the padding, which can move the new text down.
        let location = Location::of(file, Span { start, end: start });

        // The report of a failure cites lines of the manifest, and the user looks them up in the file on disk. So each
        // line that the replacement removed is padded with an empty one: the later lines keep their numbers.
        let removed_lines =
            self.replace.matches('\n').count().saturating_sub(self.with.matches('\n').count());
        let last_line_start = file.text[..start + self.with.len()].rfind('\n').map_or(0, |at| at + 1);
        file.text.insert_str(last_line_start, &"\n".repeat(removed_lines));
        Ok(location)
    }
}

pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> BTreeMap<String, Mistake> {
    let mut mistakes = BTreeMap::new();
    for (key, node) in reader.entries(node) {
        let mut fields = Fields::of(node, "mistake", reader);
        let texts = ["file", "replace", "with"].map(|name| text_field(name, &mut fields, reader));
        fields.finish(reader);
        if let [Some(file), Some(replace), Some(with)] = texts {
            mistakes.insert(key.text.clone(), Mistake { file, replace, with });
        }
    }
    mistakes
}
