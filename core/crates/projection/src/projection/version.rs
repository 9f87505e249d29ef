//! A running version of a view: its consumer, the progress of its build, and the one place where its rows are written.
//!
//! - INV-PRJ-4: a version is complete only when one definition made all its rows, from the first event up to the end that
//!   the stream had when the build began. Tenants with deferred events cannot query it until these are applied.
//!
//! Events removed by an erasure do not count as lost. An operator can accept that the first events are lost, with `adopt` or
//! with a rebuild from a later sequence.

use super::expiry::Expiry;
use super::indexes::Indexes;
use super::registry::faults;
use super::tenant_rebuild::Stage;
use super::{Output, Progress, ProjectionCx, RowChanged, ViewRow, ViewState, consumer_cx, keys};
use crate::projection::keys::ViewMeta;
use cloudlysis_consumer::consumer::{self, CheckpointedConsumer};
use cloudlysis_consumer::fairness::Fairness;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::ProjectionDef;
use std::sync::Arc;
use thiserror::Error;

/// Why a version applies no events. It is not persisted: every start checks again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Failure {
    #[error("it cannot be built: the stream begins at {first_seq}")]
    EventsLost { first_seq: u64 },
    #[error("it has stopped, because half of the space for dead letters is used")]
    DeadLetters,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Version {
    pub(super) name: Name,
    pub(super) definition: Arc<ProjectionDef>,
    pub(super) from_seq: u64,
    /// `Building` or `Complete`.
    pub(super) state: ViewState,
    /// Tenants with deferred events up to this sequence cannot query it.
    pub(super) deferred_until: u64,
    pub(super) tenant_rebuild: Option<Stage>,
    pub(super) failure: Option<Failure>,
    pub(super) consumer: CheckpointedConsumer,
    pub(super) indexes: Indexes,
    pub(super) expiry: Expiry,
    pub(super) last_events: Vec<LastEvent>,
    /// It is a candidate that is not promoted because of its dead letters.
    pub(super) is_worse: bool,
    /// It is not replaced after erasures.
    pub(super) keeps_erased: bool,
    /// Its rows include erased events, and it must not keep them.
    pub(super) awaits_replacement: bool,
    /// The version whose place it will take.
    pub(super) replaces: Option<Name>,
    pub(super) faults: InjectedFaults,
}

/// No event of an aggregate type was applied after this sequence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct LastEvent {
    pub(super) aggregate: Name,
    pub(super) seq: u64,
    /// The same before this turn.
    pub(super) committed_seq: u64,
}

impl Version {
    pub(super) const fn is_complete(&self) -> bool {
        matches!(self.state, ViewState::Complete { .. })
    }

    pub(super) const fn is_running(&self) -> bool {
        self.failure.is_none()
    }

    /// A sequence that the stream has certainly reached.
    pub(super) fn known_end(&self) -> u64 {
        match self.failure {
            Some(Failure::EventsLost { first_seq }) => first_seq - 1,
            Some(Failure::DeadLetters) | None => self.consumer.known_end(),
        }
    }

    /// Records that an event with this subject was delivered. A promotion compares these sequences.
    pub(super) fn record_last_event(&mut self, subject: &str, seq: u64) {
        // The subject is `tenant.TENANT.aggregate.TYPE.ID`.
        let aggregate = subject.as_bytes().split(|byte| *byte == b'.').nth(3);
        for last in &mut self.last_events {
            if Some(last.aggregate.as_str().as_bytes()) == aggregate {
                last.seq = last.seq.max(seq);
            }
        }
    }

    pub(super) fn report(&self, progress: Progress, cx: &mut ProjectionCx<'_>) {
        cx.emit(Output::Progressed { view: self.name.clone(), progress });
    }

    pub(super) fn fail(&mut self, failure: Failure, cx: &mut ProjectionCx<'_>) {
        self.failure = Some(failure);
        self.consumer.stop();
        self.report(Progress::Failed(failure), cx);
    }

    pub(super) fn save_state(&self, cx: &mut ProjectionCx<'_>) {
        cx.put(Table::Meta, &ViewMeta::State.of(&self.name), &self.state.encode());
    }

    /// Passes an input to the consumer of this version.
    pub(super) fn on_consumer(
        &mut self,
        now: Now,
        input: consumer::Input,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        match consumer_cx(&self.name, cx, |cx| self.consumer.handle(now, input, cx)) {
            // Only this version would lack rows: the others were built before the events were lost.
            Err(Halt::Fenced(Fence::StreamTrimmed { first_seq, .. }))
                if self.consumer.checkpoint().incarnation.is_none() =>
            {
                self.fail(Failure::EventsLost { first_seq }, cx);
            }
            result => result?,
        }

        // The first binding shows the end of the stream, which the build must reach.
        if let ViewState::Building { until: until @ None, .. } = &mut self.state
            && self.consumer.checkpoint().incarnation.is_some()
        {
            let until = *until.insert(self.consumer.known_end());
            self.save_state(cx);

            // A replacement is built in order to leave events out, so that is no reason for a warning.
            let missing = if self.replaces.is_some() { 0 } else { self.consumer.checkpoint().removed };
            self.report(Progress::Building { until, missing }, cx);
        }
        Ok(())
    }

    /// INV-PRJ-4: marks the version as complete when all its rows are built.
    pub(super) fn check_complete(&mut self, fairness: &Fairness, cx: &mut ProjectionCx<'_>) {
        let ViewState::Building { until: Some(until), .. } = self.state else { return };
        let Some(reach) = self.consumer.reach() else { return };
        let has_events_to_read = reach < until && self.consumer.pending() > 0;
        if has_events_to_read && !self.faults.has(faults::PROJECTION_SHOWN_TOO_SOON) {
            return;
        }

        self.wait_for_deferred(until, fairness, cx);
        self.state = ViewState::Complete { hash: self.definition.hash.clone() };
        self.save_state(cx);
        self.report(Progress::Complete, cx);
    }

    /// Deferred events up to this sequence delay only the queries of their own tenants.
    pub(super) fn wait_for_deferred(&mut self, until: u64, fairness: &Fairness, cx: &mut ProjectionCx<'_>) {
        if fairness.lacks(&self.name, until) {
            self.deferred_until = until;
            cx.put(Table::Meta, &ViewMeta::DeferredUntil.of(&self.name), &keys::position(until));
        }
    }

    /// Changes a row and its entries in the indexes. `before` is the stored row, decoded and as bytes.
    pub(super) fn write(
        &mut self,
        tenant: &TenantId,
        id: EntityId,
        before: Option<&(ViewRow, &[u8])>,
        after: Option<&ViewRow>,
        cx: &mut ProjectionCx<'_>,
    ) {
        let key = keys::view(tenant, &self.name, &id);
        let encoded = after.map(ViewRow::encode);
        match &encoded {
            Some(row) => cx.put(Table::View, &key, row),
            None => cx.delete(Table::View, &key),
        }

        let rows = [before.map(|(row, _)| row), after].map(|row| row.map(|row| row.with_id(&id)));
        self.indexes.update(&tenant.token(), rows, self.faults, cx);
        if let Some(at) = self.definition.expires.as_ref().and_then(|field| field.time_in(&after?.value)) {
            self.expiry.expect(at);
        }

        // Live queries read only complete versions.
        if self.is_complete() {
            let before = before.map(|(_, stored)| stored.to_vec());
            cx.emit(Output::RowChanged(RowChanged {
                version: self.name.clone(),
                tenant: tenant.clone(),
                id,
                before,
                after: encoded,
            }));
        }
    }
}
