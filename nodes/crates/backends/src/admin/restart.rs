//! Restart of a finished saga instance: reads the event that the instance started with, and sends it to the machine.
//!
//! The row of the instance contains the sequence of that event. The machine checks that it is still the same event.

use super::sagas::{EVENTS, Key, Sagas};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::runner::operate::Restart;
use cloudlysis_core::saga::{self, InstanceAfterCommand};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_io_nats::client::MessageSelector;
use cloudlysis_process::admin_error::{AdminError, Kind};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestartRequest {
    pub reason: Reason,
    /// How often the instance was restarted before. With this number, a repeated request restarts it only once. If it is
    /// absent, the current number is used.
    pub restarts: Option<u32>,
    /// Change nothing, and only report what the instance would request first.
    pub dry_run: bool,
}

impl Sagas {
    /// Restarts a finished instance.
    ///
    /// # Errors
    /// When the instance is not restarted, or the outcome is unknown.
    pub async fn restart(
        &self,
        key: Key,
        request: RestartRequest,
    ) -> Result<InstanceAfterCommand, AdminError> {
        let instance = self.show(key.clone())?.instance;
        let RestartRequest { reason, restarts, dry_run } = request;
        if instance.parent.is_some() {
            let detail = "a child saga starts only with a step of its parent: restart the parent";
            return Err(AdminError::new(Kind::Refused, "not_restartable", detail));
        }
        let Some(stream_seq) = instance.began_with.map(|event| event.stream_seq) else {
            // It did not start with an event, or it started under an earlier release, which did not store the sequence.
            let detail = "the first event of the instance is unknown, so it cannot be restarted";
            return Err(AdminError::new(Kind::Refused, "not_restartable", detail));
        };
        let message = self.first_event(stream_seq).await?;

        let Key { tenant, saga, correlation } = key;
        let restarts = restarts.unwrap_or(instance.restarts);
        let instance = saga::Restart { tenant, saga, correlation, reason, restarts, dry_run };
        Ok(self.operator.ask_restart(Restart { instance, message, stream_seq }).await?)
    }

    async fn first_event(&self, stream_seq: u64) -> Result<EventMessage, AdminError> {
        let not_restartable = |detail: String| AdminError::new(Kind::Refused, "not_restartable", detail);
        let Some(stored) = self.event_message(MessageSelector::At(stream_seq)).await? else {
            return Err(not_restartable(format!(
                "the first event of the instance, message {stream_seq} of {}, does not exist any more",
                EVENTS.name()
            )));
        };

        let position = format!("{}:{stream_seq}", EVENTS.name());
        EventMessage::decode(&stored.subject, &stored.headers, &stored.payload, &position).map_err(|error| {
            not_restartable(format!("the first event of the instance cannot be read: {error}"))
        })
    }
}
