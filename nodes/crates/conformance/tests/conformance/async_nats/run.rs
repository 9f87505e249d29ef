//! Runs each test in its own process, several at the same time, with a time limit.

use super::suite::{self, Executable};
use std::collections::VecDeque;
use std::io::Read;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// The number of tests at the same time. Most of the time, they wait.
const PROCESSES: usize = 8;
/// The slowest test, `watch_hearbeats_first`, sleeps for 110 s.
const TIME_LIMIT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) file: String,
    pub(crate) name: String,
    executable: PathBuf,
}

/// The result of a test.
#[derive(Clone, Debug)]
pub(crate) struct Verdict {
    pub(crate) case: Case,
    /// The panic message of a failed test.
    pub(crate) failure: Option<String>,
}

/// The tests of an executable.
pub(crate) fn cases(executable: &Executable) -> Vec<Case> {
    let listed = Command::new(&executable.path).args(["--list", "--format", "terse"]).output();
    let text = String::from_utf8(listed.expect("a test executable starts").stdout).expect("names are text");
    let names = text.lines().filter_map(|line| line.strip_suffix(": test"));
    let case = |name: &str| Case {
        file: executable.file.clone(),
        name: name.to_owned(),
        executable: executable.path.clone(),
    };
    names.map(case).collect()
}

/// Runs all tests. They start the executable `server`.
pub(crate) fn run(cases: Vec<Case>, server: &str, on_verdict: impl Fn(&Verdict) + Sync) -> Vec<Verdict> {
    let queue = Mutex::new(VecDeque::from(cases));
    let verdicts = Mutex::new(Vec::new());
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).pop_front();

    thread::scope(|scope| {
        for _ in 0..PROCESSES {
            scope.spawn(|| {
                while let Some(case) = next() {
                    let verdict = Verdict { failure: run_case(&case, server), case };
                    on_verdict(&verdict);
                    verdicts.lock().unwrap_or_else(PoisonError::into_inner).push(verdict);
                }
            });
        }
    });
    verdicts.into_inner().unwrap_or_else(PoisonError::into_inner)
}

fn run_case(case: &Case, server: &str) -> Option<String> {
    let mut child = Command::new(&case.executable)
        .args(["--exact", &case.name, "--nocapture"])
        .current_dir(suite::dir())
        .env("NATS_SERVER", server)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a test executable starts");

    let mut stderr = child.stderr.take().expect("stderr is piped");
    let reader = thread::spawn(move || {
        let mut text = Vec::new();
        stderr.read_to_end(&mut text).ok();
        String::from_utf8_lossy(&text).into_owned()
    });

    let started = Instant::now();
    let status = loop {
        if let Some(status) = child.try_wait().expect("the status of a child process") {
            break Some(status);
        }
        if started.elapsed() > TIME_LIMIT {
            child.kill().ok();
            child.wait().ok();
            break None;
        }
        thread::sleep(PAUSE);
    };

    match status {
        Some(status) if status.success() => None,
        Some(_) => Some(panic_message(&reader.join().unwrap_or_default())),
        // The servers of the test may keep the pipe open, so the output is not awaited.
        None => Some(format!("not finished after {TIME_LIMIT:?}")),
    }
}

/// The first panic message, without the backtrace.
fn panic_message(stderr: &str) -> String {
    let lines = stderr.lines().skip_while(|line| !line.contains("panicked at"));
    let lines = lines.take_while(|line| !line.contains("stack backtrace") && !line.starts_with("note:"));
    lines.take(6).collect::<Vec<_>>().join("\n        ")
}
