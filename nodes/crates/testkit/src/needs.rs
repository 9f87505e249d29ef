//! What gated tests need besides Rust. Each function fails the test if it is missing, and says how to get it.

use std::env;
use std::path::{Path, PathBuf};

const NATS_SERVER: &str = "CLOUDLYSIS_TEST_NATS_SERVER";

/// Checks that a program is installed.
pub fn program(name: &str) {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_installed = env::split_paths(&path).any(|folder| folder.join(name).is_file());
    assert!(is_installed, "this test needs the program `{name}`, which is not in PATH");
}

/// The original `nats-server`.
pub fn original_nats_server() -> PathBuf {
    path_in(NATS_SERVER, ".ci/nats-server")
}

/// The original `nats-server` if the environment names it, and otherwise ours.
pub fn nats_server_or(ours: &str) -> PathBuf {
    if env::var_os(NATS_SERVER).is_some() { original_nats_server() } else { PathBuf::from(ours) }
}

/// The program `cloudlysis` of the last release.
pub fn last_release() -> PathBuf {
    path_in("CLOUDLYSIS_TEST_LAST_RELEASE", ".ci/last-release")
}

/// The folder with the compiled tests of async-nats.
pub fn async_nats_suite() -> PathBuf {
    path_in("CLOUDLYSIS_TEST_ASYNC_NATS_SUITE", ".ci/async-nats-suite")
}

/// The path in an environment variable. `script` is the script that prints such a path.
fn path_in(variable: &str, script: &str) -> PathBuf {
    let advice = format!("set {variable}=\"$({script})\"");
    let path = env::var(variable).unwrap_or_else(|_| panic!("this test needs another program: {advice}"));
    assert!(Path::new(&path).exists(), "{path:?} does not exist: {advice}");
    PathBuf::from(path)
}
