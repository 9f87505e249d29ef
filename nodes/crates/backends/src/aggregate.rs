//! The aggregate node: performs the outputs of its machine, and accepts commands over gRPC.

mod client_id;
mod erasure;
pub mod share;
pub mod unknown;

use crate::load;
use crate::versions::Gate;
use cloudlysis_core::aggregate::{Aggregate, Input, Output, Reply, RequestId};
use cloudlysis_core::consumer::requests::Inspect;
use cloudlysis_core::drain::Report;
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::json::{self, check_payload_depth};
use cloudlysis_core::operator::Reason;
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::program::payload::FieldError;
use cloudlysis_core::query::Position;
use cloudlysis_core::source::exact;
use cloudlysis_core::wire::context::{Context, TraceParent};
use cloudlysis_core::wire::envelope::{Command, PAYLOAD_BYTES_MAX, Read};
use cloudlysis_core::wire::headers::AGGREGATE_ERASED;
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_core::wire::precondition::{Precondition, VERSIONS_MAX, Versions};
use cloudlysis_core::wire::response::publish_outcome;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Now, Outcome};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::consumer::inspect;
use cloudlysis_io_nats::store::Usage;
use cloudlysis_process::context::log_call;
use cloudlysis_process::partition::{Adapter, spawn_and_report};
use cloudlysis_process::settings::Tenancy;
use cloudlysis_process::telemetry::{self, traces};
use cloudlysis_proto::command::command_service_server::CommandService;
use cloudlysis_proto::command::submit_response::Outcome as WireOutcome;
use cloudlysis_proto::command::{self as wire, SubmitRequest, SubmitResponse};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status};
use tracing::Instrument;

/// The shortest time between two evictions. The size of the store shows an eviction only after a checkpoint.
const EVICTION_PAUSE: Duration = Duration::from_secs(3);

/// The callers that wait for a reply, by request.
#[derive(Clone, Debug, Default)]
struct WaitingCallers(Arc<Mutex<BTreeMap<RequestId, oneshot::Sender<Reply>>>>);

