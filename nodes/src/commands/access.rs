//! `cloudlysis access check` explains a decision, with the function that gateways use. `cloudlysis key new` creates an API key.

use super::{CommandError, print, progress};
use crate::application;
use crate::authentication::{new_key, read_grants};
use crate::cli::{CheckArguments, KeyVerb};
use cloudlysis_core::Wall;
use cloudlysis_core::access::grants::Grants;
use cloudlysis_core::access::{
    self, Action, AdminVerb, Caller, Credential, Granted, GrantedTenants, Message, NODE_ROLE, Rights,
    RowRules,
};
use cloudlysis_core::manifest::App;
use cloudlysis_core::manifest::suggest::proposal;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_io_nats::clock::Clock;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

fn unknown<'k>(what: &str, name: &str, known: impl Iterator<Item = &'k str>) -> CommandError {
    CommandError::Argument(format!("unknown {what} `{name}`; {}", proposal(name, known)))
}

/// The names of the API keys that are valid now.
fn valid_keys(grants: &Grants) -> impl Iterator<Item = &Name> + Clone {
    let now = Clock::default().now().wall;
    grants
        .keys
        .values()
        .filter(move |key| (key.not_before..=key.not_after).contains(&now))
        .map(|key| &key.name)
}

pub(super) fn print_unusable_grants(grants: &Grants) {
    let valid: BTreeSet<&Name> = valid_keys(grants).collect();
    for credential in grants.credentials() {
        if let Credential::Key(name) = credential
            && !valid.contains(name)
        {
            print(&format!("  the key {name} has a grant, but no entry in `keys` that is valid now"));
        }
    }
}

fn rights(app: &App, arguments: &CheckArguments) -> Result<Rights, CommandError> {
    let mut claims = arguments.claims.clone();
    let (Some(caller), Some(path)) = (&arguments.caller, &arguments.access) else {
        if let Some(role) =
            arguments.roles.iter().find(|role| !app.roles.contains_key(*role) && role.as_str() != NODE_ROLE)
        {
            return Err(unknown("role", role.as_str(), app.roles.keys().map(Name::as_str)));
        }
        let caller = Caller::new(Credential::Issuer("any".parse().expect("a name")), claims);
        let granted =
            Granted { origin: "--as".into(), roles: arguments.roles.clone(), tenants: GrantedTenants::All };
        return Ok(Rights { caller, granted: vec![granted], not_granted: Vec::new() });
    };
    let grants = read_grants(path, Some(&app.roles))?;
    let caller = match caller.split_once(':') {
        None => {
            return Err(CommandError::Argument(
                "--caller: expected `key:NAME`, `certificate:NAME` or `ISSUER:SUBJECT`".into(),
            ));
        }
        Some(("certificate", name)) => Caller::new(Credential::Certificate(name.to_owned()), json!({})),
        Some(("key", name)) => {
            let valid = valid_keys(&grants);
            let key = valid
                .clone()
                .find(|key| key.as_str() == name)
                .ok_or_else(|| unknown("or expired key", name, valid.map(Name::as_str)))?;
            Caller::new(Credential::Key(key.clone()), json!({}))
        }
        Some((name, subject)) => {
            let found = grants.issuers.iter().find(|(_, issuer)| issuer.name.as_str() == name);
            let (id, issuer) = found.ok_or_else(|| {
                unknown("issuer", name, grants.issuers.values().map(|issuer| issuer.name.as_str()))
            })?;
            (claims["iss"], claims["sub"]) = (id.as_str().into(), subject.into());
            Caller::new(Credential::Issuer(issuer.name.clone()), claims)
        }
    };
    Ok(grants.rights_of(caller))
}

