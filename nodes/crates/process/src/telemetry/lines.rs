//! The format of log lines: text or JSON.

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::field::{Field, Visit};
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{FormatFields, Writer};
use tracing_subscriber::fmt::writer::MakeWriterExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::{EnvFilter, Layer};

/// The format of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum LogFormat {
    /// Text, for people.
    Text,
    /// JSON, for programs.
    Json,
}

static IS_QUIET: AtomicBool = AtomicBool::new(false);

/// While the log is quiet, it has only warnings and errors. It is never quiet if the user has chosen a filter.
pub fn set_quiet(is_quiet: bool) {
    IS_QUIET.store(is_quiet && std::env::var_os(EnvFilter::DEFAULT_ENV).is_none(), Ordering::Relaxed);
}

/// The layer that writes log lines to standard error.
pub(super) fn lines<S>(format: LogFormat) -> Box<dyn Layer<S> + Send + Sync>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let is_shown = |line: &Metadata<'_>| *line.level() <= Level::WARN || !IS_QUIET.load(Ordering::Relaxed);
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr.with_filter(is_shown));
    match format {
        LogFormat::Text => lines.with_ansi(false).fmt_fields(Fields).boxed(),
        // The current span is enough, because our spans are never nested.
        LogFormat::Json => lines.json().flatten_event(true).with_span_list(false).boxed(),
    }
}

/// Formats fields as `name=value`. A value with white space is quoted, so that it cannot be confused with other fields.
struct Fields;

impl<'w> FormatFields<'w> for Fields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> std::fmt::Result {
        let mut line = Line(String::with_capacity(512));
        fields.record(&mut line);

        // Each field has added a space before itself.
        writer.write_str(line.0.strip_prefix(' ').unwrap_or_default())
    }
}

struct Line(String);

impl Visit for Line {
    /// A fast path for plain texts: every command writes a line with a dozen texts, and they rarely need escapes.
    fn record_str(&mut self, field: &Field, value: &str) {
        // `&` and `fold` have no branches, unlike `&&` and `all`.
        let is_plain = |byte: u8| byte.is_ascii_graphic() & (byte != b'"') & (byte != b'\\');
        if value.bytes().fold(true, |all, byte| all & is_plain(byte)) {
            self.0.extend([" ", field.name(), "=\"", value, "\""]);
        } else {
            self.record_debug(field, &value);
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.extend([" ", &format_field(field.name(), &format!("{value:?}"))]);
    }
}

/// Formats one field. The message has no name. Control characters are escaped, so that a value cannot begin another line.
fn format_field(name: &str, value: &str) -> String {
    let is_quoted = value.len() > 1 && value.starts_with('"') && value.ends_with('"');
    match name {
        "message" if value.contains(char::is_control) => value.escape_debug().to_string(),
        "message" => value.to_owned(),
        _ if !is_quoted && value.contains(|c: char| c.is_whitespace() || c.is_control()) => {
            format!("{name}={value:?}")
        }
        _ => format!("{name}={value}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_with_white_space_are_quoted() {
        assert_eq!(format_field("message", "a command failed"), "a command failed");
        assert_eq!(format_field("id", "o-1"), "id=o-1");
        assert_eq!(format_field("id", "\"o 1\""), "id=\"o 1\"");
        assert_eq!(format_field("id", "o 1 tenant_id=b\n"), "id=\"o 1 tenant_id=b\\n\"");
    }
}
