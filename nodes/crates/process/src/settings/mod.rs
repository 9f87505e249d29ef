//! The settings of a node: loads them from several sources, checks them, and provides them to the machines.
//!
//! ```text
//! defaults ◄ file (.toml, .yaml, .json) ◄ environment (RUNNER_CONSUMER__BATCH) ◄ command line (--set consumer.batch=64)
//! ```
//!
//! Each source overrides the ones to its left. All settings are checked when the node starts: unknown names, invalid
//! values, and values that contradict each other. All diagnostics are reported together, each with the source of the value. The
//! settings do not change while the node runs.
//!
//! | module | content |
//! |---|---|
//! | [`key`] | the table of all settings |
//! | [`kind`] | the types of settings |
//! | [`layers`] | reads and merges the sources |
//! | [`diagnostic`] | errors |
//! | [`limits`] | the limits for the machines |
//! | [`names`] | names on the NATS server, and the single-tenant mode |
//! | [`placed`] | the placement of tenants |
//! | `roles` | the settings of the roles in `serve all` |
//! | [`shown`] | the output of `--dump-config`, and the table in the documentation |

pub mod diagnostic;
pub mod key;
pub mod kind;
pub mod layers;
pub mod limits;
pub mod names;
pub mod placed;
mod roles;
pub mod shown;
#[cfg(test)]
mod tests;

pub use diagnostic::SettingsError;
pub use key::{Key, NodeKind};
pub use layers::{Origin, SettingSources};
pub use names::Tenancy;
pub use placed::PlacementFrom;

use crate::token::Token;
use cloudlysis_core::saga::Dispatch;
use cloudlysis_core::source::suggest::closest;
use cloudlysis_io_nats::access::Access;
use diagnostic::Diagnostic;
use layers::LayerValue;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

/// The settings of one node.
#[derive(Clone, PartialEq)]
pub struct Settings {
    node: NodeKind,
    values: BTreeMap<Key, (Value, Origin)>,
    /// Only `dev` has them: the settings of each role, from its own environment variables.
    of_roles: Vec<Self>,
}

/// Prints the settings without secrets.
impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.to_json())
    }
}

impl Settings {
    /// Loads and checks the settings of a node.
    ///
    /// # Errors
    /// If the file cannot be read, or if settings are invalid (all of them are reported).
    pub fn load(node: NodeKind, sources: &SettingSources) -> Result<Self, SettingsError> {
        let mut values = BTreeMap::new();
        let mut diagnostics = layers::duplicate_variables(node, sources);
        for layer_value in layers::merge(node, sources)? {
            match check(node, layer_value) {
                Ok((key, value, origin)) => drop(values.insert(key, (value, origin))),
                Err(diagnostic) => diagnostics.push(diagnostic),
            }
        }

        let mut settings = Self { node, values, of_roles: Vec::new() };

        // The rules between settings read their values, so they can be checked only if all values are valid.
        if diagnostics.is_empty() {
            settings.default_dispatch_for_mode();
            settings.complete_for_all_roles();
            diagnostics = settings.contradictions();
        }
        if diagnostics.is_empty() { Ok(settings) } else { Err(SettingsError::Diagnostics(diagnostics)) }
    }

    #[must_use]
    pub const fn node(&self) -> NodeKind {
        self.node
    }

    /// All settings with value and origin, in the order of the table. Includes secrets.
    fn all(&self) -> impl Iterator<Item = (Key, &Value, &Origin)> {
        self.values.iter().map(|(key, (value, origin))| (*key, value, origin))
    }

    /// The value of a setting. Panics if this kind of node does not have the setting.
    fn value(&self, key: Key) -> &Value {
        let entry = self.values.get(&key);
        let Some((value, _)) = entry else { panic!("a {} node has no setting `{}`", self.node, key.name()) };
        value
    }

    #[must_use]
    pub fn is_on(&self, key: Key) -> bool {
        self.value(key).as_bool().expect("checked when the settings were loaded")
    }

    #[must_use]
    pub fn text(&self, key: Key) -> &str {
        self.value(key).as_str().expect("checked when the settings were loaded")
    }

    /// The path of a file, or `None` if the value is empty.
    #[must_use]
    pub fn file(&self, key: Key) -> Option<&Path> {
        Some(self.text(key)).filter(|path| !path.is_empty()).map(Path::new)
    }

    #[must_use]
    pub fn number(&self, key: Key) -> u64 {
        self.value(key).as_u64().expect("checked when the settings were loaded")
    }

