//! What a command in the event stream shows, while the past events are read.
//!
//! Usually an instance has requested it again, and now learns its outcome. Otherwise it can be [`Evidence`] about an instance
//! that is behind. After each reaction, the ids of such commands are recorded.
//!
//! Durable: one row in [`Table::Recovery`] for each of these ids, until the past events are read.

use super::finished::FinishedBeforeLoss;
use super::progress::{ROWS_MAX, Recovery};
use super::{commands, lost};
use crate::saga::instance::INSTANCES;
use crate::saga::message::{Incoming, WorkEnded, accepted_payload};
use crate::saga::receive::Sagas;
use crate::saga::{Ending, InstanceKey, keys};
use cloudlysis_delivery::effect;
use cloudlysis_delivery::outbox::WorkRef;
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::envelope::{EventMessage, SagaRef};
use cloudlysis_machine::wire::fingerprint::Fingerprint;
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_machine::{Now, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::WorkOutcome;
use cloudlysis_manifest::program::contract::CommandAccepted;

/// Prefix of the row for [`Evidence`]; the id of its command follows.
pub(super) const EVIDENCE: &[u8] = b"trace:";
/// Prefix of the row for an open instance from a backup whose evidence is not recorded yet; its key follows.
pub(crate) const RESTORED: &[u8] = b"restored:";

const STEPS: TypedTable<WorkRef> = TypedTable::json(Table::Recovery);

/// What a command shows if it is in the stream, although its instance has not requested it again.
#[derive(Clone, Copy)]
enum Evidence {
    /// The instance had finished in this way.
    End(Ending),
    /// The next run of the instance had begun.
    NextRun,
    /// A timer of the instance had fired.
    Timer,
    /// A waiting event of the instance was in time.
    Event,
}

impl Evidence {
    /// The key of its row. The row has the work item for an event, and otherwise the key of the instance.
    fn key(self, tenant: &TenantId, id: &CommandId) -> Vec<u8> {
        let suffix: &[u8] = match self {
            Self::End(Ending::Completed) => b"",
            Self::End(Ending::Compensated) => b":compensated",
            Self::End(Ending::Killed) => b":killed",
            Self::NextRun => b":next",
            Self::Timer => b":timer",
            Self::Event => b":event",
        };
        [EVIDENCE, &effect::keys::effect(tenant, id)[..], suffix].concat()
    }
}

/// What the runner must pass on after a past event.
pub(crate) enum Learned {
    Nothing,
    /// An instance waits for this outcome.
    Outcome(Box<WorkEnded>),
    Finished(Box<FinishedBeforeLoss>),
}

impl Recovery {
    /// Handles a message of the event stream, before the sagas get its events.
    pub(crate) fn on_event(
        &mut self,
        now: Now,
        sagas: &mut Sagas,
        message: &EventMessage,
        stream_seq: u64,
        fingerprint: Option<Fingerprint>,
        cx: &mut StoreCx<'_>,
    ) -> Result<Learned> {
        if !sagas.past.reads_past_events() {
            return Ok(Learned::Nothing);
        }
        if message.is_erasure() {
            lost::on_past_erasure(now, sagas, message, cx)?;
        }
        let Some(id) = message.command_id.as_ref().filter(|id| CommandId::is_derived(id.as_str())) else {
            return Ok(Learned::Nothing);
        };

        // This evidence is used up in any case: the run may have begun since it was recorded.
        let tenant = &message.tenant;
        let of_next_run = take(Evidence::NextRun, tenant, id, cx)?;
        if let Some(work) = self.take_waiting(tenant, id, cx)? {
            return Ok(Learned::Outcome(Box::new(outcome_of(work, message, stream_seq))));
        }

        commands::note_stored(message, id, cx);
        if let Some(row) = take(Evidence::Event, tenant, id, cx)? {
            // The waiting event is applied, and after it this outcome.
            let outcome = outcome_of(STEPS.decode(&row)?, message, stream_seq);
            let ended = Incoming::WorkEnded(Box::new(WorkEnded { fingerprint, ..outcome }));
            let key = ended.instance_key();
            if let Some(mut instance) = sagas.instances.load(&key, cx.txn())? {
                instance.push_to_inbox(ended);
                sagas.write_inbox(&key, &instance, cx)?;
            }
            return Ok(Learned::Nothing);
        }

        // The next run replaces the row at once, so it does not matter how this one had ended.
        if let Some(key) = of_next_run {
            return self.conclude(now, sagas, &key, Ending::Completed, message, cx);
        }

        let of_timer = take(Evidence::Timer, tenant, id, cx)?;
        for ending in [Ending::Completed, Ending::Compensated] {
            if let Some(key) =
                take(Evidence::End(ending), tenant, id, cx)?.filter(|_| message.refusal().is_none())
                && let finished @ Learned::Finished(_) =
                    self.conclude(now, sagas, &key, ending, message, cx)?
            {
                return Ok(finished);
            }
        }

        if let Some(key) = of_timer
            && let Some(mut instance) = sagas.instances.load(&key, cx.txn())?
        {
            instance.confirm_timer(id);
            INSTANCES.put(&key, &instance, cx);
        }
        Ok(Learned::Nothing)
    }

    /// After an instance has received a message: records the commands that would be evidence about it.
    pub(crate) fn after_reaction(sagas: &Sagas, subject: InstanceKey<'_>, cx: &mut StoreCx<'_>) {
        let past = &sagas.past;
        if !past.reads_past_events() {
            return;
        }
        let (tenant, saga, correlation) = subject;
        let key = keys::saga(tenant, saga, correlation);
        let Some(instance) = sagas.instances.cached(&key) else { return };

        let ends =
            past.last_commands(subject, instance).into_iter().map(|(id, ending)| (Evidence::End(ending), id));
        let timers = instance.commands_of_old_timers().map(|id| (Evidence::Timer, id.clone()));
        let next_run = past.first_command_of_next_run(subject, instance).map(|id| (Evidence::NextRun, id));
        for (evidence, id) in ends.chain(timers).chain(next_run) {
            cx.put(Table::Recovery, &evidence.key(tenant, &id), &key);
        }

        if let Some((work_id, work)) = past.command_of_events(subject, instance) {
            let saga = SagaRef { saga: saga.clone(), correlation: correlation.clone(), work };
            STEPS.put(
                &Evidence::Event.key(tenant, &work_id),
                &WorkRef { tenant: tenant.clone(), saga, work_id },
                cx,
            );
        }
    }

    /// The same for some instances from a backup. They may never react again, so this cannot wait for a reaction.
    pub(super) fn examine_restored(&mut self, sagas: &mut Sagas, cx: &mut StoreCx<'_>) -> Result<()> {
        let rows = Table::Recovery.keys(cx.txn(), RESTORED, ROWS_MAX)?;
        self.has_restored = rows.len() == ROWS_MAX;

        for row in rows {
            cx.delete(Table::Recovery, &row);
            let key = &row[RESTORED.len()..];
            let instance = sagas.instances.load(key, cx.txn())?;
            let Some(((tenant, saga, correlation), instance)) = keys::parse_saga(key).zip(instance) else {
                continue;
            };

            sagas.past.on_written(key, &instance, cx);
            sagas.instances.keep(key, instance);
            Self::after_reaction(sagas, (&tenant, &saga, &correlation), cx);
        }
        Ok(())
    }
}

/// Removes the row for some evidence, if it is there, and returns it.
fn take(
    evidence: Evidence,
    tenant: &TenantId,
    id: &CommandId,
    cx: &mut StoreCx<'_>,
) -> Result<Option<Vec<u8>>> {
    let key = evidence.key(tenant, id);
    let row = cx.txn().get(Table::Recovery, &key)?;
    Ok(row.inspect(|_| cx.delete(Table::Recovery, &key)).map(<[u8]>::to_vec))
}

/// The end of a command, as this message of the event stream shows it.
fn outcome_of(work: WorkRef, message: &EventMessage, stream_seq: u64) -> WorkEnded {
    let (outcome, payload) = match message.refusal() {
        Some(refusal) => (WorkOutcome::Refused, refusal.payload.clone()),
        None => {
            let accepted = CommandAccepted {
                seq: stream_seq,
                version: message.last_version(),
                reply: message.reply.clone(),
            };
            (WorkOutcome::Accepted, accepted_payload(accepted))
        }
    };

    WorkEnded { timestamp: message.timestamp.clone(), ..WorkEnded::new(work, outcome, payload) }
}
