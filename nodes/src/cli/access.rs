//! The arguments of `cloudlysis access` and `cloudlysis key`.

use super::ApplicationArguments;
use clap::{ArgGroup, Args, Subcommand};
use cloudlysis_core::access::Impersonation;
use cloudlysis_core::wire::id::{Name, TenantId};
use serde_json::Value;
use std::path::PathBuf;

#[derive(Debug, Subcommand)]
pub enum AccessVerb {
    /// Decide about one action as a gateway would, and show the grants and rules that decide.
    ///
    /// It reads only files. The exit code is 0 if the action is allowed, and 5 if it is denied.
    Check(CheckArguments),
}

#[derive(Clone, Debug, Default, Args)]
pub struct ActAs {
    /// Act as a user with these roles, so that their access rules apply. Only `dev` allows it.
    #[arg(help_heading = super::COMMON, long = "as", value_name = "ROLES", value_delimiter = ',')]
    roles: Vec<String>,
    /// With --as: the id of the user, or the whole name of a caller, such as `staff:anna` or `key:ci`.
    #[arg(help_heading = super::COMMON, long, requires = "roles")]
    user: Option<String>,
    /// With --as: the claims of the user's token, as a JSON object.
    #[arg(help_heading = super::COMMON, long, requires = "roles", value_parser = parse_object)]
    claims: Option<Value>,
}

impl ActAs {
    /// `None` without `--as`.
    #[must_use]
    pub fn impersonation(&self) -> Option<Impersonation> {
        let claims = self.claims.as_ref().and_then(Value::as_object).cloned().unwrap_or_default();
        (!self.roles.is_empty()).then(|| Impersonation {
            roles: self.roles.clone(),
            user: self.user.clone(),
            claims,
        })
    }
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("who").required(true).args(["roles", "caller"])))]
pub struct CheckArguments {
    /// A command (`order.place`), a signal (`checkout.hurry`), a view, or an operator verb (`saga.kill`).
    ///
    /// If a name has several meanings, begin it with `command:`, `signal:`, `view:` or `admin:`.
    pub action: String,
    #[command(flatten)]
    pub application: ApplicationArguments,
    /// Ask for any caller who has these roles.
    #[arg(long = "as", value_name = "ROLES", value_delimiter = ',', conflicts_with = "access")]
    pub roles: Vec<Name>,
    /// Ask for this caller: `key:NAME`, `certificate:NAME` or `ISSUER:SUBJECT`, as in the audit log.
    #[arg(long, requires = "access")]
    pub caller: Option<String>,
    /// Grants file.
    #[arg(long, value_name = "FILE")]
    pub access: Option<PathBuf>,
    /// Claims of the caller's token, as a JSON object. With --as, its `sub` is `caller.id`.
    #[arg(long, default_value = "{}", value_parser = parse_object)]
    pub claims: Value,
    /// Tenant that the request names; `_` is the default tenant.
    #[arg(long, value_parser = parse_tenant)]
    pub tenant: Option<TenantId>,
    /// Id of the aggregate, the saga instance or the row.
    #[arg(long)]
    pub id: Option<String>,
    /// Payload of the command or the signal, as JSON.
    #[arg(long, value_parser = str::parse::<Value>)]
    pub payload: Option<Value>,
    /// A row of the view, as JSON: show what the caller sees of it.
    #[arg(long, value_parser = str::parse::<Value>)]
    pub row: Option<Value>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

fn parse_object(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(text).map(Value::Object)
}

fn parse_tenant(text: &str) -> Result<TenantId, &'static str> {
    TenantId::from_token(text).ok_or("expected at most 64 letters, digits, `_` and `-`")
}

#[derive(Debug, Subcommand)]
pub enum KeyVerb {
    /// Write a new API key to a file, and print its entry for `keys` in the grants file.
    New {
        /// Name of the key, which grants refer to.
        name: Name,
        /// File for the key; by default, NAME.key. It must not exist.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Number of days for which the key is valid; by default, it does not expire.
        #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
        days: Option<u16>,
    },
}
