//! Decides when a query may be answered: waits for the position of the client, and declines if another replica is fresher.
//!
//! A view never goes back (INV-PRJ-6). So the query can read any later snapshot.

use super::errors::{BEHIND, BLOCKED, DECLINED, OTHER_STREAM, OVERLOADED, invalid};
use super::queries::{Checked, Service};
use crate::gateway::limits::Class;
use crate::proto::query::{ListRequest, Routing};
use cloudlysis_core::query::{Position, Reached};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

const WAIT_MS_DEFAULT: u32 = 2_000;
const WAIT_MS_MAX: u32 = 30_000;
/// How long the last replica tries to reach what the gateway has returned before.
const CATCH_UP_WITHIN: Duration = Duration::from_millis(200);
/// A replica with more lag declines, unless `ready.lag_ms_max` says otherwise.
const FRESH_MS: u64 = 5_000;

/// How long a query with these arguments can wait.
pub(crate) fn wait_time(at_least: &str, wait_ms: Option<u32>) -> Duration {
    Duration::from_millis(if at_least.is_empty() {
        0
    } else {
        wait_ms.unwrap_or(WAIT_MS_DEFAULT).min(WAIT_MS_MAX).into()
    })
}

#[derive(Clone, Copy)]
pub(super) struct Wanted<'r> {
    pub(super) at_least: &'r str,
    pub(super) wait_ms: Option<u32>,
    pub(super) stale_ok: bool,
    pub(super) routing: Option<&'r Routing>,
}

impl<'r> Wanted<'r> {
    pub(super) fn of(request: &'r ListRequest) -> Self {
        Self {
            at_least: &request.at_least,
            wait_ms: request.wait_ms,
            stale_ok: request.stale_ok,
            routing: request.routing.as_ref(),
        }
    }

    pub(super) fn has_alternative(self) -> bool {
        self.routing.is_some_and(|routing| routing.has_alternative)
    }
}

impl Service {
    pub(super) fn is_fresh(&self, request: &Checked) -> Result<bool, Status> {
        let lag = self.read(request, |_, view| Ok(self.shared.lag(&view.version.name)))?;
        let (status, ms_max) = (
            self.status.borrow(),
            if self.shared.lag_ms_max == 0 { FRESH_MS } else { self.shared.lag_ms_max },
        );
        Ok(status.not_ready.is_empty()
            && status.store_fault.is_none()
            && lag.is_some_and(|lag| lag.ms() <= ms_max))
    }

    /// Returns whether the answer will be stale.
    pub(super) async fn wait(&self, request: &Checked, wanted: Wanted<'_>) -> Result<bool, Status> {
        if wanted.wait_ms > Some(WAIT_MS_MAX) {
            return Err(invalid("wait_ms", format!("at most {WAIT_MS_MAX} is allowed")));
        }
        if let Some(Routing { seen, has_alternative }) = wanted.routing {
            let mut is_fresh = self.is_fresh(request)?;
            if let (Ok(seen), true) = (seen.parse(), is_fresh) {
                let time = if *has_alternative { Duration::ZERO } else { CATCH_UP_WITHIN };
                is_fresh = Box::pin(self.reach(request, &seen, time)).await? != Reached::NotYet;
            }
            if *has_alternative && !is_fresh {
                return Err(DECLINED.status("the replica is behind"));
            }
        }
        if wanted.at_least.is_empty() {
            return Ok(false);
        }
        let (position, view) =
            (wanted.at_least.parse().map_err(|error| invalid("at_least", error))?, &request.view);
        match Box::pin(self.reach(request, &position, wait_time(wanted.at_least, wanted.wait_ms))).await? {
            Reached::Yes => Ok(false),
            Reached::NotYet | Reached::Blocked if wanted.stale_ok => Ok(true),
            Reached::NotYet => {
                let as_of = self.read(request, |txn, view| Ok(view.as_of(txn)?))?;
                Err(BEHIND.status(format!("view `{view}` is at sequence {}, and the query needs {}", as_of.seq, position.seq)))
            }
            Reached::Blocked => {
                Err(BLOCKED.status(format!("view `{view}` cannot apply the events of this aggregate; `cloudlysis dlq ls` shows the dead letter")))
            }
            Reached::OtherStream => {
                Err(OTHER_STREAM.status("at_least: the position is of another installation, or the event stream was replaced"))
            }
        }
    }

    async fn reach(&self, request: &Checked, position: &Position, time: Duration) -> Result<Reached, Status> {
        let (started, mut turns, mut slot) = (Instant::now(), self.shared.turns.subscribe(), None);
        loop {
            let reached = self.read(request, |txn, view| {
                // The position of another view can be that of an event which this one never gets.
                let has_nothing_before =
                    self.shared.lag(&view.version.name).is_some_and(|lag| lag.complete_up_to >= position.seq);
                let reached = view.has_reached(txn, position)?;
                Ok(if reached == Reached::NotYet && position.aggregate.is_none() && has_nothing_before {
                    Reached::Yes
                } else {
                    reached
                })
            })?;
            if reached != Reached::NotYet
                || started.elapsed() >= time
                || self.status.borrow().drained.is_some()
            {
                return Ok(reached);
            }
            if slot.is_none() {
                let admitted = self.waiting.admit(Class::Queries, Some(&request.tenant));
                slot = Some(admitted.map_err(|_| OVERLOADED.status("too many queries wait for a position"))?);
            }
            // A query that has waited long does not look at every commit.
            if started.elapsed() > Duration::from_millis(50) {
                sleep((started.elapsed() / 16).min(Duration::from_millis(100))).await;
            }
            drop(timeout_at(started + time, turns.changed()).await);
        }
    }
}
