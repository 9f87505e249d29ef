//! Why a table cannot be written. No message has a password or a value of a row.

use cloudlysis_core::Halt;
use cloudlysis_io_nats::pem::TlsError;
use std::error::Error as _;
use thiserror::Error;
use tokio_postgres::error::SqlState;

/// The settings for the database, or their files, cannot be used.
#[derive(Debug, Error)]
pub enum AccessError {
    #[error(
        "a sink needs either `postgres.url_file` (--postgres-url-file) or `postgres.url` (SINK_POSTGRES__URL)"
    )]
    NotOneUrl,
    /// Without the path, which may be a URL in the wrong setting.
    #[error("`postgres.url_file` cannot be read: {0}")]
    File(std::io::Error),
    #[error(
        "`{0}` must have the form postgres://user:password@host:port/database, with special characters in percent-encoding; \
         docs/operations/postgresql.md lists its parameters"
    )]
    Url(&'static str),
    #[error("`postgres.ca_file`: {0}")]
    Authorities(#[from] TlsError),
}

#[derive(Debug, Error)]
pub(crate) enum WriteError {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("PostgreSQL: {}", describe(.0))]
    Database(#[from] tokio_postgres::Error),
    #[error("PostgreSQL does not respond")]
    NoResponse,
    #[error("the encoding of the database is {0}, but must be UTF8")]
    Encoding(String),
    #[error(
        "the table {0} was not created by a sink: drop it, or choose another name with `--view VIEW=TABLE`"
    )]
    ForeignTable(String),
    #[error("the table {table} belongs to {owner}: drop it, or choose another name with `--view VIEW=TABLE`")]
    OtherOwner { table: String, owner: String },
    #[error(
        "the view needs the column `{0}`, but the table has one that the sink did not create: rename or drop it"
    )]
    ForeignColumn(String),
    #[error("the row of the table in `cloudlysis_sinks` is damaged: drop the table")]
    DamagedRecord,
    #[error("cannot read the view: {0}")]
    Store(#[from] Halt),
    #[error("the temporary file in the data directory: {0}")]
    File(#[from] std::io::Error),
}

impl WriteError {
    /// Whether the table may have other columns than the sink gave it.
    pub(crate) fn suggests_other_columns(&self) -> bool {
        let Self::Database(error) = self else { return false };

        // The classes of data exceptions, and of unknown names and wrong types.
        error.code().is_some_and(|state| state.code().starts_with("22") || state.code().starts_with("42"))
    }
}

fn describe(error: &tokio_postgres::Error) -> String {
    let Some(refusal) = error.as_db_error() else {
        return error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
    };

    // These details name the SQL views that need a column. Other details can quote rows.
    let names_objects =
        [SqlState::DEPENDENT_OBJECTS_STILL_EXIST, SqlState::FEATURE_NOT_SUPPORTED].contains(refusal.code());
    match refusal.detail().filter(|_| names_objects) {
        Some(detail) => format!("{}: {detail}", refusal.message()),
        None => refusal.message().to_owned(),
    }
}
