//! Sends the requests of operators to a machine, and returns the results.
//!
//! ```text
//! caller ─► OperatorClient ─ OperatorRequest ─► machine: turn, commit ─► adapter ─ Answered ─► OperatorClient ─► caller
//! ```
//!
//! A ticket connects a request with the caller that waits for the result. If the machine is recovered, its pending requests
//! are forgotten. If the caller disconnects or its wait times out, the result is dropped. In these cases the outcome is
//! unknown, and the request can be repeated.

use cloudlysis_core::dead_letters::operate as dead_letters;
use cloudlysis_core::effect::operate as effect;
use cloudlysis_core::operator::Refusal;
use cloudlysis_core::runner::Input;
use cloudlysis_core::runner::operate::{
    NO_TICKET, Operation, OperationResult, Replay, Responded, Restart, RestartFrom,
};
use cloudlysis_core::{batch, projection, saga, schedules};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of requests in flight.
const WAITING_MAX: usize = 256;
/// How long to wait for a response. A turn takes milliseconds.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(10);

/// The callers that wait for a response, by ticket.
#[derive(Clone, Debug)]
pub struct PendingRequests<A = OperationResult> {
    waiting: Arc<Mutex<BTreeMap<u64, Waiting<A>>>>,
    next: Arc<AtomicU64>,
}

#[derive(Debug)]
struct Waiting<A> {
    response: oneshot::Sender<Result<A, Refusal>>,
    /// The name of the operator, for the log.
    caller: Option<String>,
}

impl<A> Default for PendingRequests<A> {
    fn default() -> Self {
        Self { waiting: Arc::default(), next: Arc::new(AtomicU64::new(NO_TICKET + 1)) }
    }
}

impl PendingRequests {
    /// The machine has answered, and its changes are durable.
    pub fn responded(&self, responded: Responded) {
        let caller = self.locked().get(&responded.ticket).and_then(|waiting| waiting.caller.clone());
        log(&responded, caller);
        self.reply(responded.ticket, responded.response);
    }
}

impl<A> PendingRequests<A> {
    fn locked(&self) -> MutexGuard<'_, BTreeMap<u64, Waiting<A>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn reply(&self, ticket: u64, response: Result<A, Refusal>) {
        if let Some(waiting) = self.locked().remove(&ticket) {
            // An error means that the caller has disconnected.
            drop(waiting.response.send(response));
        }
    }

    /// Sends a request and waits for its response. `submit` sends it with its ticket, and returns whether the machine has
    /// accepted it.
    pub async fn ask(&self, submit: impl FnOnce(u64) -> bool) -> Result<A, RequestError> {
        let ticket = self.next.fetch_add(1, Ordering::Relaxed);
        let (response, responded) = oneshot::channel();
        {
            let mut waiting = self.locked();
            if waiting.len() >= WAITING_MAX {
                return Err(RequestError::Busy);
            }
            waiting.insert(ticket, Waiting { response, caller: caller() });
        }

        let _guard = RemoveOnDrop { ticket, waiting: self };
        if !submit(ticket) {
            return Err(RequestError::Busy);
        }
        match tokio::time::timeout(RESPONSE_DEADLINE, responded).await {
            Ok(Ok(response)) => response.map_err(RequestError::Refused),
            // The machine has stopped, or the deadline has passed.
            Ok(Err(_)) | Err(_) => Err(RequestError::Unknown),
        }
    }

    /// The machine has stopped: its pending requests get no response.
    pub fn drop_all(&self) {
        self.locked().clear();
    }
}

