//! `cloudlysis setup`: writes everything that a new installation needs besides its application.
//!
//! ```text
//! node/            for each machine: cloudlysis.toml, admin-token, grants.yaml, and secrets/ for effects and webhooks
//! nats/NAME.conf   for the NATS server of one machine; only with several machines
//! kubernetes/      the Secrets and the values for the Helm chart; only with several machines
//! keys/ROLE.key    an API key for each role of the application, and one for deployments
//! operator.env     the variables of the command line
//! ```
//!
//! Only the owner can read the files. It never writes into an existing folder, because an installation may use its secrets.

mod kubernetes;

use super::{VerbError, print};
use crate::cli::SetupArguments;
use cloudlysis_core::access::{AdminVerb, DEPLOYER_ROLE};
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::id::Name;
use cloudlysis_gateway::authentication::new_key;
use cloudlysis_process::application;
use cloudlysis_process::random::random_hex;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write as _};
use std::net::Ipv6Addr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

const CLIENT_PORT: u16 = 4222;
const ROUTE_PORT: u16 = 6222;

/// The path of a file in the folder, and its text.
type Files = Vec<(String, String)>;

pub(super) fn run(arguments: &SetupArguments) -> Result<(), VerbError> {
    let SetupArguments { application: manifests, to, machines } = arguments;
    let app = application::load(&manifests.app_dir, &manifests.overrides())?;
    check_machines(machines)?;
    let operator = operator_role(&app)?;

    let mut files = Files::new();
    let operator_key = add_keys(&app, operator, &mut files);
    let broker =
        if machines.is_empty() { BrokerLogin::of_built_in() } else { add_nats_servers(machines, &mut files) };
    files.push(("node/admin-token".to_owned(), format!("{}\n", random_hex())));
    files.push(("node/cloudlysis.toml".to_owned(), settings(&broker)));
    files.push((
        "operator.env".to_owned(),
        format!("CLOUDLYSIS_TOKEN={operator_key}\nCLOUDLYSIS_BROKER={}\n", broker.of_operator),
    ));

    if !machines.is_empty() {
        kubernetes::add_files(&app.name, machines.len(), &mut files);
    }

    write(to, &files).map_err(|error| {
        if error.kind() == io::ErrorKind::AlreadyExists {
            VerbError::Conflict(format!(
                "--to: {} exists already, and an installation may use its secrets",
                to.display()
            ))
        } else {
            VerbError::Argument(format!("--to: {}: {error}", to.display()))
        }
    })?;
    print_next_steps(arguments, &app.name);
    Ok(())
}

fn check_machines(machines: &[String]) -> Result<(), VerbError> {
    let invalid = |detail: String| Err(VerbError::Argument(format!("--machines: {detail}")));
    if ![0, 3, 5].contains(&machines.len()) {
        return invalid(
            "name three or five, so that a majority is left after a failure; for one, leave the option out"
                .to_owned(),
        );
    }

    for (nth, machine) in machines.iter().enumerate() {
        let is_name = machine.starts_with(|c: char| c.is_ascii_alphanumeric())
            && machine.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
        if !is_name && machine.parse::<Ipv6Addr>().is_err() {
            return invalid(format!("`{machine}` is not a host name or an IP address"));
        }
        if machines[..nth].iter().any(|other| other.eq_ignore_ascii_case(machine)) {
            return invalid(format!("`{machine}` is named twice"));
        }
    }
    Ok(())
}

/// The role that allows the most verbs of operators.
fn operator_role(app: &App) -> Result<&Name, VerbError> {
    let roles =
        app.roles.iter().filter(|(_, role)| role.admin_verbs().any(|verb| verb == AdminVerb::NodeList));
    let (name, _) = roles.max_by_key(|(_, role)| role.admin_verbs().count()).ok_or_else(|| {
        VerbError::Argument(
            "the application has no role for operators: add the file access/operator.yaml with the two lines `role: operator` and \
             `admin: [read, inspect, repair, manage, erase]`"
                .to_owned(),
        )
    })?;
    Ok(name)
}

/// Adds a key for each role, and the grants file. Returns the key of the operator.
fn add_keys(app: &App, operator: &Name, files: &mut Files) -> String {
    let mut grants = "# Who has which role for which tenants: see docs/operations/access.md. Remove what nobody needs.\ngrants:\n".to_owned();
    let mut digests = "keys:\n".to_owned();
    let mut operator_key = String::new();

    // Prometheus gets the role that allows the least beside the metrics.
    let monitors =
        app.roles.iter().filter(|(_, role)| role.admin_verbs().any(|verb| verb == AdminVerb::NodeMetrics));
    let monitor = monitors.min_by_key(|(_, role)| role.admin_verbs().count()).map(|(name, _)| name);

    let deployer = Name::parse(DEPLOYER_ROLE).expect("a name");
    for role in app.roles.keys().filter(|role| **role != deployer).chain([&deployer]) {
        let (key, sha256) = new_key(role);
        grants += &format!("  - {{ key: \"{role}\", roles: [\"{role}\"], tenants: all }}\n");
        digests += &format!("  - {{ name: \"{role}\", sha256: \"{sha256}\" }}\n");
        files.push((format!("keys/{role}.key"), format!("{key}\n")));
        if Some(role) == monitor {
            files.push((format!("node/{}", kubernetes::MONITOR_KEY), key.clone()));
        }
        if role == operator {
            operator_key = key;
        }
    }

    files.push(("node/grants.yaml".to_owned(), grants + &digests));
    operator_key
}

