//! NATS message headers: the header names we use, and an ordered list of headers.
//!
//! Names are compared with case, as the server does: `nats-msg-id` is not `Nats-Msg-Id`.

use std::fmt::Write;

/// The tenant of the message.
pub const TENANT_ID: &str = "tenant-id";
/// The correlation id: the same for all messages of one business process.
pub const X_CORRELATION_ID: &str = "x-correlation-id";
/// The correlation id, under the name that older producers use.
pub const CORRELATION_ID: &str = "correlation-id";
/// W3C trace context.
pub const TRACEPARENT: &str = "traceparent";
/// W3C trace context, vendor data.
pub const TRACESTATE: &str = "tracestate";
/// Only the trace id, taken from `traceparent`.
pub const TRACE_ID: &str = "trace-id";
/// The id of the command, event or message that directly caused this message.
pub const X_CAUSATION_ID: &str = "x-causation-id";
/// The id of the effect command that a result belongs to.
pub const COMMAND_ID: &str = "command-id";
/// The name of the effect that a result belongs to.
pub const EFFECT_NAME: &str = "effect-name";
/// A short hash of the name and payload of the command that caused the events.
pub const COMMAND_FINGERPRINT: &str = "x-command-fingerprint";
/// Present on the event that erases its aggregate.
pub const AGGREGATE_ERASED: &str = "x-aggregate-erased";
/// The version of the application that has written a message, if that was deployed.
pub const APP_VERSION: &str = "x-app-version";
/// Present on a signal that was stored although no runner has confirmed that its instance exists.
pub const SIGNAL_UNCHECKED: &str = "x-signal-unchecked";
/// The message id, which the broker uses for deduplication.
pub const NATS_MSG_ID: &str = "Nats-Msg-Id";
/// The broker stores the message only if this is the last sequence of its subject.
pub const NATS_EXPECTED_LAST_SUBJECT_SEQUENCE: &str = "Nats-Expected-Last-Subject-Sequence";
/// The broker stores the message only if this is the last sequence of the stream.
pub const NATS_EXPECTED_LAST_SEQUENCE: &str = "Nats-Expected-Last-Sequence";
/// The broker stores the message only in this stream.
pub const NATS_EXPECTED_STREAM: &str = "Nats-Expected-Stream";
/// The broker stores the message only if this is the id of the stream's last message.
pub const NATS_EXPECTED_LAST_MSG_ID: &str = "Nats-Expected-Last-Msg-Id";

/// Headers in the order in which they were added. A name may occur more than once.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Headers {
    /// All names and values. Every delivered message has them, so they share one allocation.
    text: String,
    /// Where each name begins, and where its value begins and ends.
    bounds: Vec<[usize; 3]>,
}

impl Headers {
    /// Adds a header. Line breaks in a value would end the header, so they are replaced by spaces.
    pub fn append(&mut self, name: &str, value: &str) {
        debug_assert!(Self::is_name(name), "header name {name:?}");

        // Without an early exit, so that the compiler checks many bytes at once.
        let has_line_break = value.bytes().fold(false, |any, byte| any | (byte == b'\r') | (byte == b'\n'));
        if has_line_break {
            self.push(name, &value.replace(['\r', '\n'], " "));
        } else {
            self.push(name, value);
        }
    }

    fn push(&mut self, name: &str, value: &str) {
        if self.is_empty() {
            // Enough for the headers of the platform.
            (self.text, self.bounds) = (String::with_capacity(384), Vec::with_capacity(8));
        }
        let start = self.text.len();
        self.text.extend([name, value]);
        self.bounds.push([start, start + name.len(), self.text.len()]);
    }

    /// Whether this is a legal header name.
    #[must_use]
    pub fn is_name(name: &str) -> bool {
        !name.is_empty() && !name.contains([':', '\r', '\n', ' '])
    }

    /// The first value under this exact name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.bounds.iter().map(|&[name, value, end]| (&self.text[name..value], &self.text[value..end]))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bounds.is_empty()
    }

    /// The size of the encoded block in bytes; 0 if there are no headers.
    #[must_use]
    pub fn encoded_len(&self) -> usize {
        if self.bounds.is_empty() {
            return 0;
        }

        // Each header also has `: ` and a line break.
        "NATS/1.0\r\n\r\n".len() + self.text.len() + 4 * self.bounds.len()
    }

    /// The header block as NATS sends it; empty if there are no headers.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut out = String::with_capacity(self.encoded_len());
        if !self.bounds.is_empty() {
            out.push_str("NATS/1.0\r\n");
            for (name, value) in self.iter() {
                write!(out, "{name}: {value}\r\n").expect("writing to a string");
            }
            out.push_str("\r\n");
        }
        out
    }
}

impl Headers {
    /// Reads a header block. Returns `None` if it is not well formed. A status in the first line is skipped.
    #[must_use]
    pub fn decode(block: &str) -> Option<Self> {
        let mut lines = block.strip_prefix("NATS/1.0")?.split("\r\n");
        let _status = lines.next()?;
        let mut out = Self::default();
        for line in lines {
            if line.is_empty() {
                return Some(out);
            }
            let (name, value) = line.split_once(':')?;
            if name.is_empty() || name.contains(' ') {
                return None;
            }
            out.push(name, value.trim());
        }

        // The empty line that ends a block is missing.
        None
    }
}

impl<'h> FromIterator<(&'h str, &'h str)> for Headers {
    fn from_iter<T: IntoIterator<Item = (&'h str, &'h str)>>(headers: T) -> Self {
        let mut out = Self::default();
        for (name, value) in headers {
            out.append(name, value);
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_encoded_and_decoded() {
        let headers: Headers = [("a", "1"), ("b", "x\r\ny"), ("a", "2")].into_iter().collect();
        assert_eq!(headers.encode(), "NATS/1.0\r\na: 1\r\nb: x  y\r\na: 2\r\n\r\n");
        assert_eq!(headers.encode().len(), headers.encoded_len());
        assert_eq!(Headers::default().encoded_len(), 0);
        assert_eq!(headers.get("a"), Some("1"));
        assert_eq!(headers.get("A"), None);
        assert_eq!(Headers::decode(&headers.encode()), Some(headers));
        assert_eq!(Headers::decode("NATS/1.0 503 No Responders\r\n\r\n"), Some(Headers::default()));
        for bad in ["", "HTTP/1.1\r\n\r\n", "NATS/1.0\r\na: 1", "NATS/1.0\r\nno colon\r\n\r\n"] {
            assert_eq!(Headers::decode(bad), None, "{bad:?}");
        }
    }
}
