//! What an old event shows, while the past events are read.
//!
//! Usually it has the outcome of a command that its instance has requested again. Otherwise that instance is behind, for example
//! at a parked call. Then the command can prove that the instance had finished (`finished`). After each reaction, the ids of such
//! commands are recorded.
//!
//! Durable, in [`Table::Recovery`]: one row for each of these ids, and one for each command in the stream that nobody has awaited.

use super::Recovery;
use super::finished::{self, FinishedBeforeLoss};
use crate::saga::correlate::{correlated, is_start};
use crate::saga::message::accepted_payload;
use crate::saga::receive::placeholders::placeholder_id;
use crate::saga::{InstanceEvent, InstanceKey, Sagas, Status, WorkEnded, keys};
use cloudlysis_delivery::effect;
use cloudlysis_delivery::outbox::{Body, Entry, WorkRef};
use cloudlysis_machine::wire::envelope::{Command, ERASED, EventMessage};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId, derive_hex};
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table, Wall, json};
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};
use cloudlysis_manifest::program::contract::CommandAccepted;
use std::sync::Arc;

/// The row in `meta` that says that the instances of schedules are listed.
pub(crate) const LISTED_SCHEDULES: &[u8] = b"erased-at:schedules";

const STORED: &[u8] = b"stored:";

/// What it means if the stream has a command.
#[derive(Clone, Copy)]
enum Evidence {
    /// The work item in the row has ended.
    Outcome,
    /// The instance with the key in the row had completed.
    Completed,
    Compensated,
    /// Its next run had begun.
    NextRun,
}

impl Evidence {
    fn key(self, tenant: &TenantId, id: &CommandId) -> Vec<u8> {
        let suffix: &[u8] = match self {
            Self::Outcome => b":outcome",
            Self::Completed => b"",
            Self::Compensated => b":compensated",
            Self::NextRun => b":next",
        };
        [b"trace:", &effect::keys::effect(tenant, id)[..], suffix].concat()
    }

    /// Removes its row, if that is there, and returns it.
    fn take(self, tenant: &TenantId, id: &CommandId, cx: &mut StoreCx<'_>) -> Result<Option<Vec<u8>>> {
        let key = self.key(tenant, id);
        let row = cx.txn().get(Table::Recovery, &key)?;
        Ok(row.inspect(|_| cx.delete(Table::Recovery, &key)).map(<[u8]>::to_vec))
    }
}

/// Records that an instance waits for the outcome of this command.
pub(super) fn await_outcome(work: &WorkRef, cx: &mut StoreCx<'_>) {
    cx.put(Table::Recovery, &Evidence::Outcome.key(&work.tenant, &work.work_id), &json::encode(work));
}

/// The row with the time of a command in the stream. An aggregate recognises only its own commands, so the key has a hash of it too.
fn stored_key(tenant: &TenantId, aggregate: &Name, id: &EntityId, command: &CommandId) -> Vec<u8> {
    let receiver = derive_hex(&[tenant.as_str(), aggregate.as_str(), id.as_str()]);
    [STORED, command.as_str().as_bytes(), receiver.as_bytes()].concat()
}

pub(super) fn is_stored(entry: &Entry, txn: &dyn ReadTxn) -> Result<bool> {
    let Body::Command(Command { tenant, aggregate, id, command_id, .. }) = &entry.body else {
        return Ok(false);
    };
    Ok(txn.get(Table::Recovery, &stored_key(tenant, aggregate, id, command_id))?.is_some())
}

/// What the runner must pass on after a past event.
pub(crate) enum Learned {
    Nothing,
    /// An instance waits for this outcome.
    Outcome(Box<WorkEnded>),
    Finished(Box<FinishedBeforeLoss>),
}

impl Recovery {
    /// Handles a message of the event stream, before the sagas get its events. `version` is that of its application.
    pub(crate) fn on_event(
        &mut self,
        now: Now,
        sagas: &mut Sagas,
        (message, stream_seq, stored_at): (&EventMessage, u64, Wall),
        version: Option<u32>,
        cx: &mut StoreCx<'_>,
    ) -> Result<Learned> {
        if !sagas.past.reads_past_events() {
            return Ok(Learned::Nothing);
        }
        // With this row, a runner that starts now knows that it needs the earlier versions.
        cx.put(Table::Recovery, b"begun", b"");
        list_missing_instances(now, sagas, message, version, cx)?;
        let Some(id) = message.command_id.as_ref().filter(|id| CommandId::is_derived(id.as_str())) else {
            return Ok(Learned::Nothing);
        };

        // This evidence is used up in any case: the run may have begun since it was recorded.
        let tenant = &message.tenant;
        let of_next_run = Evidence::NextRun.take(tenant, id, cx)?;
        let completed = Evidence::Completed.take(tenant, id, cx)?;
        let compensated = Evidence::Compensated.take(tenant, id, cx)?;
        if let Some(row) = Evidence::Outcome.take(tenant, id, cx)? {
            let work = json::decode(&row).map_err(|error| Table::Recovery.corrupt(error))?;
            return Ok(Learned::Outcome(Box::new(outcome_of(work, message, (stream_seq, stored_at)))));
        }
        cx.put(
            Table::Recovery,
            &stored_key(tenant, &message.aggregate, &message.id, id),
            &keys::position(stored_at.as_ms()),
        );

        // The next run replaces the row at once, so it does not matter how this one had ended.
        let end = completed
            .map(|key| (key, Status::Completed))
            .or(compensated.map(|key| (key, Status::Compensated)));
        let end =
            of_next_run.map(|key| (key, Status::Completed)).or(end.filter(|_| message.refusal().is_none()));
        let Some((key, status)) = end else { return Ok(Learned::Nothing) };

        let finished = self.conclude(now, sagas, &key, status, message, cx)?;
        Ok(finished.map_or(Learned::Nothing, |finished| Learned::Finished(Box::new(finished))))
    }

