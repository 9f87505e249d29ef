//! Sends a query to a projection node that has the tenant, and spreads queries over the replicas of its partition.
//!
//! ```text
//! the nodes in turn; each may decline ─► the same nodes, the freshest first; none may decline ─► those of other partitions
//! ```
//!
//! The gateway learns from refusals which nodes do not have a tenant. A replica declines if it is not ready, has a long lag,
//! or is behind a response that this gateway has given. So answers go back in time only if no node can do better.
//! If a node is silent for [`HEDGE_AFTER`], the next one is asked too. That includes a node which waits for a position.
//!
//! Limit: [`KNOWN_MAX`] pairs of tenant and view. Then the gateway forgets all of them and starts again.

use super::partitions::{KNOWN_MAX, PartitionError, is_elsewhere, is_no_response};
use cloudlysis_backends::projection::errors::{self, BEHIND, DECLINED, INCOMPLETE, Kind};
use cloudlysis_backends::upstream::{Call, Upstream};
use cloudlysis_core::query::Position;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::problem::Problem;
use cloudlysis_proto::query::Routing;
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
/// After this number of queries, one node that did not have the tenant is asked again.
const RECHECK_EVERY: usize = 64;

#[derive(Debug)]
pub(super) struct Replicas {
    nodes: Vec<Upstream>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    known: HashMap<(TenantId, String), ViewRouting>,
    avoided_until: HashMap<usize, Instant>,
}

/// What the gateway has learnt about one view of one tenant. Nodes are given by their index, which is only
/// a hint: the addresses of a host name can change.
#[derive(Clone, Debug, Default)]
struct ViewRouting {
    /// Counts the queries, so that the replicas take turns.
    turn: usize,
    /// The nodes that do not have the tenant.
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
    /// The node adds up totals. Another replica would only repeat that.
    WhileAdding(Duration),
}

impl<'t> Target<'t> {
    pub(super) fn new(tenant: &'t TenantId, view: &'t str, wait: Wait, call: Call<'t>) -> Self {
        let (Wait::ForPosition(time) | Wait::ForChanges(time) | Wait::WhileAdding(time)) = wait;
        Self { tenant, view, wait, call: call.extended(time) }
    }

    /// Whether a node failed to answer only because the client chose a short deadline.
    fn is_timeout_of_client(&self, status: &Status) -> bool {
        self.call.is_shortened
            && is_no_response(status)
            // `Unavailable` before the deadline is a failure of the node.
            && (status.code() != Code::Unavailable || Instant::now() >= self.call.deadline)
    }

    /// The time after which the next node is asked too.
    fn hedge_after(&self) -> Duration {
        match self.wait {
            Wait::ForPosition(Duration::ZERO) => HEDGE_AFTER,
            // The next node must have most of the time left, because it waits for the position too.
            Wait::ForPosition(time) => HEDGE_AFTER.min(time / 4),
            Wait::ForChanges(time) | Wait::WhileAdding(time) => time + HEDGE_AFTER,
        }
    }
}

impl Replicas {
    pub(super) fn new(nodes: Vec<Upstream>) -> Self {
        Self { nodes, state: Mutex::default() }
    }

    /// Each address of a host name counts as a node.
    pub(super) fn each_address(&self) -> Vec<Upstream> {
        self.nodes.iter().flat_map(Upstream::each_address).collect()
    }

