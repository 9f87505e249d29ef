//! Regular expressions in the syntax of RE2. They are translated for the `regex` crate, whose syntax is nearly the same.
//!
//! | in RE2 | in the `regex` crate |
//! |---|---|
//! | `\d`, `\w`, `\s` and `\b` know only ASCII | they know Unicode |
//! | `[`, `&&` and `~~` in a class stand for themselves | they combine classes |
//! | `--` in a class is a part of a range | it subtracts a class |
//! | `\p{^Greek}` negates | it is an error |
//! | `\Q…\E` quotes | it is an error |
//! | a `{` that begins no repetition stands for itself | it is an error |
//!
//! Groups do not capture, because a search needs memory for each capture in each state.
//!
//! Matching takes at most the length of the string times the positions of the pattern, and costs gas for that.
//!
//! Limits: [`SOURCE_BYTES_MAX`] and [`COMPILED_BYTES_MAX`].

use super::fault::{Fault, Outcome};
use super::message::Message;
use super::meter::Meter;
use regex::{Regex, RegexBuilder};
use regex_syntax::hir::{Class, Hir, HirKind, Look};
use std::cell::RefCell;
use std::rc::Rc;

const SOURCE_BYTES_MAX: usize = 1_024;
/// Enough for `\pL{1,255}`.
const COMPILED_BYTES_MAX: usize = 16 << 20;
/// The number of computed patterns that each thread keeps.
const CACHED_MAX: usize = 8;
/// The gas for translating one byte of a computed pattern. One Unicode class that ignores case takes a millisecond.
const SOURCE_BYTE_GAS: usize = 40;
const UNICODE_CLASS_GAS: usize = 30_000;
/// The gas for compiling one range of characters.
const RANGE_GAS: usize = 60;

thread_local! {
    /// The computed patterns that were used last. They cost the same gas as new ones.
    static CACHED: RefCell<Vec<(String, Rc<Pattern>)>> = const { RefCell::new(Vec::new()) };
}

#[derive(Clone, Debug)]
pub struct Pattern {
    regex: Regex,
    size: Size,
    /// The most bytes that a search reads, if the pattern is bounded and begins with `^`.
    reach: Option<usize>,
}

/// The size of a pattern whose repetitions are written out.
#[derive(Clone, Copy, Debug, Default)]
struct Size {
    /// The characters and classes.
    positions: usize,
    /// The ranges of characters in them.
    ranges: usize,
    /// The branches that a search follows without reading.
    branches: usize,
}

impl Size {
    const fn of(positions: usize, ranges: usize) -> Self {
        Self { positions, ranges, branches: 0 }
    }

    const fn branching(branches: usize) -> Self {
        Self { positions: 0, ranges: branches, branches }
    }

    const fn plus(self, other: Self) -> Self {
        Self {
            positions: self.positions.saturating_add(other.positions),
            ranges: self.ranges.saturating_add(other.ranges),
            branches: self.branches.saturating_add(other.branches),
        }
    }

    const fn times(self, copies: usize) -> Self {
        Self {
            positions: self.positions.saturating_mul(copies),
            ranges: self.ranges.saturating_mul(copies),
            branches: self.branches.saturating_mul(copies),
        }
    }
}

impl Pattern {
    pub(crate) fn as_str(&self) -> &str {
        self.regex.as_str()
    }

    pub fn compile(source: &str) -> Result<Self, String> {
        let (translated, syntax) = parse(source)?;
        Self::build(&translated, &syntax)
    }

    fn build(translated: &str, syntax: &Hir) -> Result<Self, String> {
        let regex = RegexBuilder::new(translated).size_limit(COMPILED_BYTES_MAX).build();
        let regex = regex.map_err(|_| "the regular expression is too complex".to_owned())?;

        let properties = syntax.properties();
        let reach = properties.maximum_len().filter(|_| properties.look_set_prefix().contains(Look::Start));
        Ok(Self { regex, size: size_of(syntax), reach })
    }

