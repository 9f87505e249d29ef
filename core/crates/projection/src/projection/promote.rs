//! Changes the version that answers queries. This happens at the end of a turn, and is one row in its commit.
//!
//! - INV-PRJ-6: a version is promoted only when it has every event that queries have seen, of the aggregate types that it reads.
//!
//! Queries have seen only committed rows. So the version need not overtake the serving one, which may be ahead again in
//! every turn.

use super::catalog::{Role, VersionRecord};
use super::operate::ViewReply;
use super::registry::{faults, marks};
use super::{Output, Progress, Projection, ProjectionCx, ViewState};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::Refusal;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::id::Name;
use std::cmp::Ordering;

/// Blocked aggregates are counted up to this number. A version with as many always counts as worse.
const BLOCKED_MAX: u64 = 1_000;

/// A promotion or a rollback for which an operator waits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Switch {
    pub(super) ticket: u64,
    pub(super) to: VersionRecord,
    pub(super) give_up_at: Mono,
}

impl Projection {
    /// INV-PRJ-6: whether the version `name` has every event that queries of the view have seen.
    fn has_caught_up(&self, view: &Name, name: &Name) -> bool {
        match self.catalogs[view].find(Role::is_serving) {
            Some(serving) => self.has_events_of(name, &serving.name),
            None => self.versions[name].is_complete(),
        }
    }

    /// Whether the version `name` can take the place of the version `serving`.
    pub(super) fn has_events_of(&self, name: &Name, serving: &Name) -> bool {
        let version = &self.versions[name];
        let serving = &self.versions[serving];

        let reads = |kind: &Name| version.last_events.iter().any(|last| last.aggregate == *kind);

        // The last event that queries have seen, of the aggregate types that both versions read.
        let seen = serving
            .last_events
            .iter()
            .filter(|last| reads(&last.aggregate))
            .map(|last| last.committed_seq)
            .max()
            .unwrap_or(0);

        // The reach of a consumer is the sequence up to which it misses no message. It is unknown while the consumer is
        // not bound to the stream, or while a tenant joins.
        let has_received_seen = version.consumer.reach().is_some_and(|reach| reach >= seen);

        // A received event may be deferred, and so not be applied yet. Up to `deferred_until`, such an event would also
        // keep its tenant from querying the version.
        let must_be_applied_until = seen.max(version.deferred_until);
        let has_deferred_events = self.fairness.lacks(name, must_be_applied_until);

        // Until the consumer of the serving version is bound, it is unknown whether both have read the same stream.
        let is_serving_reach_known = serving.consumer.reach().is_some();

        // Injected fault: `PROJECTION_PROMOTES_BEHIND` ignores `has_events`.
        let has_events = has_received_seen && !has_deferred_events && is_serving_reach_known;
        version.is_complete()
            && version.indexes.are_ready()
            && (has_events || self.config.faults.has(faults::PROJECTION_PROMOTES_BEHIND))
    }

    /// Compares the number of blocked aggregates with that of the serving version.
    pub(super) fn compare_blocked(
        &self,
        view: &Name,
        version: &VersionRecord,
        txn: &dyn ReadTxn,
    ) -> Result<Ordering, Halt> {
        let Some(serving) = self.catalogs[view].find(Role::is_serving) else { return Ok(Ordering::Equal) };
        Ok(match version.blocked(txn, BLOCKED_MAX)? {
            BLOCKED_MAX => Ordering::Greater,
            blocked => blocked.cmp(&serving.blocked(txn, BLOCKED_MAX)?),
        })
    }

    /// Whether a candidate is promoted without an operator, if its dead letters allow it.
    pub(super) fn is_automatic(&self, view: &Name, role: Role) -> bool {
        let is_wanted = self.config.always_promotes || !self.config.definitions[view].is_promoted_manually;
        self.catalogs[view].find(Role::is_serving).is_none()
            || (is_wanted && role == Role::Candidate { is_manual: false })
    }

    /// Makes at most one change to the roles of a view.
    pub(super) fn change_roles(
        &mut self,
        now: Now,
        view: &Name,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        if let Some(request) = self.switches.get(view).cloned() {
            return self.continue_requested_switch(now, view, request, cx);
        }
        if self.drain.is_stopping() {
            return Ok(());
        }

        let catalog = &self.catalogs[view];
        let has_expired =
            |record: &&VersionRecord| self.kept_until(record).is_some_and(|until| until <= now.wall);
        if let Some(old) = catalog.versions.iter().find(has_expired).or(self.outdated(view, cx.txn())?) {
            self.remove(&old.name.clone(), cx.txn())?;
            self.save(view, cx);
        } else if let Some(candidate) = catalog.find(Role::is_candidate).cloned()
            && self.is_automatic(view, candidate.role)
            && self.has_caught_up(view, &candidate.name)
        {
            let blocked = self.compare_blocked(view, &candidate, cx.txn())?;
            let is_worse = blocked.is_gt() && !self.config.always_promotes;
            self.versions.entry(candidate.name.clone()).and_modify(|version| version.is_worse = is_worse);
            if !is_worse {
                // The dead letters of a corrected definition would raise alerts for as long as it is kept.
                let keeps_old = !blocked.is_lt();
                self.switch(now, view, &candidate, keeps_old, cx)?;
            }
        }
        Ok(())
    }

