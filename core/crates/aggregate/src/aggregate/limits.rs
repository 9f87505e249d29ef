//! The settings and limits of an aggregate node.

use cloudlysis_consumer::erasure::Erased;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_manifest::manifest::AggregateDef;
use std::collections::BTreeMap;
use std::sync::Arc;

/// This many conflicts count as one attempt. A conflict means that another writer made progress, so it needs no pause.
/// And a writer that competes with two others often loses several times in a row.
pub const CONFLICTS_PER_ATTEMPT: u32 = 16;

/// The limits of an aggregate node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Most commands in flight or waiting, for all aggregates.
    pub commands_max: usize,
    /// Most commands in flight or waiting for one aggregate.
    pub commands_per_aggregate_max: usize,
    /// Most attempts for a command before its caller must retry. Conflicts with other writers count less
    /// ([`CONFLICTS_PER_ATTEMPT`]).
    pub attempts_max: u32,
    /// Most messages of one load.
    pub load_messages_max: usize,
    /// How long a command waits while a long event log is loaded, in milliseconds. The part that was read is stored, so
    /// that a retry continues from there.
    pub loading_ms_max: u64,
    /// The timeout of an append or a load, in milliseconds. It must be longer than the adapter's own timeout.
    pub response_timeout_ms: u64,
    /// The interval at which the node checks that the stream is still the same, in milliseconds. It must be shorter
    /// than the time that a log can be without a leader.
    pub audit_ms: u64,
    /// How long a stream must contradict what was seen of it before the node stops, in milliseconds. It must be longer
    /// than a server that lost its cluster continues to answer.
    pub confirm_ms: u64,
    /// Shortest pause before a retry, in milliseconds.
    pub backoff_ms: u64,
    /// Longest pause before a retry, in milliseconds.
    pub backoff_ms_max: u64,
    /// The time slice: how long the commands of one tenant may run in one turn, in nanoseconds.
    pub slice_ns: u64,
    /// How many unrecorded refusals are stored per aggregate.
    pub refusals_max: usize,
}

/// The settings of an aggregate node.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    /// The aggregate definitions by name.
    pub definitions: BTreeMap<Name, Arc<AggregateDef>>,
    /// Erased tenants: their commands are refused.
    pub erased: Erased,
    pub limits: Limits,
    /// The gas for one program run.
    pub gas_max: u64,
    /// The seed for jitter.
    pub seed: u64,
    pub faults: InjectedFaults,
}
