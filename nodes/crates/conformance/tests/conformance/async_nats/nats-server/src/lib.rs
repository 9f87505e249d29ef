//! Starts NATS servers for the tests of async-nats. It replaces their crate `nats-server`, which is not in the published
//! package.
//!
//! The environment variable `NATS_SERVER` names the executable. It must accept the flags of the original server.
//!
//! - A test fails if a server does not listen after [`START_TIMEOUT`].
//! - There are no real clusters: [`run_cluster`] starts three independent servers. Tests that need a real cluster are in
//!   `allowed.txt`.

use serde_json::Value;
use std::ffi::OsStr;
use std::io::{BufRead, BufReader};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

/// The time limit until clients can connect.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(10);
/// The text before the address in the log.
const LISTENING: &str = "client connections on ";

/// A server process. Dropping this value kills the process and deletes its files.
#[derive(Debug)]
pub struct Server {
    child: Child,
    config: String,
    port: String,
    dir: PathBuf,
}

/// Several independent servers.
#[derive(Debug)]
pub struct Cluster {
    pub servers: Vec<Server>,
}

impl Cluster {
    /// The URL of the first server.
    #[must_use]
    pub fn client_url(&self) -> String {
        self.servers[0].client_url()
    }
}

/// Starts a server without a configuration file.
#[must_use]
pub fn run_basic_server() -> Server {
    run_server("")
}

/// Starts a server with a configuration file, on any free port.
#[must_use]
pub fn run_server(config: &str) -> Server {
    run_server_with_port(config, None)
}

/// Starts a server with a configuration file, on this port.
#[must_use]
pub fn run_server_with_port(config: &str, port: Option<&str>) -> Server {
    static STARTED: AtomicU32 = AtomicU32::new(0);
    let number = STARTED.fetch_add(1, Ordering::Relaxed);
    let dir = env::temp_dir().join(format!("async-nats-{}-{number}", std::process::id()));
    // A killed test does not delete its directory, and the system reuses process ids.
    fs::remove_dir_all(&dir).ok();
    fs::create_dir_all(&dir).expect("a directory");
    let port = port.unwrap_or("-1").to_owned();
    let child = launch(&dir, config, &port);
    Server { child, config: config.to_owned(), port, dir }
}

/// Starts three independent servers.
#[must_use]
pub fn run_cluster(config: &str) -> Cluster {
    Cluster { servers: (0..3).map(|_| run_server(config)).collect() }
}

/// Puts a server into lame duck mode: it disconnects its clients, then exits.
pub fn set_lame_duck_mode(server: &Server) {
    let pid = fs::read_to_string(server.dir.join("pid")).expect("the server wrote its process id");
    let signal = format!("ldm={}", pid.trim());
    let sent = Command::new(executable()).args(["--signal", &signal]).status();
    assert!(sent.is_ok_and(|status| status.success()), "cannot send the signal to the server");
}

fn executable() -> impl AsRef<OsStr> {
    env::var_os("NATS_SERVER").expect("NATS_SERVER names the server under test")
}

fn launch(dir: &Path, config: &str, port: &str) -> Child {
    let mut command = Command::new(executable());
    command.arg("--store_dir").arg(dir.join("store")).args(["-p", port]);
    command.arg("-l").arg(dir.join("log")).arg("-P").arg(dir.join("pid"));
    if !config.is_empty() {
        command.args(["-c", config]);
    }
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).spawn();
    child.unwrap_or_else(|error| panic!("cannot start the server under test: {error}"))
}

impl Server {
    /// Kills and restarts the server with the same store.
    pub fn restart(&mut self) {
        self.kill();
        fs::remove_file(self.dir.join("log")).ok();
        self.child = launch(&self.dir, &self.config, &self.port);
    }

    /// The URL for clients.
    #[must_use]
    pub fn client_url(&self) -> String {
        let info = self.info();
        let scheme = if info["tls_required"] == true { "tls" } else { "nats" };
        format!("{scheme}://localhost:{}", port(&info))
    }

    /// The port for clients.
    #[must_use]
    pub fn client_port(&self) -> u16 {
        port(&self.info())
    }

    fn kill(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }

    /// The content of the `INFO` message, which the server sends first.
    fn info(&self) -> Value {
        let stream = TcpStream::connect(self.address()).expect("the server listens");
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).expect("the server sends a line");
        let info = line.strip_prefix("INFO").unwrap_or_else(|| panic!("expected INFO: {line:?}"));
        serde_json::from_str(info).expect("INFO is JSON")
    }

    /// Waits until the log contains the address for clients.
    fn address(&self) -> String {
        let (log, started) = (self.dir.join("log"), Instant::now());
        loop {
            let text = fs::read_to_string(&log).unwrap_or_default();
            let address = text.lines().find_map(|line| Some(line.split_once(LISTENING)?.1.trim().to_owned()));
            match address {
                Some(address) => return address.replace("0.0.0.0", "127.0.0.1"),
                None => assert!(started.elapsed() < START_TIMEOUT, "the server does not listen: {text}"),
            }
            thread::sleep(PAUSE);
        }
    }
}

fn port(info: &Value) -> u16 {
    info["port"].as_u64().and_then(|port| port.try_into().ok()).expect("INFO has the port")
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        fs::remove_dir_all(&self.dir).ok();
    }
}
