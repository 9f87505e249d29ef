//! Handles the signals of this process, and sends the signals of `--signal`.
//!
//! | word | signal | result |
//! |---|---|---|
//! | `stop` | KILL | the process ends immediately |
//! | `quit` | INT | the process stops in an orderly way |
//! | `term` | TERM | the process stops in an orderly way |
//! | `reopen` | USR1 | the log file is reopened |
//! | `reload` | HUP | the configuration is reloaded |
//! | `ldm` | USR2 | lame duck mode: clients are disconnected gradually, then the process stops |

use rustix::process::{Pid, Signal, kill_process};
use std::path::{Path, PathBuf};
use std::{fs, io};
use tokio::signal::unix::{self, SignalKind};

/// The action that a signal requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SignalAction {
    /// Stop in an orderly way.
    Stop,
    /// Reload the configuration.
    Reload,
    /// Reopen the log file.
    Reopen,
    /// Disconnect the clients gradually, then stop.
    EnterLameDuckMode,
}

/// The signal handlers of this process.
#[derive(Debug)]
pub struct Signals {
    interrupt: unix::Signal,
    terminate: unix::Signal,
    hangup: unix::Signal,
    user_1: unix::Signal,
    user_2: unix::Signal,
}

impl Signals {
    /// Installs the signal handlers.
    ///
    /// # Errors
    /// If the operating system refuses them.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: unix::signal(SignalKind::interrupt())?,
            terminate: unix::signal(SignalKind::terminate())?,
            hangup: unix::signal(SignalKind::hangup())?,
            user_1: unix::signal(SignalKind::user_defined1())?,
            user_2: unix::signal(SignalKind::user_defined2())?,
        })
    }

    /// Waits for the next signal.
    pub async fn next(&mut self) -> SignalAction {
        let (name, action) = tokio::select! {
            _ = self.interrupt.recv() => ("interrupt", SignalAction::Stop),
            _ = self.terminate.recv() => ("terminated", SignalAction::Stop),
            _ = self.hangup.recv() => ("hangup", SignalAction::Reload),
            _ = self.user_1.recv() => ("user defined signal 1", SignalAction::Reopen),
            _ = self.user_2.recv() => ("user defined signal 2", SignalAction::EnterLameDuckMode),
        };
        tracing::info!("Trapped \"{name}\" signal");
        action
    }
}

/// Sends the signal of `--signal`. The argument contains a word from the table above and optionally, after `=`, a
/// process ID or the path of a PID file.
///
/// # Errors
/// A description for the user.
pub fn send(command: &str) -> Result<(), String> {
    let (word, target) = command.split_once('=').unwrap_or((command, ""));
    let signal = match word {
        "stop" => Signal::KILL,
        "quit" => Signal::INT,
        "term" => Signal::TERM,
        "reopen" => Signal::USR1,
        "reload" => Signal::HUP,
        "ldm" => Signal::USR2,
        _ => return Err(format!("unknown signal {word:?}")),
    };
    let pid = if target.is_empty() { only_other_process()? } else { parse_target(target)? };
    kill_process(pid, signal).map_err(|error| format!("signal {word:?} {}: {error}", pid.as_raw_nonzero()))
}

/// Parses a process ID, or reads it from a file.
fn parse_target(target: &str) -> Result<Pid, String> {
    let parse = |text: &str| text.trim().parse().ok().filter(|pid| *pid > 1).and_then(Pid::from_raw);
    if let Some(pid) = parse(target) {
        return Ok(pid);
    }
    let text = fs::read_to_string(target).map_err(|error| format!("invalid pid: {target}: {error}"))?;
    parse(&text).ok_or_else(|| format!("invalid pid: {target} does not contain a process ID"))
}

/// Finds the only other process that runs this program.
fn only_other_process() -> Result<Pid, String> {
    let program = |pid: &Path| fs::read_link(pid.join("exe")).ok();
    let own_program = program(Path::new("/proc/self"))
        .ok_or("cannot list processes on this system; specify one: --signal <signal>=<pid>")?;

    let entries = fs::read_dir("/proc").map_err(|error| format!("cannot list processes: {error}"))?;
    let paths = entries.filter_map(Result::ok).map(|entry| entry.path());
    let others: Vec<PathBuf> = paths.filter(|path| program(path).as_ref() == Some(&own_program)).collect();
    let mut pids: Vec<u32> =
        others.iter().filter_map(|path| path.file_name()?.to_str()?.parse().ok()).collect();
    pids.retain(|pid| *pid != std::process::id());

    match &pids[..] {
        [] => Err("no nats-server processes running".to_owned()),
        [only] => parse_target(&only.to_string()),
        [_, ..] => {
            let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
            Err(format!("multiple nats-server processes running:\n{}", pids.join("\n")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_is_a_pid_or_a_pid_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("pid");
        fs::write(&file, " 4711\n").expect("written");
        let raw = |target: &str| parse_target(target).map(|pid| pid.as_raw_nonzero().get()).ok();
        assert_eq!(raw("4711"), Some(4711));
        assert_eq!(raw(file.to_str().expect("text")), Some(4711));
        for invalid in ["0", "1", "-1", "x", "99999999999999", "there/is/none"] {
            assert_eq!(raw(invalid), None, "{invalid}");
        }
        assert!(send("jump=4711").is_err_and(|text| text.contains("unknown signal")));
    }
}
