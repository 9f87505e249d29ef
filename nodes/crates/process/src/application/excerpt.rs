//! An excerpt of a manifest around a diagnostic. It has few and short lines, even if the file has very long ones.

use cloudlysis_core::source::yaml::Span;
use miette::{MietteError, MietteSpanContents, SourceCode, SourceSpan, SpanContents};

/// The maximum length of a line that is shown completely, in characters.
const LINE_CHARS_MAX: usize = 120;
/// How many characters of a longer line are shown before a position, and after it.
const AROUND_CHARS: usize = LINE_CHARS_MAX / 2;
/// The maximum number of lines that are shown for the diagnostic itself.
const LINES_MAX: usize = 8;
const ELLIPSIS: &str = "…";

#[derive(Debug)]
pub(super) struct Excerpt {
    file: String,
    text: String,
    /// Number of lines in the file before the excerpt.
    lines_before: usize,
    lines: usize,
    /// The position of the diagnostic in the excerpt.
    pub(super) span: SourceSpan,
    /// The start of the diagnostic in the file: line and column, counted from 0.
    start: (usize, usize),
}

impl Excerpt {
    /// Cuts the lines of `span` out of `source`, with one line of context before and after them.
    pub(super) fn around(file: &str, source: &str, span: Span) -> Self {
        let start = source.floor_char_boundary(span.start);
        let end = source.floor_char_boundary(span.end).max(start);
        let line_start = start_of_line(source, start);
        let line = source[..start].bytes().filter(|byte| *byte == b'\n').count();
        let mut excerpt = Self {
            file: file.to_owned(),
            text: String::new(),
            lines_before: line,
            lines: 0,
            span: (0, 0).into(),
            start: (line, source[line_start..start].chars().count()),
        };

        // One line before the diagnostic is shown as context.
        if let Some(previous_end) = line_start.checked_sub(1) {
            excerpt.lines_before -= 1;
            excerpt.push(&source[start_of_line(source, previous_end)..previous_end], 0);
        }

        excerpt.span = excerpt.push_lines_of_span(source, start, end);
        excerpt
    }

    /// Appends the lines of `source[start..end]`, and the next line as context. Returns that range in the excerpt.
    fn push_lines_of_span(&mut self, source: &str, start: usize, end: usize) -> SourceSpan {
        let mut line_start = start_of_line(source, start);
        let mut span_start = 0;
        let mut span_end = 0;

        for nth in 0..=LINES_MAX {
            // The first line is shown even if it is empty: a diagnostic can point to the end of the file.
            let is_first = nth == 0;
            if !is_first && line_start >= source.len() {
                break;
            }

            let line = source[line_start..].split('\n').next().unwrap_or_default();
            let offset_in_line = |offset: usize| offset.saturating_sub(line_start).min(line.len());
            let shown_at = self.text.len();
            let window = self.push(line, offset_in_line(start));

            let is_context = !is_first && line_start >= end;
            if is_context {
                break;
            }

            if is_first {
                span_start = shown_at + window.offset(offset_in_line(start));
            }
            span_end = shown_at + window.offset(offset_in_line(end));
            line_start += line.len() + 1;
        }

        (span_start, span_end.saturating_sub(span_start)).into()
    }

    /// Line and column in the file, counted from 1.
    pub(super) const fn position(&self) -> (usize, usize) {
        let (line, column) = self.start;
        (line + 1, column + 1)
    }

    /// Appends a line. From a long line, only the part around `at` is appended.
    fn push(&mut self, line: &str, at: usize) -> Window {
        let line = line.strip_suffix('\r').unwrap_or(line);
        let window = Window::of(line, at.min(line.len()));
        if window.is_cut_before {
            self.text.push_str(ELLIPSIS);
        }
        self.text.push_str(&line[window.from..window.to]);
        if window.to < line.len() {
            self.text.push_str(ELLIPSIS);
        }
        self.text.push('\n');
        self.lines += 1;
        window
    }
}

/// The offset at which the line with this offset begins.
fn start_of_line(source: &str, offset: usize) -> usize {
    source[..offset].rfind('\n').map_or(0, |newline| newline + 1)
}

/// The part of a line that is shown, as byte offsets.
struct Window {
    from: usize,
    to: usize,
    is_cut_before: bool,
}

impl Window {
    /// All of a short line. Of a long one, the part around the offset `at`.
    fn of(line: &str, at: usize) -> Self {
        if line.chars().nth(LINE_CHARS_MAX).is_none() {
            return Self { from: 0, to: line.len(), is_cut_before: false };
        }
        let from = line[..at].char_indices().rev().nth(AROUND_CHARS - 1).map_or(0, |(from, _)| from);
        let to = line[at..].char_indices().nth(AROUND_CHARS).map_or(line.len(), |(to, _)| at + to);
        Self { from, to, is_cut_before: from > 0 }
    }

    /// Converts an offset in the line to an offset in the shown part.
    fn offset(&self, at: usize) -> usize {
        let prefix = if self.is_cut_before { ELLIPSIS.len() } else { 0 };
        at.clamp(self.from, self.to) - self.from + prefix
    }
}

impl SourceCode for Excerpt {
    /// Gives miette the whole excerpt if it asks for lines of context, and otherwise only the span.
    fn read_span<'a>(
        &'a self,
        span: &SourceSpan,
        lines_before: usize,
        _lines_after: usize,
    ) -> Result<Box<dyn SpanContents<'a> + 'a>, MietteError> {
        let name = self.file.clone();
        // Without context, miette only needs the position in the file.
        if lines_before == 0 {
            let data = self.text.as_bytes();
            let data = data.get(span.offset()..span.offset() + span.len()).ok_or(MietteError::OutOfBounds)?;
            let (line, column) = self.start;
            return Ok(Box::new(MietteSpanContents::new_named(name, data, *span, line, column, 1)));
        }

        let whole = (0, self.text.len()).into();
        let data = self.text.as_bytes();
        Ok(Box::new(MietteSpanContents::new_named(name, data, whole, self.lines_before, 0, self.lines)))
    }
}
