//! Decides when a query may be answered: waits for the position of the client, and declines if another replica is fresher.
//!
//! A view never goes back (INV-PRJ-6). So the query can read any later snapshot.

use super::errors::{BEHIND, BLOCKED, DECLINED, OTHER_STREAM, OVERLOADED, invalid};
use super::queries::{ParsedQuery, Service};
use cloudlysis_core::query::{Position, PositionStatus};
use cloudlysis_process::limits::Class;
use cloudlysis_proto::query::{ListRequest, Routing};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

const WAIT_MS_DEFAULT: u32 = 2_000;
pub const WAIT_MS_MAX: u32 = 30_000;
/// How long the last replica tries to reach what the gateway has returned before.
const CATCH_UP_WITHIN: Duration = Duration::from_millis(200);
/// A replica with more lag declines, unless `ready.lag_ms_max` says otherwise.
const FRESH_MS: u64 = 5_000;

/// How long a query with these arguments can wait.
pub fn wait_time(at_least: &str, wait_ms: Option<u32>) -> Duration {
    if at_least.is_empty() {
        return Duration::ZERO;
    }
    Duration::from_millis(wait_ms.unwrap_or(WAIT_MS_DEFAULT).min(WAIT_MS_MAX).into())
}

/// Where a position comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    /// A response from another replica of the same view.
    SameView,
    /// A command, or a response from any view.
    Client,
}

/// How recent the rows must be that a query reads.
#[derive(Clone, Copy)]
pub(super) struct Freshness<'r> {
    pub(super) at_least: &'r str,
    pub(super) wait_ms: Option<u32>,
    pub(super) stale_ok: bool,
    pub(super) routing: Option<&'r Routing>,
}

impl<'r> Freshness<'r> {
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
    /// Whether this replica is ready, can commit, and has little lag in the view.
    pub(super) fn is_fresh(&self, request: &ParsedQuery) -> Result<bool, Status> {
        let lag = self.read(request, |_, view| Ok(self.shared.lag(&view.version.name)))?;
        let ms_max = if self.shared.lag_ms_max == 0 { FRESH_MS } else { self.shared.lag_ms_max };
        let status = self.status.borrow();
        Ok(status.not_ready.is_empty()
            && status.store_error.is_none()
            && lag.is_some_and(|lag| lag.ms() <= ms_max))
    }

    /// Waits until the view is as recent as the query needs. Returns true if it is not, and the client accepts stale rows.
    pub(super) async fn wait_until_fresh(
        &self,
        request: &ParsedQuery,
        freshness: Freshness<'_>,
    ) -> Result<bool, Status> {
        // An absent `wait_ms` passes, because `None` is less than every `Some`.
        if freshness.wait_ms > Some(WAIT_MS_MAX) {
            return Err(invalid("wait_ms", format!("at most {WAIT_MS_MAX} is allowed")));
        }
        if let Some(routing) = freshness.routing {
            self.decline_if_behind(request, routing).await?;
        }
        if freshness.at_least.is_empty() {
            return Ok(false);
        }

        let position: Position = freshness.at_least.parse().map_err(|error| invalid("at_least", error))?;
        let time = wait_time(freshness.at_least, freshness.wait_ms);
        let view = &request.view;
        match Box::pin(self.wait_for_position(request, &position, Origin::Client, time)).await? {
            PositionStatus::Yes => Ok(false),
            PositionStatus::NotYet | PositionStatus::Blocked if freshness.stale_ok => Ok(true),
            PositionStatus::NotYet => {
                let as_of = self.read(request, |txn, view| Ok(view.as_of(txn)?))?;
                let detail = format!(
                    "view `{view}` is at sequence {}, and the query needs {}",
                    as_of.seq, position.seq
                );
                Err(BEHIND.status(detail))
            }
            PositionStatus::Blocked => Err(BLOCKED.status(format!(
                "view `{view}` cannot apply the events of this aggregate; `cloudlysis dlq ls` shows the \
                 dead letter"
            ))),
            PositionStatus::OtherStream => Err(OTHER_STREAM.status(
                "at_least: the position is of another installation, or its events were lost when the stream was restored or \
                 replaced",
            )),
        }
    }

