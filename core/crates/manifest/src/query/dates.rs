//! A date beside a time. The date stands for the start of its day in UTC.
//!
//! A date has no type of its own: it is a string, and an index sorts it by its characters. That is also its order by value,
//! except beside a time. `2026-06-01` comes before `2026-06-01T00:00:00Z` and `2026-06-01T01:00:00+02:00`, but equals the first
//! and is later than the second. An offset is less than a day, so this concerns [one date](nearest) for each time.

use super::filter::typed_key;
use super::key;
use crate::cel::timestamp::is_start_of_timestamp;
use cloudlysis_machine::time::utc_of_rfc3339;
use std::cmp::Ordering;

const DATE_BYTES: usize = "2026-06-01".len();
/// With the bytes for its type and its end.
const DATE_KEY_BYTES: usize = DATE_BYTES + 2;

fn key_of(text: &str) -> Vec<u8> {
    let mut key = Vec::new();
    key::text(text, &mut key);
    key
}

pub(super) fn is_date(key: &[u8]) -> bool {
    key.len() == DATE_KEY_BYTES && key[0] == key::TEXT && typed_key(key)[0] == key::TIME
}

/// Whether it is a date whose characters have another order than its days, such as `31.12.2020` or `2027-1-1`.
pub(super) fn is_unsortable_date(key: &[u8]) -> bool {
    let Some(text) = key::as_text(key) else { return false };
    let is_year = |part: &str| part.len() == 4 && part.bytes().all(|byte| byte.is_ascii_digit());
    let is_day_or_month =
        |part: &str| part.len() <= 2 && part.parse().is_ok_and(|day: u8| (1..=31).contains(&day));

    let [first, second, third] = Vec::from_iter(text.split(['.', '/', '-']))[..] else { return false };
    let has_year_last = is_day_or_month(first) && is_year(third);
    let lacks_zeros = is_year(first) && is_day_or_month(third) && second.len() == 1;
    is_day_or_month(second) && (has_year_last || lacks_zeros)
}

/// The key of a bound such as `2026-06-01T10:30`, as a string with the whole timestamp in UTC.
pub(super) fn completed_time(bound: &[u8]) -> Option<Vec<u8>> {
    const MIDNIGHT: &str = "0000-00-00T00:00:00Z";
    let start = key::as_text(bound).filter(|text| is_start_of_timestamp(text) && text.contains('T'))?;
    Some(key_of(&[&start, &MIDNIGHT[start.len()..]].concat()))
}

/// The text of a string that begins with a date and is longer. An incomplete time is completed.
fn text_of_time(key: &[u8]) -> Option<String> {
    let text = key::as_text(completed_time(key).as_deref().unwrap_or(key))?;
    (text.len() > DATE_BYTES && is_date(&key_of(text.get(..DATE_BYTES)?))).then_some(text)
}

/// The order by value of two strings. `None` unless the first is a date, and the second a time.
pub(super) fn order(date: &[u8], time: &[u8]) -> Option<Ordering> {
    if time.len() <= DATE_KEY_BYTES || !is_date(date) {
        return None;
    }

    let mut by_value = Vec::new();
    key::time(&text_of_time(time)?, &mut by_value)?;
    Some(typed_key(date).cmp(&by_value))
}

/// The only date whose characters can put it on the wrong side of a time: the later of its written day and its day in UTC.
pub(super) fn nearest(time: &[u8]) -> Option<Vec<u8>> {
    let text = text_of_time(time)?;
    let in_utc = utc_of_rfc3339(&text)?.date().to_string();
    Some(key_of(std::cmp::max(&text[..DATE_BYTES], &in_utc)))
}

/// The date that begins at this time.
pub(super) fn beginning_at(time: &[u8]) -> Option<Vec<u8>> {
    nearest(time).filter(|date| order(date, time) == Some(Ordering::Equal))
}
