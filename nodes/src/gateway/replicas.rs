//! Sends a query to a projection node that has the tenant, and spreads queries over the replicas of its partition.
//!
//! ```text
//! the nodes in turn; each may decline ─► the same nodes, the freshest first; none may decline ─► those of other partitions
//! ```
//!
//! The gateway learns from refusals which nodes do not have a tenant. A replica declines if it is not ready, has a long lag,
//! or is behind an answer that this gateway has given. So answers go back in time only if no node can do better.
//! If a node is silent for [`HEDGE_AFTER`], the next one is asked too. That includes a node which waits for a position.
//!
//! Limit: [`KNOWN_MAX`] pairs of tenant and view. Then the gateway forgets all of them and starts again.

use super::partitions::{KNOWN_MAX, PartitionError, is_elsewhere, is_no_answer};
use crate::problem::Problem;
use crate::projection::errors::{self, BEHIND, DECLINED, Kind};
use crate::proto::query::Routing;
use crate::upstream::{Call, Upstream};
use cloudlysis_core::query::Position;
use cloudlysis_core::wire::id::TenantId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

const HEDGE_AFTER: Duration = Duration::from_millis(500);
/// A node that did not answer is asked last for this time.
const AVOID_FOR: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Replicas {
    pub(super) nodes: Vec<Upstream>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    known: HashMap<(TenantId, String), Known>,
    avoided_until: HashMap<usize, Instant>,
}

#[derive(Clone, Debug, Default)]
struct Known {
    turn: usize,
    elsewhere: BTreeSet<usize>,
    /// The latest answer, and its node.
    seen: Option<(Position, usize)>,
}

pub(super) struct Target<'t> {
    pub(super) tenant: &'t TenantId,
    pub(super) view: &'t str,
    wait: Wait,
    /// Includes the time for which a node can wait.
    pub(super) call: Call<'t>,
}

/// What a node may wait for before it answers, and for how long.
#[derive(Clone, Copy)]
pub(super) enum Wait {
    /// Another replica may have the position earlier.
    ForPosition(Duration),
    /// Only the node that has answered before can continue a live query.
    ForChanges(Duration),
}

impl<'t> Target<'t> {
    pub(super) fn new(tenant: &'t TenantId, view: &'t str, wait: Wait, call: Call<'t>) -> Self {
        let (Wait::ForPosition(time) | Wait::ForChanges(time)) = wait;
        Self { tenant, view, wait, call: call.extended(time) }
    }

    /// The time after which the next node is asked too.
    fn hedge_after(&self) -> Duration {
        match self.wait {
            Wait::ForPosition(Duration::ZERO) => HEDGE_AFTER,
            Wait::ForPosition(time) => HEDGE_AFTER.min(time / 4),
            Wait::ForChanges(time) => time + HEDGE_AFTER,
        }
    }
}

impl Replicas {
    pub(super) fn new(nodes: Vec<Upstream>) -> Self {
        Self { nodes, state: Mutex::default() }
    }

