//! What an import tells its user: the progress, the rejected rows and the summary.
//!
//! The file of rejected rows is written only when all rows have an outcome. The run that continues a stopped import rejects the
//! same rows again, so a part of them would only invite importing them twice.

use super::ImportError;
use super::submit::Outcome;
use crate::cli::ImportArguments;
use crate::verbs::checksum::sha256;
use crate::verbs::{print, progress};
use cloudlysis_import::{Import, Rejects, Row};
use serde::Serialize;
use serde_json::json;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, BufWriter, IsTerminal as _, Read as _, Seek as _, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The reasons of this many rows are printed.
const PRINTED_REASONS_MAX: u64 = 10;
const BAR_WIDTH: u64 = 30;
const BAR_EVERY: Duration = Duration::from_millis(100);
/// Without a terminal, the progress is a line at this interval.
const LINE_EVERY: Duration = Duration::from_secs(10);

#[derive(Default, Serialize)]
struct Counts {
    rows: u64,
    accepted: u64,
    accepted_before: u64,
    /// They are among those that were accepted before.
    accepted_with_other_values: u64,
    valid: u64,
    rejected: u64,
}

impl Counts {
    const fn done(&self) -> u64 {
        self.accepted + self.accepted_before + self.valid + self.rejected
    }
}

pub(super) struct Report {
    counts: Counts,
    is_dry_run: bool,
    is_keyed: bool,
    rejects: Option<RejectsFile>,
    is_terminal: bool,
    started: Instant,
    shown: Instant,
}

impl Report {
    pub(super) fn begin(
        import: &Import<File>,
        input: &Path,
        arguments: &ImportArguments,
    ) -> Result<Self, ImportError> {
        let default_path = default_rejects_path(input);
        for earlier in arguments.rejects.iter().chain([&default_path]) {
            if earlier.is_file() && Rejects::is_untied(&start_of(earlier).map_err(failed(earlier))?) {
                return Err(ImportError::UntiedRejects(earlier.clone()));
            }
        }

        let path = arguments.rejects.clone().or((!arguments.dry_run).then_some(default_path));
        Ok(Self {
            counts: Counts { rows: import.rows(), ..Counts::default() },
            is_dry_run: arguments.dry_run,
            is_keyed: !arguments.key_columns.is_empty(),
            rejects: path.map(|path| RejectsFile::begin(path, input, import.rejects())).transpose()?,
            is_terminal: io::stderr().is_terminal(),
            started: Instant::now(),
            shown: Instant::now(),
        })
    }

    pub(super) fn add(&mut self, mut row: Row, outcome: Outcome) -> Result<(), ImportError> {
        match outcome {
            Outcome::Accepted => self.counts.accepted += 1,
            Outcome::AcceptedBefore => self.counts.accepted_before += 1,
            Outcome::AcceptedWithOtherValues => {
                self.counts.accepted_before += 1;
                self.counts.accepted_with_other_values += 1;
            }
            Outcome::Valid => self.counts.valid += 1,
            Outcome::Rejected(reason) => self.reject(&row, &reason)?,
            Outcome::SentInOtherForm => {
                let reason = row.mark_as_sent();
                self.reject(&row, reason)?;
            }
        }

        if self.shown.elapsed() >= if self.is_terminal { BAR_EVERY } else { LINE_EVERY } {
            self.show_progress();
        }
        Ok(())
    }

    fn reject(&mut self, row: &Row, reason: &str) -> Result<(), ImportError> {
        self.counts.rejected += 1;
        if self.counts.rejected <= PRINTED_REASONS_MAX {
            self.draw("");
            progress(&format!("line {}: {reason}", row.line));
        }
        self.rejects.as_mut().map_or(Ok(()), |rejects| rejects.add(row, reason))
    }

    fn show_progress(&mut self) {
        let Counts { rows, rejected, .. } = self.counts;
        let done = self.counts.done();
        let seconds_left = self.started.elapsed().as_secs_f64() * (rows - done) as f64 / done as f64;
        let text = format!("{done}/{rows} rows, {rejected} rejected, {seconds_left:.0} s left");

        if self.is_terminal {
            let filled = "#".repeat((BAR_WIDTH * done / rows) as usize);
            self.draw(&format!("[{filled:<width$}] {text}", width = BAR_WIDTH as usize));
        } else {
            progress(&text);
        }
        self.shown = Instant::now();
    }

    /// Replaces the last line of a terminal.
    fn draw(&self, text: &str) {
        if self.is_terminal {
            // The import continues without its terminal.
            drop(write!(io::stderr(), "\r{text}\u{1b}[K"));
        }
    }

    /// Prints the summary. `result` says whether all rows have an outcome.
    pub(super) fn end(mut self, result: Result<(), ImportError>, is_json: bool) -> Result<(), ImportError> {
        self.draw("");
        let Counts { rows, rejected, .. } = self.counts;
        let saved =
            result.and_then(|()| self.rejects.take().map_or(Ok(None), |rejects| rejects.save(rejected)));
        let file = saved.as_ref().ok().and_then(Option::as_ref).map(|path| path.display().to_string());

        if is_json {
            let mut summary = json!(self.counts);
            summary["finished"] = (self.counts.done() == rows).into();
            summary["rejects_file"] = json!(file);
            print(&summary.to_string());
        } else {
            print(&self.summary());
        }

        saved?;
        let hint = match file {
            _ if rejected == 0 => return Ok(()),
            Some(file) => format!(": correct them in {file}, and import that file"),
            None => "; --rejects writes them to a file".to_owned(),
        };
        Err(ImportError::Rejected { rejected, rows, hint })
    }