    /// Compiles a pattern that an expression has computed.
    pub(crate) fn computed(source: &str, meter: &mut Meter) -> Outcome<Rc<Self>> {
        let unicode_classes = source.matches("\\p").chain(source.matches("\\P")).count();
        let folded_classes = if source.contains("(?") { source.matches('[').count() } else { 0 };
        meter.charge(
            SOURCE_BYTE_GAS * (25 + source.len()) + UNICODE_CLASS_GAS * (unicode_classes + folded_classes),
        )?;

        let find = |cached: &Vec<(String, Rc<Self>)>| {
            cached.iter().find(|(known, _)| known == source).map(|(_, pattern)| Rc::clone(pattern))
        };
        if let Some(pattern) = CACHED.with_borrow(find) {
            meter.charge(pattern.size.ranges.saturating_mul(RANGE_GAS))?;
            return Ok(pattern);
        }

        let (translated, syntax) = parse(source).map_err(without_values)?;
        meter.charge(size_of(&syntax).ranges.saturating_mul(RANGE_GAS))?;
        let pattern = Rc::new(Self::build(&translated, &syntax).map_err(without_values)?);

        CACHED.with_borrow_mut(|cached| {
            cached.insert(0, (source.to_owned(), Rc::clone(&pattern)));
            cached.truncate(CACHED_MAX);
        });
        Ok(pattern)
    }

    pub fn is_match(&self, text: &str, meter: &mut Meter) -> Outcome<bool> {
        let bytes = self.reach.map_or(text.len(), |reach| reach.min(text.len()));

        // A match that has read n bytes has passed at most n positions of each alternative.
        let active =
            if self.reach.is_some() { self.size.positions.min(bytes + 16) } else { self.size.positions };
        let steps = (bytes + 1).saturating_mul(active.saturating_add(self.size.branches));
        meter.charge(2 + steps / 3)?;
        Ok(self.regex.is_match(text))
    }
}

/// No reason for an invalid pattern quotes a part of it.
fn without_values(reason: String) -> Fault {
    Fault::of_value(Message::plain(reason))
}

/// The pattern for the `regex` crate, and its syntax tree.
fn parse(source: &str) -> Result<(String, Hir), String> {
    let bytes = source.len();
    if bytes > SOURCE_BYTES_MAX {
        return Err(format!(
            "the regular expression has {bytes} bytes; at most {SOURCE_BYTES_MAX} are allowed"
        ));
    }

    let translated = translate(source);
    let syntax = regex_syntax::parse(&translated).map_err(|error| {
        // The last line has the reason. The others show the translation, which the author has not written.
        let text = error.to_string();
        let reason = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
        format!("invalid regular expression: {reason}")
    })?;
    Ok((translated, syntax))
}

fn size_of(syntax: &Hir) -> Size {
    let sum = |parts: &[Hir]| parts.iter().map(size_of).fold(Size::default(), Size::plus);
    match syntax.kind() {
        HirKind::Empty | HirKind::Look(_) => Size::branching(1),
        HirKind::Literal(literal) => Size::of(literal.0.len(), literal.0.len()),
        HirKind::Class(Class::Bytes(class)) => Size::of(1, class.ranges().len()),
        HirKind::Class(Class::Unicode(class)) => {
            // In UTF-8, a range beyond ASCII becomes several ranges of bytes.
            let ranges = class.ranges().iter().map(|range| if range.end().is_ascii() { 1 } else { 4 });
            Size::of(1, ranges.sum())
        }
        HirKind::Capture(capture) => size_of(&capture.sub),
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1) as usize;
            size_of(&repetition.sub).times(copies).plus(Size::branching(1))
        }
        HirKind::Concat(parts) => sum(parts),
        HirKind::Alternation(parts) => sum(parts).plus(Size::branching(parts.len())),
    }
}

/// Applies the table in the module documentation.
fn translate(source: &str) -> String {
    let mut out = String::with_capacity(source.len());
    let mut rest = source;
    while let Some(first) = rest.chars().next() {
        let len = match first {
            '\\' => push_escape(rest, &mut out),
            '[' => push_class(rest, &mut out),
            '(' => push_group_opening(rest, &mut out),
            '{' if !begins_repetition(rest) => push_quoted("{", &mut out),
            _ => push_verbatim(rest, first.len_utf8(), &mut out),
        };
        rest = &rest[len..];
    }
    out
}

