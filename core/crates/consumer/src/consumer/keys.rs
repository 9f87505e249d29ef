//! The keys of checkpoints, and of the other rows of a consumer.
//!
//! They are part of the stored format, and never change.

use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::keys::compose;
use cloudlysis_machine::wire::stream::ConsumerName;

pub use cloudlysis_machine::wire::keys::{parse_position, position};

/// All rows of a consumer.
#[must_use]
pub fn all(consumer: &ConsumerName) -> [(Table, Vec<u8>); 6] {
    [
        (Table::Checkpoint, checkpoint(consumer)),
        (Table::Meta, earlier_release(consumer)),
        (Table::Meta, previous_owner(consumer)),
        (Table::Meta, tenants(consumer)),
        (Table::Meta, catch_up(consumer)),
        (Table::Meta, deliveries(consumer)),
    ]
}

/// The checkpoint of a consumer.
#[must_use]
pub fn checkpoint(consumer: &ConsumerName) -> Vec<u8> {
    checkpoint_by_name(consumer.as_str())
}

pub(super) fn checkpoint_by_name(consumer: &str) -> Vec<u8> {
    compose("checkpoint", &[consumer])
}

/// The sequence up to which an earlier release read the consumer's stream.
#[must_use]
pub fn earlier_release(consumer: &ConsumerName) -> Vec<u8> {
    compose("by_cause", &[consumer.as_str()])
}

/// How far the previous owner of a consumer had read: for a store that replaces a lost one.
#[must_use]
pub fn previous_owner(consumer: &ConsumerName) -> Vec<u8> {
    compose("before", &[consumer.as_str()])
}

/// Whether this is a key of [`previous_owner`].
#[must_use]
pub fn is_previous_owner(key: &[u8]) -> bool {
    key.starts_with(b"before:")
}

/// Marks the store of a runner that was restored from a backup. If that was exact, the row has the last sequence of its
/// events, until the consumer of the events is bound.
pub const RESTORED: &[u8] = b"restored";

/// The key of [`previous_owner`] for the consumer that has this checkpoint key; `None` if it is not a checkpoint key.
#[must_use]
pub fn previous_owner_by_checkpoint(key: &[u8]) -> Option<Vec<u8>> {
    Some([b"before:", key.strip_prefix(b"checkpoint:")?].concat())
}

/// The key of [`tenants`] for the consumer that has this checkpoint key; `None` if it is not a checkpoint key.
#[must_use]
pub fn tenants_by_checkpoint(key: &[u8]) -> Option<Vec<u8>> {
    Some([b"tenants:", key.strip_prefix(b"checkpoint:")?].concat())
}

/// The tenants whose messages a checkpointed consumer applies.
#[must_use]
pub fn tenants(consumer: &ConsumerName) -> Vec<u8> {
    compose("tenants", &[consumer.as_str()])
}

/// The catch-up position of tenants that were added to a consumer later.
#[must_use]
pub fn catch_up(consumer: &ConsumerName) -> Vec<u8> {
    compose("catch_up", &[consumer.as_str()])
}

/// How often the next message was delivered, with `max_deliver`.
#[must_use]
pub fn deliveries(consumer: &ConsumerName) -> Vec<u8> {
    compose("deliveries", &[consumer.as_str()])
}

/// The common prefix of all checkpoints. The name of a consumer needs no escaping.
pub(super) const CHECKPOINTS: &[u8] = b"checkpoint:";
