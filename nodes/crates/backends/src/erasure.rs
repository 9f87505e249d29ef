//! The part of an aggregate node in the erasure of aggregates: it carries out the deletion of their events, and
//! clears its cache when any node has done that. [`cloudlysis_io_nats::erasure::aggregates`] has the protocol.

mod claims;

use crate::admin::aggregates::Aggregates;
use crate::files::OtherStores;
use claims::ClaimIndex;
use cloudlysis_core::aggregate::{AggregateKey, Input, erasures_applied};
use cloudlysis_core::wire::subject::Route;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::erasure::aggregates::{AggregateErasures, Draft, ErasedAggregate, Round};
use cloudlysis_io_nats::task;
use cloudlysis_io_nats::versions::Bucket;
use cloudlysis_process::erasure::Failures;
use cloudlysis_process::telemetry;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// The interval at which the bucket is read.
const READ_EVERY: Duration = Duration::from_secs(1);
/// The same while there is something to do.
const BUSY_PAUSE: Duration = Duration::from_millis(250);
/// The interval at which old announcements are removed.
const CLEAN_EVERY: Duration = Duration::from_secs(600);
/// The interval at which the age of unfinished erasures is measured.
const MEASURE_EVERY: Duration = Duration::from_secs(5);
/// An unfinished erasure is logged at this age, and then at this interval.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Follows the bucket until the partition ends.
pub async fn follow(aggregates: Aggregates, inputs: mpsc::WeakSender<Input>, stores: Option<OtherStores>) {
    let broker = aggregates.broker.clone();
    let mut delays = Delays { measured_at: Instant::now(), warned_at: Instant::now() };
    telemetry::unfinished_erasure(Duration::ZERO);

    let mut follower = Follower {
        erasures: AggregateErasures::new(broker),
        aggregates,
        claims: ClaimIndex::default(),
        inputs,
        stores,
        idle_at: None,
        cleaned_at: None,
        claims_watched: 0,
        has_cleaned_versions: false,
    };
    let mut failures = Failures::default();
    while follower.inputs.strong_count() > 0 {
        let result = follower.update().await;
        let pause = if matches!(result, Ok(true)) { BUSY_PAUSE } else { READ_EVERY };
        let reported = delays.report(&follower.erasures).await;
        if let Some(error) = failures.error_to_log(result.and(reported)) {
            tracing::error!(%error, "cannot delete the events of erased aggregates; will retry");
        }
        task::tick(pause).await;
    }
}

/// Tells operators about deletions that wait. Nobody watches the erasures that an application begins.
struct Delays {
    measured_at: Instant,
    warned_at: Instant,
}

impl Delays {
    async fn report(&mut self, erasures: &AggregateErasures) -> Result<(), ErasureError> {
        if self.measured_at.elapsed() < MEASURE_EVERY {
            return Ok(());
        }
        self.measured_at = Instant::now();

        if erasures.poll_revision().await?.is_none() {
            telemetry::unfinished_erasure(Duration::ZERO);
            return Ok(());
        }

        let oldest = erasures.oldest_unfinished().await?;
        let slowest = erasures.slowest_copy().await?;
        let ages = [oldest.as_ref().map(|(_, age)| *age), slowest.as_ref().map(|(_, age)| *age)];
        telemetry::unfinished_erasure(ages.into_iter().flatten().max().unwrap_or_default());

        if let Some((erased, age)) = oldest
            && age.min(self.warned_at.elapsed()) >= WARN_EVERY
        {
            self.warned_at = Instant::now();
            let consumers = erasures.awaited_consumers(&erased).await?.join(", ");
            tracing::warn!(
                subject = erased.subject,
                age_seconds = age.as_secs(),
                waits_for = consumers,
                "the events of an erased aggregate are not deleted yet"
            );
        } else if let Some((place, age)) = slowest
            && age.min(self.warned_at.elapsed()) >= WARN_EVERY
        {
            self.warned_at = Instant::now();
            tracing::warn!(
                place,
                age_seconds = age.as_secs(),
                "a copy still has data of an erased aggregate"
            );
        }
        Ok(())
    }
}

struct Follower {
    erasures: AggregateErasures,
    aggregates: Aggregates,
    claims: ClaimIndex,
    inputs: mpsc::WeakSender<Input>,
    stores: Option<OtherStores>,
    /// The revision of the bucket at which nothing was left to do.
    idle_at: Option<u64>,
    cleaned_at: Option<Instant>,
    /// The revision of the last announcement whose aggregates `claims` watches.
    claims_watched: u64,
    has_cleaned_versions: bool,
}

