//! Moves a position inside a string to its place in the file.
//!
//! The checker counts bytes in the value of a string. The file can have more: indentation, line ends and escapes. Both have
//! the same sequence of visible characters.

use super::yaml::{Node, Span, Yaml};

/// `root` is the tree of `source`.
#[must_use]
pub fn align(span: Span, root: &Node, source: &str) -> Span {
    in_string(span, root, source).unwrap_or(span)
}

fn in_string(span: Span, node: &Node, source: &str) -> Option<Span> {
    let starts_before = |child: &Node| child.span.start <= span.start;
    let text = match &node.value {
        Yaml::List(items) => {
            return in_string(span, items[..items.partition_point(starts_before)].last()?, source);
        }
        Yaml::Map(entries) => {
            let (_, value) = entries[..entries.partition_point(|(_, value)| starts_before(value))].last()?;
            return in_string(span, value, source);
        }
        Yaml::Text(text)
            if node.span.start <= span.start && span.end <= node.span.end && span != node.span =>
        {
            text
        }
        Yaml::Text(_) | Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => return None,
    };

    let written = source.get(node.span.start..node.span.end)?;
    if written.get(node.text_offset..).is_some_and(|rest| rest.starts_with(text)) {
        return None;
    }

    let visible_before = |at: usize| {
        let offset = text.floor_char_boundary(at.saturating_sub(node.span.start + node.text_offset));
        text[..offset].chars().filter(|c| !c.is_whitespace()).count()
    };
    // A block can begin with a quote too.
    let is_verbatim = written.split_whitespace().eq(text.split_whitespace());
    let characters = visible_characters(written, written.chars().next().filter(|_| !is_verbatim));

    let first = characters.get(visible_before(span.start)).or(characters.last())?;
    let last = if span.end == node.span.end {
        characters.last()
    } else {
        characters.get(visible_before(span.end).saturating_sub(1))
    };
    Some(Span { start: node.span.start + first.start, end: node.span.start + last?.end.max(first.end) })
}

/// Their positions in a string as it is written. An escape is one character.
fn visible_characters(written: &str, quote: Option<char>) -> Vec<Span> {
    let mut all = Vec::new();
    let mut start = quote.map_or(0, char::len_utf8);
    loop {
        let mut rest = written.get(start..).unwrap_or_default().chars();
        let code =
            |length: usize| (length, written.get(start + 2..start + length).is_some_and(is_visible_code));
        let (length, is_visible) = match (quote, rest.next(), rest.next()) {
            (_, None, _) | (Some(_), _, None) => return all,
            (Some('\''), Some('\''), _) => (2, true),
            (Some('"'), Some('\\'), Some('x')) => code(4),
            (Some('"'), Some('\\'), Some('u')) => code(6),
            (Some('"'), Some('\\'), Some('U')) => code(10),
            (Some('"'), Some('\\'), Some(escaped)) => (2, !"nrtvf_NLP \r\n".contains(escaped)),
            (_, Some(other), _) => (other.len_utf8(), !other.is_whitespace()),
        };
        all.extend(is_visible.then_some(Span { start, end: start + length }));
        start += length;
    }
}

/// Of a surrogate pair, only the first half counts.
fn is_visible_code(digits: &str) -> bool {
    let code = u32::from_str_radix(digits, 16).unwrap_or_default();
    char::from_u32(code).map_or(code < 0xDC00, |c| !c.is_whitespace())
}
