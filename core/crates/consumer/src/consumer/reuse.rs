//! Whether a binding can use the durable consumer that exists. In a cluster, a new one needs an election, and so can take seconds.
//!
//! The consumer is reused only if it cannot be told from a new one: it has passed nothing after the checkpoint, and nothing is on
//! its way. The report of the broker may be outdated. Then the next consumer sequence is not the expected one, and the node binds
//! again (INV-CONSUMER-2).
//!
//! Limit: a consumer with filters passes the messages that do not match. If these were the last ones, it is replaced.

use cloudlysis_machine::wire::jetstream::{ConsumerConfig, ConsumerInfo};
use cloudlysis_machine::wire::stream::LAST_DELIVERED_METADATA;
use std::collections::BTreeSet;

/// Whether an existing consumer does what a new one with this configuration would do.
#[must_use]
pub fn is_reusable(existing: &ConsumerInfo, wanted: &ConsumerConfig) -> bool {
    // A server that does not lead a consumer can respond too, with counts of zero.
    let is_from_leader = existing.cluster.as_ref().is_none_or(|cluster| !cluster.leader.is_empty());
    let is_at_start = existing.delivered.stream_seq.checked_add(1) == wanted.opt_start_seq;
    // An earlier pull would take our messages.
    let is_idle = existing.num_ack_pending == 0 && existing.num_waiting == 0 && !existing.paused;
    // A restarted server may have lost deliveries. A store that replaces ours would then take all messages for read.
    let is_certain = existing.delivered.consumer_seq == 0 || existing.delivered.last_active.is_some();

    is_from_leader
        && is_certain
        && is_at_start
        && is_idle
        && has_settings(&existing.config, wanted)
        && has_metadata(existing, wanted)
}

/// The server adds defaults, so only the settings that we choose or that change deliveries are compared.
fn has_settings(existing: &ConsumerConfig, wanted: &ConsumerConfig) -> bool {
    fn filters(config: &ConsumerConfig) -> BTreeSet<&String> {
        config.filter_subjects.iter().chain(&config.filter_subject).collect()
    }
    let settings = |config: &ConsumerConfig| {
        let acks = (config.ack_policy, config.ack_wait_ns, config.max_deliver, config.max_ack_pending);
        (acks, config.inactive_threshold_ns, config.headers_only)
    };

    filters(existing) == filters(wanted) && settings(existing) == settings(wanted)
}

/// Whether other partitions, and a store that replaces ours, would learn the same from it.
fn has_metadata(existing: &ConsumerInfo, wanted: &ConsumerConfig) -> bool {
    let is_delivered = |seq: &str| seq.parse().is_ok_and(|seq: u64| seq <= existing.delivered.stream_seq);

    wanted.metadata.iter().all(|(key, value)| {
        existing.config.metadata.get(key) == Some(value)
            || (key == LAST_DELIVERED_METADATA && is_delivered(value))
    })
}
