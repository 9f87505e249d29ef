//! Finds the commit of the build, for `--version`, `/info` and the metrics.
//!
//! A commit that changes no source of the program compiles nothing. The program then names the earlier commit with the same
//! sources.

use std::{env, fs};

/// What the program is built from, relative to this package.
const SOURCES: [&str; 9] = [
    "../Cargo.lock",
    "../Cargo.toml",
    "../core",
    "../io-nats",
    "../io-sim",
    "console/dist",
    "crates",
    "src",
    "templates",
];

fn git(arguments: &[&str]) -> Option<String> {
    let output = std::process::Command::new("git").args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

/// The commit that the script for images and archives passes.
fn given_commit() -> Option<String> {
    println!("cargo::rerun-if-env-changed=CLOUDLYSIS_COMMIT");
    env::var("CLOUDLYSIS_COMMIT").ok().filter(|commit| !commit.is_empty())
}

/// The commit that `cargo package` has recorded.
fn packaged_commit() -> Option<String> {
    let text = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    text.split('"').skip_while(|word| *word != "sha1").nth(2)?.get(..12).map(str::to_owned)
}

/// The commit of the working tree. Only a release build asks Git, so that a debug build never starts again for it.
fn checked_out_commit() -> Option<String> {
    if env::var("PROFILE").ok()? != "release" {
        return None;
    }
    // A copy of the sources can be inside another repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;

    for source in SOURCES {
        println!("cargo::rerun-if-changed={source}");
    }
    // Sources that are not committed yet belong to the next commit, so that one must be noticed.
    let changes = git(&[&["status", "--porcelain", "--"], &SOURCES[..]].concat())?;
    if !changes.is_empty() {
        println!("cargo::rerun-if-changed={}", git(&["rev-parse", "--git-path", "logs/HEAD"])?);
    }

    git(&["rev-parse", "--short=12", "HEAD"])
}

fn main() {
    let commit = given_commit().or_else(packaged_commit).or_else(checked_out_commit);
    println!("cargo::rustc-env=BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}