impl WaitingCallers {
    fn locked(&self) -> MutexGuard<'_, BTreeMap<RequestId, oneshot::Sender<Reply>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Performs the outputs of an aggregate node.
#[derive(Debug)]
pub struct AggregateAdapter {
    broker: JetStreamClient,
    inputs: mpsc::WeakSender<Input>,
    runtime: Handle,
    waiting: WaitingCallers,
    stream: Arc<AtomicU32>,
    cache_bytes_max: u64,
    /// When the machine was last told that its cache is full.
    full_at: Cell<Option<Instant>>,
    drained: Option<Report>,
    gate: Gate,
}

/// The gRPC service: parses requests, passes them to the partition as commands, and waits for the replies.
#[derive(Clone, Debug)]
pub struct Commands {
    // Weak, because a listener that still serves must not keep the partition running.
    inputs: mpsc::WeakSender<Input>,
    waiting: WaitingCallers,
    next: Arc<AtomicU64>,
    /// The stream in positions.
    stream: Arc<AtomicU32>,
    over_share: share::TenantsOverShare,
    tenancy: Tenancy,
    broker: JetStreamClient,
    gate: Gate,
}

/// Creates the two parts of an aggregate node: one for the machine, one for the clients.
#[must_use]
pub fn node(
    broker: JetStreamClient,
    inputs: &mpsc::Sender<Input>,
    runtime: Handle,
    over_share: share::TenantsOverShare,
    cache_bytes_max: u64,
    tenancy: Tenancy,
    gate: Gate,
) -> (AggregateAdapter, Commands) {
    let waiting = WaitingCallers::default();
    let stream = Arc::default();
    let adapter = AggregateAdapter {
        broker: broker.clone(),
        inputs: inputs.downgrade(),
        runtime,
        waiting: waiting.clone(),
        stream: Arc::clone(&stream),
        cache_bytes_max,
        full_at: Cell::default(),
        drained: None,
        gate: gate.clone(),
    };
    let next = Arc::new(AtomicU64::new(1));
    let commands =
        Commands { inputs: inputs.downgrade(), waiting, next, stream, over_share, tenancy, broker, gate };
    (adapter, commands)
}

impl AggregateAdapter {
    fn spawn_and_report(&self, work: impl Future<Output = Input> + Send + 'static) {
        spawn_and_report(&self.runtime, &self.inputs, work);
    }
}

impl Adapter<Aggregate> for AggregateAdapter {
    fn perform(&mut self, output: Output) {
        let broker = self.broker.clone();
        match output {
            Output::Inspect { token, look_at, losses } => {
                self.spawn_and_report(async move {
                    let request = Inspect { look_at, losses, losses_if_missing: true, ..Inspect::default() };
                    let outcome = inspect(&broker, PlatformStream::AggregateEvents, request).await;
                    Input::Inspected { token, outcome }
                });
            }
            Output::Load { token, subject, from_seq, messages_max } => {
                let gate = self.gate.clone();
                let version = gate.version();
                self.spawn_and_report(async move {
                    let mut outcome = load::tail(&broker, &subject, from_seq, messages_max).await;
                    if let Outcome::Done(tail) = &outcome
                        && tail.messages.iter().any(|message| gate.is_later(&message.headers, version))
                    {
                        outcome = Outcome::Unknown;
                    }
                    Input::Loaded { token, outcome }
                });
            }
            Output::Append { token, subject, mut headers, payload } => {
                self.gate.stamp(&mut headers);
                let span = traces::publish(&subject, &headers);
                self.spawn_and_report(async move {
                    if headers.get(AGGREGATE_ERASED).is_some()
                        && let Err(outcome) = Box::pin(erasure::request(&broker, &subject)).await
                    {
                        return Input::Appended { token, outcome };
                    }

                    let response = broker.publish(subject, &headers, payload).instrument(span.clone()).await;
                    let outcome = publish_outcome(response, InjectedFaults::NONE);
                    traces::record_outcome(&span, &outcome);
                    drop(span);
                    Input::Appended { token, outcome }
                });
            }
            Output::DeleteClaims { subject } => {
                // A failure is logged.
                self.runtime.spawn(async move { drop(Box::pin(erasure::request(&broker, &subject)).await) });
            }
            Output::Reply { request, reply } => {
                if let Some(caller) = self.waiting.locked().remove(&request) {
                    // An error means that the caller no longer waits.
                    drop(caller.send(reply));
                }
            }
            Output::Drained(report) => self.drained = Some(report),
        }
    }

    fn committed(&mut self, machine: &Aggregate, outputs: Vec<Output>) {
        // Before the replies, because their positions name the stream.
        self.stream.store(machine.stream(), Ordering::Relaxed);
        outputs.into_iter().for_each(|output| self.perform(output));
    }

    fn is_request(input: &Input) -> bool {
        matches!(
            input,
            Input::Commanded { .. }
                | Input::GapAccepted { .. }
                | Input::ErasureRequested { .. }
                | Input::ClaimRequested { .. }
        )
    }

    fn recovered(&mut self, has_responded_to_all: bool) {
        if !has_responded_to_all {
            // Dropping the senders tells the callers that the outcome is unknown.
            self.waiting.locked().clear();
        }
    }

    fn observe(&self, machine: &Aggregate, _: Now, store: Usage) {
        telemetry::commands(machine.commands());

        let is_due = self.full_at.get().is_none_or(|at| at.elapsed() >= EVICTION_PAUSE);
        if store.used_bytes > self.cache_bytes_max && is_due {
            self.full_at.set(Some(Instant::now()));
            self.spawn_and_report(std::future::ready(Input::CacheFull));
        }
    }

    fn store_bytes_max(&self) -> Option<u64> {
        Some(self.cache_bytes_max)
    }