    /// The retired version, if it fails on events that the serving one has applied. That is usual after a field was renamed, and its
    /// dead letters would raise alerts. With `promote: manual`, an operator drops it.
    fn outdated(&self, view: &Name, txn: &dyn ReadTxn) -> Result<Option<&VersionRecord>, Halt> {
        if self.dead_letters.keys() == 0 || self.config.definitions[view].is_promoted_manually {
            return Ok(None);
        }
        let catalog = &self.catalogs[view];
        let Some((retired, serving)) = catalog.find(Role::is_retired).zip(catalog.find(Role::is_serving))
        else {
            return Ok(None);
        };

        let seen = self.versions[&retired.name].last_events.iter().map(|last| last.seq).max().unwrap_or(0);
        let has_applied_all = self.versions[&serving.name].consumer.reach() >= Some(seen)
            && !self.fairness.lacks(&serving.name, seen);
        let is_outdated = has_applied_all && retired.blocked(txn, 1)? > serving.blocked(txn, 1)?;
        Ok(is_outdated.then_some(retired))
    }

    /// Answers an operator's promotion or rollback, once the version has caught up or the time is over.
    fn continue_requested_switch(
        &mut self,
        now: Now,
        view: &Name,
        request: Switch,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        let Switch { ticket, to, give_up_at } = request;
        let response = if self.drain.is_stopping() {
            Err(Refusal::Draining)
        } else if self.has_caught_up(view, &to.name) {
            self.switch(now, view, &to, true, cx)?;
            Ok(to.number)
        } else if give_up_at <= now.mono {
            let detail =
                format!("version {} is behind the serving version: `view ls` shows its lag", to.number);
            Err(Refusal::Conflict { detail })
        } else {
            return Ok(());
        };

        self.switches.remove(view);
        cx.emit(Output::ViewResponded(ViewReply { ticket, response }));
        Ok(())
    }

    /// When a retired version is dropped.
    pub(super) const fn kept_until(&self, version: &VersionRecord) -> Option<Wall> {
        match version.role {
            Role::Retired { at } if version.may_misread => Some(at),
            Role::Retired { at } => Some(Wall::from_ms(at.as_ms().saturating_add(self.config.retention_ms))),
            Role::Candidate { .. } | Role::Serving => None,
        }
    }

    /// Makes `to` the serving version.
    /// With `keeps_old`, the one that served stays for a switch back; otherwise it is removed.
    fn switch(
        &mut self,
        now: Now,
        view: &Name,
        to: &VersionRecord,
        keeps_old: bool,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        // After a rollback, the old version is a candidate again; after a promotion, it is retired.
        let (old_role, has_that_role): (Role, fn(Role) -> bool) = match to.role {
            Role::Retired { .. } => (Role::Candidate { is_manual: true }, Role::is_candidate),
            Role::Candidate { .. } | Role::Serving => (Role::Retired { at: now.wall }, Role::is_retired),
        };
        let name_with =
            |has_role: fn(Role) -> bool| self.catalogs[view].find(has_role).map(|record| record.name.clone());
        let old = name_with(Role::is_serving);

        // A role has at most one version, so the one that has the old version's new role must go.
        let displaced = name_with(has_that_role);

        let dropped = match old {
            Some(old) => {
                cx.mark(marks::PROJECTION_REBUILT);
                self.versions[&to.name].report(Progress::Promoted, cx);
                self.catalog(view).set_role(&old, old_role);
                if keeps_old { displaced } else { Some(old) }
            }
            // The rows of release 0.1.0, which had no versions.
            None => {
                let has_old_rows =
                    ViewState::read(cx.txn(), view)?.is_some() && !self.versions.contains_key(view);
                has_old_rows.then(|| view.clone())
            }
        };

        if let Some(name) = dropped {
            self.remove(&name, cx.txn())?;
        }
        self.catalog(view).set_role(&to.name, Role::Serving);
        self.save(view, cx);
        Ok(())
    }
}
