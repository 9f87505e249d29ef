//! Decodes a file, and counts its lines. A byte that is invalid in the encoding is an error, and is never replaced.
//!
//! UTF-8 and UTF-16 are recognised. Other encodings cannot be told apart, so the user must name them.

use crate::error::FileError;
use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use std::io::{Read, Seek};

const CHUNK_BYTES: usize = 32 << 10;
/// An error shows this many bytes on each side of an invalid one.
const SAMPLE_BYTES: usize = 20;

/// The first bytes of files that are no text in a supported encoding.
const OTHER_FORMATS: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "a workbook or a ZIP archive"),
    (b"\xd0\xcf\x11\xe0", "a workbook of Excel"),
    (b"\x1f\x8b", "compressed with gzip"),
    (b"\xff\xfe\0\0", "in UTF-32"),
    (b"\0\0\xfe\xff", "in UTF-32"),
];

pub(crate) struct Text<R> {
    file: R,
    encoding: &'static Encoding,
    decoder: Decoder,
    /// The current chunk as UTF-8, of which `consumed` bytes were read.
    decoded: Vec<u8>,
    consumed: usize,
    next: AfterChunk,
    line: u64,
    is_after_return: bool,
}

enum AfterChunk {
    More,
    End,
    Invalid { sample: String },
}

/// Reads a whole file in UTF-8 or UTF-16.
///
/// # Errors
/// If it cannot be read, or has another encoding.
pub fn read_text(file: impl Read + Seek) -> Result<String, FileError> {
    let mut text = Text::open(file, None)?;
    let mut all = Vec::new();
    while let chunk @ [_, ..] = text.peek()? {
        let count = chunk.len();
        all.extend_from_slice(chunk);
        text.consume(count);
    }
    Ok(String::from_utf8_lossy(&all).into_owned())
}

impl<R: Read + Seek> Text<R> {
    /// `label` names the encoding of a file that is neither UTF-8 nor UTF-16.
    pub(crate) fn open(mut file: R, label: Option<&str>) -> Result<Self, FileError> {
        let named = label.map(encoding_of_label).transpose()?;

        let mut start = Vec::new();
        file.by_ref().take(4).read_to_end(&mut start)?;
        if let Some((_, format)) = OTHER_FORMATS.iter().find(|(magic, _)| start.starts_with(magic)) {
            return Err(FileError::OtherFormat(format));
        }

        match (encoding_of_start(&start), named) {
            (Some(encoding), _) => Self::new(file, encoding),
            (None, None) => Self::new(file, UTF_8),
            (None, Some(named)) => {
                // A file of rejected rows is UTF-8, and is imported with the options of its original.
                let mut text = Self::new(file, UTF_8)?;
                let is_utf8 = named.is_ascii_compatible() && text.is_valid()?;
                Self::new(text.file, if is_utf8 { UTF_8 } else { named })
            }
        }
    }

    fn new(mut file: R, encoding: &'static Encoding) -> Result<Self, FileError> {
        file.rewind()?;
        Ok(Self {
            file,
            encoding,
            decoder: encoding.new_decoder_with_bom_removal(),
            decoded: Vec::new(),
            consumed: 0,
            next: AfterChunk::More,
            line: 1,
            is_after_return: false,
        })
    }

    pub(crate) fn rewind(&mut self) -> Result<(), FileError> {
        self.file.rewind()?;
        self.decoder = self.encoding.new_decoder_with_bom_removal();
        self.decoded.clear();
        self.consumed = 0;
        self.next = AfterChunk::More;
        self.line = 1;
        self.is_after_return = false;
        Ok(())
    }

    fn is_valid(&mut self) -> Result<bool, FileError> {
        loop {
            match self.next {
                AfterChunk::More => self.decode_chunk()?,
                AfterChunk::End => return Ok(true),
                AfterChunk::Invalid { .. } => return Ok(false),
            }
        }
    }

    /// The line of the next byte.
    pub(crate) const fn line(&self) -> u64 {
        self.line
    }

    /// The next bytes, as UTF-8. They are empty at the end of the file.
    pub(crate) fn peek(&mut self) -> Result<&[u8], FileError> {
        while self.consumed == self.decoded.len() {
            match &self.next {
                AfterChunk::More => self.decode_chunk()?,
                AfterChunk::End => break,
                AfterChunk::Invalid { sample } => {
                    let encoding = self.encoding.name();
                    return Err(FileError::Encoding { line: self.line, encoding, sample: sample.clone() });
                }
            }
        }
        Ok(&self.decoded[self.consumed..])
    }

    /// Moves behind some bytes of [`peek`](Self::peek). A line ends with LF, CRLF or CR.
    pub(crate) fn consume(&mut self, count: usize) {
        for &byte in &self.decoded[self.consumed..self.consumed + count] {
            if byte == b'\r' || (byte == b'\n' && !self.is_after_return) {
                self.line += 1;
            }
            self.is_after_return = byte == b'\r';
        }
        self.consumed += count;
    }

    /// Moves to the next byte that is none of these.
    pub(crate) fn skip(&mut self, bytes: &[u8]) -> Result<(), FileError> {
        while self.peek()?.first().is_some_and(|byte| bytes.contains(byte)) {
            self.consume(1);
        }
        Ok(())
    }

    fn decode_chunk(&mut self) -> Result<(), FileError> {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        self.file.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)?;
        let is_last = chunk.len() < CHUNK_BYTES;

        let bytes_max = self.decoder.max_utf8_buffer_length_without_replacement(chunk.len());
        self.decoded = vec![0; bytes_max.expect("a chunk is small")];
        let (result, read, written) =
            self.decoder.decode_to_utf8_without_replacement(&chunk, &mut self.decoded, is_last);
        self.decoded.truncate(written);
        self.consumed = 0;

        self.next = match result {
            DecoderResult::InputEmpty if is_last => AfterChunk::End,
            DecoderResult::InputEmpty => AfterChunk::More,
            DecoderResult::Malformed(..) => AfterChunk::Invalid { sample: sample(&chunk, read) },
            DecoderResult::OutputFull => unreachable!("the buffer has the size for the worst case"),
        };
        Ok(())
    }
}

fn encoding_of_label(label: &str) -> Result<&'static Encoding, FileError> {
    Encoding::for_label_no_replacement(label.as_bytes())
        .ok_or_else(|| FileError::UnknownEncoding(label.to_owned()))
}

/// The encoding that a byte order mark names. Without one, UTF-16 has a zero in each ASCII character.
fn encoding_of_start(start: &[u8]) -> Option<&'static Encoding> {
    match (Encoding::for_bom(start), start) {
        (Some((encoding, _)), _) => Some(encoding),
        (None, [1..=255, 0, _, 0]) => Some(UTF_16LE),
        (None, [0, 1..=255, 0, _]) => Some(UTF_16BE),
        (None, _) => None,
    }
}

/// The part of a line around a position, read as Windows-1252.
fn sample(chunk: &[u8], at: usize) -> String {
    let is_in_line = |byte: &&u8| !byte.is_ascii_control();
    let before = chunk[..at].iter().rev().take(SAMPLE_BYTES).take_while(is_in_line).count();
    let after = chunk[at..].iter().take(SAMPLE_BYTES).take_while(is_in_line).count();
    WINDOWS_1252.decode_without_bom_handling(&chunk[at - before..at + after]).0.into_owned()
}
