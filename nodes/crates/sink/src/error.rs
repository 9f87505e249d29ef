//! Why a table cannot be written. No message has a password or a value of a row.

use cloudlysis_core::Halt;
use cloudlysis_io_nats::pem::TlsError;
use rustls::CertificateError;
use std::error::Error as _;
use thiserror::Error;
use tokio_postgres::error::SqlState;

/// The settings for the database, or their files, cannot be used.
#[derive(Debug, Error)]
pub enum AccessError {
    #[error("a sink needs either `postgres.url_file` or `postgres.url`")]
    NotOneUrl,
    /// Without the path, which may be a URL in the wrong setting.
    #[error("`postgres.url_file` cannot be read: {0}")]
    File(std::io::Error),
    #[error(
        "`{0}` must have the form postgres://user:password@host:port/database, with special characters in percent-encoding; \
         docs/guides/postgresql.md lists its parameters"
    )]
    Url(&'static str),
    #[error(
        "the URL of the database: the parameter `{0}` is not supported, or not with this value; docs/guides/postgresql.md lists the parameters"
    )]
    Parameter(String),
    #[error(
        "the URL of the database: `sslcert` and `sslkey` need PEM files with a certificate and its unencrypted key"
    )]
    ClientCertificate,
    #[error("`postgres.ca_file` or `sslrootcert`: {0}")]
    Authorities(#[from] TlsError),
}

#[derive(Debug, Error)]
pub(crate) enum WriteError {
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("PostgreSQL: {}", describe(.0))]
    Database(#[from] tokio_postgres::Error),
    #[error(
        "the URL leads to a pooler in transaction mode, which would keep the lock of the table: use the database itself, or a pooler in session mode"
    )]
    Pooler,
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
    /// Whether a comparison of the whole table may succeed where these changes have failed.
    pub(crate) fn needs_comparison(&self) -> bool {
        let Self::Database(error) = self else { return false };

        // The table may have other columns: these are the classes of data exceptions, and of unknown names and wrong types.
        let has_other_columns =
            |state: &SqlState| state.code().starts_with("22") || state.code().starts_with("42");
        error.code().is_some_and(has_other_columns) || self.is_conflict()
    }

    /// Whether a unique index or an exclusion constraint has refused a row.
    pub(crate) fn is_conflict(&self) -> bool {
        let Self::Database(error) = self else { return false };
        error
            .code()
            .is_some_and(|state| [SqlState::UNIQUE_VIOLATION, SqlState::EXCLUSION_VIOLATION].contains(state))
    }
}

fn describe(error: &tokio_postgres::Error) -> String {
    let Some(refusal) = error.as_db_error() else {
        let Some(cause) = error.source() else { return error.to_string() };
        return format!(
            "{error}: {cause}{}",
            certificate_advice(cause).map(|advice| format!("; {advice}")).unwrap_or_default()
        );
    };

    // These details name the SQL views that need a column. Other details can quote rows.
    let names_objects =
        [SqlState::DEPENDENT_OBJECTS_STILL_EXIST, SqlState::FEATURE_NOT_SUPPORTED].contains(refusal.code());
    let advice = refusal.hint().filter(|_| *refusal.code() == SqlState::INSUFFICIENT_PRIVILEGE);
    match refusal.detail().filter(|_| names_objects).or(advice) {
        Some(detail) => format!("{}: {detail}", refusal.message()),
        None => refusal.message().to_owned(),
    }
}

/// What to do about the cause of a failed connection, if that is the certificate of the server.
fn certificate_advice(cause: &(dyn std::error::Error + 'static)) -> Option<&'static str> {
    let rustls::Error::InvalidCertificate(error) =
        cause.downcast_ref::<std::io::Error>()?.get_ref()?.downcast_ref()?
    else {
        return None;
    };

    Some(if is_about_name(error) {
        "the host of the URL must be a `subjectAltName` of the certificate; `sslmode=verify-ca` with `sslrootcert` checks no name"
    } else if format!("{error:?}").contains("CaUsedAsEndEntity") {
        "the certificate of the server has `CA:TRUE`: add it to the file of `postgres.ca_file` or `sslrootcert`, or sign it again"
    } else if format!("{error:?}").contains("UnsupportedCertVersion") {
        "the certificate has version 1 of X.509, which is not supported: sign it again with a `subjectAltName`"
    } else {
        "name the authority of the server, or its self-signed certificate, with `postgres.ca_file` or `sslrootcert`"
    })
}

pub(crate) const fn is_about_name(error: &CertificateError) -> bool {
    matches!(error, CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. })
}
