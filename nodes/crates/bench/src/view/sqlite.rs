//! The yardstick for queries: the shell of SQLite, with copies of views. Its file is mapped into memory, as ours is.

use super::queries::search;
use cloudlysis_core::query::LIMIT_MAX;
use cloudlysis_io_nats::store::Snapshots;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, io};
use tempfile::TempDir;

pub(super) struct Sqlite<'p> {
    program: &'p Path,
    dir: TempDir,
}

impl<'p> Sqlite<'p> {
    /// `None` if there is no such program.
    pub(super) fn new(program: &'p Path) -> io::Result<Option<Self>> {
        let dir = tempfile::tempdir()?;
        Ok(Command::new(program).arg("-version").output().is_ok().then_some(Self { program, dir }))
    }

    /// Creates a table with the rows of a view.
    pub(super) fn copy(&self, store: &Snapshots, view: &str, table: &str) -> Result<(), async_nats::Error> {
        let mut sql = format!("BEGIN; CREATE TABLE {table} (id TEXT PRIMARY KEY, seq INTEGER, row TEXT);\n");
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = search(store, [view, "", ""], |search| search.page(&after, LIMIT_MAX))?;

            // The benchmark has made the rows, and they contain no quotes of SQL.
            sql.extend(page.rows.iter().map(|row| {
                format!(
                    "INSERT INTO {table} VALUES ('{}', {}, '{}');\n",
                    row.id,
                    row.seq,
                    String::from_utf8_lossy(&row.json)
                )
            }));
            next = page.next;
        }
        self.run(&(sql + "COMMIT;"), Stdio::null())?;
        Ok(())
    }

    pub(super) fn first_column(&self, sql: &str) -> io::Result<Vec<String>> {
        let (_, output) = self.run(sql, Stdio::piped())?;
        Ok(output.lines().filter_map(|line| line.split('|').next()).map(str::to_owned).collect())
    }

    /// The time for repetitions of a statement. The difference of two runs does not include the start of the program.
    pub(super) fn time(&self, select: &str, count: u64) -> io::Result<Duration> {
        let (once, _) = self.run(select, Stdio::null())?;
        let (all, _) = self.run(&select.repeat(count as usize + 1), Stdio::null())?;
        Ok(all.saturating_sub(once).max(Duration::from_micros(1)))
    }

    fn run(&self, sql: &str, output: Stdio) -> io::Result<(Duration, String)> {
        let script = self.dir.path().join("sql");
        fs::write(&script, sql)?;

        let mut command = Command::new(self.program);
        command.args(["-mmap", "2000000000"]).arg(self.dir.path().join("db"));
        let started = Instant::now();
        let ended = command.stdin(fs::File::open(script)?).stdout(output).output()?;
        if !ended.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&ended.stderr)));
        }
        Ok((started.elapsed(), String::from_utf8_lossy(&ended.stdout).into_owned()))
    }
}
