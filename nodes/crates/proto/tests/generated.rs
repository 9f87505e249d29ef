//! The committed gRPC code is what the `.proto` files give. If it is not, this test writes it again, and fails.

use prost::Message;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;

const SERVICES: [&str; 7] = [
    "aggregate/gateway/v1/command.proto",
    "node/admin/v1/node.proto",
    "projection/gateway/v1/query.proto",
    "runner/admin/v1/admin.proto",
    "runner/gateway/v1/job.proto",
    "runner/gateway/v1/result.proto",
    "runner/gateway/v1/signal.proto",
];

fn generate(protos: &Path, into: &Path) {
    let descriptors = protox::compile(SERVICES, [protos]).expect("valid .proto files");
    fs::write(into.join("descriptors.bin"), descriptors.encode_to_vec()).expect("a writable folder");
    tonic_prost_build::configure().out_dir(into).compile_fds(descriptors).expect("generated code");
}

fn contents(folder: &Path) -> BTreeMap<OsString, Vec<u8>> {
    let entries = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry"));
    entries.map(|entry| (entry.file_name(), fs::read(entry.path()).expect("a file"))).collect()
}

#[test]
fn the_generated_code_is_current() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    let protos = package.join("proto");
    let committed = package.join("generated");

    let current = tempfile::tempdir().expect("a folder");
    generate(&protos, current.path());
    if contents(current.path()) == contents(&committed) {
        return;
    }

    fs::remove_dir_all(&committed).expect("a writable folder");
    fs::create_dir(&committed).expect("a writable folder");
    generate(&protos, &committed);
    panic!("{} was outdated, and is written again: commit it", committed.display());
}
