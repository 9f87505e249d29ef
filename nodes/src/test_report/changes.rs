//! Finds out which files of an application were changed, by polling their times and sizes: this works for all file systems
//! and editors.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// How often the files are looked at.
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The time and the size of each YAML file, by its path in the folder.
type Files = BTreeMap<PathBuf, (Option<SystemTime>, u64)>;

/// The files of an application as they were when its tests ran.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Snapshot(Files);

impl Snapshot {
    /// Reads the folder and the folders in it. What cannot be read counts as absent.
    pub(crate) fn of(folder: &Path) -> Self {
        let mut files = Files::new();
        for path in entries(folder) {
            if path.is_dir() {
                for inner in entries(&path) {
                    add(folder, inner, &mut files);
                }
            } else {
                add(folder, path, &mut files);
            }
        }
        Self(files)
    }

    /// The files that were added, changed or removed since this snapshot.
    fn changed(&self, now: &Self) -> Vec<String> {
        let differs = |path: &&PathBuf| self.0.get(*path) != now.0.get(*path);
        let removed = self.0.keys().filter(|path| !now.0.contains_key(*path));
        now.0.keys().chain(removed).filter(differs).map(|path| path.display().to_string()).collect()
    }

    /// Waits until files have changed, and nothing changes any more. Returns their names, and the new snapshot.
    pub(crate) async fn next_change(&self, folder: &Path) -> (Vec<String>, Self) {
        let mut last = self.clone();
        loop {
            tokio::time::sleep(POLL_EVERY).await;
            let now = Self::of(folder);
            let changed = self.changed(&now);
            let is_stable = now == last;
            if is_stable && !changed.is_empty() {
                return (changed, now);
            }
            last = now;
        }
    }
}

/// The paths in a folder, without those that cannot be read.
fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Adds the file at `path` if it is a YAML file.
fn add(folder: &Path, path: PathBuf, files: &mut Files) {
    let is_yaml = path.extension().is_some_and(|extension| extension == "yaml" || extension == "yml");
    if let Ok(metadata) = fs::metadata(&path).as_ref()
        && is_yaml
        && metadata.is_file()
    {
        let name = path.strip_prefix(folder).map_or_else(|_| path.clone(), Path::to_path_buf);
        files.insert(name, (metadata.modified().ok(), metadata.len()));
    }
}
