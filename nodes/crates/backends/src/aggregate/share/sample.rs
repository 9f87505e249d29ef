//! Estimates how many messages each tenant has in the stream of events, from a sample.
//!
//! An exact count makes the broker read all subjects, and it stores nothing meanwhile. So the sequences are divided into
//! ranges of equal length, and one message of each range is read. Messages never change, so the sample is kept.
//! After a removal from the stream, each count reads only [`CONFIRMED_MAX`] of them again, to see whether they still exist.
//!
//! Limits: about [`MESSAGES_MAX`] messages, and at least half as many. A smaller stream is read completely. If more than
//! seven eighths of the sequences were removed, the sample is smaller.

use cloudlysis_core::wire::id::{TenantId, derive_hex};
use cloudlysis_core::wire::jetstream::{StreamInfo, StreamState};
use cloudlysis_core::wire::stream::{PlatformStream, incarnation};
use cloudlysis_core::wire::subject::tenant_of;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector};
use std::collections::BTreeMap;
use tokio::time::Instant;

const MESSAGES_MAX: u64 = 1_024;
/// The most sequences that are tried, including those of removed messages.
const SEQUENCES_MAX: u64 = 8 * MESSAGES_MAX;
/// The pause after a request, as a multiple of its duration. It leaves most of the broker's time to commands.
const PAUSE_FACTOR: u32 = 4;
/// The most messages that one count reads a second time.
const CONFIRMED_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Sample {
    /// The sample of another incarnation of the stream is discarded.
    incarnation: String,
    /// By sequence.
    entries: BTreeMap<u64, Entry>,
}

#[derive(Debug)]
struct Entry {
    /// `None` if there is no message of a tenant.
    tenant: Option<TenantId>,
    /// How many messages the stream had lost when this one was read.
    removed: u64,
}

impl Sample {
    /// Updates the sample, and returns the number of messages of each tenant in it. `None` if the broker does not answer;
    /// the next call continues.
    pub(super) async fn count(
        &mut self,
        broker: &JetStreamClient,
        info: &StreamInfo,
    ) -> Option<BTreeMap<TenantId, u64>> {
        let incarnation = incarnation(info);
        if self.incarnation != incarnation {
            *self = Self { incarnation, entries: BTreeMap::new() };
        }

        let state = &info.state;
        self.entries.retain(|seq, _| (state.first_seq..=state.last_seq).contains(seq));
        for seq in self.sequences_to_read(state) {
            let tenant = read_tenant(broker, seq).await?;
            self.entries.insert(seq, Entry { tenant, removed: removed(state) });
        }
        Some(self.counts(state))
    }

    /// The sequences that the sample lacks, and a few of those that may have been removed since they were read.
    fn sequences_to_read(&self, state: &StreamState) -> Vec<u64> {
        let mut missing = Vec::new();
        let mut doubtful = Vec::new();
        for seq in sequences(state) {
            match self.entries.get(&seq) {
                None => missing.push(seq),
                Some(entry) if entry.tenant.is_some() && entry.removed != removed(state) => {
                    doubtful.push((entry.removed, seq));
                }
                Some(_) => {}
            }
        }

        // The oldest entries come first, so that each gets its turn while removals go on.
        doubtful.sort_unstable();
        missing.extend(doubtful.into_iter().take(CONFIRMED_MAX).map(|(_, seq)| seq));
        missing
    }

    fn counts(&self, state: &StreamState) -> BTreeMap<TenantId, u64> {
        let mut counts = BTreeMap::<TenantId, u64>::new();
        for seq in sequences(state) {
            if let Some(Entry { tenant: Some(tenant), .. }) = self.entries.get(&seq) {
                *counts.entry(tenant.clone()).or_default() += 1;
            }
        }
        counts
    }
}

/// The tenant of a message. The outer `None` means that the broker does not answer.
async fn read_tenant(broker: &JetStreamClient, seq: u64) -> Option<Option<TenantId>> {
    let asked_at = Instant::now();
    let response =
        broker.message(broker.stream(PlatformStream::AggregateEvents), MessageSelector::At(seq)).await;
    let ApiResponse::Ok(message) = response else { return None };

    tokio::time::sleep(asked_at.elapsed() * PAUSE_FACTOR).await;
    Some(message.and_then(|message| tenant_of(&message.subject)))
}

