//! Functions for text.

use super::{
    Answer, Operands, TEXT_BYTES_MAX, check_length, exactly, failed, items_of, new_list, new_text, text_of,
    whole_of,
};
use crate::program::gas::{spend, spend_text};
use cel::ExecutionError;
use cel::common::types::{CelBool, CelString};
use cel::common::value::{CowVal, Val};
use regex::{Regex, RegexBuilder};
use sha2::{Digest, Sha256};
use std::cell::RefCell;
use std::fmt::Write;

/// The maximum length of a regular expression, in bytes.
const PATTERN_BYTES_MAX: usize = 1_024;
/// The maximum size of a compiled regular expression, in bytes.
const COMPILED_BYTES_MAX: usize = 256 << 10;
/// The number of compiled regular expressions that each thread keeps.
const COMPILED_MAX: usize = 64;

thread_local! {
    /// To compile a regular expression takes longer than to match one. The last one that was used is at the end.
    static COMPILED: RefCell<Vec<(String, Regex)>> = const { RefCell::new(Vec::new()) };
}

/// Compiles a regular expression. Matching takes time in proportion to the length of the text.
pub(in crate::program) fn compile_pattern(pattern: &str) -> Result<Regex, String> {
    if pattern.len() > PATTERN_BYTES_MAX {
        let bytes = pattern.len();
        return Err(format!(
            "the regular expression has {bytes} bytes; at most {PATTERN_BYTES_MAX} are allowed"
        ));
    }
    RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| {
        if matches!(error, regex::Error::CompiledTooBig(_)) {
            "the regular expression is too complex".to_owned()
        } else {
            format!("invalid regular expression: {error}")
        }
    })
}

pub(super) fn matches<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [text, pattern] = exactly(operands)?;
    let text = text_of("matches", text.as_ref())?;
    let pattern = text_of("matches", pattern.as_ref())?;
    spend_text(text.len())?;
    spend(pattern.len() as u64)?;

    // The cache is ordered by last use: the entry moves to the end, and the first one makes room.
    let is_match = COMPILED.with_borrow_mut(|compiled| {
        let known = compiled.iter().position(|(known, _)| known == pattern);
        let entry = match known {
            Some(at) => compiled.remove(at),
            None => (pattern.to_owned(), compile_pattern(pattern)?),
        };
        let (_, regex) = &entry;
        let is_match = regex.is_match(text);
        if compiled.len() >= COMPILED_MAX {
            compiled.remove(0);
        }
        compiled.push(entry);
        Ok(is_match)
    });

    is_match
        .map(|is_match| CowVal::owned(CelBool::from(is_match)))
        .map_err(|detail: String| failed("matches", detail))
}

pub(super) fn lower<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [text] = exactly(operands)?;
    new_text("lower", text_of("lower", text.as_ref())?.to_lowercase())
}

pub(super) fn upper<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [text] = exactly(operands)?;
    new_text("upper", text_of("upper", text.as_ref())?.to_uppercase())
}

/// `text.replace(from, to)`; a fourth operand limits the number of replacements.
pub(super) fn replace<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let texts = |at: usize| text_of("replace", operands[at].as_ref());
    let text = texts(0)?;
    let from = texts(1)?;
    let to = texts(2)?;
    let limit = operands.get(3).map(|limit| whole_of("replace", limit.as_ref())).transpose()?;

    // A negative limit means no limit.
    let limit = limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);

    spend_text(text.len())?;
    let count = text.matches(from).take(limit).count();
    check_length("replace", text.len() - count * from.len() + count.saturating_mul(to.len()))?;
    Ok(CowVal::owned(CelString::from(text.replacen(from, to, limit))))
}

/// `text.split(separator)`; a third operand limits the number of parts. The last part has the rest.
pub(super) fn split<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let text = text_of("split", operands[0].as_ref())?;
    let separator = text_of("split", operands[1].as_ref())?;
    let limit = operands.get(2).map(|limit| whole_of("split", limit.as_ref())).transpose()?;

    // A negative limit means no limit.
    let limit = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
    spend_text(text.len())?;

    let mut parts: Vec<Box<dyn Val + 'v>> = Vec::new();
    let mut rest = text;
    while parts.len() < limit {
        spend(1)?;

        // An empty separator splits the text into its characters.
        let first_char = || rest.chars().next().map(|c| rest.split_at(c.len_utf8()));
        let next = if separator.is_empty() { first_char() } else { rest.split_once(separator) };
        match next {
            Some((part, after)) if parts.len() + 1 < limit => {
                parts.push(Box::new(CelString::from(part.to_owned())));
                rest = after;
            }
            _ => {
                let is_after_last_char = separator.is_empty() && rest.is_empty();
                if !is_after_last_char {
                    parts.push(Box::new(CelString::from(rest.to_owned())));
                }
                break;
            }
        }
    }
    Ok(new_list(parts))
}

pub(super) fn join<'b, 'v>(mut operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let separator = if operands.len() > 1 { operands.pop() } else { None };
    let separator = separator.as_ref().map_or(Ok(""), |separator| text_of("join", separator.as_ref()))?;
    let [list] = exactly(operands)?;
    let items = items_of("join", list)?;
    let texts: Vec<&str> =
        items.iter().map(|item| text_of("join", item.as_ref())).collect::<Result<_, ExecutionError>>()?;
    let bytes: usize = texts.iter().map(|text| text.len() + separator.len()).sum();
    check_length("join", bytes)?;
    Ok(CowVal::owned(CelString::from(texts.join(separator))))
}

/// The characters that make a text as long as requested.
fn padding(function: &str, operands: &Operands<'_, '_>) -> Result<String, ExecutionError> {
    let text = text_of(function, operands[0].as_ref())?;
    let length = whole_of(function, operands[1].as_ref())?;
    let fill = operands.get(2).map_or(Ok(" "), |fill| text_of(function, fill.as_ref()))?;

    let missing = usize::try_from(length).unwrap_or(0).saturating_sub(text.chars().count());
    if missing > 0 && fill.is_empty() {
        return Err(failed(function, "the text to fill with is empty"));
    }
    if missing > TEXT_BYTES_MAX {
        return Err(failed(function, format!("{length} characters; at most {TEXT_BYTES_MAX} are allowed")));
    }

    // A character has at most four bytes.
    check_length(function, text.len() + missing.saturating_mul(fill.len().min(4)))?;
    Ok(fill.chars().cycle().take(missing).collect())
}

pub(super) fn pad_start<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let text = padding("padStart", &operands)? + text_of("padStart", operands[0].as_ref())?;
    Ok(CowVal::owned(CelString::from(text)))
}

pub(super) fn pad_end<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let text = text_of("padEnd", operands[0].as_ref())?.to_owned() + &padding("padEnd", &operands)?;
    Ok(CowVal::owned(CelString::from(text)))
}

/// Encodes a text as one part of a URL: everything except letters, digits and `-._~` (RFC 3986).
pub(super) fn url_encode<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [text] = exactly(operands)?;
    let text = text_of("urlEncode", text.as_ref())?;
    spend_text(text.len())?;

    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(out, "%{byte:02X}");
        }
    }
    new_text("urlEncode", out)
}

/// The SHA-256 hash of a text, as 64 hexadecimal digits.
pub(super) fn sha256<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [text] = exactly(operands)?;
    let text = text_of("sha256", text.as_ref())?;
    // Hashing takes longer than reading.
    spend(text.len() as u64 / 8)?;
    let hash = Sha256::digest(text.as_bytes());
    new_text("sha256", hash.iter().map(|byte| format!("{byte:02x}")).collect())
}