    /// Checks the rules that concern more than one setting.
    fn contradictions(&self) -> Vec<Diagnostic> {
        let mut diagnostics = Vec::new();
        let mut require = |key: Key, other: Key, rule: &str, holds: fn(u64, u64) -> bool| {
            if !key.is_of(self.node) || !other.is_of(self.node) {
                return;
            }
            if !holds(self.number(key), self.number(other)) {
                let (value, origin) = self.values[&key].clone();
                let rule = format!("{rule} `{}`, which is {}", other.name(), self.number(other));
                diagnostics.push(Diagnostic::Conflict { name: key.name(), value, origin, rule });
            }
        };

        let not_greater = |value, other| value <= other;
        require(
            Key::ConsumerHeartbeatMs,
            Key::ConsumerPullExpiresMs,
            "at most half of",
            |heartbeat, expires| 2 * heartbeat <= expires,
        );
        require(Key::ConsumerRebindMs, Key::ConsumerRebindMsMax, "at most", not_greater);
        require(Key::CommandsBackoffMs, Key::CommandsBackoffMsMax, "at most", not_greater);
        require(Key::OutboxBackoffMs, Key::OutboxBackoffMsMax, "at most", not_greater);
        require(Key::OutboxInFlightMax, Key::OutboxTrackedMax, "at most", not_greater);
        require(Key::OutboxInFlightTenantMax, Key::OutboxInFlightMax, "at most", not_greater);
        require(Key::OutboxTrackedTenantMax, Key::OutboxTrackedMax, "at most", not_greater);
        require(Key::OutboxAttemptTimeoutMs, Key::CommandDeadlineMs, "more than", |value, other| {
            value > other
        });
        require(Key::EffectsInFlightMax, Key::EffectsTrackedMax, "at most", not_greater);
        require(Key::EffectsCircuitPauseMs, Key::EffectsCircuitPauseMsMax, "at most", not_greater);

        diagnostics.extend(self.invalid_dispatch());
        diagnostics.extend(self.duplicate_token());
        diagnostics.extend(self.duplicate_credentials());
        diagnostics.extend(self.incomplete());
        diagnostics.extend(self.invalid_placement());
        diagnostics.extend(self.invalid_names());
        diagnostics
    }

    /// Reports that a setting breaks a rule, if the node has the setting.
    fn conflict(&self, key: Key, rule: String) -> Option<Diagnostic> {
        let (value, origin) = self.values.get(&key)?.clone();
        Some(Diagnostic::Conflict { name: key.name(), value, origin, rule })
    }

    /// The token must not be set twice.
    fn duplicate_token(&self) -> Option<Diagnostic> {
        let (value, origin) = self.values.get(&Key::AdminToken)?.clone();
        let has_both = value != "" && !self.text(Key::AdminTokenFile).is_empty();
        has_both.then(|| Diagnostic::Conflict {
            name: Key::AdminToken.name(),
            value: Key::AdminToken.kind().without_secrets(&value),
            origin,
            rule: format!("empty when `{}` is set", Key::AdminTokenFile.name()),
        })
    }

    /// The credentials for the broker must not be set twice.
    fn duplicate_credentials(&self) -> Option<Diagnostic> {
        let (value, origin) = self.values.get(&Key::BrokerCredentials)?.clone();
        let has_both = value != "" && self.text(Key::Broker).contains('@');
        has_both.then(|| Diagnostic::Conflict {
            name: Key::BrokerCredentials.name(),
            value,
            origin,
            rule: format!("empty when `{}` contains credentials", Key::Broker.name()),
        })
    }

    /// Settings that have no effect without another one.
    fn incomplete(&self) -> impl Iterator<Item = Diagnostic> {
        let need_each_other = [
            (Key::BrokerCertFile, Key::BrokerKeyFile),
            (Key::TlsCertFile, Key::TlsKeyFile),
            (Key::UpstreamCertFile, Key::UpstreamKeyFile),
            (Key::TlsClientCaFile, Key::TlsClientNames),
        ];
        let first_needs_second = [
            (Key::TlsClientCaFile, Key::TlsCertFile),
            (Key::TlsClientCaFile, Key::AccessFile),
            (Key::UpstreamCertFile, Key::UpstreamCaFile),
            (Key::AccessMode, Key::AccessFile),
        ];

        let both_ways = need_each_other.into_iter().flat_map(|(a, b)| [(a, b), (b, a)]);
        both_ways
            .chain(first_needs_second)
            .filter_map(|(present, needed)| self.missing_companion(present, needed))
    }

    /// Reports `present` if it differs from its default although `needed` is empty.
    fn missing_companion(&self, present: Key, needed: Key) -> Option<Diagnostic> {
        let (value, origin) = self.values.get(&present)?.clone();
        let default = present.default_of(self.node);
        let is_missing = value != default && needed.is_of(self.node) && self.list(needed).next().is_none();
        if !is_missing {
            return None;
        }

        let default = if default.is_empty() { "empty".to_owned() } else { format!("`{default}`") };
        let rule = format!("{default} unless `{}` is set too", needed.name());
        Some(Diagnostic::Conflict { name: present.name(), value, origin, rule })
    }

