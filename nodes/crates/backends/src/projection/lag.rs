//! Measures the lag of every version once a second: the events after its committed checkpoint, and the age of the first one.
//!
//! It asks the broker, not the machine. So the result is right while commits fail, and while no consumer is bound: then a
//! temporary consumer counts the events. If the broker does not answer, the age grows with the time since the last answer.
//!
//! A consumer counts only what its server has copied. So a count of zero proves nothing while that server is behind.

use super::leases::{Missed, Observation};
use super::{STREAM, Shared, stored_readers};
use cloudlysis_core::consumer::Members;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::projection::VersionRecord;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::jetstream::{AckPolicy, ConsumerConfig, ConsumerInfo, DeliverPolicy, StreamInfo};
use cloudlysis_core::wire::stream::OWNER_METADATA;
use cloudlysis_core::wire::subject::Filter;
use cloudlysis_core::{Halt, Now, ReadTxn};
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector};
use cloudlysis_io_nats::erasure::Bucket;
use cloudlysis_io_nats::task;
use cloudlysis_process::telemetry::{self, views as metrics};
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

    /// The lag in time. If the measurement is old, the time since then is added.
    pub(crate) fn ms(self) -> u64 {
        self.age_ms + if self.is_current() { 0 } else { self.ms_since() }
    }

    fn ms_since(self) -> u64 {
        u64::try_from(self.measured_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

pub(super) fn ok<T>(response: ApiResponse<T>) -> Option<T> {
    if let ApiResponse::Ok(value) = response { Some(value) } else { None }
}

/// Measures all versions in rounds, until the node has stopped.
pub async fn follow(shared: Weak<Shared>, broker: JetStreamClient, store_id: String) {
    let mut reported: Vec<(Name, VersionRecord)> = Vec::new();
    let mut erasures = Bucket::new(broker.clone());
    while let Some(shared) = shared.upgrade() {
        let mut meter = Meter {
            began_at: shared.clock.now(),
            shared,
            broker: &broker,
            store_id: &store_id,
            erasures: &mut erasures,
        };
        let versions = meter.read(stored_readers).unwrap_or_else(|| reported.clone());

        meter.forget_removed(&reported, &versions);
        let stream = meter.stream().await;
        for (view, version) in &versions {
            // The metrics of a view show the version that serves, or the first one while it is being built. A replacement has the
            // same role, but comes later.
            let mut of_view = versions.iter().filter(|(other, _)| other == view).map(|(_, other)| other);
            let shown = of_view.clone().find(|other| other.role.is_serving()).or_else(|| of_view.next());
            let is_shown = shown == Some(version);
            if let Some(stream) = &stream {
                meter.update(version, replaced_by(version, &versions), stream).await;
            }
            meter.report(is_shown.then_some(view), version);
        }

        // Wakes the queries that wait for a position: `complete_up_to` may have reached it.
        meter.shared.turns.send_replace(());

        // The pause must not keep the node's state alive.
        drop(meter);
        reported = versions;

        // A node that starts has no versions yet, and can be ready only after their first measurement.
        task::tick(if reported.is_empty() { PAUSE / 10 } else { PAUSE }).await;
    }
}

/// The version whose place this one will take, if it is a replacement.
fn replaced_by<'v>(version: &VersionRecord, all: &'v [(Name, VersionRecord)]) -> Option<&'v Name> {
    let (_, old) = all.iter().find(|(_, old)| old.of_replacement().as_ref() == Some(version))?;
    Some(&old.name)
}

/// One round of measurements.
struct Meter<'m> {
    began_at: Now,
    shared: Arc<Shared>,
    broker: &'m JetStreamClient,
    store_id: &'m str,
    erasures: &'m mut Bucket,
}

