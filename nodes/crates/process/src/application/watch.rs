//! Notices when the manifests of an application were saved.
//!
//! ```text
//! every POLL_EVERY: list names, sizes and modification times ─ different ─► list again ─ the same twice ─► changed
//! ```
//!
//! Polling also works on network folders, and with editors that replace a file instead of writing to it. Two equal lists in
//! a row mean that no file is being written. YAML files are watched, and the JSON files in `schemas`. Hidden files, such as
//! those of editors, are ignored.
//!
//! Limit: `FILES_MAX` files.

use super::folder::{ACCESS, Extension, FOLDERS, IN_JSON, SCHEMAS};
use cloudlysis_core::source::suggest::closest;
use cloudlysis_io_nats::task;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use thiserror::Error;

/// The interval between two lists.
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The maximum number of files in the folder of an application, including those that are ignored.
const FILES_MAX: usize = 2_000;

/// The folder has too many files.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the folder of the application has more than {FILES_MAX} files")]
pub struct TooManyFiles;

/// The files that can be manifests, with modification time and size.
type Listing = BTreeMap<PathBuf, Option<(SystemTime, u64)>>;

/// Watches the folder of an application.
#[derive(Debug)]
pub struct Watch {
    folder: PathBuf,
    /// The files when they were last reported.
    reported: Listing,
}

impl Watch {
    /// Starts to watch. Later changes are reported.
    ///
    /// # Errors
    /// If the folder has too many files.
    pub fn start(folder: &Path) -> Result<Self, TooManyFiles> {
        Ok(Self { folder: folder.to_owned(), reported: list(folder)? })
    }

    /// Waits until manifests were saved, and are not being written.
    ///
    /// # Errors
    /// If the folder has too many files.
    pub async fn changed(&mut self) -> Result<(), TooManyFiles> {
        let mut previous = self.reported.clone();
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            let folder = self.folder.clone();
            // A network folder can be slow. An error means that the runtime shuts down.
            let Ok(current) = task::blocking(move || list(&folder)).await else { continue };
            let current = current?;
            let is_stable = current == previous;
            if is_stable && current != self.reported {
                self.reported = current;
                return Ok(());
            }
            previous = current;
        }
    }
}

/// Lists the watched files in the folder of an application, and in its folders of manifests. What cannot be read counts as
/// missing; the reader of the manifests reports it.
fn list(application: &Path) -> Result<Listing, TooManyFiles> {
    let mut files = Listing::new();
    let mut count = 0;
    let mut folders = vec![application.to_owned()];
    while let Some(folder) = folders.pop() {
        let readable_entries = fs::read_dir(&folder).into_iter().flatten().flatten();
        for entry in readable_entries {
            count += 1;
            if count > FILES_MAX {
                return Err(TooManyFiles);
            }

            let path = entry.path();
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if name.starts_with('.') {
                continue;
            }

            let is_yaml = Extension::of(&name) != Extension::Other;
            let is_json = name.ends_with(".json")
                && (folder != application || IN_JSON.iter().any(|(json, _)| *json == name));
            if is_yaml || is_json {
                let state = time_and_size(&path);
                files.insert(path, state);
            } else if folder == application && is_watched_folder(&name) {
                folders.push(path);
            }
        }
    }
    Ok(files)
}

/// A folder with a mistyped name is watched too, so that the reader of the manifests reports it.
fn is_watched_folder(name: &str) -> bool {
    name == SCHEMAS || name == ACCESS || closest(&name.to_lowercase(), FOLDERS).is_some()
}

fn time_and_size(file: &Path) -> Option<(SystemTime, u64)> {
    let metadata = fs::metadata(file).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path, name: &str, text: &str) {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        fs::write(path, text).expect("written");
    }

    #[test]
    fn only_changes_of_manifests_are_noticed() {
        let dir = tempfile::tempdir().expect("a directory");
        write(dir.path(), "app.yaml", "app: shop");
        let before = list(dir.path()).expect("a few files");
        for ignored in ["README.md", ".app.yaml.swp", ".cloudlysis/a.yaml", "data/a.yaml", "sagas/a.txt"] {
            write(dir.path(), ignored, "text");
        }
        assert_eq!(list(dir.path()).expect("a few files"), before);
        let mut known = vec![before];
        for (name, text) in [
            ("app.yaml", "app: other"),
            ("sagas/a.yaml", "saga: a"),
            ("effects/b.yml", ""),
            ("saga/b.yaml", ""),
        ] {
            write(dir.path(), name, text);
            let current = list(dir.path()).expect("a few files");
            assert!(!known.contains(&current), "{name}");
            known.push(current);
        }
        fs::rename(dir.path().join("sagas/a.yaml"), dir.path().join("sagas/c.yaml")).expect("renamed");
        assert!(!known.contains(&list(dir.path()).expect("a few files")), "a file was renamed");
    }

    #[tokio::test(start_paused = true)]
    async fn a_file_is_reported_when_it_is_no_longer_written() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut watch = Watch::start(dir.path()).expect("a few files");
        let writes = async {
            let mut text = String::new();
            for _ in 0..5 {
                text.push_str("app: shop\n");
                write(dir.path(), "app.yaml", &text);
                // At least one write lies between two lists.
                tokio::time::sleep(POLL_EVERY / 2).await;
            }
            text.len()
        };
        let size = async {
            watch.changed().await.expect("a few files");
            fs::metadata(dir.path().join("app.yaml")).expect("a file").len()
        };
        let (written, reported) = tokio::join!(writes, size);
        assert_eq!(reported, written as u64);
    }

    #[test]
    fn a_folder_with_too_many_files_is_refused() {
        let dir = tempfile::tempdir().expect("a directory");
        (0..=FILES_MAX).for_each(|number| write(dir.path(), &format!("{number}.txt"), ""));
        assert_eq!(list(dir.path()), Err(TooManyFiles));
    }
}
