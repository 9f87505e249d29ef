//! The built-in NATS server. In `serve all` it syncs each message before it acknowledges it, because no other server has a copy.

use crate::ServeError;
use crate::node_store::STREAM_SUFFIX;
use cloudlysis_io_nats::connect::Connection;
use cloudlysis_nats_server::server::options::{Auth, JetStream, Listen, Options, SyncPolicy};
use cloudlysis_nats_server::server::{self, Running, StartError};
use cloudlysis_process::settings::{Key, Settings};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

/// Its folder in the data directory.
pub const FOLDER: &str = "broker";
/// While this file is in a data directory, the built-in server may lack streams, and no process starts.
pub const UNFINISHED_RESTORE: &str = "unfinished-restore";

/// How many ports after the requested one are tried.
const PORTS_MAX: u16 = 100;

/// Refuses a data directory whose streams are incomplete, or on another server than the settings name.
pub(crate) fn check_data_directory(settings: &Settings) -> Result<(), ServeError> {
    let data = Path::new(settings.text(Key::Data));
    let has_own_streams = data.join(FOLDER).exists();
    let has_journals = data.join(format!("runner{STREAM_SUFFIX}")).exists();

    let problem = match settings.has_built_in_broker() {
        _ if data.join(UNFINISHED_RESTORE).exists() => {
            "has an unfinished restore: wait for `cloudlysis restore`, or empty the directory and repeat it"
        }
        true if has_journals && !has_own_streams => {
            "belongs to an installation with other NATS servers: add --broker"
        }
        false if has_own_streams && !settings.is_dev() => {
            "has the streams of the built-in server: leave out --broker, or move to a cluster as docs/operations/deployment.md says"
        }
        true | false => return Ok(()),
    };
    Err(ServeError::Conflict(format!("{} {problem}", data.display())))
}

/// Starts the server if the process has one. Returns the settings with its address.
pub(crate) async fn start(
    settings: Settings,
    sync: SyncPolicy,
) -> Result<(Settings, Option<Running>), ServeError> {
    if !settings.has_built_in_broker() {
        return Ok((settings, None));
    }

    let invalid = |rule: &str| ServeError::Argument(format!("`{}` {rule}", Key::BuiltInListen.name()));
    let listen: SocketAddr = settings
        .text(Key::BuiltInListen)
        .parse()
        .map_err(|_| invalid("must be an IP address with a port"))?;
    let token = Some(settings.text(Key::BuiltInToken)).filter(|token| !token.is_empty());
    if token.is_none() && !listen.ip().is_loopback() && !settings.is_dev() {
        return Err(invalid("is not a loopback address, so it needs `built_in.token`"));
    }

    let data = Path::new(settings.text(Key::Data)).join(FOLDER);
    let running = start_near(listen, data, sync, token).await?;
    Ok((settings.with(Key::Broker, url(running.address, token).into()), Some(running)))
}

fn url(mut address: SocketAddr, token: Option<&str>) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }

    let escaped = |token: &str| String::from_iter(token.bytes().map(|byte| format!("%{byte:02x}")));
    let login = token.map(|token| escaped(token) + "@").unwrap_or_default();
    format!("nats://{login}{address}")
}

#[must_use]
pub fn options(listen: SocketAddr, data: PathBuf, sync: SyncPolicy) -> Options {
    let listen = Listen { host: listen.ip().to_string(), port: listen.port() };
    Options { jetstream: Some(JetStream::in_directory(data, sync)), ..Options::on(listen) }
}

/// Starts a broker on a port. If the port is in use, tries the next ones.
pub async fn start_near(
    listen: SocketAddr,
    data: PathBuf,
    sync: SyncPolicy,
    token: Option<&str>,
) -> Result<Running, StartError> {
    let mut address = listen;
    loop {
        let auth = token.map_or(Auth::Open, Auth::token);
        match server::start(Options { auth, ..options(address, data.clone(), sync) }).await {
            Err(StartError::Bind { source, .. })
                if source.kind() == std::io::ErrorKind::AddrInUse
                    && address.port() < u16::MAX
                    && address.port() - listen.port() < PORTS_MAX =>
            {
                address.set_port(address.port() + 1);
            }
            started => return started,
        }
    }
}

/// Stops the broker. `connection` is that of this process to it, which is told to expect the loss.
pub async fn stop(running: Running, connection: Option<&Connection>) -> Result<(), ServeError> {
    if let Some(connection) = connection {
        connection.expect_loss();
    }
    running.stop().await.map_err(|halt| ServeError::Halted(format!("the broker stopped: {halt}")))
}
