//! What the adapter of an aggregate node does after a deployment with new unique values: each stored aggregate claims its values.
//! Until then no command takes one, and `deploy` waits.

use super::clients::command;
use super::event::Event;
use super::{MS, World};
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::aggregate::{Aggregate, AggregateKey, Input, Reply, RequestId};
use cloudlysis_core::manifest::App;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time until the aggregates without a definite response are asked again.
const PAUSE_NS: u64 = 2_000 * MS;

#[derive(Clone, Debug, Default)]
pub(super) struct Claims {
    requests: BTreeMap<RequestId, AggregateKey>,
    done: BTreeSet<AggregateKey>,
}

impl Claims {
    /// Called for each response of an aggregate node.
    pub(super) fn on_responded(&mut self, request: RequestId, reply: &Reply) {
        let is_definite = !matches!(reply, Reply::Unknown | Reply::Busy { .. });
        self.done.extend(self.requests.remove(&request).filter(|_| is_definite));
    }
}

impl World {
    pub(super) fn begin_claims(&mut self) {
        self.claims = Claims::default();
        self.after(PAUSE_NS, Event::ClaimsDue);
    }

    pub(super) fn on_claims_due(&mut self) -> Result<(), Violation> {
        let unclaimed = &self.editions.active().deployment.unclaimed;
        let stored = self.oracles.logs.timelines().map(|timeline| &timeline.key);
        let is_open =
            |key: &&AggregateKey| unclaimed.contains_key(&key.kind) && !self.claims.done.contains(key);
        let open = Vec::from_iter(stored.filter(is_open).cloned());
        if open.is_empty() {
            return self.end_claims();
        }

        let node = (0..self.plan.owners).map(NodeId::Aggregate).find(|node| self.is_up(*node));
        if let Some(node) = node {
            open.into_iter().for_each(|key| self.request_claim(node, key));
        }
        self.after(PAUSE_NS, Event::ClaimsDue);
        Ok(())
    }

    fn request_claim(&mut self, node: NodeId, key: AggregateKey) {
        let request = RequestId(self.next_request);
        self.next_request += 1;

        let AggregateKey { tenant, kind, id } = &key;
        let command = *command(
            tenant,
            kind.as_str(),
            id.as_str(),
            "claim",
            &format!("claim-{}", request.0),
            Value::Null,
        );
        self.claims.requests.insert(request, key);
        self.push::<Aggregate>(node, Input::ClaimRequested { request, command });
    }

    /// The aggregate nodes switch to the same version without open claims.
    fn end_claims(&mut self) -> Result<(), Violation> {
        let active = self.editions.deployed.last_mut().expect("claims follow a deployment");
        let mut deployment = active.app.deployment.clone();
        deployment.unclaimed.clear();
        active.app = Arc::new(App::clone(&active.app).deployed(deployment));

        for node in &mut self.nodes.aggregates {
            node.config.definitions.clone_from(&active.app.aggregates);
        }
        for id in (0..self.plan.owners).map(NodeId::Aggregate) {
            if self.is_up(id) {
                self.kill_between_turns(id)?;
            }
        }
        self.end_deployment();
        Ok(())
    }
}