    /// Declines if the replica lags, or is behind what the gateway has returned before. The last replica never declines; it
    /// tries to catch up for a moment instead.
    async fn decline_if_behind(&self, request: &ParsedQuery, routing: &Routing) -> Result<(), Status> {
        let mut is_fresh = self.is_fresh(request)?;
        if is_fresh && let Ok(seen) = routing.seen.parse() {
            let time = if routing.has_alternative { Duration::ZERO } else { CATCH_UP_WITHIN };
            is_fresh = Box::pin(self.wait_for_position(request, &seen, Origin::SameView, time)).await?
                != PositionStatus::NotYet;
        }

        if routing.has_alternative && !is_fresh {
            return Err(DECLINED.status("the replica is behind"));
        }
        Ok(())
    }

    /// Whether the view has reached a position now. It does not wait, and does not ask the broker.
    fn has_reached(&self, request: &ParsedQuery, position: &Position) -> Result<PositionStatus, Status> {
        self.read(request, |txn, view| {
            // The position of another view can be that of an event which this one never gets.
            let lag = self.shared.lag(&view.version.name);
            let has_nothing_before = lag.is_some_and(|lag| lag.complete_up_to >= position.seq);

            let reached = view.has_reached(txn, position)?;
            if reached == PositionStatus::NotYet && position.aggregate.is_none() && has_nothing_before {
                return Ok(PositionStatus::Yes);
            }
            Ok(reached)
        })
    }

    /// Whether the view has made sure that it reads the stream which the broker has now.
    fn is_bound(&self, request: &ParsedQuery) -> Result<bool, Status> {
        self.read(request, |_, view| Ok(self.shared.status(&view.version.name).is_bound))
    }

    /// The first sequence that the view may lack. `known` is the previous result, or zero. The broker is asked again only
    /// when the view has reached that.
    async fn first_missing(&self, request: &ParsedQuery, known: u64) -> Result<u64, Status> {
        let (view, as_of) = self.read(request, |txn, view| Ok((view.clone(), view.as_of(txn)?)))?;
        if as_of.seq < known || !self.is_bound(request)? {
            return Ok(known);
        }
        Ok(self.lookups.next_event(&view, as_of.seq).await.unwrap_or(known))
    }

    /// Waits until the view has reached a position, at most for `time`.
    async fn wait_for_position(
        &self,
        request: &ParsedQuery,
        position: &Position,
        origin: Origin,
        time: Duration,
    ) -> Result<PositionStatus, Status> {
        let started = Instant::now();
        let mut turns = self.shared.turns.subscribe();
        let mut slot = None;
        let may_be_of_other_view = origin == Origin::Client && position.aggregate.is_none();
        let mut first_missing = 0;
        loop {
            let reached = self.has_reached(request, position)?;
            // The checkpoint may never reach the position of another view. It is enough that no own event up to
            // it is missing.
            if reached == PositionStatus::NotYet && may_be_of_other_view {
                first_missing = Box::pin(self.first_missing(request, first_missing)).await?;
                if first_missing > position.seq {
                    return Ok(PositionStatus::Yes);
                }
            }

            let may_change = match reached {
                PositionStatus::NotYet => true,
                // A view learns of a restore only when it binds to the stream.
                PositionStatus::OtherStream => !self.is_bound(request)?,
                PositionStatus::Yes | PositionStatus::Blocked => false,
            };
            if !may_change || started.elapsed() >= time || self.status.borrow().drained.is_some() {
                return Ok(reached);
            }

            // Only a query that has to wait counts against the limit.
            if slot.is_none() {
                let admitted = self.waiting.admit(Class::Queries, Some(&request.tenant));
                slot = Some(admitted.map_err(|_| OVERLOADED.status("too many queries wait for a position"))?);
            }

            // A query that has waited long does not look at every commit. The pause adds at most a sixteenth to its wait.
            if started.elapsed() > Duration::from_millis(50) {
                sleep((started.elapsed() / 16).min(Duration::from_millis(100))).await;
            }
            drop(timeout_at(started + time, turns.changed()).await);
        }
    }
}
