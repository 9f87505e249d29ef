//! RFC 3339 timestamps in configurations, as the original server parses and prints them.

use cloudlysis_machine::time::{Wall, utc_of_rfc3339};

/// Parses a timestamp; `None` if it is invalid.
pub(super) fn parse(text: &str) -> Option<Wall> {
    // The original server requires a capital T and a time zone.
    let (date, time) = text.split_once('T')?;
    if date.len() != 10 || !time.ends_with(|c: char| c == 'Z' || c.is_ascii_digit()) {
        return None;
    }
    // Times before 1970 become 1970. A fraction of a millisecond is rounded up.
    Wall::not_before(text)
}

/// The text that the original server prints: no zeros at the end of the fraction, and the same time zone as the input.
pub(super) fn normalise(text: &str) -> String {
    let text = ["+00:00", "-00:00"]
        .iter()
        .find_map(|zone| text.strip_suffix(zone))
        .map_or_else(|| text.to_owned(), |local| format!("{local}Z"));
    let Some((whole, rest)) = text.split_once('.') else { return text };
    let zone = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let (fraction, zone) = rest.split_at(zone);
    match fraction.trim_end_matches('0') {
        "" => format!("{whole}{zone}"),
        fraction => format!("{whole}.{fraction}{zone}"),
    }
}

/// The same, converted to UTC.
pub(super) fn normalise_utc(text: &str) -> String {
    normalise(&utc_of_rfc3339(text).map_or_else(|| text.to_owned(), |utc| format!("{utc:.9}Z")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_have_the_text_of_the_original_server() {
        for (text, printed, ms) in [
            ("2026-11-21T11:36:35Z", "2026-11-21T11:36:35Z", 1_795_260_995_000),
            ("2026-11-21T11:36:35.500Z", "2026-11-21T11:36:35.5Z", 1_795_260_995_500),
            ("2026-11-21T11:36:35.000+00:00", "2026-11-21T11:36:35Z", 1_795_260_995_000),
            ("2026-11-21T12:36:35+01:00", "2026-11-21T12:36:35+01:00", 1_795_260_995_000),
            ("2026-11-21T11:36:35.0000001Z", "2026-11-21T11:36:35.0000001Z", 1_795_260_995_001),
            ("0001-01-01T00:00:00Z", "0001-01-01T00:00:00Z", 0),
            ("9999-12-31T23:59:59Z", "9999-12-31T23:59:59Z", 253_402_300_799_000),
        ] {
            assert_eq!(
                (normalise(text), parse(text)),
                (printed.to_owned(), Some(Wall::from_ms(ms))),
                "{text}"
            );
        }
        assert_eq!(normalise_utc("2026-11-21T12:36:35+01:00"), "2026-11-21T11:36:35Z");
        assert_eq!(normalise_utc("9999-12-31T23:00:00+01:00"), "9999-12-31T22:00:00Z");
        assert_eq!(normalise_utc("0001-01-01T00:00:00.5Z"), "0001-01-01T00:00:00.5Z");
        for bad in ["", "now", "2026-11-21", "2026-11-21 11:36:35Z", "2026-11-21T11:36:35"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
