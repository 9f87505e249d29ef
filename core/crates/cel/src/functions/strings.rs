//! Functions for strings. Positions count characters, not bytes.

use super::call::Call;
use crate::values::fault::{Fault, Outcome};
use crate::values::meter::STRING_BYTES_MAX;
use crate::values::pattern::Pattern;
use crate::values::value::Value;
use sha2::{Digest, Sha256};

/// A function that makes a string of one string, character by character.
pub(super) fn convert<'a>(call: &mut Call<'a, '_>, convert: fn(&str) -> String) -> Outcome<Value<'a>> {
    let text = call.string(0)?;

    // To change the case of a character beyond ASCII needs a search in a table.
    call.meter.scan(if text.is_ascii() { text.len() } else { 4 * text.len() })?;
    call.new_string(&convert(text))
}

pub(super) fn quote(text: &str) -> String {
    const ESCAPED: &str = "\x07\x08\x0C\n\r\t\x0B\\\"";
    const LETTERS: &[u8] = b"abfnrtv\\\"";

    let mut out = String::from('"');
    for character in text.chars() {
        match ESCAPED.bytes().position(|escaped| char::from(escaped) == character) {
            Some(position) => out.extend(['\\', char::from(LETTERS[position])]),
            None => out.push(character),
        }
    }
    out.push('"');
    out
}

/// Encodes a string as one part of a URL: everything except letters, digits and `-._~` (RFC 3986).
pub fn url_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~') {
            out.push(char::from(byte));
        } else {
            out.push('%');
            out.extend(hex_digits(byte).map(|digit| digit.to_ascii_uppercase()));
        }
    }
    out
}

fn hex_digits(byte: u8) -> [char; 2] {
    [byte >> 4, byte & 15].map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]))
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().copied().flat_map(hex_digits).collect()
}

/// The SHA-256 hash of a string, as 64 hexadecimal digits.
pub(super) fn sha256<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let text = call.string(0)?;
    call.meter.charge(16 + text.len() / 6)?;
    call.new_string(&hex(&Sha256::digest(text.as_bytes())))
}

/// The string and the part that is searched in it. Takes the gas for the search.
fn search<'c>(call: &mut Call<'_, 'c>) -> Outcome<(&'c str, &'c str)> {
    let text = call.string(0)?;
    let part = call.string(1)?;
    call.meter.charge(1 + (text.len() + part.len()) / 8)?;
    Ok((text, part))
}

pub(super) fn contains<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let (text, part) = search(call)?;
    Ok(Value::Bool(text.contains(part)))
}

pub(super) fn starts_with<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let part = call.string(1)?;
    call.meter.read(part.len())?;
    Ok(Value::Bool(call.string(0)?.starts_with(part)))
}

pub(super) fn ends_with<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let part = call.string(1)?;
    call.meter.read(part.len())?;
    Ok(Value::Bool(call.string(0)?.ends_with(part)))
}

pub(super) fn matches<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let text = call.string(0)?;
    Pattern::computed(call.string(1)?, call.meter)?.is_match(text, call.meter).map(Value::Bool)
}

/// The byte at which the character begins whose position is this argument. The end of the string is a position too.
fn offset(call: &mut Call<'_, '_>, argument: usize) -> Outcome<Option<usize>> {
    let text = call.string(0)?;
    let Some(position) = call.optional_integer(argument)? else { return Ok(None) };
    let wanted = usize::try_from(position).unwrap_or(usize::MAX);
    call.meter.charge(wanted.min(text.len()) / 8)?;

    let mut offsets = text.char_indices().map(|(offset, _)| offset).chain([text.len()]);
    let outside = || {
        Fault::of_value_quoting(|quoting| {
            format!("the position {} is outside the string", quoting.value(position))
        })
    };
    offsets.nth(wanted).map(Some).ok_or_else(outside)
}

pub(super) fn char_at<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let rest = &call.string(0)?[offset(call, 1)?.unwrap_or(0)..];
    call.new_string(&rest[..rest.chars().next().map_or(0, char::len_utf8)])
}

