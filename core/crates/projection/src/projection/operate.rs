//! What operators do with the versions of a view. A repeated request is refused, and changes nothing.

use super::catalog::Role;
use super::promote::Switch;
use super::version::Version;
use super::{Output, Projection, ProjectionCx, consumer_cx};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::Refusal;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::id::{Name, TenantId};

/// How long a promotion or a rollback waits for its version to catch up.
const SWITCH_WITHIN_MS: u64 = 5_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ViewVerb {
    /// Builds a new version with the manifest. With `is_manual`, or without the first events, only an operator promotes it.
    Rebuild {
        from_seq: u64,
        is_manual: bool,
    },
    /// Builds the rows of one tenant again, in the serving version.
    RebuildTenant {
        tenant: TenantId,
    },
    /// With `force`, the candidate may have more dead letters than the serving version.
    Promote {
        force: bool,
    },
    Rollback {
        force: bool,
    },
    Drop {
        version: u32,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ViewReply {
    pub ticket: u64,
    /// The number of the version that was added, promoted or dropped.
    pub response: Result<u32, Refusal>,
}

/// The response to the operator: the number of a version, or a refusal. `None` if it comes later. `Halt` stops the node.
type OperationOutcome = Result<Option<Result<u32, Refusal>>, Halt>;

fn conflict(detail: String) -> OperationOutcome {
    Ok(Some(Err(Refusal::Conflict { detail })))
}

/// The version that is to serve after a promotion or rollback.
struct Target {
    has_role: fn(Role) -> bool,
    /// What messages call it.
    name: &'static str,
}

impl Target {
    const NEW: Self = Self { has_role: Role::is_candidate, name: "new" };
    const RETIRED: Self = Self { has_role: Role::is_retired, name: "retired" };
}

impl Projection {
    pub(super) fn on_view_request(
        &mut self,
        now: Now,
        ticket: u64,
        view: &Name,
        verb: ViewVerb,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        let response = match verb {
            _ if self.drain.is_stopping() => Some(Err(Refusal::Draining)),
            _ if !self.catalogs.contains_key(view) => {
                Some(Err(Refusal::NotFound { what: format!("view `{view}`") }))
            }
            _ if self.switches.contains_key(view) => {
                conflict(format!("a promotion or rollback of `{view}` is in progress"))?
            }
            ViewVerb::Rebuild { from_seq, is_manual } => self.rebuild(view, from_seq, is_manual, cx)?,
            ViewVerb::RebuildTenant { tenant } => Some(self.rebuild_tenant(view, tenant, cx)),
            ViewVerb::Promote { force } => self.request_switch(now, ticket, view, Target::NEW, force, cx)?,
            ViewVerb::Rollback { force } => {
                self.request_switch(now, ticket, view, Target::RETIRED, force, cx)?
            }
            ViewVerb::Drop { version } => self.drop_version(view, version, cx)?,
        };

        if let Some(response) = response {
            cx.emit(Output::ViewResponded(ViewReply { ticket, response }));
        }
        Ok(())
    }

    /// Adds a candidate that is built from the event at `from_seq` on.
    fn rebuild(
        &mut self,
        view: &Name,
        from_seq: u64,
        is_manual: bool,
        cx: &mut ProjectionCx<'_>,
    ) -> OperationOutcome {
        let end = self.versions.values().map(Version::known_end).max().unwrap_or(0);
        if !(1..=end + 1).contains(&from_seq) {
            let detail = format!("use 1 to {}; this node knows no later event", end + 1);
            return Ok(Some(Err(Refusal::Invalid { field: "from_seq", detail })));
        }

        if let Some(other) = self.catalogs[view].find(Role::is_candidate).cloned() {
            if self.versions[&other.name].is_running() {
                return conflict(format!(
                    "`{view}` already has the new version {}: promote it or drop it first",
                    other.number
                ));
            }

            // A candidate that has failed is replaced.
            self.remove(&other.name, cx.txn())?;
        }

        let omits_events = from_seq > 1;
        self.begin_build(view, Role::Candidate { is_manual: is_manual || omits_events }, from_seq, cx)?;
        self.save(view, cx);
        Ok(Some(Ok(self.catalogs[view].last_number)))
    }

    /// Adds a version of the current manifest, which reads from `from_seq` on. The caller saves the view.
    pub(super) fn begin_build(
        &mut self,
        view: &Name,
        role: Role,
        from_seq: u64,
        cx: &mut ProjectionCx<'_>,
    ) -> Result<(), Halt> {
        let manifest = self.config.definitions[view].clone();
        let name = self.add_candidate(&manifest, role, from_seq, cx.txn())?;
        if let Some(version) = self.versions.get_mut(&name).filter(|_| from_seq > 1) {
            consumer_cx(&name, cx, |cx| version.consumer.begin_after(from_seq - 1, cx));
        }
        Ok(())
    }

    /// Checks a promotion or rollback, and records it. It is made and answered at the end of a turn, in `change_roles`.
    fn request_switch(
        &mut self,
        now: Now,
        ticket: u64,
        view: &Name,
        target: Target,
        force: bool,
        cx: &ProjectionCx<'_>,
    ) -> OperationOutcome {
        let Some(to) = self.catalogs[view].find(target.has_role).cloned() else {
            return conflict(format!(
                "`{view}` has no {} version: `view ls` shows its versions",
                target.name
            ));
        };

        let version = &self.versions[&to.name];
        let number = to.number;
        if let Some(failure) = version.failure {
            return conflict(format!("version {number} cannot serve queries: {failure}"));
        }
        if !version.is_complete() || !version.indexes.are_ready() {
            return conflict(format!("version {number} is still being built: `view ls` shows the progress"));
        }
        if !force && self.compare_blocked(view, &to, cx.txn())?.is_gt() {
            return conflict(format!(
                "version {number} has more dead letters than the serving version: see `dlq ls`, or use --force"
            ));
        }

        self.switches
            .insert(view.clone(), Switch { ticket, to, give_up_at: now.mono.plus_ms(SWITCH_WITHIN_MS) });
        Ok(None)
    }

    fn drop_version(&mut self, view: &Name, number: u32, cx: &mut ProjectionCx<'_>) -> OperationOutcome {
        let catalog = &self.catalogs[view];
        let Some(version) = catalog.versions.iter().find(|version| version.number == number) else {
            return Ok(Some(Err(Refusal::NotFound { what: format!("version {number} of view `{view}`") })));
        };
        if catalog.find(Role::is_serving).is_none_or(|serving| serving == version) {
            return conflict(format!(
                "queries need version {number}: promote another one, or remove the manifest of the view"
            ));
        }
        self.remove(&version.name.clone(), cx.txn())?;
        self.save(view, cx);
        Ok(Some(Ok(number)))
    }
}
