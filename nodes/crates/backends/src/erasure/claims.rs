//! Finds the claims of an erased aggregate, also those of its earlier values and of commands that have failed.
//!
//! No subject leads from a holder to its claims. So the first search after a start reads all claims, and later ones read the new ones.
//!
//! Limit: the index needs about 32 bytes of memory for each claim, and up to 1 kB for each erased aggregate that it watches.

use crate::admin::aggregates::Aggregates;
use crate::load;
use cloudlysis_core::Outcome;
use cloudlysis_core::aggregate::{AggregateKey, Claim, Tail};
use cloudlysis_core::manifest::CLAIMS;
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::id::EntityId;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector};
use cloudlysis_io_nats::erasure::ErasureError;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

const READ_AT_ONCE: usize = 2_048;

/// The sequences of all claims, by a hash of their tenant and the id of their holder.
#[derive(Debug, Default)]
pub(super) struct ClaimIndex {
    read_up_to: u64,
    entries: BTreeSet<(u64, u64)>,
    /// The erased aggregates, by the same hash.
    watched: BTreeMap<u64, BTreeSet<AggregateKey>>,
    /// Those of them that may have claims in the stream.
    suspects: BTreeSet<AggregateKey>,
}

/// The part of a claim's message that the index needs.
#[derive(Deserialize)]
struct Body {
    #[serde(default)]
    tenant_id: String,
    payload: Claim,
}

fn hash(tenant: &str, holder: &EntityId) -> u64 {
    let mut hasher = DefaultHasher::new();
    (tenant, holder.as_str()).hash(&mut hasher);
    hasher.finish()
}

fn filter() -> String {
    format!("tenant.*.aggregate.{CLAIMS}.*")
}

impl ClaimIndex {
    /// Reads all claims that the stream has by now.
    pub(super) async fn update(&mut self, broker: &JetStreamClient) -> Result<(), ErasureError> {
        let filter = filter();
        let stream = broker.stream(PlatformStream::AggregateEvents);
        let ApiResponse::Ok(last) = broker.message(stream, MessageSelector::LastOn(&filter)).await else {
            return Err(ErasureError::NoResponse);
        };

        let last_seq = last.map_or(0, |claim| claim.seq);
        while self.read_up_to < last_seq {
            let Outcome::Done(Tail { messages, complete }) =
                load::tail(broker, &filter, self.read_up_to + 1, READ_AT_ONCE).await
            else {
                return Err(ErasureError::NoResponse);
            };

            for message in messages {
                self.read_up_to = message.seq;
                if let Ok(Body { tenant_id, payload }) = serde_json::from_slice(&message.payload) {
                    let hash = hash(&tenant_id, &payload.holder);
                    self.entries.insert((hash, message.seq));
                    self.suspects.extend(self.watched.get(&hash).into_iter().flatten().cloned());
                }
            }
            if complete {
                self.read_up_to = self.read_up_to.max(last_seq);
            }
        }
        Ok(())
    }

    /// From now on, [`late_holders`](Self::late_holders) has this erased aggregate whenever it has a claim.
    pub(super) fn watch(&mut self, holder: AggregateKey) {
        self.watched.entry(hash(holder.tenant.as_str(), &holder.id)).or_default().insert(holder.clone());
        self.suspects.insert(holder);
    }

    /// The watched aggregates that have claims in the stream.
    pub(super) async fn late_holders(
        &mut self,
        aggregates: &Aggregates,
    ) -> Result<BTreeSet<AggregateKey>, ErasureError> {
        if !self.watched.is_empty() {
            self.update(&aggregates.broker).await?;
        }

        for suspect in self.suspects.clone() {
            if self.claims_of(&suspect, aggregates).await?.is_empty() {
                self.suspects.remove(&suspect);
            }
        }
        Ok(self.suspects.clone())
    }

    /// The sequences of the claims that the stream still has of this aggregate.
    pub(super) async fn claims_of(
        &self,
        holder: &AggregateKey,
        aggregates: &Aggregates,
    ) -> Result<Vec<u64>, ErasureError> {
        let broker = &aggregates.broker;
        let hash = hash(holder.tenant.as_str(), &holder.id);

        let mut found = Vec::new();
        for (_, seq) in self.entries.range((hash, 0)..=(hash, u64::MAX)) {
            let stream = broker.stream(PlatformStream::AggregateEvents);
            let ApiResponse::Ok(stored) = broker.message(stream, MessageSelector::At(*seq)).await else {
                return Err(ErasureError::NoResponse);
            };

            let message = stored.and_then(|stored| {
                EventMessage::decode_without_context(&stored.subject, &stored.payload).ok()
            });
            if let Some(message) = message
                && is_claim_of(&message, holder, aggregates).await?
            {
                found.push(*seq);
            }
        }
        Ok(found)
    }
}

async fn is_claim_of(
    message: &EventMessage,
    holder: &AggregateKey,
    aggregates: &Aggregates,
) -> Result<bool, ErasureError> {
    let is_in_tenant = message.tenant == holder.tenant && message.aggregate.as_str() == CLAIMS;
    let claim = message.events.first().and_then(|event| Claim::deserialize(&event.payload).ok());
    let Some(claim) = claim.filter(|claim| is_in_tenant && claim.holder == holder.id) else {
        return Ok(false);
    };

    match claim.holder_type {
        Some(kind) => Ok(kind == holder.kind),
        None => Ok(!protects_namesake(&message.id, holder, aggregates).await?),
    }
}

/// Whether an aggregate with the same id, but of another type, may have the value of a claim that names no type.
async fn protects_namesake(
    claim: &EntityId,
    holder: &AggregateKey,
    aggregates: &Aggregates,
) -> Result<bool, ErasureError> {
    let app = aggregates.app.borrow().clone();
    for other in app.aggregates.values().filter(|other| other.name != holder.kind && !other.unique.is_empty())
    {
        let shown =
            match aggregates.show(AggregateKey { kind: other.name.clone(), ..holder.clone() }, None).await {
                Ok(shown) => shown,
                Err(error) if error.is_not_found() => continue,
                Err(_) => return Err(ErasureError::NoResponse),
            };

        let values =
            other.unique_values(&shown.state, aggregates.gas_max).ok().filter(|_| shown.problem.is_none());
        if values.is_none_or(|values| values.iter().any(|value| value.claim == *claim)) {
            return Ok(true);
        }
    }
    Ok(false)
}
