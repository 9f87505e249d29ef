//! A YAML parser whose tree contains the position of every node.
//!
//! The positions are needed for error messages. Only the part of YAML that all readers understand in the same way is
//! accepted: one document, no anchors, aliases, tags or merge keys, no duplicate keys, no number that would be changed
//! (see [`exact`]), and no number with leading zeros.

use super::diagnostic::Diagnostic;
use super::exact;
use cloudlysis_machine::CollectTree;
use granit_parser::{Event, Parser, ScalarStyle, Span as Mark};
use serde_json::{Map, Value};

/// The maximum size of a manifest, in bytes.
pub const SOURCE_BYTES_MAX: usize = 1 << 20;
/// `!` and `&` at the beginning of a value are YAML's tags and anchors.
const NO_TAGS: &str = "anchors and tags are not supported in manifests: put a string that begins with `!`, `&` or `*` into quotes";
const DEPTH_MAX: usize = 48;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Span {
    pub start: usize,
    /// The position after the last byte.
    pub end: usize,
}

/// A value and its position.
#[derive(Clone, PartialEq, Debug)]
pub struct Node {
    pub span: Span,
    /// The number of bytes from the start of the span to the start of the text: one for a quoted scalar.
    pub text_offset: usize,
    pub value: Yaml,
}

/// A key and its position.
#[derive(Clone, PartialEq, Debug)]
pub struct Key {
    pub span: Span,
    pub text: String,
}

impl Key {
    /// Its parts between separators, without the spaces around them. A part of a string with escapes has the whole position.
    #[must_use]
    pub fn split(&self, separator: char) -> Vec<Self> {
        if !self.text.contains(separator) {
            return vec![self.clone()];
        }

        let quotes = (self.span.end - self.span.start).checked_sub(self.text.len());
        let mut next =
            quotes.filter(|quotes| [0, 2].contains(quotes)).map(|quotes| self.span.start + quotes / 2);
        let part = |text: &str| {
            let start = next.map(|next| next + text.len() - text.trim_start().len());
            next = next.map(|next| next + text.len() + 1);

            let span = start.map_or(self.span, |start| Span { start, end: start + text.trim().len() });
            Self { span, text: text.trim().to_owned() }
        };
        self.text.split(separator).map(part).collect()
    }
}

#[derive(Clone, PartialEq, Debug)]
pub enum Yaml {
    /// An empty value, `null` or `~`.
    Null,
    Bool(bool),
    /// A whole number of at most 64 bits, signed or unsigned.
    Int(i128),
    Float(f64),
    /// A text, quoted or not.
    Text(String),
    List(Vec<Node>),
    /// The entries, in the order of the file.
    Map(Vec<(Key, Node)>),
}

