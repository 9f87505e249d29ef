//! Starts and stops a `nats-server` process for tests: the original, or a program that replaces it. Each has its own store
//! directory, and a port that the system chose.

use crate::eventually;
use crate::process::{Process, Signal};
use serde_json::Value;
use std::path::{Path, PathBuf};

/// The server logs this when it accepts clients.
const READY: &str = "Server is ready";

/// An additional configuration file, used if it exists in the directory of the server.
const CONFIGURATION: &str = "nats-server.conf";

/// The first line of a configuration for a server without JetStream.
const NO_JETSTREAM: &str = "jetstream: disabled";

/// A server with JetStream. A test can restart it on the same store and port.
#[derive(Debug)]
pub struct NatsServer {
    process: Process,
    program: PathBuf,
    port: u16,
    dir: PathBuf,
}

impl NatsServer {
    /// Starts a server that stores everything in `dir`. The program is the original, or one that accepts the same flags.
    pub async fn start(program: &Path, dir: &Path) -> Self {
        std::fs::create_dir_all(dir).expect("a directory");
        let mut process = launch(program, dir, "-1");
        ready(&mut process).await.unwrap_or_else(|error| panic!("{error}"));

        let ports_file = dir.join(format!("{}_{}.ports", name(program), process.pid()));
        let port = eventually("the server names its port", async || client_port(&ports_file)).await;
        Self { process, program: program.to_owned(), port, dir: dir.to_owned() }
    }

    /// Like [`start`](Self::start), with the text of a configuration file.
    pub async fn start_with(program: &Path, dir: &Path, configuration: &str) -> Self {
        write_configuration(dir, configuration);
        Self::start(program, dir).await
    }

    /// Like [`start_with`](Self::start_with), for a server without JetStream.
    pub async fn without_jetstream(program: &Path, dir: &Path, configuration: &str) -> Self {
        Self::start_with(program, dir, &format!("{NO_JETSTREAM}\n{configuration}")).await
    }

    /// Restarts will use this configuration.
    pub fn configure(&self, configuration: &str) {
        write_configuration(&self.dir, configuration);
    }

    /// The port for clients.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The URL for clients.
    pub fn url(&self) -> String {
        format!("nats://127.0.0.1:{}", self.port)
    }

    /// What the server has logged since its last start.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Starts the server again, on the same store and port. If it still runs, it is shut down first.
    pub async fn restart(&mut self) {
        let port = self.port.to_string();
        if self.process.ended().is_none() {
            self.process.signal(Signal::TERM);
            self.process.exit().await;
        }

        // Another process may use the port for a moment.
        self.process = eventually("the server is back", async || {
            let mut process = launch(&self.program, &self.dir, &port);
            ready(&mut process).await.map(|()| process)
        })
        .await;
    }
}

fn write_configuration(dir: &Path, configuration: &str) {
    std::fs::create_dir_all(dir).expect("a directory");
    std::fs::write(dir.join(CONFIGURATION), configuration).expect("written");
}

/// Reads the file in which a server lists its addresses.
fn client_port(ports_file: &Path) -> Result<u16, String> {
    let text = std::fs::read_to_string(ports_file).map_err(|error| error.to_string())?;
    let ports: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;

    let url = ports["nats"][0].as_str().ok_or_else(|| ports.to_string())?;
    let port = url.rsplit(':').next().and_then(|port| port.parse().ok());
    port.ok_or_else(|| url.to_owned())
}

fn launch(program: &Path, dir: &Path, port: &str) -> Process {
    let path = dir.to_str().expect("a path that is text");
    let mut arguments = vec!["-a", "127.0.0.1", "-p", port, "--ports_file_dir", path];
    let configuration = dir.join(CONFIGURATION);
    if !std::fs::read_to_string(&configuration).is_ok_and(|text| text.starts_with(NO_JETSTREAM)) {
        arguments.extend(["-js", "-sd", path]);
    }
    if configuration.exists() {
        arguments.extend(["-c", configuration.to_str().expect("a path that is text")]);
    }
    Process::start(name(program), program, &arguments, dir)
}

fn name(program: &Path) -> &str {
    program.file_name().and_then(|name| name.to_str()).expect("a name that is text")
}

/// Waits until the server accepts clients, or until the process has ended.
async fn ready(process: &mut Process) -> Result<(), String> {
    eventually("the server is ready", async || {
        if process.log().contains(READY) {
            return Ok(Ok(()));
        }
        match process.ended() {
            Some(status) => Ok(Err(format!("nats-server ended: {status}\n{}", process.log()))),
            None => Err(process.log()),
        }
    })
    .await
}
