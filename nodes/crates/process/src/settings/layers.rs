//! Reads the sources of settings and merges them. Each one is a layer that overrides the previous ones: defaults, a file,
//! the environment, the command line.

use super::diagnostic::{Diagnostic, SettingsError};
use super::key::{Key, NodeKind};
use cloudlysis_core::source::yaml;
use cloudlysis_import::members;
use cloudlysis_io_nats::address::Address;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

/// Maximum size of a file with settings, in bytes.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// An error does not show a longer number, because it may be a token.
const SHOWN_DIGITS_MAX: usize = 8;
/// Variables that begin with our prefix but are not settings. The runners of GitHub and GitLab set them.
const FOREIGN_VARIABLES: [&str; 14] = [
    "RUNNER_ALLOW_RUNASROOT",
    "RUNNER_ARCH",
    "RUNNER_DEBUG",
    "RUNNER_ENVIRONMENT",
    "RUNNER_MANUALLY_TRAP_SIG",
    "RUNNER_NAME",
    "RUNNER_OS",
    "RUNNER_TEMP",
    "RUNNER_TEMP_PROJECT_DIR",
    "RUNNER_TOOL_CACHE",
    "RUNNER_TRACKING_ID",
    "RUNNER_USER",
    "RUNNER_WORKSPACE",
    "RUNNER_PERFLOG",
];

/// Another name for the variable with the address of the broker. Many programs with a NATS connection use it.
const NATS_URL: &str = "NATS_URL";

/// The source of a value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Origin {
    Default,
    /// A file with settings.
    File(PathBuf),
    /// An environment variable.
    Env(String),
    /// The command line.
    Flag,
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::File(path) => write!(f, "file:{}", path.display()),
            Self::Env(name) => write!(f, "env:{name}"),
            Self::Flag => f.write_str("flag"),
        }
    }
}

/// The sources of settings, besides the defaults.
#[derive(Clone, Debug, Default)]
pub struct SettingSources {
    pub file: Option<PathBuf>,
    /// Names and values of environment variables.
    pub env: Vec<(String, String)>,
    /// Names and values of settings on the command line. If a name occurs several times, the last value applies.
    pub flags: Vec<(String, String)>,
}

/// A value after all layers were merged, and its origin.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct LayerValue {
    pub(super) name: String,
    pub(super) value: Value,
    pub(super) origin: Origin,
}

/// The values of one source, by the full names of their settings, such as `consumer.batch`.
type Layer = BTreeMap<String, Value>;

/// Reads a file of settings in the format of its extension, and gives renamed settings their current names.
fn read_file(node: NodeKind, path: &Path) -> Result<Layer, SettingsError> {
    let io_error = |source| SettingsError::Io { path: path.to_owned(), source };
    // The message may contain lines of the file, and these may contain passwords.
    let syntax_error = |detail: String| {
        let lines: Vec<String> = detail.lines().map(|line| Address::from(line).to_string()).collect();
        SettingsError::Syntax { path: path.to_owned(), detail: lines.join("\n") }
    };

    let bytes = fs::metadata(path).map_err(io_error)?.len();
    if bytes > FILE_BYTES_MAX {
        return Err(syntax_error(format!(
            "the file has {bytes} bytes; at most {FILE_BYTES_MAX} are allowed"
        )));
    }
    let saved = fs::read_to_string(path).map_err(io_error)?;
    let text = saved.trim_start_matches('\u{feff}').replace("\r\n", "\n");

    let parsed = match path.extension().and_then(|extension| extension.to_str()) {
        Some("toml") => parse_toml(&text),
        Some("yaml" | "yml") => parse_yaml(path, &text),
        Some("json") => parse_json(&text),
        Some(_) | None => return Err(SettingsError::Extension(path.to_owned())),
    };

    let Value::Object(root) = parsed.map_err(syntax_error)? else {
        return Err(syntax_error("the file must contain names with values".to_owned()));
    };

    let mut layer = Layer::new();
    flatten(node, &root, "", &mut layer).map_err(syntax_error)?;
    rename_earlier_settings(&mut layer).map_err(syntax_error)?;
    Ok(layer)
}

/// Adds the values of nested groups to `layer`: `{"a": {"b": 1}}` becomes `a.b = 1`.
fn flatten(
    node: NodeKind,
    group: &Map<String, Value>,
    prefix: &str,
    layer: &mut Layer,
) -> Result<(), String> {
    for (key, value) in group {
        let name = format!("{prefix}{key}");

        // In YAML, a group whose lines are all comments is null.
        let is_empty = value.is_null() || value.as_object().is_some_and(Map::is_empty);
        if is_empty && is_group(node, &name) {
            continue;
        }

        // An object in the place of a setting is a wrong value, and an empty one has an unknown name. Both are reported later.
        if let Value::Object(members) = value
            && !is_empty
            && Key::named(&name).is_none()
        {
            flatten(node, members, &format!("{name}."), layer)?;
        } else if !insert_unless_different(layer, &name, value) {
            return Err(format!("`{name}` has two values: remove one of them"));
        }
    }
    Ok(())
}

