//! The streams that a runner reads: one consumer for each, and the order in time among their deliveries (`order`).

pub(crate) mod order;
pub(crate) mod read_types;

use super::{Config, Source};
use crate::saga::Sagas;
use crate::saga::registry::faults;
use cloudlysis_consumer::consumer::{self, CheckpointedConsumer, ConsumerStatus, PreviousOwner};
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_machine::wire::stream::ConsumerName;
use cloudlysis_machine::wire::subject::Filter;
use cloudlysis_machine::{InjectedFaults, ReadTxn, Result};
use order::Order;
use read_types::ReadTypes;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Streams {
    pub(crate) consumers: BTreeMap<Source, CheckpointedConsumer>,
    order: Order,
    /// No event, signal or result is applied for now.
    pub(crate) is_suspended: bool,
    /// See [`schedule::Limits::settle_ms`](crate::timers::Limits::settle_ms).
    settle_ms: u64,
    faults: InjectedFaults,
}

impl Streams {
    /// The consumers of the streams that this runner reads.
    pub(crate) fn recover(
        config: &Config,
        sagas: &Sagas,
        read_types: &ReadTypes,
        incarnation: u64,
        txn: &dyn ReadTxn,
    ) -> Result<Self> {
        let mut consumers = BTreeMap::new();
        for source in config.mode.sources().iter().copied() {
            // Any event can be the first of its tenant.
            let looks_for_tenants = config.schedules.values().any(|schedule| schedule.is_for_all_tenants);
            let filters = if source == Source::Events && (looks_for_tenants || config.is_deployed) {
                vec![all_events()]
            } else {
                filters(source, sagas, read_types, config.faults)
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
        Ok(Self {
            consumers,
            order: Order::default(),
            is_suspended: false,
            settle_ms: config.schedule_limits.settle_ms,
            faults: config.faults,
        })
    }

    /// What the stream contained when this store replaced a lost one.
    pub(crate) fn previous_owner(&self, source: Source) -> Option<PreviousOwner> {
        self.consumers.get(&source).and_then(CheckpointedConsumer::before)
    }

    /// Whether the events from before the loss of the store are being read. Meanwhile no effect is read, and no schedule fires.
    pub(crate) fn reads_past_events(&self) -> bool {
        self.consumers.get(&Source::Events).is_some_and(CheckpointedConsumer::is_reading_past_events)
    }

    pub(crate) fn are_bound(&self) -> bool {
        self.consumers.values().all(|consumer| consumer.status() == ConsumerStatus::Bound)
    }

    /// No more deliveries are applied.
    pub(crate) fn stop(&mut self) {
        self.consumers.values_mut().for_each(CheckpointedConsumer::stop);
        self.order = Order::default();
    }
}

/// The subjects that a consumer reads. The workflow streams are read completely: their messages expire, and only a
/// checkpoint that moves with every message shows whether one expired unread.
///
/// Without sagas, the events are read too, and nothing reacts to them. So the first saga of an application does not react to
/// events that were there before it (INV-SAGA-15). Otherwise the types of `read_types` are read.
pub(crate) fn filters(
    source: Source,
    sagas: &Sagas,
    read_types: &ReadTypes,
    faults: InjectedFaults,
) -> Vec<Filter> {
    match source {
        Source::Events => {
            let reacts_to_events = sagas.definitions.in_use().any(|saga| !saga.correlate.is_empty());
            // Injected fault: a runner without sagas gets no filter, and so reads no events.
            if !reacts_to_events && !faults.has(faults::SAGA_FIRST_READS_OLD_EVENTS) {
                return vec![all_events()];
            }
            read_types.iter().map(Filter::aggregates).collect()
        }
        Source::Results => result_filters(),
        Source::Commands => vec![parse("tenant.*.effect.>")],
    }
}

/// The subjects of the signals and results that sagas read.
#[must_use]
pub fn result_filters() -> Vec<Filter> {
    vec![parse("tenant.*.effect_result.>"), parse("tenant.*.workflow_event.*.*")]
}

pub(crate) fn all_events() -> Filter {
    parse("tenant.*.aggregate.>")
}

fn parse(filter: &str) -> Filter {
    Filter::parse(filter).expect("a filter of ours")
}
