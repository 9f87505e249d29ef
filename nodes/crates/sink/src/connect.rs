//! Opens connections to PostgreSQL. The URL and the certificates are read for each one, so they can change without a restart.
//!
//! The URL is never printed, not even a part of an invalid one. A host on another machine needs TLS with a valid certificate,
//! unless the URL has `sslmode=disable`.

use crate::error::{AccessError, WriteError};
use crate::{tls, url};
use cloudlysis_process::settings::{Key, Settings};
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_postgres::config::Host;
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

/// For a connection, and for each statement whose work does not depend on the size of a table.
const RESPOND_WITHIN: Duration = Duration::from_secs(30);

const SECOND_CONNECTION_WITHIN: Duration = Duration::from_secs(3);

/// - A statement that waits for a lock makes readers wait behind it, so it gives up soon.
/// - The server ends the session of a lost machine after 40 seconds, which frees its advisory lock.
/// - Rows are compared as text, so a double needs all its digits.
/// - A policy would hide rows from deletions. Without `row_security`, such a statement fails instead.
const SESSION: &str = "SET lock_timeout = '5s'; SET statement_timeout = 0; SET row_security = off; \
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
    /// The host, the port and the name at the start, without credentials.
    pub(crate) address: String,
}

fn address_of(config: &Config) -> String {
    let host = config.get_hosts().first().map_or_else(String::new, |host| match host {
        Host::Tcp(name) => name.clone(),
        Host::Unix(folder) => folder.display().to_string(),
    });
    let port = config.get_ports().first().unwrap_or(&5432);
    format!("{host}:{port}/{}", config.get_dbname().or(config.get_user()).unwrap_or_default())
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

        let ca_file = settings.file(Key::PostgresCaFile).map(Path::to_owned);
        let database = Self { url, ca_file, address: String::new() };
        let (config, _) = database.load()?;
        Ok(Self { address: address_of(&config), ..database })
    }

    fn load(&self) -> Result<(Config, MakeRustlsConnect), AccessError> {
        let (url, key) = match &self.url {
            Url::Text(text) => (text.clone(), Key::PostgresUrl),
            Url::File(path) => {
                (std::fs::read_to_string(path).map_err(AccessError::File)?, Key::PostgresUrlFile)
            }
        };

        let (config, certificates) =
            url::parse(url.trim_start_matches('\u{feff}').trim(), self.ca_file.as_deref(), key.name())?;
        let is_encrypted = config.get_ssl_mode() != SslMode::Disable;
        Ok((config, tls::connector(is_encrypted.then_some(&certificates))?))
    }

    async fn open(&self) -> Result<Connection, WriteError> {
        let (config, tls) = self.load()?;
        let (client, connection) = in_time(config.connect(tls)).await?;

        // When the connection fails, the next statement fails too.
        let mut task = JoinSet::new();
        task.spawn(async { drop(connection.await) });
        Ok(Connection { client, _task: task })
    }

    /// Whether a pooler gives the session of this connection to others. Then a second connection gets the same session, or
    /// this one gets another while the second holds its own.
    async fn shares_session(&self, own: &Connection) -> Result<bool, WriteError> {
        let first = own.session("").await?;

        // A pool or a limit of one connection cannot be tested.
        let hold = async {
            let other = self.open().await?;
            Ok::<_, WriteError>((other.session("BEGIN; ").await?, other))
        };
        let Ok(Ok((of_other, other))) = tokio::time::timeout(SECOND_CONNECTION_WITHIN, hold).await else {
            return Ok(false);
        };

        let is_shared = of_other == first || own.session("").await? != first;
        in_time(other.client.batch_execute("ROLLBACK")).await?;
        Ok(is_shared)
    }

    pub(crate) async fn connect(&self) -> Result<Connection, WriteError> {
        let connection = self.open().await?;
        if self.shares_session(&connection).await? {
            return Err(WriteError::Pooler);
        }

        let client = &connection.client;
        in_time(client.batch_execute(SESSION)).await?;
        let encoding: String = in_time(client.query_one("SHOW server_encoding", &[])).await?.try_get(0)?;
        if encoding != "UTF8" {
            return Err(WriteError::Encoding(encoding));
        }
        Ok(connection)
    }
}

impl Connection {
    /// The process that serves it, after the statements `before`. It prepares nothing, so it works through every pooler.
    async fn session(&self, before: &str) -> Result<Option<String>, WriteError> {
        let messages = in_time(self.client.simple_query(&format!("{before}SELECT pg_backend_pid()"))).await?;
        Ok(messages.iter().find_map(|message| {
            if let SimpleQueryMessage::Row(row) = message { row.get(0).map(str::to_owned) } else { None }
        }))
    }
}

/// Waits for a response, at most for [`RESPOND_WITHIN`].
pub(crate) async fn in_time<T>(
    request: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> Result<T, WriteError> {
    Ok(tokio::time::timeout(RESPOND_WITHIN, request).await.map_err(|_| WriteError::NoResponse)??)
}
