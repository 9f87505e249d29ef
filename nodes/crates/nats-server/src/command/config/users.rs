//! Reads users, accounts and permissions from the configuration.

use super::accounts::AccountSettings;
use super::fields::{Field, read_fields};
use super::value::{Node, Problem, Value};
use cloudlysis_nats_core::nats::Auth;
use cloudlysis_nats_core::nats::auth::{Credentials, GLOBAL_ACCOUNT, Grant, Secret, Users};
use cloudlysis_nats_core::nats::nkey::PublicKey;
use cloudlysis_nats_core::nats::permissions::{Lists, Permissions, Responding, Subjects};
use std::time::Duration;

/// All settings about users and accounts.
#[derive(Default)]
pub(super) struct UserSettings {
    single: Option<(Node, Single)>,
    users: Vec<User>,
    /// Whether there is a list of users, even an empty one: then clients must authenticate.
    restricted: bool,
    pub(super) accounts: AccountSettings,
    pub(super) no_auth_user: Option<(Node, String)>,
    /// The `tls` map, if it has `verify_and_map`.
    pub(super) certificate_mapping: Option<Node>,
    pub(super) timeout: Option<Duration>,
    pub(super) allow_non_tls: bool,
}

#[derive(Default)]
struct Single {
    user: Option<String>,
    password: Option<String>,
    token: Option<String>,
}

struct User {
    at: Node,
    credentials: Credentials,
    account: String,
    permissions: Option<Permissions>,
}

impl UserSettings {
    /// Returns the authentication rules, and the first account that has JetStream.
    pub(super) fn into_auth(self) -> Result<(Auth, String), Problem> {
        let accounts = self.accounts.finish()?;
        let jetstream_account = self.accounts.first_with_jetstream().unwrap_or(GLOBAL_ACCOUNT).to_owned();
        if let Some(at) = self.certificate_mapping.as_ref().filter(|_| !self.restricted) {
            return Err(at.problem("verify_and_map requires a list of users"));
        }

        // There are three cases: a single user or token, no authentication, or a list of users.
        let no_auth_user = self.no_auth_user.as_ref();
        if let Some((at, single)) = self.single {
            if self.restricted {
                return Err(at.problem("can not have a single user/pass or token and a list of users"));
            }
            let auth = match (single.token, single.user, single.password) {
                (Some(token), None, None) => Auth::token(&token),
                (None, Some(user), Some(password)) => Auth::user(&user, &password),
                (Some(_), _, _) => return Err(at.problem("can not have a token and a user")),
                (None, _, _) => return Err(at.problem("authorization requires both a user and a password")),
            };
            if let Some((at, _)) = no_auth_user {
                return Err(at.problem("no_auth_user can not be used with a single user or a token"));
            }
            return Ok((auth, jetstream_account));
        }

        if !self.restricted {
            return match no_auth_user {
                Some((at, _)) => Err(at.problem("no_auth_user requires a list of users")),
                None => Ok((Auth::Open, jetstream_account)),
            };
        }

        // An error of the list has no position of its own. It is reported at `no_auth_user`, or else at the last user.
        let problem_node =
            no_auth_user.map(|(at, _)| at).or_else(|| self.users.last().map(|user| &user.at)).cloned();
        let users = self
            .users
            .into_iter()
            .map(|user| (user.credentials, Grant { account: user.account, permissions: user.permissions }));
        let name = no_auth_user.map(|(_, name)| name.as_str());
        match (Users::new(users, name), problem_node) {
            (Ok(users), _) => {
                let users = users
                    .with_accounts(accounts)
                    .with_certificate_mapping(self.certificate_mapping.is_some());
                Ok((Auth::Users(users), jetstream_account))
            }
            (Err(error), Some(at)) => Err(at.problem(error.to_string())),
            (Err(error), None) => unreachable!("an error without users: {error}"),
        }
    }
}