    /// The items of a setting that is a list with commas.
    pub fn list(&self, key: Key) -> impl Iterator<Item = &str> {
        kind::items(self.text(key))
    }

    /// Whether a gateway refuses what its rules deny.
    #[must_use]
    pub fn enforces_access(&self) -> bool {
        self.file(Key::AccessFile).is_some() && self.text(Key::AccessMode) == "enforce"
    }

    /// Credentials, certificates and names for the connection to the broker.
    #[must_use]
    pub fn broker_access(&self) -> Access {
        let file = |key| self.file(key).map(Path::to_owned);
        Access {
            credentials: file(Key::BrokerCredentials),
            ca_file: file(Key::BrokerCaFile),
            certificate: file(Key::BrokerCertFile).zip(file(Key::BrokerKeyFile)),
            is_tls_first: self.is_on(Key::BrokerTlsFirst),
            inbox_prefix: Some(self.text(Key::BrokerInboxPrefix).to_owned()),
            names: self.names(),
        }
    }

    /// The token that `/admin` requires.
    ///
    /// # Errors
    /// If the file with the token cannot be read, or if the token is invalid.
    pub fn admin_token(&self) -> Result<Option<Token>, SettingsError> {
        let error_in = |key: Key| {
            let origin = self.values[&key].1.clone();
            move |source| SettingsError::Token { name: key.name(), origin, source }
        };
        match (self.text(Key::AdminTokenFile), self.text(Key::AdminToken)) {
            ("", "") => Ok(None),
            ("", text) => Token::parse(text).map(Some).map_err(error_in(Key::AdminToken)),
            (file, _) => Token::read(Path::new(file)).map(Some).map_err(error_in(Key::AdminTokenFile)),
        }
    }

    /// A runner that does only sagas or only effects must dispatch through the broker, so this is its default.
    fn default_dispatch_for_mode(&mut self) {
        let is_partial = self.values.get(&Key::Mode).is_some_and(|(mode, _)| mode != key::COMBINED);
        if let Some((dispatch, Origin::Default)) = self.values.get_mut(&Key::Dispatch)
            && is_partial
        {
            *dispatch = Value::from(Dispatch::Broker.as_str());
        }
    }

    /// Only a runner with both sagas and effects can dispatch in its commit.
    fn invalid_dispatch(&self) -> Option<Diagnostic> {
        let (value, origin) = self.values.get(&Key::Dispatch)?.clone();
        let in_commit = value.as_str() != Some(Dispatch::Broker.as_str());
        let mode = self.values.get(&Key::Mode)?.0.as_str()?;
        (in_commit && mode != key::COMBINED).then(|| Diagnostic::Conflict {
            name: Key::Dispatch.name(),
            value,
            origin,
            rule: format!("`broker` when `{}` is `{mode}`", Key::Mode.name()),
        })
    }
}

/// Checks that the node has the setting, and that the value is allowed.
fn check(node: NodeKind, layer_value: LayerValue) -> Result<(Key, Value, Origin), Diagnostic> {
    let LayerValue { name, value, origin } = layer_value;
    let Some(key) = Key::named(&name) else {
        let names = Key::ALL.iter().filter(|key| key.is_of(node));
        let names = names.flat_map(|key| [Some(key.name()), key.earlier_name()]).flatten();
        let closest = closest(&name, names).map(str::to_owned);
        return Err(Diagnostic::Unknown { node, name: without_value(&name), origin, closest });
    };
    let name = key.name();
    if !key.is_of(node) {
        return Err(Diagnostic::OtherNode { node, name, origin, nodes: key.nodes() });
    }

    let allowed = key.kind();

    // `layers::environment` has put this character in place of bytes that are not UTF-8.
    if value.as_str().is_some_and(|text| text.contains(char::REPLACEMENT_CHARACTER)) {
        let rule = "a string in UTF-8".to_owned();
        return Err(Diagnostic::Conflict { name, value: allowed.without_secrets(&value), origin, rule });
    }
    if allowed.is_hidden(&value) {
        return Err(Diagnostic::HiddenSecret { name, origin, variable: key.variable(node) });
    }
    let is_unset = value == "" && key.default_of(node).is_empty();
    if !is_unset && !allowed.allows(&value) {
        return Err(Diagnostic::Value { name, value: allowed.without_secrets(&value), origin, allowed });
    }
    Ok((key, value, origin))
}

/// An unknown name, for printing. If a separator is missing, as in `admin.token:secret`, the name contains a value.
fn without_value(name: &str) -> String {
    name.split_once([':', '=', ' '])
        .map_or_else(|| name.to_owned(), |(start, _)| format!("{}…", &name[..=start.len()]))
}
