//! The list of all metrics, with their labels and descriptions. `/metrics` and `docs/reference/metrics.md` contain the same texts.
//!
//! The names are stable, because users have alerts on them. Labels have a limited number of values, so tenants and ids are
//! only in the logs.

use metrics::{describe_counter, describe_gauge, describe_histogram};
use std::fmt::Write;

/// The type of a metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A number that only increases while the process runs.
    Counter,
    /// A current value.
    Gauge,
    /// A distribution of values, in buckets.
    Histogram,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Metric {
    pub name: &'static str,
    pub kind: Kind,
    /// The labels, without the one for the buckets.
    pub labels: &'static [&'static str],
    /// The description.
    pub meaning: &'static str,
}

const fn metric(
    name: &'static str,
    kind: Kind,
    labels: &'static [&'static str],
    meaning: &'static str,
) -> Metric {
    Metric { name, kind, labels, meaning }
}

/// All metrics, sorted by name.
pub const CATALOGUE: &[Metric] = &[
    metric(
        "cloudlysis_access_denied_total",
        Kind::Counter,
        &["action", "reason"],
        "Requests that the gateway denied, or would deny in the mode `report`.",
    ),
    metric(
        "cloudlysis_audit_dropped_total",
        Kind::Counter,
        &[],
        "Audit records that are in the log, but not in the audit stream.",
    ),
    metric(
        "cloudlysis_backup_age_seconds",
        Kind::Gauge,
        &[],
        "The age of the newest scheduled backup; if there is none, that of the process.",
    ),
    metric("cloudlysis_backup_interval_seconds", Kind::Gauge, &[], "The interval of scheduled backups."),
    metric(
        "cloudlysis_build_info",
        Kind::Gauge,
        &["version", "commit"],
        "The version of the node, and the commit of a release build; always 1.",
    ),
    metric(
        "cloudlysis_checkpoint_sequence",
        Kind::Gauge,
        &["node", "consumer"],
        "The sequence up to which a stream was applied.",
    ),
    metric("cloudlysis_commands_in_flight", Kind::Gauge, &[], "Commands in progress at an aggregate node."),
    metric(
        "cloudlysis_commands_unreadable_total",
        Kind::Counter,
        &["aggregate"],
        "Commands that failed because their aggregate cannot be read or changed: events are missing or unknown, or the program of an event fails. The log contains the id of the aggregate.",
    ),
    metric(
        "cloudlysis_consumer_lag_messages",
        Kind::Gauge,
        &["node", "consumer"],
        "Messages of a stream that are not applied yet.",
    ),
    metric("cloudlysis_deadletter_keys", Kind::Gauge, &["node"], "Keys that are blocked by a dead letter."),
    metric(
        "cloudlysis_deadletter_records",
        Kind::Gauge,
        &["node"],
        "Dead letters, including the messages that are stored behind them.",
    ),
    metric(
        "cloudlysis_deferred_messages",
        Kind::Gauge,
        &["node"],
        "Messages that wait because their tenant has used up its time slice.",
    ),
    metric(
        "cloudlysis_drain_state",
        Kind::Gauge,
        &["node"],
        "0: running. 1: draining. 2: drained, no new work is accepted.",
    ),
    metric(
        "cloudlysis_effect_attempts_total",
        Kind::Counter,
        &["effect", "outcome"],
        "Calls to services, by outcome: `answered_2xx` and so on (the HTTP status), `not_sent`, or `unknown` (no response). For jobs: `completed` or `failed`.",
    ),
    metric(
        "cloudlysis_effect_circuit_state",
        Kind::Gauge,
        &["upstream"],
        "The circuit breaker of a service. 0: closed. 1: half-open. 2: open, the service is not called.",
    ),
    metric(
        "cloudlysis_effect_duration_seconds",
        Kind::Histogram,
        &["effect"],
        "The duration of calls to services.",
    ),
    metric(
        "cloudlysis_effects_held",
        Kind::Gauge,
        &[],
        "Effects in memory that wait because a circuit breaker is open.",
    ),
    metric("cloudlysis_effects_in_flight", Kind::Gauge, &[], "Calls to services in flight."),
    metric("cloudlysis_effects_open", Kind::Gauge, &[], "Effects that are not finished and are not parked."),
    metric("cloudlysis_effects_parked", Kind::Gauge, &[], "Parked effects."),
    metric(
        "cloudlysis_effects_queued",
        Kind::Gauge,
        &[],
        "Effects in memory that wait because of the `limits` of their key.",
    ),
    metric(
        "cloudlysis_erasure_held_age_seconds",
        Kind::Gauge,
        &[],
        "Age of the oldest erasure of an aggregate that waits for a saga instance; 0 if there is none.",
    ),
    metric(
        "cloudlysis_erasure_oldest_age_seconds",
        Kind::Gauge,
        &[],
        "Age of the oldest erasure of an aggregate that the event stream, a view, a sink or a mirror has not finished; 0 if there is none.",
    ),
    metric(
        "cloudlysis_folder_refused",
        Kind::Gauge,
        &[],
        "1 if the process has refused to deploy its changed folder.",
    ),
    metric(
        "cloudlysis_gateway_request_duration_seconds",
        Kind::Histogram,
        &["route"],
        "The duration of requests at the gateway.",
    ),
    metric(
        "cloudlysis_gateway_requests_total",
        Kind::Counter,
        &["route", "status"],
        "Requests at the gateway, by HTTP status.",
    ),
    metric(
        "cloudlysis_gateway_webhooks_total",
        Kind::Counter,
        &["webhook", "outcome"],
        "Deliveries of webhooks, by outcome: `accepted`, `duplicate`, `refused`, `ignored`, `unauthenticated` or `failed`.",
    ),
    metric("cloudlysis_jobs_queued", Kind::Gauge, &["effect"], "Jobs that wait for a worker."),
    metric(
        "cloudlysis_jobs_waiting_for_rate",
        Kind::Gauge,
        &["effect"],
        "Jobs that wait because of the rate in `limits`.",
    ),
    metric(
        "cloudlysis_jobs_waiting_for_slot",
        Kind::Gauge,
        &["effect"],
        "Jobs that wait because of `at_once`.",
    ),
    metric(
        "cloudlysis_journal_append_duration_seconds",
        Kind::Histogram,
        &["journal"],
        "The time until a journal in a stream has confirmed a turn.",
    ),
    metric(
        "cloudlysis_journal_lag_messages",
        Kind::Gauge,
        &["journal"],
        "Messages of a journal that another runner has, and this one has not read yet.",
    ),
    metric(
        "cloudlysis_journal_owner",
        Kind::Gauge,
        &["journal"],
        "1 while this runner is the owner of the journal.",
    ),
    metric(
        "cloudlysis_journal_standbys",
        Kind::Gauge,
        &["journal"],
        "The runners that can take over, as far as this runner hears them. A standby counts itself.",
    ),
    metric(
        "cloudlysis_journal_takeovers_total",
        Kind::Counter,
        &["journal"],
        "How often this runner has become the owner of an existing journal.",
    ),
    metric(
        "cloudlysis_marks_total",
        Kind::Counter,
        &["node", "mark"],
        "How often a rare branch of the code was executed.",
    ),
    metric(
        "cloudlysis_members_absent",
        Kind::Gauge,
        &[],
        "Members for which deployments or erasures wait, and that have been missing for 15 s.",
    ),
    metric(
        "cloudlysis_mirror_differs",
        Kind::Gauge,
        &["stream"],
        "1 if the node reads a mirror of the events that has lost messages of its origin.",
    ),
    metric(
        "cloudlysis_nats_ack_failures_total",
        Kind::Counter,
        &[],
        "Acknowledgements that could not be sent, because the broker was not connected.",
    ),
    metric("cloudlysis_nats_connected", Kind::Gauge, &[], "1 while the broker is connected."),
    metric(
        "cloudlysis_nats_reconnects_total",
        Kind::Counter,
        &[],
        "How often the node has reconnected to the broker.",
    ),
    metric("cloudlysis_outbox_depth", Kind::Gauge, &["target"], "Outbox entries that are not delivered yet."),
    metric(
        "cloudlysis_outbox_dispatch_duration_seconds",
        Kind::Histogram,
        &["target", "outcome"],
        "The duration of one attempt to deliver an outbox entry, by outcome.",
    ),
    metric("cloudlysis_outbox_in_flight", Kind::Gauge, &["target"], "Outbox entries in flight."),
    metric("cloudlysis_outbox_oldest_age_seconds", Kind::Gauge, &[], "The age of the oldest outbox entry."),
    metric(
        "cloudlysis_outbox_wait_duration_seconds",
        Kind::Histogram,
        &["target"],
        "The time from the creation of an outbox entry until its final outcome, including restarts.",
    ),
    metric(
        "cloudlysis_partition_halted",
        Kind::Gauge,
        &["node"],
        "1 if a partition has halted; `/health` contains the reason.",
    ),
    metric(
        "cloudlysis_partition_recoveries_total",
        Kind::Counter,
        &["node"],
        "How often a partition was recovered from its store after a failed commit.",
    ),
    metric(
        "cloudlysis_runner_redeliveries_total",
        Kind::Counter,
        &[],
        "Messages that a runner received again, for example after a failed commit.",
    ),
    metric(
        "cloudlysis_saga_instances",
        Kind::Gauge,
        &["saga", "status"],
        "Saga instances that the runner keeps.",
    ),
    metric(
        "cloudlysis_saga_starts_ignored_total",
        Kind::Counter,
        &["saga"],
        "Start events that were ignored because their instance had finished.",
    ),
    metric(
        "cloudlysis_saga_waiting_instances",
        Kind::Gauge,
        &["saga", "cause"],
        "Saga instances that wait for an unusual cause, as `saga causes` counts them.",
    ),
    metric(
        "cloudlysis_sagas_finished_total",
        Kind::Counter,
        &["saga", "outcome"],
        "Finished saga instances, by outcome.",
    ),
    metric(
        "cloudlysis_schedule_due",
        Kind::Gauge,
        &[],
        "Timers of sagas that are due and have not fired; at most 100,000 are counted.",
    ),
    metric(
        "cloudlysis_schedule_lag_seconds",
        Kind::Gauge,
        &["schedule"],
        "The delay of the latest occurrence; with several tenants, the longest one.",
    ),
    metric(
        "cloudlysis_schedule_occurrences_total",
        Kind::Counter,
        &["schedule", "outcome"],
        "Occurrences of a schedule, by outcome.",
    ),
    metric("cloudlysis_schedule_pending", Kind::Gauge, &[], "Pending timers of sagas."),
    metric(
        "cloudlysis_schedule_scan_seconds",
        Kind::Gauge,
        &[],
        "The duration of the last step that searched for due timers.",
    ),
    metric(
        "cloudlysis_sink_lag_seconds",
        Kind::Gauge,
        &["view"],
        "The age of the oldest change that a sink has in its view, but not in its table.",
    ),
    metric(
        "cloudlysis_sink_unfit_rows_total",
        Kind::Counter,
        &["view"],
        "Rows that a sink has sent with a value that does not fit its column.",
    ),
    metric("cloudlysis_sink_writing", Kind::Gauge, &["view"], "1 while a sink keeps its table up to date."),
    metric(
        "cloudlysis_storage_commit_duration_seconds",
        Kind::Histogram,
        &["node"],
        "The duration of a commit: of one turn, or of a checkpoint, which commits the turns in the journal to LMDB.",
    ),
    metric(
        "cloudlysis_storage_commit_failures_total",
        Kind::Counter,
        &["node"],
        "Failed commits, including turns that did not fit into a full store.",
    ),
    metric(
        "cloudlysis_storage_days_until_full",
        Kind::Gauge,
        &["node"],
        "When a store reaches its limit or fills its disk, from its growth so far; at most 3650.",
    ),
    metric(
        "cloudlysis_storage_file_bytes",
        Kind::Gauge,
        &["node"],
        "The file of a store, with its free pages.",
    ),
    metric("cloudlysis_storage_limit_bytes", Kind::Gauge, &["node"], "The size limit of a store."),
    metric(
        "cloudlysis_storage_map_size_bytes",
        Kind::Gauge,
        &["node"],
        "The memory map of a store. It doubles up to the limit.",
    ),
    metric(
        "cloudlysis_storage_map_used_bytes",
        Kind::Gauge,
        &["node"],
        "The pages of a store that have rows.",
    ),
    metric(
        "cloudlysis_stream_available",
        Kind::Gauge,
        &["stream"],
        "1 while a stream responds and has a leader. It is 0 if its NATS cluster has no majority.",
    ),
    metric("cloudlysis_stream_bytes", Kind::Gauge, &["stream"], "The size of a stream before compression."),
    metric(
        "cloudlysis_stream_days_until_full",
        Kind::Gauge,
        &["stream"],
        "When a stream reaches its limit, from its growth so far; at most 3650.",
    ),
    metric(
        "cloudlysis_stream_max_bytes",
        Kind::Gauge,
        &["stream"],
        "The size limit of a stream; 0 if it has none. A full stream accepts no messages.",
    ),
    metric("cloudlysis_stream_replicas", Kind::Gauge, &["stream"], "The replicas that a stream should have."),
    metric(
        "cloudlysis_stream_replicas_present",
        Kind::Gauge,
        &["stream"],
        "The replicas of a stream whose NATS servers were heard in the last 10 s.",
    ),
    metric(
        "cloudlysis_stream_subjects",
        Kind::Gauge,
        &["stream"],
        "The subjects of a stream. Each costs every NATS server about 400 bytes of memory.",
    ),
    metric(
        "cloudlysis_turn_duration_seconds",
        Kind::Histogram,
        &["node"],
        "The duration of one turn of a partition, including its commit.",
    ),
    metric("cloudlysis_turn_inputs_total", Kind::Counter, &["node"], "Inputs that partitions have handled."),
    metric(
        "cloudlysis_turns_total",
        Kind::Counter,
        &["node"],
        "Turns of partitions. Each has at most one commit.",
    ),
    metric(
        "cloudlysis_upstream_circuits_open",
        Kind::Gauge,
        &["upstream"],
        "Addresses of another node whose circuit breaker is open.",
    ),
    metric(
        "cloudlysis_upstream_ready",
        Kind::Gauge,
        &["upstream"],
        "1 if a node behind the gateway responds and is ready.",
    ),
    metric(
        "cloudlysis_upstream_retries_total",
        Kind::Counter,
        &["upstream"],
        "Calls to another node that were repeated after a lost response.",
    ),
    metric(
        "cloudlysis_view_bound",
        Kind::Gauge,
        &["view"],
        "1 while the consumer of a view receives events.",
    ),
    metric(
        "cloudlysis_view_complete",
        Kind::Gauge,
        &["view"],
        "1 if a view has all its rows and serves queries; 0 while it is being built, or if it cannot be built.",
    ),
    metric(
        "cloudlysis_view_lag_messages",
        Kind::Gauge,
        &["view"],
        "Stored events that the serving version of a view has not committed yet.",
    ),
    metric(
        "cloudlysis_view_lag_seconds",
        Kind::Gauge,
        &["view"],
        "The age of the oldest such event. It also grows while the broker does not respond.",
    ),
    metric(
        "cloudlysis_view_redeliveries_total",
        Kind::Counter,
        &[],
        "Events that a view received again, for example after a failed commit.",
    ),
];

