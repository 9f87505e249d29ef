//! The configuration of a runner.

use super::Mode;
use crate::saga::{Definitions, SagaDefs, SagaVersion};
use crate::timers;
use cloudlysis_consumer::erasure::Erased;
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_consumer::{consumer, fairness};
use cloudlysis_delivery::{effect, outbox};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{CollectTree, InjectedFaults};
use cloudlysis_manifest::manifest::{EffectDef, ScheduleDef, StoredApp};
use cloudlysis_manifest::program::Natives;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The usual value of [`Config::inbox_steps_max`].
pub const INBOX_STEPS_MAX: u32 = 512;

/// What a runner needs besides its tables.
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    pub sagas: SagaDefs,
    /// The sagas of the deployed versions up to the current one, by number. Only a [recovery](super::needs_versions) needs earlier ones.
    pub saga_versions: BTreeMap<u32, SagaVersion>,
    /// Programs that are compiled into the binary.
    pub natives: Natives,
    pub effects: BTreeMap<Name, Arc<EffectDef>>,
    pub schedules: BTreeMap<Name, Arc<ScheduleDef>>,
    /// The ids of the pins of the application. A runner that only makes calls has no sagas or schedules to get them from.
    pub current_pins: BTreeSet<String>,
    /// The types of the aggregates whose events each view reads.
    pub view_sources: BTreeMap<Name, Vec<Name>>,
    /// The application for the store, because the next owner may have other files.
    pub stored_app: Option<Arc<StoredApp>>,
    /// The application is deployed. Then the runner reads the events of all aggregates, because those of a later version must
    /// stop it, even if only a new saga reads them.
    pub is_deployed: bool,
    pub mode: Mode,
    pub partition: u32,
    /// The tenants of this partition.
    pub tenants: Tenants,
    pub erased: Erased,
    /// No other tenant has ever had an event, so a store that was used for all tenants can be used for these.
    pub narrows: bool,
    pub store_id: String,
    /// Take over the consumers of another store.
    pub adopt: bool,
    pub consumer_limits: consumer::Limits,
    pub outbox_limits: outbox::Limits,
    pub effect_limits: effect::Limits,
    /// Limits of timers and schedules.
    pub schedule_limits: timers::Limits,
    /// Most dead letters.
    pub dead_letters_max: u64,
    /// How long finished instances and effects are kept, in milliseconds.
    pub retention_ms: u64,
    /// Gas limit of one program run.
    pub gas_max: u64,
    /// The most sources in the row of an instance: at most [`LISTED_SOURCES_MAX`](crate::saga::LISTED_SOURCES_MAX).
    pub listed_sources_max: usize,
    /// The most messages that leave the inboxes of instances in one turn.
    pub inbox_steps_max: u32,
    /// How much one tenant can delay others.
    pub fairness: fairness::Limits,
    /// For the jitter of the pauses.
    pub seed: u64,
    pub faults: InjectedFaults,
}

impl Config {
    pub(super) fn pins(&self, sagas: &Definitions) -> effect::Pins {
        let effects = sagas.in_use().flat_map(|saga| saga.pin.effects.values());
        let of_versions = self
            .saga_versions
            .values()
            .flat_map(|version| version.sagas.values())
            .flat_map(|saga| saga.stored_effects());
        effect::Pins {
            of_versions: of_versions.map(|(hash, stored)| (hash.clone(), stored.clone())).collect_tree(),
            current: self.current_pins.clone(),
            definitions: effects.map(|effect| effect.hash.clone()).collect_tree(),
        }
    }
}
