//! What the broker reports about a stream and its durable consumers. These are plain data; `bind` and `audit` decide.
//!
//! A checkpointed consumer requests these facts before it reads, and then regularly: this is an inspection. It compares them
//! with its checkpoint to find a stream that has lost messages, or another partition that reads the same tenants.

use super::ObservedMessage;
use crate::erasure::losses::{Extent, Losses};
use crate::placement::Tenants;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::jetstream::ClusterInfo;
use cloudlysis_machine::wire::stream::{ConsumerName, OWNER_METADATA, TENANTS_METADATA};
use std::collections::{BTreeMap, BTreeSet};

/// The facts that a consumer needs to bind.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamFacts {
    /// The creation time of the stream, and the id that we gave it.
    pub incarnation: String,
    /// The sequence of its first message; one more than `last_seq` if it is empty.
    pub first_seq: u64,
    /// The sequence of the last message that was ever stored.
    pub last_seq: u64,
    /// How many messages are stored.
    pub messages: u64,
    /// The last sequence that came from a backup, if the stream was restored.
    pub restored_seq: Option<u64>,
    /// Its servers, if it has several.
    pub replicas: Option<Box<ClusterInfo>>,
    /// A [`LeaderLease`](super::LeaderLease) of the process shows that their leader had all committed messages at the request.
    pub has_leader_lease: bool,
    /// When its leader was elected, or when its only server restarted, if that is known. It could store nothing just before.
    pub leader_since: Option<Wall>,
    /// The messages at the inspected sequences.
    pub found: Vec<ObservedMessage>,
    /// The subjects of these messages.
    pub subjects: BTreeMap<u64, String>,
    /// Our durable consumer, if it exists.
    pub consumer: Option<Box<ConsumerFacts>>,
    /// Consumers of other partitions, if they were requested.
    pub siblings: Box<Siblings>,
    /// The messages that erasures removed, if they were requested.
    pub losses: Losses,
}

impl StreamFacts {
    pub const fn extent(&self) -> Extent {
        Extent { first_seq: self.first_seq, last_seq: self.last_seq, messages: self.messages }
    }
}

/// The state of an existing durable consumer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConsumerFacts {
    /// The id of the store that created it, if it is recorded.
    pub owner: Option<String>,
    /// The broker's ack floor: everything up to this sequence is acked.
    pub ack_floor_seq: u64,
    /// It may have received messages up to this sequence.
    pub seen_seq: u64,
    /// Sagas that began with a message up to this sequence have ids that derive from causes, as in release 0.1.0.
    pub cause_ids_up_to: u64,
    /// The consumer sequence of its last delivery.
    pub delivered: u64,
    /// How many messages it has not delivered yet.
    pub pending: u64,
    /// At most this many deliveries wait for a majority of its replicas. They are in neither of the two counts.
    pub replicating: u64,
    /// How many messages of the stream its server does not have yet, and has not counted. `None` if that is not known.
    pub lag: Option<u64>,
}

impl ConsumerFacts {
    /// The consumer sequence that its deliveries will reach at least.
    pub(super) const fn counted(&self) -> u64 {
        self.delivered.saturating_add(self.pending)
    }
}

/// The stream does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NoStream;

/// A durable consumer whose next delivery is the first message after the checkpoint.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Positioned {
    /// How many messages it has for us.
    pub pending: u64,
    /// The consumer sequence of its last delivery, if it is reused. `None` if it is new.
    pub reused_after: Option<u64>,
}

/// The consumer was definitely not created.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PositionRefused {
    /// The error text of the broker.
    pub detail: String,
}

/// The consumers with the same role in other partitions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Siblings {
    /// One that has a tenant of ours.
    pub overlap: Option<Box<Overlap>>,
    /// The names of those that have none of ours.
    pub without_our_tenants: BTreeSet<String>,
    /// The consumers of our partition and replica for other versions of the view, with their owners.
    pub versions: Vec<(ConsumerName, String)>,
    /// The versions of all views that have a consumer of our partition and replica.
    pub views: Vec<Name>,
}

impl Siblings {
    /// Adds another consumer of the same stream.
    pub fn add(
        &mut self,
        own_name: &str,
        tenants: &Tenants,
        name: &str,
        metadata: &BTreeMap<String, String>,
    ) {
        // On our own node, another consumer of our role belongs to another version of the view.
        if ConsumerName::node_of(name) == ConsumerName::node_of(own_name) {
            let owner = metadata.get(OWNER_METADATA);
            self.versions.extend(owner.map(|owner| (ConsumerName::existing(name), owner.clone())));
        }

        match Overlap::of(own_name, tenants, name, metadata) {
            Some(overlap) => {
                self.overlap.get_or_insert(Box::new(overlap));
            }
            None => {
                self.without_our_tenants.insert(name.to_owned());
            }
        }
    }
}

/// A consumer of another partition that has tenants of ours.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Overlap {
    /// The name of the consumer.
    pub consumer: String,
    /// The tenants that both have, as a text for operators.
    pub tenants: String,
}

impl Overlap {
    /// The overlap, if the consumer `name` belongs to another partition and has one of our `tenants`. A consumer without
    /// recorded tenants was created by release 0.1.0 and has all tenants.
    #[must_use]
    pub fn of(
        own_name: &str,
        tenants: &Tenants,
        name: &str,
        metadata: &BTreeMap<String, String>,
    ) -> Option<Self> {
        let partition = |name| ConsumerName::node_of(name).map(|(partition, _)| partition);
        let is_sibling = partition(name) != partition(own_name)
            && ConsumerName::role_of(name) == ConsumerName::role_of(own_name);

        // A consumer without an owner was not created by a node.
        if !is_sibling || !metadata.contains_key(OWNER_METADATA) {
            return None;
        }

        let other_tenants =
            metadata.get(TENANTS_METADATA).map_or(Some(Tenants::All), |text| Tenants::decode(text));
        let tenants = tenants.shared_with(&other_tenants.unwrap_or_default())?;
        Some(Self { consumer: name.to_owned(), tenants })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::read_tenant;
    use cloudlysis_machine::wire::stream::ConsumerRole;

    #[test]
    fn an_overlapping_sibling_has_the_same_role_in_another_partition_and_one_of_our_tenants() {
        let own_name = ConsumerName::new(ConsumerRole::SagaEvents, None, 1);
        let tenants: Tenants = [read_tenant("acme").expect("a tenant")].into_iter().collect();
        let overlap = |name: &str, other_tenants: Option<&str>| {
            let other_tenants =
                other_tenants.map(|other_tenants| (TENANTS_METADATA.to_owned(), other_tenants.to_owned()));
            let owner = (OWNER_METADATA.to_owned(), "store".to_owned());
            let metadata = other_tenants.into_iter().chain([owner]).collect();
            Overlap::of(own_name.as_str(), &tenants, name, &metadata).map(|overlap| overlap.tenants)
        };
        assert_eq!(overlap("saga_events-p0", Some("acme globex")), Some("acme".into()));
        assert_eq!(overlap("saga_events-p0", Some("*")), Some("acme".into()));
        assert_eq!(overlap("saga_events-p0", None), Some("acme".into()), "of an earlier release");
        assert_eq!(overlap("saga_events-p0", Some("globex")), None);
        assert_eq!(overlap("saga_events-p1", Some("acme")), None, "that is our own");
        assert_eq!(overlap("projection-orders-p0", Some("acme")), None, "another role");
        assert_eq!(
            Overlap::of(own_name.as_str(), &tenants, "saga_events-p0", &BTreeMap::new()),
            None,
            "not one of a node"
        );
    }
}
