//! What an instance has of erased aggregates, and how it loses that.
//!
//! An instance with an erased source is *unerased*. A finished one keeps its row, so that it still ignores repeated events. It
//! loses its state, its result, its history and the items of its steps. [`Owned`] says which of its other rows it loses.
//!
//! Limit: an earlier release has recorded no sources. Then the events in the history count. If that is truncated, the first event
//! counts too, and the aggregate with the id of the instance, if the saga correlates its type by that id.

use super::{Instances, earlier_runs, responses};
use crate::saga::history::{self, Received};
use crate::saga::instance::INSTANCES;
use crate::saga::instance::compressed::InlineHistory;
use crate::saga::instance::extent::Extent;
use crate::saga::keys::{self, InstanceKey, Source};
use crate::saga::message::{aggregate_of, source_of};
use crate::saga::owned::DeletedBy;
use crate::saga::registry::faults;
use crate::saga::{Definitions, Incoming, Instance, Owned, Sources, Work, WorkState, inbox, removals};
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{InjectedFaults, Now, ReadTxn, Result, StoreCx, Table};
use serde_json::Value;

/// The sequence of the event that has erased an aggregate.
pub(crate) fn erased_at(tenant: &TenantId, source: &Source, txn: &dyn ReadTxn) -> Result<Option<u64>> {
    Ok(txn.get(Table::SagaForgotten, &keys::erased(tenant, source))?.and_then(keys::parse_position))
}

/// Whether another producer has published this message after its aggregate was erased. No saga gets it.
pub(crate) fn follows_erasure(message: &EventMessage, stream_seq: u64, txn: &dyn ReadTxn) -> Result<bool> {
    let source = (message.aggregate.clone(), message.id.clone());
    Ok(erased_at(&message.tenant, &source, txn)?.is_some_and(|seq| seq < stream_seq))
}

/// Whether a stored message for an instance is an event of an aggregate for which `is_wanted` holds, `erased` included.
pub(crate) fn is_event_of(message: &Incoming, is_wanted: impl Fn(&Source) -> bool) -> bool {
    message
        .happened()
        .and_then(|happened| aggregate_of(&happened.trigger, &happened.event))
        .is_some_and(|source| is_wanted(&source))
}

/// Stages the row that records an instance as unerased.
pub(crate) fn add_unerased(key: InstanceKey<'_>, source: &Source, cx: &mut StoreCx<'_>) {
    let (tenant, saga, correlation) = key;
    cx.put(Table::Erasure, &keys::unerased(key, source), &keys::saga(tenant, saga, correlation));
}

/// The sources of an instance and of the messages that wait for it.
pub(crate) fn sources(
    key: InstanceKey<'_>,
    instance: &Instance,
    definitions: &Definitions,
    txn: &dyn ReadTxn,
) -> Result<Sources> {
    let mut sources = instance.sources.clone().detached(instance.run_of(key));
    let (tenant, saga, correlation) = key;
    for message in inbox::messages(&keys::saga(tenant, saga, correlation), instance, txn)? {
        message.add_sources_to(&mut sources);
    }
    if sources.is_partial {
        add_unrecorded(key, instance, definitions, &mut sources, txn)?;
    }
    Ok(sources)
}

/// Adds the aggregates whose events an instance of an earlier release has received, or may have received.
fn add_unrecorded(
    key: InstanceKey<'_>,
    instance: &Instance,
    definitions: &Definitions,
    sources: &mut Sources,
    txn: &dyn ReadTxn,
) -> Result<()> {
    let (_, saga, correlation) = key;
    let mut found = Vec::new();

    let history = history::read(txn, key, instance)?;
    for entry in history.entries.iter().chain(&history.newest) {
        if let Received::Message { trigger, event } = &entry.received {
            found.extend(source_of(trigger, event));
        }
    }
    if history.truncated && !instance.state.is_null() {
        found.extend(instance.first_source());
        for definition in definitions.of_saga(saga) {
            let by_id = definition.aggregates().into_iter().filter(|kind| definition.correlates_by_id(kind));
            found.extend(by_id.map(|kind| (kind, correlation.clone())));
        }
    }
    found.into_iter().for_each(|source| sources.add(source));
    Ok(())
}

impl Instance {
    /// The aggregate of the event with which it started. Its cause is `event/TYPE/ID/VERSION`.
    fn first_source(&self) -> Option<Source> {
        let mut parts = self.began_with.as_ref()?.cause.strip_prefix("event/")?.split('/');
        Some((Name::parse(parts.next()?).ok()?, EntityId::from_token(parts.next()?)?))
    }

    /// Removes the data of a finished instance. All fields are named, so that the compiler asks about a new one.
    fn remove_data(&mut self, injected: InjectedFaults) {
        let Self {
            state,
            result,
            works,
            last_moved_out,
            history,
            inline_history,
            sources,
            // These are empty, because it has finished and no message waits for it.
            inbox: _,
            paused: _,
            timers: _,
            awaited_commands: _,
            unrecorded: _,
            // These have only ids, positions and times, and what operators have written.
            starts: _,
            missed: _,
            definition: _,
            began_at: _,
            began_with: _,
            restarts: _,
            steps: _,
            rebuild: _,
            is_held: _,
            reacted_to: _,
            last_caused_event: _,
            ended_at: _,
            status: _,
            parent: _,
            requested_at: _,
            long_lists: _,
            requested: _,
            intervention: _,
            erasure: _,
            context: _,
        } = self;

        works.iter_mut().for_each(Work::remove_data);
        *last_moved_out = None;
        *history = Some(Extent::default());

        // A step in flight still has its payload.
        if works.iter().all(|work| work.state != WorkState::InFlight) {
            sources.clear();
        }

        // Injected faults: the state stays, or the result, or the history in a compressed row.
        if !injected.has(faults::SAGA_ERASURE_KEEPS_STATE) {
            *state = Value::Null;
        }
        result.take_if(|_| !injected.has(faults::SAGA_ERASURE_KEEPS_RESULT));
        if !injected.has(faults::SAGA_ERASURE_KEEPS_HISTORY) {
            *inline_history = Some(InlineHistory::default());
        }
        self.truncate_history();
    }
}