    fn locked(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn send<'n, A, F: Future<Output = Result<A, Status>>>(
        &'n self,
        target: Target<'_>,
        as_of: fn(&A) -> &str,
        call: impl Fn(&'n Upstream, Option<Routing>) -> F,
    ) -> Result<A, Problem> {
        let answer = match &self.nodes[..] {
            [node] => {
                call(node, None).await.map_err(|status| Some(status).filter(|status| !is_elsewhere(status)))
            }
            _ => Box::pin(self.send_to_any(&target, as_of, call)).await,
        };
        answer.map_err(|status| {
            status
                .map_or_else(|| PartitionError::NotPlaced(target.tenant.clone()), PartitionError::Failed)
                .into_problem(errors::problem)
        })
    }

    /// The nodes in the order in which they are asked, and whether each may decline.
    fn attempts(&self, key: &(TenantId, String)) -> (VecDeque<(usize, bool)>, Known) {
        let (mut state, now) = (self.locked(), Instant::now());
        let known = state.known.get_mut(key).map_or_else(Known::default, |known| {
            known.turn = known.turn.wrapping_add(1);
            known.clone()
        });
        let rank = |node: &usize| {
            (known.elsewhere.contains(node), state.avoided_until.get(node).is_some_and(|until| *until > now))
        };
        let mut all: Vec<usize> = (0..self.nodes.len()).collect();
        let mut good: Vec<usize> = all.iter().copied().filter(|node| rank(node) == (false, false)).collect();
        match good.len() {
            0 | 1 => good.clear(),
            count => good.rotate_left(known.turn % count),
        }
        all.sort_by_key(|node| {
            (rank(node), known.seen.as_ref().is_none_or(|(_, freshest)| freshest != node))
        });
        (
            good.into_iter()
                .map(|node| (node, true))
                .chain(all.into_iter().map(|node| (node, false)))
                .collect(),
            known,
        )
    }

    /// The error is `None` if no node has the tenant.
    async fn send_to_any<'n, A, F: Future<Output = Result<A, Status>>>(
        &'n self,
        target: &Target<'_>,
        as_of: fn(&A) -> &str,
        call: impl Fn(&'n Upstream, Option<Routing>) -> F,
    ) -> Result<A, Option<Status>> {
        let key = (target.tenant.clone(), target.view.to_owned());
        let (mut attempts, Known { mut elsewhere, seen, .. }) = self.attempts(&key);
        let seen = seen.map(|(position, _)| position.to_string()).unwrap_or_default();
        let (mut calls, mut asked, mut silent, mut error) =
            (FuturesUnordered::new(), BTreeSet::new(), BTreeMap::new(), None::<Status>);
        loop {
            if let Some((node, has_alternative)) =
                attempts.iter().position(|(node, _)| !asked.contains(node)).and_then(|at| attempts.remove(at))
            {
                let answer = call(&self.nodes[node], Some(Routing { seen: seen.clone(), has_alternative }));
                calls.push(async move { (node, answer.await) });
                asked.insert(node);
                silent.insert(node, Instant::now());
            }
            let Ok(next) = timeout(target.hedge_after(), calls.next()).await else { continue };
            let Some((node, answer)) = next else { return Err(error) };
            let asked_at = silent.remove(&node);
            let status = match answer {
                Ok(answer) => {
                    elsewhere.remove(&node);
                    self.remember(key, elsewhere, as_of(&answer).parse().ok().zip(Some(node)));
                    // Otherwise a short `wait_ms` of one client would change where the queries of all go.
                    silent.retain(|_, since| Some(*since) < asked_at && since.elapsed() >= HEDGE_AFTER);
                    self.avoid(silent.into_keys());
                    return Ok(answer);
                }
                Err(status) => status,
            };
            match Kind::of(&status) {
                Some(DECLINED) => _ = asked.remove(&node),
                // The time of the query is over.
                Some(BEHIND) => return Err(Some(status)),
                // The client chose the deadline, so the node is not at fault.
                None if target.call.is_shortened
                    && is_no_answer(&status)
                    && (status.code() != Code::Unavailable || Instant::now() >= target.call.deadline) =>
                {
                    return Err(Some(Status::deadline_exceeded("the deadline of the client has passed")));
                }
                None if is_elsewhere(&status) => _ = elsewhere.insert(node),
                None if is_no_answer(&status) => {
                    self.avoid([node]);
                    error.get_or_insert(status);
                }
                // During a deployment, another replica may have the view, the field or the index.
                Some(_) | None => {
                    let state = self.locked();
                    attempts.retain(|(node, _)| {
                        !elsewhere.contains(node)
                            && state.avoided_until.get(node).is_none_or(|until| *until <= Instant::now())
                    });
                    // An error about the rows says more than one of a node without the view.
                    error = error.filter(|earlier| Kind::of(earlier).is_some()).or(Some(status));
                }
            }
        }
    }

    fn avoid(&self, nodes: impl IntoIterator<Item = usize>) {
        self.locked().avoided_until.extend(nodes.into_iter().map(|node| (node, Instant::now() + AVOID_FOR)));
    }

    fn remember(&self, key: (TenantId, String), elsewhere: BTreeSet<usize>, seen: Option<(Position, usize)>) {
        let all = &mut self.locked().known;
        if all.len() >= KNOWN_MAX {
            all.clear();
        }
        let known = all.entry(key).or_default();
        // A replica can get a new tenant a moment after the others, so each node is asked again from time to time.
        known.elsewhere = elsewhere;
        if known.turn.is_multiple_of(64) {
            known.elsewhere.remove(&(known.turn / 64 % self.nodes.len()));
        }
        let is_later = |(new, _): &(Position, usize)| {
            known.seen.as_ref().is_none_or(|(old, _)| old.stream != new.stream || old.seq <= new.seq)
        };
        if let Some(seen) = seen.filter(is_later) {
            known.seen = Some(seen);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::upstream::{Pool, PoolOptions};
    use tokio::time::sleep;

    fn two() -> Replicas {
        let pool =
            Pool::new(PoolOptions { connections_max: 1, idle_max: AVOID_FOR, tls: None, bearer: None });
        // The tests answer for the nodes, so nothing connects to this address.
        let node = |name: &str| Upstream::remote(name.into(), "http://127.0.0.1", &pool).expect("a URL");
        Replicas::new(["a", "b"].map(node).into())
    }

    #[tokio::test(start_paused = true)]
    async fn a_replica_that_has_the_position_answers_while_another_one_waits() {
        let (replicas, tenant, wait) = (two(), TenantId::default_tenant(), Duration::from_millis(300));
        let target = Target::new(&tenant, "orders", Wait::ForPosition(wait), Call::within(AVOID_FOR));
        let send = replicas.send(
            target,
            |()| "",
            async |node, _| {
                if std::ptr::eq(node, &raw const replicas.nodes[0]) {
                    sleep(wait).await;
                    return Err(BEHIND.status("behind"));
                }
                Ok(())
            },
        );
        assert_eq!(send.await, Ok(()));
        assert!(replicas.locked().avoided_until.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_deadline_of_a_client_does_not_count_against_a_replica() {
        let (replicas, tenant) = (two(), TenantId::default_tenant());
        for (is_shortened, avoided) in [(true, 0), (false, 2)] {
            let call = Call { is_shortened, ..Call::within(Duration::ZERO) };
            let target = Target::new(&tenant, "orders", Wait::ForPosition(Duration::ZERO), call);
            let send = replicas.send(target, |()| "", async |_, _| Err(Status::deadline_exceeded("late")));
            assert_eq!(send.await.expect_err("late").code(), "query_timeout");
            assert_eq!(replicas.locked().avoided_until.len(), avoided);
        }
    }
}
