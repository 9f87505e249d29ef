//! Durations in the text format of the original server: `1h0m0s`, `1.5s`, `300ms`.

use std::fmt::Write;

const UNITS: [(&str, f64); 8] =
    [("ns", 1.0), ("us", 1e3), ("µs", 1e3), ("μs", 1e3), ("ms", 1e6), ("s", 1e9), ("m", 60e9), ("h", 3600e9)];

/// Parses a duration such as `1m30s` or `0.5s` to nanoseconds. `None` if the text is not a duration, or if it is negative.
pub(super) fn parse_ns(text: &str) -> Option<u64> {
    if text == "0" {
        return Some(0);
    }

    let mut rest = text;
    let mut total_ns = 0.0;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
        let (number, tail) = rest.split_at(digits);
        let unit = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(unit);

        let (_, unit_ns) = UNITS.iter().find(|(name, _)| *name == unit)?;
        total_ns += number.parse::<f64>().ok()? * unit_ns;
        rest = tail;
    }

    // Both limits are exact as floating point numbers. Between them, the cast only removes a fraction.
    (!text.is_empty() && total_ns < 9.2e18).then_some(total_ns as u64)
}

/// The text of a duration: the largest fitting unit below one second, else hours, minutes and seconds.
pub(super) fn format_ns(ns: u64) -> String {
    const SECOND: u64 = 1_000_000_000;
    if ns == 0 {
        return "0s".into();
    }
    if ns < SECOND {
        let (unit_ns, unit) = match ns {
            0..1_000 => (1, "ns"),
            1_000..1_000_000 => (1_000, "µs"),
            _ => (1_000_000, "ms"),
        };
        return decimal(ns, unit_ns) + unit;
    }

    let hours = ns / (3600 * SECOND);
    let minutes = ns / (60 * SECOND) % 60;
    let rest_ns = ns % (60 * SECOND);
    let mut out = String::new();
    if hours > 0 {
        write!(out, "{hours}h").expect("writing to a string");
    }
    if hours > 0 || minutes > 0 {
        write!(out, "{minutes}m").expect("writing to a string");
    }
    out + &decimal(rest_ns, SECOND) + "s"
}

/// `value / unit` as a decimal number without trailing zeros. The unit must be a power of ten.
fn decimal(value: u64, unit: u64) -> String {
    let whole = value / unit;
    let fraction = value % unit;
    if fraction == 0 {
        return whole.to_string();
    }
    let width = unit.ilog10() as usize;
    let fraction = format!("{fraction:0width$}");
    format!("{whole}.{}", fraction.trim_end_matches('0'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_the_text_of_the_original_server() {
        for (ns, text) in [
            (0, "0s"),
            (1, "1ns"),
            (1_500, "1.5µs"),
            (300_000_000, "300ms"),
            (1_000_000_000, "1s"),
            (1_500_000_000, "1.5s"),
            (60_000_000_000, "1m0s"),
            (3_661_000_000_001, "1h1m1.000000001s"),
        ] {
            assert_eq!(format_ns(ns), text);
            assert_eq!(parse_ns(text), Some(ns), "{text}");
        }
        for bad in ["", "x", "5", "1x", "-1s", "1..5s", "99999999h"] {
            assert_eq!(parse_ns(bad), None, "{bad}");
        }
    }
}