impl Node {
    /// The value of a field, if this is an object that has it.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&Self> {
        let Yaml::Map(entries) = &self.value else { return None };
        entries.iter().find(|(key, _)| key.text == name).map(|(_, value)| value)
    }

    /// The key of a field, if this is an object that has it.
    #[must_use]
    pub fn key(&self, name: &str) -> Option<&Key> {
        self.entries().iter().map(|(key, _)| key).find(|key| key.text == name)
    }

    /// A string with its position.
    #[must_use]
    pub fn as_key(&self) -> Option<Key> {
        Some(Key { span: self.span, text: self.as_text()?.to_owned() })
    }

    /// Empty unless it is an object.
    #[must_use]
    pub fn entries(&self) -> &[(Key, Self)] {
        if let Yaml::Map(entries) = &self.value { entries } else { &[] }
    }

    /// Empty unless it is a list.
    #[must_use]
    pub fn items(&self) -> &[Self] {
        if let Yaml::List(items) = &self.value { items } else { &[] }
    }

    #[must_use]
    pub fn as_text(&self) -> Option<&str> {
        if let Yaml::Text(text) = &self.value { Some(text) } else { None }
    }

    /// Whether it is a null that stands in the file, and not a value that was left out.
    #[must_use]
    pub fn is_written_null(&self) -> bool {
        self.value == Yaml::Null && self.span.end - self.span.start >= "null".len()
    }

    /// Its position without the first bytes of its string.
    pub(crate) fn span_after(&self, skipped: usize) -> Span {
        Span { start: (self.span.start + self.text_offset + skipped).min(self.span.end), end: self.span.end }
    }

    /// The kind of the value, for messages.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match &self.value {
            Yaml::Null => "nothing",
            Yaml::Bool(_) => "a boolean",
            Yaml::Int(_) | Yaml::Float(_) => "a number",
            Yaml::Text(_) => "a string",
            Yaml::List(_) => "a list",
            Yaml::Map(_) => "an object",
        }
    }

    /// The value as JSON, without positions. Objects are sorted by key.
    #[must_use]
    pub fn to_json(&self) -> Value {
        match &self.value {
            Yaml::Null => Value::Null,
            Yaml::Bool(value) => Value::Bool(*value),
            Yaml::Int(value) => match i64::try_from(*value) {
                Ok(value) => Value::from(value),
                Err(_) => Value::from(u64::try_from(*value).unwrap_or_default()),
            },
            Yaml::Float(value) => Value::from(*value),
            Yaml::Text(text) => Value::String(text.clone()),
            Yaml::List(items) => Value::Array(items.iter().map(Self::to_json).collect()),
            Yaml::Map(entries) => Value::Object(
                entries
                    .iter()
                    .map(|(key, value)| (key.text.clone(), value.to_json()))
                    .collect_tree::<Map<_, _>>(),
            ),
        }
    }

    /// The inverse of [`to_json`](Self::to_json); the positions are empty.
    #[must_use]
    pub fn of_json(json: &Value) -> Self {
        let value = match json {
            Value::Null => Yaml::Null,
            Value::Bool(value) => Yaml::Bool(*value),
            Value::Number(number) => {
                match number.as_i64().map(i128::from).or_else(|| number.as_u64().map(i128::from)) {
                    Some(value) => Yaml::Int(value),
                    None => Yaml::Float(number.as_f64().unwrap_or_default()),
                }
            }
            Value::String(text) => Yaml::Text(text.clone()),
            Value::Array(items) => Yaml::List(items.iter().map(Self::of_json).collect()),
            Value::Object(fields) => {
                let key = |text: &String| Key { span: Span::default(), text: text.clone() };
                Yaml::Map(fields.iter().map(|(name, value)| (key(name), Self::of_json(value))).collect())
            }
        };
        Self { span: Span::default(), text_offset: 0, value }
    }
}

/// The first byte of a node: the position of errors that concern the node as a whole.
pub(crate) fn first_of(node: &Node) -> Span {
    let start = node.span.start;
    Span { start, end: node.span.end.min(start + 1).max(start) }
}

/// Parses a file. `file` is its path, for errors.
///
/// # Errors
/// The first error: the text is not valid YAML, or uses a feature that is not accepted.
pub fn parse(file: &str, source: &str) -> Result<Node, Box<Diagnostic>> {
    if source.len() > SOURCE_BYTES_MAX {
        let message = format!("the file has {} bytes; at most {SOURCE_BYTES_MAX} are allowed", source.len());
        return Err(Box::new(Diagnostic::new(file, Span::default(), message)));
    }

    // A file with a JSON Schema has its own meaning for `$schema`.
    let is_json_manifest = file.ends_with(".json") && !file.starts_with("schemas/");
    if is_json_manifest {
        check_json(file, source)?;
    }

    let mut root = parse_document(file, source)?;
    if is_json_manifest && let Yaml::Map(entries) = &mut root.value {
        entries.retain(|(key, _)| key.text != "$schema");
    }
    Ok(root)
}

/// YAML includes JSON, but would read a comment or a missing quote as a part of a string.
fn check_json(file: &str, source: &str) -> Result<(), Error> {
    let text = source.trim_start_matches('\u{feff}');
    let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(text) else { return Ok(()) };

    let start: usize = source.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let length = source[start..].lines().next().map_or(0, str::len);
    Err(Box::new(Diagnostic::new(
        file,
        Span { start, end: start + length },
        format!("not valid JSON: {error}"),
    )))
}

fn parse_document(file: &str, source: &str) -> Result<Node, Error> {
    let mut tree = Tree { file, source, parser: Parser::new_from_str(source) };
    loop {
        match tree.next()? {
            (Event::StreamStart { .. } | Event::DocumentStart { .. }, _) => {}
            (Event::StreamEnd { .. } | Event::DocumentEnd { .. }, _) => {
                let message = "the file is empty".to_owned();
                let span = Span { start: 0, end: source.len().min(1) };
                return Err(Box::new(Diagnostic::new(file, span, message)));
            }
            (event, mark) => {
                let root = tree.node(event, mark, 0)?;
                tree.expect_end()?;
                return Ok(root);
            }
        }
    }
}

