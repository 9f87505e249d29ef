//! `cloudlysis access check` explains a decision, with the function that gateways use. `cloudlysis key new` creates an API key.

use super::{VerbError, print, progress};
use crate::cli::{CheckArguments, KeyVerb};
use cloudlysis_core::access::grants::{Grants, Issuer, TENANT_PLACEHOLDER};
use cloudlysis_core::access::{
    self, Action, AdminVerb, Caller, CallerGrant, Credential, DEPLOYER_ROLE, GrantedTenants, JobStep,
    Message, NODE_ROLE, Rights, RowRules,
};
use cloudlysis_core::manifest::App;
use cloudlysis_core::source::suggest::proposal;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{CollectTree, Wall};
use cloudlysis_gateway::authentication::{new_key, read_grants};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_process::application;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

/// The error for an unknown name, with a proposal from the known ones.
fn unknown<'k>(what: &str, name: &str, known: impl Iterator<Item = &'k str>) -> VerbError {
    VerbError::Argument(format!("unknown {what} `{name}`; {}", proposal(name, known)))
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

/// Prints the API keys that have a grant but cannot be used now: they are missing, expired or not valid yet.
pub(super) fn print_unusable_grants(grants: &Grants) {
    let valid: BTreeSet<&Name> = valid_keys(grants).collect_tree();
    for credential in grants.credentials() {
        if let Credential::Key(name) = credential
            && !valid.contains(name)
        {
            print(&format!("  the key {name} has a grant, but no entry in `keys` that is valid now"));
        }
    }
}

/// The rights of `--caller` according to the grants file, or those of the roles in `--as`.
fn rights(app: &App, arguments: &CheckArguments) -> Result<Rights, VerbError> {
    let (Some(caller), Some(path)) = (&arguments.caller, &arguments.access) else {
        return rights_of_roles(app, arguments);
    };

    let grants = read_grants(path, Some(&app.roles))?;
    let caller = parse_caller(caller, &grants, arguments.claims.clone())?;
    Ok(grants.rights_of(caller))
}

/// The rights of a caller who has the roles of `--as` for all tenants.
fn rights_of_roles(app: &App, arguments: &CheckArguments) -> Result<Rights, VerbError> {
    let is_unknown =
        |role: &&Name| !app.roles.contains_key(*role) && ![NODE_ROLE, DEPLOYER_ROLE].contains(&role.as_str());
    if let Some(role) = arguments.roles.iter().find(is_unknown) {
        return Err(unknown("role", role.as_str(), app.roles.keys().map(Name::as_str)));
    }

    let caller = Caller::new(Credential::Issuer("any".parse().expect("a name")), arguments.claims.clone());
    let granted =
        CallerGrant { origin: "--as".into(), roles: arguments.roles.clone(), tenants: GrantedTenants::All };
    Ok(Rights { caller, granted: vec![granted], not_granted: Vec::new() })
}

/// The caller that a gateway would authenticate for `key:NAME`, `certificate:NAME` or `ISSUER:SUBJECT`.
fn parse_caller(text: &str, grants: &Grants, claims: Value) -> Result<Caller, VerbError> {
    let caller = match text.split_once(':') {
        None => {
            return Err(VerbError::Argument(
                "--caller: expected `key:NAME`, `certificate:NAME` or `ISSUER:SUBJECT`".into(),
            ));
        }
        Some(("certificate", name)) => Caller::new(Credential::Certificate(name.to_owned()), json!({})),
        Some(("key", name)) => {
            let valid = valid_keys(grants);
            let key = valid
                .clone()
                .find(|key| key.as_str() == name)
                .ok_or_else(|| unknown("or expired key", name, valid.map(Name::as_str)))?;
            Caller::new(Credential::Key(key.clone()), json!({}))
        }
        Some((name, subject)) => {
            let issuer = grants.issuer_named(name).ok_or_else(|| {
                unknown("issuer", name, grants.issuers.values().map(|issuer| issuer.name.as_str()))
            })?;
            caller_of_issuer(issuer, subject, claims)?
        }
    };
    Ok(caller)
}

/// The caller with a token of this issuer. `id` is its subject; for a template it is `ORGANISATION/SUBJECT`.
fn caller_of_issuer(issuer: &Issuer, id: &str, mut claims: Value) -> Result<Caller, VerbError> {
    if issuer.is_template() {
        let (organisation, subject) = id.split_once('/').unwrap_or_default();
        claims["iss"] = issuer.id.replace(TENANT_PLACEHOLDER, organisation).into();
        claims["tid"] = organisation.into();
        claims["sub"] = subject.into();
    } else {
        claims["iss"] = issuer.id.as_str().into();
        claims["sub"] = id.into();
    }

    if !issuer.is_named_by(&claims) {
        let name = &issuer.name;
        return Err(VerbError::Argument(format!(
            "--caller: expected `{name}:TID/SUBJECT`, with a GUID as TID"
        )));
    }
    Ok(issuer.caller(claims))
}

/// Finds the action that `text` names, such as `order.place` or `command:order.place`. It must have exactly one meaning.
fn parse_action<'a>(
    app: &App,
    text: &'a str,
    id: &'a str,
    payload: &'a [u8],
) -> Result<Action<'a>, VerbError> {
    let (named_kind, whole) = text.split_once(':').map_or((None, text), |(kind, name)| (Some(kind), name));
    let (receiver, name) = whole.split_once('.').unwrap_or_default();
    let message = Message { receiver, name, id, payload };

    // Each of them has the form `KIND NAME`.
    let actions = app.actions();

    let of_clients = [
        ("command", Action::Command(message)),
        ("signal", Action::Signal(message)),
        ("view", Action::Query { view: whole, is_by_id: !id.is_empty() }),
        ("job", Action::Job { effect: whole, step: JobStep::Take }),
    ];
    let of_clients = of_clients.into_iter().filter(|(kind, _)| actions.contains(&format!("{kind} {whole}")));
    let of_operators =
        AdminVerb::ALL.iter().filter(|verb| verb.name() == whole).map(|verb| ("admin", Action::Admin(*verb)));
    let found: Vec<_> = of_clients
        .chain(of_operators)
        .filter(|(kind, _)| named_kind.is_none_or(|named| named == *kind))
        .collect();

    match found[..] {
        [] => {
            let names = actions.iter().filter_map(|action| action.split(' ').next_back());
            Err(unknown("action", text, names.chain(AdminVerb::ALL.iter().map(|verb| verb.name()))))
        }
        [(_, action)] => Ok(action),
        [(first, _), (second, _), ..] => {
            Err(VerbError::Argument(format!("write `{first}:{whole}` or `{second}:{whole}`")))
        }
    }
}

