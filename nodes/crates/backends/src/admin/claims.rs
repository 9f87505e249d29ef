//! Lets the stored aggregates claim the unique values that a deployment has added. Until then, no command takes a new value.
//!
//! One aggregate node reads the stream from the cursor in the bucket. If the cursor stands still, another one continues. A claim can
//! be repeated, so it does no harm if two of them work for a moment.
//!
//! A node that has missed the deployment can store values without a claim until its lease is over. So the last read follows that.
//!
//! With a folder, an operator runs `aggregate claim`. A node only looks at the first aggregates, and warns.

use super::aggregates::Aggregates;
use crate::versions::stored_events::{decode, extent, next_of, read_after};
use crate::versions::{LEASE_MARGIN, VERSION_LEASE};
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::manifest::{AggregateDef, App, CLAIMS};
use cloudlysis_core::plan::StoredEvent;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_io_nats::client::MessageSelector;
use cloudlysis_io_nats::versions::{Bucket, Claims, conflict_without_values};
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::random::unique_id;
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const PAUSE: Duration = Duration::from_millis(500);
const TAKE_OVER_AFTER: Duration = Duration::from_secs(5);
/// The aggregates after which the cursor is stored.
const BATCH: usize = 128;
const CLAIMS_AT_ONCE: usize = 16;
/// The conflicts that the bucket lists. The log has all.
pub const CONFLICTS_MAX: usize = 100;
/// The messages in which a node with a folder looks for a value without a claim.
const LOOKS_MAX: usize = 16;

/// Runs until the node ends.
pub async fn follow(aggregates: Aggregates) {
    let own = unique_id();
    let mut changing = aggregates.app.clone();
    loop {
        let app = Arc::clone(&changing.borrow_and_update());
        let work = async {
            if app.version() == 0 {
                warn_of_unclaimed(&aggregates, &app).await;
            }

            let complete_at = Instant::now() + VERSION_LEASE + LEASE_MARGIN;
            while let Err(error) = claim_all(&aggregates, &app, own, complete_at).await {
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

async fn claim_all(
    aggregates: &Aggregates,
    app: &App,
    own: u64,
    complete_at: Instant,
) -> Result<(), AdminError> {
    if app.deployment.unclaimed.is_empty() {
        return Ok(());
    }

    let bucket = Bucket(aggregates.broker.clone());
    let mut unchanged = (Claims::default(), Instant::now());
    let mut end = None;
    loop {
        let claims = bucket.claims(app.version()).await.map_err(unavailable)?;
        if claims.is_done {
            aggregates.commands.gate().versions().expect(app.version());
            return Ok(());
        }
        if claims != unchanged.0 {
            unchanged = (claims.clone(), Instant::now());
        }

        if claims.worker == Some(own) {
            if end.is_none() && Instant::now() >= complete_at {
                end = Some(extent(&aggregates.broker).await.map_err(unavailable)?.1);
            }
            if claim_next(aggregates, app, claims, end).await? {
                continue;
            }
        } else if claims.worker.is_none() || unchanged.1.elapsed() >= TAKE_OVER_AFTER {
            // Of several nodes, the one that writes last finds itself there after the pause.
            bucket
                .set_claims(app.version(), &Claims { worker: Some(own), ..claims })
                .await
                .map_err(unavailable)?;
        }
        sleep(PAUSE).await;
    }
}

/// Claims for the next messages of the stream, and stores the cursor. Returns whether more work is waiting.
async fn claim_next(
    aggregates: &Aggregates,
    app: &App,
    mut claims: Claims,
    end: Option<u64>,
) -> Result<bool, AdminError> {
    let bucket = Bucket(aggregates.broker.clone());
    let messages = read_after(&aggregates.broker, claims.after).await.map_err(unavailable)?;

    let mut seen = BTreeSet::new();
    let keys = messages.iter().filter_map(decode).map(|event| (event.seq, key_of(event)));
    let keys = Vec::from_iter(
        keys.filter(|(_, key)| app.deployment.unclaimed.contains_key(&key.kind) && seen.insert(key.clone())),
    );
    for batch in keys.chunks(BATCH) {
        let results =
            stream::iter(batch.to_vec()).map(|(_, key)| claim(aggregates, key)).buffered(CLAIMS_AT_ONCE);
        for conflict in results.collect::<Vec<_>>().await {
            let conflict = conflict?.filter(|conflict| !claims.conflicts.contains(conflict));
            claims.conflicts.extend(conflict);
        }
        claims.conflicts.truncate(CONFLICTS_MAX);
        claims.after = batch.last().map_or(claims.after, |(seq, _)| *seq);

        if bucket.claims(app.version()).await.map_err(unavailable)?.worker != claims.worker {
            return Ok(false);
        }
        bucket.set_claims(app.version(), &claims).await.map_err(unavailable)?;
    }

    claims.after = messages.last().map_or(claims.after, |last| last.seq);
    claims.is_done = end.is_some_and(|end| messages.is_empty() || claims.after >= end);
    if claims.is_done || !messages.is_empty() {
        bucket.set_claims(app.version(), &claims).await.map_err(unavailable)?;
    }
    Ok(end.is_some() || messages.len() >= BATCH)
}

/// Returns why an aggregate has not got its values, if so. The text has no id and no value, because an erasure would not remove it.
async fn claim(aggregates: &Aggregates, key: AggregateKey) -> Result<Option<String>, AdminError> {
    let problem = match aggregates.claim(key.clone()).await {
        Ok(claimed) => claimed.problem,
        Err(error) if error.can_be_retried() => return Err(error),
        Err(error) => (!error.is_not_found()).then(|| "it cannot be read".to_owned()),
    };

    let AggregateKey { tenant, kind, id } = key;
    Ok(problem.map(|problem| {
        tracing::warn!(tenant_id = %tenant, aggregate = %kind, %id, "an aggregate has not got its unique values: {problem}");
        conflict_without_values(&format!("{kind}: {problem}"))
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
