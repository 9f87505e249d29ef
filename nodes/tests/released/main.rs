//! Compatibility tests: data and interfaces of earlier releases still work. There is one folder for each release, named
//! after its commit.
//!
//! | in the folder | what it tests |
//! |---|---|
//! | `check.py`, `data-*.tar.xz`, `app/` | data directories of the release open without loss, and their work continues |
//! | `backup.tar.xz`, from `a1f0132` on | a backup of the release is restored |
//! | `members/`, from `2fb01c52` on | children, jobs, unique values, webhooks, batches and journals in streams open without loss |
//! | `deployed/`, from `0763611b` on | `serve all` and its backup open without loss, with open instances of two deployed versions |
//! | `surface.py`, `surface.json` | verbs, flags, settings, metrics and gRPC fields of the release still exist |
//! | `examples/` | the example applications of the release are valid; `examples/native` builds and runs the native one |
//!
//! The files of a release are never changed, because users have the same files. Stored data ages, so `then.py` sets the
//! clock of the program to the day on which the data was written.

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

/// Runs a script with this build's binary, in every release that has it.
fn run_in_releases(script: &str, arguments: &[&str], releases_min: usize) {
    for program in ["python3", "tar", "xz", "cc"] {
        needs::program(program);
    }

    let scripts = releases().into_iter().map(|release| release.join(script));
    let scripts: Vec<PathBuf> = scripts.filter(|script| script.exists()).collect();
    assert!(scripts.len() >= releases_min, "only these releases have {script}: {scripts:?}");

    for script in scripts {
        let output = Command::new("python3")
            .arg(&script)
            .args(arguments)
            .env("CLOUDLYSIS", env!("CARGO_BIN_EXE_cloudlysis"))
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .output()
            .expect("Python 3 is installed");

        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{}:\n{stdout}{stderr}", script.display());
    }
}

#[test]
#[ignore = "needs Python, tar and xz"]
fn data_of_earlier_releases_still_works() {
    run_in_releases("check.py", &[], releases().len());
}

#[test]
#[ignore = "needs Python, tar and xz"]
fn installations_of_earlier_releases_still_work() {
    run_in_releases("members/check.py", &[], 2);
}

#[test]
#[ignore = "needs Python, tar and xz"]
fn deployed_versions_of_earlier_releases_still_work() {
    run_in_releases("deployed/check.py", &[], 1);
}

#[test]
#[ignore = "needs Python, tar and xz"]
fn interfaces_of_earlier_releases_still_exist() {
    run_in_releases("surface.py", &[PROJECT], releases().len());
}
