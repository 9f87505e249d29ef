//! Estimates how many messages each tenant has in the stream of events, from a sample.
//!
//! An exact count makes the broker read all subjects, and it stores nothing meanwhile. So the sequences are divided into
//! ranges of equal length, and one message of each range is read. Messages never change, so each is read only once.
//!
//! Limits: about [`MESSAGES_MAX`] messages, and at least half as many. A smaller stream is read completely. If more than
//! seven eighths of the sequences were removed, the sample is smaller.

use cloudlysis_core::wire::id::{TenantId, derive_hex};
use cloudlysis_core::wire::jetstream::{StreamInfo, StreamState};
use cloudlysis_core::wire::stream::{PlatformStream, incarnation};
use cloudlysis_core::wire::subject::tenant_of;
use cloudlysis_io_nats::client::{ApiAnswer, JetStreamClient, MessageSelector};
use std::collections::BTreeMap;
use tokio::time::Instant;

const MESSAGES_MAX: u64 = 1_024;
/// The most sequences that are tried, including those of removed messages.
const SEQUENCES_MAX: u64 = 8 * MESSAGES_MAX;
/// The pause after a request, as a multiple of its duration. It leaves most of the broker's time to commands.
const PAUSE_FACTOR: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Sample {
    /// The incarnation of the stream, the number of its removed messages, and the length of a range. If one of them
    /// changes, the sample is taken again.
    taken_of: (String, u64, u64),
    /// By sequence; `None` if there is no message of a tenant.
    tenants: BTreeMap<u64, Option<TenantId>>,
}

impl Sample {
    /// Reads the messages that the sample lacks, and returns the number of messages of each tenant in it. `None` if the
    /// broker does not answer; the next call continues.
    pub(super) async fn count(
        &mut self,
        broker: &JetStreamClient,
        info: &StreamInfo,
    ) -> Option<BTreeMap<TenantId, u64>> {
        let removed = info.state.last_seq.saturating_sub(info.state.messages);
        let taken_of = (incarnation(info), removed, range_length(&info.state));
        if self.taken_of != taken_of {
            *self = Self { taken_of, tenants: BTreeMap::new() };
        }

        let mut counts = BTreeMap::<TenantId, u64>::new();
        for seq in sequences(&info.state) {
            let tenant = match self.tenants.get(&seq) {
                Some(tenant) => tenant.clone(),
                None => self.read(broker, seq).await?,
            };
            if let Some(tenant) = tenant {
                *counts.entry(tenant).or_default() += 1;
            }
        }
        Some(counts)
    }

    /// Adds a message to the sample, and returns its tenant. The outer `None` means that the broker does not answer.
    async fn read(&mut self, broker: &JetStreamClient, seq: u64) -> Option<Option<TenantId>> {
        let asked_at = Instant::now();
        let answer = broker.message(PlatformStream::AggregateEvents.name(), MessageSelector::At(seq)).await;
        let ApiAnswer::Ok(message) = answer else { return None };

        let tenant = message.and_then(|message| tenant_of(&message.subject));
        self.tenants.insert(seq, tenant.clone());
        tokio::time::sleep(asked_at.elapsed() * PAUSE_FACTOR).await;
        Some(tenant)
    }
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
