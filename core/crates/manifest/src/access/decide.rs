//! The one function that decides about every request: first its tenant, then a rule that allows it.

use super::caller::{CallerGrant, GrantedTenants, Rights};
use super::role::{DEPLOYER_ROLE, NODE_ROLE, Role, Roles, Rule};
use super::rows::RowRule;
use super::verb::{AdminVerb, Scope};
use super::{GAS_MAX, holds};
use crate::program::{Gas, ProgramError};
use cloudlysis_machine::wire::id::{Name, TenantId};
use serde_json::Value;
use std::fmt;
use std::sync::Arc;
use thiserror::Error;

/// A command or a signal.
#[derive(Clone, Copy, Debug)]
pub struct Message<'a> {
    /// The type of the aggregate, or the saga.
    pub receiver: &'a str,
    pub name: &'a str,
    pub id: &'a str,
    /// JSON; empty for null. It is parsed only if a rule has a condition.
    pub payload: &'a [u8],
}

#[derive(Clone, Copy, Debug)]
pub enum Action<'a> {
    Command(Message<'a>),
    /// A command of a saga or a schedule. Limits of tenants do not apply to it, so only [`NODE_ROLE`] may send it.
    RunnerCommand(Message<'a>),
    Signal(Message<'a>),
    Query {
        view: &'a str,
        /// It reads only rows whose ids it has.
        is_by_id: bool,
    },
    /// Reads the result of a saga that a command of the caller has started.
    Result {
        saga: &'a str,
    },
    /// A request of a worker.
    Job {
        effect: &'a str,
        step: JobStep,
    },
    /// A command or a signal from a webhook. Its signature allows it, and no role does.
    Webhook(Message<'a>),
    Admin(AdminVerb),
}

/// What a worker does. One rule allows all steps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobStep {
    Take,
    Heartbeat,
    /// It completes or fails the job.
    End,
}

impl Action<'_> {
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Command(_) | Self::RunnerCommand(_) => "command",
            Self::Signal(_) => "signal",
            Self::Query { .. } => "query",
            Self::Result { .. } => "result",
            Self::Job { .. } => "job",
            Self::Webhook(_) => "webhook",
            Self::Admin(_) => "admin",
        }
    }

    #[must_use]
    pub const fn scope(&self) -> Scope {
        match self {
            Self::Command(_)
            | Self::RunnerCommand(_)
            | Self::Signal(_)
            | Self::Query { .. }
            | Self::Result { .. }
            | Self::Job { step: JobStep::Heartbeat | JobStep::End, .. }
            | Self::Webhook(_) => Scope::Tenant,
            Self::Job { step: JobStep::Take, .. } => Scope::TenantOrAll,
            Self::Admin(verb) => verb.scope(),
        }
    }
}

/// As a role writes it: `order.place`.
impl fmt::Display for Action<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(message)
            | Self::RunnerCommand(message)
            | Self::Signal(message)
            | Self::Webhook(message) => {
                write!(f, "{}.{}", message.receiver, message.name)
            }
            Self::Query { view, .. } => f.write_str(view),
            Self::Result { saga } => f.write_str(saga),
            Self::Job { effect, .. } => f.write_str(effect),
            Self::Admin(verb) => f.write_str(verb.name()),
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct Allowed {
    /// `None` if the action concerns all tenants, or none.
    pub tenant: Option<TenantId>,
    /// The file and the line of a rule that allows the action.
    pub rule: Arc<str>,
    /// The rules of a query that may not read everything.
    pub rows: Option<Vec<Arc<RowRule>>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Denied {
    #[error("no grant applies to the caller")]
    NoGrant,
    #[error("the caller has several tenants, and the request names none")]
    TenantRequired,
    #[error("the caller has no grant for this tenant")]
    OtherTenant,
    #[error("the action concerns all tenants, and needs a grant with `tenants: all`")]
    NeedsAllTenants,
    #[error("no role of the caller allows the action")]
    NoRule,
    #[error("the condition of the rule is not true")]
    Condition,
}

impl Denied {
    /// The name in the audit log and in metrics.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::NoGrant => "no_grant",
            Self::TenantRequired => "tenant_required",
            Self::OtherTenant => "other_tenant",
            Self::NeedsAllTenants => "needs_all_tenants",
            Self::NoRule => "no_rule",
            Self::Condition => "condition",
        }
    }
}

