//! Scripts in the core protocol of NATS, with the recorded responses of the original server.
//!
//! The unit tests of the server's state machine and the conformance tests both replay them. This crate has no dependencies,
//! so that neither has to build the other.

use std::str::Chars;

/// Scripts for a server without users.
pub const OPEN: &str = include_str!("recorded.txt");
/// Scripts for a server with users. The configuration of that server comes before the first script.
pub const WITH_USERS: &str = include_str!("recorded_auth.txt");

/// A script and the recorded response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Transcript {
    pub title: &'static str,
    /// The bytes that the client sends after the first `INFO`.
    pub sent: Vec<u8>,
    pub response: Vec<u8>,
    /// Whether the server closes the connection.
    pub closes: bool,
}

/// Parses [`OPEN`] or [`WITH_USERS`].
pub fn transcripts(text: &'static str) -> Vec<Transcript> {
    text.split("\n== ").skip(1).map(parse_script).collect()
}

fn parse_script(script: &'static str) -> Transcript {
    let mut lines = script.lines();
    let title = lines.next().expect("a title");
    let sent = lines.next().and_then(|line| line.strip_prefix('>')).expect("what is sent");
    let response = lines.next().and_then(|line| line.strip_prefix('<')).expect("what comes back");
    let closes = lines.next() == Some("closed");

    Transcript { title, sent: unescape(sent.trim_start()), response: unescape(response.trim_start()), closes }
}

fn unescape(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut chars = text.chars();
    while let Some(char) = chars.next() {
        if char == '\\' {
            bytes.push(escaped_byte(&mut chars));
        } else {
            bytes.extend(char.to_string().bytes());
        }
    }
    bytes
}

/// Reads what follows a backslash.
fn escaped_byte(chars: &mut Chars<'_>) -> u8 {
    match chars.next() {
        Some('r') => b'\r',
        Some('n') => b'\n',
        Some('t') => b'\t',
        Some('\\') => b'\\',
        Some('x') => {
            let digits: String = chars.take(2).collect();
            u8::from_str_radix(&digits, 16).expect("two hexadecimal digits")
        }
        other => panic!("unknown escape {other:?} before {}", chars.as_str()),
    }
}
