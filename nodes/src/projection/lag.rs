//! Measures the lag of every version once a second: the events after its committed checkpoint, and the age of the first one.
//!
//! It asks the broker, not the machine. So the result is right while commits fail, and while no consumer is bound: then a
//! temporary consumer counts the events. If the broker does not answer, the age grows with the time since the last answer.

use super::{STREAM, Shared, stored_versions};
use crate::telemetry::{self, views as metrics};
use cloudlysis_core::consumer::Members;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::projection::VersionRecord;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::jetstream::{AckPolicy, ConsumerConfig, ConsumerInfo, DeliverPolicy, StreamInfo};
use cloudlysis_core::wire::stream::OWNER_METADATA;
use cloudlysis_core::wire::subject::Filter;
use cloudlysis_core::{Halt, ReadTxn};
use cloudlysis_io_nats::client::{ApiAnswer, JetStreamClient, MessageSelector};
use serde_json::{Value, json};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, timeout};

const PAUSE: Duration = Duration::from_secs(1);
/// An older measurement says nothing about the present.
const CURRENT_FOR: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Lag {
    pub(crate) messages: u64,
    age_ms: u64,
    /// When there will be no lag, if it continues to shrink as it does.
    pub(crate) remaining_ms: Option<u64>,
    /// The version has all its events up to this sequence.
    pub(super) complete_up_to: u64,
    stream_end: u64,
    measured_at: Instant,
}

impl Lag {
    pub(crate) fn is_current(self) -> bool {
        self.measured_at.elapsed() < CURRENT_FOR
    }

    pub(crate) fn ms(self) -> u64 {
        self.age_ms + if self.is_current() { 0 } else { self.ms_since() }
    }

