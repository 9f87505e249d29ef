//! Full-text search without a dictionary: the tokens of a row, the terms of a query, and the rank of a match.
//!
//! | text | tokens |
//! |---|---|
//! | `Crème-Brûlée`, `STRAẞE` | `creme`, `brulee`, `strasse` |
//! | `東京都`, in a script without spaces | the bigrams `東京` and `京都`, and the last character `都` |
//!
//! Texts are equal if Unicode's `NFKC_Casefold` makes them equal, or if they differ only in accents. A symbol or a fraction joins
//! no word.
//!
//! A rank depends on its row alone, so it shows nothing of rows that a caller may not see.
//!
//! Limits: [`QUERY_WORDS_MAX`] words in a query. Only the first [`WORD_BYTES_MAX`] bytes of a word count.

use super::field::{Field, RowRef};
use regex_syntax::hir::{Class, HirKind};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};
use std::sync::LazyLock;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

pub const QUERY_WORDS_MAX: usize = 8;
pub const WORD_BYTES_MAX: usize = 48;
pub const FIELDS_MAX: usize = 8;
/// Bounds the bigrams of a query.
const TERMS_MAX: usize = 64;
/// Changes with the rules of this module.
const TOKENIZER: u32 = 2;

/// Thai and Lao, Burmese, Khmer, Kana, Han and Hangul.
const WITHOUT_SPACES: [RangeInclusive<char>; 7] = [
    '\u{e00}'..='\u{eff}',
    '\u{1000}'..='\u{109f}',
    '\u{1780}'..='\u{17ff}',
    '\u{3005}'..='\u{9fff}',
    '\u{ac00}'..='\u{d7ff}',
    '\u{f900}'..='\u{faff}',
    '\u{20000}'..='\u{3ffff}',
];

/// The characters that have no form of their own, in order: joiners, soft hyphens, marks of direction, variation selectors.
static INVISIBLE: LazyLock<Vec<RangeInclusive<char>>> = LazyLock::new(|| {
    let property = regex_syntax::parse(r"\p{Default_Ignorable_Code_Point}").expect("a property of Unicode");
    let HirKind::Class(Class::Unicode(class)) = property.kind() else {
        unreachable!("a property is a class")
    };
    class.iter().map(|range| range.start()..=range.end()).collect()
});

/// Everything that decides which tokens a text has. An index with another version is filled again.
#[must_use]
pub fn version() -> String {
    let unicode = [char::UNICODE_VERSION, unicode_normalization::UNICODE_VERSION];
    format!("{TOKENIZER} {unicode:?} {:?}", *INVISIBLE)
}

/// Where a row has a token. A smaller one is a better match.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Occurrence {
    /// The position of the field in `words(…)`.
    pub field: u8,
    /// The number of tokens in that field.
    pub length: u16,
}

/// The sums for all terms of a query. A smaller one is a better match.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Rank {
    prefixes: u32,
    fields: u32,
    lengths: u32,
}

impl Rank {
    /// That of a row which only another part of the filter admits.
    pub const LAST: Self = Self { prefixes: u32::MAX, fields: 0, lengths: 0 };

    #[must_use]
    pub fn of_term(is_whole: bool, Occurrence { field, length }: Occurrence) -> Self {
        Self { prefixes: (!is_whole).into(), fields: field.into(), lengths: length.into() }
    }

    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            prefixes: self.prefixes + other.prefixes,
            fields: self.fields + other.fields,
            lengths: self.lengths + other.lengths,
        }
    }

    /// Bytes with the same order.
    #[must_use]
    pub fn key(self) -> [u8; 16] {
        (u128::from(self.prefixes) << 64 | u128::from(self.fields) << 32 | u128::from(self.lengths))
            .to_be_bytes()
    }
}

/// A token that a row must have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Term {
    pub text: String,
    /// A longer token matches too.
    pub is_prefix: bool,
}

/// `words(title, text).match("logo des")`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WordMatch {
    pub fields: Vec<Field>,
    /// Without terms, no row matches.
    pub terms: Vec<Term>,
    /// The words that have several bigrams. One string of the row must contain each.
    phrases: Vec<String>,
}