/// Logs every operation, even if the caller does not wait any more: the log is the audit trail.
fn log(responded: &Responded, caller: Option<String>) {
    let Responded { operation, response, .. } = responded;
    let (subject, tenant, verb, reason) = match operation {
        Operation::Saga(saga::Operation { tenant, saga, correlation, verb }) => {
            (format!("{saga} {correlation}"), Some(tenant), verb.as_str(), verb.reason())
        }
        Operation::Restart(restart) => {
            let saga::Restart { tenant, saga, correlation, reason, dry_run, .. } = &restart.instance;
            let verb = if *dry_run { "restart (dry run)" } else { "restart" };
            let subject = match &restart.from {
                RestartFrom::FirstEvent { .. } => format!("{saga} {correlation}"),
                RestartFrom::Step(from) => format!("{saga} {correlation} from {}", from.request),
            };
            (subject, Some(tenant), verb, Some(reason))
        }
        Operation::Replay(replay) => {
            let Replay { saga, message, stream_seq, dry_run, reason, .. } = &**replay;
            let verb = if *dry_run { "replay (dry run)" } else { "replay" };
            (format!("{saga} {stream_seq}"), Some(&message.tenant), verb, Some(reason))
        }
        Operation::DeadLetters(dead_letters::Operation { tenant, verb }) => {
            (verb.subject(), tenant.as_ref(), verb.as_str(), verb.reason())
        }
        Operation::Schedule(schedules::Operation { tenant, schedule, verb }) => {
            let key = verb.key().map_or(String::new(), |key| format!(" {key}"));
            (format!("{schedule}{key}"), Some(tenant), verb.as_str(), verb.reason())
        }
        Operation::Effect(effect::Operation { tenant, command_id, verb }) => {
            (command_id.to_string(), Some(tenant), verb.as_str(), Some(verb.reason()))
        }
        Operation::Batch(batch::operate::Operation { key, verb }) => {
            (key.id.to_string(), Some(&key.tenant), verb.as_str(), verb.reason())
        }
    };

    let reason = reason.map_or("", |reason| reason.as_str());
    let tenant = tenant.map(ToString::to_string);
    match response {
        Ok(done) => {
            tracing::info!(
                tenant_id = tenant,
                subject,
                operation = verb,
                reason,
                caller,
                ?done,
                "operator request"
            );
        }
        Err(refusal) => {
            tracing::info!(
                tenant_id = tenant, subject, operation = verb, reason, caller, %refusal, "operator request"
            );
        }
    }
}

/// Why a request was not done, or why its outcome is unknown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RequestError {
    /// The machine refused the request; nothing has changed.
    Refused(Refusal),
    /// The request was not sent: the machine is busy or has stopped.
    Busy,
    /// The request was sent, and there was no response.
    Unknown,
}

/// Sends a request to a machine. Returns false if the machine does not accept it.
type Submit = dyn Fn(u64, Operation) -> bool + Send + Sync;

/// Sends the requests of operators to one machine.
#[derive(Clone)]
pub struct OperatorClient {
    submit: Arc<Submit>,
    waiting: PendingRequests,
}

impl fmt::Debug for OperatorClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OperatorClient").field("waiting", &self.waiting).finish_non_exhaustive()
    }
}

impl OperatorClient {
    /// For a runner.
    // A weak sender: a listener that still serves must not prevent the end of the partition.
    pub fn new(inputs: mpsc::WeakSender<Input>, waiting: PendingRequests) -> Self {
        Self::with_submit(waiting, move |ticket, operation| {
            let input = Input::OperatorRequest { ticket, operation: Box::new(operation) };
            inputs.upgrade().is_some_and(|inputs| inputs.try_send(input).is_ok())
        })
    }

    /// For the dead letters of a projection node.
    pub fn for_projection(inputs: mpsc::WeakSender<projection::Input>, waiting: PendingRequests) -> Self {
        Self::with_submit(waiting, move |ticket, operation| {
            let Operation::DeadLetters(operation) = operation else { return false };
            let input = projection::Input::OperatorRequest { ticket, operation: Box::new(operation) };
            inputs.upgrade().is_some_and(|inputs| inputs.try_send(input).is_ok())
        })
    }

    fn with_submit(
        waiting: PendingRequests,
        submit: impl Fn(u64, Operation) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { submit: Arc::new(submit), waiting }
    }

