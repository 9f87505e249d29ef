//! Reads the body of a response, and decompresses it. The result is the whole body or an error, never a part.

use super::errors::with_causes;
use flate2::bufread::{DeflateDecoder, GzDecoder, ZlibDecoder};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::header::{CONTENT_ENCODING, CONTENT_LENGTH, HeaderMap, TRANSFER_ENCODING};
use std::io::{self, Read};

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// The names of encodings that change nothing. Only the first is standard, but some servers send the others.
const NO_ENCODING: [&str; 5] = ["identity", "", "none", "utf-8", "utf8"];

pub(super) enum BodyError {
    TooLong,
    /// The body is not just gzip or deflate. This has the names of its encodings, as the server sent them.
    UnsupportedEncoding(String),
    Interrupted(String),
}

pub(super) async fn read(mut body: Incoming, bytes_max: usize) -> Result<Vec<u8>, BodyError> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| BodyError::Interrupted(with_causes(&error)))?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > bytes_max {
            return Err(BodyError::TooLong);
        }
        bytes.extend_from_slice(data);
    }
    Ok(bytes)
}

/// It also removes the headers that describe the compressed form.
pub(super) fn decompress(
    body: Vec<u8>,
    headers: &mut HeaderMap,
    bytes_max: usize,
) -> Result<Vec<u8>, BodyError> {
    let encodings = encodings(headers);
    let decode = match encodings.as_str() {
        "" => return Ok(body),
        "gzip" | "x-gzip" => read_gzip,
        "deflate" => read_deflate,
        _ if body.is_empty() => return Ok(body),
        _ => return Err(BodyError::UnsupportedEncoding(encodings)),
    };

    headers.remove(CONTENT_ENCODING);
    headers.remove(CONTENT_LENGTH);
    if body.is_empty() {
        return Ok(body);
    }

    let plain = decode(&body, bytes_max + 1);
    let plain =
        plain.map_err(|error| BodyError::Interrupted(format!("the body cannot be decompressed: {error}")))?;
    if plain.len() > bytes_max { Err(BodyError::TooLong) } else { Ok(plain) }
}

/// The encodings that a body still has when it was read, in lower case and separated by commas.
fn encodings(headers: &HeaderMap) -> String {
    let values = headers.get_all(CONTENT_ENCODING).iter().chain(headers.get_all(TRANSFER_ENCODING));

    let mut names = Vec::new();
    for name in values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')) {
        let name = name.trim_ascii();
        let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());

        // The HTTP library has joined the chunks.
        if !is("chunked") && !NO_ENCODING.into_iter().any(is) {
            names.push(String::from_utf8_lossy(name).to_ascii_lowercase());
        }
    }
    names.join(", ")
}

/// Reads all members, up to `limit` bytes. It ignores what follows them, such as a line break.
fn read_gzip(mut rest: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    loop {
        GzDecoder::new(&mut rest).take((limit - plain.len()) as u64).read_to_end(&mut plain)?;
        if plain.len() == limit || !rest.starts_with(GZIP_MAGIC) {
            return Ok(plain);
        }
    }
}

/// Some servers leave out the header of zlib.
fn read_deflate(compressed: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    let read = |decoder: &mut dyn Read| {
        let mut plain = Vec::new();
        decoder.take(limit as u64).read_to_end(&mut plain).map(|_| plain)
    };

    // RFC 1950: the method is 8, and the first two bytes are a multiple of 31.
    let has_header = compressed
        .first_chunk()
        .is_some_and(|header| header[0] & 0x0f == 8 && u16::from_be_bytes(*header) % 31 == 0);
    if has_header {
        read(&mut ZlibDecoder::new(compressed))
    } else {
        read(&mut DeflateDecoder::new(compressed))
    }
}
