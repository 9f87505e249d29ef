//! Output of the command line, on standard output and standard error.
//!
//! Texts of users may contain characters that control a terminal or change the direction of a line. They are escaped, such
//! as `\u009b`. JSON parsers read the escaped text as the original one.

use crate::test_report::text::{Line, Tone};
use cloudlysis_core::wire::id::TenantId;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::borrow::Cow;
use std::env;
use std::fmt::{Display, Write as _};
use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

/// The interval at which a verb that never ends looks whether somebody still reads its output.
const LOOK_EVERY: Duration = Duration::from_millis(200);
const ANSI_RED: u8 = 31;
const ANSI_GREEN: u8 = 32;

/// Prints the result of a verb to standard output.
pub(super) fn print(line: &str) {
    // The reader may have closed the pipe, as `head` does. The verb continues.
    drop(writeln!(io::stdout(), "{}", escaped(line)));
}

/// Waits until the reader has closed the pipe, for verbs that would never end.
pub(super) async fn pipe_closed() {
    let is_closed = || {
        let stdout = io::stdout();

        // No events are requested, so `poll` reports only an error or a hang-up. It does not wait.
        let mut pipe = [PollFd::new(&stdout, PollFlags::empty())];
        poll(&mut pipe, Some(&Timespec::default())).is_ok_and(|count| count > 0)
    };
    while !is_closed() {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Prints lines; on a terminal, in the colour of their tone.
pub(super) fn print_lines(lines: &[Line]) {
    let has_colours =
        io::stdout().is_terminal() && env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let mut out = io::stdout().lock();
    for Line { tone, text } in lines {
        let colour = match tone {
            Tone::Failed if has_colours => Some(ANSI_RED),
            Tone::Expected if has_colours => Some(ANSI_GREEN),
            Tone::Plain | Tone::Failed | Tone::Expected => None,
        };
        let text = escaped(text);
        // As in `print`, the reader may have closed the pipe.
        drop(match colour {
            Some(colour) => writeln!(out, "\u{1b}[{colour}m{text}\u{1b}[0m"),
            None => writeln!(out, "{text}"),
        });
    }
}

/// Prints rows under a header, which appears with the first row.
pub(super) struct Table(Option<String>);

impl Table {
    pub(super) const fn new(header: String) -> Self {
        Self(Some(header))
    }

    pub(super) fn row(&mut self, line: &str) {
        if let Some(header) = self.0.take() {
            print(&header);
        }
        print(line);
    }
}

/// Prints the progress of a long verb to standard error.
#[expect(clippy::print_stderr, reason = "output of the command line, not a log")]
pub(super) fn progress(line: &str) {
    eprintln!("{}", escaped(line));
}

#[expect(clippy::print_stderr, reason = "output of the command line, not a log")]
pub(super) fn print_error(error: &dyn Display) {
    eprintln!("error: {}", escaped(&error.to_string()));
}

/// An id as one cell of a table. It is quoted if it contains white space or quotes.
pub(super) fn cell(id: &str) -> Cow<'_, str> {
    if id.contains(|c: char| c.is_whitespace() || c == '"') {
        Cow::Owned(format!("{id:?}"))
    } else {
        Cow::Borrowed(id)
    }
}

/// The id of a tenant as one cell of a table. The default tenant is `_`.
pub(super) fn tenant(id: &TenantId) -> &str {
    if id.as_str().is_empty() { "_" } else { id.in_requests() }
}

/// Whether a terminal reacts to the character instead of showing it.
fn is_control(c: char) -> bool {
    let changes_direction =
        matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    changes_direction || (c.is_control() && !matches!(c, '\n' | '\t'))
}

fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }

    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) {
            // Writing to a string cannot fail.
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    Cow::Owned(out)
}

/// A number of bytes for people, such as `1.5 GiB`.
pub(super) fn size(bytes: u64) -> String {
    let (shift, unit) = match bytes {
        ..0x10_0000 => (10, "KiB"),
        0x10_0000..0x4000_0000 => (20, "MiB"),
        0x4000_0000.. => (30, "GiB"),
    };
    format!("{:.1} {unit}", bytes as f64 / f64::from(1 << shift))
}

/// The time until a store or a stream is full.
pub(super) fn days(days: f64) -> String {
    match days.floor() {
        cloudlysis_process::growth::DAYS_MAX.. => "more than 10 years".to_owned(),
        2.0.. => format!("{days:.0} days"),
        _ => "less than 2 days".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn control_characters_are_escaped() {
        let note = "a\u{9b}31mb\u{7f}c\u{202e}d\u{1b}[2Je — é\n\tf";
        assert_eq!(escaped(note), "a\\u009b31mb\\u007fc\\u202ed\\u001b[2Je — é\n\tf");
        let line = json!({ "note": note }).to_string();
        let parsed: Value = serde_json::from_str(&escaped(&line)).expect("JSON");
        assert_eq!(parsed["note"], note, "the text is the same");
    }

    #[test]
    fn an_id_with_white_space_is_quoted() {
        assert_eq!(cell("o-1"), "o-1");
        assert_eq!(cell("o 1  completed"), "\"o 1  completed\"");
    }
}