/// What one role says about an action.
enum Verdict<'r> {
    NoRule,
    Allows(&'r Arc<str>),
    AllowsRows(&'r Arc<str>, &'r Arc<RowRule>),
    False(&'r Arc<str>),
    Failed(&'r Arc<str>, ProgramError),
}

/// Decides whether a caller may perform an action. `requested` is the tenant that the request names.
///
/// # Errors
/// Why the action is denied.
pub fn decide(
    roles: &Roles,
    rights: &Rights,
    requested: Option<&TenantId>,
    action: &Action<'_>,
) -> Result<Allowed, Denied> {
    let tenant = choose_tenant(rights, requested, action.scope())?;
    let allowed = |rule: &Arc<str>, rows| Allowed { tenant: tenant.cloned(), rule: Arc::clone(rule), rows };

    // A role that allows the whole action decides at once. Rules that allow only some rows add up.
    let mut denied = Denied::NoRule;
    let mut first_rule = None;
    let mut rows = Vec::new();
    for (_, verdict) in verdicts(roles, rights, tenant, action) {
        match verdict {
            Verdict::NoRule => {}
            Verdict::Allows(rule) => return Ok(allowed(rule, None)),
            Verdict::AllowsRows(origin, rule) => {
                first_rule.get_or_insert(origin);
                if !rows.iter().any(|known| Arc::ptr_eq(known, rule)) {
                    rows.push(Arc::clone(rule));
                }
            }
            Verdict::False(_) | Verdict::Failed(..) => denied = Denied::Condition,
        }
    }

    match first_rule {
        Some(rule) => Ok(allowed(rule, Some(rows))),
        None => Err(denied),
    }
}

/// Whether a caller may use a verb for a tenant. Without one, the caller must be allowed to use it for each tenant.
#[must_use]
pub fn may_use(roles: &Roles, rights: &Rights, tenant: Option<&TenantId>, verb: AdminVerb) -> bool {
    let action = Action::Admin(verb);
    verdicts(roles, rights, tenant, &action).any(|(_, verdict)| matches!(verdict, Verdict::Allows(_)))
}

/// The steps of [`decide`], one line for each grant and each role. They can quote the payload.
#[must_use]
pub fn explain(
    roles: &Roles,
    rights: &Rights,
    requested: Option<&TenantId>,
    action: &Action<'_>,
) -> Vec<String> {
    let mut lines = rights.not_granted.clone();
    lines.extend(rights.granted.iter().map(|CallerGrant { origin, roles, tenants }| {
        let roles: Vec<&str> = roles.iter().map(Name::as_str).collect();
        format!("{origin}: grants {} for {tenants}", roles.join(", "))
    }));

    let Ok(tenant) = choose_tenant(rights, requested, action.scope()) else { return lines };
    lines.extend(verdicts(roles, rights, tenant, action).map(|(role, verdict)| match verdict {
        Verdict::NoRule => format!("role {role} has no rule for {action}"),
        Verdict::Allows(origin) => format!("{origin}: role {role} allows it"),
        Verdict::AllowsRows(origin, rule) => format!("{origin}: role {role} allows {rule}"),
        Verdict::False(origin) => format!("{origin}: the condition of role {role} is false"),
        Verdict::Failed(origin, error) => format!("{origin}: the condition of role {role}: {error}"),
    }));
    lines
}

/// The tenant for which the action runs; `None` if it concerns all tenants, or none.
fn choose_tenant<'t>(
    rights: &'t Rights,
    requested: Option<&'t TenantId>,
    scope: Scope,
) -> Result<Option<&'t TenantId>, Denied> {
    if rights.granted.is_empty() {
        return Err(Denied::NoGrant);
    }

    let has_grant_for = |tenant| rights.granted.iter().any(|grant| grant.tenants.includes(tenant));
    // `None` stands for all tenants: only a grant with `tenants: all` includes it.
    let has_all_tenants = || has_grant_for(None);
    match (scope, requested) {
        (Scope::Application, _) => Ok(None),
        (Scope::Installation, _) if has_all_tenants() => Ok(None),
        (Scope::Installation, _) => Err(Denied::NeedsAllTenants),
        (Scope::Tenant | Scope::TenantOrAll, Some(_)) if has_grant_for(requested) => Ok(requested),
        (Scope::Tenant | Scope::TenantOrAll, Some(_)) => Err(Denied::OtherTenant),
        (Scope::TenantOrAll, None) if has_all_tenants() => Ok(None),
        (Scope::Tenant | Scope::TenantOrAll, None) => {
            rights.only_tenant().map(Some).ok_or(Denied::TenantRequired)
        }
    }
}

