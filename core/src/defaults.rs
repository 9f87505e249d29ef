//! The default limits of the machines. The settings of nodes start from them, and so do the tests and simulations of
//! applications. `docs/reference/settings.md` describes each one.

use cloudlysis_aggregate::aggregate;
use cloudlysis_consumer::consumer;
use cloudlysis_delivery::{effect, outbox};
use cloudlysis_runner::timers;

pub use cloudlysis_consumer::fairness::SLICE_NS;
pub use cloudlysis_runner::saga::LISTED_SOURCES_MAX;

pub const DEAD_LETTERS_MAX: u64 = 100_000;

/// How long finished saga instances and settled effects are kept: 31 days.
pub const RETENTION_MS: u64 = 31 * 86_400_000;

/// How long a retired version of a view is kept.
pub const VIEW_RETENTION_MS: u64 = 86_400_000;

pub const CONSUMER: consumer::Limits = consumer::Limits {
    batch: consumer::BATCH_DEFAULT,
    in_flight_max: 512,
    // A turn takes milliseconds. If a message is not acknowledged for this time, it was lost on the way.
    ack_wait_ms: 30_000,
    pull_expires_ms: 30_000,
    heartbeat_ms: 5_000,
    // Longer than six sequential requests with a timeout of five seconds each, which an inspection can need.
    request_timeout_ms: 32_000,
    // A NATS server that has lost the connection to its cluster notices this within ten seconds.
    confirm_ms: 15_000,
    // Shorter than the election of a new leader of a stream, which takes at least four seconds.
    audit_ms: 2_000,
    rebind_ms: 100,
    rebind_ms_max: 5_000,
    reuses_max: 2,
    max_deliver: 0,
};

pub const AGGREGATE: aggregate::Limits = aggregate::Limits {
    commands_max: 4_096,
    commands_per_aggregate_max: 256,
    attempts_max: 8,
    load_messages_max: 256,
    loading_ms_max: 10_000,
    response_timeout_ms: 8_000,
    audit_ms: 2_000,
    confirm_ms: 15_000,
    backoff_ms: 50,
    backoff_ms_max: 1_000,
    slice_ns: SLICE_NS,
    refusals_max: 32,
};

pub const OUTBOX: outbox::Limits = outbox::Limits {
    in_flight_max: 512,
    // Half of the total is enough for one tenant. The other half stays free for other tenants.
    in_flight_tenant_max: 256,
    tracked_max: 8_192,
    tracked_tenant_max: 4_096,
    // Longer than the deadline of a command at the gateway.
    attempt_timeout_ms: 40_000,
    backoff_ms: 50,
    backoff_ms_max: 5_000,
    retry_ms_max: 86_400_000,
};

pub const SCHEDULE: timers::Limits =
    timers::Limits { fired_max: 256, clock_check_ms_max: 1_000, settle_ms: 25 };

pub const EFFECT: effect::Limits = effect::Limits {
    in_flight_max: 512,
    tracked_max: 4_096,
    throttles_max: 8_192,
    response_slack_ms: 5_000,
    circuit: effect::CircuitLimits {
        // Five failures in a row are unlikely to be a coincidence.
        failures_max: 5,
        pause_ms: 1_000,
        // A service that works again is noticed after this time at the latest.
        pause_ms_max: 30_000,
    },
};
