//! Creates and compiles a package with the tests of async-nats, in the `target` directory.
//!
//! async-nats is a dependency, so Cargo has already downloaded and verified its package, which contains the tests. They are
//! copied to a separate package that depends on the published crate, and on [`nats-server`](../nats-server/src/lib.rs),
//! which starts servers.

use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

/// The parts of the published manifest that the tests need.
const MANIFEST: &str = include_str!("package.toml");

/// A test executable.
#[derive(Clone, Debug)]
pub(crate) struct Executable {
    /// The name of the file that contains the tests.
    pub(crate) file: String,
    pub(crate) path: PathBuf,
}

/// The working directory of the tests. They use relative paths for certificates and configurations.
pub(crate) fn dir() -> PathBuf {
    workspace().join("target").join("async-nats-tests")
}

/// Copies and compiles the tests. Cargo prints its progress to stderr.
pub(crate) fn build() -> Vec<Executable> {
    let dir = dir();
    let (tests, source) = (dir.join("tests"), published_package());
    if tests.exists() {
        fs::remove_dir_all(&tests).expect("the tests of an earlier run are deleted");
    }
    copy(&source.join("tests"), &tests);
    fs::create_dir_all(dir.join("src")).expect("a directory");
    write(&dir.join("src").join("lib.rs"), "");
    let server_crate = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/async_nats/nats-server");
    let server_crate = server_crate.to_str().expect("a path that is text");
    write(&dir.join("Cargo.toml"), &MANIFEST.replace("NATS_SERVER", server_crate));
    // With the same versions as in the workspace, compiled dependencies are reused.
    fs::copy(workspace().join("Cargo.lock"), dir.join("Cargo.lock")).expect("the versions are copied");
    compile(&dir)
}

fn compile(dir: &Path) -> Vec<Executable> {
    let built = cargo()
        .args(["test", "--no-run", "--message-format", "json-render-diagnostics", "--manifest-path"])
        .arg(dir.join("Cargo.toml"))
        .env("CARGO_TARGET_DIR", workspace().join("target"))
        .stderr(Stdio::inherit())
        .output()
        .expect("cargo starts");
    assert!(built.status.success(), "the tests of async-nats do not compile");
    let text = String::from_utf8(built.stdout).expect("cargo writes text");
    let messages = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let executables = messages.filter_map(|message| {
        let (target, path) = (&message["target"], message["executable"].as_str()?);
        let is_test = target["kind"][0] == "test";
        is_test.then(|| Executable {
            file: target["name"].as_str().unwrap_or_default().to_owned(),
            path: PathBuf::from(path),
        })
    });
    let mut executables: Vec<_> = executables.collect();
    executables.sort_by(|a, b| a.file.cmp(&b.file));
    executables
}

/// The directory of the downloaded async-nats package.
fn published_package() -> PathBuf {
    let output = cargo()
        .args(["metadata", "--format-version", "1", "--locked", "--manifest-path"])
        .arg(workspace().join("Cargo.toml"))
        .stderr(Stdio::inherit())
        .output()
        .expect("cargo starts");
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo writes JSON");
    let packages = metadata["packages"].as_array().expect("packages");
    let package =
        packages.iter().find(|package| package["name"] == "async-nats").expect("async-nats is a dependency");
    let manifest = Path::new(package["manifest_path"].as_str().expect("a path"));
    manifest.parent().expect("a manifest is in a directory").to_owned()
}

fn cargo() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    // These variables of the outer Cargo describe another package. `ring` is built again when one of them changes, and then
    // the next `cargo test` would compile all that depends on it.
    let is_outer =
        |name: &str| name.starts_with("CARGO_PKG") || ["CARGO_MANIFEST_DIR", "OUT_DIR"].contains(&name);
    for (name, _) in env::vars().filter(|(name, _)| is_outer(name)) {
        cargo.env_remove(name);
    }
    cargo
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the package is in the workspace").to_owned()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("the package contains its tests") {
        let entry = entry.expect("an entry");
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to);
        } else {
            fs::copy(&from, &to).unwrap_or_else(|error| panic!("cannot copy {}: {error}", from.display()));
        }
    }
}

fn write(path: &Path, text: &str) {
    fs::write(path, text).unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
}
