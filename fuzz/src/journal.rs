//! The messages of a journal in a stream, and the writes in them. What was read can be written and read again.
//!
//! The fuzzer cannot guess hashes. So an input is tried as writes, and as a whole message.

use cloudlysis_core::journal::message::{Message, PIECE_BYTES_MAX};
use cloudlysis_core::store::encoding;

pub fn run(data: &[u8]) {
    let mut written = Vec::new();
    encoding::decode(data).flatten().for_each(|write| encoding::push(&mut written, write));
    assert!(data.starts_with(&written));

    if let Ok((message, _)) = Message::decode(data) {
        let message = Message { piece: data[..data.len().min(PIECE_BYTES_MAX)].to_vec(), ..message };
        let (bytes, hash) = message.encode();
        assert_eq!(Message::decode(&bytes), Ok((message, hash)));
    }
}