struct Tree<'s> {
    file: &'s str,
    source: &'s str,
    parser: Parser<'s, granit_parser::StrInput<'s>>,
}

type Error = Box<Diagnostic>;

impl<'s> Tree<'s> {
    /// The next event of the parser. A syntax error becomes a diagnostic.
    fn next(&mut self) -> Result<(Event<'s>, Mark), Error> {
        match self.parser.next_event() {
            Some(Ok(next)) => Ok(next),
            Some(Err(error)) => {
                let at = error.marker().byte_offset().unwrap_or(0).min(self.source.len());
                let end = (at + 1).min(self.source.len());
                let message = format!("not valid YAML: {}", error.info());
                // Expressions often contain the characters that YAML uses for lists and objects.
                let line = self.source[..at].rfind('\n').map_or(0, |newline| newline + 1);
                let has_expression =
                    self.source[line..].lines().next().is_some_and(|line| line.contains("= "));
                let help = has_expression
                    .then(|| "write an expression with `[`, `{`, `,`, `#` or `: ` in quotes".to_owned());
                let span = Span { start: at.min(end), end };
                Err(Box::new(Diagnostic { help, ..Diagnostic::new(self.file, span, message) }))
            }
            None => Ok((Event::stream_end(), Mark::default())),
        }
    }

    fn span(&self, mark: Mark) -> Span {
        let start = mark.start.byte_offset().unwrap_or(0).min(self.source.len());
        let end = mark.end.byte_offset().unwrap_or(start).clamp(start, self.source.len());
        Span { start, end }
    }

    fn resolve(&self, text: &str, span: Span) -> Result<Yaml, Error> {
        resolve(text).map_err(|(message, help)| {
            Box::new(Diagnostic { help: Some(help), ..Diagnostic::new(self.file, span, message) })
        })
    }

    fn refuse<T>(&self, span: Span, message: &str) -> Result<T, Error> {
        Err(Box::new(Diagnostic::new(self.file, span, message.to_owned())))
    }

    fn expect_end(&mut self) -> Result<(), Error> {
        loop {
            match self.next()? {
                (Event::StreamEnd { .. }, _) => return Ok(()),
                (Event::DocumentEnd { .. }, _) => {}
                (Event::DocumentStart { .. }, mark) => {
                    let span = self.span(mark);
                    return self.refuse(
                        span,
                        "a manifest must be one document: move the second one to its own file",
                    );
                }
                (_, mark) => {
                    let span = self.span(mark);
                    return self.refuse(span, "unexpected content after the document");
                }
            }
        }
    }

    /// Reads the value that begins with this event. The parser gives the anchor 0 to a value that has none.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the parser's enum may grow; unknown events are not values"
    )]
    fn node(&mut self, event: Event<'s>, mark: Mark, depth: usize) -> Result<Node, Error> {
        let span = self.span(mark);
        if depth > DEPTH_MAX {
            return self.refuse(span, "the document is nested too deeply");
        }

        match event {
            Event::Scalar { value: text, style, anchor_id, tag, .. } => {
                if anchor_id != 0 || tag.is_some() {
                    return self.refuse(span, NO_TAGS);
                }
                let plain = matches!(style, ScalarStyle::Plain { .. });
                let value = if plain { self.resolve(&text, span)? } else { Yaml::Text(text.into_owned()) };

                // The text of a quoted scalar begins after its quote.
                Ok(Node { span, text_offset: usize::from(!plain), value })
            }
            Event::SequenceStart { anchor_id, tag, .. } => {
                if anchor_id != 0 || tag.is_some() {
                    return self.refuse(span, NO_TAGS);
                }
                self.sequence(span, depth)
            }
            Event::MappingStart { anchor_id, tag, .. } => {
                if anchor_id != 0 || tag.is_some() {
                    return self.refuse(span, NO_TAGS);
                }
                self.mapping(span, depth)
            }
            Event::Alias { .. } | Event::UnresolvedAlias { .. } => {
                self.refuse(span, "aliases are not supported in manifests")
            }
            _ => self.refuse(span, "expected a value"),
        }
    }

    fn sequence(&mut self, span: Span, depth: usize) -> Result<Node, Error> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd { .. }, end) => {
                    let end = self.span(end).end.max(span.start);
                    let span = Span { start: span.start, end };
                    return Ok(Node { span, text_offset: 0, value: Yaml::List(items) });
                }
                (event, mark) => items.push(self.node(event, mark, depth + 1)?),
            }
        }
    }

    fn mapping(&mut self, span: Span, depth: usize) -> Result<Node, Error> {
        let mut entries: Vec<(Key, Node)> = Vec::new();
        loop {
            let (event, mark) = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                let end = self.span(mark).end.max(span.start);
                let span = Span { start: span.start, end };
                return Ok(Node { span, text_offset: 0, value: Yaml::Map(entries) });
            }

            let key_span = self.span(mark);
            let Event::Scalar { value: text, .. } = event else {
                return self.refuse(key_span, "a key must be a string");
            };
            let key = Key { span: key_span, text: text.into_owned() };
            if key.text == "<<" {
                return self.refuse(key_span, "merge keys are not supported in manifests");
            }
            if entries.iter().any(|(other, _)| other.text == key.text) {
                return self.refuse(key_span, &format!("duplicate key `{}`", key.text));
            }

            let (event, mark) = self.next()?;
            let value = self.node(event, mark, depth + 1)?;
            entries.push((key, value));
        }
    }
}

