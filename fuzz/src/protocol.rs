//! The parser of the NATS protocol. Any bytes become operations or a violation, the same ones however the input is split
//! into chunks. Memory is bounded.
//!
//! The lowest bit of the first byte says whether there are headers. Its other bits are the size of the chunks.

use bytes::Bytes;
use cloudlysis_nats_core::nats::{Limits, Operation, Parser, Violation};

const LIMITS: Limits = Limits { control_line_bytes_max: 64, payload_bytes_max: 256, ..Limits::DEFAULT };

pub fn run(data: &[u8]) {
    let Some((first, bytes)) = data.split_first() else { return };
    let has_headers = first & 1 == 1;
    let size = usize::from(first >> 1) + 1;

    let at_once = read(has_headers, std::iter::once(bytes));
    assert_eq!(read(has_headers, bytes.chunks(size)), at_once, "cut into pieces of {size}");
    assert_eq!(read(has_headers, bytes.chunks(1)), at_once, "cut into bytes");
}

fn read<'a>(
    has_headers: bool,
    chunks: impl Iterator<Item = &'a [u8]>,
) -> (Vec<Operation>, Option<Violation>) {
    let mut parser = Parser::new(&LIMITS, false);
    parser.accept(has_headers);

    let mut operations = Vec::new();
    for chunk in chunks {
        let mut input = Bytes::copy_from_slice(chunk);
        loop {
            match parser.next(&mut input) {
                Ok(Some(operation)) => operations.push(operation),
                Ok(None) => break,
                Err(violation) => return (operations, Some(violation)),
            }
        }

        let buffered = parser.buffered_bytes();
        assert!(buffered <= LIMITS.payload_bytes_max, "{buffered} bytes held");
    }
    (operations, None)
}