/// `cloudlysis access check`: prints the decision and its steps. A denial is an error.
pub(super) fn check(arguments: &CheckArguments) -> Result<(), VerbError> {
    let (app, _) = application::check(&arguments.application.app_dir, &arguments.application.overrides())?;
    let id = arguments.id.as_deref().unwrap_or_default();
    let payload = arguments.payload.as_ref().map(Value::to_string).unwrap_or_default();
    let rights = rights(&app, arguments)?;
    let action = parse_action(&app, &arguments.action, id, payload.as_bytes())?;
    let requested = match &arguments.tenant {
        // The roles of `--as` apply to all tenants, so no grant selects one.
        None if arguments.caller.is_none() => Some(TenantId::default_tenant()),
        named => named.clone(),
    };

    let steps = access::explain(&app.roles, &rights, requested.as_ref(), &action);
    let decision = access::decide(&app.roles, &rights, requested.as_ref(), &action);
    let allowed = decision.as_ref().ok();
    let tenant = allowed.and_then(|allowed| allowed.tenant.as_ref());

    // `Some(None)` if a row was given, and the rules hide it.
    let Caller { fields: caller, claims, .. } = &rights.caller;
    let row = allowed.zip(arguments.row.clone()).map(|(allowed, row)| match &allowed.rows {
        // The last argument of `apply` counts gas, which is not needed here.
        Some(rules) => RowRules { rules, caller, claims, tenant: json!(tenant) }.apply(id, row, &mut 0),
        None => Some(row),
    });
    let is_row_hidden = row == Some(None);
    let denied = match &decision {
        Err(denied) => Some((denied.reason(), denied.to_string())),
        Ok(_) if is_row_hidden => Some(("row", "no condition is true for this row".to_owned())),
        Ok(_) => None,
    };
    let (reason, why) = denied.unzip();
    let row = row.flatten();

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
    if reason.is_some() { Err(VerbError::Denied) } else { Ok(()) }
}

/// `cloudlysis key new`: writes the key to a new file that only its owner can read, and prints its entry for the grants.
pub(super) fn key(KeyVerb::New { name, out, days }: KeyVerb) -> Result<(), VerbError> {
    let file = out.unwrap_or_else(|| format!("{name}.key").into());
    let (key, sha256) = new_key(&name);
    let created = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&file);
    let written = created.and_then(|mut file| writeln!(file, "{key}"));
    written.map_err(|error| {
        VerbError::Argument(format!("{}: {error}; choose another file with --out", file.display()))
    })?;

    progress(&format!("the key is in {}; its entry belongs under `keys` in the grants file", file.display()));
    let expires_at =
        days.map(|days| Wall::from_ms(Clock::default().now().wall.as_ms() + u64::from(days) * 86_400_000));
    let not_after = expires_at.map(|end| format!(", not_after: {}", end.rfc3339())).unwrap_or_default();
    print(&format!("  - {{ name: \"{name}\", sha256: \"{sha256}\"{not_after} }}"));
    Ok(())
}
