//! Checks `multipleOf` and the bounds of numbers exactly, also for strings with `format: decimal`.
//!
//! The validator calculates with doubles, in which 19.99 is no multiple of 0.01. It can be extended only by formats, which
//! are plain functions. So these keywords are replaced by a numbered format before a schema is compiled, and the function of
//! that format finds them by its number in a variable of the thread.
//!
//! Limit: a schema and the files that it uses have 64 different sets of such keywords. Further ones for numbers stay with the
//! validator, and further ones for decimals are an error.

use super::keywords::{for_each_schema, takes_type_from_others};
use crate::cel::{self, Decimal, Message, Quoting};
use boon::{Compiler, Format};
use cloudlysis_machine::CollectTree;
use serde_json::{Map, Number, Value, json};
use std::cell::RefCell;
use std::cmp::Ordering;
use std::error::Error;
use std::sync::Arc;

/// The beginning of the names of the numbered formats.
pub(super) const PREFIX: &str = "exact-";
/// Up to here, a double has every integer.
const EXACT_MAX: f64 = 9_007_199_254_740_992.0;

/// Each bound, its sign in messages, and the orders that it accepts.
const BOUNDS: [(&str, &str, Accepts); 4] = [
    ("minimum", ">=", Ordering::is_ge),
    ("maximum", "<=", Ordering::is_le),
    ("exclusiveMinimum", ">", Ordering::is_gt),
    ("exclusiveMaximum", "<", Ordering::is_lt),
];
const MULTIPLE_OF: &str = "multipleOf";

type Accepts = fn(Ordering) -> bool;
type Verdict = Result<(), Box<dyn Error>>;

macro_rules! numbered_formats {
    ($($number:literal)*) => {
        [$(Format { name: concat!("exact-", $number), func: check_numbered::<$number> }),*]
    };
}

const FORMATS: [Format; 64] = numbered_formats!(
    0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19 20 21 22 23 24 25 26 27 28 29 30 31
    32 33 34 35 36 37 38 39 40 41 42 43 44 45 46 47 48 49 50 51 52 53 54 55 56 57 58 59 60 61 62 63
);

thread_local! {
    /// The rules of the schema with which this thread validates.
    static CURRENT: RefCell<Rules> = RefCell::default();
}

/// Why a number breaks a [`Rule`].
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Violation(pub(super) Message);

/// The keywords that were taken out of one schema object.
#[derive(Clone, PartialEq, Debug)]
struct Rule {
    keywords: Map<String, Value>,
    /// It also applies to strings that are decimals.
    reads_strings: bool,
}

/// The rules of a schema, by number.
#[derive(Clone, Debug, Default)]
pub(super) struct Rules(Arc<Vec<Rule>>);

impl Rules {
    /// Replaces the keywords that need it in a schema, and keeps them. `has_decimals`: a part of it may describe a decimal.
    pub(super) fn extract(&mut self, schema: &mut Value, has_decimals: bool) -> Result<(), String> {
        let mut has_room = true;
        for_each_schema(schema, &mut |object| {
            let Some(rule) = Rule::of(object, has_decimals) else { return };
            let rules = Arc::make_mut(&mut self.0);
            let number = rules.iter().position(|known| *known == rule).unwrap_or(rules.len());
            let Some(format) = FORMATS.get(number) else {
                has_room &= !rule.reads_strings;
                return;
            };
            let Value::Array(parts) = object.entry("allOf").or_insert_with(|| json!([])) else { return };

            parts.push(json!({ "format": format.name }));
            object.retain(|keyword, _| !rule.keywords.contains_key(keyword));
            if number == rules.len() {
                rules.push(rule);
            }
        });

        let too_many =
            || format!("it has more than {} different sets of bounds and `multipleOf`", FORMATS.len());
        has_room.then_some(()).ok_or_else(too_many)
    }

    /// Makes them the rules of the next validation on this thread.
    pub(super) fn make_current(&self) {
        if !self.0.is_empty() {
            CURRENT.set(self.clone());
        }
    }
}

/// Whether a part of a schema has `format: decimal`.
pub(super) fn has_decimals(schema: &Value) -> bool {
    let mut is_found = false;
    for_each_schema(&mut schema.clone(), &mut |object| is_found |= is_decimal(object));
    is_found
}

fn is_decimal(object: &Map<String, Value>) -> bool {
    object.get("format").is_some_and(|format| format == "decimal")
}

