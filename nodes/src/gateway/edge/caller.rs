//! `GET /v1/me`: what the caller may do for the tenant of the request. The console shows only these actions.
//!
//! Each right is found by the function that decides about requests, so the two cannot differ.

use super::{Access, Identity, Incoming};
use crate::gateway::context;
use crate::problem::Problem;
use axum::Json;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use cloudlysis_core::access::{Action, AdminVerb, Denied, GrantedTenants, Message, Rights, Scope, decide};
use cloudlysis_core::wire::id::TenantId;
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

impl Incoming {
    pub(in crate::gateway) fn describe_caller(&self, request: &Parts) -> Result<Response, Problem> {
        let (gateway, requested) = (&*self.gateway, context::tenant(&request.headers)?);
        let (app, default_tenant) = ((gateway.app)(), TenantId::default_tenant());
        let rights = match &self.identity {
            Identity::Known(rights) => Some(&**rights),
            Identity::Anonymous | Identity::Unknown(_) => None,
        };
        let (is_operator, accepts_token) = match &gateway.access {
            Access::Open(None) => (false, false),
            Access::Open(Some(guard)) => match guard.check(&request.headers, &request.extensions) {
                // A wrong token is denied and logged here too. Otherwise tokens could be tried without a trace.
                Err(fault) if request.headers.contains_key(AUTHORIZATION) => {
                    return Err(self.deny(fault.into()));
                }
                checked => (checked.is_ok(), guard.requires_credentials()),
            },
            Access::Rules { .. } => (false, true),
        };
        let tenants = rights.and_then(tenants);
        let allows = |action: Action<'_>| {
            let needs_operator = matches!(action, Action::Admin(verb) if super::is_for_operators(verb));
            let Some(rights) = rights.filter(|_| needs_operator || self.is_enforced()) else {
                return is_operator || !needs_operator;
            };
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
        let views = app.projections.keys().map(|view| Action::Query { view: view.as_str() });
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
            "development": gateway.has_all_nodes(),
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
