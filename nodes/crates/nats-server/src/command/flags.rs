//! The command-line flags. They are those of the original server, and parsed like flags in Go.
//!
//! - Flags begin with one or two dashes: `-flag value` or `-flag=value`. A boolean flag takes a value only after `=`.
//! - The first word that is not a flag ends the flags. It may be `help` or `version`.
//! - Flags have priority over the configuration file.

use super::config::{self, Problems};
use super::settings::Settings;
use crate::command::config::{TLS_TIMEOUT_DEFAULT, jetstream_in};
use crate::server::options::{HandshakeFirst, Listen, TlsOptions};
use cloudlysis_nats_core::nats::Auth;
use std::path::PathBuf;
use thiserror::Error;

/// The task that the flags request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Task {
    Help,
    Version,
    /// Check the configuration file.
    Check(Flags),
    /// Send a signal to a running server.
    Signal(String),
    /// Run the server.
    Serve(Flags),
}

/// Why the flags are invalid.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum FlagError {
    /// The original server prints its usage in this case, and exits with success.
    #[error("{0}")]
    Usage(String),
    /// The original server prints only this error.
    #[error("{0}")]
    Refused(String),
}

/// The values of the flags; `None` for flags that are absent.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Flags {
    warnings: Vec<String>,
    host: Option<String>,
    port: Option<u16>,
    monitor: Option<Option<u16>>,
    server_name: Option<String>,
    config: Option<PathBuf>,
    pid_file: Option<PathBuf>,
    ports_file_dir: Option<PathBuf>,
    log: Option<PathBuf>,
    log_time: Option<bool>,
    log_utc: Option<bool>,
    debug: Option<bool>,
    trace: Option<bool>,
    jetstream: Option<bool>,
    store_dir: Option<PathBuf>,
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
    tls: Option<bool>,
    tls_verify: Option<bool>,
    tls_cert: Option<PathBuf>,
    tls_key: Option<PathBuf>,
    tls_ca: Option<PathBuf>,
}

/// Flags that only the original server supports.
const UNSUPPORTED: [&str; 15] = [
    "ms",
    "https_port",
    "client_advertise",
    "s",
    "syslog",
    "r",
    "remote_syslog",
    "routes",
    "cluster",
    "cluster_name",
    "no_advertise",
    "cluster_advertise",
    "connect_retries",
    "cluster_listen",
    "profile",
];

/// Flags with a value that have no effect. They get a warning.
const TUNING: [&str; 2] = ["log_size_limit", "max_traced_msg_len"];

/// Parses the arguments of the command.
///
/// # Errors
/// [`FlagError`] describes the first error.
pub fn parse(words: &[String]) -> Result<Task, FlagError> {
    let mut flags = Flags::default();
    let mut task = None;
    let mut is_check = false;
    let mut words = words.iter();
    let mut operands: Vec<&str> = Vec::new();

    while let Some(word) = words.next() {
        let flag = word.strip_prefix("--").or_else(|| word.strip_prefix('-')).unwrap_or_default();
        if flag.is_empty() {
            // A single `--` only ends the flags.
            if word != "--" {
                operands.push(word);
            }
            operands.extend(words.by_ref().map(String::as_str));
            break;
        }

        let (name, inline_value) =
            flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
        if name.is_empty() || name.starts_with('-') {
            return Err(FlagError::Usage(format!("bad flag syntax: {word}")));
        }

        match name {
            "h" | "help" | "help_tls" => task = task.or(Some(Task::Help)),
            "v" | "version" => task = task.or(Some(Task::Version)),
            "t" => is_check = switch(name, inline_value)?,
            // The guard sets the flag, if it is a boolean one.
            _ if flags.set_switch(name, inline_value)? => {}
            _ => {
                let mut take_value = || inline_value.map(str::to_owned).or_else(|| words.next().cloned());
                let value = Value { name, value: &mut take_value };
                if let Some(requested) = flags.set_value(value)? {
                    task = task.or(Some(requested));
                }
            }
        }
    }

    match operands.first().copied() {
        None => {}
        Some("help") => task = Some(Task::Help),
        Some("version") => task = Some(Task::Version),
        Some(word) => return Err(FlagError::Refused(format!("unrecognized command: {word:?}"))),
    }
    Ok(task.unwrap_or(if is_check { Task::Check(flags) } else { Task::Serve(flags) }))
}

