//! Starts a server for a benchmark: a separate process with its own directory, on a free port.

use crate::error::BenchError;
use cloudlysis_io_nats::task;
use cloudlysis_nats_server::server::options::SyncPolicy;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// A server usually starts within milliseconds, but it takes longer if the machine is busy.
const READY_WITHIN: Duration = Duration::from_secs(30);

/// The server to start.
#[derive(Clone, Debug)]
pub(super) enum Program {
    /// The embedded broker: this executable, with `serve broker`.
    Ours,
    /// The executable of a real `nats-server`.
    NatsServer(PathBuf),
}

/// A running server. When this value is dropped, the process is killed and its directory is removed.
pub struct Server {
    child: Child,
    url: String,
    _dir: TempDir,
}

impl Server {
    /// Starts a broker in a new temporary directory, and waits until it prints its address.
    pub(super) async fn start(program: &Program, sync: SyncPolicy) -> Result<Self, BenchError> {
        let dir = tempfile::tempdir().map_err(BenchError::system("a temporary directory"))?;
        let mut command = match program {
            Program::Ours => ours(dir.path(), sync)?,
            Program::NatsServer(path) => theirs(path, dir.path(), sync)?,
        };
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(BenchError::system("a server"))?;

        let address = tokio::time::timeout(READY_WITHIN, address(&mut child)).await;
        let address = address.ok().flatten().ok_or_else(|| BenchError::NotReady(format!("{program:?}")))?;
        Ok(Self { child, url: format!("nats://{address}"), _dir: dir })
    }

    /// Starts this executable in an empty directory, and waits until it prints an HTTP address. Its log is discarded.
    pub async fn of(arguments: &[&str]) -> Result<Self, BenchError> {
        let dir = tempfile::tempdir().map_err(BenchError::system("a temporary directory"))?;
        let mut command =
            Command::new(std::env::current_exe().map_err(BenchError::system("this executable's path"))?);
        // Variables such as CLOUDLYSIS_BROKER must not point a benchmark at a real installation.
        command
            .args(arguments)
            .env_clear()
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut child = command.kill_on_drop(true).spawn().map_err(BenchError::system("a server"))?;

        let mut lines = BufReader::new(child.stdout.as_mut().expect("a pipe")).lines();
        while let Ok(Ok(Some(line))) = tokio::time::timeout(READY_WITHIN, lines.next_line()).await {
            if let Some(url) = line.split_whitespace().find(|word| word.starts_with("http://")) {
                return Ok(Self { child, url: url.to_owned(), _dir: dir });
            }
        }
        Err(BenchError::NotReady(format!("cloudlysis {}", arguments.join(" "))))
    }

    /// Kills the process. Unlike a drop, it waits until the process has released its files.
    pub(super) async fn kill(mut self) {
        drop(self.child.kill().await);
    }

    pub fn url(&self) -> &str {
        &self.url
    }

    /// The memory of the process in bytes, without pages of mapped files.
    pub(super) fn memory_bytes(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id()?)).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
        let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
        Some(kib * 1024)
    }
}

/// The command that runs the broker of this executable, with its data in `dir`.
fn ours(dir: &Path, sync: SyncPolicy) -> Result<Command, BenchError> {
    let mut command =
        Command::new(std::env::current_exe().map_err(BenchError::system("this executable's path"))?);
    let sync = match sync {
        SyncPolicy::Always => "always".to_owned(),
        SyncPolicy::Every(every) => format!("{}s", every.as_secs()),
    };
    command.args(["serve", "broker", "--listen", "127.0.0.1:0", "--sync", &sync, "--data"]).arg(dir);
    Ok(command)
}

/// Writes a configuration into `dir`, and returns the command that runs the `nats-server` at `path` with it.
fn theirs(path: &Path, dir: &Path, sync: SyncPolicy) -> Result<Command, BenchError> {
    let sync = match sync {
        SyncPolicy::Always => "always".to_owned(),
        SyncPolicy::Every(every) => format!("\"{}s\"", every.as_secs()),
    };

    let config = dir.join("server.conf");
    let text = format!(
        "listen: \"127.0.0.1:-1\"\njetstream {{ store_dir: {:?}, sync_interval: {sync} }}\n",
        dir.display().to_string()
    );
    std::fs::write(&config, text).map_err(BenchError::system("a configuration"))?;
    let mut command = Command::new(path);
    command.arg("-c").arg(config);
    Ok(command)
}

/// Reads the output of a server until it contains its address. Later output is read and discarded.
async fn address(child: &mut Child) -> Option<String> {
    let mut out = BufReader::new(child.stdout.take()?).lines();
    let mut log = BufReader::new(child.stderr.take()?).lines();
    let found = loop {
        let line = tokio::select! {
            Ok(Some(line)) = out.next_line() => line,
            Ok(Some(line)) = log.next_line() => line,
            else => return None,
        };
        let ours = line.split_once("nats://").map(|(_, address)| address);
        let theirs = line.split_once("Listening for client connections on ").map(|(_, address)| address);
        if let Some(address) = ours.or(theirs) {
            break address.trim().to_owned();
        }
    };

    // A full pipe would block the server.
    task::spawn(async move {
        loop {
            tokio::select! {
                Ok(Some(_)) = out.next_line() => {}
                Ok(Some(_)) = log.next_line() => {}
                else => return,
            }
        }
    });
    // The real server prints its address before it is ready.
    tokio::time::sleep(Duration::from_millis(200)).await;
    Some(found)
}
