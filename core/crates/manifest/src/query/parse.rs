//! Parses filters, sort orders and lists of fields.
//!
//! ```text
//! filter  = all { "||" all }           all = test { "&&" test }
//! test    = "!" test | "(" filter ")" | "has(" field ")" | field ".startsWith(" text ")" | field
//!         | operand ( "==" | "!=" | "<" | "<=" | ">" | ">=" ) operand | field "in" list | constant "in" field
//!         | "words(" path { "," path } ").match(" text ")"
//! field   = path | function "(" path ")" | path "." function "()"
//! ```
//!
//! This is a subset of CEL. It has its own parser because clients send filters: the time is linear in the length of the text,
//! and the depth of the recursion is limited.

use super::field::{Field, Function, Place, SortField};
use super::filter::{Comparison, Condition, TextTest};
use super::key;
use super::totals::{Column, GroupKey, Period, Summary, Total, WrittenColumn};
use super::words::{self, WordMatch};
use std::cmp::Ordering::{Equal, Greater, Less};
use thiserror::Error;

pub const TEXT_BYTES_MAX: usize = 64 << 10;
/// The limit for conditions, for the depth of brackets, and for the names in a path.
const PARTS_MAX: usize = 32;
/// The limit for the items of a list.
const ITEMS_MAX: usize = 1_000;
/// What a decimal can have after its point.
const AVERAGE_DIGITS_MAX: u32 = 18;
/// Each search for words in a filter splits the strings of a row again.
const SEARCHES_MAX: usize = 4;
const KEYWORDS: [&str; 6] = ["id", "seq", "row", "true", "false", "null"];

#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{0}")]
pub struct SyntaxError(String);

type Parsed<T> = Result<T, SyntaxError>;

enum Operand {
    Field(Field),
    /// With the function that made it.
    Constant(Vec<u8>, Option<Function>),
}

struct Parser<'t> {
    text: &'t str,
    /// Between two tokens it does not begin with white space.
    rest: &'t str,
    conditions: usize,
    searches: usize,
}

/// Parses the whole text with `parse`. If something remains, the error says that `expected` should stand there.
fn whole<T>(text: &str, parse: impl FnOnce(&mut Parser<'_>) -> Parsed<T>, expected: &str) -> Parsed<T> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(SyntaxError(format!("{} bytes; at most {TEXT_BYTES_MAX} are allowed", text.len())));
    }
    let mut parser = Parser { text, rest: text.trim_start(), conditions: 0, searches: 0 };
    let parsed = parse(&mut parser)?;
    if parser.rest.is_empty() { Ok(parsed) } else { Err(parser.expected(expected)) }
}

/// An empty filter is always true.
pub fn filter(text: &str) -> Parsed<Condition> {
    let parse = |parser: &mut Parser<'_>| {
        if parser.rest.is_empty() { Ok(Condition::All(Vec::new())) } else { parser.any(0) }
    };
    whole(text, parse, "a comparison such as `==`, or `&&` or `||`")
}

pub fn field(text: &str) -> Parsed<Field> {
    whole(text, |parser| parser.field(), "the end")
}

/// Fields with commas between them. Each can have a `-`.
pub fn sort(text: &str) -> Parsed<Vec<SortField>> {
    let one =
        |parser: &mut Parser<'_>| Ok(SortField { is_descending: parser.take("-"), field: parser.field()? });
    whole(text, |parser| parser.items(one), "`,` between two fields")
}

/// The fields of `words(title, text)`; `None` if the text is something else.
pub fn words(text: &str) -> Option<Parsed<Vec<Field>>> {
    let rest = text.trim_start().strip_prefix("words")?.trim_start().strip_prefix('(')?;
    Some(whole(rest, |parser| parser.word_fields(), "the end"))
}

/// Keys and totals with commas between them. Each can have a `-`.
pub fn columns(text: &str) -> Parsed<Vec<WrittenColumn>> {
    let one = |parser: &mut Parser<'_>| {
        let is_descending = parser.take("-");
        let start = parser.rest;
        let column = parser.column()?;
        let label = start[..start.len() - parser.rest.len()].trim_end().to_owned();
        Ok(WrittenColumn { label, column, is_descending })
    };
    whole(text, |parser| parser.items(one), "`,` between two items")
}

/// The identifier with which a text begins.
fn name_at(text: &str) -> Option<&str> {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    Some(&text[..end]).filter(|name| name.starts_with(|c: char| !c.is_ascii_digit()))
}

