//! Reads the settings of the server and of JetStream from the configuration.

use super::Problems;
use super::fields::{Field, no_effect, read_fields};
use super::listeners::{self, address, port};
use super::users::{self, UserSettings};
use super::value::{Entry, Node, Problem, Value};
use crate::command::settings::Settings;
use crate::server::options::{JetStream, Listen, Store, SyncPolicy};
use cloudlysis_log_store::{Cipher, Encryption, Key};
use std::path::PathBuf;
use std::time::Duration;

/// The default sync interval of the original server.
const SYNC_INTERVAL_DEFAULT: Duration = Duration::from_secs(120);
/// The shortest duration of the lame duck mode that the original server accepts.
const LAME_DUCK_MIN: Duration = Duration::from_secs(30);

/// Fields that tune the internals of the original server. They get a warning.
const TUNING_FIELDS: &[&str] = &[
    "disable_sublist_cache",
    "max_traced_msg_len",
    "connect_error_reports",
    "reconnect_error_reports",
    "max_closed_clients",
    "no_fast_producer_stall",
    "trace_verbose",
];
/// Fields of the original server that this server does not support.
const UNSUPPORTED_FIELDS: &[&str] = &[
    "cluster",
    "gateway",
    "leaf",
    "leafnodes",
    "mqtt",
    "operator",
    "operators",
    "resolver",
    "resolver_tls",
    "resolver_preload",
    "resolver_pinned_accounts",
    "trusted",
    "trusted_keys",
    "https",
    "https_port",
    "http_base_path",
    "client_advertise",
    "mappings",
    "maps",
    "syslog",
    "remote_syslog",
    "prof_port",
    "logfile_size_limit",
    "log_size_limit",
    "logfile_max_num",
    "default_sentinel",
    "default_js_domain",
    "ocsp",
    "ocsp_cache",
    "no_header_support",
    "sub_tokens",
    "feature_flags",
    "proxies",
    "proxy_protocol",
    "msg_trace",
    "rescale",
];
/// Like [`TUNING_FIELDS`], inside `jetstream`.
const JETSTREAM_TUNING_FIELDS: &[&str] = &[
    "max_outstanding_catchup",
    "request_queue_limit",
    "info_queue_limit",
    "max_buffered_size",
    "max_buffered_msgs",
    "extension_hint",
];
/// Like [`UNSUPPORTED_FIELDS`], inside `jetstream`.
const JETSTREAM_UNSUPPORTED_FIELDS: &[&str] =
    &["tpm", "unique_tag", "meta_compact", "meta_compact_size", "meta_compact_sync"];

/// The default settings of JetStream, with its files below `store_dir`.
pub(crate) fn jetstream_in(store_dir: Option<PathBuf>) -> JetStream {
    // The original server has the same default directory.
    let directory = store_dir.unwrap_or_else(|| std::env::temp_dir().join("nats"));
    JetStream::in_directory(directory.join("jetstream"), SyncPolicy::Every(SYNC_INTERVAL_DEFAULT))
}

struct Schema {
    settings: Settings,
    store_dir: Option<PathBuf>,
    users: UserSettings,
    lame_duck_node: Option<Node>,
}

/// Converts the entries at the top level of a file to settings, or returns all their problems.
pub(super) fn settings(entries: &[Entry]) -> Result<Settings, Problems> {
    let mut problems = Vec::new();
    let mut schema = Schema {
        settings: Settings::default(),
        store_dir: None,
        users: UserSettings::default(),
        lame_duck_node: None,
    };
    read_fields(entries, &mut problems, |key, node, problems| schema.field(key, node, problems));
    let settings = schema.finish(&mut problems);
    if problems.is_empty() { Ok(settings) } else { Err(Problems(problems)) }
}

