//! The settings of the command: the [`Options`] of the broker, and settings that only the command has.

use crate::server::options::{CLIENT_PORT_DEFAULT, Listen, Options};
use std::path::PathBuf;

/// All settings of the command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Settings {
    pub options: Options,
    /// The file for the process ID.
    pub pid_file: Option<PathBuf>,
    /// The directory of the ports file.
    pub ports_file_dir: Option<PathBuf>,
    /// Whether clients without TLS are accepted, even if TLS is configured.
    pub allow_non_tls: bool,
    pub log: Log,
    /// The path of the configuration file.
    pub config_file: Option<PathBuf>,
    /// One line for each field or flag that has no effect.
    pub warnings: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        let listen = Listen { host: "0.0.0.0".to_owned(), port: CLIENT_PORT_DEFAULT };
        Self {
            options: Options::on(listen),
            pid_file: None,
            ports_file_dir: None,
            allow_non_tls: false,
            log: Log::DEFAULT,
            config_file: None,
            warnings: Vec::new(),
        }
    }
}

/// The settings for logging.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Log {
    /// Standard error if absent.
    pub file: Option<PathBuf>,
    /// Whether each line has a timestamp.
    pub time: bool,
    /// Whether the timestamp is in UTC.
    pub utc: bool,
    /// Whether debug messages are logged.
    pub debug: bool,
    /// Whether trace messages are logged.
    pub trace: bool,
}

impl Log {
    const DEFAULT: Self = Self { file: None, time: true, utc: false, debug: false, trace: false };
}
