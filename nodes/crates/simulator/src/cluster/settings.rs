//! The settings of the machines: the defaults of production, but without timeouts and periodic checks.
//!
//! No message is lost unnoticed, and no clock jumps. So nothing has to be watched, and time can pass at no cost.

use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::{App, ScheduleDef};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use cloudlysis_core::runner::{self, Mode};
use cloudlysis_core::saga::Dispatch;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::{
    CollectTree, InjectedFaults, aggregate, consumer, defaults, effect, fairness, outbox, projection, timers,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Longer than any test, in milliseconds: two hundred years.
const NEVER_MS: u64 = 200 * 366 * 24 * 3_600_000;
/// The seed for the jitter of backoffs: the same in every run.
const SEED: u64 = 0;

const CONSUMER: consumer::Limits = consumer::Limits {
    ack_wait_ms: NEVER_MS,
    pull_expires_ms: NEVER_MS,
    heartbeat_ms: NEVER_MS / 2,
    request_timeout_ms: NEVER_MS,
    audit_ms: NEVER_MS,
    ..defaults::CONSUMER
};

pub(super) fn aggregate(app: &App, faults: InjectedFaults) -> aggregate::Config {
    aggregate::Config {
        definitions: app.aggregates.clone(),
        erased: Erased::default(),
        limits: aggregate::Limits {
            loading_ms_max: NEVER_MS,
            response_timeout_ms: NEVER_MS,
            audit_ms: NEVER_MS,
            ..defaults::AGGREGATE
        },
        gas_max: GAS_MAX_DEFAULT,
        seed: SEED,
        faults,
    }
}

pub(super) fn projection(app: &App, faults: InjectedFaults) -> projection::Config {
    projection::Config {
        definitions: app.projections.clone(),
        replica: None,
        always_promotes: false,
        retention_ms: defaults::VIEW_RETENTION_MS,
        // A pause would move the clock of a test.
        replacement_time_divisor: 0,
        partition: 0,
        tenants: Tenants::All,
        erased: Erased::default(),
        narrows: false,
        moved: Default::default(),
        consumers_expire: false,
        store_id: "projection".to_owned(),
        adopt: false,
        consumer_limits: CONSUMER,
        dead_letters_max: defaults::DEAD_LETTERS_MAX,
        removed_at_once_max: 1_024,
        gas_max: GAS_MAX_DEFAULT,
        fairness: fairness::Limits::default(),
        seed: SEED,
        faults,
    }
}

/// The schedules that these tenants have, for these tenants only.
fn schedules(app: &App, tenants: &[TenantId]) -> BTreeMap<Name, Arc<ScheduleDef>> {
    let narrowed = app.schedules.iter().map(|(name, def)| {
        let tenants = tenants.iter().filter(|tenant| def.is_for(tenant)).cloned().collect();
        (
            name.clone(),
            Arc::new(ScheduleDef { tenants, is_for_all_tenants: false, ..ScheduleDef::clone(def) }),
        )
    });
    narrowed.filter(|(_, def)| !def.tenants.is_empty()).collect_tree()
}

pub(super) fn runner(app: &App, tenants: &[TenantId], faults: InjectedFaults) -> runner::Config {
    runner::Config {
        sagas: app.sagas.clone(),
        view_sources: app.view_sources(),
        stored_app: None,
        is_deployed: app.version() > 0,
        natives: app.natives.clone(),
        effects: app.effects.clone(),
        schedules: schedules(app, tenants),
        mode: Mode::Combined(Dispatch::Commit),
        partition: 0,
        tenants: Tenants::All,
        erased: Erased::default(),
        narrows: false,
        store_id: "runner".to_owned(),
        adopt: false,
        consumer_limits: CONSUMER,
        outbox_limits: outbox::Limits {
            attempt_timeout_ms: NEVER_MS,
            // An outage of days is no mistake of the application, and must not make a command a dead letter.
            retry_ms_max: NEVER_MS,
            ..defaults::OUTBOX
        },
        effect_limits: effect::Limits {
            // A call without a response stays in flight.
            response_slack_ms: NEVER_MS,
            ..defaults::EFFECT
        },
        schedule_limits: timers::Limits { clock_check_ms_max: NEVER_MS, settle_ms: 0, ..defaults::SCHEDULE },
        dead_letters_max: defaults::DEAD_LETTERS_MAX,
        retention_ms: defaults::RETENTION_MS,
        gas_max: GAS_MAX_DEFAULT,
        listed_sources_max: defaults::LISTED_SOURCES_MAX,
        inbox_steps_max: cloudlysis_core::runner::INBOX_STEPS_MAX,
        saga_versions: BTreeMap::new(),
        current_pins: app.pins(),
        fairness: fairness::Limits::default(),
        seed: SEED,
        faults,
    }
}
