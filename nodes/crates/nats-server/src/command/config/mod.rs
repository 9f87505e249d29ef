//! The configuration file of the command.
//!
//! ```text
//!  text ──[parse]──► values with their positions ──[schema, users, accounts, listeners]──► Settings, or problems
//! ```
//!
//! A setting without effect is worse than an error. So settings of the original server that this server does not
//! support are refused by name, and unknown settings are refused, too. Only settings for the internal tuning of the
//! original server are accepted, with a warning.

mod accounts;
mod fields;
mod listeners;
mod parse;
mod schema;
#[cfg(test)]
mod tests;
mod users;
mod value;

pub(crate) use listeners::TLS_TIMEOUT_DEFAULT;
pub use parse::Environment;
pub(crate) use schema::jetstream_in;
pub use value::Problem;

use super::settings::Settings;
use std::fmt;
use std::path::Path;

/// All errors in a file, one per line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|problem| writeln!(f, "{problem}"))
    }
}

/// The real files and environment variables.
struct Process;

impl Environment for Process {
    fn file(&self, path: &Path) -> Result<String, String> {
        std::fs::read_to_string(path).map_err(|error| format!("open {}: {error}", path.display()))
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

/// Reads a configuration file. Settings that are not in the file have their default values.
///
/// # Errors
/// All [`Problems`] of the file.
pub fn load(path: &Path) -> Result<Settings, Problems> {
    read(path, &Process)
}

/// Like [`load`], with other files and environment variables than those of the process.
///
/// # Errors
/// All [`Problems`] of the file.
pub fn read(path: &Path, environment: &dyn Environment) -> Result<Settings, Problems> {
    let entries = parse::parse(path, environment).map_err(|problem| Problems(vec![problem]))?;
    let mut settings = schema::settings(&entries)?;
    settings.config_file = Some(path.to_owned());
    Ok(settings)
}
