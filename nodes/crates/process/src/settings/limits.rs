//! Converts settings to the limits and options of the machines.

use super::layers::Origin;
use super::{Key, NodeKind, PlacementFrom, Settings, key};
use cloudlysis_core::journal::stream::{JournalName, Part};
use cloudlysis_core::runner::Mode;
use cloudlysis_core::saga::Dispatch;
use cloudlysis_core::wire::stream::StreamCapacity;
use cloudlysis_core::{aggregate, consumer, defaults, effect, fairness, outbox, timers};
use std::time::Duration;

const GIB: u64 = 1 << 30;

/// The names of the runners' stores, by mode.
const COMBINED: &str = "runner";
const SAGAS: &str = "runner-saga";
const EFFECTS: &str = "runner-effect";

/// The journal in a stream that belongs to the store of a runner with this name.
#[must_use]
pub fn journal_of_store(name: &str) -> Option<JournalName> {
    let (mode, partition) = name.rsplit_once("-p").unwrap_or((name, "0"));
    let parts = [(COMBINED, Part::Whole), (SAGAS, Part::Sagas), (EFFECTS, Part::Effects)];
    let (_, part) = parts.into_iter().find(|(known, _)| *known == mode)?;
    Some(JournalName { partition: partition.parse().ok()?, part })
}

/// The name of a store in a partition. Partition 0 has no suffix.
fn of_partition(name: &str, partition: u32) -> String {
    if partition == 0 { name.to_owned() } else { format!("{name}-p{partition}") }
}

impl Settings {
    /// The value of a setting, as a number of things in memory.
    pub fn count(&self, key: Key) -> usize {
        usize::try_from(self.number(key)).unwrap_or(usize::MAX)
    }

    /// The value of a setting in milliseconds, as a duration.
    #[must_use]
    pub fn time(&self, key: Key) -> Duration {
        Duration::from_millis(self.number(key))
    }

    /// The number of the node's partition.
    #[must_use]
    pub fn partition(&self) -> u32 {
        u32::try_from(self.number(Key::Partition)).expect("checked when the settings were loaded")
    }

    /// The same settings for another partition.
    #[must_use]
    pub fn in_partition(&self, partition: u32) -> Self {
        self.with(Key::Partition, partition.into())
    }

    /// The same settings for a projection node with this name.
    #[must_use]
    pub fn of_replica(&self, name: &str) -> Self {
        self.with(Key::Replica, name.into())
    }

    /// The same settings with a value that the process has chosen. It is not checked.
    #[must_use]
    pub fn with(&self, key: Key, new: serde_json::Value) -> Self {
        let mut settings = self.clone();
        settings.values.entry(key).and_modify(|(value, _)| *value = new);
        settings
    }

    /// Whether it is a runner that finds its partitions in the journals, and shares them with the others.
    #[must_use]
    pub fn shares_partitions(&self) -> bool {
        self.node() == NodeKind::Runner
            && self.journal_in_stream().is_some()
            && self.placement() == PlacementFrom::All
    }

    /// The placement of the tenants.
    #[must_use]
    pub fn placement(&self) -> PlacementFrom {
        const CHECKED: &str = "checked when the settings were loaded";
        match self.placement_by_filters().expect(CHECKED) {
            Some(placement) => PlacementFrom::Map(placement),
            None => PlacementFrom::parse(self.text(Key::Placement)).expect(CHECKED),
        }
    }

    /// What a runner does, and how it dispatches effects.
    #[must_use]
    pub fn mode(&self) -> Mode {
        match self.text(Key::Mode) {
            key::SAGAS => Mode::Sagas,
            key::EFFECTS => Mode::Effects,
            _ => {
                let dispatch = Dispatch::parse(self.text(Key::Dispatch));
                Mode::Combined(dispatch.expect("checked when the settings were loaded"))
            }
        }
    }

    /// The journal of a runner, if it is in a stream.
    #[must_use]
    pub fn journal_in_stream(&self) -> Option<JournalName> {
        (self.text(Key::Journal) == "stream").then(|| journal_of_store(&self.store_name())).flatten()
    }

    /// The name of the folder with the store. Each partition has its own store, and also each mode of a runner, so that one
    /// runner does not use the data of another.
    #[must_use]
    pub fn store_name(&self) -> String {
        match self.node() {
            NodeKind::Aggregate | NodeKind::Gateway | NodeKind::All => self.node().name().to_owned(),
            NodeKind::Projection | NodeKind::Sink => {
                match (of_partition(self.node().name(), self.partition()), self.text(Key::Replica)) {
                    (name, "") => name,
                    (name, replica) => format!("{name}_{replica}"),
                }
            }
            NodeKind::Runner => self.store_name_in(self.partition()),
        }
    }

    /// The name of the store that this runner has for a partition.
    #[must_use]
    pub fn store_name_in(&self, partition: u32) -> String {
        match self.mode() {
            Mode::Combined(_) => of_partition(COMBINED, partition),
            Mode::Sagas => of_partition(SAGAS, partition),
            Mode::Effects => of_partition(EFFECTS, partition),
        }
    }