    /// Performs an operation on a saga instance.
    ///
    /// # Errors
    /// [`RequestError`] says whether the request may have been carried out.
    pub async fn ask_saga(
        &self,
        operation: saga::Operation,
    ) -> Result<saga::InstanceAfterCommand, RequestError> {
        match self.ask(Operation::Saga(operation)).await? {
            OperationResult::Saga(operated) => Ok(operated),
            // A result of another kind says nothing about this operation.
            OperationResult::DeadLetters(_)
            | OperationResult::Schedule(_)
            | OperationResult::Effect(_)
            | OperationResult::Replay(_)
            | OperationResult::Batch(_) => Err(RequestError::Unknown),
        }
    }

    /// Restarts a saga instance.
    ///
    /// # Errors
    /// [`RequestError`] says whether the request may have been carried out.
    pub async fn ask_restart(&self, restart: Restart) -> Result<saga::InstanceAfterCommand, RequestError> {
        match self.ask(Operation::Restart(Box::new(restart))).await? {
            OperationResult::Saga(operated) => Ok(operated),
            OperationResult::DeadLetters(_)
            | OperationResult::Schedule(_)
            | OperationResult::Effect(_)
            | OperationResult::Replay(_)
            | OperationResult::Batch(_) => Err(RequestError::Unknown),
        }
    }

    /// Performs an operation on dead letters.
    ///
    /// # Errors
    /// [`RequestError`] says whether the request may have been carried out.
    pub async fn ask_dead_letters(
        &self,
        operation: dead_letters::Operation,
    ) -> Result<dead_letters::DeadLetterResult, RequestError> {
        match self.ask(Operation::DeadLetters(operation)).await? {
            OperationResult::DeadLetters(operated) => Ok(operated),
            OperationResult::Saga(_)
            | OperationResult::Schedule(_)
            | OperationResult::Effect(_)
            | OperationResult::Replay(_)
            | OperationResult::Batch(_) => Err(RequestError::Unknown),
        }
    }

    /// Performs an operation on a schedule.
    ///
    /// # Errors
    /// [`RequestError`] says whether the request may have been carried out.
    pub async fn ask_schedule(
        &self,
        operation: schedules::Operation,
    ) -> Result<schedules::ScheduleAfterCommand, RequestError> {
        match self.ask(Operation::Schedule(operation)).await? {
            OperationResult::Schedule(operated) => Ok(operated),
            OperationResult::Saga(_)
            | OperationResult::DeadLetters(_)
            | OperationResult::Effect(_)
            | OperationResult::Replay(_)
            | OperationResult::Batch(_) => Err(RequestError::Unknown),
        }
    }

    /// Replays the events of a message. `None` if the consumer has not read the message yet, so that it will come anyway.
    ///
    /// # Errors
    /// [`RequestError`] says whether the request may have been carried out.
    pub async fn ask_replay(&self, replay: Replay) -> Result<Option<saga::ReplayCounts>, RequestError> {
        match self.ask(Operation::Replay(Box::new(replay))).await? {
            OperationResult::Replay(replayed) => Ok(replayed),
            OperationResult::Saga(_)
            | OperationResult::DeadLetters(_)
            | OperationResult::Schedule(_)
            | OperationResult::Effect(_)
            | OperationResult::Batch(_) => Err(RequestError::Unknown),
        }
    }

    /// Performs an operation on an effect.
    ///
    /// # Errors
    /// [`RequestError`] says whether the request may have been carried out.
    pub async fn ask_effect(
        &self,
        operation: effect::Operation,
    ) -> Result<effect::EffectAfterCommand, RequestError> {
        match self.ask(Operation::Effect(operation)).await? {
            OperationResult::Effect(operated) => Ok(operated),
            OperationResult::Saga(_)
            | OperationResult::DeadLetters(_)
            | OperationResult::Schedule(_)
            | OperationResult::Replay(_)
            | OperationResult::Batch(_) => Err(RequestError::Unknown),
        }
    }

