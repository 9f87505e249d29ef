//! `GET /v1/me`: what the caller may do for the tenant of the request. The console shows only these actions.
//!
//! Each right is found by the function that decides about requests, so the two cannot differ.

use super::{Access, Identity, Incoming};
use axum::Json;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use cloudlysis_core::access::{Action, AdminVerb, Denied, GrantedTenants, Message, Rights, Scope, decide};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::context;
use cloudlysis_process::problem::Problem;
use serde_json::json;
use std::collections::BTreeSet;

/// `None` if the caller has all tenants.
fn tenants(rights: &Rights) -> Option<BTreeSet<&TenantId>> {
    rights.granted.iter().try_fold(BTreeSet::new(), |mut all, grant| match &grant.tenants {
        GrantedTenants::All => None,
        GrantedTenants::Only(tenants) => {
            all.extend(tenants);
            Some(all)
        }
    })
}

/// What the check of the admin token has found.
struct AdminTokenCheck {
    /// The caller is an operator without any rule.
    is_operator: bool,
    /// The gateway accepts tokens.
    accepts_token: bool,
}

impl Incoming {
    /// Checks the admin token, which counts only without access rules. Accepts a missing token, and refuses a wrong one.
    fn check_admin_token(&self, request: &Parts) -> Result<AdminTokenCheck, Problem> {
        match &self.gateway.access {
            Access::Open(None) => Ok(AdminTokenCheck { is_operator: false, accepts_token: false }),
            Access::Open(Some(guard)) => match guard.check(&request.headers, &request.extensions) {
                // A wrong token is denied and logged here too. Otherwise tokens could be tried without a trace.
                Err(error) if request.headers.contains_key(AUTHORIZATION) => Err(self.deny(error.into())),
                checked => Ok(AdminTokenCheck {
                    is_operator: checked.is_ok(),
                    accepts_token: guard.requires_credentials(),
                }),
            },
            Access::Rules { .. } => Ok(AdminTokenCheck { is_operator: false, accepts_token: true }),
        }
    }

    /// The response to `GET /v1/me`: who the caller is, and which verbs, commands and views they may use.
    pub(in crate::gateway) fn describe_caller(&self, request: &Parts) -> Result<Response, Problem> {
        let gateway = &*self.gateway;
        let requested = context::tenant(&request.headers)?;
        let app = (gateway.app)();
        let AdminTokenCheck { is_operator, accepts_token } = self.check_admin_token(request)?;
        let rights = match &self.identity {
            Identity::Known(rights) => Some(&**rights),
            Identity::Anonymous | Identity::Unknown(_) | Identity::Unverified | Identity::Webhook(_) => None,
        };
        let tenants = rights.and_then(tenants);

        let default_tenant = TenantId::default_tenant();
        let allows = |action: Action<'_>| {
            let needs_operator = matches!(action, Action::Admin(verb) if super::is_for_operators(verb));
            let do_rules_decide = needs_operator || self.is_enforced();
            let rights = match rights {
                Some(rights) if do_rules_decide => rights,
                // Without rules, only the verbs for operators are restricted.
                Some(_) | None => return is_operator || !needs_operator,
            };

            // If a caller with all tenants names none, the default tenant stands for any.
            let any_tenant =
                (tenants.is_none() && action.scope() == Scope::Tenant).then_some(&default_tenant);
            // A condition depends on the payload, so it may be true for some commands.
            matches!(
                decide(&app.roles, rights, requested.as_ref().or(any_tenant), &action),
                Ok(_) | Err(Denied::Condition)
            )
        };

        let commands = app.aggregates.iter().flat_map(|(kind, definition)| {
            let message = move |name| Message { receiver: kind.as_str(), name, id: "", payload: b"" };
            definition.commands.keys().map(move |name| Action::Command(message(name.as_str())))
        });
        let views = app.projections.keys().map(|view| Action::Query { view: view.as_str(), is_by_id: true });
        let verbs = AdminVerb::ALL.iter().copied().map(Action::Admin);
        let allowed = |actions: Vec<Action<'_>>| {
            actions
                .into_iter()
                .filter(|action| allows(*action))
                .map(|action| action.to_string())
                .collect::<Vec<_>>()
        };

        let caller = json!({
            "application": app.name,
            "development": gateway.is_dev,
            "can_act_as": Vec::from_iter(app.roles.keys().filter(|_| gateway.allows_impersonation())),
            "clock_ahead_ms": cloudlysis_io_nats::clock::skipped_ms(),
            "read_only": gateway.is_console_read_only,
            "accepts_token": accepts_token,
            "caller": self.caller(),
            "tenants": tenants,
            "verbs": allowed(verbs.collect()),
            "commands": allowed(commands.collect()),
            "views": allowed(views.collect()),
        });
        Ok(Json(caller).into_response())
    }
}
