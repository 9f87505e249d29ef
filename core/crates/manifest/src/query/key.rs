//! Encodes values so that their bytes sort as the values do. Filters and indexes both compare these bytes, so they agree.
//!
//! The order is: missing, null, bools, numbers, times, texts, lists and objects. No key is a prefix of another one.
//! Numbers are compared by their decimal digits, so 64-bit integers and amounts of money are exact.
//!
//! Indexes store these bytes: a change of the encoding needs new index ids.

use cloudlysis_machine::time::ns_since_1970;
use serde_json::Value;
use sha2::{Digest, Sha256};

pub const MISSING: u8 = 1;
pub const NULL: u8 = 2;
pub const BOOL: u8 = 3;
pub const NUMBER: u8 = 4;
pub const TIME: u8 = 5;
pub const TEXT: u8 = 6;
pub const COLLECTION: u8 = 7;

/// More than the exact decimals of programs have.
const DIGITS_MAX: usize = 48;
/// Ends digits and texts.
const END: u8 = 0;
/// Ends a shortened text. A hash follows, so that equal texts stay together.
const SHORTENED: u8 = 1;
const HASH_BYTES: usize = 8;
/// The byte after [`NUMBER`]. Inverted, `POSITIVE` is less than `ZERO`, so negative numbers come first.
const ZERO: u8 = 0x80;
const POSITIVE: u8 = 0xC0;
/// Added to the power of ten, so that negative powers sort before positive ones.
const MAGNITUDE_BIAS: i64 = 0x8000;

/// Appends the key of a JSON value. All lists and objects have the same key.
pub fn value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.push(NULL),
        Value::Bool(value) => out.extend([BOOL, u8::from(*value)]),
        Value::Number(value) => number(&value.to_string(), out).expect("a JSON number is a number"),
        Value::String(value) => text(value, out),
        Value::Array(_) | Value::Object(_) => out.push(COLLECTION),
    }
}

pub fn text(text: &str, out: &mut Vec<u8>) {
    out.push(TEXT);
    // Adding 2 keeps `END` and `SHORTENED` out of the text. It cannot overflow: no byte of UTF-8 is above 0xF4.
    out.extend(text.bytes().map(|byte| byte + 2));
    out.push(END);
}

/// The text of a key; `None` for other types.
pub fn as_text(key: &[u8]) -> Option<String> {
    let [TEXT, bytes @ .., END] = key else { return None };
    String::from_utf8(bytes.iter().map(|byte| byte - 2).collect()).ok()
}

/// The key of the text with which these keys begin. It ends early if it is shortened.
#[must_use]
pub fn first_text(keys: &[u8]) -> Option<&[u8]> {
    let end = keys.iter().position(|byte| *byte <= SHORTENED)?;
    (keys[0] == TEXT).then(|| &keys[..=end])
}

/// The name that a string, a number or a bool has as a key of an object.
pub(super) fn as_name(key: &[u8]) -> Option<String> {
    if let [BOOL, value] = key {
        Some((*value == 1).to_string())
    } else {
        as_text(key).or_else(|| plain_number(key))
    }
}

/// The starts of the keys of the first and the last texts that can be numbers.
pub const NUMBERS_AS_TEXT: [[u8; 2]; 2] = [[TEXT, b'-' + 2], [TEXT, b'9' + 2]];

#[must_use]
pub fn starts_like_number(key: &[u8]) -> bool {
    let [first, last] = NUMBERS_AS_TEXT;
    key.first_chunk().is_some_and(|start| (first..=last).contains(start))
}