    fn locked(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a query with `call`, and returns the first response. `as_of` gives the position of a response.
    pub(super) async fn send<A, F: Future<Output = Result<A, Status>>>(
        &self,
        target: Target<'_>,
        as_of: fn(&A) -> &str,
        call: impl Fn(Upstream, Option<Routing>) -> F,
    ) -> Result<A, Problem> {
        let nodes = self.each_address();
        let response = match &nodes[..] {
            // As in `send_to_any`, the error `None` means that no node has the tenant.
            [node] => call(node.clone(), None)
                .await
                .map_err(|status| if is_elsewhere(&status) { None } else { Some(status) }),
            _ => Box::pin(self.send_to_any(&nodes, &target, as_of, call)).await,
        };
        response.map_err(|status| {
            let error = match status {
                Some(status) => PartitionError::Failed(status),
                None => PartitionError::NotPlaced(target.tenant.clone()),
            };
            error.into_problem(errors::problem)
        })
    }

    /// The nodes in the order in which they are asked, and whether each may decline.
    fn attempts(&self, key: &(TenantId, String), nodes: usize) -> (VecDeque<(usize, bool)>, ViewRouting) {
        let mut state = self.locked();
        let now = Instant::now();
        let known = state.known.get_mut(key).map_or_else(ViewRouting::default, |known| {
            known.turn = known.turn.wrapping_add(1);
            known.clone()
        });
        let is_elsewhere = |node: &usize| known.elsewhere.contains(node);
        let is_avoided = |node: &usize| state.avoided_until.get(node).is_some_and(|until| *until > now);
        let is_freshest = |node: &usize| known.seen.as_ref().is_some_and(|(_, freshest)| freshest == node);

        // The first round spreads the queries. A single node has no alternative, so it may not decline.
        let mut first_round: Vec<usize> =
            (0..nodes).filter(|node| !is_elsewhere(node) && !is_avoided(node)).collect();
        match first_round.len() {
            0 | 1 => first_round.clear(),
            count => first_round.rotate_left(known.turn % count),
        }

        // The second round has all nodes, the most promising first.
        let mut second_round: Vec<usize> = (0..nodes).collect();
        second_round.sort_by_key(|node| (is_elsewhere(node), is_avoided(node), !is_freshest(node)));

        let first_round = first_round.into_iter().map(|node| (node, true));
        let second_round = second_round.into_iter().map(|node| (node, false));
        (first_round.chain(second_round).collect(), known)
    }

    /// Asks one node after the other, until one answers. The error is `None` if no node has the tenant.
    async fn send_to_any<A, F: Future<Output = Result<A, Status>>>(
        &self,
        nodes: &[Upstream],
        target: &Target<'_>,
        as_of: fn(&A) -> &str,
        call: impl Fn(Upstream, Option<Routing>) -> F,
    ) -> Result<A, Option<Status>> {
        let key = (target.tenant.clone(), target.view.to_owned());
        let (mut attempts, ViewRouting { mut elsewhere, seen, .. }) = self.attempts(&key, nodes.len());
        let seen = seen.map(|(position, _)| position.to_string()).unwrap_or_default();

        let mut calls = FuturesUnordered::new();
        let mut asked = BTreeSet::new();
        // The nodes that have not answered yet, and when they were asked.
        let mut silent = BTreeMap::new();
        let mut error: Option<Status> = None;
        let mut declined = None;
        loop {
            // Each pass asks one more node. A node is asked a second time only after it has declined.
            let next_attempt = attempts.iter().position(|(node, _)| !asked.contains(node));
            if let Some((node, has_alternative)) = next_attempt.and_then(|index| attempts.remove(index)) {
                let response =
                    call(nodes[node].clone(), Some(Routing { seen: seen.clone(), has_alternative }));
                calls.push(async move { (node, response.await) });
                asked.insert(node);
                silent.insert(node, Instant::now());
            }

            // Wait for any response. After a timeout the open calls go on, and the next pass adds another.
            let Ok(next) = timeout(target.hedge_after(), calls.next()).await else { continue };
            let Some((node, response)) = next else { return Err(error.or(declined)) };
            let asked_at = silent.remove(&node);
            let status = match response {
                Ok(response) => {
                    elsewhere.remove(&node);
                    self.remember(key, nodes.len(), elsewhere, as_of(&response).parse().ok().zip(Some(node)));
                    // Avoid only the nodes that were asked earlier and have been silent for long. Otherwise a short
                    // `wait_ms` of one client would change where the queries of all go.
                    silent.retain(|_, since| Some(*since) < asked_at && since.elapsed() >= HEDGE_AFTER);
                    self.avoid(silent.into_keys());
                    return Ok(response);
                }
                Err(status) => status,
            };

            match Kind::of(&status) {
                // It may be asked again in the second round.
                Some(DECLINED) => {
                    asked.remove(&node);
                    declined = Some(status);
                }
                // The tenant may be moving, so a node that did not have it before can have all its rows now.
                Some(INCOMPLETE) => {
                    error = error.filter(|earlier| Kind::of(earlier).is_some()).or(Some(status))
                }
                // The time of the query is over.
                Some(BEHIND) => return Err(Some(status)),
                None if target.is_timeout_of_client(&status) => {
                    return Err(Some(Status::deadline_exceeded("the deadline of the client has passed")));
                }
                None if is_elsewhere(&status) => _ = elsewhere.insert(node),
                None if is_no_response(&status) => {
                    self.avoid([node]);
                    error.get_or_insert(status);
                }
                // During a deployment, another replica may have the view, the field or the index. So the search goes on, but
                // only among the nodes that are likely to answer.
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

    /// Stores what a query has learnt: the nodes without the tenant, and the position and the node of the response.
    fn remember(
        &self,
        key: (TenantId, String),
        nodes: usize,
        elsewhere: BTreeSet<usize>,
        seen: Option<(Position, usize)>,
    ) {
        let all = &mut self.locked().known;
        if all.len() >= KNOWN_MAX {
            all.clear();
        }

        let known = all.entry(key).or_default();
        // A replica can get a new tenant a moment after the others, so each node is asked again from time to time.
        known.elsewhere = elsewhere;
        if known.turn.is_multiple_of(RECHECK_EVERY) {
            let rechecked_node = known.turn / RECHECK_EVERY % nodes;
            known.elsewhere.remove(&rechecked_node);
        }

        // Positions in different streams cannot be compared, so the new one counts.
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
    use cloudlysis_backends::upstream::{Pool, PoolOptions};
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
                if node.name() == Some("a") {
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
    async fn a_query_that_all_replicas_decline_can_be_repeated() {
        let (replicas, tenant) = (two(), TenantId::default_tenant());
        let target =
            Target::new(&tenant, "orders", Wait::ForPosition(Duration::ZERO), Call::within(AVOID_FOR));
        let send = replicas.send(target, |()| "", async |_, _| Err(DECLINED.status("not yet")));
        assert_eq!(send.await.expect_err("declined").code(), "projection_unavailable");
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_move_a_complete_replica_answers_while_another_one_builds() {
        let (replicas, tenant) = (two(), TenantId::default_tenant());
        replicas.remember((tenant.clone(), "orders".to_owned()), 2, [0, 1].into(), None);

        let target =
            Target::new(&tenant, "orders", Wait::ForPosition(Duration::ZERO), Call::within(AVOID_FOR));
        let respond = async |node: Upstream, _| {
            if node.name() == Some("a") { Err(INCOMPLETE.status("being built")) } else { Ok(()) }
        };
        assert_eq!(replicas.send(target, |()| "", respond).await, Ok(()));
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