impl Work {
    fn remove_data(&mut self) {
        let Self {
            item,
            rows,
            id: _,
            name: _,
            nth: _,
            compensates: _,
            undoes: _,
            state: _,
            child: _,
            handed_over: _,
            by_hand: _,
            unhandled: _,
            requested_after: _,
        } = self;
        *item = None;
        rows.iter_mut().for_each(|rows| rows.remove_data());
    }
}

impl Instances {
    /// Stages the sources that an instance has got in this step.
    pub(crate) fn store_sources(
        &mut self,
        key: InstanceKey<'_>,
        instance: &mut Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let run = instance.run_of(key);
        let added = instance.sources.store(run, self.listed_sources_max, cx)?;
        self.note_if_erased(key, &added, cx)
    }

    /// Records those sources of an instance that are erased already. Their data can still arrive: from a relative, from a
    /// view that lags, or in a replay.
    pub(crate) fn note_if_erased(
        &mut self,
        key: InstanceKey<'_>,
        sources: &[Source],
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        for source in sources {
            if erased_at(key.0, source, cx.txn())?.is_some() {
                add_unerased(key, source, cx);
                self.has_new_unerased = true;
            }
        }
        Ok(())
    }

    /// Records a removal that starts, or starts again.
    pub(crate) fn add_removal(&mut self, key: InstanceKey<'_>, erased: &Source, cx: &mut StoreCx<'_>) {
        removals::add(key, erased, cx);
        self.has_new_unerased = true;
    }

    pub(crate) fn take_has_new_unerased(&mut self) -> bool {
        std::mem::take(&mut self.has_new_unerased)
    }

    /// Records an erased source of which an open instance knows only the type, so that its later children learn of it.
    pub(crate) fn name_erased(
        &mut self,
        row_key: &[u8],
        source: &Source,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let Some(mut instance) = self.load(row_key, cx.txn())? else { return Ok(()) };
        instance.sources.erased = Some(source.clone());
        self.put(row_key, &instance, cx)
    }

    /// Removes what an instance has of the source with this hash, as far as it can. Returns whether nothing is left.
    pub(crate) fn erase_source(
        &mut self,
        now: Now,
        key: InstanceKey<'_>,
        definitions: &Definitions,
        hash: &[u8],
        cx: &mut StoreCx<'_>,
    ) -> Result<bool> {
        let (tenant, saga, correlation) = key;
        let row_key = keys::saga(tenant, saga, correlation);
        let Some(instance) = INSTANCES.get(cx.txn(), &row_key)? else {
            return Ok(true);
        };
        if instance.earlier_runs() == 0 {
            return self.erase_data(key, cx);
        }

        // The current run may be that of another person.
        let txn = cx.txn();
        let has_erased = |sources: &Sources| sources.may_have(tenant, hash, txn);
        let of_earlier_runs = earlier_runs::erase(now, &row_key, has_erased, cx)?;
        let is_affected = has_erased(&sources(key, &instance, definitions, txn)?)?;
        let is_run_clean = !is_affected || self.erase_data(key, cx)?;
        Ok(is_run_clean && !has_erased(&of_earlier_runs)?)
    }

    /// Removes the data of an instance, if it has finished. Returns whether nothing is left: a step in flight still has its
    /// payload.
    fn erase_data(&mut self, key: InstanceKey<'_>, cx: &mut StoreCx<'_>) -> Result<bool> {
        let (tenant, saga, correlation) = key;
        let row_key = keys::saga(tenant, saga, correlation);
        let Some(row) = cx.txn().get(Table::Saga, &row_key)? else { return Ok(true) };
        let mut instance = Instance::decode(row)?.with_list_items(cx.txn(), &row_key)?;
        let has_messages = !instance.inbox.is_empty() || Owned::Holds.exist(&row_key, cx.txn())?;
        if !instance.status.is_final() || has_messages {
            // Injected fault: it counts as clean.
            return Ok(self.faults.has(faults::SAGA_ERASURE_SKIPS_OPEN));
        }

        // Injected fault: the responses stay.
        if !self.faults.has(faults::SAGA_ERASURE_KEEPS_RESPONSES) {
            responses::remove(key, &instance, cx)?;
        }

        Owned::delete(&row_key, DeletedBy::Erasure, usize::MAX, cx)?;
        instance.remove_data(self.faults);

        // Injected faults: the index does not follow the row, or work in flight counts as clean.
        self.cache.remove(&row_key);
        if self.faults.has(faults::SAGA_ERASURE_KEEPS_INDEX) {
            INSTANCES.put(&row_key, &instance, cx);
        } else if instance.encode() != row {
            self.put(&row_key, &instance, cx)?;
        }
        Ok(!instance.has_work_in_flight() || self.faults.has(faults::SAGA_ERASURE_SKIPS_CALLS))
    }
}
