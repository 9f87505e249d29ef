//! The compiled tests of async-nats, in the folder that `.ci/async-nats-suite` creates.
//!
//! They depend on the published crate, and on `nats-server/src/lib.rs` beside this file, which starts servers.

use cloudlysis_testkit::needs;
use std::path::PathBuf;

/// A test executable.
#[derive(Clone, Debug)]
pub(crate) struct Executable {
    /// The name of the file that contains the tests.
    pub(crate) file: String,
    pub(crate) path: PathBuf,
}

/// The working directory of the tests. They use relative paths for certificates and configurations.
pub(crate) fn dir() -> PathBuf {
    needs::async_nats_suite()
}

/// All executables, in the order of their names.
pub(crate) fn executables() -> Vec<Executable> {
    let mut executables = Vec::new();
    for entry in dir().join("executables").read_dir().expect("the suite has executables") {
        let entry = entry.expect("an entry");
        let file = entry.file_name().to_string_lossy().into_owned();
        executables.push(Executable { file, path: entry.path() });
    }

    executables.sort_by(|a, b| a.file.cmp(&b.file));
    executables
}
