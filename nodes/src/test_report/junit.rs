//! Test results as JUnit XML, in the schema of Apache Ant, which CI servers read.

use super::text;
use cloudlysis_core::Wall;
use cloudlysis_simulator::TestResult;
use std::fmt::Write as _;
use std::time::Duration;

/// The document for a run that began at this time.
pub(crate) fn report(results: &[TestResult], began_at: Wall) -> String {
    let mut out = String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n");
    // The schema allows no time zone.
    let began_at = began_at.rfc3339();
    let began_at = began_at.split('.').next().unwrap_or_default();

    for (number, of_file) in results.chunk_by(|one, next| one.file == next.file).enumerate() {
        let failures = of_file.iter().filter(|result| result.failure.is_some()).count();
        let took = seconds(of_file.iter().map(|result| result.took).sum());
        let file = escaped(&of_file[0].file);
        let tests = of_file.len();
        out.push_str(&format!(
            "  <testsuite name=\"{file}\" package=\"{file}\" id=\"{number}\" timestamp=\"{began_at}\" \
             hostname=\"localhost\" tests=\"{tests}\" failures=\"{failures}\" errors=\"0\" time=\"{took}\">\n    \
             <properties/>\n"
        ));
        of_file.iter().for_each(|result| test(result, &file, &mut out));
        out.push_str("    <system-out/>\n    <system-err/>\n  </testsuite>\n");
    }
    out.push_str("</testsuites>\n");
    out
}

fn test(result: &TestResult, file: &str, out: &mut String) {
    let name = escaped(&result.name);
    let took = seconds(result.took);
    out.push_str(&format!("    <testcase name=\"{name}\" classname=\"{file}\" time=\"{took}\""));
    let Some(failure) = &result.failure else {
        out.push_str("/>\n");
        return;
    };

    let lines: Vec<String> =
        text::describe(&result.file, failure).into_iter().map(|line| line.text).collect();
    let step = escaped(&failure.step);
    let text = escaped(&lines.join("\n"));
    out.push_str(&format!(
        ">\n      <failure type=\"failed\" message=\"{step}\">{text}</failure>\n    </testcase>\n"
    ));
}

fn seconds(time: Duration) -> String {
    format!("{:.3}", time.as_secs_f64())
}

/// A text for an element or an attribute. XML cannot contain control characters, not even escaped, so they are written as
/// `\u001b`.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\n' | '\t' => out.push(c),
            '\u{fffe}' | '\u{ffff}' => write_code(c, &mut out),
            c if c.is_control() => write_code(c, &mut out),
            c => out.push(c),
        }
    }
    out
}

fn write_code(c: char, out: &mut String) {
    // Writing to a string cannot fail.
    let _ = write!(out, "\\u{:04x}", u32::from(c));
}
