//! What the adapter of an aggregate node does after a deployment with new unique values: each stored aggregate claims its values.
//! Until then no command takes one, and `deploy` waits.
//!
//! The broker can store an append of the earlier version late. The adapter follows the stream, so it then claims again.

use super::clients::command;
use super::event::Event;
use super::{MS, World};
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::oracles::logs::Timeline;
use cloudlysis_core::aggregate::{Aggregate, AggregateKey, Input, Reply, RequestId};
use cloudlysis_core::manifest::{App, UniqueValue};
use cloudlysis_core::program::GAS_MAX_DEFAULT;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The time until the aggregates without a definite response are asked again.
const PAUSE_NS: u64 = 2_000 * MS;

#[derive(Clone, Debug, Default)]
pub(super) struct Claims {
    /// Both have the values that the aggregate had at the request.
    requests: BTreeMap<RequestId, (AggregateKey, Vec<UniqueValue>)>,
    done: BTreeMap<AggregateKey, Vec<UniqueValue>>,
}

impl Claims {
    /// Called for each response of an aggregate node.
    pub(super) fn on_responded(&mut self, request: RequestId, reply: &Reply) {
        let is_definite = !matches!(reply, Reply::Unknown | Reply::Busy { .. });
        self.done.extend(self.requests.remove(&request).filter(|_| is_definite));
    }
}

fn values_of(app: &App, timeline: &Timeline) -> Vec<UniqueValue> {
    let both = app.aggregates.get(&timeline.key.kind).zip(timeline.points.last());
    both.and_then(|(definition, last)| definition.unique_values(&last.state, GAS_MAX_DEFAULT).ok())
        .unwrap_or_default()
}

impl World {
    pub(super) fn begin_claims(&mut self) {
        self.claims = Claims::default();
        self.after(PAUSE_NS, Event::ClaimsDue);
    }

    pub(super) fn on_claims_due(&mut self) -> Result<(), Violation> {
        let unclaimed = &self.editions.active().deployment.unclaimed;
        let stored =
            self.oracles.logs.timelines().filter(|timeline| unclaimed.contains_key(&timeline.key.kind));
        let with_values =
            stored.map(|timeline| (timeline.key.clone(), values_of(self.editions.active(), timeline)));

        let is_open = |(key, values): &(AggregateKey, Vec<UniqueValue>)| {
            self.claims
                .done
                .get(key)
                .is_none_or(|claimed| values.iter().any(|value| !claimed.contains(value)))
        };
        let open = Vec::from_iter(with_values.filter(is_open));
        if open.is_empty() {
            return self.end_claims();
        }

        let node = (0..self.plan.owners).map(NodeId::Aggregate).find(|node| self.is_up(*node));
        if let Some(node) = node {
            open.into_iter().for_each(|(key, values)| self.request_claim(node, key, values));
        }
        self.after(PAUSE_NS, Event::ClaimsDue);
        Ok(())
    }

    fn request_claim(&mut self, node: NodeId, key: AggregateKey, values: Vec<UniqueValue>) {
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
        self.claims.requests.insert(request, (key, values));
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