/// The starts of the keys that other spellings of this number have: the number itself, and strings with and without more zeros.
#[must_use]
pub fn other_spellings(key: &[u8]) -> Vec<Vec<u8>> {
    let mut as_number = Vec::new();
    match as_text(key) {
        Some(text) => drop(number(&text, &mut as_number)),
        None => as_number.extend(key),
    }
    let Some(plain) = plain_number(&as_number) else { return Vec::new() };

    let [mut shortest, mut longer] = [Vec::new(), Vec::new()];
    text(&plain, &mut shortest);
    text(&format!("{plain}{}", if plain.contains('.') { '0' } else { '.' }), &mut longer);
    longer.pop();

    [as_number, shortest, longer].into_iter().filter(|start| start != key).collect()
}

/// The shortest text of a number without an exponent; `None` for another type, or if that would be long.
fn plain_number(key: &[u8]) -> Option<String> {
    let [NUMBER, first, rest @ ..] = key else { return None };
    let (sign, mask) = if *first < ZERO { ("-", 0xFF) } else { ("", 0) };
    let rest = Vec::from_iter(rest.iter().map(|byte| byte ^ mask));
    let [high, low, digits @ .., END] = &rest[..] else { return Some("0".to_owned()) };

    let digits = str::from_utf8(digits).ok()?;
    let before_point = i64::from(u16::from_be_bytes([*high, *low])) - MAGNITUDE_BIAS;
    let width = usize::try_from(before_point.abs()).ok().filter(|width| *width <= DIGITS_MAX)?;

    Some(match digits.split_at_checked(width) {
        _ if before_point <= 0 => format!("{sign}0.{}{digits}", "0".repeat(width)),
        Some((whole, fraction)) if !fraction.is_empty() => format!("{sign}{whole}.{fraction}"),
        Some(_) | None => format!("{sign}{digits:0<width$}"),
    })
}

/// Encodes a text such as `-12.50` or `1e21`. Writes nothing if it is not a number.
pub fn number(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    if [whole, fraction].iter().any(|part| part.is_empty() || !part.bytes().all(|byte| byte.is_ascii_digit()))
    {
        return None;
    }

    let all = [whole, fraction].concat();
    let exponent = exponent.parse::<i16>().ok()?;
    let digits = Some(all.trim_matches('0')).filter(|digits| digits.len() <= DIGITS_MAX)?;
    if digits.is_empty() {
        out.extend([NUMBER, ZERO]);
        return Some(());
    }

    // Numbers sort by their power of ten first, and then by their digits.
    let before_point = all.trim_start_matches('0').len() as i64 - fraction.len() as i64;
    let magnitude = u16::try_from(MAGNITUDE_BIAS + before_point + i64::from(exponent)).ok()?;

    // The bytes of a negative number are inverted, so that a larger magnitude comes first.
    let sign = if text.starts_with('-') { 0xFF } else { 0 };
    let bytes = [POSITIVE].into_iter().chain(magnitude.to_be_bytes()).chain(digits.bytes()).chain([END]);
    out.push(NUMBER);
    out.extend(bytes.map(|byte| byte ^ sign));
    Some(())
}

/// Encodes an RFC 3339 time. Writes nothing if it is not one.
pub fn time(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let ns = ns_since_1970(text)?;
    out.push(TIME);

    // With the sign bit flipped, times before 1970 sort first.
    out.extend((ns ^ i128::MIN).to_be_bytes());
    Some(())
}

/// The part of a key that keeps its order in `bytes_max` bytes; `None` if the whole key fits.
pub fn ordered_part(key: &[u8], bytes_max: usize) -> Option<&[u8]> {
    // A shortened key ends with the byte `SHORTENED` and a hash.
    let kept = bytes_max - 1 - HASH_BYTES;
    let is_long_text = key[0] == TEXT && key.len() > kept + 1;
    is_long_text.then(|| &key[..kept])
}

/// Shortens the key of a long text to `bytes_max`.
pub fn shorten(key: &mut Vec<u8>, bytes_max: usize) {
    if let Some(part) = ordered_part(key, bytes_max) {
        *key = [part, &[SHORTENED], &Sha256::digest(&key[..])[..HASH_BYTES]].concat();
    }
}