/// Whether a path can be written with dots.
pub fn is_plain(path: &[String]) -> bool {
    path.first().is_some_and(|first| !KEYWORDS.contains(&&**first))
        && path.iter().all(|name| name_at(name) == Some(name))
}

impl<'t> Parser<'t> {
    fn error(&self, message: &str) -> SyntaxError {
        let at = self.text[..self.text.len() - self.rest.len()].chars().count() + 1;
        SyntaxError(format!("{message} (at character {at})"))
    }

    fn expected(&self, what: &str) -> SyntaxError {
        match self.rest {
            "" => self.error(&format!("expected {what}, but the filter ends")),
            rest => self.error(&format!("expected {what}, found `{rest:.20}`")),
        }
    }

    /// Skips a token and the white space after it. Returns whether the token was next.
    fn take(&mut self, token: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(token) else { return false };
        self.rest = rest.trim_start();
        true
    }

    /// Takes all tokens, or none.
    fn take_all(&mut self, tokens: &[&str]) -> bool {
        let before = self.rest;
        let is_taken = tokens.iter().all(|token| self.take(token));
        if !is_taken {
            self.rest = before;
        }
        is_taken
    }

    fn take_word(&mut self, word: &str) -> bool {
        name_at(self.rest) == Some(word) && self.take(word)
    }

    /// Takes a token that must be next, such as a closing bracket, and then returns `inner`.
    fn close<T>(&mut self, token: &str, inner: T) -> Parsed<T> {
        if self.take(token) { Ok(inner) } else { Err(self.expected(&format!("`{token}`"))) }
    }

