//! Sends requests to the runner that has the tenant. Each runner has the tenants of its partition.
//!
//! ```text
//! request ─► the node that had the tenant last ─► answer
//!                └─ the tenant is not there, it is silent, or no node is known ─► all other nodes at the same time
//! ```
//!
//! A node refuses requests for tenants that it does not have, so the gateway does not need to know the placement. If a node
//! does not answer, only requests of its own tenants fail. While a node is silent, the standbys are asked again and again,
//! because one of them may take over. Only one runner accepts a request, and a successor knows the ids that it has stored.
//!
//! Limit: the gateway remembers the nodes of [`KNOWN_MAX`] tenants. Then it forgets all of them and starts again.

use axum::http::StatusCode;
use cloudlysis_backends::upstream::{Call, Retry, Upstream, standby_of, was_not_sent};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::problem::{CODE_METADATA, Problem};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use prost::Message;
use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Status};

/// Maximum number of tenants whose node is remembered.
pub(super) const KNOWN_MAX: usize = 10_000;

/// Nodes that one request asks at the same time.
pub(super) const FAN_OUT_MAX: usize = 32;

/// After this time without a response, the other nodes are asked.
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// The nodes of one kind, of all partitions.
#[derive(Debug)]
pub(super) struct PartitionNodes {
    nodes: Vec<Upstream>,
    /// Indexes into [`Self::each_address`]. One that is outdated only costs a call.
    known: Mutex<HashMap<TenantId, usize>>,
}

/// Why a request has no result.
#[derive(Debug)]
pub(super) enum PartitionError {
    /// No node has the tenant.
    NotPlaced(TenantId),
    /// The node that has the tenant returned an error, or a node did not answer.
    Failed(Status),
}

impl PartitionError {
    /// Converts the error to a response. `of_status` converts the error of a node.
    pub(super) fn into_problem(self, of_status: impl FnOnce(&Status) -> Problem) -> Problem {
        match self {
            Self::Failed(status) => of_status(&status),
            Self::NotPlaced(tenant) => {
                let detail = format!(
                    "tenant `{}` is not placed, or it is in a partition whose node is not configured at this gateway",
                    tenant.token()
                );
                Problem::new(StatusCode::NOT_FOUND, "tenant_not_placed", detail)
            }
        }
    }
}

impl PartitionNodes {
    pub(super) fn new(nodes: Vec<Upstream>) -> Self {
        Self { nodes, known: Mutex::default() }
    }

    /// Whether there can be no others than those of this process.
    pub(super) fn are_local(&self) -> bool {
        self.nodes.iter().all(|node| node.name().is_none())
    }

    /// Each address of a host name counts as a node.
    pub(super) fn each_address(&self) -> Vec<Upstream> {
        self.nodes.iter().flat_map(Upstream::each_address).collect()
    }

    /// Calls a method of the runner that has the tenant.
    pub(super) async fn call<A: Message + Default>(
        &self,
        tenant: &TenantId,
        path: &'static str,
        message: &impl Message,
        call: Call<'_>,
    ) -> Result<A, PartitionError> {
        let nodes = Vec::from_iter(self.each_address().into_iter().map(|node| node.of_tenant(tenant)));
        self.send(&nodes, tenant, |node| node.call(path, message, Retry::IfNotSent, call)).await
    }

    /// Sends a request to the one of `nodes` that has the tenant.
    pub(super) async fn send<'n, N, A, F>(
        &self,
        nodes: &'n [N],
        tenant: &TenantId,
        call: impl Fn(&'n N) -> F,
    ) -> Result<A, PartitionError>
    where
        F: Future<Output = Result<A, Status>>,
    {
        // With one node there is nothing to search or to remember.
        if let [node] = nodes {
            return call(node).await.map_err(|status| {
                if is_elsewhere(&status) {
                    PartitionError::NotPlaced(tenant.clone())
                } else {
                    PartitionError::Failed(status)
                }
            });
        }

        let send_to = |index: usize| {
            let response = call(&nodes[index]);
            async move { (index, response.await) }
        };
        let known = self.locked().get(tenant).copied().filter(|index| *index < nodes.len());
        let mut to_ask = Vec::from_iter((0..nodes.len()).rev().filter(|index| Some(*index) != known));
        let mut requests = FuturesUnordered::from_iter(known.map(send_to));

        let mut standbys = Vec::new();
        let mut no_response = None;
        let mut not_served = None;
        let mut asks_all = known.is_none();

        loop {
            while asks_all
                && requests.len() < FAN_OUT_MAX
                && let Some(index) = to_ask.pop()
            {
                requests.push(send_to(index));
            }
            asks_all = true;

            let Ok(next) = timeout(SILENCE_MAX, requests.next()).await else {
                to_ask.append(&mut standbys);
                continue;
            };
            let Some((index, response)) = next else { break };

            match response {
                Ok(response) => {
                    if known != Some(index) {
                        self.remember(tenant, index);
                    }
                    return Ok(response);
                }
                Err(status) if is_elsewhere(&status) => {}
                // A runner that only executes effects has no signals, and one that only runs sagas has no jobs.
                Err(status) if status.code() == Code::Unimplemented => not_served = Some(status),
                // The tenant may be on this node. But another node may have it and answer.
                Err(status) if is_no_response(&status) => {
                    standbys.extend(standby_of(&status).map(|_| index));
                    // If one node may have processed the request, the outcome is unknown.
                    if no_response.as_ref().is_none_or(was_not_sent) {
                        no_response = Some(status);
                    }
                }
                Err(status) => return Err(PartitionError::Failed(status)),
            }
        }

        // The next request is sent to all nodes.
        self.locked().remove(tenant);
        match no_response.or(not_served) {
            Some(status) => Err(PartitionError::Failed(status)),
            None => Err(PartitionError::NotPlaced(tenant.clone())),
        }
    }

    fn locked(&self) -> MutexGuard<'_, HashMap<TenantId, usize>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remember(&self, tenant: &TenantId, index: usize) {
        let mut known = self.locked();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(tenant.clone(), index);
    }
}

/// The code of an error, if the node has processed the request and gives a reason.
pub(super) fn problem_code(status: &Status) -> Option<&str> {
    status.metadata().get(CODE_METADATA)?.to_str().ok()
}

/// Whether a node says that the tenant is in another partition.
pub(super) fn is_elsewhere(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition && problem_code(status).is_none()
}

/// Whether a call has failed without a response of the node. An error that the node returns itself has a problem code.
pub(super) fn is_no_response(status: &Status) -> bool {
    let has_code = matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled);
    has_code && problem_code(status).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_backends::upstream::not_owner;
    use std::cell::Cell;

    #[tokio::test]
    async fn a_request_reaches_the_standby_that_takes_over_from_a_frozen_owner() {
        let runners = PartitionNodes::new(Vec::new());
        let tenant = TenantId::default_tenant();
        runners.remember(&tenant, 0);

        let asked = Cell::new(0);
        let call = async |node: &&str| {
            if *node == "frozen" {
                std::future::pending::<()>().await;
            }
            asked.set(asked.get() + 1);
            if asked.get() == 1 { Err(not_owner("runner")) } else { Ok("stored") }
        };

        assert_eq!(runners.send(&["frozen", "standby"], &tenant, &call).await.expect("a response"), "stored");
        assert_eq!(runners.locked()[&tenant], 1);
    }
}
