//! The raw header block of a message: it is stored and delivered byte for byte.
//!
//! The block is parsed only when a header is read. It is then searched as the server searches it: a name is the text
//! between a line break and a colon, compared exactly; its value is the text up to the next line break, without leading
//! spaces. Values may be any bytes, and the block may be malformed.

use super::headers::Headers;
use bytes::Bytes;
use std::fmt;

const VERSION: &[u8] = b"NATS/1.0";
const BREAK: &[u8] = b"\r\n";

/// The header block of a message, from `NATS/1.0` to the empty line. It is empty if there are no headers.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct HeaderBlock(Bytes);

impl HeaderBlock {
    /// An empty block.
    pub const NONE: Self = Self(Bytes::new());

    /// Takes a block as it was received.
    #[must_use]
    pub const fn from_wire(block: Bytes) -> Self {
        Self(block)
    }

    /// The bytes as NATS sends them.
    #[must_use]
    pub const fn as_bytes(&self) -> &Bytes {
        &self.0
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The size in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The first value with this exact name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        find(&self.0, name).map(|(_, value)| value)
    }

    /// The first value with this exact name, if it is valid UTF-8.
    #[must_use]
    pub fn text(&self, name: &str) -> Option<&str> {
        text_in(&self.0, name)
    }

    /// Adds a header at the end: see [`append_all`](Self::append_all).
    pub fn append(&mut self, name: &str, value: &str) {
        self.append_all(&[(name, value)]);
    }

    /// Adds headers at the end. Line breaks in a value would end the header, so they are replaced by spaces. If the block is
    /// malformed (its end is missing), it is replaced.
    pub fn append_all(&mut self, added: &[(&str, &str)]) {
        // The existing lines, without the empty line that ends the block.
        let lines = self.0.strip_suffix(BREAK).filter(|lines| lines.ends_with(BREAK)).unwrap_or_default();
        // A line also has `: ` and a line break. The first line and the empty line together fit into 16 bytes.
        let added_bytes: usize = added.iter().map(|(name, value)| name.len() + value.len() + 4).sum();
        let mut block = Vec::with_capacity(lines.len() + added_bytes + 16);
        block.extend_from_slice(lines);
        if block.is_empty() {
            block.extend_from_slice(VERSION);
            block.extend_from_slice(BREAK);
        }

        for (name, value) in added {
            block.extend_from_slice(name.as_bytes());
            block.extend_from_slice(b": ");
            block.extend(value.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
            block.extend_from_slice(BREAK);
        }
        block.extend_from_slice(BREAK);
        self.0 = block.into();
    }

    /// Removes the first line with this exact name. If it was the last one, the block becomes empty.
    pub fn remove(&mut self, name: &str) {
        let Some((line, _)) = find(&self.0, name) else { return };
        let rest = [&self.0[..line.start], &self.0[line.end..]].concat();
        let has_no_headers = rest.len() <= VERSION.len() + 2 * BREAK.len();
        self.0 = if has_no_headers { Bytes::new() } else { rest.into() };
    }

    /// Removes every line whose name begins with `prefix`.
    pub fn remove_prefixed(&mut self, prefix: &str) {
        let names = self.iter().map(|(name, _)| name).filter(|name| name.starts_with(prefix.as_bytes()));
        let names: Vec<String> = names.map(|name| String::from_utf8_lossy(name).into_owned()).collect();
        for name in names {
            self.remove(&name);
        }
    }

    /// All names and values in order, without leading spaces. Stops at the first malformed line.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = self.0.as_ref();
        let _version_line = split_line(&mut rest);
        std::iter::from_fn(move || {
            let line = split_line(&mut rest).filter(|line| !line.is_empty())?;
            let colon = line.iter().position(|byte| *byte == b':')?;
            let value = &line[colon + 1..];
            let spaces = value.iter().take_while(|byte| **byte == b' ').count();
            Some((&line[..colon], &value[spaces..]))
        })
    }

    /// The headers as text. Bytes that are not valid UTF-8 are replaced, and spaces around values are removed.
    #[must_use]
    pub fn to_headers(&self) -> Headers {
        let mut headers = Headers::default();
        for (name, value) in self.iter() {
            if let Ok(name) = std::str::from_utf8(name)
                && Headers::is_name(name)
            {
                headers.append(name, String::from_utf8_lossy(value).trim());
            }
        }
        headers
    }
}

/// The first value with this exact name in a header block, if it is valid UTF-8.
pub fn text_in<'b>(block: &'b [u8], name: &str) -> Option<&'b str> {
    find(block, name).and_then(|(_, value)| std::str::from_utf8(value).ok())
}

/// Returns the next line, without its line break, and removes it from `rest`.
fn split_line<'b>(rest: &mut &'b [u8]) -> Option<&'b [u8]> {
    let end = rest.windows(2).position(|pair| pair == BREAK)?;
    let line = &rest[..end];
    *rest = &rest[end + 2..];
    Some(line)
}