/// How the processes and the operator reach NATS.
struct BrokerLogin {
    /// A line of the settings.
    of_nodes: String,
    /// An address.
    of_operator: String,
}

impl BrokerLogin {
    fn of_built_in() -> Self {
        let token = random_hex();
        Self {
            of_nodes: format!("built_in.token = \"{token}\""),
            of_operator: format!("nats://{token}@127.0.0.1:{CLIENT_PORT}"),
        }
    }
}

fn add_nats_servers(machines: &[String], files: &mut Files) -> BrokerLogin {
    // A NATS server would take a password that begins with a digit for a number.
    let [of_nodes, of_operator, of_routes, of_system] = [(); 4].map(|()| format!("p{}", random_hex()));
    let urls = |user: &str, password: &str, port: u16| {
        let host =
            |machine: &String| if machine.contains(':') { format!("[{machine}]") } else { machine.clone() };
        Vec::from_iter(
            machines.iter().map(|machine| format!("nats://{user}:{password}@{}:{port}", host(machine))),
        )
    };

    let routes = urls("route", &of_routes, ROUTE_PORT).join("\"\n    \"");
    for machine in machines {
        let text = format!(
            r#"server_name: "{machine}"
port: {CLIENT_PORT}
# Monitoring has no authentication.
http: "127.0.0.1:8222"
jetstream {{
  store_dir: "/data/nats"
  # Otherwise a power loss can take the end of a journal.
  sync_interval: always
}}
cluster {{
  name: cloudlysis
  port: {ROUTE_PORT}
  authorization {{ user: route, password: "{of_routes}" }}
  routes: [
    "{routes}"
  ]
}}
authorization {{
  users: [
    {{ user: node, password: "{of_nodes}" }}
    {{ user: operator, password: "{of_operator}" }}
  ]
}}
# Only the removal of a server from the cluster needs this user.
accounts {{
  "$SYS": {{ users: [{{ user: system, password: "{of_system}" }}] }}
}}
"#
        );
        files.push((format!("nats/{machine}.conf"), text));
    }

    BrokerLogin {
        of_nodes: format!("broker = \"{}\"", urls("node", &of_nodes, CLIENT_PORT).join(",")),
        of_operator: urls("operator", &of_operator, CLIENT_PORT).join(","),
    }
}

fn settings(BrokerLogin { of_nodes, .. }: &BrokerLogin) -> String {
    format!(
        r#"# The settings of `cloudlysis serve all`: see docs/reference/settings.md. Paths are relative to this file.
listen = "0.0.0.0:8080"
access.file = "grants.yaml"
admin.token_file = "admin-token"
secrets_dir = "secrets"
audit.stream = true
{of_nodes}
"#
    )
}

fn write(folder: &Path, files: &Files) -> io::Result<()> {
    let create_folders = |path: &Path| DirBuilder::new().mode(0o700).recursive(true).create(path);
    folder.parent().map(fs::create_dir_all).transpose()?;
    DirBuilder::new().mode(0o700).create(folder)?;
    create_folders(&folder.join("node/secrets"))?;

    for (name, text) in files {
        let path = folder.join(name);
        create_folders(&path.with_file_name(""))?;
        File::options().write(true).create_new(true).mode(0o600).open(path)?.write_all(text.as_bytes())?;
    }
    Ok(())
}

fn print_next_steps(SetupArguments { application, to, machines }: &SetupArguments, app: &Name) {
    let folder = application.app_dir.display();
    let to = to.display();
    if machines.is_empty() {
        print(&format!(
            "created {to}. Put the secrets of effects and webhooks into {to}/node/secrets, and run:"
        ));
    } else {
        print(&format!("created {to}. Put the secrets of effects and webhooks into {to}/node/secrets."));
        print("Copy node/ and the machine's file in nats/ to each machine, and run there:");
        print(&format!("  nats-server --config {to}/nats/NAME.conf"));
    }

    // The NATS server of a machine has its store in `/data/nats`.
    let data = match app.as_str() {
        _ if machines.is_empty() => "/data".to_owned(),
        "nats" => "/data/cloudlysis".to_owned(),
        name => format!("/data/{name}"),
    };
    print(&format!(
        "  cloudlysis serve all --app {app} --config {to}/node/cloudlysis.toml --data {data} --backup-to /backup"
    ));
    print("Then deploy the application:");
    print(&format!("  cloudlysis deploy {folder} --token-file {to}/keys/{DEPLOYER_ROLE}.key"));
    print(&format!("The API keys are in {to}/keys. For the command line: set -a; . {to}/operator.env"));
    if !machines.is_empty() {
        print(&format!("For Kubernetes, see {to}/kubernetes/values.yaml."));
    }
}
