//! Limits the share of each tenant in the stream of events, so that one tenant cannot fill it.
//!
//! | stream of events | commands of a tenant with more than its share of the messages |
//! |---|---|
//! | less than 90 % full | accepted |
//! | at least 90 % full | refused with 503 `busy`, `tenant_share_used`. The other tenants can use the free space |
//!
//! The share is measured in messages, because the broker does not count bytes by subject. There is no limit if only one
//! tenant has messages. Commands of sagas and schedules are always accepted, so that running sagas can finish.

use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiAnswer, JetStreamClient};
use cloudlysis_io_nats::placement::messages_by_tenant;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;

/// The interval at which the size of the stream is checked.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// The limit applies if the stream is at least this full, in percent.
const NEARLY_FULL_PERCENT: u64 = 90;
/// The interval at which messages are counted if the stream is nearly full. Counting reads the names of all subjects.
const COUNT_EVERY: Duration = Duration::from_secs(30);

/// The tenants with more than their share.
pub type TenantsOverShare = watch::Receiver<BTreeSet<TenantId>>;

/// Checks the stream periodically until all receivers are dropped. A share of 100 % turns the limit off.
#[must_use]
pub fn follow(broker: JetStreamClient, share_percent: u64) -> TenantsOverShare {
    let (sender, receiver) = watch::channel(BTreeSet::new());
    if share_percent < 100 {
        tokio::spawn(check_periodically(broker, share_percent, sender));
    }
    receiver
}

async fn check_periodically(
    broker: JetStreamClient,
    share_percent: u64,
    sender: watch::Sender<BTreeSet<TenantId>>,
) {
    loop {
        let mut pause = CHECK_EVERY;
        match is_nearly_full(&broker).await {
            Some(true) => {
                if let Ok(counts) = messages_by_tenant(&broker).await {
                    publish(&sender, tenants_over_share(counts, share_percent));
                }
                pause = COUNT_EVERY;
            }
            Some(false) => publish(&sender, BTreeSet::new()),
            // Without an answer of the broker, the last result stays in use.
            None => {}
        }

        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = sender.closed() => return,
        }
    }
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

/// Returns `None` if the broker does not answer.
async fn is_nearly_full(broker: &JetStreamClient) -> Option<bool> {
    let endpoint = format!("STREAM.INFO.{}", PlatformStream::AggregateEvents);
    let ApiAnswer::Ok(info) = broker.api::<StreamInfo>(&endpoint, &Value::Null).await else { return None };

    // A stream without a limit has `max_bytes` -1, which becomes 0 here.
    let max = u64::try_from(info.config.max_bytes).unwrap_or_default();
    Some(max > 0 && info.state.bytes.saturating_mul(100) / max >= NEARLY_FULL_PERCENT)
}

/// The tenants with more than their share of all messages.
fn tenants_over_share(counts: BTreeMap<TenantId, u64>, share_percent: u64) -> BTreeSet<TenantId> {
    let total: u64 = counts.values().sum();
    let is_alone = counts.len() < 2;
    let exceeds_share = |messages: u64| messages.saturating_mul(100) > total.saturating_mul(share_percent);
    let exceeding = counts.into_iter().filter(|(_, messages)| !is_alone && exceeds_share(*messages));
    exceeding.map(|(tenant, _)| tenant).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exceeding_half(counts: &[(&str, u64)]) -> Vec<String> {
        let tenant = |name: &str| TenantId::parse(name).expect("a tenant");
        let counts = counts.iter().map(|(name, messages)| (tenant(name), *messages)).collect();
        tenants_over_share(counts, 50).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_tenants_with_more_than_their_share_are_limited() {
        assert_eq!(exceeding_half(&[("acme", 51), ("globex", 49)]), ["acme"]);
        assert_eq!(exceeding_half(&[("acme", 50), ("globex", 50)]), [""; 0]);
        assert_eq!(exceeding_half(&[("acme", 1_000)]), [""; 0], "no other tenant needs the space");
    }
}