/// A flag with a value. The value is taken from the arguments only if the flag exists.
struct Value<'v> {
    name: &'v str,
    value: &'v mut dyn FnMut() -> Option<String>,
}

impl Value<'_> {
    fn text(&mut self) -> Result<String, FlagError> {
        (self.value)().ok_or_else(|| FlagError::Usage(format!("flag needs an argument: -{}", self.name)))
    }

    fn path(&mut self) -> Result<PathBuf, FlagError> {
        self.text().map(PathBuf::from)
    }

    /// Reads a port; -1 means any free port, and 0 means none.
    fn port(&mut self) -> Result<Option<u16>, FlagError> {
        let text = self.text()?;
        match text.parse::<i64>() {
            Ok(-1) => Ok(Some(0)),
            Ok(0) => Ok(None),
            number => {
                let port = number.ok().and_then(|number| u16::try_from(number).ok());
                port.map(Some).ok_or_else(|| invalid(self.name, &text))
            }
        }
    }
}

fn invalid(name: &str, value: &str) -> FlagError {
    FlagError::Usage(format!("invalid value {value:?} for flag -{name}: parse error"))
}

/// The value of a boolean flag; `true` if it has none.
fn switch(name: &str, inline_value: Option<&str>) -> Result<bool, FlagError> {
    match inline_value {
        None | Some("1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(true),
        Some("0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(false),
        Some(value) => {
            Err(FlagError::Usage(format!("invalid boolean value {value:?} for -{name}: parse error")))
        }
    }
}

impl Flags {
    /// Sets a boolean flag. Returns `false` if there is no boolean flag with this name.
    fn set_switch(&mut self, name: &str, inline_value: Option<&str>) -> Result<bool, FlagError> {
        let target = match name {
            "js" | "jetstream" => &mut self.jetstream,
            "T" | "logtime" => &mut self.log_time,
            "logtime_utc" => &mut self.log_utc,
            "D" | "debug" => &mut self.debug,
            "V" | "trace" | "VV" => &mut self.trace,
            "tls" => &mut self.tls,
            "tlsverify" => &mut self.tls_verify,
            "DV" | "DVV" => {
                self.debug = Some(switch(name, inline_value)?);
                &mut self.trace
            }
            _ => return Ok(false),
        };
        *target = Some(switch(name, inline_value)?);
        Ok(true)
    }

    /// Sets a flag that has a value. Returns a task if the flag requests one.
    fn set_value(&mut self, mut value: Value<'_>) -> Result<Option<Task>, FlagError> {
        match value.name {
            "a" | "addr" | "net" => self.host = Some(value.text()?),
            // In the original server, 0 means the default port.
            "p" | "port" => self.port = value.port()?,
            "m" | "http_port" => self.monitor = Some(value.port()?),
            "n" | "name" | "server_name" => self.server_name = Some(value.text()?),
            "c" | "config" => self.config = Some(value.path()?),
            "P" | "pid" => self.pid_file = Some(value.path()?),
            "ports_file_dir" => self.ports_file_dir = Some(value.path()?),
            "l" | "log" => self.log = Some(value.path()?),
            "sd" | "store_dir" => self.store_dir = Some(value.path()?),
            "user" => self.user = Some(value.text()?),
            "pass" => self.password = Some(value.text()?),
            "auth" => self.token = Some(value.text()?),
            "tlscert" => self.tls_cert = Some(value.path()?),
            "tlskey" => self.tls_key = Some(value.path()?),
            "tlscacert" => self.tls_ca = Some(value.path()?),
            "sl" | "signal" => return value.text().map(Task::Signal).map(Some),
            name if TUNING.contains(&name) => {
                value.text()?;
                self.warnings.push(format!("flag -{name} has no effect in this server"));
            }
            name if UNSUPPORTED.contains(&name) => {
                return Err(FlagError::Refused(format!("flag -{name} is not supported by this server")));
            }
            name => return Err(FlagError::Usage(format!("flag provided but not defined: -{name}"))),
        }
        Ok(None)
    }

    /// The path of the configuration file.
    #[must_use]
    pub const fn config(&self) -> Option<&PathBuf> {
        self.config.as_ref()
    }

    /// The settings of the configuration file, with the changes from the flags.
    ///
    /// # Errors
    /// A description for the user.
    pub fn settings(&self) -> Result<Settings, String> {
        let mut settings = match &self.config {
            Some(path) => config::load(path).map_err(|problems: Problems| problems.to_string())?,
            None => Settings::default(),
        };
        self.apply_to(&mut settings)?;
        settings.warnings.extend(self.warnings.iter().cloned());
        Ok(settings)
    }

    /// Overrides the settings with the flags that are present.
    fn apply_to(&self, settings: &mut Settings) -> Result<(), String> {
        let Settings { options, pid_file, ports_file_dir, log, allow_non_tls, .. } = settings;
        set(&mut options.listen.host, self.host.as_ref());
        set(&mut options.listen.port, self.port.as_ref());
        match self.monitor {
            None => {}

            // Port 0 disables the monitor.
            Some(None) => options.monitor = None,
            Some(Some(port)) => {
                let host = options.listen.host.clone();
                let monitor = options.monitor.get_or_insert(Listen { host, port });
                monitor.port = port;
            }
        }

        set_optional(&mut options.server_name, self.server_name.as_ref());
        set_optional(pid_file, self.pid_file.as_ref());
        set_optional(ports_file_dir, self.ports_file_dir.as_ref());
        set_optional(&mut log.file, self.log.as_ref());
        set(&mut log.time, self.log_time.as_ref());
        set(&mut log.utc, self.log_utc.as_ref());
        set(&mut log.debug, self.debug.as_ref());
        set(&mut log.trace, self.trace.as_ref());

        match self.jetstream {
            Some(true) if options.jetstream.is_none() => options.jetstream = Some(jetstream_in(None)),
            Some(false) => options.jetstream = None,
            None | Some(true) => {}
        }
        if let (Some(store_dir), Some(jetstream)) = (&self.store_dir, &mut options.jetstream) {
            jetstream.store = jetstream_in(Some(store_dir.clone())).store.with_sync_of(&jetstream.store);
        }

        match (&self.token, &self.user, &self.password) {
            (None, None, None) => {}
            (Some(token), None, None) => options.auth = Auth::token(token),
            (None, Some(user), Some(password)) => options.auth = Auth::user(user, password),
            // As in the original server, a user without a password is a token.
            (None, Some(user), None) => options.auth = Auth::token(user),
            (None, None, Some(_)) | (Some(_), _, _) => {
                return Err("--pass requires --user, and --auth cannot be combined with them".to_owned());
            }
        }
        self.apply_tls_to(&mut options.tls, *allow_non_tls)
    }

    /// Applies the TLS flags to `tls`. If they create it, `optional` says whether clients without TLS are accepted, too.
    fn apply_tls_to(&self, tls: &mut Option<TlsOptions>, optional: bool) -> Result<(), String> {
        let is_on = self.tls == Some(true);
        let verify = self.tls_verify == Some(true);
        let has_files = self.tls_cert.is_some() || self.tls_key.is_some() || self.tls_ca.is_some();
        let is_requested = is_on || verify || has_files;
        if !is_requested {
            return Ok(());
        }

        // Without TLS in the configuration file, the flags must name both the certificate and the key.
        if tls.is_none() {
            let (Some(certificates), Some(key)) = (self.tls_cert.clone(), self.tls_key.clone()) else {
                let missing =
                    if self.tls_cert.is_none() { "Server certificate" } else { "Server private key" };
                return Err(format!("TLS {missing} must be present and valid"));
            };
            *tls = Some(TlsOptions {
                certificates,
                key,
                authorities: None,
                verify: false,
                timeout: TLS_TIMEOUT_DEFAULT,
                first: HandshakeFirst::No,
                optional,
            });
        }

        if let Some(tls) = tls {
            set(&mut tls.certificates, self.tls_cert.as_ref());
            set(&mut tls.key, self.tls_key.as_ref());
            set_optional(&mut tls.authorities, self.tls_ca.as_ref());
            tls.verify |= verify;
        }
        Ok(())
    }
}

/// Overrides a setting if its flag is present.
fn set<T: Clone>(target: &mut T, value: Option<&T>) {
    if let Some(value) = value {
        target.clone_from(value);
    }
}

/// Like [`set`], for an optional setting.
fn set_optional<T: Clone>(target: &mut Option<T>, value: Option<&T>) {
    if value.is_some() {
        *target = value.cloned();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::options::{Store, SyncPolicy};

    fn parse_text(words: &str) -> Result<Task, FlagError> {
        parse(&words.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    fn settings(text: &str) -> Settings {
        match parse_text(text) {
            Ok(Task::Serve(flags)) => flags.settings().expect("settings"),
            other => panic!("{text}: {other:?}"),
        }
    }

    #[test]
    fn flags_are_parsed_as_in_go() {
        let all_flags = settings(
            "-a 127.0.0.1 --port=-1 -js -sd d -n name -P pid -l log --ports_file_dir x -m -1 -DV --logtime=false",
        );
        assert_eq!(all_flags.options.listen, Listen::loopback());
        assert_eq!(all_flags.options.monitor, Some(Listen::loopback()));
        assert_eq!(all_flags.options.server_name.as_deref(), Some("name"));
        assert_eq!((all_flags.log.debug, all_flags.log.trace, all_flags.log.time), (true, true, false));
        assert_eq!(all_flags.pid_file, Some("pid".into()));
        let jetstream = all_flags.options.jetstream.expect("JetStream");
        let sync = SyncPolicy::Every(std::time::Duration::from_secs(120));
        assert_eq!(jetstream.store, Store::Directory { directory: "d/jetstream".into(), sync });
        let defaults = settings("-p 0");
        assert_eq!((defaults.options.listen.port, defaults.options.jetstream), (4222, None));
        assert_eq!(settings("-user u -pass p").options.auth, Auth::user("u", "p"));
        assert_eq!(settings("--auth=t").options.auth, Auth::token("t"));
        assert_eq!(settings("-js=false").options.jetstream, None);
        assert_eq!(
            settings("--log_size_limit 9").warnings,
            ["flag -log_size_limit has no effect in this server"]
        );
    }

    #[test]
    fn other_tasks_than_running_are_recognized() {
        assert_eq!(parse_text("-js --help"), Ok(Task::Help));
        assert_eq!(parse_text("version"), Ok(Task::Version));
        assert_eq!(parse_text("-v"), Ok(Task::Version));
        assert_eq!(parse_text("--signal ldm=7"), Ok(Task::Signal("ldm=7".into())));
        assert_eq!(parse_text("-sl=stop"), Ok(Task::Signal("stop".into())));
        assert!(matches!(parse_text("-t -c x"), Ok(Task::Check(_))));
    }

    #[test]
    fn invalid_flags_are_reported() {
        for (text, expected) in [
            ("--foo", FlagError::Usage("flag provided but not defined: -foo".into())),
            ("-p", FlagError::Usage("flag needs an argument: -p".into())),
            ("-p x", FlagError::Usage("invalid value \"x\" for flag -p: parse error".into())),
            ("-p 70000", FlagError::Usage("invalid value \"70000\" for flag -p: parse error".into())),
            ("-js=x", FlagError::Usage("invalid boolean value \"x\" for -js: parse error".into())),
            ("---a", FlagError::Usage("bad flag syntax: ---a".into())),
            ("foo -js", FlagError::Refused("unrecognized command: \"foo\"".into())),
            ("--routes x", FlagError::Refused("flag -routes is not supported by this server".into())),
        ] {
            assert_eq!(parse_text(text), Err(expected), "{text}");
        }
        for text in ["--tls", "--tlscert a", "--pass p", "--auth t --user u", "-c there/is/none"] {
            let Ok(Task::Serve(flags)) = parse_text(text) else { panic!("{text}") };
            assert!(flags.settings().is_err(), "{text}");
        }
    }
}