impl Rights {
    /// The tenant of a caller that has exactly one.
    #[must_use]
    pub fn only_tenant(&self) -> Option<&TenantId> {
        let mut only = None;
        for grant in &self.granted {
            let GrantedTenants::Only(tenants) = &grant.tenants else { return None };
            for tenant in tenants {
                let first = *only.get_or_insert(tenant);
                if tenant != first {
                    return None;
                }
            }
        }
        only
    }
}

/// The verdicts of the roles that the caller has for this tenant.
fn verdicts<'a>(
    roles: &'a Roles,
    rights: &'a Rights,
    tenant: Option<&'a TenantId>,
    action: &'a Action<'a>,
) -> impl Iterator<Item = (&'a Name, Verdict<'a>)> {
    let applies =
        move |grant: &&CallerGrant| action.scope() == Scope::Application || grant.tenants.includes(tenant);
    let is_for_runners =
        matches!(action, Action::Command(_) | Action::RunnerCommand(_) | Action::Query { .. });
    let is_for_deployers = matches!(action, Action::Admin(verb) if verb.is_only_for_deployers() || *verb == AdminVerb::VersionList);
    rights.granted.iter().filter(applies).flat_map(move |grant| {
        grant.roles.iter().map(move |name| match roles.get(name) {
            Some(role) => (name, verdict(role, rights, tenant, action)),
            // The role of runners is built in, so it is not among the roles of the application.
            None if is_for_runners && name.as_str() == NODE_ROLE => (name, Verdict::Allows(&grant.origin)),
            None if is_for_deployers && name.as_str() == DEPLOYER_ROLE => {
                (name, Verdict::Allows(&grant.origin))
            }
            None => (name, Verdict::NoRule),
        })
    })
}

/// What one role of the application says about an action. None of these roles can allow the command of a runner.
fn verdict<'r>(
    role: &'r Role,
    rights: &Rights,
    tenant: Option<&TenantId>,
    action: &Action<'_>,
) -> Verdict<'r> {
    let (rules, message) = match action {
        Action::Command(message) => (&role.commands, message),
        Action::Signal(message) => (&role.signals, message),
        Action::RunnerCommand(_) | Action::Webhook(_) => return Verdict::NoRule,
        Action::Job { effect, .. } => return role.jobs.get(*effect).map_or(Verdict::NoRule, Verdict::Allows),
        Action::Result { saga } => return role.results.get(*saga).map_or(Verdict::NoRule, Verdict::Allows),
        Action::Admin(verb) => return role.admin.get(verb).map_or(Verdict::NoRule, Verdict::Allows),
        Action::Query { view, is_by_id } => {
            return match role.views.get(*view).filter(|(_, rule)| *is_by_id || rule.allows_lists) {
                None => Verdict::NoRule,
                Some((origin, rule)) if rule.shows_everything() => Verdict::Allows(origin),
                Some((origin, rule)) => Verdict::AllowsRows(origin, rule),
            };
        }
    };

    match rules.get(message.receiver).and_then(|rules| rules.get(message.name)) {
        Some(rule) => verdict_of_rule(rule, message, rights, tenant),
        None => Verdict::NoRule,
    }
}

/// Evaluates the condition of a rule for a command or a signal. A payload that is not JSON makes it false.
fn verdict_of_rule<'r>(
    rule: &'r Rule,
    message: &Message<'_>,
    rights: &Rights,
    tenant: Option<&TenantId>,
) -> Verdict<'r> {
    let Some(condition) = &rule.when else { return Verdict::Allows(&rule.origin) };

    let payload = if message.payload.is_empty() { b"null" } else { message.payload };
    let Ok(payload) = serde_json::from_slice::<Value>(payload) else { return Verdict::False(&rule.origin) };
    let tenant = Value::from(tenant.map(TenantId::as_str));
    let id = Value::from(message.id);
    let caller = &rights.caller;
    let inputs = [
        ("caller", &caller.fields),
        ("claims", &caller.claims),
        ("tenant", &tenant),
        ("id", &id),
        ("payload", &payload),
    ];

    match holds(condition, &inputs, &mut Gas::new(GAS_MAX)) {
        Ok(true) => Verdict::Allows(&rule.origin),
        Ok(false) => Verdict::False(&rule.origin),
        Err(error) => Verdict::Failed(&rule.origin, error),
    }
}