fn action<'a>(app: &App, text: &'a str, id: &'a str, payload: &'a [u8]) -> Result<Action<'a>, CommandError> {
    let (wanted, whole) = text.split_once(':').map_or((None, text), |(kind, name)| (Some(kind), name));
    let (receiver, name) = whole.split_once('.').unwrap_or_default();
    let (message, actions) = (Message { receiver, name, id, payload }, app.actions());
    let of_clients = [
        ("command", Action::Command(message)),
        ("signal", Action::Signal(message)),
        ("view", Action::Query { view: whole }),
    ];
    let of_clients = of_clients.into_iter().filter(|(kind, _)| actions.contains(&format!("{kind} {whole}")));
    let of_operators =
        AdminVerb::ALL.iter().filter(|verb| verb.name() == whole).map(|verb| ("admin", Action::Admin(*verb)));
    let found: Vec<_> = of_clients
        .chain(of_operators)
        .filter(|(kind, _)| wanted.is_none_or(|wanted| wanted == *kind))
        .collect();
    match found[..] {
        [] => {
            let names = actions.iter().filter_map(|action| action.split(' ').next_back());
            Err(unknown("action", text, names.chain(AdminVerb::ALL.iter().map(|verb| verb.name()))))
        }
        [(_, action)] => Ok(action),
        [(first, _), (second, _), ..] => {
            Err(CommandError::Argument(format!("write `{first}:{whole}` or `{second}:{whole}`")))
        }
    }
}

pub(super) fn check(arguments: &CheckArguments) -> Result<(), CommandError> {
    let (app, _) = application::check(&arguments.application.app_dir, &arguments.application.overrides())?;
    let (id, payload) = (
        arguments.id.as_deref().unwrap_or_default(),
        arguments.payload.as_ref().map(Value::to_string).unwrap_or_default(),
    );
    let (rights, action) =
        (rights(&app, arguments)?, action(&app, &arguments.action, id, payload.as_bytes())?);
    let requested =
        arguments.tenant.clone().or_else(|| arguments.caller.is_none().then(TenantId::default_tenant));
    let steps = access::explain(&app.roles, &rights, requested.as_ref(), &action);
    let decision = access::decide(&app.roles, &rights, requested.as_ref(), &action);
    let (allowed, Caller { fields: caller, claims, .. }) = (decision.as_ref().ok(), &rights.caller);
    let tenant = allowed.and_then(|allowed| allowed.tenant.as_ref());
    let row = allowed.zip(arguments.row.clone()).map(|(allowed, row)| match &allowed.rows {
        Some(rules) => RowRules { rules, caller, claims, tenant: json!(tenant) }.apply(id, row, &mut 0),
        None => Some(row),
    });
    let denied = match &decision {
        Err(denied) => Some((denied.reason(), denied.to_string())),
        Ok(_) => (row == Some(None)).then(|| ("row", "no condition is true for this row".to_owned())),
    };
    let ((reason, why), row) = (denied.unzip(), row.flatten());
    if arguments.json {
        let rule = allowed.map(|allowed| &*allowed.rule);
        let report = json!({
            "allowed": reason.is_none(), "tenant_id": tenant, "rule": rule, "reason": reason, "row": row, "steps": steps,
        });
        print(&report.to_string());
    } else {
        print(&why.map_or_else(|| "allowed".to_owned(), |why| format!("denied: {why}")));
        steps.iter().for_each(|step| print(&format!("  {step}")));
        row.iter().for_each(|row| print(&format!("  visible: {row}")));
    }
    reason.map_or(Ok(()), |_| Err(CommandError::Denied))
}

pub(super) fn key(KeyVerb::New { name, out, days }: KeyVerb) -> Result<(), CommandError> {
    let (file, (key, sha256)) = (out.unwrap_or_else(|| format!("{name}.key").into()), new_key(&name));
    let created = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&file);
    let written = created.and_then(|mut file| writeln!(file, "{key}"));
    written.map_err(|error| {
        CommandError::Argument(format!("{}: {error}; choose another file with --out", file.display()))
    })?;
    progress(&format!("the key is in {}; its entry belongs under `keys` in the grants file", file.display()));
    let end =
        days.map(|days| Wall::from_ms(Clock::default().now().wall.as_ms() + u64::from(days) * 86_400_000));
    let end = end.map(|end| format!(", not_after: {}", end.rfc3339())).unwrap_or_default();
    print(&format!("  - {{ name: \"{name}\", sha256: \"{sha256}\"{end} }}"));
    Ok(())
}