    fn not_ready(&self, machine: &Aggregate) -> Vec<String> {
        machine.not_ready().map(str::to_owned).into_iter().collect()
    }

    fn stopped(deadline_ms: u64) -> Input {
        Input::Stopped { deadline_ms }
    }

    fn is_idle(&self, machine: &Aggregate) -> bool {
        machine.commands() == 0
    }

    fn drained(&mut self) -> Option<Report> {
        self.drained.take()
    }
}

impl Commands {
    pub(crate) const fn gate(&self) -> &Gate {
        &self.gate
    }

    /// Sends a command to the partition and waits for the reply.
    pub async fn submit(&self, command: Command) -> Reply {
        let tenant = command.tenant.clone();
        let aggregate = command.aggregate.clone();
        let id = command.id.clone();
        let command_id = command.command_id.clone();
        let correlation_id = command.context.correlation_id.clone();
        let trace = command.context.traceparent.clone();

        // Only sagas and schedules request recorded refusals. The limit does not apply to them, so that sagas can finish.
        if !command.record_refusal && self.over_share.borrow().contains(&tenant) {
            return Reply::Busy { reason: "tenant_share_used" };
        }

        if self.gate.versions().is_lease_over() {
            return Reply::Busy { reason: "broker_unavailable" };
        }

        let is_for_runner = command.record_refusal || command.read.is_some();
        let version = self.gate.version();
        let reply = self.call(|request| Input::Commanded { request, command }).await;

        // INV-DEP-2: the runner asks again after its own switch.
        if is_for_runner && self.gate.version() != version {
            return Reply::Unknown;
        }
        if let Reply::Unreadable { detail } = &reply {
            telemetry::count_unreadable_commands(aggregate.as_str(), 1);
            tracing::error!(
                tenant_id = %tenant, correlation_id, trace_id = trace.as_ref().map(TraceParent::trace_id),
                %aggregate, %id, %command_id, %detail,
                "an aggregate cannot be read or changed: its commands fail until an operator repairs it"
            );
        }
        reply
    }

    /// Accepts that events of an aggregate are missing. The reply is the same as to a command.
    pub(crate) async fn accept_gap(&self, command: Command, reason: Reason) -> Reply {
        self.call(|request| Input::GapAccepted { request, command, reason }).await
    }

    /// Lets an aggregate claim its unique values. The reply is the same as to a command.
    pub(crate) async fn claim(&self, command: Command) -> Reply {
        self.call(|request| Input::ClaimRequested { request, command }).await
    }

    /// Erases an aggregate for an operator. The reply is the same as to a command.
    pub(crate) async fn erase(&self, command: Command, reason: Reason, may_be_new: bool) -> Reply {
        self.call(|request| Input::ErasureRequested { request, command, reason, may_be_new }).await
    }

    /// Sends the input for a new request to the partition, and waits for the reply. If the channel is full, the reply is `Busy`.
    async fn call(&self, input: impl FnOnce(RequestId) -> Input) -> Reply {
        let request = RequestId(self.next.fetch_add(1, Ordering::Relaxed));
        let (sender, receiver) = oneshot::channel();
        self.waiting.locked().insert(request, sender);
        let guard = RemoveOnDrop { request, waiting: self.waiting.clone() };

        let Some(inputs) = self.inputs.upgrade() else { return Reply::Busy { reason: "node_stopped" } };
        let sent = inputs.try_send(input(request));

        // A strong sender would keep the partition running while this request waits.
        drop(inputs);
        if sent.is_err() {
            return Reply::Busy { reason: "node_busy" };
        }

        let reply = receiver.await.unwrap_or(Reply::Unknown);
        drop(guard);
        reply
    }
}

/// Removes the caller when its request ends, also if it is cancelled.
struct RemoveOnDrop {
    request: RequestId,
    waiting: WaitingCallers,
}

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        self.waiting.locked().remove(&self.request);
    }
}

