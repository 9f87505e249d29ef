//! The settings of `dev`: those of `serve all` with other defaults. Each role reads the environment variables of a separate node.

use crate::cli::DevArguments;
use crate::verbs::{VerbError, print};
use cloudlysis_process::settings::{Key, NodeKind, SettingSources, Settings, layers};
use std::path::PathBuf;

const ROLES: [NodeKind; 4] = [NodeKind::Projection, NodeKind::Runner, NodeKind::Gateway, NodeKind::Aggregate];

pub(super) fn load(arguments: &DevArguments) -> Result<Settings, VerbError> {
    let flags = flags(arguments);
    let load = |node, env| {
        let own = flags.iter().filter(|(key, text)| key.is_of(node) && !text.is_empty());
        let flags = own.map(|(key, text)| (key.name().to_owned(), text.clone())).collect();
        Settings::load(node, &SettingSources { env, flags, ..SettingSources::default() })
    };

    let mut roles = Vec::new();
    for role in ROLES {
        let (env, ignored) = layers::split_environment_for_dev(layers::environment(), role);
        if !ignored.is_empty() {
            print(&format!("  ignored   {}: for `serve` only", ignored.join(", ")));
        }
        roles.push(load(role, env)?);
    }

    // It has no default folder for secrets.
    let secrets = text_of(arguments.secrets_dir.as_ref());
    Ok(load(NodeKind::All, Vec::new())?.with(Key::SecretsDir, secrets.into()).for_dev(roles))
}

fn text_of(path: Option<&PathBuf>) -> String {
    path.map(|path| path.to_string_lossy().into_owned()).unwrap_or_default()
}

/// An empty text leaves a setting at its default.
fn flags(arguments: &DevArguments) -> Vec<(Key, String)> {
    let mut flags = vec![
        (Key::Journal, "local".to_owned()),
        (Key::ViewsAlwaysPromote, true.to_string()),
        (Key::Listen, arguments.listen.clone()),
        (Key::BuiltInListen, arguments.broker_listen.to_string()),
        (Key::Data, text_of(Some(&arguments.data))),
        (Key::AccessFile, arguments.grants.clone().unwrap_or_default()),
        (Key::AdminTokenFile, text_of(arguments.admin_token_file.as_ref())),
        (Key::AllowUnauthenticated, arguments.allow_unauthenticated.to_string()),
        (Key::Adopt, arguments.adopt.to_string()),
        (Key::Dispatch, arguments.dispatch.get().as_str().to_owned()),
    ];

    if let Some(broker) = &arguments.broker {
        let access = arguments.access.access();
        let (certificate, key) = access.certificate.unzip();
        flags.extend([
            (Key::Broker, broker.as_str().to_owned()),
            (Key::BrokerCredentials, text_of(access.credentials.as_ref())),
            (Key::BrokerCaFile, text_of(access.ca_file.as_ref())),
            (Key::BrokerCertFile, text_of(certificate.as_ref())),
            (Key::BrokerKeyFile, text_of(key.as_ref())),
            (Key::BrokerTlsFirst, access.is_tls_first.to_string()),
            (Key::BrokerInboxPrefix, access.inbox_prefix.unwrap_or_default()),
            (Key::BrokerApiPrefix, access.names.api_prefix.unwrap_or_default()),
        ]);
    }
    flags
}