    /// Gives the outcome of a repeated command the time at which the stream has stored it.
    pub(crate) fn add_old_time(sagas: &Sagas, ended: &mut WorkEnded, txn: &dyn ReadTxn) -> Result<()> {
        if !sagas.past.is_recovering {
            return Ok(());
        }

        let prefix = [STORED, ended.work_id.as_str().as_bytes()].concat();
        let row = Table::Recovery.rows(txn, &prefix).next().transpose()?;
        if let Some(at) = row.and_then(|(_, row)| keys::parse_position(&row)).map(Wall::from_ms) {
            ended.stored_at = Some(at);
            ended.timestamp = Some(at.rfc3339());
        }
        Ok(())
    }

    /// After an instance has received a message: records the commands that would prove its end.
    pub(crate) fn after_reaction(
        sagas: &Sagas,
        subject: InstanceKey<'_>,
        received: Option<&InstanceEvent>,
        cx: &mut StoreCx<'_>,
    ) {
        if !sagas.past.reads_past_events() {
            return;
        }
        let (tenant, saga, correlation) = subject;
        let key = keys::saga(tenant, saga, correlation);
        let Some(instance) = sagas.instances.cached(&key).filter(|instance| instance.rebuild.is_some())
        else {
            return;
        };

        let (completing, compensating) = finished::last_commands(sagas, subject, instance);
        let next_run = received.and_then(|start| finished::first_command_of_next_run(sagas, instance, start));

        let mut record =
            |evidence: Evidence, id: &CommandId| cx.put(Table::Recovery, &evidence.key(tenant, id), &key);
        completing.iter().for_each(|id| record(Evidence::Completed, id));
        compensating.iter().for_each(|id| record(Evidence::Compensated, id));
        next_run.iter().for_each(|id| record(Evidence::NextRun, id));
    }

    /// Lists the instances that schedules may have started, once for each lost store.
    pub(crate) fn list_lost_occurrences<'s>(
        now: Now,
        sagas: &mut Sagas,
        schedules: impl Iterator<Item = (&'s TenantId, &'s Name, &'s Name)>,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        if !sagas.past.is_recent(now) || cx.txn().get(Table::Meta, LISTED_SCHEDULES)?.is_some() {
            return Ok(());
        }
        cx.put(Table::Meta, LISTED_SCHEDULES, b"");

        for (tenant, schedule, saga) in schedules {
            let why = format!("no stream has the occurrences of schedule `{schedule}`");
            sagas.list_placeholder(
                now,
                (tenant, saga, &placeholder_id("schedule", schedule.as_str())),
                &why,
                cx,
            )?;
        }
        Ok(())
    }
}

/// Lists the instances that an old message may have started, although it starts none today.
fn list_missing_instances(
    now: Now,
    sagas: &mut Sagas,
    message: &EventMessage,
    version: Option<u32>,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let EventMessage { tenant, aggregate, id, .. } = message;
    let definitions = Arc::clone(&sagas.definitions);

    for current in definitions.all_current() {
        let saga = &current.name;
        if let Some(version) = version.filter(|version| starts_only_later(sagas, saga, message, *version)) {
            let why = format!(
                "no stream shows which events of version {version} were read only after the next deployment"
            );
            sagas.list_placeholder(
                now,
                (tenant, saga, &placeholder_id("version", &version.to_string())),
                &why,
                cx,
            )?;
        }

        let starts_with_type =
            current.starts_on.iter().any(|(kind, event)| kind == aggregate && event.as_str() != ERASED);
        if !message.is_erasure() || !starts_with_type {
            continue;
        }

        let is_by_id = current.correlates_by_id(aggregate);
        if !is_by_id || cx.txn().get(Table::Saga, &keys::saga(tenant, saga, id))?.is_none() {
            let has_id = is_by_id && !current.has_many_runs;
            let own_id =
                if has_id { id.clone() } else { placeholder_id(&format!("erased.{aggregate}"), id.as_str()) };
            sagas.list_placeholder(
                now,
                (tenant, saga, &own_id),
                &format!("the events of {aggregate} `{id}` were erased"),
                cx,
            )?;
        }
    }
    Ok(())
}

/// Whether an event of a message starts no instance in the version that has stored it, but does in a later one.
fn starts_only_later(sagas: &Sagas, saga: &Name, message: &EventMessage, version: u32) -> bool {
    let Sagas { definitions, settings, .. } = sagas;
    let starts = |definition: &SagaDef, nth: usize| {
        let event = message.events[nth].kind.clone();
        let trigger = Trigger::Event { aggregate: message.aggregate.clone(), event };
        // If `correlate` fails, the event is a dead letter, and can still start an instance.
        is_start(definition, &trigger)
            && !matches!(correlated(definition, message, nth, 0, settings.gas_max), Ok(None))
    };

    let earlier = definitions.of_version(Some(version)).get(saga);
    let mut later = definitions.since(saga, Some(version)).into_iter().flatten();
    later.any(|later| {
        let is_changed = earlier.is_none_or(|earlier| earlier.hash != later.hash);
        let is_new_start = |nth| starts(later, nth) && earlier.is_none_or(|earlier| !starts(earlier, nth));
        is_changed && (0..message.events.len()).any(is_new_start)
    })
}

/// The end of a command, as this message of the event stream shows it.
fn outcome_of(work: WorkRef, message: &EventMessage, (stream_seq, stored_at): (u64, Wall)) -> WorkEnded {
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

    WorkEnded {
        timestamp: message.timestamp.clone(),
        stored_at: Some(stored_at),
        ..WorkEnded::new(work, outcome, payload)
    }
}