impl Follower {
    /// Returns whether there may be more to do.
    async fn update(&mut self) -> Result<bool, ErasureError> {
        let revision = self.erasures.poll_revision().await?;
        if revision.is_some() && self.cleaned_at.is_none_or(|at| at.elapsed() >= CLEAN_EVERY) {
            self.cleaned_at = Some(Instant::now());
            self.erasures.remove_old_announcements().await?;
        }
        if let Some(last) = revision {
            self.request_late_claims(last).await?;
        }
        let Some(last) = revision.filter(|_| revision != self.idle_at) else { return Ok(false) };

        let has_cleared = self.clear_cache(last).await?;
        let is_busy = match self.erasures.delete_events().await? {
            Round::Idle => has_cleared,
            Round::Busy => true,
            Round::Drafted(draft) => self.record_plan(*draft).await.map(|()| true)?,
        };
        self.idle_at = revision.filter(|_| !is_busy);
        Ok(is_busy)
    }

    /// Requests the deletion again where a claim has followed it. The node that appends such a claim does that itself, unless it
    /// crashes first.
    async fn request_late_claims(&mut self, last_revision: u64) -> Result<(), ErasureError> {
        // A bucket that was replaced counts its revisions from the beginning.
        if self.claims_watched > last_revision {
            self.claims_watched = 0;
        }
        while self.idle_at != Some(last_revision)
            && let Some((revision, announced)) = self.erasures.announced_after(self.claims_watched).await?
        {
            announced.iter().filter_map(key_of).for_each(|holder| self.claims.watch(holder));
            self.claims_watched = revision;
        }

        for AggregateKey { tenant, kind, id } in self.claims.late_holders(&self.aggregates).await? {
            let subject = Route::Aggregate { tenant, kind, id }.subject().to_string();
            if !self.erasures.is_requested(&subject).await? {
                self.erasures.request(&subject).await?;
            }
        }
        Ok(())
    }

    async fn record_plan(&mut self, mut draft: Draft) -> Result<(), ErasureError> {
        self.clean_versions().await;

        self.claims.update(&self.aggregates.broker).await?;
        for erased in &mut draft.aggregates {
            if let Some(holder) = key_of(erased) {
                erased.claims = self.claims.claims_of(&holder, &self.aggregates).await?;
            }
        }
        self.erasures.record_plan(draft).await
    }

    /// Earlier releases have quoted stored values in versions. A failure must not delay the deletion, so the next one repeats this.
    async fn clean_versions(&mut self) {
        if self.has_cleaned_versions {
            return;
        }

        match Bucket(self.aggregates.broker.clone()).remove_quoted_values().await {
            Ok(()) => self.has_cleaned_versions = true,
            Err(error) => {
                tracing::warn!(%error, "versions of an earlier release may still quote erased values")
            }
        }
    }

    /// Gives the machine the next announcement. Returns whether there may be one. The store knows which one that is, because
    /// an input can be lost.
    async fn clear_cache(&self, last_revision: u64) -> Result<bool, ErasureError> {
        let snapshots = self.aggregates.snapshots.clone();
        let applied = task::blocking(move || snapshots.read(erasures_applied)).await;
        let Ok(Ok(Ok(applied))) = applied else { return Ok(true) };

        // A bucket that was replaced counts its revisions from the beginning.
        let applied = if applied > last_revision { 0 } else { applied };
        let Some((revision, erased)) = self.erasures.announced_after(applied).await? else {
            if let Some(stores) = &self.stores {
                stores.set_aggregates(self.aggregates.snapshots.rewrites(), last_revision);
            }
            return Ok(false);
        };

        let aggregates = erased.iter().filter_map(key_of).collect();
        if let Some(inputs) = self.inputs.upgrade() {
            // An error means that the partition has stopped.
            drop(inputs.send(Input::Erased { aggregates, revision: Some(revision) }).await);
        }
        Ok(true)
    }
}

fn key_of(erased: &ErasedAggregate) -> Option<AggregateKey> {
    let Route::Aggregate { tenant, kind, id } = Route::parse(&erased.subject)? else { return None };
    Some(AggregateKey { tenant, kind, id })
}
