//! Converts between byte offsets and the positions of the protocol: lines, and UTF-16 code units within a line.

use cloudlysis_core::source::yaml::Span;
use serde_json::{Value, json};

pub(crate) struct Lines<'t> {
    text: &'t str,
    starts: Vec<usize>,
}

impl<'t> Lines<'t> {
    pub(crate) fn of(text: &'t str) -> Self {
        let ends = text.match_indices(['\r', '\n']).filter(|(at, _)| !text[*at..].starts_with("\r\n"));
        Self { text, starts: std::iter::once(0).chain(ends.map(|(at, _)| at + 1)).collect() }
    }

    pub(crate) fn number_at(&self, offset: usize) -> usize {
        self.starts.partition_point(|start| *start <= offset) - 1
    }

    /// Without its line end. A line after the last one is empty.
    pub(crate) fn line(&self, number: usize) -> Span {
        let start = self.starts.get(number).copied().unwrap_or(self.text.len());
        let end = self.text[start..].find(['\r', '\n']).map_or(self.text.len(), |length| start + length);
        Span { start, end }
    }

    /// A position beyond the end of its line stands for that end.
    pub(crate) fn offset(&self, position: &Value) -> Option<usize> {
        let number = |field: &str| usize::try_from(position[field].as_u64()?).ok();
        let Span { start, end } = self.line(number("line")?);

        let mut units = self.text[start..end]
            .char_indices()
            .flat_map(|(at, c)| std::iter::repeat_n(start + at, c.len_utf16()));
        Some(units.nth(number("character")?).unwrap_or(end))
    }

    pub(crate) fn range(&self, span: Span) -> Value {
        json!({
            "start": self.position(self.text.floor_char_boundary(span.start)),
            "end": self.position(self.text.ceil_char_boundary(span.end)),
        })
    }

    fn position(&self, offset: usize) -> Value {
        let line = self.number_at(offset);
        let Span { start, end } = self.line(line);
        json!({ "line": line, "character": self.text[start..offset.min(end)].encode_utf16().count() })
    }
}
