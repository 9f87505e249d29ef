//! Changes the version that answers queries. This happens at the end of a turn, and is one row in its commit.
//!
//! - INV-PRJ-6: a version is promoted only when it has every event that queries have seen, of the aggregate types that it reads.
//!
//! Queries have seen only committed rows. So the version need not overtake the serving one, which may be ahead again in
//! every turn.

use super::catalog::{Role, VersionRecord};
use super::operate::ViewReply;
use super::{Effect, Progress, Projection, ProjectionCx, ViewState};
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::marks::Mark;
use crate::operator::Refusal;
use crate::store::ReadTxn;
use crate::time::{Mono, Now, Wall};
use crate::wire::id::Name;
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
    fn has_caught_up(&self, view: &Name, name: &Name) -> bool {
        let version = &self.versions[name];
        let Some(serving) =
            self.catalogs[view].find(Role::is_serving).map(|record| &self.versions[&record.name])
        else {
            return version.is_complete();
        };
        let reads = |kind: &Name| version.last_events.iter().any(|last| last.aggregate == *kind);
        let seen = serving
            .last_events
            .iter()
            .filter(|last| reads(&last.aggregate))
            .map(|last| last.committed_seq)
            .max()
            .unwrap_or(0);
        let has_events = version.consumer.reach() >= Some(seen)
            && !self.fairness.lacks(name, seen.max(version.deferred_until))
            // Until then it is unknown whether both have read the same stream.
            && serving.consumer.reach().is_some();
        version.is_complete()
            && version.indexes.are_ready()
            && (has_events || self.config.faults.has(InjectedFault::ProjectionPromotesBehind))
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
        if let Some(Switch { ticket, to, give_up_at }) = self.switches.get(view).cloned() {
            let answer = if self.drain.is_stopping() {
                Err(Refusal::Draining)
            } else if self.has_caught_up(view, &to.name) {
                self.switch(now, view, &to, true, cx)?;
                Ok(to.number)
            } else if give_up_at <= now.mono {
                Err(Refusal::Conflict {
                    detail: format!(
                        "version {} is behind the serving version: `view ls` shows its lag",
                        to.number
                    ),
                })
            } else {
                return Ok(());
            };
            self.switches.remove(view);
            cx.emit(Effect::ViewAnswered(ViewReply { ticket, answer }));
            return Ok(());
        }
        let catalog = &self.catalogs[view];
        if self.drain.is_stopping() {
            return Ok(());
        }
        if let Some(old) =
            catalog.versions.iter().find(|old| self.kept_until(old).is_some_and(|until| until <= now.wall))
        {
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
                self.switch(now, view, &candidate, !blocked.is_lt(), cx)?;
            }
        }
        Ok(())
    }

    /// When a retired version is dropped.
    pub(super) const fn kept_until(&self, version: &VersionRecord) -> Option<Wall> {
        match version.role {
            Role::Retired { at } => Some(Wall::from_ms(at.as_ms().saturating_add(self.config.retention_ms))),
            Role::Candidate { .. } | Role::Serving => None,
        }
    }

    fn switch(
        &mut self,
        now: Now,
        view: &Name,
        to: &VersionRecord,
        keeps_old: bool,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        let (old_role, has_that_role): (Role, fn(Role) -> bool) = match to.role {
            Role::Retired { .. } => (Role::Candidate { is_manual: true }, Role::is_candidate),
            Role::Candidate { .. } | Role::Serving => (Role::Retired { at: now.wall }, Role::is_retired),
        };
        let [old, displaced] = [Role::is_serving, has_that_role]
            .map(|has_role| self.catalogs[view].find(has_role).map(|record| record.name.clone()));
        let dropped = match old {
            Some(old) => {
                cx.mark(Mark::ProjectionRebuilt);
                self.versions[&to.name].report(Progress::Promoted, cx);
                self.catalog(view).set_role(&old, old_role);
                if keeps_old { displaced } else { Some(old) }
            }
            // The rows of an earlier release.
            None => ViewState::read(cx.txn(), view)?
                .filter(|_| !self.versions.contains_key(view))
                .map(|_| view.clone()),
        };
        dropped.into_iter().try_for_each(|name| self.remove(&name, cx.txn()))?;
        self.catalog(view).set_role(&to.name, Role::Serving);
        self.save(view, cx);
        Ok(())
    }
}
