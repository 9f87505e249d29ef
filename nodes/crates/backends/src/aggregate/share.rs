//! Limits the share of each tenant in the stream of events, so that one tenant cannot fill it.
//!
//! | stream of events | commands of a tenant with more than its share of the messages |
//! |---|---|
//! | less than 90 % full | accepted |
//! | at least 90 % full | refused with 503 `busy`, `tenant_share_used`. The other tenants can use the free space |
//!
//! The share is measured in messages, because the broker does not count bytes by subject. It is estimated from a sample
//! (module `sample`). There is no limit if only one tenant has messages. Commands of sagas and schedules are always
//! accepted, so that running sagas can finish.

mod sample;

use cloudlysis_core::aggregate::keys;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{CollectTree, ReadTxn, StoreError, Table};
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient};
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::task;
use sample::Sample;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::sync::watch;

/// The interval at which the size of the stream is checked.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The limit applies if the stream is at least this full, in percent.
const NEARLY_FULL_PERCENT: u64 = 90;

/// The tenants with more than their share.
pub type TenantsOverShare = watch::Receiver<BTreeSet<TenantId>>;

/// Checks the stream periodically until all receivers are dropped. A share of 100 % turns the limit off.
#[must_use]
pub fn follow(broker: JetStreamClient, snapshots: Snapshots, share_percent: u64) -> TenantsOverShare {
    let (sender, receiver) = watch::channel(BTreeSet::new());
    if share_percent < 100 {
        let shares = Shares { broker, snapshots, share_percent, sample: Sample::default() };
        task::spawn(async move {
            tokio::select! {
                () = shares.check_periodically(&sender) => {}
                () = sender.closed() => {}
            }
        });
    }
    receiver
}

struct Shares {
    broker: JetStreamClient,
    /// Of the store of this aggregate node.
    snapshots: Snapshots,
    share_percent: u64,
    sample: Sample,
}

impl Shares {
    async fn check_periodically(mut self, sender: &watch::Sender<BTreeSet<TenantId>>) {
        loop {
            // Without a response, the last result stays in use.
            if let Some(over_share) = self.check().await {
                publish(sender, over_share);
            }
            task::tick(CHECK_EVERY).await;
        }
    }

    /// The tenants to refuse; `None` if the broker or the store does not answer.
    async fn check(&mut self) -> Option<BTreeSet<TenantId>> {
        let endpoint = format!("STREAM.INFO.{}", self.broker.stream(PlatformStream::AggregateEvents));
        let response = self.broker.api::<StreamInfo>(&endpoint, &Value::Null).await;
        let ApiResponse::Ok(info) = response else { return None };
        if !is_nearly_full(&info) {
            return Some(BTreeSet::new());
        }

        let counts = self.sample.count(&self.broker, &info).await?;
        // The limit does not apply to a tenant that is alone in the stream.
        if counts.len() == 1 {
            // A sample misses small tenants. The store knows those whose commands this node has carried out.
            let tenant = counts.keys().next()?.clone();
            let snapshots = self.snapshots.clone();
            let is_alone =
                sample::is_complete(&info.state) || !stores_another_tenant(snapshots, tenant).await?;
            if is_alone {
                return Some(BTreeSet::new());
            }
        }
        Some(tenants_over_share(counts, self.share_percent))
    }
}

/// `None` if the store cannot be read.
async fn stores_another_tenant(snapshots: Snapshots, tenant: TenantId) -> Option<bool> {
    let read = move || snapshots.read(|txn| has_another_tenant(txn, &tenant));
    task::blocking(read).await.ok()?.ok()?.ok()
}

/// Whether there is an aggregate before or after those of this tenant. It reads two rows.
fn has_another_tenant(txn: &dyn ReadTxn, tenant: &TenantId) -> Result<bool, StoreError> {
    let own = keys::aggregates_of(tenant);
    let mut found = false;
    for from in [&b""[..], own.end.as_slice()] {
        txn.scan(Table::Aggregate, from, &mut |key, _| {
            found |= !key.starts_with(&own.start);
            ControlFlow::Break(())
        })?;
    }
    Ok(found)
}

/// Replaces the set of tenants over their share, and warns about each new one.
fn publish(sender: &watch::Sender<BTreeSet<TenantId>>, over_share: BTreeSet<TenantId>) {
    sender.send_if_modified(|known| {
        for tenant in over_share.difference(known) {
            tracing::warn!(
                tenant_id = %tenant,
                "the stream of events is nearly full, and this tenant has more than its share: its commands are refused \
                 until the stream has more free space"
            );
        }
        let is_changed = *known != over_share;
        *known = over_share;
        is_changed
    });
}

fn is_nearly_full(info: &StreamInfo) -> bool {
    // A stream without a limit has `max_bytes` -1, which becomes 0 here.
    let max = u64::try_from(info.config.max_bytes).unwrap_or_default();
    max > 0 && info.state.bytes.saturating_mul(100) / max >= NEARLY_FULL_PERCENT
}

/// The tenants with more than their share of all messages.
fn tenants_over_share(counts: BTreeMap<TenantId, u64>, share_percent: u64) -> BTreeSet<TenantId> {
    let total: u64 = counts.values().sum();
    let exceeds_share = |messages: u64| messages.saturating_mul(100) > total.saturating_mul(share_percent);
    let exceeding = counts.into_iter().filter(|(_, messages)| exceeds_share(*messages));
    exceeding.map(|(tenant, _)| tenant).collect_tree()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::store::memory::MemoryStore;
    use cloudlysis_core::wire::id::{EntityId, Name};
    use cloudlysis_core::{Store, Txn, WriteBatch};

    fn exceeding_half(counts: &[(&str, u64)]) -> Vec<String> {
        let tenant = |name: &str| TenantId::parse(name).expect("a tenant");
        let counts = counts.iter().map(|(name, messages)| (tenant(name), *messages)).collect();
        tenants_over_share(counts, 50).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_tenants_with_more_than_their_share_are_limited() {
        assert_eq!(exceeding_half(&[("acme", 51), ("globex", 49)]), ["acme"]);
        assert_eq!(exceeding_half(&[("acme", 50), ("globex", 50)]), [""; 0]);
    }

    #[test]
    fn another_tenant_is_found_wherever_its_rows_are() {
        let tenant = |name: &str| TenantId::parse(name).expect("a tenant");
        let is_found_among = |names: &[&str]| {
            let kind = Name::parse("order").expect("a name");
            let id = EntityId::parse("o-1").expect("an id");
            let mut batch = WriteBatch::default();
            for name in names {
                batch.put(Table::Aggregate, &keys::aggregate(&tenant(name), &kind, &id), b"");
            }

            let mut store = MemoryStore::default();
            let mut txn = store.begin().expect("a transaction");
            txn.apply(&batch).expect("applied");
            has_another_tenant(&txn, &tenant("acme")).expect("read")
        };

        assert!(!is_found_among(&[]));
        assert!(!is_found_among(&["acme"]));
        for other in ["a", "acm", "acme1", "acmez", "globex"] {
            assert!(is_found_among(&["acme", other]), "{other}");
        }
    }
}