/// Finds the first line with this name. Returns its range, including the line break, and its value.
fn find<'b>(block: &'b [u8], name: &str) -> Option<(std::ops::Range<usize>, &'b [u8])> {
    let mut start = 0;
    while let Some(len) = block[start..].windows(2).position(|pair| pair == BREAK) {
        let line = &block[start..start + len];
        let next = start + len + BREAK.len();
        let is_version_line = start == 0;
        if !is_version_line
            && let Some(value) = line.strip_prefix(name.as_bytes()).and_then(|rest| rest.strip_prefix(b":"))
        {
            let spaces = value.iter().take_while(|byte| **byte == b' ').count();
            return Some((start..next, &value[spaces..]));
        }
        start = next;
    }
    None
}

impl From<&Headers> for HeaderBlock {
    fn from(headers: &Headers) -> Self {
        Self(headers.encode().into())
    }
}

impl From<Headers> for HeaderBlock {
    fn from(headers: Headers) -> Self {
        Self::from(&headers)
    }
}

impl<'h> FromIterator<(&'h str, &'h str)> for HeaderBlock {
    fn from_iter<T: IntoIterator<Item = (&'h str, &'h str)>>(headers: T) -> Self {
        headers.into_iter().collect::<Headers>().into()
    }
}

impl fmt::Debug for HeaderBlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn block(raw: &'static [u8]) -> HeaderBlock {
        HeaderBlock::from_wire(Bytes::from_static(raw))
    }

    #[test]
    fn a_block_is_searched_as_the_server_does() {
        let block =
            block(b"NATS/1.0\r\nA:  one \r\nNats-Msg-Idx: 2\r\nNats-Msg-Id:3\r\nB: \xff\r\nA: two\r\n\r\n");
        assert_eq!(block.get("A"), Some(&b"one "[..]), "leading spaces go, others stay");
        assert_eq!(block.get("a"), None);
        assert_eq!(block.text("Nats-Msg-Id"), Some("3"));
        assert_eq!((block.get("B"), block.text("B")), (Some(&b"\xff"[..]), None));
        let pairs: Vec<_> = block.iter().map(|(name, value)| (name.len(), value.len())).collect();
        assert_eq!(pairs, [(1, 4), (12, 1), (11, 1), (1, 1), (1, 3)]);
        assert_eq!(block.to_headers().get("B"), Some("\u{fffd}"));
        for broken in [&b""[..], b"NATS/1.0", b"NATS/1.0\r\nA", b"NATS/1.0\r\nA: 1", b"A: 1\r\n\r\n"] {
            assert_eq!(HeaderBlock::from_wire(Bytes::copy_from_slice(broken)).get("A"), None, "{broken:?}");
        }
    }

    #[test]
    fn headers_are_added_and_removed() {
        let mut block = HeaderBlock::NONE;
        block.append("A", "1");
        block.append("B", "x\r\ny");
        block.append("A", "2");
        assert_eq!(block.as_bytes(), "NATS/1.0\r\nA: 1\r\nB: x  y\r\nA: 2\r\n\r\n");
        block.remove("A");
        assert_eq!(block.as_bytes(), "NATS/1.0\r\nB: x  y\r\nA: 2\r\n\r\n");
        block.append_all(&[("Nats-X", "1"), ("Nats-Y", "2")]);
        block.remove_prefixed("Nats-");
        assert_eq!(block.as_bytes(), "NATS/1.0\r\nB: x  y\r\nA: 2\r\n\r\n");
        for name in ["A", "C", "B"] {
            block.remove(name);
        }
        assert_eq!(block, HeaderBlock::NONE);
    }

    proptest! {
        #[test]
        fn headers_are_encoded_as_a_block_and_read_back(
            pairs in prop::collection::vec(("[A-Za-z-]{1,8}", "[ -~]{0,8}"), 0..5),
        ) {
            let headers: Headers =
                pairs.iter().map(|(name, value)| (name.as_str(), value.trim())).collect();
            let block = HeaderBlock::from(&headers);
            prop_assert_eq!(block.len(), headers.encoded_len());
            prop_assert_eq!(&block.to_headers(), &headers);
            for (name, _) in &pairs {
                prop_assert_eq!(block.text(name), headers.get(name));
            }
        }

        #[test]
        fn a_header_can_be_appended_to_any_bytes_and_read_back(raw in prop::collection::vec(prop::sample::select(&b"NATS/1.0\r\nA: "[..]), 0..40)) {
            let mut block = HeaderBlock::from_wire(raw.into());
            let _ = (block.get("A"), block.to_headers());
            block.append("Z", "1");
            prop_assert_eq!(block.text("Z"), Some("1"));
            block.remove("A");
        }
    }
}
