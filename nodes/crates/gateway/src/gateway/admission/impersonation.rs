//! Impersonation: in `dev`, a header says who the caller is.
//!
//! It is accepted only without a grants file, where everybody may send all commands and read all views. It never replaces the
//! admin token. But an aggregate that checks `command.caller` believes it.

use super::{Access, Gateway, Identity, Incoming};
use axum::http::{HeaderMap, StatusCode};
use cloudlysis_core::access::{Action, Impersonation, Rights, explain};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::context::ACT_AS_HEADER;
use cloudlysis_process::problem::Problem;
use std::fmt::Display;
use std::sync::Arc;

impl Gateway {
    pub(super) const fn allows_impersonation(&self) -> bool {
        self.is_dev && matches!(self.access, Access::Open(_))
    }
}

impl Incoming {
    pub(super) fn is_impersonated(&self) -> bool {
        self.gateway.allows_impersonation() && matches!(self.identity, Identity::Known(_))
    }

    /// Tells a developer what each role says about a denied action. Other callers learn nothing.
    pub(super) fn with_verdicts(
        &self,
        denial: Problem,
        rights: &Rights,
        tenant: Option<&TenantId>,
        action: &Action<'_>,
    ) -> Problem {
        if !self.is_impersonated() {
            return denial;
        }
        let steps = explain(&(self.gateway.app)().roles, rights, tenant, action);
        let verdicts = steps[rights.granted.len()..].join("; ");
        Problem::new(
            StatusCode::FORBIDDEN,
            "forbidden",
            format!("{} {} ({verdicts})", action.kind(), denial.detail()),
        )
    }

    /// `Anonymous` without the header.
    pub(super) fn impersonated(&self, headers: &HeaderMap) -> Result<Identity, Problem> {
        let Some(value) = headers.get(ACT_AS_HEADER) else { return Ok(Identity::Anonymous) };
        if !self.gateway.allows_impersonation() {
            let detail = "only `cloudlysis dev` without --access lets a caller act as another user";
            return Err(self.deny(Problem::new(StatusCode::FORBIDDEN, "forbidden", detail)));
        }

        let wanted: Impersonation = serde_json::from_slice(value.as_bytes()).map_err(invalid)?;
        let rights = wanted.rights("dev", &(self.gateway.app)().roles).map_err(invalid)?;
        Ok(Identity::Known(Arc::new(rights)))
    }
}

fn invalid(error: impl Display) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "invalid_act_as", format!("{ACT_AS_HEADER}: {error}"))
}
