//! Lets the stored aggregates claim the unique values that a deployment has added. Until then, no command takes a new value.
//!
//! Each aggregate node reads the stream from the cursor in the bucket, so the work survives the loss of any of them. A claim can
//! be repeated, and of two aggregates with the same value, the older one gets it.
//!
//! A node that has missed the deployment can store values without a claim until its lease is over. So the last read follows that.
//!
//! With a folder, an operator runs `aggregate claim`. A node only looks at the first aggregates, and warns.

use super::aggregates::Aggregates;
use crate::versions::LEASE;
use crate::versions::stored_events::{decode, extent, next_of, read_after};
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::manifest::{AggregateDef, App, CLAIMS};
use cloudlysis_core::plan::StoredEvent;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_io_nats::client::MessageSelector;
use cloudlysis_io_nats::versions::Bucket;
use cloudlysis_process::admin_error::{AdminError, Kind};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PAUSE: Duration = Duration::from_millis(500);
/// For the commands that a late node has in flight.
const MARGIN: Duration = Duration::from_secs(2);
/// The conflicts that the bucket lists. The log has all.
pub const CONFLICTS_MAX: usize = 100;
/// The messages in which a node with a folder looks for a value without a claim.
const LOOKS_MAX: usize = 16;

/// Runs until the node ends.
pub async fn follow(aggregates: Aggregates) {
    let mut changing = aggregates.app.clone();
    loop {
        let app = Arc::clone(&changing.borrow_and_update());
        let work = async {
            if app.version() == 0 {
                warn_of_unclaimed(&aggregates, &app).await;
            }

            let complete_at = Instant::now() + LEASE + MARGIN;
            while let Err(error) = claim_all(&aggregates, &app, complete_at).await {
                tracing::warn!(%error, "the claims of new unique values continue soon");
                sleep(PAUSE).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            () = work => {}
            changed = changing.changed() => if changed.is_err() { return },
        }
    }
}

fn key_of(StoredEvent { message, .. }: StoredEvent) -> AggregateKey {
    AggregateKey { tenant: message.tenant, kind: message.aggregate, id: message.id }
}

fn unavailable(error: impl ToString) -> AdminError {
    AdminError::new(Kind::Unavailable, "broker_away", error.to_string())
}

async fn claim_all(aggregates: &Aggregates, app: &App, complete_at: Instant) -> Result<(), AdminError> {
    let kinds = &app.deployment.unclaimed;
    if kinds.is_empty() {
        return Ok(());
    }

    let bucket = Bucket(aggregates.broker.clone());
    let mut end = None;
    loop {
        let mut claims = bucket.claims(app.version()).await.map_err(unavailable)?;
        if claims.is_done {
            aggregates.commands.gate().versions().expect(app.version());
            return Ok(());
        }

        if end.is_none() && Instant::now() >= complete_at {
            end = Some(extent(&aggregates.broker).await.map_err(unavailable)?.1);
        }
        let messages = read_after(&aggregates.broker, claims.after).await.map_err(unavailable)?;

        let mut seen = BTreeSet::new();
        let keys = messages.iter().filter_map(decode).map(key_of).filter(|key| kinds.contains(&key.kind));
        for key in Vec::from_iter(keys.filter(|key| seen.insert(key.clone()))) {
            let conflict =
                claim(aggregates, key).await?.filter(|conflict| !claims.conflicts.contains(conflict));
            claims.conflicts.extend(conflict);
        }

        claims.conflicts.truncate(CONFLICTS_MAX);
        claims.after = messages.last().map_or(claims.after, |last| last.seq);
        claims.is_done = end.is_some_and(|end| messages.is_empty() || claims.after >= end);
        if claims.is_done || !messages.is_empty() {
            bucket.set_claims(app.version(), &claims).await.map_err(unavailable)?;
        }
        if end.is_none() && messages.len() < LOOKS_MAX {
            sleep(PAUSE).await;
        }
    }
}

/// Returns why an aggregate has not got its values, if so. The text has no id, because an erasure would not remove it.
async fn claim(aggregates: &Aggregates, key: AggregateKey) -> Result<Option<String>, AdminError> {
    let problem = match aggregates.claim(key.clone()).await {
        Ok(claimed) => claimed.problem,
        Err(error) if error.can_be_retried() => return Err(error),
        Err(error) => (!error.is_not_found()).then(|| "it cannot be read".to_owned()),
    };

    let AggregateKey { tenant, kind, id } = key;
    Ok(problem.map(|problem| {
        tracing::warn!(tenant_id = %tenant, aggregate = %kind, %id, "an aggregate has not got its unique values: {problem}");
        format!("{kind}: {problem}")
    }))
}

async fn warn_of_unclaimed(aggregates: &Aggregates, app: &App) {
    for definition in app.aggregates.values().filter(|definition| !definition.unique.is_empty()) {
        if lacks_claim(aggregates, definition).await == Some(true) {
            let kind = &definition.name;
            tracing::warn!(
                "stored `{kind}` aggregates have unique values without a claim, so others can take these values: run `cloudlysis \
                 aggregate claim {kind}`"
            );
        }
    }
}

/// Whether the first aggregate with a unique value has no claim for it. `None` if that is unknown.
async fn lacks_claim(aggregates: &Aggregates, definition: &AggregateDef) -> Option<bool> {
    let broker = &aggregates.broker;
    let mut seq = 1;
    for _ in 0..LOOKS_MAX {
        let message = next_of(broker, &definition.name, seq).await.ok()??;
        seq = message.seq + 1;

        let key = key_of(decode(&message)?);
        let state = aggregates.show(key.clone(), None).await.ok()?.state;
        if let Some(value) = definition.unique_values(&state, aggregates.gas_max).ok()?.pop() {
            let claim =
                Route::Aggregate { tenant: key.tenant, kind: Name::parse(CLAIMS).ok()?, id: value.claim };
            let subject = claim.subject();
            let last = broker.message(
                broker.stream(PlatformStream::AggregateEvents),
                MessageSelector::LastOn(subject.as_str()),
            );
            return Some(last.await.ok()?.is_none());
        }
    }
    None
}
