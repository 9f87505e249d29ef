//! How far a [removal](crate::saga::removals) is. It is computed from the rows of its instance, so no transition can forget it.

use crate::saga::removals::Removal;
use crate::saga::store::earlier_runs;
use crate::saga::{Incoming, Instance, inbox, keys, queries};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_consumer::fairness::keys::deferred_prefix;
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_machine::{ReadTxn, Result, Table};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Progress {
    /// It has not started, and its start may be among the deferred messages.
    Deferred,
    Open,
    /// A restart of its instance begins it again.
    Failed,
    /// It has failed too, but no run of its instance belongs to it.
    Lost,
    Ended,
}

impl Removal {
    pub(crate) fn progress(&self, txn: &dyn ReadTxn) -> Result<Progress> {
        let (tenant, saga, correlation) = &self.instance;
        let instance = queries::row(txn, tenant, saga, correlation)?;
        if self.is_start_blocked(txn)? {
            return Ok(Progress::Open);
        }

        if self.failed_at.is_some() {
            return Ok(self.failure_in(instance.as_ref()));
        }

        let is_own_run = instance.as_ref().is_some_and(|instance| self.is_current_run_of(instance));
        if !is_own_run && Table::Deferred.has_any(txn, &deferred_prefix(tenant, saga))? {
            return Ok(Progress::Deferred);
        }
        let Some(instance) = instance else { return Ok(Progress::Ended) };

        let key = keys::saga(tenant, saga, correlation);
        let is_open = (is_own_run && (!instance.status.is_final() || instance.has_work_in_flight()))
            || inbox::messages(&key, &instance, txn)?.iter().any(|message| self.is_started_by(message))
            || earlier_runs::has_open_step_for(&self.erased, &key, txn)?;

        Ok(if is_own_run && instance.has_failed_as_removal() {
            self.failure_in(Some(&instance))
        } else if is_open {
            Progress::Open
        } else {
            Progress::Ended
        })
    }

    fn failure_in(&self, instance: Option<&Instance>) -> Progress {
        let last = instance.and_then(|instance| instance.erasure.as_ref());
        if last == Some(&self.erased) { Progress::Failed } else { Progress::Lost }
    }

    /// Without `runs: many`, one run can get the start events of several erasures. It names only the last one.
    fn is_current_run_of(&self, instance: &Instance) -> bool {
        instance.erasure.as_ref().is_some_and(|last| *last == self.erased || instance.earlier_runs() == 0)
    }

    fn is_started_by(&self, message: &Incoming) -> bool {
        message.erasure().as_ref() == Some(&self.erased)
    }

    /// Whether its start is a dead letter: of the instance, or of a saga whose `correlate` has failed.
    fn is_start_blocked(&self, txn: &dyn ReadTxn) -> Result<bool> {
        let (tenant, saga, correlation) = &self.instance;
        let (kind, id) = self.erased.clone();
        let subject = Route::Aggregate { tenant: tenant.clone(), kind, id }.subject();
        if let Some(key) = DeadLetterKey::events(saga, subject.as_str())
            && DeadLetters::find(txn, &key)?.is_some()
        {
            return Ok(true);
        }

        let Some(key) = DeadLetterKey::instance(tenant, saga, correlation) else { return Ok(false) };
        let start =
            |_: &str, row: &[u8]| Incoming::decode(row).ok().filter(|found| self.is_started_by(found));
        Ok(DeadLetters::search(txn, &key, start)?.is_some())
    }
}