/// Translates the `(` or `(?P<name>` at the beginning of the text. Returns its length.
fn push_group_opening(text: &str, out: &mut String) -> usize {
    let named = text.strip_prefix("(?P<").or_else(|| text.strip_prefix("(?<"));
    let after_name = named.map(|rest| rest.trim_start_matches(|c: char| c.is_alphanumeric() || c == '_'));
    let len = match after_name.and_then(|rest| rest.strip_prefix('>')) {
        Some(rest) => text.len() - rest.len(),
        None if text.starts_with("(?") => return push_verbatim(text, 1, out),
        None => 1,
    };

    out.push_str("(?:");
    len
}

/// Translates the class at the beginning of the text. Returns its length.
fn push_class(text: &str, out: &mut String) -> usize {
    let opening = push_verbatim(text, if text.starts_with("[^") { 2 } else { 1 }, out);

    // In the first place, a `]` stands for itself.
    let mut at = opening;
    while at < text.len() && (at == opening || !text[at..].starts_with(']')) {
        let is_class = begins_named_class(&text[at..]);
        at += push_member(&text[at..], out);

        let end_of_range =
            text[at..].strip_prefix('-').filter(|end| !end.is_empty() && !end.starts_with(']'));
        if let Some(end) = end_of_range.filter(|end| !is_class && !begins_named_class(end)) {
            out.push('-');
            at += 1 + push_member(end, out);
        }
    }
    at + push_verbatim(&text[at..], usize::from(at < text.len()), out)
}

fn begins_named_class(text: &str) -> bool {
    let is_escape = text
        .strip_prefix('\\')
        .is_some_and(|rest| rest.starts_with(['d', 'D', 'w', 'W', 's', 'S', 'p', 'P']));
    is_escape || (text.starts_with("[:") && text.contains(":]"))
}

/// Translates one character or named class inside a class. Returns its length.
fn push_member(text: &str, out: &mut String) -> usize {
    if text.starts_with('\\') {
        return push_escape(text, out);
    }
    match text.find(":]").filter(|_| text.starts_with("[:")) {
        Some(end) => push_verbatim(text, end + 2, out),
        None => push_quoted(&text[..text.ceil_char_boundary(1)], out),
    }
}

fn begins_repetition(text: &str) -> bool {
    let is_count = |c: char| c.is_ascii_digit() || c == ',';
    let after_brace = &text[1..];
    after_brace.starts_with(|c: char| c.is_ascii_digit())
        && after_brace.trim_start_matches(is_count).starts_with('}')
}

/// Translates the escape at the beginning of the text. Returns its length.
fn push_escape(text: &str, out: &mut String) -> usize {
    let Some(letter) = text[1..].chars().next() else { return push_verbatim(text, 1, out) };
    let replacement = match letter {
        'd' => "[0-9]",
        'D' => "[^0-9]",
        'w' => "[0-9A-Za-z_]",
        'W' => "[^0-9A-Za-z_]",
        's' => r"[\t\n\f\r ]",
        'S' => r"[^\t\n\f\r ]",
        'b' => r"(?-u:\b)",
        'B' => r"(?-u:\B)",
        '<' => "<",
        '>' => ">",
        'Q' => {
            let (quoted, after) = text[2..].split_once("\\E").unwrap_or((&text[2..], ""));
            push_quoted(quoted, out);
            return text.len() - after.len();
        }
        'p' | 'P' if text[2..].starts_with("{^") => {
            out.push_str(if letter == 'p' { r"\P{" } else { r"\p{" });
            let name = &text[4..];
            return 4 + push_verbatim(name, name.find('}').map_or(name.len(), |end| end + 1), out);
        }
        'p' | 'P' if !text[2..].starts_with('{') => {
            return push_verbatim(text, text.ceil_char_boundary(3), out);
        }
        'x' if !text[2..].starts_with('{') => return push_verbatim(text, text.ceil_char_boundary(4), out),
        'p' | 'P' | 'x' | 'u' | 'U' if text[2..].starts_with('{') => {
            return push_verbatim(text, text.find('}').map_or(text.len(), |end| end + 1), out);
        }
        _ => return push_verbatim(text, 1 + letter.len_utf8(), out),
    };

    out.push_str(replacement);
    2
}

fn push_verbatim(text: &str, len: usize, out: &mut String) -> usize {
    out.push_str(&text[..len]);
    len
}

fn push_quoted(text: &str, out: &mut String) -> usize {
    regex_syntax::escape_into(text, out);
    text.len()
}
