//! The settings of `serve all`. The process has one value for each setting, and each of its roles gets those that it knows.

use super::kind::Kind;
use super::layers::Origin;
use super::{Key, NodeKind, Settings};
use cloudlysis_core::CollectTree;
use serde_json::Value;
use std::path::Path;

impl Settings {
    /// Whether the process runs the built-in NATS server.
    #[must_use]
    pub fn has_built_in_broker(&self) -> bool {
        self.text(Key::Broker).is_empty()
    }

    /// Whether other processes can share the work of this one.
    #[must_use]
    pub fn can_have_peers(&self) -> bool {
        self.text(Key::Journal) == "stream"
    }

    /// The settings of one role.
    #[must_use]
    pub fn of_role(&self, role: NodeKind) -> Self {
        let value_of = |key: Key| {
            let default = key.default_of(role);
            let has_own_default = default != key.default();
            let shared =
                self.values.get(&key).filter(|(_, origin)| !has_own_default || *origin != Origin::Default);

            // Only the gateway has callers without credentials.
            let shared = shared.filter(|_| key != Key::AllowUnauthenticated || role == NodeKind::Gateway);
            let default = || (key.kind().read(&default).expect("a valid default"), Origin::Default);
            (key, shared.cloned().unwrap_or_else(default))
        };

        let keys = Key::ALL.iter().copied().filter(|key| key.is_of(role));
        let mut settings =
            Self { node: role, values: keys.map(value_of).collect_tree(), of_roles: Vec::new() };
        self.of_roles.iter().filter(|own| own.node == role).for_each(|own| settings.take_variables_of(own));
        settings
    }

    /// The settings of `dev`. Its roles have the environment variables of separate nodes, and its listener those of a gateway.
    #[must_use]
    pub fn for_dev(mut self, of_roles: Vec<Self>) -> Self {
        let of_gateway = of_roles.iter().filter(|own| own.node == NodeKind::Gateway);
        of_gateway.for_each(|own| self.take_variables_of(own));
        Self { of_roles, ..self }
    }

    #[must_use]
    pub const fn is_dev(&self) -> bool {
        !self.of_roles.is_empty()
    }

    fn take_variables_of(&mut self, other: &Self) {
        let variables = other.values.iter().filter(|(_, (_, origin))| matches!(origin, Origin::Env(_)));
        self.values.extend(variables.map(|(key, value)| (*key, value.clone())));
    }

    /// Sets the defaults that depend on other settings, and completes relative paths.
    pub(super) fn complete_for_all_roles(&mut self) {
        if self.node != NodeKind::All {
            return;
        }

        if !self.has_built_in_broker() {
            self.change_default(Key::Journal, "stream".into());
        }
        if self.can_have_peers() {
            self.change_default(Key::AutoReplica, true.into());
        } else {
            // No load balancer can send the requests elsewhere.
            self.change_default(Key::ShutdownDelayMs, 0.into());
        }

        // So a folder with the settings and the secrets can be copied anywhere.
        for (key, (value, origin)) in &mut self.values {
            let is_path = key.kind() == Kind::File || matches!(key, Key::Data | Key::SecretsDir);
            if let (Origin::File(file), Some(path)) =
                (origin, value.as_str().filter(|path| is_path && !path.is_empty()))
            {
                *value = file.parent().unwrap_or(Path::new("")).join(path).to_string_lossy().into();
            }
        }
    }

    fn change_default(&mut self, key: Key, default: Value) {
        if let Some((value, Origin::Default)) = self.values.get_mut(&key) {
            *value = default;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::SettingSources;
    use super::*;

    fn load(flags: &[(&str, &str)]) -> Settings {
        let flags = flags.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        Settings::load(NodeKind::All, &SettingSources { flags, ..SettingSources::default() })
            .expect("settings")
    }

    #[test]
    fn a_broker_chooses_journals_in_streams_and_replicas_of_views() {
        let topology = |settings: Settings| {
            let has_replicas = settings.of_role(NodeKind::Projection).is_on(Key::AutoReplica);
            (
                settings.has_built_in_broker(),
                settings.of_role(NodeKind::Runner).shares_partitions(),
                has_replicas,
            )
        };
        assert_eq!(topology(load(&[])), (true, false, false));
        assert_eq!(topology(load(&[("broker", "nats://a")])), (false, true, true));
        assert_eq!(topology(load(&[("broker", "nats://a"), ("journal", "local")])), (false, false, false));
    }

    #[test]
    fn a_role_keeps_its_default_unless_the_setting_is_given() {
        let batches = |settings: Settings| {
            [NodeKind::Runner, NodeKind::Projection]
                .map(|role| settings.of_role(role).number(Key::ConsumerBatch))
        };
        assert_eq!(batches(load(&[])), [256, 8_192]);
        assert_eq!(batches(load(&[("consumer.batch", "9")])), [9, 9]);

        let open = load(&[("allow_unauthenticated", "true")]);
        let is_open = |role: &NodeKind| open.of_role(*role).is_on(Key::AllowUnauthenticated);
        assert_eq!(Vec::from_iter(NodeKind::ALL.into_iter().filter(is_open)), [NodeKind::Gateway]);
    }

    #[test]
    fn a_path_in_a_file_is_relative_to_that_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("all.toml");
        std::fs::write(&file, "access.file = 'grants.yaml'\ndata = '/data'").expect("a file");

        let sources = SettingSources { file: Some(file), ..SettingSources::default() };
        let settings = Settings::load(NodeKind::All, &sources).expect("settings");
        assert_eq!(settings.file(Key::AccessFile), Some(&*folder.path().join("grants.yaml")));
        assert_eq!(settings.text(Key::Data), "/data");
    }
}