impl Schema {
    /// Reads one field at the top level of the file.
    fn field(&mut self, key: &str, node: &Node, problems: &mut Vec<Problem>) -> Result<Field, Problem> {
        let Settings { options, pid_file, ports_file_dir, log, warnings, .. } = &mut self.settings;
        match key {
            "listen" => address(node, &mut options.listen)?,
            "port" => options.listen.port = port(node)?,
            "host" | "net" => options.listen.host = node.text()?,
            "server_name" => options.server_name = Some(name(node)?),
            "server_tags" => options.tags = node.texts()?,
            "http" | "monitor" => address(node, options.monitor.get_or_insert_with(any_address))?,
            "http_port" | "monitor_port" => {
                // In the original server, 0 disables the monitor.
                options.monitor = match node.integer()? {
                    0 => None,
                    _ => Some(Listen {
                        port: port(node)?,
                        ..options.monitor.take().unwrap_or_else(any_address)
                    }),
                }
            }
            "jetstream" => self.jetstream(node, problems)?,
            "store_dir" | "storedir" => self.store_dir = Some(node.text()?.into()),
            "authorization" => users::authorization(node, &mut self.users, problems)?,
            "accounts" => users::accounts(node, &mut self.users, problems)?,
            "no_auth_user" => self.users.no_auth_user = Some((node.clone(), node.text()?)),
            "system_account" | "system" => self.users.accounts.system = Some((node.clone(), node.text()?)),
            "no_system_account" => self.users.accounts.has_no_default_system = node.bool()?,
            "tls" => {
                let (tls, maps_certificates) = listeners::tls(node, problems)?;
                options.tls = Some(tls);
                self.users.certificate_mapping = maps_certificates.then(|| node.clone());
            }
            "allow_non_tls" => self.users.allow_non_tls = node.bool()?,
            "websocket" | "ws" => options.websocket = listeners::websocket(node, problems, warnings)?,
            "max_payload" => options.limits.payload_bytes_max = bytes(node)?,
            "max_control_line" => options.limits.control_line_bytes_max = bytes(node)?,
            "max_pending" => options.pending_bytes_max = bytes(node)?,
            "max_connections" | "max_conn" => set_limit(node, &mut options.limits.connections_max)?,
            "max_subscriptions" | "max_subs" => {
                set_limit(node, &mut options.limits.subscriptions_per_connection_max)?;
            }
            "ping_interval" => options.limits.ping_interval_ms = ms(node)?,
            "ping_max" => options.limits.pings_out_max = node.number()?,
            "write_deadline" => options.write_deadline = node.duration()?,
            "lame_duck_duration" => {
                options.lame_duck.duration = node.duration()?;
                if options.lame_duck.duration < LAME_DUCK_MIN {
                    return Err(node.problem("invalid lame_duck_duration, minimum is 30 seconds"));
                }
                self.lame_duck_node = Some(node.clone());
            }
            "lame_duck_grace_period" => {
                options.lame_duck.grace = node.duration()?;
                self.lame_duck_node = Some(node.clone());
            }
            "pid_file" | "pidfile" => *pid_file = Some(node.text()?.into()),
            "ports_file_dir" => *ports_file_dir = Some(node.text()?.into()),
            "log_file" | "logfile" => log.file = Some(node.text()?.into()),
            "logtime" => log.time = node.bool()?,
            "logtime_utc" => log.utc = node.bool()?,
            "debug" => log.debug = node.bool()?,
            "trace" => log.trace = node.bool()?,
            key if TUNING_FIELDS.contains(&key) => warnings.push(no_effect(key, node)),
            key if UNSUPPORTED_FIELDS.contains(&key) => return Ok(Field::Unsupported),
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    }

    /// Reads `jetstream`: a switch, or a map of settings.
    fn jetstream(&mut self, node: &Node, problems: &mut Vec<Problem>) -> Result<(), Problem> {
        let Settings { options, warnings, .. } = &mut self.settings;
        let entries = match &node.value {
            Value::Bool(on) => {
                options.jetstream = on.then(|| jetstream_in(None));
                return Ok(());
            }
            Value::Text(word) if matches!(word.to_ascii_lowercase().as_str(), "enable" | "enabled") => {
                options.jetstream = Some(jetstream_in(None));
                return Ok(());
            }
            Value::Text(word) if matches!(word.to_ascii_lowercase().as_str(), "disable" | "disabled") => {
                options.jetstream = None;
                return Ok(());
            }
            Value::Text(_) | Value::Integer(_) | Value::Float(_) | Value::List(_) => {
                return Err(node.problem("expected map, bool or string to define JetStream"));
            }
            Value::Map(entries) => entries,
        };

        let mut jetstream = jetstream_in(None);
        let mut enabled = true;
        let mut keys = Keys::default();
        read_fields(entries, problems, |key, node, problems| {
            match key {
                "store" | "store_dir" | "storedir" => self.store_dir = Some(node.text()?.into()),
                "domain" => jetstream.domain = Some(node.text()?),
                "max_memory_store" | "max_mem_store" | "max_mem" => {
                    jetstream.memory_bytes_max = capacity(node)?
                }
                "max_file_store" | "max_file" => jetstream.storage_bytes_max = capacity(node)?,
                "enable" | "enabled" => enabled = node.bool()?,
                "key" | "ek" | "encryption_key" => keys.key = Some(secret(node)?),
                "prev_key" | "prev_ek" | "prev_encryption_key" => keys.previous_key = Key::new(node.text()?),
                "cipher" => keys.cipher = Some(cipher(node)?),
                // Requests with unknown fields are always refused.
                "strict" if node.bool()? => {}
                "strict" => warnings.push(no_effect(key, node)),
                "sync" | "sync_interval" => {
                    if let Store::Directory { sync, .. } = &mut jetstream.store {
                        *sync = sync_policy(node)?;
                    }
                }
                "limits" => read_fields(node.map()?, problems, |key, node, _| {
                    match key {
                        "max_request_batch" => {
                            jetstream.request_batch_max = capacity(node)?.filter(|max| *max > 0)
                        }
                        "max_ack_pending" | "max_ha_assets" | "duplicate_window" => {
                            return Ok(Field::Unsupported);
                        }
                        _ => return Ok(Field::Unknown),
                    }
                    Ok(Field::Read)
                }),
                key if JETSTREAM_TUNING_FIELDS.contains(&key) => warnings.push(no_effect(key, node)),
                key if JETSTREAM_UNSUPPORTED_FIELDS.contains(&key) => return Ok(Field::Unsupported),
                _ => return Ok(Field::Unknown),
            }
            Ok(Field::Read)
        });

        jetstream.encryption = keys.into_encryption(node)?;
        options.jetstream = enabled.then_some(jetstream);
        Ok(())
    }

    /// Checks and combines the settings that depend on more than one field.
    fn finish(self, problems: &mut Vec<Problem>) -> Settings {
        let Self { mut settings, store_dir, users, lame_duck_node } = self;
        let options = &mut settings.options;
        if let Some(jetstream) = &mut options.jetstream
            && let Store::Directory { directory, .. } = &mut jetstream.store
            && let Some(store_dir) = store_dir
        {
            *directory = store_dir.join("jetstream");
        }

        settings.allow_non_tls = users.allow_non_tls;
        if let Some(tls) = &mut options.tls {
            tls.optional = users.allow_non_tls;
        }

        // Users with certificates have no passwords, so anybody could log in as them on the other listener.
        if let Some(at) = users.certificate_mapping.as_ref().filter(|_| options.websocket.is_some()) {
            problems
                .push(at.problem("verify_and_map together with websocket is not supported by this server"));
        }

        let grace = options.lame_duck.grace;
        let duration = options.lame_duck.duration;
        if grace >= duration
            && let Some(node) = lame_duck_node
        {
            let text = format!(
                "lame duck grace period ({grace:?}) should be lower than lame duck duration ({duration:?})"
            );
            problems.push(node.problem(text));
        }

        if let Some(timeout) = users.timeout {
            options.limits.auth_timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        }
        match users.into_auth() {
            Ok((auth, jetstream_account)) => {
                options.auth = auth;
                if let Some(jetstream) = &mut options.jetstream {
                    jetstream.account = jetstream_account;
                }
            }
            Err(problem) => problems.push(problem),
        }
        settings
    }
}

/// The fields of `jetstream` for encryption.
#[derive(Default)]
struct Keys {
    key: Option<Key>,
    previous_key: Option<Key>,
    cipher: Option<Cipher>,
}

impl Keys {
    fn into_encryption(self, node: &Node) -> Result<Option<Encryption>, Problem> {
        let Self { key, previous_key, cipher } = self;
        match key {
            Some(key) => {
                Ok(Some(Encryption { key, previous_key, cipher: cipher.unwrap_or(Cipher::ChaCha20Poly1305) }))
            }
            None if previous_key.is_none() && cipher.is_none() => Ok(None),
            None => Err(node.problem("\"cipher\" and \"prev_key\" need a \"key\"")),
        }
    }
}

/// An empty key is often a variable that is not set, and must not turn encryption off.
fn secret(node: &Node) -> Result<Key, Problem> {
    Key::new(node.text()?).ok_or_else(|| node.problem("the encryption key is empty"))
}

fn cipher(node: &Node) -> Result<Cipher, Problem> {
    let name = node.text()?;
    match name.to_ascii_lowercase().as_str() {
        "chacha" | "chachapoly" => Ok(Cipher::ChaCha20Poly1305),
        "aes" => Ok(Cipher::AesGcm),
        _ => Err(node.problem(format!("Unknown cipher type: {name:?}"))),
    }
}

fn any_address() -> Listen {
    Listen { host: "0.0.0.0".to_owned(), port: 0 }
}

fn name(node: &Node) -> Result<String, Problem> {
    let name = node.text()?;
    if name.contains(char::is_whitespace) {
        Err(node.problem("server name cannot contain spaces"))
    } else {
        Ok(name)
    }
}

fn bytes(node: &Node) -> Result<usize, Problem> {
    let value = node.bytes()?;
    usize::try_from(value).map_err(|_| node.problem(format!("{value} is out of range")))
}

/// Reads a size; -1 means no limit.
fn capacity(node: &Node) -> Result<Option<u64>, Problem> {
    match node.bytes()? {
        -1 => Ok(None),
        value => u64::try_from(value).map(Some).map_err(|_| node.problem(format!("{value} is out of range"))),
    }
}

/// Reads a limit. 0 and -1 mean no limit in the original server; here, the default limit stays.
fn set_limit(node: &Node, limit: &mut usize) -> Result<(), Problem> {
    if !matches!(node.integer()?, -1 | 0) {
        *limit = node.number()?;
    }
    Ok(())
}

fn ms(node: &Node) -> Result<u64, Problem> {
    u64::try_from(node.duration()?.as_millis()).map_err(|_| node.problem("the duration is too long"))
}

fn sync_policy(node: &Node) -> Result<SyncPolicy, Problem> {
    match &node.value {
        Value::Text(word) if word.eq_ignore_ascii_case("always") => Ok(SyncPolicy::Always),
        Value::Text(_)
        | Value::Integer(_)
        | Value::Float(_)
        | Value::Bool(_)
        | Value::List(_)
        | Value::Map(_) => node.duration().map(SyncPolicy::Every),
    }
}
