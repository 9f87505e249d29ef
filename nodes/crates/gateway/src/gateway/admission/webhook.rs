//! The authentication of webhooks. A valid signature makes the webhook the caller of its request.

use super::{Gateway, Identity, Incoming};
use crate::gateway::audit::{Decision, Record};
use crate::gateway::hooks::FailedDeliveries;
use axum::http::StatusCode;
use cloudlysis_core::manifest::{Scheme, WebhookDef};
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_io_nats::secrets::{CredentialError, KeyEncoding};
use cloudlysis_process::problem::Problem;
use std::sync::Arc;
use std::time::Instant;
use thiserror::Error;

const CODE: &str = "invalid_signature";

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(in crate::gateway) enum SignatureError {
    #[error("the header `{0}` is missing")]
    MissingHeader(String),
    #[error("no signature matches the body and a key")]
    Mismatch,
    #[error("the signed time is not within {tolerance_s} s of the gateway's time")]
    OutOfTime { tolerance_s: u64 },
    #[error("the signed time must be seconds or milliseconds since 1970, or RFC 3339")]
    UnreadableTime,
    /// Only the audit log has this reason. The response must not show which tenants exist.
    #[error("{0}")]
    NoKey(String),
}

impl Gateway {
    fn keys_of(&self, webhook: &WebhookDef, tenant: &TenantId) -> Result<Vec<Vec<u8>>, CredentialError> {
        let is_base64 = webhook.verify.scheme == Scheme::StandardWebhooks;
        let encoding = if is_base64 { KeyEncoding::Base64 } else { KeyEncoding::Text };
        self.secrets.keys(tenant, &webhook.verify.secret, encoding)
    }

    /// The warnings of `/ready` about keys that cannot be used, and about deliveries that have failed.
    pub(super) fn webhook_warnings(&self) -> Vec<String> {
        let mut warnings = self.failed_deliveries.warnings(Instant::now());
        for webhook in (self.app)().webhooks.values().filter(|webhook| !webhook.verify.is_per_tenant()) {
            if let Err(error) = self.keys_of(webhook, &TenantId::default_tenant()) {
                warnings.push(format!("webhook `{}` refuses all deliveries: {error}", webhook.name));
            }
        }
        warnings
    }
}

impl Incoming {
    pub(in crate::gateway) fn failed_deliveries(&self) -> &FailedDeliveries {
        &self.gateway.failed_deliveries
    }

    pub(in crate::gateway) fn webhook(&self, name: &Name) -> Option<Arc<WebhookDef>> {
        (self.gateway.app)().webhooks.get(name).cloned()
    }

    /// The same request with the webhook as its caller, if `verify` accepts it with the keys of the tenant.
    pub(in crate::gateway) fn as_webhook(
        &self,
        webhook: &WebhookDef,
        tenant: &TenantId,
        verify: impl Fn(&[Vec<u8>]) -> Result<(), SignatureError>,
    ) -> Result<Self, Problem> {
        let keys = self.gateway.keys_of(webhook, tenant);
        let keys = keys.map_err(|error| SignatureError::NoKey(error.to_string()));
        let Err(error) = keys.and_then(|keys| verify(&keys)) else {
            let identity = Identity::Webhook(format!("webhook:{}", webhook.name).into());
            return Ok(Self { identity, ..self.clone() });
        };

        let record = Record { tenant: Some(tenant), ..self.record(&webhook.name) };
        self.gateway.audit.write(&record, Decision::Denied(CODE, &error.to_string()));

        let shown = match error {
            SignatureError::NoKey(_) => verify(&[]).err().unwrap_or(SignatureError::Mismatch),
            SignatureError::MissingHeader(_)
            | SignatureError::Mismatch
            | SignatureError::UnreadableTime
            | SignatureError::OutOfTime { .. } => error,
        };
        Err(Problem::new(StatusCode::UNAUTHORIZED, CODE, shown.to_string()))
    }

    /// The same request, as if it had arrived now.
    pub(in crate::gateway) fn repeated(&self) -> Self {
        Self { started: tokio::time::Instant::now(), ..self.clone() }
    }

    /// Whether errors must not quote values, because the application has personal fields.
    pub(in crate::gateway) fn hides_values(&self) -> bool {
        (self.gateway.app)().aggregates.values().any(|aggregate| aggregate.hides_values)
    }

    pub(in crate::gateway) const fn is_from_webhook(&self) -> bool {
        matches!(self.identity, Identity::Webhook(_))
    }
}
