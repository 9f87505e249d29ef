//! The id of a client's command, if it has the form of those that sagas, schedules and webhooks derive.
//!
//! Such an id is replaced by its hash, so that a client cannot stand for one of them. Earlier releases have stored it as it
//! is. So the id stays if the aggregate has accepted it from the same caller before.

use super::Commands;
use cloudlysis_core::aggregate::{Input, Reply};
use cloudlysis_core::wire::envelope::{Command, EventMessage};
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_core::wire::precondition::{Precondition, Versions};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, MessageSelector};

impl Commands {
    /// Submits the command of a request.
    pub(super) async fn submit_requested(&self, mut command: Command) -> Reply {
        // The gateway allows these two only to runners and webhooks.
        let is_from_client = !command.record_refusal && command.read.is_none();
        if is_from_client && CommandId::is_derived(command.command_id.as_str()) {
            match Box::pin(self.was_accepted_unchanged(&command)).await {
                Ok(true) => {}
                Ok(false) => command.command_id = command.command_id.of_client(),
                Err(busy) => return busy,
            }
        }
        self.submit(command).await
    }

    /// Whether a message of the aggregate has this id, and no other caller.
    async fn was_accepted_unchanged(&self, command: &Command) -> Result<bool, Reply> {
        let unavailable = Reply::Busy { reason: "broker_unavailable" };

        // The conditions exclude each other, so nothing is stored. As for a saga, the payload is not compared.
        let never = Precondition { if_match: Some(Versions::Any), if_none_match: Some(Versions::Any) };
        let probe = Command { precondition: Some(never), record_refusal: true, ..command.clone() };
        let seq = match self.call(|request| Input::Commanded { request, command: probe }).await {
            Reply::Accepted { seq, .. } => seq,
            Reply::Refused(_)
            | Reply::Invalid(_)
            | Reply::PreconditionFailed { .. }
            | Reply::Unreadable { .. } => return Ok(false),
            busy @ Reply::Busy { .. } => return Err(busy),
            Reply::Unknown => return Err(unavailable),
        };

        let stream = self.broker.stream(PlatformStream::AggregateEvents);
        let ApiResponse::Ok(stored) = self.broker.message(stream, MessageSelector::At(seq)).await else {
            return Err(unavailable);
        };
        let message = stored
            .and_then(|stored| EventMessage::decode_without_context(&stored.subject, &stored.payload).ok());
        Ok(message.is_some_and(|message| message.caller.is_none() || message.caller == command.caller))
    }
}