/// Interprets an unquoted scalar by the YAML 1.2 core schema. An error consists of a message and a proposal.
fn resolve(text: &str) -> Result<Yaml, (String, String)> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Ok(Yaml::Null),
        "true" | "True" | "TRUE" => return Ok(Yaml::Bool(true)),
        "false" | "False" | "FALSE" => return Ok(Yaml::Bool(false)),
        _ => {}
    }
    let number_like = text.bytes().next().is_some_and(|b| b.is_ascii_digit() || b"+-.".contains(&b));
    if !number_like {
        return Ok(Yaml::Text(text.to_owned()));
    }

    let quotes = || format!("write `\"{text}\"` if it is a string");
    for (prefix, radix) in [("0x", 16), ("0o", 8)] {
        let Some(digits) = text.strip_prefix(prefix) else { continue };
        if digits.is_empty() || !digits.chars().all(|c| c.is_digit(radix)) {
            continue;
        }
        return match u64::from_str_radix(digits, radix) {
            // Hexadecimal numbers are accepted. Octal ones are refused, because the prefix `0o` is new in YAML 1.2.
            Ok(int) if radix == 16 => Ok(Yaml::Int(int.into())),
            Ok(int) => {
                let message = format!("`{text}` is {int} for some YAML parsers and a string for others");
                Err((message, format!("{}, or `{int}`", quotes())))
            }
            Err(_) => Err((format!("`{text}` does not fit into 64 bits"), quotes())),
        };
    }
    resolve_decimal(text, quotes)
}