/// The number of messages that were removed from the stream.
const fn removed(state: &StreamState) -> u64 {
    state.last_seq.saturating_sub(state.messages)
}

/// Whether the sample has every message of this stream.
pub(super) fn is_complete(state: &StreamState) -> bool {
    range_length(state) == 1
}

/// A power of two, so that it rarely changes while the stream grows.
fn range_length(state: &StreamState) -> u64 {
    let extent = state.last_seq.saturating_sub(state.first_seq) + 1;
    state.messages.div_ceil(MESSAGES_MAX).max(extent.div_ceil(SEQUENCES_MAX)).next_power_of_two()
}

/// One sequence of each range. Its place in the range is pseudo-random, because tenants may take turns.
fn sequences(state: &StreamState) -> Vec<u64> {
    let length = range_length(state);
    let choose = |range: u64| {
        let hex = derive_hex(&["sample", &range.to_string()]);
        let random = u64::from_str_radix(&hex[..16], 16).unwrap_or_default();
        range * length + random % length
    };

    let ranges = state.first_seq / length..=state.last_seq / length;
    let stored = state.first_seq.max(1)..=state.last_seq;
    ranges.map(choose).filter(|seq| stored.contains(seq)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn state(first_seq: u64, last_seq: u64, messages: u64) -> StreamState {
        StreamState { first_seq, last_seq, messages, ..StreamState::default() }
    }

    #[test]
    fn a_small_stream_is_read_completely() {
        assert_eq!(sequences(&state(0, 0, 0)), [0_u64; 0]);
        assert_eq!(sequences(&state(3, 1_026, 1_024)), Vec::from_iter(3..=1_026_u64));
        assert!(is_complete(&state(3, 1_026, 1_024)));
        assert!(!is_complete(&state(3, 1_027, 1_025)));
    }

    #[test]
    fn tenants_that_take_turns_get_their_true_shares() {
        let sample = sequences(&state(1, 1 << 20, 1 << 20));
        for tenants in [2_u64, 4, 10] {
            let of_first = sample.iter().filter(|seq| seq.is_multiple_of(tenants)).count();
            let percent = (of_first * 100 / sample.len()) as u64;
            assert!(percent.abs_diff(100 / tenants) <= 5, "{percent} % for one of {tenants}");
        }
    }

    /// Updates a sample from a stream in which every message has this tenant. Returns the number of requests.
    fn update(sample: &mut Sample, state: &StreamState, tenant: Option<&TenantId>) -> usize {
        let read = sample.sequences_to_read(state);
        for seq in &read {
            sample.entries.insert(*seq, Entry { tenant: tenant.cloned(), removed: removed(state) });
        }
        read.len()
    }

    #[test]
    fn removals_cost_few_requests_and_are_all_noticed() {
        let acme = TenantId::parse("acme").expect("a tenant");
        let last_seq = 1_000_000;
        let mut sample = Sample::default();
        let size = update(&mut sample, &state(1, last_seq, last_seq), Some(&acme));
        assert_eq!(update(&mut sample, &state(1, last_seq, last_seq), Some(&acme)), 0);

        // The oldest message is removed before each count, and no message of the sample is found again.
        for round in 1..=size.div_ceil(CONFIRMED_MAX) as u64 {
            let requests = update(&mut sample, &state(1 + round, last_seq, last_seq - round), None);
            assert!(requests <= CONFIRMED_MAX, "{requests}");
        }
        assert!(sample.counts(&state(100, last_seq, last_seq - 99)).is_empty());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn the_number_of_requests_is_limited(
            first_seq in 1..1_u64 << 40,
            messages in 1..1_u64 << 32,
            removed in 0..1_u64 << 40,
        ) {
            let last_seq = first_seq + messages - 1;
            let without_gaps = sequences(&state(first_seq, last_seq, messages));
            prop_assert!(without_gaps.len() as u64 <= MESSAGES_MAX + 1);

            let with_gaps = sequences(&state(first_seq, last_seq + removed, messages));
            prop_assert!(with_gaps.len() as u64 <= SEQUENCES_MAX + 1);
        }
    }
}
