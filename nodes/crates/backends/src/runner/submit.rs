//! Sends the commands and reads of a runner to a gateway, and converts the responses for its outbox.
//!
//! After an error the outcome is unknown. That includes a denial by the gateway: a missing grant must not make sagas compensate.

use super::pages::read_page;
use crate::aggregate::context_message;
use crate::upstream::{Call, Upstream, denial_of};
use cloudlysis_core::aggregate::Reply;
use cloudlysis_core::erasure::TENANT_ERASED;
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::outbox::{CommandAccepted, CommandRefused, SendError};
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::program::payload::FieldError;
use cloudlysis_core::query::Position;
use cloudlysis_core::wire::envelope::{Command, NOT_FOUND, Read};
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{Outcome, json};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_proto::command::submit_response::Outcome as WireOutcome;
use cloudlysis_proto::command::{self as wire, SubmitRequest, SubmitResponse};
use cloudlysis_proto::query::{GetRequest, GetResponse};
use std::time::Duration;
use tonic::{Code, Status};

/// The longest text of an error that is kept for operators, in bytes.
const ERROR_BYTES_MAX: usize = 256;

fn send_error(status: &Status) -> SendError {
    let denial = denial_of(status);
    let message = denial.unwrap_or(status.message());
    SendError {
        is_denied: denial.is_some(),
        detail: message[..message.floor_char_boundary(ERROR_BYTES_MAX)].to_owned(),
    }
}

/// A view must have reached `known` before its row is read.
pub(super) async fn submit(
    client: Upstream,
    broker: JetStreamClient,
    command: Command,
    known: Option<Position>,
    version: u32,
    deadline: Duration,
) -> Result<Outcome<CommandAccepted, CommandRefused>, SendError> {
    let call = Call { context: Some(&command.context), version: Some(version), ..Call::within(deadline) };
    match command.read {
        Some(Read::Row) => {
            row_outcome(&command.aggregate, Box::pin(read_row(&client, &command, known, call)).await)
        }
        Some(Read::Page) => match Box::pin(read_page(&client, &broker, &command, known, call)).await {
            Ok(page) => Ok(Outcome::Done(page)),
            Err(status) if status.code() == Code::InvalidArgument && status.message() != TENANT_ERASED => {
                Ok(Outcome::Refused(CommandRefused::Failed(Refusal::new("invalid_query", status.message()))))
            }
            Err(status) => row_outcome(&command.aggregate, Err(status)),
        },
        Some(Read::State) | None => Ok(send(&client, &command, call).await?.outcome(InjectedFaults::NONE)),
    }
}

async fn send(client: &Upstream, command: &Command, call: Call<'_>) -> Result<Reply, SendError> {
    let request = SubmitRequest {
        tenant_id: command.tenant.in_requests().to_owned(),
        aggregate_type: command.aggregate.to_string(),
        aggregate_id: command.id.to_string(),
        command: command.name.to_string(),
        payload: json::encode(&command.payload),
        command_id: command.command_id.to_string(),
        context: Some(context_message(&command.context)),
        record_refusal: command.record_refusal,
        precondition: None,
        caller: command.caller.clone().unwrap_or_default(),
        read_state: command.read.is_some(),
    };
    let response = client.submit(request, call).await.map_err(|status| send_error(&status))?;
    Ok(reply_to(command, response))
}

fn reply_to(command: &Command, response: SubmitResponse) -> Reply {
    match response.outcome {
        Some(WireOutcome::Accepted(accepted)) => {
            let reply = (!accepted.reply.is_empty()).then(|| json::decode(&accepted.reply));
            let Ok(reply) = reply.transpose() else { return Reply::Unknown };
            Reply::Accepted {
                command_id: command.command_id.clone(),
                seq: accepted.stream_seq,
                version: accepted.version,
                duplicate: accepted.duplicate,
                reply,
            }
        }
        Some(WireOutcome::Refused(reason)) => Reply::Refused(refusal(reason)),
        Some(WireOutcome::Invalid(reason)) => Reply::Invalid(refusal(reason)),
        Some(WireOutcome::Unreadable(wire::Unreadable { detail })) => Reply::Unreadable { detail },
        // Commands of a runner have no precondition, so the second case cannot occur.
        Some(WireOutcome::Busy(_) | WireOutcome::PreconditionFailed(_)) => {
            Reply::Busy { reason: "aggregate_busy" }
        }
        Some(WireOutcome::Unknown(_)) | None => Reply::Unknown,
    }
}

fn refusal(wire::Refusal { code, message, errors }: wire::Refusal) -> Refusal {
    let error = |wire::FieldError { field, message }| FieldError { field, message };
    Refusal { code, message, errors: errors.into_iter().map(error).collect() }
}

async fn read_row(
    client: &Upstream,
    command: &Command,
    known: Option<Position>,
    call: Call<'_>,
) -> Result<GetResponse, Status> {
    let request = GetRequest {
        tenant_id: command.tenant.in_requests().to_owned(),
        view: command.aggregate.to_string(),
        id: command.id.to_string(),
        at_least: known.map(|position| position.to_string()).unwrap_or_default(),
        is_complete: true,
        ..GetRequest::default()
    };
    client.get_row(&request, call).await
}

fn row_outcome(
    view: &Name,
    response: Result<GetResponse, Status>,
) -> Result<Outcome<CommandAccepted, CommandRefused>, SendError> {
    let refused =
        |code: &str, message: &str| Outcome::Refused(CommandRefused::Refusal(Refusal::new(code, message)));
    Ok(match response {
        Ok(GetResponse { row: Some(row), .. }) => match json::decode(&row.value) {
            Ok(value) => Outcome::Done(CommandAccepted { seq: row.seq, version: 0, reply: Some(value) }),
            Err(_) => Outcome::Unknown,
        },
        Ok(GetResponse { row: None, .. }) => refused(NOT_FOUND, "the view has no such row"),
        Err(status) if status.message() == TENANT_ERASED => refused("tenant_erased", TENANT_ERASED),
        // The view is unknown, or the address is not that of a gateway. Waiting does not help.
        Err(status) if matches!(status.code(), Code::NotFound | Code::Unimplemented) => {
            let message = format!("view `{view}` cannot be read at the gateway: {}", status.message());
            Outcome::Refused(CommandRefused::Failed(Refusal::new("unknown_view", message)))
        }
        Err(status) => match send_error(&status) {
            // Other views and aggregates can still be used.
            SendError { is_denied: false, detail } => Outcome::Refused(CommandRefused::Unavailable(detail)),
            denial => return Err(denial),
        },
    })
}
