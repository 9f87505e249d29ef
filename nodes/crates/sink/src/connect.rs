//! Opens connections to PostgreSQL. The URL and the certificates are read for each one, so they can change without a restart.
//!
//! The URL is never printed, not even a part of an invalid one. A host on another machine needs TLS with a valid certificate,
//! unless the URL has `sslmode=disable`.

use crate::error::{AccessError, WriteError};
use crate::tls::Tls;
use cloudlysis_process::settings::{Key, Settings};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres::{Client, Config};

/// For a connection, and for each statement whose work does not depend on the size of a table.
const RESPOND_WITHIN: Duration = Duration::from_secs(30);
/// For one of the hosts in the URL.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
const KEEPALIVE: Duration = Duration::from_secs(10);

/// - A statement that waits for a lock makes readers wait behind it, so it gives up soon.
/// - The server ends the session of a lost machine after 40 seconds, which frees its advisory lock.
/// - Rows are compared as text, so a double needs all its digits.
const SESSION: &str = "SET lock_timeout = '5s'; SET statement_timeout = 0; \
    SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 10; SET tcp_keepalives_count = 3; \
    SET extra_float_digits = 3; SET default_transaction_isolation = 'read committed'";

#[derive(Clone)]
enum Url {
    Text(String),
    File(PathBuf),
}

/// How to reach the database.
#[derive(Clone)]
pub(crate) struct Database {
    url: Url,
    ca_file: Option<PathBuf>,
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").finish_non_exhaustive()
    }
}

/// Dropping it closes the socket, also during a statement.
pub(crate) struct Connection {
    pub(crate) client: Client,
    _task: JoinSet<()>,
}

impl Database {
    /// Reads the settings, and checks their files.
    pub(crate) fn read(settings: &Settings) -> Result<Self, AccessError> {
        let url = match (settings.text(Key::PostgresUrl), settings.file(Key::PostgresUrlFile)) {
            ("", Some(file)) => Url::File(file.to_owned()),
            ("", None) | (_, Some(_)) => return Err(AccessError::NotOneUrl),
            (text, None) => Url::Text(text.to_owned()),
        };

        let database = Self { url, ca_file: settings.file(Key::PostgresCaFile).map(Path::to_owned) };
        database.load()?;
        Ok(database)
    }

    fn load(&self) -> Result<(Config, Tls), AccessError> {
        let (url, key) = match &self.url {
            Url::Text(text) => (text.clone(), Key::PostgresUrl),
            Url::File(path) => {
                (std::fs::read_to_string(path).map_err(AccessError::File)?, Key::PostgresUrlFile)
            }
        };

        let config = parse(url.trim(), self.ca_file.is_some()).ok_or(AccessError::Url(key.name()))?;
        let is_encrypted = config.get_ssl_mode() != SslMode::Disable;
        let tls = if is_encrypted { Tls::trusting(self.ca_file.as_deref())? } else { Tls::unused()? };
        Ok((config, tls))
    }

    pub(crate) async fn connect(&self) -> Result<Connection, WriteError> {
        let (config, tls) = self.load()?;
        let (client, connection) = in_time(config.connect(tls)).await?;

        // When the connection fails, the next statement fails too.
        let mut task = JoinSet::new();
        task.spawn(async { drop(connection.await) });

        in_time(client.batch_execute(SESSION)).await?;
        let encoding: String = in_time(client.query_one("SHOW server_encoding", &[])).await?.try_get(0)?;
        if encoding != "UTF8" {
            return Err(WriteError::Encoding(encoding));
        }
        Ok(Connection { client, _task: task })
    }
}

/// Waits for a response, at most for [`RESPOND_WITHIN`].
pub(crate) async fn in_time<T>(
    request: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, WriteError> {
    Ok(tokio::time::timeout(RESPOND_WITHIN, request).await.map_err(|_| WriteError::NoResponse)??)
}

/// The error of the parser is dropped, because it can quote a part of the password.
fn parse(url: &str, has_ca_file: bool) -> Option<Config> {
    // The client does not know this mode. Its `require` does the same here, because certificates are always verified.
    let mut config: Config = url.replace("sslmode=verify-full", "sslmode=require").parse().ok()?;
    if config.get_hosts().is_empty() {
        return None;
    }

    if config.get_ssl_mode() == SslMode::Prefer {
        let is_local =
            config.get_hosts().iter().all(is_local) && config.get_hostaddrs().iter().all(IpAddr::is_loopback);
        config.ssl_mode(if is_local && !has_ca_file { SslMode::Disable } else { SslMode::Require });
    }
    if config.get_application_name().is_none() {
        config.application_name("cloudlysis-sink");
    }
    if config.get_connect_timeout().is_none() {
        config.connect_timeout(CONNECT_WITHIN);
    }

    config.keepalives_idle(KEEPALIVE).keepalives_interval(KEEPALIVE).keepalives_retries(3);
    Some(config)
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Tcp(name) => {
            name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback())
        }
        Host::Unix(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_machine_needs_tls_unless_it_is_turned_off() {
        for (url, has_ca_file, expected) in [
            ("postgres://u@db.example/d", false, SslMode::Require),
            ("postgres://u@db.example/d?sslmode=prefer", false, SslMode::Require),
            ("postgres://u@localhost,db.example/d", false, SslMode::Require),
            ("postgres://u@db.example/d?sslmode=disable", false, SslMode::Disable),
            ("postgres://u@127.0.0.1/d", false, SslMode::Disable),
            ("postgres://u@127.0.0.1/d", true, SslMode::Require),
            ("postgres://u@localhost/d?sslmode=verify-full", false, SslMode::Require),
            ("postgres://u@%2Frun%2Fpostgresql/d", false, SslMode::Disable),
        ] {
            assert_eq!(parse(url, has_ca_file).expect("a URL").get_ssl_mode(), expected, "{url}");
        }
    }

    #[test]
    fn an_invalid_url_is_not_quoted() {
        for url in ["postgres://u:p@h/d?secret=1", "postgres://u:secret", "secret", "mysql://u:secret@h/d"] {
            let database = Database { url: Url::Text(url.to_owned()), ca_file: None };
            let error = database.load().map(drop).expect_err("an error").to_string();
            assert!(error.contains("`postgres.url`") && !error.contains("secret"), "{error}");
        }
    }
}