    /// Performs an operation on a batch.
    ///
    /// # Errors
    /// [`RequestError`] says whether the request may have been carried out.
    pub async fn ask_batch(
        &self,
        operation: batch::operate::Operation,
    ) -> Result<batch::Batch, RequestError> {
        match self.ask(Operation::Batch(operation)).await? {
            OperationResult::Batch(batch) => Ok(*batch),
            OperationResult::Saga(_)
            | OperationResult::DeadLetters(_)
            | OperationResult::Schedule(_)
            | OperationResult::Effect(_)
            | OperationResult::Replay(_) => Err(RequestError::Unknown),
        }
    }

    /// Sends a request, and waits until its changes are durable.
    ///
    /// # Errors
    /// [`RequestError`] says whether the request may have been carried out.
    async fn ask(&self, operation: Operation) -> Result<OperationResult, RequestError> {
        self.waiting.ask(|ticket| (self.submit)(ticket, operation)).await
    }
}

/// Removes the waiting caller when its future is dropped.
struct RemoveOnDrop<'p, A> {
    ticket: u64,
    waiting: &'p PendingRequests<A>,
}

impl<A> Drop for RemoveOnDrop<'_, A> {
    fn drop(&mut self) {
        self.waiting.locked().remove(&self.ticket);
    }
}

tokio::task_local! {
    static CALLER: Option<String>;
}

/// The operator who has sent the current request, if a gateway has authenticated them.
#[must_use]
pub fn caller() -> Option<String> {
    CALLER.try_with(Clone::clone).ok().flatten()
}

/// Runs a request of this operator.
pub fn as_caller<F: Future>(caller: Option<String>, request: F) -> impl Future<Output = F::Output> {
    CALLER.scope(caller, request)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::saga::{InstanceAfterCommand, Verb};
    use cloudlysis_core::wire::id::TenantId;

    fn operation() -> Operation {
        let (saga, correlation) = ("checkout".parse().expect("a name"), "o-1".parse().expect("an id"));
        let tenant = TenantId::default_tenant();
        Operation::Saga(saga::Operation { tenant, saga, correlation, verb: Verb::Resume })
    }

    fn done() -> OperationResult {
        OperationResult::Saga(InstanceAfterCommand {
            status: "running",
            changed: true,
            ..InstanceAfterCommand::default()
        })
    }

    /// Sends a request to a machine that gives this response, or none.
    async fn ask_machine(
        response: Option<Result<OperationResult, Refusal>>,
    ) -> Result<OperationResult, RequestError> {
        let (inputs, mut received) = mpsc::channel(1);
        let waiting = PendingRequests::default();
        let operator = OperatorClient::new(inputs.downgrade(), waiting.clone());
        let machine = async {
            let Some(Input::OperatorRequest { ticket, operation }) = received.recv().await else {
                panic!("no request")
            };
            match response {
                Some(response) => waiting.responded(Responded { ticket, operation: *operation, response }),
                None => waiting.drop_all(),
            }
        };
        let (response, ()) = tokio::join!(operator.ask(operation()), machine);
        assert!(waiting.locked().is_empty(), "no caller waits");
        response
    }

    #[tokio::test]
    async fn the_caller_gets_the_response() {
        assert_eq!(ask_machine(Some(Ok(done()))).await, Ok(done()));
        assert_eq!(
            ask_machine(Some(Err(Refusal::Draining))).await,
            Err(RequestError::Refused(Refusal::Draining))
        );
    }

    #[tokio::test]
    async fn the_outcome_is_unknown_if_the_machine_stops() {
        assert_eq!(ask_machine(None).await, Err(RequestError::Unknown));
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_fails_if_it_gets_no_response_or_cannot_be_sent() {
        let (inputs, received) = mpsc::channel(1);
        let operator = OperatorClient::new(inputs.downgrade(), PendingRequests::default());
        assert_eq!(operator.ask(operation()).await, Err(RequestError::Unknown), "no response in time");
        assert_eq!(operator.ask(operation()).await, Err(RequestError::Busy), "the channel is full");
        drop((inputs, received));
        assert_eq!(operator.ask(operation()).await, Err(RequestError::Busy), "the node has stopped");
    }
}
