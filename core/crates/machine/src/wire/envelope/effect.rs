//! Effect commands and effect results.
//!
//! A command contains its effect, its payload, and a reference to the saga instance that waits for it. The result contains
//! the same reference, so it can be routed to the instance without a lookup table.

use super::{DecodeError, agree};
use crate::wire::context::{BodyContext, Context};
use crate::wire::headers::Headers;
use crate::wire::id::{CommandId, EntityId, Name, TenantId};
use crate::wire::subject::Route;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The saga instance and the work item that wait for a result.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SagaRef {
    pub saga: Name,
    /// The correlation id of the instance.
    pub correlation: EntityId,
    pub work: Name,
}

/// The version of an effect for which a payload was written.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EffectPin {
    /// The pin of the saga or the schedule. While that is current, the call follows the current definition.
    pub id: String,
    /// The hash of the definition that the pin has.
    pub definition: String,
}

/// A request to call a service once.
#[derive(Clone, PartialEq, Debug)]
pub struct EffectCommand {
    pub tenant: TenantId,
    pub effect: Name,
    /// The permanent id of the command. It is also the idempotency key that the service receives.
    pub command_id: CommandId,
    pub payload: Value,
    /// The work item that waits for the result.
    pub saga: Option<SagaRef>,
    /// The saga has a compensation for this effect, and runs it if the effect may have been carried out.
    pub can_be_undone: bool,
    /// The sender was lost or restored, and may have requested this effect before.
    pub maybe_called: bool,
    /// The sender is being rebuilt, and has read a value that may have changed. So it may not have wanted this effect before.
    pub follows_read: bool,
    /// `None` if another producer or an earlier release has sent it.
    pub pin: Option<EffectPin>,
    /// When the effect was requested, RFC 3339.
    pub timestamp: Option<String>,
    pub context: Context,
}

/// The outcome of an effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EffectOutcome {
    /// The effect was carried out.
    Succeeded,
    /// The effect was definitely refused.
    Failed,
}

/// The result of an effect, for the saga instance that waits for it and for any other subscriber.
#[derive(Clone, PartialEq, Debug)]
pub struct EffectResult {
    pub tenant: TenantId,
    pub effect: Name,
    /// The command that this result belongs to.
    pub command_id: CommandId,
    pub outcome: EffectOutcome,
    /// The effect failed, but an earlier attempt may have been carried out.
    pub in_doubt: bool,
    /// The effect has kept a definition that is replaced, so the payload need not match the current schema.
    pub earlier_definition: bool,
    /// The body of the response was too large, or was not text. The payload has `null` in its place.
    pub body_lost: bool,
    /// The response of the service.
    pub payload: Value,
    /// The work item that waits for the result.
    pub saga: Option<SagaRef>,
    /// When the effect finished, RFC 3339.
    pub timestamp: Option<String>,
    pub context: Context,
}

#[derive(Serialize, Deserialize, Default)]
struct Metadata {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    saga: Option<SagaRef>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    can_be_undone: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    maybe_called: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    follows_read: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pin: Option<EffectPin>,
    #[serde(flatten)]
    context: BodyContext,
}

#[derive(Serialize, Deserialize)]
struct CommandWire {
    #[serde(default)]
    tenant_id: Option<String>,
    #[serde(default)]
    command_id: Option<String>,
    #[serde(default)]
    effect_name: Option<String>,
    #[serde(default)]
    payload: Value,
    #[serde(default)]
    metadata: Metadata,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timestamp: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct ResultWire {
    #[serde(default)]
    tenant_id: Option<String>,
    #[serde(default)]
    command_id: Option<String>,
    #[serde(default)]
    effect_name: Option<String>,
    result_type: EffectOutcome,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    in_doubt: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    earlier_definition: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    body_lost: bool,
    #[serde(default)]
    payload: Value,
    #[serde(default)]
    metadata: Metadata,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timestamp: Option<String>,
}

impl EffectCommand {
    #[must_use]
    pub fn route(&self) -> Route {
        Route::Effect {
            tenant: self.tenant.clone(),
            effect: self.effect.clone(),
            command: self.command_id.clone(),
        }
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let wire = CommandWire {
            tenant_id: Some(self.tenant.to_string()),
            command_id: Some(self.command_id.to_string()),
            effect_name: Some(self.effect.to_string()),
            payload: self.payload.clone(),
            metadata: Metadata {
                saga: self.saga.clone(),
                can_be_undone: self.can_be_undone,
                maybe_called: self.maybe_called,
                follows_read: self.follows_read,
                pin: self.pin.clone(),
                context: BodyContext::default(),
            },
            timestamp: self.timestamp.clone(),
        };
        serde_json::to_vec(&wire).expect("JSON values serialise")
    }