    fn summary(&self) -> String {
        let Counts { rows, accepted, accepted_before, accepted_with_other_values, valid, rejected } =
            self.counts;
        if self.is_dry_run {
            return format!("{rows} rows: {valid} valid, {rejected} rejected; nothing was sent");
        }

        let mut text = format!(
            "{rows} rows: {accepted} accepted, {accepted_before} accepted before, {rejected} rejected"
        );
        if self.counts.done() < rows {
            text.push_str(&format!(", {} left", rows - self.counts.done()));
        }
        if accepted_with_other_values > 0 {
            text.push_str(&format!(
                "\n{accepted_with_other_values} row(s) were accepted with another schema, other options or a correction, and keep those values"
            ));
        }
        if accepted_before > 0 && self.is_keyed {
            text.push_str("\nrows that were accepted before are not repeated");
        } else if accepted_before > 0 {
            text.push_str("\nrows that equal accepted ones are not repeated; if they are new, tell them apart with --key-column, or add a new --id");
        }
        text
    }
}

/// `orders.rejected.csv` for `orders.csv`.
fn default_rejects_path(input: &Path) -> PathBuf {
    let mut extension = OsString::from("rejected");
    if let Some(original) = input.extension() {
        extension.push(".");
        extension.push(original);
    }
    input.with_extension(extension)
}

struct RejectsFile {
    path: PathBuf,
    form: Rejects,
    /// It has no name, so a crash leaves nothing behind.
    pending: BufWriter<File>,
}

impl RejectsFile {
    /// Fails if the file could not be written, or would replace anything but an earlier one of its kind.
    fn begin(path: PathBuf, input: &Path, form: Rejects) -> Result<Self, ImportError> {
        if !can_replace(&path, input).map_err(failed(&path))? {
            return Err(ImportError::RejectsExist(path));
        }

        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut pending = BufWriter::new(tempfile::tempfile_in(folder).map_err(failed(&path))?);
        pending.write_all(form.header().as_bytes()).map_err(failed(&path))?;
        Ok(Self { path, form, pending })
    }

    fn add(&mut self, row: &Row, reason: &str) -> Result<(), ImportError> {
        self.pending.write_all(self.form.row(row, reason).as_bytes()).map_err(failed(&self.path))
    }

    /// Whether the file has these rows already.
    fn is_saved(&self) -> io::Result<bool> {
        Ok(sha256(self.pending.get_ref())? == sha256(File::open(&self.path)?)?)
    }

    /// Returns the path, if there are rows. It puts the file of an earlier run aside.
    fn save(mut self, rows: u64) -> Result<Option<PathBuf>, ImportError> {
        self.pending.rewind().map_err(failed(&self.path))?;
        if self.path.exists() && !self.is_saved().map_err(failed(&self.path))? {
            // It may have corrections that are not imported yet.
            let previous = unused_previous_path(&self.path);
            fs::rename(&self.path, &previous).map_err(failed(&self.path))?;
            progress(&format!(
                "{} is outdated, and is now called {}",
                self.path.display(),
                previous.display()
            ));
        }
        if rows == 0 {
            return Ok(None);
        }

        self.pending.rewind().map_err(failed(&self.path))?;
        let mut file = File::create(&self.path).map_err(failed(&self.path))?;
        io::copy(self.pending.get_mut(), &mut file).map_err(failed(&self.path))?;
        Ok(Some(self.path))
    }
}

fn failed(file: &Path) -> impl Fn(io::Error) -> ImportError {
    |source| ImportError::Rejects { file: file.to_owned(), source }
}

fn can_replace(path: &Path, input: &Path) -> io::Result<bool> {
    let existing = match path.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
        result => result?,
    };
    let input = input.metadata()?;
    if !existing.is_file() || (existing.dev(), existing.ino()) == (input.dev(), input.ino()) {
        return Ok(false);
    }

    let start = start_of(path)?;
    Ok(start.is_empty() || Rejects::is_start(&start[..start.len().min(64)]))
}

/// Enough of a file to include its first row.
fn start_of(path: &Path) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    File::open(path)?.take(4 << 20).read_to_end(&mut start)?;
    Ok(start)
}

/// The first of `PATH.previous`, `PATH.previous-2` and so on that does not exist.
fn unused_previous_path(path: &Path) -> PathBuf {
    let mut previous = path.with_added_extension("previous");
    let mut number = 1;
    while previous.exists() {
        number += 1;
        previous = path.with_added_extension(format!("previous-{number}"));
    }
    previous
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_earlier_file_of_rejected_rows_is_replaced() {
        let folder = tempfile::tempdir().expect("a folder");
        for name in ["a.csv.previous", "a.csv.previous-2", "a.csv.previous-3"] {
            let path = unused_previous_path(&folder.path().join("a.csv"));
            assert_eq!(path, folder.path().join(name));
            fs::write(path, "").expect("written");
        }
    }
}
