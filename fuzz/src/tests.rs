//! Replays the saved inputs: the hand-written seeds, and everything that the fuzzer has found.

use super::TARGETS;
use std::path::{Path, PathBuf};
use std::{fs, panic};

fn seeds() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds")
}

fn paths_in(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    paths
}

#[test]
fn every_target_has_saved_inputs_and_passes_them() {
    let mut failed = Vec::new();
    for (name, run) in TARGETS {
        let inputs = paths_in(&seeds().join(name));
        assert!(!inputs.is_empty(), "the target `{name}` has no seeds");

        for input in inputs {
            let data = fs::read(&input).expect("a seed is a file");
            if panic::catch_unwind(|| run(&data)).is_err() {
                failed.push(input);
            }
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
}

#[test]
fn every_folder_of_seeds_belongs_to_a_target() {
    for folder in paths_in(&seeds()) {
        assert!(TARGETS.iter().any(|(name, _)| folder.ends_with(name)), "{}", folder.display());
    }
}