impl Kind {
    /// The name of the type in Prometheus.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        }
    }
}

/// Registers the descriptions, so that `/metrics` contains them.
pub(super) fn describe() {
    for Metric { name, kind, meaning, .. } in CATALOGUE {
        match kind {
            Kind::Counter => describe_counter!(*name, *meaning),
            Kind::Gauge => describe_gauge!(*name, *meaning),
            Kind::Histogram => describe_histogram!(*name, *meaning),
        }
    }
}

/// Whether a line of `/metrics` is the value of a gauge that only the running machine of a runner updates.
#[must_use]
pub fn is_gauge_of_machine(line: &str) -> bool {
    const OF_RUNNER: [&str; 6] = ["effect", "erasure_held_", "jobs_", "outbox_", "saga_", "schedule_"];
    const OF_ANY_MACHINE: [&str; 4] = ["checkpoint_", "consumer_", "deadletter_", "deferred_"];

    let name = line.split(['{', ' ']).next().unwrap_or_default();
    let is_gauge = CATALOGUE.iter().any(|metric| metric.name == name && metric.kind == Kind::Gauge);
    let is_in = |groups: &[&str]| {
        groups.iter().any(|group| name.trim_start_matches("cloudlysis_").starts_with(group))
    };
    is_gauge && (is_in(&OF_RUNNER) || (is_in(&OF_ANY_MACHINE) && line.contains("node=\"runner\"")))
}

/// The catalogue as a table for the documentation.
#[must_use]
pub fn table() -> String {
    let mut out = "| metric | kind | labels | meaning |\n|---|---|---|---|\n".to_owned();
    for Metric { name, kind, labels, meaning } in CATALOGUE {
        let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
        let kind = kind.as_str();
        writeln!(out, "| `{name}` | {kind} | {} | {meaning} |", labels.join(", "))
            .expect("a string takes it");
    }
    out
}

#[cfg(test)]
mod tests;
