//! Compatibility tests: data and interfaces of earlier releases still work. There is one folder for each release, named
//! after its commit.
//!
//! | in the folder | what it tests |
//! |---|---|
//! | `check.py`, `data-*.tar.xz`, `app/` | data directories of the release open without loss, and their work continues |
//! | `backup.tar.xz`, from `a1f0132` on | a backup of the release is restored |
//! | `surface.py`, `surface.json` | verbs, flags, settings, metrics and gRPC fields of the release still exist |
//! | `examples/` | the example applications of the release are valid; `examples/native` builds and runs the native one |
//!
//! The files of a release are never changed, because users have the same files.

use cloudlysis_testkit::needs;
use std::path::{Path, PathBuf};
use std::process::Command;

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

fn releases() -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let entries = folder.read_dir().expect("a folder").map(|entry| entry.expect("an entry").path());
    let mut releases: Vec<PathBuf> = entries.filter(|path| path.is_dir()).collect();
    releases.sort();
    assert!(!releases.is_empty(), "{} has no releases", folder.display());
    releases
}

/// Runs a script of every release with this build's binary.
fn run_in_every_release(script: &str, arguments: &[&str]) {
    for program in ["python3", "tar", "xz"] {
        needs::program(program);
    }

    for release in releases() {
        let output = Command::new("python3")
            .arg(release.join(script))
            .args(arguments)
            .env("CLOUDLYSIS", env!("CARGO_BIN_EXE_cloudlysis"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .output()
            .expect("Python 3 is installed");

        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}/{script}:\n{stdout}{stderr}", release.display());
    }
}

#[test]
#[ignore = "needs Python, tar and xz"]
fn data_of_earlier_releases_still_works() {
    run_in_every_release("check.py", &[]);
}

#[test]
#[ignore = "needs Python, tar and xz"]
fn interfaces_of_earlier_releases_still_exist() {
    run_in_every_release("surface.py", &[PROJECT]);
}