pub(super) fn substring<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let text = call.string(0)?;
    let start = offset(call, 1)?.unwrap_or(0);
    let end = offset(call, 2)?.unwrap_or(text.len());
    call.new_string(text.get(start..end).ok_or_else(|| Fault::of_value("the start is after the end"))?)
}

/// The position of the character at a byte; -1 for none.
fn position<'a>(text: &str, offset: Option<usize>) -> Value<'a> {
    offset.map_or(Value::Int(-1), |offset| Value::count(text[..offset].chars().count()))
}

pub(super) fn index_of<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let (text, part) = search(call)?;
    let start = offset(call, 2)?.unwrap_or(0);
    Ok(position(text, text[start..].find(part).map(|found| start + found)))
}

pub(super) fn last_index_of<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let (text, part) = search(call)?;
    let latest_start = offset(call, 2)?.unwrap_or(text.len());
    let end = text.floor_char_boundary(latest_start + part.len());
    Ok(position(text, text[..end].rfind(part)))
}

/// The optional limit of `replace` and `split`. A negative one means none.
fn limit(call: &Call<'_, '_>, argument: usize) -> Outcome<usize> {
    Ok(call.optional_integer(argument)?.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX))
}

pub(super) fn replace<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let (text, from) = search(call)?;
    let to = call.string(2)?;
    let limit = limit(call, 3)?;

    // The length is checked before the string is built.
    let count = text.matches(from).take(limit).count();
    call.meter.charge(2 + count)?;
    call.meter.create((text.len() - count * from.len()).saturating_add(count.saturating_mul(to.len())))?;
    call.new_string(&text.replacen(from, to, limit))
}

/// With a limit, the last part has the rest. An empty separator splits the string into its characters.
pub(super) fn split<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let (mut rest, separator) = search(call)?;
    let limit = limit(call, 2)?;

    let mut parts = Vec::new();
    while parts.len() < limit && !(separator.is_empty() && rest.is_empty()) {
        call.meter.charge(2 + separator.len() / 8)?;

        let first_character = || rest.chars().next().map(|first| rest.split_at(first.len_utf8()));
        let next = if separator.is_empty() { first_character() } else { rest.split_once(separator) };
        let Some((part, after)) = next.filter(|_| parts.len() + 1 < limit) else {
            parts.push(call.new_string(rest)?);
            break;
        };
        parts.push(call.new_string(part)?);
        rest = after;
    }
    call.new_list(parts)
}

pub(super) fn join<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let separator = call.string_or(1, "")?;
    let items = call.items(0)?;
    let texts = items.iter().map(|item| item.as_str().ok_or_else(|| Fault::expected("a string", item)));
    let texts = texts.collect::<Outcome<Vec<&str>>>()?;

    call.meter.charge(texts.len())?;
    let separators = separator.len() * texts.len().saturating_sub(1);
    call.meter.create(separators + texts.iter().map(|text| text.len()).sum::<usize>())?;
    call.new_string(&texts.join(separator))
}

/// The characters that make a string as long as requested.
fn padding(call: &mut Call<'_, '_>) -> Outcome<String> {
    let text = call.string(0)?;
    let length = call.integer(1)?;
    let fill = call.string_or(2, " ")?;

    call.meter.read(text.len())?;
    let missing = usize::try_from(length).unwrap_or(0).saturating_sub(text.chars().count());
    if missing > 0 && fill.is_empty() {
        return Err(Fault::of_value("the string to fill with is empty"));
    }
    if missing > STRING_BYTES_MAX {
        return Err(Fault::of_value_quoting(|quoting| {
            format!("{} characters; at most {STRING_BYTES_MAX} are allowed", quoting.value(length))
        }));
    }

    call.meter.scan(8 + missing)?;
    Ok(fill.chars().cycle().take(missing).collect())
}

pub(super) fn pad_start<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let padded = padding(call)? + call.string(0)?;
    call.new_string(&padded)
}

pub(super) fn pad_end<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let padded = call.string(0)?.to_owned() + &padding(call)?;
    call.new_string(&padded)
}
