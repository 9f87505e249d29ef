//! A PostgreSQL cluster of a test: in a temporary folder, on a free port of 127.0.0.1, with a password.

use crate::world::cluster::free_ports;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::process::Process;
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;
use tokio_postgres::{Client, NoTls};

/// Debian keeps the programs of each version in a folder here.
const VERSIONS: &str = "/usr/lib/postgresql";
/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;
pub(super) const PASSWORD: &str = "correct-horse-battery";

pub(super) struct Postgres {
    process: Option<Process>,
    programs: PathBuf,
    port: String,
    dir: TempDir,
}

impl Postgres {
    /// Creates a cluster and starts it.
    pub(super) async fn create() -> Self {
        let address = free_ports(1).remove(0);
        let (_, port) = address.rsplit_once(':').expect("a port");
        let dir = tempfile::tempdir().expect("a directory");
        let mut postgres = Self { process: None, programs: programs(), port: port.to_owned(), dir };

        give_to_server(postgres.dir.path());
        postgres.write("password", PASSWORD.as_bytes());
        let flags = "-D data -U sink --pwfile password -A scram-sha-256 -E UTF8 --no-locale --no-sync";
        let output = postgres.command("initdb").args(flags.split(' ')).output().expect("initdb runs");
        assert!(output.status.success(), "initdb: {}", String::from_utf8_lossy(&output.stderr));

        postgres.start(&[]).await;
        postgres
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.current_dir(self.dir.path());
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }

    /// Writes a file that only the server can read. Its settings find it as `../NAME`.
    pub(super) fn write(&self, name: &str, content: &[u8]) {
        let path = self.dir.path().join(name);
        std::fs::write(&path, content).expect("written");
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("a mode");
        give_to_server(&path);
    }

    /// Starts the server with further settings, and waits until it accepts connections.
    pub(super) async fn start(&mut self, settings: &[&str]) {
        let mut command = self.command("postgres");
        command.args(["-D", "data", "-h", "127.0.0.1", "-p", &self.port, "-k", "", "-c", "fsync=off"]);
        command.args(settings.iter().flat_map(|setting| ["-c", setting]));

        self.process = Some(Process::spawn("postgres", &mut command, self.dir.path()));
        self.client().await;
    }

    /// Stops the server as a crash does: without a checkpoint, and without waiting for clients.
    pub(super) fn crash(&mut self) {
        let Some(_process) = self.process.take() else { return };
        let stopped = self.command("pg_ctl").args(["stop", "-D", "data", "-m", "immediate"]).output();
        assert!(stopped.is_ok_and(|output| output.status.success()) || std::thread::panicking());
    }

    pub(super) fn url(&self) -> String {
        format!("postgres://sink:{PASSWORD}@127.0.0.1:{}/postgres", self.port)
    }

    pub(super) async fn client(&self) -> Client {
        let (client, connection) = eventually("PostgreSQL accepts a connection", async || {
            tokio_postgres::connect(&self.url(), NoTls).await.map_err(|error| format!("{error:?}"))
        })
        .await;

        tokio::spawn(connection);
        client
    }

    pub(super) async fn execute(&self, statements: &str) {
        self.client().await.batch_execute(statements).await.expect("the statements succeed");
    }

    /// The one value that a query returns, as text.
    pub(super) async fn value(&self, query: &str) -> String {
        let row =
            self.client().await.query_one(&format!("SELECT ({query})::text"), &[]).await.expect("a row");
        row.get::<_, Option<String>>(0).unwrap_or_default()
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.crash();
    }
}

fn programs() -> PathBuf {
    let versions = std::fs::read_dir(VERSIONS).into_iter().flatten().flatten();
    let newest =
        versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("initdb").exists()).max();
    newest.expect("this test needs PostgreSQL: apt-get install postgresql")
}

fn give_to_server(path: &Path) {
    if rustix::process::geteuid().is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).expect("another owner");
    }
}
