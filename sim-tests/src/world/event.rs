//! The events of the simulated world, as data.

use crate::action::Action;
use crate::chance::Place;
use crate::node_id::NodeId;
use crate::outages::{Outage, ReplicaFault};
use crate::world::clients::Step;
use crate::world::placement::Placing;
use crate::world::reads::RowRead;
use cloudlysis_core::aggregate::Reply;
use cloudlysis_core::effect::{NotSent, Responded};
use cloudlysis_core::manifest::EffectRequest;
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Outcome, Token, runner};
use cloudlysis_nats_core::jetstream;

/// The sender of a command, who waits for its response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Caller {
    Client {
        /// The number of the command.
        call: u64,
        attempt: u32,
    },
    Runner {
        /// The number of crashes of the runner before this command.
        life: u64,
        token: Token,
    },
}

impl From<Caller> for Place {
    fn from(caller: Caller) -> Self {
        match caller {
            Caller::Client { .. } => Self::Clients,
            Caller::Runner { .. } => Self::Node(NodeId::Runner),
        }
    }
}

/// What happens to a call that reaches a service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CallFate {
    /// It is carried out, and the response arrives.
    Responded,
    /// It is not carried out. The response is 429 or 503, sometimes with a `Retry-After`.
    Unavailable { status: u16, retry_after_ms: Option<u64> },
    /// It is carried out, but the response is 500.
    FailsAfterwards,
    /// It is carried out, and the response is lost.
    ResponseLost,
    /// It takes longer than the timeout.
    Slow { takes_ms: u64 },
    /// It is carried out, and the response arrives after the timeout.
    Late { late_ms: u64 },
}

/// An event in the simulated world.
#[derive(Clone, Debug)]
pub enum Event {
    /// A node runs a turn.
    Turn(NodeId),
    /// The process of a node starts.
    NodeStarted(NodeId),
    /// A process ends after it has reported its drain.
    DrainedEnded {
        node: NodeId,
        /// The number of its crashes before.
        life: u64,
    },
    /// A step of a script.
    Scripted(Action),
    OutageStarted(Outage),
    /// A backup of the runner's store is made.
    RunnerBackedUp,
    /// The store of the runner is lost.
    RunnerLost,
    /// The runner is started with its new store.
    RunnerReplaced,
    /// An operator decides about the instances that a recovery holds.
    RecoveryOperatorActed,
    /// A slow commit of a runner has ended, and its outputs can leave.
    CommitEnded {
        node: NodeId,
        /// The number of its crashes before.
        life: u64,
        took_ms: u64,
        outputs: Vec<runner::Output>,
    },
    /// The placement of tenants changes.
    Placing(Placing),
    /// The next step of a split, or of the erasure of a tenant.
    DepartureContinued,
    /// The application gets its first sagas.
    SagasDeployed,
    /// The plan of the next deployment is made.
    DeploymentPlanned,
    /// The nodes switch to the version of the deployment with this number, unless they have done so.
    Switched {
        deployment: usize,
    },
    /// The aggregates that have not claimed their new unique values are asked to.
    ClaimsDue,
    ReplicaFailed(ReplicaFault),
    /// The replicas of a consumer have stored its waiting deliveries.
    Replicated,
    /// A node is connected to the broker again.
    Reconnected {
        node: NodeId,
        /// The number of the connection that was lost.
        connection: u64,
    },
    /// The broker runs a turn.
    BrokerTurn,
    /// The process of the broker starts.
    BrokerStarted,
    /// It is decided what happens to the publishes that waited for their quorum.
    QuorumDecided {
        stream: PlatformStream,
        is_lost: bool,
    },
    /// An input arrives at the broker.
    ToBroker {
        /// The sender; `None` for operators.
        node: Option<NodeId>,
        /// The number of starts of the broker when the input was sent.
        life: u64,
        input: Box<jetstream::Input>,
    },
    /// An output of the broker arrives at a node.
    FromBroker {
        node: NodeId,
        connection: u64,
        output: Box<jetstream::Output>,
    },
    /// A request of a node to the broker reached its timeout.
    RequestTimedOut {
        node: NodeId,
        connection: u64,
        conversation: u64,
    },
    /// A command arrives at an aggregate node.
    Submitted {
        caller: Caller,
        target: NodeId,
        command: Box<Command>,
    },
    /// The response to a command arrives at its sender.
    Replied {
        caller: Caller,
        /// `None` if the connection broke.
        reply: Option<Box<Reply>>,
    },
    /// A command reached its timeout.
    SubmitTimedOut(Caller),
    /// The read of a row arrives at the projection node, or tries again.
    RowRequested(Box<RowRead>),
    /// A worker goes on with its job, or asks for one.
    WorkerActed {
        worker: usize,
    },
    /// A call arrives at a service.
    CallArrived {
        /// The number of crashes of the runner before the call.
        life: u64,
        token: Token,
        /// The idempotency key.
        key: String,
        request: Box<EffectRequest>,
        fate: CallFate,
        /// The timeout of the runner, in milliseconds.
        timeout_ms: u64,
    },
    /// The result of a call arrives at the runner.
    CallReturned {
        /// The number of crashes of the runner before the call.
        life: u64,
        token: Token,
        outcome: Outcome<Responded, NotSent>,
    },
    /// The next step of a client.
    Client(Step),
    /// A client sends a command again.
    ClientRetried {
        /// The number of the command.
        call: u64,
    },
    /// An operator pauses, resumes or restarts something.
    OperatorActed,
    /// An operator works on dead letters.
    DeadLetterOperatorActed,
    /// An operator works on schedules.
    ScheduleOperatorActed,
    /// An operator works on effects.
    EffectOperatorActed,
    /// A second runner is started by mistake.
    DuplicateStarted,
    /// The disaster happens.
    DisasterStarted,
    /// The log is replaced by a different one.
    LogReplaced,
    /// The reactions of the nodes to the disaster are checked.
    ReactionsChecked,
    /// No more faults happen from now on.
    FaultsEnded,
    /// It is checked whether everything has finished.
    EndChecked,
}