fn is_group(node: NodeKind, name: &str) -> bool {
    let prefix = format!("{name}.");
    Key::ALL.iter().any(|key| key.is_of(node) && key.name().starts_with(&prefix))
}

/// Returns `false` if the setting already has another value.
fn insert_unless_different(layer: &mut Layer, name: &str, value: &Value) -> bool {
    layer.entry(name.to_owned()).or_insert_with(|| value.clone()) == value
}

fn parse_toml(text: &str) -> Result<Value, String> {
    // The text of an error would contain the whole line, which may contain a token.
    let describe = |error: &toml::de::Error, message: &str| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        format!("line {}: {message}", before.matches('\n').count() + 1)
    };
    let value = toml::from_str(text).map_err(|error| describe(&error, error.message()))?;

    // TOML 1.1 has the escapes `\e` and `\x`, so "C:\events" would become another path. The unknown escape `\q` is an error in
    // exactly the places where they are escapes.
    let without_escapes = text.replace(r"\e", r"\q").replace(r"\x", r"\q");
    let refusal =
        r"the escapes `\e` and `\x` are not allowed: write a path with backslashes in single quotes";
    toml::from_str::<Value>(&without_escapes).map_err(|error| describe(&error, refusal))?;
    Ok(value)
}

fn parse_yaml(path: &Path, text: &str) -> Result<Value, String> {
    let parsed = yaml::parse(&path.display().to_string(), text).map_err(|mut diagnostic| {
        let written = text.get(diagnostic.span.start..diagnostic.span.end).unwrap_or_default();
        if written.len() > SHOWN_DIGITS_MAX && written.starts_with(|first: char| first.is_ascii_digit()) {
            "the value is not a plain integer: correct it, or put it in quotes"
                .clone_into(&mut diagnostic.message);
            diagnostic.help = None;
        }
        diagnostic.describe(text)
    });
    parsed.map(|node| node.to_json())
}

fn parse_json(text: &str) -> Result<Value, String> {
    members::check(text).map_err(|error| format!("an object {error}"))?;
    serde_json::from_str(text).map_err(|error| error.to_string())
}

/// The environment of the process. Text that is not UTF-8 contains [`char::REPLACEMENT_CHARACTER`], which is refused in
/// settings.
#[must_use]
pub fn environment() -> Vec<(String, String)> {
    let text = |value: OsString| value.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}

/// Whether a variable is a setting of this node. Some variables have the same prefix, but another origin: Kubernetes
/// creates them for services, and GitHub or GitLab for their runners.
fn is_setting(variable: &str, value: &str, node: NodeKind) -> bool {
    let Some(rest) = variable.strip_prefix(node.prefix()) else { return false };

    // `CONFIG` names the file with the settings. `TEST_NATS_URL` is for our tests.
    !matches!(rest, "CONFIG" | "TEST_NATS_URL")
        && !is_kubernetes_variable(rest, value)
        && !FOREIGN_VARIABLES.contains(&variable)
}

/// Kubernetes sets variables for every service X: `X_SERVICE_HOST`, `X_SERVICE_PORT`, `X_SERVICE_PORT_WEB`,
/// `X_PORT=tcp://…` and `X_PORT_4222_TCP_ADDR`. For a service `runner-admin`, one is `RUNNER_ADMIN_SERVICE_HOST`.
fn is_kubernetes_variable(rest: &str, value: &str) -> bool {
    // With this underscore, the patterns also match if the name of the service is only our prefix.
    let rest = format!("_{rest}");
    let is_url = ["tcp://", "udp://", "sctp://"].iter().any(|scheme| value.starts_with(scheme));
    let has_port = rest.split("_PORT_").skip(1).any(|after_port| {
        let (number, protocol) = after_port.split_once('_').unwrap_or_default();
        number.parse::<u16>().is_ok() && ["TCP", "UDP", "SCTP"].iter().any(|name| protocol.starts_with(name))
    });

    // Docker links also copy the variables of the linked container, with `_ENV_` in their names.
    rest.starts_with("_ENV_")
        || rest.ends_with("_SERVICE_HOST")
        || rest.ends_with("_SERVICE_PORT")
        || rest.contains("_SERVICE_PORT_")
        || (rest.ends_with("_PORT") && (is_url || rest == "_PORT"))
        || has_port
}

