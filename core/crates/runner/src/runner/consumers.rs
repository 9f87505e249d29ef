//! Sets up the consumers of a runner: one for each stream that its mode reads.

use super::read_types::ReadTypes;
use super::{Config, Runner, Source, route};
use crate::saga::Sagas;
use cloudlysis_consumer::consumer::{self, CheckpointedConsumer};
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::wire::stream::ConsumerName;
use std::collections::BTreeMap;

impl Runner {
    /// The consumers of the streams that this runner reads.
    pub(super) fn recover_consumers(
        config: &Config,
        sagas: &Sagas,
        read_types: &ReadTypes,
        incarnation: u64,
        txn: &dyn ReadTxn,
    ) -> Result<BTreeMap<Source, CheckpointedConsumer>, Halt> {
        let mut consumers = BTreeMap::new();
        for source in config.mode.sources().iter().copied() {
            let filters = if source == Source::Events
                && config.schedules.values().any(|schedule| schedule.is_for_all_tenants)
            {
                // Any event can be the first of its tenant.
                vec![route::all_events()]
            } else {
                route::filters(source, sagas, read_types, config.faults)
            };
            // A consumer without filters would read the whole stream.
            let reads_nothing = filters.is_empty() || config.tenants == Tenants::from_iter([]);
            let consumer = consumer::Config {
                consumer: ConsumerName::new(source.role(), None, config.partition),
                stream: source.stream(),
                filters,
                tenants: config.tenants.clone(),
                moved: Default::default(),
                expires: false,
                erased: config.erased.clone(),
                had_no_other_tenants: config.narrows,
                store_id: config.store_id.clone(),
                adopt: config.adopt,
                // Messages can be read again: sagas recognise the causes that they applied, and effects recognise their
                // commands.
                accepts_replaced_stream: true,
                limits: config.consumer_limits,
                seed: config.seed ^ source as u64,
                faults: config.faults,
            };

            let consumer = CheckpointedConsumer::recover(consumer, incarnation, txn)?;
            if !reads_nothing {
                consumers.insert(source, consumer);
            }
        }
        Ok(consumers)
    }
}