    /// The next name, if it is not that of a function.
    fn name(&mut self) -> Option<&'t str> {
        let name =
            name_at(self.rest).filter(|name| !self.rest[name.len()..].trim_start().starts_with('('))?;
        self.take(name).then_some(name)
    }

    /// Items with commas between them, up to a `]` or the end of the text.
    fn items<T>(&mut self, mut item: impl FnMut(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = Vec::new();
        while !self.rest.is_empty() && !self.rest.starts_with(']') {
            if items.len() == ITEMS_MAX {
                return Err(self.error(&format!("a list can have at most {ITEMS_MAX} items")));
            }
            items.push(item(self)?);
            if !self.take(",") {
                break;
            }
        }
        Ok(items)
    }

    /// The rule `filter`: tests with `&&` and `||` between them. `&&` binds more tightly.
    fn any(&mut self, depth: usize) -> Parsed<Condition> {
        let mut any = Vec::new();
        let mut all = Vec::new();
        loop {
            all.push(self.test(depth, false)?);
            if !self.take("&&") {
                any.push(Condition::All(std::mem::take(&mut all)));
                if !self.take("||") {
                    return Ok(if any.len() == 1 { any.remove(0) } else { Condition::Any(any) });
                }
            }
        }
    }

    /// The rule `test`. `is_negated` says that a `!` stands directly before it.
    fn test(&mut self, depth: usize, is_negated: bool) -> Parsed<Condition> {
        if depth > PARTS_MAX || self.conditions == PARTS_MAX {
            return Err(
                self.error(&format!("at most {PARTS_MAX} conditions and levels of brackets are allowed"))
            );
        }

        if self.take("!") {
            return Ok(Condition::Not(Box::new(self.test(depth + 1, true)?)));
        }
        if self.take("(") {
            return self.any(depth + 1).and_then(|inner| self.close(")", inner));
        }

        self.conditions += 1;
        if self.take_all(&["has", "("]) {
            return self.field().and_then(|field| self.close(")", Condition::Has(field)));
        }
        if self.take_all(&["words", "("]) {
            return self.word_match().map(Condition::Words);
        }

        let left = self.operand()?;

        // `<=` must be tried before `<`. `!=` is read as `==`, and negated below.
        let operators =
            [("==", Equal), ("!=", Equal), ("<=", Less), (">=", Greater), ("<", Less), (">", Greater)];
        let operator = operators.into_iter().find(|(token, _)| self.take(token));
        let is_in = operator.is_none() && self.take_word("in");
        // In CEL, `!a == b` negates only `a`.
        if is_negated && (is_in || operator.is_some()) {
            return Err(self.error("`!` needs brackets around a comparison: `!(a == 1)`"));
        }

        match (left, operator) {
            (left, Some((token, order))) => {
                let condition =
                    self.comparison(left, Comparison { order, or_equal: token.ends_with('=') })?;
                Ok(if token == "!=" { Condition::Not(Box::new(condition)) } else { condition })
            }
            (Operand::Field(field), None) if is_in => self.one_of(field),
            (Operand::Field(field), None) => self.text_test(field),
            (Operand::Constant(key, None), None) if is_in => {
                Ok(Condition::HasItem(Field { place: self.place()?, function: None }, key))
            }

            // `false` is an `||` of nothing, and `true` an `&&` of nothing.
            (Operand::Constant(key, _), None) => match key[..] {
                [key::BOOL, 0] => Ok(Condition::Any(Vec::new())),
                [key::BOOL, _] => Ok(Condition::All(Vec::new())),
                _ => Err(self.expected("a comparison such as `==`")),
            },
        }
    }

    /// Reads what follows `words(`, up to its closing bracket.
    fn word_fields(&mut self) -> Parsed<Vec<Field>> {
        let fields = if self.rest.starts_with(')') { Vec::new() } else { self.items(Self::field)? };
        let are_paths = fields.iter().all(|field| field.path().is_some() && field.function.is_none());
        let has_repetition = || (0..fields.len()).any(|at| fields[..at].contains(&fields[at]));
        if !are_paths || !(1..=words::FIELDS_MAX).contains(&fields.len()) || has_repetition() {
            return Err(
                self.error(&format!("`words` needs 1 to {} different fields of the row", words::FIELDS_MAX))
            );
        }
        self.close(")", fields)
    }

    fn word_match(&mut self) -> Parsed<WordMatch> {
        self.searches += 1;
        if self.searches > SEARCHES_MAX {
            return Err(self.error(&format!("a filter can have `words` at most {SEARCHES_MAX} times")));
        }

        let fields = self.word_fields()?;
        if !self.take_all(&[".", "match", "("]) {
            return Err(self.expected("`.match(\"…\")`"));
        }

        let search = WordMatch::new(fields, &self.quoted()?);
        let too_long = || self.error(&format!("a search can have at most {} words", words::QUERY_WORDS_MAX));
        search.ok_or_else(too_long).and_then(|search| self.close(")", search))
    }

    fn column(&mut self) -> Parsed<Column> {
        if let Some((_, period)) = Period::ALL.into_iter().find(|(name, _)| self.take_all(&[name, "("])) {
            let field = self.field()?;
            return self.close(")", Column::Key(GroupKey { field, period: Some(period) }));
        }
        if let Some(total) = self.total()? {
            return self.close(")", Column::Total(total));
        }

        let unknown =
            self.expected("a field, a period such as `month(at)`, or `count`, `sum`, `min`, `max` or `avg`");
        self.field().map(|field| Column::Key(GroupKey { field, period: None })).map_err(|_| unknown)
    }

    /// Reads a total without its closing bracket, if one is next.
    fn total(&mut self) -> Parsed<Option<Total>> {
        if self.take_all(&["avg", "("]) {
            let field = self.field()?;
            let digits =
                (0..=AVERAGE_DIGITS_MAX).rev().find(|digits| self.take_all(&[",", &digits.to_string()]));
            let digits = digits.filter(|_| self.rest.starts_with(')')).ok_or_else(|| {
                self.error(&format!(
                    "`avg` needs 0 to {AVERAGE_DIGITS_MAX} digits after the point: `avg({field},2)`"
                ))
            })?;
            return Ok(Some(Total { summary: Summary::Average(digits), field }));
        }

        let named =
            [("count", Summary::Count), ("sum", Summary::Sum), ("min", Summary::Min), ("max", Summary::Max)];
        let Some((_, summary)) = named.into_iter().find(|(name, _)| self.take_all(&[name, "("])) else {
            return Ok(None);
        };
        let counts_rows = summary == Summary::Count && self.rest.starts_with(')');
        let field = if counts_rows { Field::ID } else { self.field()? };
        Ok(Some(Total { summary, field }))
    }

    /// Reads the right side of a comparison. A constant on the left changes sides, so that the field comes first.
    fn comparison(&mut self, left: Operand, comparison: Comparison) -> Parsed<Condition> {
        let reversed = Comparison { order: comparison.order.reverse(), ..comparison };
        let (mut field, comparison, key, function) = match (left, self.operand()?) {
            (Operand::Field(mut left), Operand::Field(mut right)) => {
                left.convert_like(right.function);
                right.convert_like(left.function);
                return Ok(Condition::CompareFields(left, comparison, right));
            }
            (Operand::Field(field), Operand::Constant(key, function)) => (field, comparison, key, function),
            (Operand::Constant(key, function), Operand::Field(field)) => (field, reversed, key, function),
            (Operand::Constant(..), Operand::Constant(..)) => {
                return Err(self.error("a comparison needs a field; its name has no quotes"));
            }
        };

        if key[0] == key::NULL && comparison != Comparison::EQUAL {
            return Err(self.error("`null` can only be compared with `==` or `!=`"));
        }
        let key = self.match_types(&mut field, key, function)?;
        Ok(Condition::Compare(field, comparison, key))
    }

    /// Converts a field like the constant `key`, which `function` made, and a string like the field. Checks that the two can
    /// have the same type, and returns the key.
    fn match_types(&self, field: &mut Field, key: Vec<u8>, function: Option<Function>) -> Parsed<Vec<u8>> {
        field.convert_like(function);
        let (tag, what) = match (field.function, &field.place) {
            (None, Place::Path(_)) | (Some(Function::Typed), _) => return Ok(key),
            (None, Place::Id) | (Some(Function::LowerAscii), _) => (key::TEXT, "a string"),
            (None, Place::Seq) | (Some(Function::Decimal | Function::Size), _) => (key::NUMBER, "a number"),
            (Some(Function::Timestamp), _) => (key::TIME, "`timestamp(\"…\")`"),
        };

        let converts = matches!(field.function, Some(Function::Decimal | Function::Timestamp));
        let key =
            key::as_text(&key).filter(|_| converts).map_or(key, |text| field.key_of(Some(&text.into())));
        if key[0] == tag {
            Ok(key)
        } else {
            Err(self.error(&format!("`{field}` can only be compared with {what}")))
        }
    }

    /// Reads the list of `field in […]`.
    fn one_of(&mut self, mut field: Field) -> Parsed<Condition> {
        self.close("[", ())?;
        let mut keys = self.items(|parser| match parser.operand()? {
            Operand::Constant(key, function) => parser.match_types(&mut field, key, function),
            Operand::Field(_) => Err(parser.error("a list can only have constants; a string needs quotes")),
        })?;
        keys.sort_unstable();
        keys.dedup();
        self.close("]", Condition::OneOf(field, keys))
    }

    /// Reads a test such as `.startsWith("a")` after a field. Without a test, the field itself must be true.
    fn text_test(&mut self, field: Field) -> Parsed<Condition> {
        if !self.take(".") {
            return Ok(Condition::Compare(field, Comparison::EQUAL, vec![key::BOOL, 1]));
        }
        let tests = [
            ("startsWith", TextTest::StartsWith),
            ("endsWith", TextTest::EndsWith),
            ("contains", TextTest::Contains),
        ];
        let Some((_, test)) = tests.into_iter().find(|(name, _)| self.take_all(&[name, "("])) else {
            return Err(self.expected("`startsWith`, `endsWith`, `contains`, `size` or `lowerAscii`"));
        };
        self.quoted().and_then(|text| self.close(")", Condition::Text(field, test, text)))
    }

    fn field(&mut self) -> Parsed<Field> {
        match self.operand()? {
            Operand::Field(field) => Ok(field),
            Operand::Constant(..) => Err(self.error("expected a field, found a constant")),
        }
    }

    /// Reads a constant or a field, perhaps with a function: `size(tags)` or `tags.size()`. The function of a constant is
    /// applied at once.
    fn operand(&mut self) -> Parsed<Operand> {
        let function = Function::ALL.into_iter().find(|function| self.take_all(&[function.name(), "("]));
        let operand = match (self.constant()?, function) {
            (Some(key), None) => return Ok(Operand::Constant(key, None)),
            (Some(key), Some(Function::Decimal)) if key[0] == key::NUMBER => Operand::Constant(key, function),
            (Some(argument), Some(function)) => {
                let mut key = Vec::new();
                let encoded =
                    key::as_text(&argument).and_then(|text| function.encode(&text.into(), &mut key));
                if encoded.is_none() {
                    let example =
                        if function == Function::Timestamp { "2026-12-24T18:00:00Z" } else { "12.50" };
                    return Err(
                        self.error(&format!("`{}` needs a string such as \"{example}\"", function.name()))
                    );
                }
                Operand::Constant(key, Some(function))
            }
            (None, Some(_)) => Operand::Field(Field { place: self.place()?, function }),
            (None, None) => {
                let place = self.place()?;
                let function = Function::ALL
                    .into_iter()
                    .find(|function| self.take_all(&[".", function.name(), "(", ")"]));
                return Ok(Operand::Field(Field { place, function }));
            }
        };
        self.close(")", operand)
    }

    /// Reads `id`, `seq` or a path. After `row`, a path can have any names: `row.id`, `row["a b"]`.
    fn place(&mut self) -> Parsed<Place> {
        let mut path = match self.name() {
            Some("id") => return Ok(Place::Id),
            Some("seq") => return Ok(Place::Seq),
            Some("row") if self.rest.starts_with(['.', '[']) => Vec::new(),
            Some(name) => vec![name.to_owned()],
            None => {
                return Err(self.expected(
                    "a field, a constant, or one of `decimal`, `timestamp`, `size` and `lowerAscii`",
                ));
            }
        };

        while path.len() <= PARTS_MAX {
            let before = self.rest;
            if self.take("[") {
                path.push(self.quoted().and_then(|name| self.close("]", name))?);
            } else if self.take(".")
                && let Some(name) = self.name()
            {
                path.push(name.to_owned());
            } else {
                // The path ends here. A dot that was taken belongs to a method, as in `.size()`.
                self.rest = before;
                // An empty path means that `row` stood alone before the method. Then it is the name of a field.
                return Ok(Place::Path(if path.is_empty() { vec!["row".to_owned()] } else { path }));
            }
        }
        Err(self.error(&format!("a path can have at most {PARTS_MAX} names")))
    }

    /// Reads a text, a number, a bool or null, and returns its key; `None` if no constant is next.
    fn constant(&mut self) -> Parsed<Option<Vec<u8>>> {
        let mut key = Vec::new();
        if self.rest.starts_with(['"', '\'']) {
            key::text(&self.quoted()?, &mut key);
        } else if self.rest.starts_with(|c: char| c.is_ascii_digit() || c == '-') {
            let number = self
                .rest
                .split(|c: char| !c.is_ascii_alphanumeric() && !".+-".contains(c))
                .next()
                .unwrap_or_default();

            // CEL writes unsigned numbers with a suffix: `5u`.
            key::number(number.strip_suffix(['u', 'U']).unwrap_or(number), &mut key)
                .ok_or_else(|| self.expected("a decimal number, or a string in quotes"))?;
            self.take(number);
        } else {
            let words = [("null", &[key::NULL][..]), ("false", &[key::BOOL, 0]), ("true", &[key::BOOL, 1])];
            return Ok(words.into_iter().find(|(word, _)| self.take_word(word)).map(|(_, key)| key.to_vec()));
        }
        Ok(Some(key))
    }

    /// Reads a text in quotes. It accepts every JSON string, so that clients can quote a text with their JSON library.
    fn quoted(&mut self) -> Parsed<String> {
        let mut chars = self.rest.chars();
        let quote = chars
            .next()
            .filter(|c| matches!(c, '"' | '\''))
            .ok_or_else(|| self.expected("a string in quotes"))?;

        // Collect UTF-16, because JSON can write one character as two escapes (a surrogate pair).
        let mut units = Vec::new();
        let invalid = "the string has an invalid escape after `\\`";
        loop {
            let code = match chars.next().ok_or_else(|| self.error("the string has no closing quote"))? {
                '\\' => escaped(&mut chars).ok_or_else(|| self.error(invalid))?,
                c if c == quote => break,
                c => c.into(),
            };
            match char::from_u32(code) {
                Some(c) => units.extend_from_slice(c.encode_utf16(&mut [0; 2])),
                None => units.push(u16::try_from(code).map_err(|_| self.error(invalid))?),
            }
        }

        let text = String::from_utf16(&units).map_err(|_| self.error(invalid))?;
        self.rest = chars.as_str().trim_start();
        Ok(text)
    }
}

/// Reads an escape after its `\`, and returns the code of the character.
fn escaped(chars: &mut std::str::Chars<'_>) -> Option<u32> {
    // The value of the digit that was already read, the number of digits that follow, and their base.
    let (first, digits, radix) = match chars.next()? {
        'x' | 'X' => (0, 2, 16),
        'u' => (0, 4, 16),
        'U' => (0, 8, 16),
        c @ '0'..='3' => (c.to_digit(8)?, 2, 8),
        c @ ('\\' | '"' | '\'' | '`' | '?' | '/') => return Some(c.into()),
        // These letters stand for the codes 7 to 13.
        c => return "abtnvfr".find(c).map(|at| at as u32 + 7),
    };
    (0..digits).try_fold(first, |code, _| Some(code * radix + chars.next()?.to_digit(radix)?))
}
