//! Checks INV-SAGA-21: when a run has finished, whoever asks for the result of its first event always gets the same one,
//! until an operator restarts it.
//! INV-DEP-6 says that of deployments.

use super::erased_aggregates::is_of_erased;
use super::histories::is_restarted;
use super::logs::Logs;
use super::sagas::start_of;
use super::{Turn, Violation};
use crate::findings::{Findings, Kind};
use crate::plan::{Application, RETENTION_MS_LONG, WorldPlan};
use cloudlysis_core::Table;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::queries::result::{self, Progress};
use cloudlysis_core::saga::{Instance, keys};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeMap;

#[derive(Clone, Debug)]
pub(super) struct Results {
    /// In other applications, operators restart instances.
    is_checked: bool,
    /// The result of a removed instance counts as pending while messages of its saga wait.
    may_expire: bool,
    /// By row of an instance, and by the sequence of the first event of a run.
    finished: BTreeMap<Vec<u8>, BTreeMap<u64, Progress>>,
    /// The number of versions at the last commit.
    versions: usize,
}

impl Results {
    pub(super) fn of(plan: &WorldPlan) -> Self {
        Self {
            is_checked: plan.application == Application::Generated,
            may_expire: plan.retention_ms != RETENTION_MS_LONG,
            finished: BTreeMap::new(),
            versions: 1,
        }
    }

    pub(super) fn on_changes(
        &mut self,
        turn: &Turn<'_>,
        changes: &[Change],
        logs: &Logs,
        findings: &mut Findings,
    ) -> Result<(), Violation> {
        for change in changes.iter().filter(|change| self.is_checked && change.table == Table::Saga) {
            if is_of_erased(change, logs) {
                continue;
            }
            if is_restarted(change) {
                self.finished.remove(&change.key);
            }
            for (seq, known) in self.finished.get(&change.key).into_iter().flatten() {
                let Some(progress) = progress_of(turn, &change.key, *seq) else { continue };
                if progress != *known
                    && !(self.may_expire && matches!(progress, Progress::Expired | Progress::Pending))
                {
                    let detail = format!("the result of event {seq} was {known:?}, and is {progress:?}");
                    if message_at(turn, *seq).is_none_or(|message| message.events.len() == 1) {
                        return Err(Violation::new(invariants::SAGA_21, detail));
                    }
                    findings.note(Kind::ResultChanges, detail);
                }
            }

            // Other oracles report a row that cannot be read.
            let instance = change.after.as_deref().and_then(|row| Instance::decode(row).ok());
            if let Some(instance) = instance.filter(|instance| instance.status.is_final())
                && let Some(seq) = start_of(&instance)
                && !is_later_run_of_message(turn, &instance, seq)
            {
                let progress = Progress::Started { status: instance.status, result: instance.result };
                self.finished.entry(change.key.clone()).or_default().insert(seq, progress);
            }
        }
        self.check_deployment(turn, logs)
    }

    /// After a switch, asks for the results of all runs whose rows are still there.
    fn check_deployment(&mut self, turn: &Turn<'_>, logs: &Logs) -> Result<(), Violation> {
        let versions = turn.editions.deployed.len();
        if std::mem::replace(&mut self.versions, versions) == versions {
            return Ok(());
        }

        for key in self.finished.keys() {
            let instance = Instance::read(&turn.rows, key).ok().flatten();
            let Some(instance) = instance.filter(|instance| instance.status.is_final()) else { continue };
            let Some(seq) = start_of(&instance) else { continue };
            let is_plain = |message: EventMessage| {
                message.events.len() == 1 && !logs.is_erased(&message.route().subject().to_string())
            };
            if !message_at(turn, seq).is_some_and(is_plain) {
                continue;
            }

            let known = Progress::Started { status: instance.status, result: instance.result };
            if let Some(progress) = progress_of(turn, key, seq).filter(|progress| *progress != known) {
                let row = String::from_utf8_lossy(key);
                let detail = format!("{row}: the result of event {seq} was {known:?}, and is {progress:?}");
                return Err(Violation::new(invariants::DEP_6, detail));
            }
        }
        Ok(())
    }
}

/// Whether an earlier event of the same message has started a run too. Callers get the result of that one.
fn is_later_run_of_message(turn: &Turn<'_>, instance: &Instance, seq: u64) -> bool {
    let cause = instance.began_with.as_ref().map_or("", |start| &start.cause);
    let is_later_event = |message: EventMessage| {
        message.events.len() > 1 && !cause.ends_with(&format!("/{}", message.version))
    };
    instance.earlier_runs() > 0 && message_at(turn, seq).is_some_and(is_later_event)
}

/// What a caller gets who asks for the result of the event with this sequence.
fn progress_of(turn: &Turn<'_>, key: &[u8], seq: u64) -> Option<Progress> {
    let (_, saga, _) = keys::parse_saga(key)?;
    let message = message_at(turn, seq)?;
    let app = turn.editions.active();
    let (_, progress) =
        result::of_command(&turn.rows, app.sagas.get(&saga)?, &app.natives, &message, seq).ok()?;
    Some(progress)
}

/// `None` if an erasure has deleted it.
fn message_at(turn: &Turn<'_>, seq: u64) -> Option<EventMessage> {
    let stored = turn
        .broker
        .log(PlatformStream::AggregateEvents.name(), seq)
        .ok()?
        .into_iter()
        .next()
        .filter(|stored| stored.seq == seq)?;
    EventMessage::decode(&stored.subject, &stored.headers.to_headers(), &stored.payload, "").ok()
}
