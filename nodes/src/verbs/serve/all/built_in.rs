//! The built-in NATS server of `serve all`. It syncs each message before it acknowledges it, because no other server has a copy.

use crate::verbs::backup::restore;
use crate::verbs::{VerbError, embedded};
use cloudlysis_nats_server::server::Running;
use cloudlysis_nats_server::server::options::SyncPolicy;
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_serve::node_store::STREAM_SUFFIX;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

/// Refuses a data directory whose streams are incomplete, or on another server than the settings name.
pub(super) fn check_data_directory(settings: &Settings) -> Result<(), VerbError> {
    let data = Path::new(settings.text(Key::Data));
    let has_own_streams = data.join(embedded::FOLDER).exists();
    let has_journals = data.join(format!("runner{STREAM_SUFFIX}")).exists();

    let problem = match settings.has_built_in_broker() {
        _ if data.join(restore::UNFINISHED).exists() => {
            "has an unfinished restore: wait for `cloudlysis restore`, or empty the directory and repeat it"
        }
        true if has_journals && !has_own_streams => {
            "belongs to an installation with other NATS servers: add --broker"
        }
        false if has_own_streams => {
            "has the streams of the built-in server: leave out --broker, or move to a cluster as docs/operations/deployment.md says"
        }
        true | false => return Ok(()),
    };
    Err(VerbError::Conflict(format!("{} {problem}", data.display())))
}

/// Starts the server if the process has one. Returns the settings with its address.
pub(super) async fn start(settings: Settings) -> Result<(Settings, Option<Running>), VerbError> {
    if !settings.has_built_in_broker() {
        return Ok((settings, None));
    }

    let invalid = |rule: &str| VerbError::Argument(format!("`{}` {rule}", Key::BuiltInListen.name()));
    let listen: SocketAddr = settings
        .text(Key::BuiltInListen)
        .parse()
        .map_err(|_| invalid("must be an IP address with a port"))?;
    let token = Some(settings.text(Key::BuiltInToken)).filter(|token| !token.is_empty());
    if token.is_none() && !listen.ip().is_loopback() {
        return Err(invalid("is not a loopback address, so it needs `built_in.token`"));
    }

    let data = Path::new(settings.text(Key::Data)).join(embedded::FOLDER);
    let running = embedded::start_near(listen, data, SyncPolicy::Always, token).await?;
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

pub(super) async fn stop(server: Option<Running>) -> Result<(), VerbError> {
    match server {
        Some(running) => embedded::stop(running, None).await,
        None => Ok(()),
    }
}