impl WordMatch {
    /// `None` if the text has too many words.
    #[must_use]
    pub fn new(fields: Vec<Field>, text: &str) -> Option<Self> {
        let text = folded(text);
        let words = Vec::from_iter(words_in(&text));

        let mut terms = Vec::new();
        let mut phrases = Vec::new();
        for (position, word) in words.iter().enumerate() {
            let length = word.chars().count();
            let is_last = position + 1 == words.len();

            // A single character of such a script is the beginning of a bigram.
            let has_bigrams = word.starts_with(lacks_spaces);
            let is_prefix = if has_bigrams { length == 1 } else { is_last && length > 1 };
            let tokens = tokens_in(word).take(length.max(2) - 1);
            terms.extend(tokens.map(|token| Term { text: token.to_owned(), is_prefix }));
            phrases.extend((has_bigrams && length > 2).then(|| (*word).to_owned()));
        }
        (words.len() <= QUERY_WORDS_MAX && terms.len() <= TERMS_MAX).then_some(Self {
            fields,
            terms,
            phrases,
        })
    }

    /// Whether a row with all terms matches.
    #[must_use]
    pub const fn is_decided_by_terms(&self) -> bool {
        self.phrases.is_empty()
    }

    #[must_use]
    pub fn test(&self, row: RowRef<'_>) -> bool {
        let strings = || self.fields.iter().flat_map(|field| strings_in(field, row));
        self.rank(row).is_some()
            && self.phrases.iter().all(|phrase| strings().any(|string| folded(string).contains(phrase)))
    }

    /// `None` if the row lacks a term.
    #[must_use]
    pub fn rank(&self, row: RowRef<'_>) -> Option<Rank> {
        let tokens = tokens_of(&self.fields, row);

        let mut sum = Rank::default();
        for Term { text, is_prefix } in &self.terms {
            let later = tokens.range::<str, _>((Bound::Included(text.as_str()), Bound::Unbounded));
            let matching =
                later.take_while(|(token, _)| *token == text || (*is_prefix && token.starts_with(text)));
            sum = sum
                .plus(matching.map(|(token, occurrence)| Rank::of_term(token == text, *occurrence)).min()?);
        }
        (!self.terms.is_empty()).then_some(sum)
    }
}

/// The tokens in some fields of a row, each with its best occurrence.
#[must_use]
pub fn tokens_of(fields: &[Field], row: RowRef<'_>) -> BTreeMap<String, Occurrence> {
    let mut all = BTreeMap::new();
    for (position, field) in (0..).zip(fields) {
        let strings = Vec::from_iter(strings_in(field, row).map(folded));
        let tokens = Vec::from_iter(strings.iter().flat_map(|string| words_in(string)).flat_map(tokens_in));

        let occurrence = Occurrence { field: position, length: tokens.len().try_into().unwrap_or(u16::MAX) };
        for token in tokens {
            all.entry(token.to_owned()).or_insert(occurrence);
        }
    }
    all
}

/// The string in a field, or those in its list.
fn strings_in<'r>(field: &Field, row: RowRef<'r>) -> impl Iterator<Item = &'r str> + use<'r> {
    let own = || field.path()?.iter().try_fold(row.value, |value, name| value.get(name));
    let values = field.find_in_lists(row).unwrap_or_else(|| vec![own()]).into_iter().flatten();
    values
        .flat_map(|value| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice))
        .filter_map(Value::as_str)
}

/// A text without case, accents and invisible characters.
fn folded(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }

    let mut spaced = String::with_capacity(text.len());
    for c in text.chars().filter(|c| !is_invisible(*c)) {
        if stands_alone(c) { spaced.extend([' ', c, ' ']) } else { spaced.push(c) }
    }

    // The way through upper case folds the case: it makes `ß` equal to `ss`, and `ς` to `σ`.
    let lower =
        spaced.nfkd().flat_map(char::to_lowercase).flat_map(char::to_uppercase).flat_map(char::to_lowercase);

    let mut plain = String::with_capacity(text.len());
    for c in lower {
        match c {
            // Accents.
            '\u{300}'..='\u{36f}' => {}
            // The optional vowels of Hebrew and Arabic.
            '\u{591}'..='\u{5c7}' | '\u{640}' | '\u{64b}'..='\u{65f}' | '\u{670}' => {}
            // The apostrophes that count as letters, as in Ukrainian and Uzbek. People type `'` for them.
            '\u{2b9}'..='\u{2bf}' | '\u{a78c}' => plain.push('\''),
            'ø' => plain.push('o'),
            'ł' => plain.push('l'),
            'đ' => plain.push('d'),
            'æ' => plain.push_str("ae"),
            'œ' => plain.push_str("oe"),
            other => plain.push(other),
        }
    }
    plain.nfc().collect()
}

