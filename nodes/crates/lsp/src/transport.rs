//! The base protocol: headers, an empty line, and a body with JSON-RPC.
//!
//! A message that cannot be read gets an error, and the next one is read. Half of a surrogate pair, as editors send it in the
//! middle of an edit, becomes U+FFFD. Both take one UTF-16 code unit, so positions stay right.
//!
//! Limit: a body has at most [`BODY_BYTES_MAX`].

use cloudlysis_core::source::repair;
use lsp_server::{ErrorCode, Message};
use std::io::{self, BufRead, Read};

const BODY_BYTES_MAX: u64 = 64 << 20;
const HEADER_BYTES_MAX: u64 = 4 << 10;

/// The error for a message that cannot be read, and its reason.
pub(crate) type Unreadable = (ErrorCode, String);

/// The next message, or the reason why it cannot be read. `None` at the end of the input.
pub(crate) fn read(input: &mut impl BufRead) -> io::Result<Option<Result<Message, Unreadable>>> {
    let Some(length) = read_headers(input)? else { return Ok(None) };
    let mut body = input.take(length);
    if length > BODY_BYTES_MAX {
        io::copy(&mut body, &mut io::sink())?;
        let reason = format!("the message has {length} bytes; at most {BODY_BYTES_MAX} are allowed");
        return Ok(Some(Err((ErrorCode::InvalidRequest, reason))));
    }

    let mut bytes = Vec::new();
    body.read_to_end(&mut bytes)?;
    let json = repair::replace_incomplete_pairs(&String::from_utf8_lossy(&bytes));
    Ok(Some(serde_json::from_str(&json).map_err(|error| {
        let code = if error.is_data() { ErrorCode::InvalidRequest } else { ErrorCode::ParseError };
        (code, format!("the message is no JSON-RPC: {error}"))
    })))
}

/// Returns the length of the body. Everything before a `Content-Length` is skipped.
fn read_headers(input: &mut impl BufRead) -> io::Result<Option<u64>> {
    let mut length = None;
    loop {
        let mut line = Vec::new();
        if input.take(HEADER_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
            return Ok(None);
        }

        let line = String::from_utf8_lossy(&line).to_ascii_lowercase();
        if let Some((_, value)) = line.rsplit_once("content-length:") {
            length = value.trim().parse().ok();
        } else if line.trim().is_empty() && length.is_some() {
            return Ok(length);
        }
    }
}

pub(crate) fn write(output: &mut impl io::Write, message: &serde_json::Value) -> io::Result<()> {
    let body = message.to_string();
    write!(output, "Content-Length: {}\r\n\r\n{body}", body.len())?;
    output.flush()
}
