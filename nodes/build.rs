//! Compiles the protocol definitions without needing `protoc` on the machine, and finds the commit of the build.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

const PROTOS: [&str; 5] = [
    "aggregate/gateway/v1/command.proto",
    "node/admin/v1/node.proto",
    "projection/gateway/v1/query.proto",
    "runner/admin/v1/admin.proto",
    "runner/gateway/v1/signal.proto",
];

fn git(arguments: &[&str]) -> Option<String> {
    let output = std::process::Command::new("git")
        .args(arguments)
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// The commit that `cargo package` has recorded.
fn packaged_commit() -> Option<String> {
    let text = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    text.split('"').skip_while(|word| *word != "sha1").nth(2)?.get(..12).map(str::to_owned)
}

/// Only a release build asks git, because every commit would make a debug build start again.
fn commit() -> Option<String> {
    println!("cargo::rerun-if-env-changed=CLOUDLYSIS_COMMIT");
    if let Some(commit) =
        env::var("CLOUDLYSIS_COMMIT").ok().filter(|commit| !commit.is_empty()).or_else(packaged_commit)
    {
        return Some(commit);
    }
    env::var("PROFILE").ok().filter(|profile| profile == "release")?;
    // A copy of the sources can be inside another repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    println!("cargo::rerun-if-changed={}", git(&["rev-parse", "--git-path", "logs/HEAD"])?);
    git(&["rev-parse", "--short=12", "HEAD"])
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    println!("cargo::rustc-env=BUILD_COMMIT={}", commit().as_deref().unwrap_or("unknown"));
    let descriptors = protox::compile(PROTOS, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, prost::Message::encode_to_vec(&descriptors))?;
    tonic_prost_build::configure().compile_fds(descriptors)?;
    Ok(())
}