    /// Parses a message. `position` is its `stream:sequence`, from which a missing correlation id is derived.
    ///
    /// # Errors
    /// [`DecodeError`] when the message is not an effect command, or contradicts its subject.
    pub fn decode(
        subject: &str,
        headers: &Headers,
        body: &[u8],
        position: &str,
    ) -> Result<Self, DecodeError> {
        let Some(Route::Effect { tenant, effect, command }) = Route::parse(subject) else {
            return Err(DecodeError::Subject { envelope: "effect command", subject: subject.to_owned() });
        };
        let wire: CommandWire =
            serde_json::from_slice(body).map_err(|error| DecodeError::malformed("effect command", &error))?;
        agree_with_subject(
            [&wire.tenant_id, &wire.effect_name, &wire.command_id],
            &tenant,
            &effect,
            &command,
        )?;

        Ok(Self {
            tenant,
            effect,
            command_id: command,
            payload: wire.payload,
            can_be_undone: wire.metadata.can_be_undone,
            maybe_called: wire.metadata.maybe_called,
            follows_read: wire.metadata.follows_read,
            pin: wire.metadata.pin,
            saga: wire.metadata.saga,
            timestamp: wire.timestamp,
            context: Context::of_message(headers, wire.metadata.context.texts(), position),
        })
    }
}

impl EffectResult {
    #[must_use]
    pub fn route(&self) -> Route {
        Route::EffectResult {
            tenant: self.tenant.clone(),
            effect: self.effect.clone(),
            command: self.command_id.clone(),
        }
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let wire = ResultWire {
            tenant_id: Some(self.tenant.to_string()),
            command_id: Some(self.command_id.to_string()),
            effect_name: Some(self.effect.to_string()),
            result_type: self.outcome,
            in_doubt: self.in_doubt,
            earlier_definition: self.earlier_definition,
            body_lost: self.body_lost,
            payload: self.payload.clone(),
            metadata: Metadata { saga: self.saga.clone(), ..Metadata::default() },
            timestamp: self.timestamp.clone(),
        };
        serde_json::to_vec(&wire).expect("JSON values serialise")
    }

    /// Parses a message. `position` is its `stream:sequence`, from which a missing correlation id is derived.
    ///
    /// # Errors
    /// [`DecodeError`] when the message is not an effect result, or contradicts its subject.
    pub fn decode(
        subject: &str,
        headers: &Headers,
        body: &[u8],
        position: &str,
    ) -> Result<Self, DecodeError> {
        let Some(Route::EffectResult { tenant, effect, command }) = Route::parse(subject) else {
            return Err(DecodeError::Subject { envelope: "effect result", subject: subject.to_owned() });
        };
        let wire: ResultWire =
            serde_json::from_slice(body).map_err(|error| DecodeError::malformed("effect result", &error))?;
        agree_with_subject(
            [&wire.tenant_id, &wire.effect_name, &wire.command_id],
            &tenant,
            &effect,
            &command,
        )?;

        Ok(Self {
            tenant,
            effect,
            command_id: command,
            outcome: wire.result_type,
            in_doubt: wire.in_doubt,
            earlier_definition: wire.earlier_definition,
            body_lost: wire.body_lost,
            payload: wire.payload,
            saga: wire.metadata.saga,
            timestamp: wire.timestamp,
            context: Context::of_message(headers, wire.metadata.context.texts(), position),
        })
    }
}

/// Checks the tenant, the effect and the command id of a body, where it has them, against those of the subject.
fn agree_with_subject(
    body: [&Option<String>; 3],
    tenant: &TenantId,
    effect: &Name,
    command: &CommandId,
) -> Result<(), DecodeError> {
    let [tenant_id, effect_name, command_id] = body.map(Option::as_deref);
    agree("tenant_id", tenant_id, tenant.as_str())?;
    agree("effect_name", effect_name, effect.as_str())?;
    agree("command_id", command_id, command.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_results_keep_their_saga_reference() {
        let name = |raw| Name::parse(raw).expect("name");
        let command = EffectCommand {
            tenant: TenantId::parse("acme").expect("tenant"),
            effect: name("charge"),
            command_id: CommandId::parse("w-1").expect("id"),
            payload: serde_json::json!({ "cents": 5 }),
            saga: Some(SagaRef {
                saga: name("checkout"),
                correlation: EntityId::parse("o-1").expect("id"),
                work: name("charge"),
            }),
            can_be_undone: true,
            maybe_called: false,
            follows_read: false,
            pin: Some(EffectPin { id: "p".to_owned(), definition: "d".to_owned() }),
            timestamp: None,
            context: Context::generate("t"),
        };
        let headers = command.context.headers(&command.tenant);
        let subject = command.route().subject();
        assert_eq!(
            EffectCommand::decode(subject.as_str(), &headers, &command.encode(), "p"),
            Ok(command.clone())
        );
        let result = EffectResult {
            tenant: command.tenant.clone(),
            effect: command.effect.clone(),
            command_id: command.command_id.clone(),
            outcome: EffectOutcome::Failed,
            in_doubt: true,
            earlier_definition: true,
            body_lost: true,
            payload: Value::Null,
            saga: command.saga.clone(),
            timestamp: None,
            context: command.context.clone(),
        };
        let subject = result.route().subject();
        assert_eq!(EffectResult::decode(subject.as_str(), &headers, &result.encode(), "p"), Ok(result));
        assert!(
            EffectCommand::decode("tenant.acme.effect.ship.w-1", &headers, &command.encode(), "p").is_err()
        );
        assert!(EffectResult::decode(subject.as_str(), &headers, b"{}", "p").is_err());
    }
}
