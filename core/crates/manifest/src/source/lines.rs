//! The lines of the files of an application, so that a failure at run time can be shown in its line.

use super::SourceFile;
use cloudlysis_machine::CollectTree;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The text of each file, by its path.
#[derive(Clone, PartialEq, Eq)]
pub struct SourceLines(Arc<BTreeMap<String, String>>);

impl SourceLines {
    #[must_use]
    pub fn of(files: &[SourceFile]) -> Self {
        Self(Arc::new(files.iter().map(|file| (file.path.clone(), file.text.clone())).collect_tree()))
    }

    #[must_use]
    pub fn texts(&self) -> &BTreeMap<String, String> {
        &self.0
    }

    /// The text of a line. The first one has the number 1.
    #[must_use]
    pub fn get(&self, path: &str, number: usize) -> Option<&str> {
        self.0.get(path)?.lines().nth(number.checked_sub(1)?)
    }
}

/// Omits the texts, because the debug output of a machine can contain its application.
impl fmt::Debug for SourceLines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceLines").finish_non_exhaustive()
    }
}