/// Reads `authorization`: a single user or token, or the users of the global account.
pub(super) fn authorization(
    node: &Node,
    out: &mut UserSettings,
    problems: &mut Vec<Problem>,
) -> Result<(), Problem> {
    let mut single = Single::default();
    let mut users = None;
    let mut default = None;
    if let Value::Bool(_) = node.value {
        return Err(node.problem("expected a map to define authorization"));
    }

    read_fields(node.map()?, problems, |key, node, problems| {
        match key {
            "user" | "username" => single.user = Some(node.text()?),
            "pass" | "password" => single.password = Some(secret(node)?),
            "token" => single.token = Some(secret(node)?),
            "timeout" => out.timeout = Some(node.duration()?),
            "users" => users = Some(node.clone()),
            "default_permission" | "default_permissions" | "permissions" => {
                default = Some(permissions(node, problems)?);
            }
            "auth_callout" | "proxy_required" => return Ok(Field::Unsupported),
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });

    if single.user.is_some() || single.password.is_some() || single.token.is_some() {
        out.single = Some((node.clone(), single));
    }

    // The users are read last, because their default permissions may come after them.
    if let Some(node) = users {
        add_users(&node, GLOBAL_ACCOUNT, default.as_ref(), out, problems)?;
    }
    Ok(())
}

/// Reads `accounts`: a list of names, or a map of accounts with their users.
pub(super) fn accounts(
    node: &Node,
    out: &mut UserSettings,
    problems: &mut Vec<Problem>,
) -> Result<(), Problem> {
    if let Value::List(nodes) = &node.value {
        for node in nodes {
            out.accounts.names.push(node.text()?);
        }
        return Ok(());
    }

    for account in node.map()? {
        let name = &account.key;
        if name == GLOBAL_ACCOUNT {
            problems
                .push(Problem { at: account.at.clone(), text: format!("{name:?} is a Reserved Account") });
        }
        out.accounts.names.push(name.clone());

        let mut users = None;
        let mut default = None;
        let fields = match account.node.map() {
            Ok(fields) => fields,
            Err(problem) => {
                problems.push(problem);
                continue;
            }
        };

        read_fields(fields, problems, |key, node, problems| {
            match key {
                "users" => users = Some(node.clone()),
                "default_permissions" => default = Some(permissions(node, problems)?),
                "jetstream" => out.accounts.read_jetstream(name, node, problems)?,
                "exports" => out.accounts.read_exports(name, node, problems)?,
                "imports" => out.accounts.read_imports(name, node, problems)?,
                "nkey" | "limits" | "mappings" | "maps" | "msg_trace" | "trace_dest" | "cluster_traffic" => {
                    return Ok(Field::Unsupported);
                }
                _ => return Ok(Field::Unknown),
            }
            Ok(Field::Read)
        });

        // The users are read last, because their default permissions may come after them.
        if let Some(node) = users {
            add_users(&node, name, default.as_ref(), out, problems)?;
        }
    }
    Ok(())
}

/// Reads the users of an account. A user without permissions of its own gets `default`.
fn add_users(
    node: &Node,
    account: &str,
    default: Option<&Permissions>,
    out: &mut UserSettings,
    problems: &mut Vec<Problem>,
) -> Result<(), Problem> {
    out.restricted = true;
    for node in node.list()? {
        match user(node, account, problems) {
            Ok(user) => {
                let permissions = user.permissions.or_else(|| default.cloned());
                out.users.push(User { permissions, ..user });
            }
            Err(problem) => problems.push(problem),
        }
    }
    Ok(())
}

/// Reads one entry of `users`: a name with a password, or an nkey. Its permissions are `None` if it has none of its own.
fn user(node: &Node, account: &str, problems: &mut Vec<Problem>) -> Result<User, Problem> {
    let mut name = None;
    let mut password = None;
    let mut key_text = None;
    let mut own_permissions = None;

    read_fields(node.map()?, problems, |key, node, problems| {
        match key {
            "user" | "username" => name = Some(node.text()?),
            "pass" | "password" => password = Some(secret(node)?),
            "nkey" => key_text = Some((node.clone(), node.text()?)),
            "permission" | "permissions" | "authorization" => {
                own_permissions = Some(permissions(node, problems)?)
            }
            "allowed_connection_types" | "connection_types" | "clients" | "account" | "proxy_required" => {
                return Ok(Field::Unsupported);
            }
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });

    let credentials = match (name, password, key_text) {
        // A user without a password has an empty one.
        (Some(user), password, None) => {
            Credentials::Password { user, password: Secret::new(password.unwrap_or_default()) }
        }
        (None, None, Some((at, key))) => {
            let key =
                PublicKey::decode(&key).map_err(|_| at.problem("not a valid public nkey for a user"))?;
            Credentials::Key(key)
        }
        (_, _, Some((at, _))) => return Err(at.problem("nkey users do not take usernames or passwords")),
        (None, _, None) => return Err(node.problem("user entry requires a user")),
    };
    Ok(User { at: node.clone(), credentials, account: account.to_owned(), permissions: own_permissions })
}

/// Reads a password or token. Hashes are refused.
fn secret(node: &Node) -> Result<String, Problem> {
    let text = node.text()?;
    if ["$2a$", "$2b$", "$2x$", "$2y$"].iter().any(|prefix| text.starts_with(prefix)) {
        return Err(node.problem("bcrypt passwords are not supported by this server"));
    }
    Ok(text)
}

/// Reads a `permissions` map. Only subjects for subscriptions may name a queue group: that is the flag of `lists`.
fn permissions(node: &Node, problems: &mut Vec<Problem>) -> Result<Permissions, Problem> {
    let mut out = Permissions::default();
    read_fields(node.map()?, problems, |key, node, problems| {
        match key {
            "pub" | "publish" | "import" => out.publish = lists(node, false, problems)?,
            "sub" | "subscribe" | "export" => out.subscribe = lists(node, true, problems)?,
            "publish_allow_responses" | "allow_responses" => out.responding = responding(node, problems)?,
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });
    Ok(out)
}

/// Reads `allow` and `deny`, or only the allowed subjects. With `groups`, a subject may be followed by a queue group.
fn lists(node: &Node, groups: bool, problems: &mut Vec<Problem>) -> Result<Lists, Problem> {
    let Value::Map(entries) = &node.value else {
        return Ok(Lists { allow: subjects(node, groups)?, deny: Subjects::default() });
    };
    let mut out = Lists::default();
    read_fields(entries, problems, |key, node, _| {
        match key {
            "allow" => out.allow = subjects(node, groups)?,
            "deny" => out.deny = subjects(node, groups)?,
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });
    Ok(out)
}

fn subjects(node: &Node, groups: bool) -> Result<Subjects, Problem> {
    let texts = node.texts()?;
    Subjects::new(texts.iter().map(String::as_str), groups).map_err(|error| node.problem(error.to_string()))
}

/// Reads `allow_responses`: a switch, or a map with limits.
fn responding(node: &Node, problems: &mut Vec<Problem>) -> Result<Option<Responding>, Problem> {
    if let Value::Bool(on) = node.value {
        return Ok(on.then_some(Responding::DEFAULT));
    }

    let mut out = Responding::DEFAULT;
    read_fields(node.map()?, problems, |key, node, _| {
        match key {
            // In the original server, 0 means the default, and a negative number means no limit.
            "max" | "max_msgs" | "max_messages" | "max_responses" => match node.integer()? {
                0 => {}
                max if max < 0 => out.count_max = None,
                _ => out.count_max = Some(node.number()?),
            },
            "expires" | "expiration" | "ttl" => {
                let ttl = node.duration()?;
                if !ttl.is_zero() {
                    out.ttl_ms = Some(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
                }
            }
            _ => return Ok(Field::Unknown),
        }
        Ok(Field::Read)
    });
    Ok(Some(out))
}