    fn ms_since(self) -> u64 {
        u64::try_from(self.measured_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

fn ok<T>(answer: ApiAnswer<T>) -> Option<T> {
    if let ApiAnswer::Ok(value) = answer { Some(value) } else { None }
}

/// Runs until the node has stopped.
pub(crate) async fn follow(shared: Weak<Shared>, broker: JetStreamClient, store_id: String) {
    let mut reported: Vec<(Name, VersionRecord)> = Vec::new();
    while let Some(shared) = shared.upgrade() {
        let meter = Meter { shared, broker: &broker, store_id: &store_id };
        let versions = meter.read(stored_versions).unwrap_or_else(|| reported.clone());
        // An alert must not continue for something that no longer exists.
        for (view, gone) in
            reported.iter().filter(|(_, old)| versions.iter().all(|(_, new)| new.name != old.name))
        {
            telemetry::consumer("projection", gone.consumer.as_str(), 0, 0);
            metrics::lag(view, 0, 0, true);
            meter.shared.lags.send_modify(|lags| _ = lags.remove(&gone.name));
        }
        let stream =
            timeout(2 * PAUSE, broker.api::<StreamInfo>(&format!("STREAM.INFO.{STREAM}"), &Value::Null))
                .await;
        let end = stream.ok().and_then(ok).map(|info| info.state.last_seq);
        for (view, version) in &versions {
            let is_shown =
                version.role.is_serving() || versions.iter().filter(|(other, _)| other == view).count() == 1;
            meter.update(is_shown.then_some(view), version, end).await;
        }
        meter.shared.turns.send_replace(());
        drop(meter);
        reported = versions;
        tokio::time::sleep(if reported.is_empty() { PAUSE / 10 } else { PAUSE }).await;
    }
}

struct Meter<'m> {
    shared: Arc<Shared>,
    broker: &'m JetStreamClient,
    store_id: &'m str,
}

impl Meter<'_> {
    fn read<T>(&self, read: impl FnOnce(&dyn ReadTxn) -> Result<T, Halt>) -> Option<T> {
        self.shared.snapshots.read(read).ok()?.ok()
    }

    /// With `view`, the lag is also reported as that of the view.
    async fn update(&self, view: Option<&Name>, version: &VersionRecord, stream_end: Option<u64>) {
        if let Some(end) = stream_end
            && let Ok(Some(lag)) = timeout(2 * PAUSE, self.measure(version, end)).await
        {
            self.shared.lags.send_modify(|lags| _ = lags.insert(version.name.clone(), lag));
        }
        let Some(lag) = self.shared.lag(&version.name) else { return };
        if let Some(checkpoint) = self.read(|txn| version.checkpoint(txn)) {
            telemetry::consumer("projection", version.consumer.as_str(), lag.messages, checkpoint.seq);
        }
        if let Some(view) = view {
            metrics::lag(view, lag.messages, lag.ms(), self.shared.status(&version.name).is_bound);
        }
    }

    async fn measure(&self, version: &VersionRecord, stream_end: u64) -> Option<Lag> {
        let info = ok(self
            .broker
            .api::<ConsumerInfo>(&format!("CONSUMER.INFO.{STREAM}.{}", version.consumer), &Value::Null)
            .await);
        let (seq, members, deferred) = self.read(|txn| {
            Ok((
                version.checkpoint(txn)?.seq,
                Members::read(&version.consumer, txn)?.unwrap_or_default(),
                version.first_deferred(txn)?,
            ))
        })?;
        let (status, previous) = (self.shared.status(&version.name), self.shared.lag(&version.name));
        let seq = members.catch_up.as_ref().map_or(seq, |catch_up| catch_up.seq);
        let is_ours = |info: &ConsumerInfo| {
            status.is_bound
                && info.config.metadata.get(OWNER_METADATA).is_some_and(|owner| owner == self.store_id)
        };
        let unread = match info.filter(is_ours) {
            // A message is acknowledged only after its commit.
            Some(info) => {
                info.num_pending + info.num_ack_pending.min(info.delivered.stream_seq.saturating_sub(seq))
            }
            None if seq >= stream_end => 0,
            None => self.count(version, &members.tenants, seq + 1).await.unwrap_or(stream_end - seq),
        };
        let messages = unread + deferred.map_or(0, |_| status.deferred.max(1));
        // The broker counts a new message a moment after it has stored it. So only the earlier end is certain.
        let complete_up_to = previous
            .filter(|_| members.catch_up.is_none())
            .map_or(0, |previous| if messages == 0 { previous.stream_end } else { previous.complete_up_to });
        let (from, mut age_ms) = (deferred.unwrap_or(seq.max(complete_up_to) + 1), 0);
        for kind in version.aggregates.iter().filter(|_| messages > 0) {
            let first = self
                .broker
                .message(STREAM.name(), MessageSelector::NextOn(&Filter::aggregates(kind).to_string(), from))
                .await;
            let stored_at_ns = ok(first)?.and_then(|message| message.stored_at_ns);
            age_ms = stored_at_ns
                .map_or(0, |ns| self.shared.now().as_ms().saturating_sub(ns / 1_000_000))
                .max(age_ms);
        }
        let remaining_ms = previous.and_then(|previous| {
            (messages * previous.ms_since()).checked_div(previous.messages.checked_sub(messages)?)
        });
        Some(Lag { messages, age_ms, remaining_ms, complete_up_to, stream_end, measured_at: Instant::now() })
    }

    /// The broker removes the consumer after a moment.
    async fn count(&self, version: &VersionRecord, tenants: &Tenants, from: u64) -> Option<u64> {
        let filters = version.aggregates.iter().map(Filter::aggregates).flat_map(|filter| match tenants {
            Tenants::All => vec![filter],
            Tenants::Of(tenants) => tenants.iter().map(|tenant| filter.of_tenant(tenant)).collect(),
        });
        let config = ConsumerConfig {
            deliver_policy: DeliverPolicy::ByStartSequence,
            opt_start_seq: Some(from),
            ack_policy: AckPolicy::Explicit,
            filter_subjects: filters.map(|filter| filter.to_string()).collect(),
            inactive_threshold_ns: 1_000_000_000,
            num_replicas: 1,
            mem_storage: true,
            ..ConsumerConfig::default()
        };
        let body = json!({ "stream_name": STREAM.name(), "config": config });
        ok(self.broker.api::<ConsumerInfo>(&format!("CONSUMER.CREATE.{STREAM}"), &body).await)
            .map(|info| info.num_pending)
    }
}