/// Splits the environment for a node that runs in the process of `dev`: the variables that apply, and the names of those
/// that `dev` ignores because they are only for `serve`. `dev` has flags for these settings, or chooses the values itself.
#[must_use]
pub fn split_environment_for_dev(
    env: Vec<(String, String)>,
    node: NodeKind,
) -> (Vec<(String, String)>, Vec<String>) {
    let config = format!("{}CONFIG", node.prefix());
    let is_for_serve = |(variable, value): &(String, String)| {
        let name = variable.strip_prefix(node.prefix()).map(|rest| rest.replace("__", ".").to_lowercase());
        let key = name.as_deref().and_then(Key::named);
        *variable == config
            || *variable == format!("{}{NATS_URL}", node.prefix())
            || (is_setting(variable, value, node) && key.is_some_and(Key::is_for_serve))
    };

    let (ignored, applied): (Vec<_>, Vec<_>) = env.into_iter().partition(is_for_serve);
    (applied, ignored.into_iter().map(|(variable, _)| variable).collect())
}

/// The file with settings that is configured in the environment. An empty variable means that there is none.
#[must_use]
pub fn file_of(env: &[(String, String)], node: NodeKind) -> Option<PathBuf> {
    let variable = format!("{}CONFIG", node.prefix());
    env.iter().find(|(name, path)| *name == variable && !path.is_empty()).map(|(_, path)| PathBuf::from(path))
}

/// The current name of a setting. Unknown names are returned unchanged.
fn current_name(name: String) -> String {
    Key::named(&name).map_or(name, |key| key.name().to_owned())
}

/// Moves values from earlier names to the current names.
fn rename_earlier_settings(layer: &mut Layer) -> Result<(), String> {
    for key in Key::ALL {
        let Some(earlier) = key.earlier_name() else { continue };
        let Some(value) = layer.remove(earlier) else { continue };
        if !insert_unless_different(layer, key.name(), &value) {
            return Err(format!("`{earlier}` is the earlier name of `{}`: remove one of them", key.name()));
        }
    }
    Ok(())
}

/// Parses the text of a setting. If the name is unknown or the type is wrong, the result is the text itself.
fn parse_text(name: &str, text: &str) -> Value {
    let parsed = Key::named(name).and_then(|key| key.kind().read(text));
    parsed.unwrap_or_else(|| Value::from(text))
}

/// An environment variable that is a setting of this node.
struct Variable<'env> {
    name: String,
    variable: &'env str,
    text: &'env str,
}

/// The variables that are settings of this node, each with the current name of its setting.
fn variables(node: NodeKind, env: &[(String, String)]) -> Vec<Variable<'_>> {
    let settings = env.iter().filter(|(variable, value)| is_setting(variable, value, node));
    let variables = settings.map(|(variable, text)| {
        let name = match &variable[node.prefix().len()..] {
            NATS_URL => Key::Broker.name().to_owned(),
            rest => current_name(rest.replace("__", ".").to_lowercase()),
        };
        Variable { name, variable, text }
    });
    variables.collect()
}

/// Two variables for the same setting are an error, because their values could be different.
pub(super) fn duplicate_variables(node: NodeKind, sources: &SettingSources) -> Vec<Diagnostic> {
    let variables = variables(node, &sources.env);
    let mut diagnostics = Vec::new();
    for (index, second) in variables.iter().enumerate() {
        let first = variables[..index].iter().find(|first| first.name == second.name);
        let (Some(first), Some(key)) = (first, Key::named(&second.name)) else { continue };

        // The diagnostic is reported for the variable that does not have the canonical name.
        let canonical = key.variable(node);
        let (kept, other) = if second.variable == canonical { (second, first) } else { (first, second) };
        // The address of the broker may contain a password.
        let value = if key == Key::Broker {
            Value::from(Address::HIDDEN)
        } else {
            key.kind().without_secrets(&parse_text(key.name(), other.text))
        };

        let rule = format!("omitted, because {} is also set", kept.variable);
        diagnostics.push(Diagnostic::Conflict {
            name: key.name(),
            value,
            origin: Origin::Env(other.variable.to_owned()),
            rule,
        });
    }
    diagnostics
}

/// Reads all layers and merges them. The result is sorted by name.
pub(super) fn merge(node: NodeKind, sources: &SettingSources) -> Result<Vec<LayerValue>, SettingsError> {
    let mut merged = BTreeMap::new();
    let mut set = |name: &str, value, origin| {
        merged.insert(name.to_owned(), LayerValue { name: name.to_owned(), value, origin });
    };

    for key in Key::ALL.iter().filter(|key| key.is_of(node)) {
        set(key.name(), parse_text(key.name(), &key.default_of(node)), Origin::Default);
    }

    if let Some(path) = sources.file.clone().or_else(|| file_of(&sources.env, node)) {
        for (name, value) in read_file(node, &path)? {
            set(&name, value, Origin::File(path.clone()));
        }
    }

    for Variable { name, variable, text } in variables(node, &sources.env) {
        set(&name, parse_text(&name, text), Origin::Env(variable.to_owned()));
    }

    for (name, text) in &sources.flags {
        set(&current_name(name.clone()), parse_text(name, text), Origin::Flag);
    }

    Ok(merged.into_values().collect())
}