impl Meter<'_> {
    fn read<T>(&self, read: impl FnOnce(&dyn ReadTxn) -> Result<T, Halt>) -> Option<T> {
        self.shared.snapshots.read(read).ok()?.ok()
    }

    /// Resets the metrics of removed versions: an alert must not continue for something that no longer exists.
    fn forget_removed(&self, before: &[(Name, VersionRecord)], now: &[(Name, VersionRecord)]) {
        for (view, version) in before {
            if now.iter().any(|(_, current)| current.name == version.name) {
                continue;
            }
            telemetry::consumer("projection", version.consumer.as_str(), 0, 0);
            // No lag, and `true` for "bound": the values of a healthy view.
            metrics::lag(view, 0, 0, true);
            self.shared.lags.send_modify(|lags| _ = lags.remove(&version.name));
        }
    }

    async fn stream(&self) -> Option<StreamInfo> {
        let endpoint = format!("STREAM.INFO.{}", self.broker.stream(STREAM));
        let response =
            timeout(2 * PAUSE, self.broker.api::<StreamInfo>(&endpoint, &Value::Null)).await.ok()?;
        ok(response)
    }

    async fn update(&mut self, version: &VersionRecord, replaces: Option<&Name>, stream: &StreamInfo) {
        if let Ok(Some(lag)) = timeout(2 * PAUSE, self.measure(version, replaces, stream)).await {
            self.shared.lags.send_modify(|lags| _ = lags.insert(version.name.clone(), lag));
        }
    }

    /// Updates the metrics of a version. With `view`, the lag is also reported as that of the view.
    fn report(&self, view: Option<&Name>, version: &VersionRecord) {
        let Some(lag) = self.shared.lag(&version.name) else { return };
        if let Some(checkpoint) = self.read(|txn| version.checkpoint(txn)) {
            telemetry::consumer("projection", version.consumer.as_str(), lag.messages, checkpoint.seq);
        }
        if let Some(view) = view {
            metrics::lag(view, lag.messages, lag.ms(), self.shared.status(&version.name).is_bound);
        }
    }

    /// Measures the lag of a version, and renews its lease. `None` if the store or the broker does not answer.
    async fn measure(
        &mut self,
        version: &VersionRecord,
        replaces: Option<&Name>,
        stream: &StreamInfo,
    ) -> Option<Lag> {
        let stream_end = stream.state.last_seq;
        let endpoint = self.broker.names().consumer_endpoint("INFO", STREAM, version.consumer.as_str());
        let info = ok(self.broker.api::<ConsumerInfo>(&endpoint, &Value::Null).await);
        let (checkpoint, members, deferred) = self.read(|txn| {
            let checkpoint = version.checkpoint(txn)?;
            let members = Members::read(&version.consumer, txn)?.unwrap_or_default();
            Ok((checkpoint, members, version.first_deferred(txn)?))
        })?;
        let status = self.shared.status(&version.name);
        let previous = self.shared.lag(&version.name);

        // While new tenants catch up, their position counts.
        let seq = members.catch_up.as_ref().map_or(checkpoint.seq, |catch_up| catch_up.seq);

        // The counts of the consumer are valid only while this store is bound to it.
        let is_ours = |info: &ConsumerInfo| {
            status.is_bound
                && info.config.metadata.get(OWNER_METADATA).is_some_and(|owner| owner == self.store_id)
        };
        let own = info.filter(is_ours);
        let has_open_pull = own.as_ref().map(|info| info.num_waiting > 0);
        let counter = match own {
            None if seq < stream_end => self.count(version, &members.tenants, seq + 1).await,
            info => info,
        };
        let unread = counter.as_ref().map_or(stream_end.saturating_sub(seq), |info| {
            // A message is acknowledged only after its commit.
            info.num_pending + info.num_ack_pending.min(info.delivered.stream_seq.saturating_sub(seq))
        });
        let is_reliable = counter.is_none_or(|info| has_whole_stream(&info, stream));

        if let Some(has_open_pull) = has_open_pull {
            let has_read_all = unread == 0 && is_reliable && members.catch_up.is_none();
            let read_up_to = if has_read_all { seq.max(stream_end) } else { seq };
            let observed =
                Observation { requested_at: self.began_at, checkpoint: seq, read_up_to, has_open_pull };
            self.renew_lease(version, observed).await;
        }

        // Deferred events are before the checkpoint, but not applied. The status may not count them yet.
        let deferred_messages = if deferred.is_some() { status.deferred.max(1) } else { 0 };
        let messages = unread + deferred_messages;

        // The version has all its events up to this sequence. While new tenants catch up, no sequence is certain.
        let complete_up_to = match previous {
            _ if members.catch_up.is_some() => 0,
            // The broker counts a new message a moment after it has stored it. So only the earlier end is certain.
            Some(previous) if messages == 0 && is_reliable => previous.stream_end,
            Some(previous) => previous.complete_up_to,
            None => 0,
        };

        let first_missing = deferred.unwrap_or(seq.max(complete_up_to) + 1);
        let age_ms = match replaces.and_then(|old| self.shared.lag(old)) {
            _ if messages == 0 => 0,
            // A replacement serves only when it has reached the old copy. A search among old events would stall the stream.
            Some(old) => old.ms(),
            None => self.age_ms(version, first_missing).await?,
        };

        // An estimate from the rate since the previous measurement. There is none unless the lag has shrunk.
        let remaining_ms = previous.and_then(|previous| {
            let shrunk_by = previous.messages.checked_sub(messages)?;
            (messages * previous.ms_since()).checked_div(shrunk_by)
        });
        Some(Lag { messages, age_ms, remaining_ms, complete_up_to, stream_end, measured_at: Instant::now() })
    }

    async fn renew_lease(&mut self, version: &VersionRecord, observed: Observation) {
        let name = &version.name;
        let is_broken = self.shared.leases.is_broken(name, self.shared.clock.now());
        let missed = if is_broken { self.missed_erasures().await } else { None };
        self.shared.leases.renew(name, observed, missed, self.shared.clock.now());

        let unapplied = self.shared.lease(name).and_then(|missed| missed.up_to);
        if let Some(up_to) = unapplied
            && self.read(|txn| version.has_applied_erasures(txn, up_to)) == Some(true)
        {
            self.shared.leases.note_applied(name, self.shared.clock.now());
        }
    }

    /// `None` if the broker does not answer.
    async fn missed_erasures(&mut self) -> Option<Missed> {
        let up_to = self.stream().await?.state.last_seq;
        let tenants = self.erasures.read().await.ok()?.erased;
        Some(Missed { up_to: Some(up_to), tenants })
    }

    /// The age of the oldest event of the version from a sequence on. `None` if the broker does not answer.
    async fn age_ms(&self, version: &VersionRecord, from: u64) -> Option<u64> {
        let mut age_ms = 0;
        for kind in &version.aggregates {
            let filter = Filter::aggregates(kind).to_string();
            let first = ok(self
                .broker
                .message(self.broker.stream(STREAM), MessageSelector::NextOn(&filter, from))
                .await)?;
            if let Some(stored_at_ns) = first.and_then(|message| message.stored_at_ns) {
                age_ms = age_ms.max(self.shared.now().as_ms().saturating_sub(stored_at_ns / 1_000_000));
            }
        }
        Some(age_ms)
    }

    /// Counts the events from a sequence on with a temporary consumer, which the broker removes after a moment.
    async fn count(&self, version: &VersionRecord, tenants: &Tenants, from: u64) -> Option<ConsumerInfo> {
        let filters = version.aggregates.iter().map(Filter::aggregates).flat_map(|filter| match tenants {
            Tenants::All | Tenants::Hashed(_) => vec![filter],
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

        let stream = self.broker.stream(STREAM);
        let body = json!({ "stream_name": stream, "config": config });
        ok(self.broker.api::<ConsumerInfo>(&format!("CONSUMER.CREATE.{stream}"), &body).await)
    }
}

/// Whether the server of a consumer had all messages when the stream was described.
fn has_whole_stream(consumer: &ConsumerInfo, stream: &StreamInfo) -> bool {
    let server = consumer.cluster.as_ref().map_or("", |cluster| cluster.leader.as_str());
    stream.cluster.as_ref().is_none_or(|cluster| cluster.is_up_to_date(server))
}
