//! Deliveries of webhooks, as the gateway turns them into messages after it has checked their signature.

use cloudlysis_core::manifest::{WebhookDef, WebhookDelivery, WebhookMessage};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::id::{Name, TenantId};
use serde_json::{Map, Value};

/// The message for a delivery to this tenant; `None` if no case applies. If the scheme has the id of a delivery in a header,
/// and `headers` lacks it, `delivery_id` is used.
pub(crate) fn message(
    def: &WebhookDef,
    tenant: &TenantId,
    body: &Value,
    headers: &Value,
    delivery_id: &str,
) -> Result<Option<WebhookMessage>, String> {
    let mut received =
        Map::from_iter(def.verify.scheme.id_header().map(|name| (name.to_owned(), delivery_id.into())));
    for (name, value) in headers.as_object().into_iter().flatten() {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        if name.eq_ignore_ascii_case("svix-id") {
            received.insert("webhook-id".to_owned(), text.as_str().into());
        }
        received.insert(name.to_ascii_lowercase(), text.into());
    }

    let of_path = if def.verify.is_per_tenant() { tenant.clone() } else { TenantId::default_tenant() };
    let delivery = WebhookDelivery { body, headers: &received.into() };
    match def
        .message(&of_path, delivery, &mut Gas::new(GAS_MAX_DEFAULT))
        .map_err(|error| error.to_string())?
    {
        Some(message) if message.tenant != *tenant => Err(format!(
            "the delivery is for tenant `{}` instead of `{}`: see `tenant` in the manifest of the webhook",
            message.tenant.token(),
            tenant.token()
        )),
        message => Ok(message),
    }
}

pub(crate) fn command(webhook: &Name, message: &WebhookMessage) -> Command {
    let WebhookMessage { tenant, receiver, id, name, payload, message_id, kind: _ } = message.clone();
    Command {
        tenant,
        aggregate: receiver,
        id,
        name,
        payload,
        context: Context::generate(message_id.as_str()),
        command_id: message_id,
        record_refusal: true,
        precondition: None,
        caller: Some(format!("webhook:{webhook}")),
        read: None,
    }
}
