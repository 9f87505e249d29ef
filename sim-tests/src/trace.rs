//! The trace of a run: its events in order, and their causes.
//!
//! Every event has a number, and stores the number of the event that caused it. So a violation can be shown with its chain
//! of causes. A run records nothing (which is fast), a hash (to compare two runs), or all events.

use std::collections::BTreeMap;
use std::fmt::Write;

/// The number of an event in a run.
pub type EventId = u64;

/// Longer lines are shortened for printing. The hash is computed from the complete line.
const LINE_CHARS_MAX: usize = 240;

/// What a run records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keep {
    Nothing,
    /// A hash of all events.
    Hash,
    /// All events as text.
    Lines,
}

#[derive(Clone, Debug)]
struct Line {
    cause: EventId,
    text: String,
}

#[derive(Clone, Debug)]
pub struct Trace {
    keep: Keep,
    hash: u64,
    lines: BTreeMap<EventId, Line>,
}

/// The start of a long text.
fn cut(text: &str) -> String {
    let mut out: String = text.chars().take(LINE_CHARS_MAX).collect();
    if out.len() < text.len() {
        out.push('…');
    }
    out
}

impl Trace {
    pub const fn new(keep: Keep) -> Self {
        Self { keep, hash: 0xcbf2_9ce4_8422_2325, lines: BTreeMap::new() }
    }

    /// Whether anything is recorded. If not, callers need not create texts.
    pub fn is_kept(&self) -> bool {
        self.keep != Keep::Nothing
    }

    /// Records a new event.
    pub fn event(&mut self, id: EventId, cause: EventId, at_ns: u64, text: impl FnOnce() -> String) {
        if self.keep == Keep::Nothing {
            return;
        }
        let text = text();
        self.mix(&format!("{id}<{cause}@{at_ns} {text}"));
        if self.keep == Keep::Lines {
            let stamp = format!("{:>4}.{:06}", at_ns / 1_000_000_000, at_ns / 1_000 % 1_000_000);
            self.lines.insert(id, Line { cause, text: format!("t={stamp} #{id:<6} {}", cut(&text)) });
        }
    }

    /// Adds a detail to the current event.
    pub fn add(&mut self, id: EventId, text: impl FnOnce() -> String) {
        if self.keep == Keep::Nothing {
            return;
        }
        let text = text();
        self.mix(&text);
        if let Some(line) = self.lines.get_mut(&id) {
            write!(line.text, "\n{:>22}{}", "", cut(&text)).expect("writing to a string");
        }
    }

    /// Adds a text to the hash, which is FNV-1a.
    fn mix(&mut self, text: &str) {
        for byte in text.bytes() {
            self.hash = (self.hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    /// The hash of everything that was recorded.
    pub const fn hash(&self) -> u64 {
        self.hash
    }

    /// The chain of causes of an event, first cause first, with at most `max` events.
    pub fn chain(&self, id: EventId, max: usize) -> Vec<String> {
        let mut out = Vec::new();
        let mut next = id;
        while let Some(line) = self.lines.get(&next) {
            out.push(line.text.clone());
            if line.cause == next || out.len() >= max {
                break;
            }
            next = line.cause;
        }
        out.reverse();
        out
    }

    /// The last `max` events in order.
    pub fn tail(&self, max: usize) -> Vec<String> {
        let skip = self.lines.len().saturating_sub(max);
        self.lines.values().skip(skip).map(|line| line.text.clone()).collect()
    }
}