#[tonic::async_trait]
impl CommandService for Commands {
    async fn submit(&self, request: Request<SubmitRequest>) -> Result<Response<SubmitResponse>, Status> {
        log_call("Submit", request.metadata().as_ref());

        // This is an error and no refusal, because a saga must not compensate for a wrong setting.
        if let Ok(tenant) = TenantId::of_name(&request.get_ref().tenant_id) {
            self.tenancy.check(&tenant).map_err(|error| Status::invalid_argument(error.to_string()))?;
        }
        Ok(Response::new(self.respond(request.into_inner()).await))
    }
}

impl Commands {
    /// Parses and submits a request. The aggregate of the command becomes part of the position in the response.
    pub(crate) async fn respond(&self, request: SubmitRequest) -> SubmitResponse {
        let (aggregate, reply) = match parse(request) {
            Ok(command) => {
                log_command(&command);
                let aggregate = (command.aggregate.clone(), command.id.clone());
                (Some(aggregate), self.submit_requested(command).await)
            }
            Err(refusal) => (None, Reply::Invalid(refusal)),
        };

        let stream = self.stream.load(Ordering::Relaxed);
        SubmitResponse { outcome: Some(outcome(reply, stream, aggregate)) }
    }
}

fn log_command(command: &Command) {
    let Context { correlation_id, traceparent, .. } = &command.context;
    tracing::debug!(
        tenant_id = %command.tenant,
        correlation_id,
        trace_id = traceparent.as_ref().map(TraceParent::trace_id),
        aggregate = %command.aggregate,
        id = %command.id,
        command = %command.name,
        "command"
    );
}

/// A reply as gRPC sends it. `stream` and `aggregate` are for the position of an accepted command.
fn outcome(reply: Reply, stream: u32, aggregate: Option<(Name, EntityId)>) -> WireOutcome {
    let refusal = |Refusal { code, message, errors }| {
        let error = |FieldError { field, message }| wire::FieldError { field, message };
        wire::Refusal { code, message, errors: errors.into_iter().map(error).collect() }
    };
    match reply {
        Reply::Accepted { command_id, seq, version, duplicate, reply } => {
            WireOutcome::Accepted(wire::Accepted {
                command_id: command_id.to_string(),
                stream_seq: seq,
                version,
                duplicate,
                position: Position { seq, stream, aggregate }.to_string(),
                reply: reply.as_ref().map(json::encode).unwrap_or_default(),
            })
        }
        Reply::Refused(why) => WireOutcome::Refused(refusal(why)),
        Reply::Invalid(why) => WireOutcome::Invalid(refusal(why)),
        Reply::PreconditionFailed { version } => {
            WireOutcome::PreconditionFailed(wire::PreconditionFailed { version })
        }
        Reply::Busy { reason } => WireOutcome::Busy(wire::Busy { reason: reason.to_owned() }),
        Reply::Unknown => WireOutcome::Unknown(wire::Unknown {}),
        Reply::Unreadable { detail } => WireOutcome::Unreadable(wire::Unreadable { detail }),
    }
}

/// Converts the conditions `If-Match` and `If-None-Match` of a request. `any` stands for `*`.
fn precondition(condition: wire::Precondition) -> Result<Precondition, Refusal> {
    let versions = |field: &str, condition: Option<wire::Versions>| match condition {
        None => Ok(None),
        Some(wire::Versions { any: true, .. }) => Ok(Some(Versions::Any)),
        Some(wire::Versions { versions, .. }) if versions.len() <= VERSIONS_MAX => {
            Ok(Some(Versions::OneOf(versions)))
        }
        Some(wire::Versions { versions, .. }) => Err(Refusal::new(
            format!("invalid_{field}"),
            format!("{field}: {} versions; at most {VERSIONS_MAX} are allowed", versions.len()),
        )),
    };

    Ok(Precondition {
        if_match: versions("if_match", condition.if_match)?,
        if_none_match: versions("if_none_match", condition.if_none_match)?,
    })
}