fn is_invisible(c: char) -> bool {
    let next = INVISIBLE.partition_point(|range| *range.end() < c);
    INVISIBLE.get(next).is_some_and(|range| range.contains(&c))
}

/// Whether its letters or digits must not join its neighbours, as those of `™` and `½`. A radical such as `⼤` is an ideograph.
fn stands_alone(c: char) -> bool {
    const FRACTION_SLASH: char = '\u{2044}';
    if is_in_word(c) {
        c.is_numeric() && c.nfkd().any(|part| part == FRACTION_SLASH)
    } else {
        !c.nfkd().all(|part| lacks_spaces(part) && part.is_alphanumeric())
    }
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || (!c.is_ascii() && is_combining_mark(c))
}

fn lacks_spaces(c: char) -> bool {
    !c.is_ascii() && WITHOUT_SPACES.iter().any(|script| script.contains(&c))
}

/// A word also ends where a script without spaces begins or ends.
fn words_in(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        rest = &rest[rest.find(is_in_word)?..];
        let has_bigrams = rest.starts_with(lacks_spaces);
        let end = rest.find(|c| !is_in_word(c) || lacks_spaces(c) != has_bigrams).unwrap_or(rest.len());

        let (word, after) = rest.split_at(end);
        rest = after;
        Some(word)
    })
}

fn tokens_in(word: &str) -> impl Iterator<Item = &str> {
    let has_bigrams = word.starts_with(lacks_spaces);
    let starts = word.char_indices().take(if has_bigrams { usize::MAX } else { 1 });
    starts.map(move |(start, _)| {
        let rest = &word[start..];
        let of_bigram = || rest.chars().take(2).map(char::len_utf8).sum();
        &rest[..if has_bigrams { of_bigram() } else { rest.floor_char_boundary(WORD_BYTES_MAX) }]
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::parse;
    use serde_json::json;

    #[test]
    fn words_match_regardless_of_case_accents_and_width() {
        for (text, query, is_found) in [
            ("Crème-Brûlée", "BRULEE cre", true),
            ("Cre\u{300}me", "crème", true),
            ("Straße in Łódź, Tromsø", "STRASSE lodz tromso", true),
            ("İSTANBUL ΟΔΟΣ", "istanbul οδός", true),
            ("ＬＯＧＯ ﾃﾞｻﾞｲﾝ", "logo デザイン", true),
            ("Brand™ co\u{ad}op", "brand coop", true),
            ("مُحَمَّد", "محمد", true),
            ("logo design", "des logo", false),
            ("logo design", "d", false),
            ("logo design", " - ", false),
            ("東京都のWeb制作", "京都 web", true),
            ("東京都", "都", true),
            ("東京 京都", "東京都", false),
            ("ガス", "カス", false),
            ("서울특별시", "서울", true),
            ("ภาษาไทยง่าย", "ไทย", true),
            ("東\u{2f27}學", "\u{6771}\u{5b80}\u{5b78}", true),
            ("м\u{2bc}ята, G\u{2bb}ijduvon", "м'ята g’ijduvon", true),
            ("5㎏ 2¼", "5 kg 2", true),
            ("2¼", "21", false),
            ("ıslak", "ISLAK", true),
        ] {
            let search = WordMatch::new(vec![parse::field("a").expect("a field")], query).expect("few words");
            let row = RowRef { id: "", seq: 0, value: &json!({ "a": [text, 1] }) };
            assert_eq!(search.test(row), is_found, "{query} in {text}");
        }
    }

    fn words_of(text: &str) -> Vec<String> {
        words_in(&folded(text)).map(str::to_owned).collect()
    }

    #[test]
    fn an_invisible_character_changes_no_word() {
        assert!(
            ['\u{200b}', '\u{200c}', '\u{200d}', '\u{200e}', '\u{2060}', '\u{feff}']
                .into_iter()
                .all(is_invisible)
        );

        for c in INVISIBLE.iter().cloned().flatten() {
            for [start, end] in [["Tee", "Löffel"], ["می", "روم"], ["か", "\u{3099}す"]] {
                assert_eq!(words_of(&format!("{start}{c}{end}")), words_of(&[start, end].concat()), "{c:?}");
            }
        }
    }

    #[test]
    fn a_character_has_the_words_of_its_compatible_form() {
        for c in ('\0'..='\u{2ffff}').filter(|c| !c.nfkc().eq([*c])) {
            assert_eq!(words_of(&c.to_string()), words_of(&String::from_iter(c.nfkc())), "{c:?}");
        }
    }
}
