//! The text files of the repository.

use crate::tokens::tokens;
use std::fs;
use std::path::Path;
use std::sync::{LazyLock, OnceLock};

/// What tools create. In a worktree, `.git` is a file that contains an absolute path.
const SKIPPED: [&str; 7] =
    ["target", ".git", ".cloudlysis", "corpus", "artifacts", "node_modules", "test-results"];

pub(crate) struct File {
    /// Relative to the workspace, with forward slashes.
    pub(crate) path: String,
    pub(crate) text: String,
    tokens: OnceLock<Vec<&'static str>>,
}

impl File {
    /// Most tests need them, so they are split only once.
    pub(crate) fn tokens(&'static self) -> &'static [&'static str] {
        self.tokens.get_or_init(|| tokens(&self.text))
    }

    /// Whether the whole file is test code.
    pub(crate) fn is_test(&self) -> bool {
        self.path.split('/').any(|part| matches!(part, "tests" | "tests.rs" | "benches"))
    }

    /// Whether a tool has written it, or it is an unchanged copy from the folder of an old release.
    pub(crate) fn is_generated_or_released(&self) -> bool {
        let is_generated = self.text.lines().next().is_some_and(|line| line.contains("@generated"));
        let in_released = self.path.strip_prefix("nodes/tests/released/");
        is_generated || in_released.is_some_and(|rest| rest.contains('/'))
    }
}

pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("the workspace")
}

pub(crate) fn files() -> &'static [File] {
    static FILES: LazyLock<Vec<File>> = LazyLock::new(|| {
        let mut files = Vec::new();
        collect(root(), &mut files);
        assert!(files.len() > 100, "{} files found", files.len());

        files.sort_by(|a, b| a.path.cmp(&b.path));
        files
    });
    &FILES
}

pub(crate) fn sources() -> impl Iterator<Item = &'static File> {
    files().iter().filter(|file| file.path.ends_with(".rs"))
}

pub(crate) fn text_of(path: &str) -> &'static str {
    let file = files().iter().find(|file| file.path == path);
    &file.unwrap_or_else(|| panic!("{path} is missing")).text
}

fn collect(folder: &Path, files: &mut Vec<File>) {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    for entry in entries {
        let path = entry.expect("an entry").path();
        if SKIPPED.iter().any(|name| path.ends_with(name)) {
            continue;
        }

        if path.is_dir() {
            collect(&path, files);
        } else if let Ok(text) = fs::read_to_string(&path) {
            let path = path.strip_prefix(root()).expect("inside").to_string_lossy().replace('\\', "/");
            files.push(File { path, text, tokens: OnceLock::new() });
        }
    }
}