/// Parses a request. An error names the wrong field.
fn parse(request: SubmitRequest) -> Result<Command, Refusal> {
    let invalid = |field: &str, error: &dyn std::fmt::Display| {
        Refusal::new(format!("invalid_{field}"), format!("{field}: {error}"))
    };

    if request.payload.len() > PAYLOAD_BYTES_MAX {
        let bytes = request.payload.len();
        return Err(Refusal::new(
            "payload_too_large",
            format!("payload: {bytes} bytes; at most {PAYLOAD_BYTES_MAX} are allowed"),
        ));
    }

    check_payload_depth(&request.payload)
        .map_err(|error| Refusal::new("invalid_payload", format!("payload: {error}")))?;

    // Refuse numbers that parsing would change. A payload that is not UTF-8 fails below.
    if let Ok(text) = std::str::from_utf8(&request.payload) {
        exact::check_json("payload", text)
            .map_err(|error| Refusal::new("invalid_payload", error.to_string()))?;
    }
    let payload = if request.payload.is_empty() {
        serde_json::Value::Null
    } else {
        serde_json::from_slice(&request.payload).map_err(|error| invalid("payload", &error))?
    };

    let precondition = request.precondition.map(precondition).transpose()?;

    let command_id = CommandId::parse(&request.command_id).map_err(|error| invalid("command_id", &error))?;

    Ok(Command {
        tenant: TenantId::of_name(&request.tenant_id).map_err(|error| invalid("tenant_id", &error))?,
        aggregate: Name::parse(&request.aggregate_type).map_err(|error| invalid("aggregate_type", &error))?,
        id: EntityId::parse(&request.aggregate_id).map_err(|error| invalid("aggregate_id", &error))?,
        name: Name::parse(&request.command).map_err(|error| invalid("command", &error))?,
        payload,
        command_id,
        context: read_context(&request.context.unwrap_or_default(), &request.command_id),
        record_refusal: request.record_refusal,
        precondition,
        caller: Some(request.caller).filter(|caller| !caller.is_empty()),
        read: request.read_state.then_some(Read::State),
    })
}

/// The context of a command, as gRPC sends it.
#[must_use]
pub fn context_message(context: &Context) -> wire::Context {
    wire::Context {
        correlation_id: context.correlation_id.clone(),
        traceparent: context.traceparent.as_ref().map(TraceParent::as_str).unwrap_or_default().to_owned(),
        tracestate: context.tracestate.clone().unwrap_or_default(),
        causation_id: context.causation_id.clone().unwrap_or_default(),
    }
}

/// Reads the context of a command. A missing correlation id is derived from the id of the command.
#[must_use]
pub fn read_context(message: &wire::Context, command_id: &str) -> Context {
    let lookup = |name: &str| {
        let value = match name {
            "x-correlation-id" => &message.correlation_id,
            "traceparent" => &message.traceparent,
            "tracestate" => &message.tracestate,
            "x-causation-id" => &message.causation_id,
            _ => return None,
        };
        (!value.is_empty()).then_some(value.as_str())
    };
    Context::extract(lookup, command_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_with_a_number_that_would_lose_digits_is_refused() {
        let parse_payload = |payload: &str| {
            parse(SubmitRequest {
                aggregate_type: "order".into(),
                aggregate_id: "o-1".into(),
                command: "place".into(),
                command_id: "c-1".into(),
                payload: payload.into(),
                ..SubmitRequest::default()
            })
        };
        let command = parse_payload("{\"id\": 18446744073709551615, \"cents\": 10.5}").expect("a command");
        assert_eq!(command.payload, serde_json::json!({ "id": u64::MAX, "cents": 10.5 }));
        let refused = parse_payload("{\"ids\": [1, 18446744073709551616]}").expect_err("too long");
        assert_eq!(refused.code, "invalid_payload");
        assert!(refused.message.starts_with("payload.ids[1]: 18446744073709551616"), "{}", refused.message);
    }
}
