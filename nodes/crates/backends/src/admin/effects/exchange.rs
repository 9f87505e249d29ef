//! What an effect sends to its service, and what the service has answered.
//!
//! Nothing is stored for this. The ledger has the payload until the effect is settled. After that, payload and response
//! come from the history of its saga instance. The request is built again from the payload, by the definition that the effect uses.
//! That of a settled effect is unknown if its instance has an earlier pin.
//!
//! Secrets are never read here. The values of headers and the user in a URL are left out, because they can be credentials.
//!
//! Limits: the instance must be in the same store, and among the first [`SCANNED_MAX`](queries::SCANNED_MAX) open ones of
//! its tenant, or the last finished ones of all tenants. It must still have the work item in its row.

use crate::admin::timeline::{self, Step};
use cloudlysis_core::effect::queries::ListedEffect;
use cloudlysis_core::effect::{LedgerRow, Pins, keys, stored_definition};
use cloudlysis_core::manifest::{App, EffectDef, EffectRequest, SagaDef, SecretHeader};
use cloudlysis_core::program::contract::Target;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::saga::queries::{self, InstanceFilter, StatusFilter};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name};
use cloudlysis_core::{Halt, ReadTxn};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::sync::Arc;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Exchange {
    pub idempotency_key: String,
    /// Absent if the payload is no longer known, or its definition is unknown or cannot build a request from it.
    pub request: Option<ShownRequest>,
    /// What the saga has received, if that is known.
    pub response: Option<Value>,
    /// The instance that has requested it, if that is known.
    pub requested_by: Option<Requester>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Requester {
    pub saga: Name,
    pub correlation: EntityId,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ShownRequest {
    /// Only for HTTP.
    pub method: Option<String>,
    /// The URL, the subject, `builtin` or `worker`.
    pub target: String,
    /// The names of the headers in the manifest.
    pub headers: Vec<String>,
    pub body: Option<Value>,
}

impl Exchange {
    /// # Errors
    /// When a row cannot be read.
    pub fn of(txn: &dyn ReadTxn, app: &App, effect: &ListedEffect) -> Result<Self, Halt> {
        let ListedEffect { tenant, command_id, row } = effect;
        let requested_by = requester(txn, app, effect)?;

        let mut definition = definition_of(txn, app, row)?;
        let mut steps = Vec::new();
        if row.call.is_none()
            && let Some(Requester { saga, correlation }) = &requested_by
            && let Some(instance) = queries::show(txn, tenant, saga, correlation)?
        {
            steps = timeline::read(txn, (tenant, saga, correlation), &instance)?.steps;

            let is_own = |own: &Arc<SagaDef>| {
                own.hash == instance.definition || own.manifest_hash() == instance.definition
            };
            definition = definition.filter(|_| app.sagas.get(saga).is_some_and(is_own));
        }

        let payload = match &row.call {
            Some(call) => Some(call.payload.clone()),
            None => payload_in(&steps, command_id),
        };
        let response = row.response.as_ref().map(|response| response.payload.clone());
        Ok(Self {
            idempotency_key: keys::idempotency_key(tenant, command_id),
            request: definition
                .zip(payload)
                .and_then(|(definition, payload)| ShownRequest::build(&definition, effect, payload)),
            response: response.or_else(|| response_in(&steps, command_id)),
            requested_by,
        })
    }
}

/// The definition of the next attempt.
fn definition_of(txn: &dyn ReadTxn, app: &App, row: &LedgerRow) -> Result<Option<Arc<EffectDef>>, Halt> {
    let Some(current) = app.effects.get(&row.effect) else { return Ok(None) };
    let pins = Pins { current: app.pins(), ..Pins::default() };

    match pins.kept_definition(row, current) {
        Some(hash) => Ok(stored_definition(hash, txn)?.map(Arc::new)),
        None => Ok(Some(Arc::clone(current))),
    }
}

/// A settled effect no longer names its instance, so that is searched for.
fn requester(txn: &dyn ReadTxn, app: &App, effect: &ListedEffect) -> Result<Option<Requester>, Halt> {
    if let Some(call) = &effect.row.call {
        let waiting = call.saga.clone();
        return Ok(waiting.map(|waiting| Requester { saga: waiting.saga, correlation: waiting.correlation }));
    }

    for status in [Some(StatusFilter::Finished), None] {
        let filter = InstanceFilter {
            tenant: Some(effect.tenant.clone()),
            related_id: Some(effect.command_id.to_string()),
            open: status.is_none(),
            status,
            ..InstanceFilter::default()
        };
        if let Some(found) = queries::list(txn, &app.natives, &filter, b"", 1)?.instances.pop() {
            return Ok(Some(Requester { saga: found.saga, correlation: found.correlation }));
        }
    }
    Ok(None)
}

fn payload_in(steps: &[Step], id: &CommandId) -> Option<Value> {
    let mut requests = steps.iter().flat_map(|step| &step.requests);
    let request = requests.find(|request| request.id.as_ref() == Some(id))?;
    let Target::Effect { payload, .. } = &request.requested.work.target else { return None };
    Some(payload.clone())
}

fn response_in(steps: &[Step], id: &CommandId) -> Option<Value> {
    let mut own = steps.iter().filter(|step| step.work_id.as_ref() == Some(id));
    own.find_map(|step| step.event.as_ref()?.get("payload").cloned())
}

impl ShownRequest {
    fn build(definition: &EffectDef, effect: &ListedEffect, payload: Value) -> Option<Self> {
        let ListedEffect { tenant, command_id, row } = effect;
        let command = row.command(tenant, command_id, payload.clone());
        let request = definition.request(&command, &mut Gas::new(GAS_MAX_DEFAULT)).ok()?;

        let (method, body) = match &request {
            EffectRequest::Http(http) => (Some(http.method.to_owned()), http.body.clone()),
            EffectRequest::Nats(_) | EffectRequest::Job(_) => (None, request.body().cloned()),
            // Its body is the response.
            EffectRequest::Builtin(_) => (None, Some(payload)),
        };

        let plain = request.headers().iter().map(|(name, _)| name);
        let secret = definition.secret_headers().iter().map(|SecretHeader { name, .. }| name);
        let headers = plain.chain(secret).cloned().collect();
        Some(Self { method, target: without_user(request.target()), headers, body })
    }
}

/// Removes the user and the password from a URL.
fn without_user(target: &str) -> String {
    let Some((scheme, rest)) = target.split_once("://") else { return target.to_owned() };

    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host_at = authority.rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}://{}", &rest[host_at..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_has_no_user() {
        for (target, shown) in [
            ("https://ann:p@ss@example.org/a?to=b@c", "https://example.org/a?to=b@c"),
            ("https://example.org?to=b@c", "https://example.org?to=b@c"),
            ("payments.charge", "payments.charge"),
        ] {
            assert_eq!(without_user(target), shown);
        }
    }
}