/// Adds the numbered formats, and those of decimals and durations.
pub(super) fn register_formats(compiler: &mut Compiler) {
    let named =
        [Format { name: "decimal", func: check_decimal }, Format { name: "duration", func: check_duration }];
    for format in FORMATS.into_iter().chain(named) {
        compiler.register_format(format);
    }
}

fn check_decimal(value: &Value) -> Verdict {
    let is_valid = value.as_str().is_none_or(|text| Decimal::parse(text).is_some());
    if is_valid {
        Ok(())
    } else {
        Err("write it like \"12.50\", with at most 18 digits after the point".into())
    }
}

/// Accepts ISO 8601 as JSON Schema does, and the durations of expressions.
fn check_duration(value: &Value) -> Verdict {
    let is_iso = |text: &str| text.starts_with('P') && text.parse::<jiff::Span>().is_ok();
    let is_valid = value.as_str().is_none_or(|text| is_iso(text) || cel::parse_duration(text).is_some());
    if is_valid { Ok(()) } else { Err("write it like \"90s\", \"30d\" or \"PT15M\"".into()) }
}

fn check_numbered<const NUMBER: usize>(value: &Value) -> Verdict {
    check_current(NUMBER, value)
}

fn check_current(number: usize, value: &Value) -> Verdict {
    CURRENT.with_borrow(|rules| rules.0.get(number).map_or(Ok(()), |rule| Ok(rule.check(value)?)))
}

/// A number with its exact value, if a decimal can have that.
#[derive(Clone, Copy)]
struct Measured {
    exact: Option<Decimal>,
    double: f64,
}

impl Measured {
    fn of_number(number: &Number) -> Self {
        let double = number.as_f64().unwrap_or_default();
        let digits = if number.is_f64() { double.to_string() } else { number.to_string() };
        Self { exact: Decimal::parse(&digits), double }
    }

    fn order(self, other: Self) -> Ordering {
        let exact = self.exact.zip(other.exact).map(|(own, other)| own.order(other));
        exact.unwrap_or_else(|| self.double.total_cmp(&other.double))
    }

    fn is_multiple_of(self, step: Self) -> bool {
        let exact = self.exact.zip(step.exact).and_then(|(own, step)| own.is_multiple_of(step));
        exact.unwrap_or_else(|| (self.double / step.double).fract() == 0.0)
    }
}

impl Rule {
    /// The keywords of a schema object, if doubles are not good enough for them. Invalid ones stay, and are reported.
    fn of(object: &Map<String, Value>, has_decimals: bool) -> Option<Self> {
        let is_valid = |keyword: &str, value: &Value| match value.as_f64() {
            Some(step) if keyword == MULTIPLE_OF => step > 0.0,
            Some(_) => BOUNDS.iter().any(|(bound, ..)| *bound == keyword),
            None => false,
        };
        let keywords = object.iter().filter(|(keyword, value)| is_valid(keyword, value));
        let keywords: Map<String, Value> =
            keywords.map(|(keyword, value)| (keyword.clone(), value.clone())).collect_tree();

        let reads_strings = is_decimal(object) || (has_decimals && takes_type_from_others(object));
        let is_large = |value: &Value| value.as_f64().is_some_and(|number| number.abs() >= EXACT_MAX);
        let is_needed =
            reads_strings || keywords.contains_key(MULTIPLE_OF) || keywords.values().any(is_large);
        (is_needed && !keywords.is_empty()).then_some(Self { keywords, reads_strings })
    }

    fn check(&self, value: &Value) -> Result<(), Violation> {
        let of_string = || {
            let text = value.as_str().filter(|_| self.reads_strings)?;
            Some(Measured { exact: Some(Decimal::parse(text)?), double: text.parse().ok()? })
        };
        let Some(number) = value.as_number().map(Measured::of_number).or_else(of_string) else {
            return Ok(());
        };
        let limit = |keyword: &str| self.keywords.get(keyword)?.as_number();

        for (keyword, sign, accepts) in BOUNDS {
            if let Some(bound) =
                limit(keyword).filter(|bound| !accepts(number.order(Measured::of_number(bound))))
            {
                let write =
                    |quoting: Quoting| format!("must be {sign}{bound}, but got {}", quoting.value(value));
                return Err(Violation(Message::quoting(write)));
            }
        }
        match limit(MULTIPLE_OF) {
            Some(step) if !number.is_multiple_of(Measured::of_number(step)) => {
                let write =
                    |quoting: Quoting| format!("{} is not a multiple of {step}", quoting.value(value));
                Err(Violation(Message::quoting(write)))
            }
            Some(_) | None => Ok(()),
        }
    }
}
