//! Archives of streams, and their compression (S2). The result of reading does not depend on how an archive is split
//! into pieces, and what was read can be written and read again.
//!
//! The fuzzer cannot guess checksums. So an input is tried at each layer: as a compressed block, as the content of
//! correct frames, and as a whole archive.

use cloudlysis_nats_core::jetstream::whole_archive::{self, Entry};

/// The size of the largest block that the server compresses.
const BLOCK_BYTES: usize = 64 << 10;
/// A few bytes can be decompressed to megabytes.
const ENTRY_BYTES_MAX: usize = 256 << 10;

pub fn run(data: &[u8]) {
    check_compression(data);
    if let Some(content) = whole_archive::decompress(data) {
        check_compression(&content);
    }

    check_archive(&whole_archive::frames(data));
    check_archive(data);
}

fn check_compression(content: &[u8]) {
    let block = &content[..content.len().min(BLOCK_BYTES)];
    let compressed = whole_archive::compress(block);
    assert_eq!(whole_archive::decompress(&compressed).as_deref(), Some(block));
}

fn check_archive(archive: &[u8]) {
    let at_once = read(archive, usize::MAX);
    assert_eq!(read(archive, 7), at_once, "cut into pieces");

    if let Ok(entries) = at_once {
        let written = whole_archive::write(&entries);
        assert_eq!(read(&written, usize::MAX), Ok(entries));
    }
}

fn read(archive: &[u8], piece_bytes: usize) -> Result<Vec<Entry>, String> {
    whole_archive::read(archive.chunks(piece_bytes), ENTRY_BYTES_MAX)
}
