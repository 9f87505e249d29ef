//! What the sagas of a partition need besides their tables.

use super::sources::LISTED_SOURCES_MAX;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{InjectedFaults, Wall};
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::{GAS_MAX_DEFAULT, Natives};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The definitions of one version of the application, by name.
pub type SagaDefs = BTreeMap<Name, Arc<SagaDef>>;

/// A deployed version of the application.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SagaVersion {
    /// `None` if no rebuild needs it.
    pub deployed_at: Option<Wall>,
    pub sagas: SagaDefs,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct SagaConfig {
    pub definitions: SagaDefs,
    /// The deployed versions with which a recovery rebuilds instances, by number.
    pub versions: BTreeMap<u32, SagaVersion>,
    /// Programs that are compiled into the binary.
    pub natives: Natives,
    pub settings: Settings,
}

/// The settings that all transitions share.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Settings {
    pub dispatch: Dispatch,
    /// Maximum cost of one program run.
    pub gas_max: u64,
    /// The most sources in the row of an instance.
    pub listed_sources_max: usize,
    pub faults: InjectedFaults,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            dispatch: Dispatch::Commit,
            gas_max: GAS_MAX_DEFAULT,
            listed_sources_max: LISTED_SOURCES_MAX,
            faults: InjectedFaults::NONE,
        }
    }
}

cloudlysis_machine::named_enum! {
    /// How an effect goes from a saga to the ledger of the same partition, and how its result comes back.
    pub enum Dispatch {
        /// Inside the commit, unless other work of the instance is on its way through the outbox: work items leave in
        /// order.
        Commit = "commit",
        /// As messages, through the outbox: others can see them, and another runner can call the service.
        Broker = "broker",
    }
}