/// Interprets a scalar that may be a number in base ten. `quotes` gives the proposal to write it as text.
fn resolve_decimal(text: &str, quotes: impl Fn() -> String) -> Result<Yaml, (String, String)> {
    let unsigned = text.strip_prefix('+').unwrap_or(text);
    let digits = unsigned.strip_prefix('-').unwrap_or(unsigned);
    let has_plus_and_minus = text.starts_with("+-");
    let is_signed_twice = has_plus_and_minus || digits.starts_with(['+', '-']);
    // Rust would also parse words such as `-inf`.
    let is_number = !is_signed_twice && unsigned.bytes().all(|b| b.is_ascii_digit() || b"+-.eE".contains(&b));
    let float = match unsigned.parse::<f64>() {
        Ok(float) if is_number => float,
        Ok(_) | Err(_) => return Ok(Yaml::Text(text.to_owned())),
    };

    let is_padded = digits.starts_with('0') && digits[1..].starts_with(|c: char| c.is_ascii_digit());
    if is_padded {
        let sign = &unsigned[..unsigned.len() - digits.len()];
        let rest = digits.trim_start_matches('0');
        let zero = if rest.starts_with(|c: char| c.is_ascii_digit()) { "" } else { "0" };
        let message = format!("`{text}` is a number and would lose its leading zeros");
        return Err((message, format!("{}, or `{sign}{zero}{rest}`", quotes())));
    }

    exact::check(unsigned).map_err(|why| (why.to_string(), quotes()))?;
    Ok(match unsigned.parse::<i128>() {
        Ok(int) if i64::try_from(int).is_ok() || u64::try_from(int).is_ok() => Yaml::Int(int),
        Ok(_) | Err(_) => Yaml::Float(float),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn nodes_have_their_values_and_positions() {
        let source = "a: 1\nb: [x, 'é', 2.5, true, ~]\nc:\n  d: = x + 1\n";
        let root = parse("f.yaml", source).expect("parses");
        assert_eq!(
            root.to_json(),
            json!({ "a": 1, "b": ["x", "é", 2.5, true, null], "c": { "d": "= x + 1" } })
        );
        let Yaml::Map(entries) = &root.value else { panic!("a map") };
        assert_eq!(&source[entries[0].0.span.start..entries[0].0.span.end], "a");
        let Yaml::Map(inner) = &entries[2].1.value else { panic!("a map") };
        assert_eq!(&source[inner[0].1.span.start..inner[0].1.span.end], "= x + 1");
    }

    #[test]
    fn numbers_are_read_exactly_or_refused() {
        let source = |text: &str| format!("number: {text}\n");
        for (text, value) in [
            ("18446744073709551615", json!(u64::MAX)),
            ("-9223372036854775808", json!(i64::MIN)),
            ("0xFFFFFFFFFFFFFFFF", json!(u64::MAX)),
            ("+31201234567", json!(31_201_234_567_u64)),
            ("1234e5", json!(123_400_000.0)),
            ("0", json!(0)),
            ("-0.5", json!(-0.5)),
            (".5", json!(0.5)),
            ("3.0", json!(3.0)),
            ("1.2.3", json!("1.2.3")),
            ("12:30:45", json!("12:30:45")),
            ("2026-12-18", json!("2026-12-18")),
            ("0xyz", json!("0xyz")),
            (".inf", json!(".inf")),
            ("1_000", json!("1_000")),
            ("+5", json!(5)),
            ("+-5", json!("+-5")),
            ("++1", json!("++1")),
            ("\"01234\"", json!("01234")),
        ] {
            let root = parse("f", &source(text)).expect(text);
            assert_eq!(root.to_json()["number"], value, "{text}");
            assert_eq!(Node::of_json(&root.to_json()).to_json(), root.to_json(), "{text}");
        }
        for (text, message, help) in [
            ("01234", "would lose its leading zeros", "write `\"01234\"` if it is a string, or `1234`"),
            ("-007.5", "would lose its leading zeros", "or `-7.5`"),
            ("00", "would lose its leading zeros", "or `0`"),
            ("0o14", "is 12 for some YAML parsers", "or `12`"),
            ("1e999", "too large for a number", "if it is a string"),
            ("18446744073709551616", "would become 18446744073709552000", "if it is a string"),
            ("12345678901234567890123", "does not fit into 64 bits", "if it is a string"),
            ("0x10000000000000000", "does not fit into 64 bits", "if it is a string"),
        ] {
            let error = parse("f", &source(text)).expect_err(text);
            assert!(error.message.contains(message), "{error}");
            assert!(error.help.as_deref().is_some_and(|text| text.contains(help)), "{error}");
            assert_eq!(&source(text)[error.span.start..error.span.end], text);
        }
    }

    proptest! {
        /// A whole number is read exactly, or it is refused.
        #[test]
        fn numbers_never_change(text in "[+-]?[0-9]{1,25}") {
            let Ok(root) = parse("f", &format!("[{text}]")) else { return Ok(()) };
            let read = root.to_json()[0].clone();
            let written = text.parse::<i128>().expect("an integer").to_string();
            let result = if read.is_f64() { read.as_f64().map(|value| value.to_string()) } else { Some(read.to_string()) };
            prop_assert_eq!(result, Some(written));
        }
    }

    #[test]
    fn ambiguous_yaml_is_refused() {
        for (source, message) in [
            ("a: 1\na: 2\n", "duplicate key `a`"),
            ("a: &x 1\nb: *x\n", NO_TAGS),
            ("a: !!str 1\n", NO_TAGS),
            ("a: 1\n---\nb: 2\n", "a manifest must be one document: move the second one to its own file"),
            ("", "the file is empty"),
            ("? [a]\n: b\n", "a key must be a string"),
        ] {
            assert_eq!(parse("f", source).expect_err(source).message, message, "{source:?}");
        }
        assert!(parse("f", "a: [1, 2\n").expect_err("open").message.starts_with("not valid YAML"));
        let deep = format!("{}1{}", "[".repeat(60), "]".repeat(60));
        assert_eq!(parse("f", &deep).expect_err("deep").message, "the document is nested too deeply");
    }
}
