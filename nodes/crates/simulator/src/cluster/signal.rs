//! Signals: they are checked against their instance, and then published, as the gateway and the runner do it.

use super::Cluster;
use cloudlysis_core::Halt;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::saga::{self, SignalWithoutEffect, queries};
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Occurrence, WorkflowEvent};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use serde_json::Value;

impl Cluster {
    /// Sends a signal to a saga instance, if it would change something. The inner error is the refusal of the signal; the
    /// outer one says that the store of the runner cannot be read.
    pub(crate) fn signal(
        &mut self,
        (tenant, saga, correlation): (&TenantId, &Name, &EntityId),
        id: CommandId,
        signal: &Name,
        payload: &Value,
    ) -> Result<Result<(), Refusal>, Halt> {
        let rows = self.runner.store.committed();
        let refusal = |code: &str, message: String| Ok(Err(Refusal::new(code, message)));
        let Some(instance) = queries::show(&rows, tenant, saga, correlation)? else {
            return refusal("instance_not_found", format!("saga `{saga}` has no instance `{correlation}`"));
        };

        let current = self.app.sagas.get(saga);
        let definition = saga::definition_of(&rows, &instance, current, &self.app.natives)?;
        let reason = saga::check_signal(
            tenant,
            &instance,
            definition.as_deref(),
            signal,
            payload,
            self.now().wall,
            GAS_MAX_DEFAULT,
        );
        if let Some(reason) = reason {
            let code = match reason {
                SignalWithoutEffect::Finished { .. } => "already_finished",
                SignalWithoutEffect::NoProgram { .. } => "unknown_signal",
                SignalWithoutEffect::NoChange { .. } => "signal_without_effect",
                SignalWithoutEffect::InvalidPayload(_) => "invalid_payload",
            };
            return refusal(code, reason.to_string());
        }

        let event = WorkflowEvent {
            tenant: tenant.clone(),
            saga: saga.clone(),
            correlation: correlation.clone(),
            context: Context::generate(id.as_str()),
            id,
            what: Occurrence::Signal { signal: signal.clone(), payload: payload.clone() },
            timestamp: Some(self.now().wall.rfc3339()),
        };
        let subject = event.route().subject().to_string();
        self.publish(subject, event.context.headers(&event.tenant), event.encode());
        Ok(Ok(()))
    }
}
