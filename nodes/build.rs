//! Compiles the protocol definitions without needing `protoc` on the machine.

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

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(PROTOS, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(out, prost::Message::encode_to_vec(&descriptors))?;
    tonic_prost_build::configure().compile_fds(descriptors)?;
    Ok(())
}
