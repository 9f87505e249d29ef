//! Log output in the format of the original server, because the test suites of NATS clients wait for certain lines.
//!
//! ```text
//!  [4711] 2026/11/21 12:00:00.000000 [INF] Server is ready
//!   pid    UTC, can be disabled      level
//! ```
//!
//! All log messages of this process use `tracing`; their fields follow the message. The log file can be reopened, so
//! that other programs can rotate it.
//!
//! Difference from the original server: timestamps are always in UTC, not in the time zone of the machine.

use super::settings::Log;
use jiff::Timestamp;
use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, MakeWriter};
use tracing_subscriber::registry::LookupSpan;

/// The destination of the log output.
#[derive(Clone, Debug)]
pub struct LogOutput {
    target: Arc<Mutex<Target>>,
}

#[derive(Debug)]
enum Target {
    Stderr,
    File { path: PathBuf, file: File },
}

/// Initializes logging.
///
/// # Errors
/// If the log file cannot be opened, or logging is already initialized.
pub fn start(log: &Log) -> io::Result<LogOutput> {
    let target = match &log.file {
        None => Target::Stderr,
        Some(path) => Target::File { path: path.clone(), file: open(path)? },
    };
    let output = LogOutput { target: Arc::new(Mutex::new(target)) };

    let level = if log.trace {
        "trace"
    } else if log.debug {
        "debug"
    } else {
        "info"
    };
    let filter = EnvFilter::new(format!("warn,cloudlysis={level}"));

    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(output.clone())
        .event_format(Format { time: log.time, pid: std::process::id() })
        .try_init()
        .map_err(io::Error::other)?;
    Ok(output)
}

fn open(path: &PathBuf) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

impl LogOutput {
    /// Reopens the log file. Returns `false` if there is none.
    ///
    /// # Errors
    /// If the file cannot be opened. Then the previous file stays in use.
    pub fn reopen(&self) -> io::Result<bool> {
        match &mut *self.target.lock().unwrap_or_else(PoisonError::into_inner) {
            Target::Stderr => Ok(false),
            Target::File { path, file } => {
                *file = open(path)?;
                Ok(true)
            }
        }
    }
}

impl<'a> MakeWriter<'a> for LogOutput {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

impl Write for LogOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut *self.target.lock().unwrap_or_else(PoisonError::into_inner) {
            Target::Stderr => io::stderr().write(bytes),
            Target::File { file, .. } => file.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut *self.target.lock().unwrap_or_else(PoisonError::into_inner) {
            Target::Stderr => io::stderr().flush(),
            Target::File { file, .. } => file.flush(),
        }
    }
}

struct Format {
    time: bool,
    pid: u32,
}

impl<S, N> FormatEvent<S, N> for Format
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        write!(out, "[{}] ", self.pid)?;
        if self.time {
            let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            write!(out, "{} ", stamp(since_epoch))?;
        }
        let level = match *event.metadata().level() {
            Level::ERROR => "ERR",
            Level::WARN => "WRN",
            Level::INFO => "INF",
            Level::DEBUG => "DBG",
            Level::TRACE => "TRC",
        };
        write!(out, "[{level}] ")?;
        let mut line = Line::default();
        event.record(&mut line);
        writeln!(out, "{}{}", line.message, line.fields)
    }
}

#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.message = format!("{value:?}");
        } else {
            self.fields += &format!(" {}={value:?}", field.name());
        }
    }
}

/// Formats a timestamp as `2026/11/21 12:00:00.000000`. Returns an empty string if it is out of range.
fn stamp(unix: Duration) -> String {
    let micros =
        i64::try_from(unix.as_micros()).ok().and_then(|micros| Timestamp::from_microsecond(micros).ok());
    micros.map_or_else(String::new, |at| at.strftime("%Y/%m/%d %H:%M:%S%.6f").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timestamp_has_the_format_of_the_original_server() {
        for (micros, expected) in
            [(0, "1970/01/01 00:00:00.000000"), (1_795_262_400_000_010, "2026/11/21 12:00:00.000010")]
        {
            assert_eq!(stamp(Duration::from_micros(micros)), expected);
        }
        assert_eq!(stamp(Duration::MAX), "");
    }
}