    /// The stores that a runner in another mode would use for the same work.
    #[must_use]
    pub fn store_names_of_other_modes(&self) -> Vec<String> {
        let others: &[&str] = match self.node() {
            NodeKind::Aggregate
            | NodeKind::Gateway
            | NodeKind::Projection
            | NodeKind::Sink
            | NodeKind::All => &[],
            NodeKind::Runner => match self.mode() {
                Mode::Combined(_) => &[SAGAS, EFFECTS],
                Mode::Sagas | Mode::Effects => &[COMBINED],
            },
        };
        others.iter().map(|name| of_partition(name, self.partition())).collect()
    }

    /// The number of replicas of new streams, if the operator has given one.
    #[must_use]
    pub fn replicas(&self) -> Option<u8> {
        let is_given = self.values[&Key::Replicas].1 != Origin::Default;
        is_given.then(|| u8::try_from(self.number(Key::Replicas)).unwrap_or(u8::MAX))
    }

    /// The size of new streams with so many replicas.
    #[must_use]
    pub fn stream_capacity(&self, replicas: u8) -> StreamCapacity {
        if self.is_dev() {
            return StreamCapacity::DEVELOPMENT;
        }
        StreamCapacity {
            replicas,
            events_bytes_max: self.number(Key::EventsGib).saturating_mul(GIB),
            workflow_bytes_max: self.number(Key::WorkflowGib).saturating_mul(GIB),
        }
    }

    /// The limits of a consumer.
    #[must_use]
    pub fn consumer_limits(&self) -> consumer::Limits {
        consumer::Limits {
            batch: self.number(Key::ConsumerBatch),
            in_flight_max: self.number(Key::ConsumerInFlightMax),
            ack_wait_ms: self.number(Key::ConsumerAckWaitMs),
            pull_expires_ms: self.number(Key::ConsumerPullExpiresMs),
            heartbeat_ms: self.number(Key::ConsumerHeartbeatMs),
            request_timeout_ms: self.number(Key::ConsumerRequestTimeoutMs),
            confirm_ms: self.number(Key::ConsumerConfirmMs),
            audit_ms: self.number(Key::ConsumerAuditMs),
            max_deliver: self.number(Key::ConsumerMaxDeliver),
            rebind_ms: self.number(Key::ConsumerRebindMs),
            rebind_ms_max: self.number(Key::ConsumerRebindMsMax),
            ..defaults::CONSUMER
        }
    }

    /// The limits of an aggregate node.
    #[must_use]
    pub fn aggregate_limits(&self) -> aggregate::Limits {
        aggregate::Limits {
            commands_max: self.count(Key::CommandsMax),
            commands_per_aggregate_max: self.count(Key::CommandsPerAggregateMax),
            attempts_max: u32::try_from(self.number(Key::CommandsAttemptsMax)).unwrap_or(u32::MAX),
            load_messages_max: self.count(Key::CommandsLoadMessagesMax),
            loading_ms_max: self.number(Key::CommandsLoadingMsMax),
            response_timeout_ms: self.number(Key::CommandsResponseTimeoutMs),
            audit_ms: self.number(Key::CommandsAuditMs),
            confirm_ms: self.number(Key::CommandsConfirmMs),
            backoff_ms: self.number(Key::CommandsBackoffMs),
            backoff_ms_max: self.number(Key::CommandsBackoffMsMax),
            slice_ns: fairness::Limits::default().slice_ns,
            refusals_max: self.count(Key::CommandsRefusalsMax),
        }
    }

    /// The limits of an outbox.
    #[must_use]
    pub fn outbox_limits(&self) -> outbox::Limits {
        outbox::Limits {
            in_flight_max: self.count(Key::OutboxInFlightMax),
            in_flight_tenant_max: self.count(Key::OutboxInFlightTenantMax),
            tracked_max: self.count(Key::OutboxTrackedMax),
            tracked_tenant_max: self.count(Key::OutboxTrackedTenantMax),
            attempt_timeout_ms: self.number(Key::OutboxAttemptTimeoutMs),
            backoff_ms: self.number(Key::OutboxBackoffMs),
            backoff_ms_max: self.number(Key::OutboxBackoffMsMax),
            retry_ms_max: self.number(Key::OutboxRetryMsMax),
        }
    }

    /// The limits of the timers of sagas.
    #[must_use]
    pub fn schedule_limits(&self) -> timers::Limits {
        timers::Limits {
            fired_max: self.count(Key::ScheduleFiredMax),
            clock_check_ms_max: self.number(Key::ScheduleLookMsMax),
            ..defaults::SCHEDULE
        }
    }

    /// The limits of effects.
    #[must_use]
    pub fn effect_limits(&self) -> effect::Limits {
        effect::Limits {
            in_flight_max: self.count(Key::EffectsInFlightMax),
            tracked_max: self.count(Key::EffectsTrackedMax),
            throttles_max: self.count(Key::EffectsLimitKeysMax),
            response_slack_ms: self.number(Key::EffectsResponseSlackMs),
            circuit: effect::CircuitLimits {
                failures_max: u32::try_from(self.number(Key::EffectsCircuitFailuresMax)).unwrap_or(u32::MAX),
                pause_ms: self.number(Key::EffectsCircuitPauseMs),
                pause_ms_max: self.number(Key::EffectsCircuitPauseMsMax),
            },
        }
    }
}
