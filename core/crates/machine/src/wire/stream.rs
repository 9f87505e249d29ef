//! The three streams of the platform, with their required configuration, and the names of our durable consumers.
//!
//! A stream is created only when the platform is set up. It is checked at every start, and its configuration is never
//! changed silently. An operator may choose more subjects, a larger size, more replicas or a longer duplicate window. A
//! setting that would lose messages or break a guarantee is a [`Mismatch`], which names the field.

use super::envelope::MESSAGE_BYTES_MAX;
use super::id::{Name, ReplicaName};
use super::restores::{RESTORES_METADATA, without_history};
use super::subject::Filter;
use crate::wire::jetstream::{Compression, Discard, Retention, Storage, StreamConfig, StreamInfo};
use std::fmt;
use thiserror::Error;

/// Metadata key of the id that we give to a stream when we create it. Id and creation time are its incarnation.
pub const INCARNATION_METADATA: &str = "cloudlysis.incarnation";
/// Metadata key of the release that has created a stream. Streams of 0.4.0 and earlier releases may lack it.
pub const CREATED_BY_METADATA: &str = "cloudlysis.created_by";
/// Metadata key of the application whose messages a stream holds.
pub const APPLICATION_METADATA: &str = "cloudlysis.application";
/// Metadata key of the prefix of our durable consumers on a stream, if they have one.
pub const CONSUMER_PREFIX_METADATA: &str = "cloudlysis.consumer_prefix";
/// Metadata key of the default name of the stream that a mirror copies.
pub const MIRROR_METADATA: &str = "cloudlysis.mirror_of";
/// Metadata key of the time at which a restore of a stream began. It is removed when the restore is complete.
pub const RESTORING_METADATA: &str = "cloudlysis.restoring";
/// Metadata key of the last sequence of a stream that came from a backup.
pub const RESTORED_METADATA: &str = "cloudlysis.restored";
/// Metadata key of the store for which a durable consumer reads.
pub const OWNER_METADATA: &str = "cloudlysis.owner";
/// Metadata key of the tenants whose messages a checkpointed consumer applies.
pub const TENANTS_METADATA: &str = "cloudlysis.tenants";

/// Metadata key of the last sequence that was delivered to any owner of a durable consumer.
pub const LAST_DELIVERED_METADATA: &str = "cloudlysis.seen";

/// Metadata key of the last sequence up to which release 0.1.0 read. Sagas that began up to there have ids that
/// derive from causes.
pub const EARLIER_RELEASE_METADATA: &str = "cloudlysis.by_cause";

const SECOND_NS: u64 = 1_000_000_000;
const DAY_NS: u64 = 24 * 3600 * SECOND_NS;

/// A stream of the platform.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum PlatformStream {
    /// All events of all aggregates. They are stored for ever.
    AggregateEvents,
    /// Effect commands.
    WorkflowCommands,
    /// Effect results, timers and signals.
    WorkflowEvents,
}

impl PlatformStream {
    pub const ALL: [Self; 3] = [Self::AggregateEvents, Self::WorkflowCommands, Self::WorkflowEvents];

    /// The default name. Stores and ids always have this one.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AggregateEvents => "AGGREGATE_EVENTS",
            Self::WorkflowCommands => "WORKFLOW_COMMANDS",
            Self::WorkflowEvents => "WORKFLOW_EVENTS",
        }
    }

    /// The subjects that the stream stores.
    #[must_use]
    pub const fn subjects(self) -> &'static [&'static str] {
        match self {
            Self::AggregateEvents => &["tenant.*.aggregate.>"],
            Self::WorkflowCommands => &["tenant.*.effect.>", "tenant.*.workflow.>"],
            Self::WorkflowEvents => &["tenant.*.effect_result.>", "tenant.*.workflow_event.>"],
        }
    }

    /// Whether a stream with these subjects stores all messages of this one.
    #[must_use]
    pub fn is_stored_by(self, subjects: &[String]) -> bool {
        self.subjects().iter().all(|required| covers(subjects, required))
    }

    /// The configuration with which a stream is created, and against which an existing one is checked. `capacity` is the
    /// operator's choice.
    ///
    /// - Retention is by limits: a work queue forgets message ids when the broker restarts, and retention by interest drops
    ///   messages while there is no consumer.
    /// - A full stream rejects new messages. It never drops old ones.
    /// - Compression is not required of an existing stream.
    /// - Aggregate events have no maximum age: if all events of an aggregate expired, it could be created a second time.
    #[must_use]
    pub fn policy(self, capacity: StreamCapacity) -> StreamConfig {
        let (bytes_max, age_max_ns) = match self {
            Self::AggregateEvents => (capacity.events_bytes_max, 0),
            Self::WorkflowCommands | Self::WorkflowEvents => (capacity.workflow_bytes_max, 30 * DAY_NS),
        };
        StreamConfig {
            retention: Retention::Limits,
            max_bytes: i64::try_from(bytes_max).unwrap_or(i64::MAX),
            max_age_ns: age_max_ns,
            max_msg_size: 1 << 20,
            discard: Discard::New,
            storage: Storage::File,
            compression: Compression::S2,
            num_replicas: capacity.replicas,
            duplicate_window_ns: 120 * SECOND_NS,
            ..StreamConfig::new(self.name(), self.subjects())
        }
    }
}

/// The size of the streams when they are created. The server reserves it: without enough disk space, creation fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamCapacity {
    /// The number of servers that store each stream.
    pub replicas: u8,
    /// The maximum size of the stream of aggregate events, in bytes.
    pub events_bytes_max: u64,
    /// The maximum size of each of the two workflow streams, in bytes.
    pub workflow_bytes_max: u64,
}

impl StreamCapacity {
    /// For one machine: 1 GiB for events.
    pub const DEVELOPMENT: Self =
        Self { replicas: 1, events_bytes_max: 1 << 30, workflow_bytes_max: 256 << 20 };
}

impl fmt::Display for PlatformStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A setting of an existing stream that would break a guarantee.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("stream {stream}: `{field}` is {actual}, but must be {required}; {why}")]
pub struct Mismatch {
    pub stream: String,
    pub field: &'static str,
    /// The actual value.
    pub actual: String,
    /// The required value.
    pub required: String,
    /// What would go wrong.
    pub why: &'static str,
}

/// Compares an existing stream with the policy.
///
/// # Errors
/// All mismatches, not only the first.
pub fn validate(policy: &StreamConfig, actual: &StreamConfig) -> Result<(), Vec<Mismatch>> {
    let actual_name = &actual.name;
    let mut mismatches = Vec::new();
    // Unless `holds`, this records a mismatch. The other arguments are only the texts of its message.
    let mut require = |holds: bool, field, actual: String, required: String, why| {
        if !holds {
            mismatches.push(Mismatch { stream: actual_name.clone(), field, actual, required, why });
        }
    };

    require(
        policy.subjects.iter().all(|required| covers(&actual.subjects, required)),
        "subjects",
        format!("{:?}", actual.subjects),
        format!("a superset of {:?}", policy.subjects),
        "messages on the missing subjects would not be stored",
    );

    require(
        actual.retention == policy.retention,
        "retention",
        format!("{:?}", actual.retention).to_lowercase(),
        "limits".into(),
        "other retention policies remove messages that a replay needs",
    );
    require(
        actual.discard == policy.discard,
        "discard",
        format!("{:?}", actual.discard).to_lowercase(),
        "new".into(),
        "a full stream would delete messages that were not read yet",
    );
    require(
        actual.storage == policy.storage,
        "storage",
        format!("{:?}", actual.storage).to_lowercase(),
        "file".into(),
        "a stream in memory is lost when the broker restarts",
    );

    require(
        actual.max_msgs_per_subject <= 0,
        "max_msgs_per_subject",
        actual.max_msgs_per_subject.to_string(),
        "-1".into(),
        "older messages of a subject would be deleted",
    );

    // A maximum age of 0 means that messages never expire.
    let age_holds =
        actual.max_age_ns == 0 || (policy.max_age_ns != 0 && actual.max_age_ns >= policy.max_age_ns);
    require(
        age_holds,
        "max_age",
        format!("{} s", actual.max_age_ns / SECOND_NS),
        if policy.max_age_ns == 0 {
            "0".into()
        } else {
            format!("0 or at least {} s", policy.max_age_ns / SECOND_NS)
        },
        "messages would expire before every node has read them",
    );

    let size_min = i64::try_from(MESSAGE_BYTES_MAX).unwrap_or(i64::MAX);
    require(
        actual.max_msg_size <= 0 || actual.max_msg_size >= size_min,
        "max_msg_size",
        actual.max_msg_size.to_string(),
        format!("-1 or at least {size_min}"),
        "messages of an allowed size would be refused",
    );
    require(
        actual.duplicate_window_ns >= policy.duplicate_window_ns,
        "duplicate_window",
        format!("{} s", actual.duplicate_window_ns / SECOND_NS),
        format!("at least {} s", policy.duplicate_window_ns / SECOND_NS),
        "retried messages would be stored twice",
    );

    require(!actual.sealed, "sealed", "true".into(), "false".into(), "no message could be stored");
    require(
        !actual.no_ack,
        "no_ack",
        "true".into(),
        "false".into(),
        "a node would not know whether its message was stored",
    );
    require(
        actual.persist_mode == policy.persist_mode,
        "persist_mode",
        format!("{:?}", actual.persist_mode).to_lowercase(),
        "default".into(),
        "acknowledged messages could be lost",
    );

    require(
        !transforms_subjects(policy, actual),
        "subject_transform",
        format!("{:?}", actual.subject_transform.as_ref().map(|transform| &transform.src)),
        "absent".into(),
        "messages would be stored under subjects that no node reads",
    );
    require(
        actual.mirror.is_none(),
        "mirror",
        "set".into(),
        "absent".into(),
        "a mirror does not accept published messages",
    );

    if mismatches.is_empty() { Ok(()) } else { Err(mismatches) }
}

/// Checks that a mirror has all messages of its origin, under the same sequences and subjects. Views can be built from it.
///
/// # Errors
/// All mismatches, not only the first.
pub fn validate_mirror(policy: &StreamConfig, actual: &StreamConfig) -> Result<(), Vec<Mismatch>> {
    // Nobody publishes to a mirror, and without a size limit it discards nothing. So these fields do not matter.
    let as_stream = StreamConfig {
        mirror: None,
        subjects: policy.subjects.clone(),
        duplicate_window_ns: policy.duplicate_window_ns,
        discard: policy.discard,
        ..actual.clone()
    };
    let mut mismatches = validate(policy, &as_stream).err().unwrap_or_default();

    for (field, limit) in [("max_bytes", actual.max_bytes), ("max_msgs", actual.max_msgs)] {
        if limit > 0 {
            mismatches.push(Mismatch {
                stream: actual.name.clone(),
                field,
                actual: limit.to_string(),
                required: "-1".into(),
                why: "a full mirror drops messages, and gives their sequences to later ones",
            });
        }
    }

    let is_partial = actual.mirror.as_ref().is_some_and(|origin| {
        origin.opt_start_seq > 1
            || origin.opt_start_time.is_some()
            || !origin.filter_subject.is_empty()
            || !origin.subject_transforms.is_empty()
    });
    if is_partial {
        mismatches.push(Mismatch {
            stream: actual.name.clone(),
            field: "mirror",
            actual: "a part of its origin".into(),
            required: "without a start, a filter and transforms".into(),
            why: "events would be missing in the views",
        });
    }
    if mismatches.is_empty() { Ok(()) } else { Err(mismatches) }
}

/// Whether one of these subjects matches all that `required` matches.
fn covers(subjects: &[String], required: &str) -> bool {
    let Ok(required) = Filter::parse(required) else { return false };
    subjects.iter().any(|raw| Filter::parse(raw).is_ok_and(|filter| filter.covers(&required)))
}

/// Whether the stream changes any subject of the policy when it stores a message.
fn transforms_subjects(policy: &StreamConfig, actual: &StreamConfig) -> bool {
    let Some(transform) = &actual.subject_transform else { return false };

    // An empty source stands for all subjects.
    if transform.src.is_empty() {
        return true;
    }
    let Ok(source) = Filter::parse(&transform.src) else { return false };
    policy.subjects.iter().any(|raw| Filter::parse(raw).is_ok_and(|required| source.overlaps(&required)))
}

/// The incarnation of a stream: its creation time, and the id that we gave it. A stream that is deleted and created again
/// has a new id. A stream that was restored from a backup has the same id, but may have another creation time. It also
/// has the history of its [`restores`](super::restores).
#[must_use]
pub fn incarnation(info: &StreamInfo) -> String {
    let id = info.config.metadata.get(INCARNATION_METADATA).map_or("", String::as_str);
    match info.config.metadata.get(RESTORES_METADATA) {
        Some(history) => format!("{}~{history}|{id}", info.created),
        None => format!("{}|{id}", info.created),
    }
}

/// Whether two incarnations have the same id. Then one of the streams may be a backup of the other; the messages in it
/// decide.
#[must_use]
pub fn have_same_id(one: &str, other: &str) -> bool {
    let id = |text| str::split_once(text, '|').map(|(_, id)| id).filter(|id| !id.is_empty());
    without_history(one) == without_history(other) || (id(one).is_some() && id(one) == id(other))
}

/// The purpose of a durable consumer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ConsumerRole {
    /// Reads events for one view.
    Projection,
    /// Reads aggregate events for sagas.
    SagaEvents,
    /// Reads effect results, timers and signals for sagas.
    SagaResults,
    /// Reads effect commands for effects.
    EffectCommands,
}

impl ConsumerRole {
    pub const ALL: [Self; 4] = [Self::Projection, Self::SagaEvents, Self::SagaResults, Self::EffectCommands];

    /// Whether the name of this consumer begins with this role.
    #[must_use]
    pub fn is_of(self, consumer: &str) -> bool {
        ConsumerName::role_of(consumer).split('-').next() == Some(self.name())
    }

    /// The stream that consumers of this role read.
    #[must_use]
    pub const fn stream(self) -> PlatformStream {
        match self {
            Self::Projection | Self::SagaEvents => PlatformStream::AggregateEvents,
            Self::SagaResults => PlatformStream::WorkflowEvents,
            Self::EffectCommands => PlatformStream::WorkflowCommands,
        }
    }

    // No role contains a `-`. This keeps consumer names unambiguous.
    const fn name(self) -> &'static str {
        match self {
            Self::Projection => "projection",
            Self::SagaEvents => "saga_events",
            Self::SagaResults => "saga_results",
            Self::EffectCommands => "effect_commands",
        }
    }
}

/// The name of a durable consumer: `role-name-p0`, deterministic and unique.
///
/// The role contains no `-`, and the partition is at the end, so the name between them may contain any `-`. The consumers
/// of views can also have a version and a replica: `projection-orders-v2-p0_east`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, serde::Serialize, serde::Deserialize)]
pub struct ConsumerName(String);

impl ConsumerName {
    /// The name of a consumer that exists on the broker.
    #[must_use]
    pub fn existing(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// The role in a consumer name, together with the name of the view, if there is one; without version and partition.
    #[must_use]
    pub fn role_of(name: &str) -> &str {
        let without_node = name.rsplit_once("-p").map_or(name, |(before, _)| before);
        match without_node.rsplit_once("-v") {
            Some((role, version)) if version.parse::<u32>().is_ok() => role,
            Some(_) | None => without_node,
        }
    }

    /// The version of a view in a consumer name, such as `orders-v2`. `None` for another role.
    #[must_use]
    pub fn view_of(name: &str) -> Option<Name> {
        let (without_node, _) = name.rsplit_once("-p")?;
        let (role, version) = without_node.split_once('-')?;
        Name::parse(version).ok().filter(|_| role == ConsumerRole::Projection.name())
    }

    /// The partition and the replica in a consumer name. The replica can be empty.
    #[must_use]
    pub fn node_of(name: &str) -> Option<(u32, &str)> {
        let (_, node) = name.rsplit_once("-p")?;
        let (partition, replica) = node.split_once('_').unwrap_or((node, ""));
        Some((partition.parse().ok()?, replica))
    }

    /// Appends the name of a replica, if there is one. Its `-` become `_`, because the partition is found by the last `-p`.
    #[must_use]
    pub fn of_replica(self, replica: Option<&ReplicaName>) -> Self {
        match replica {
            Some(replica) => Self(format!("{self}_{}", replica.as_str().replace('-', "_"))),
            None => self,
        }
    }

    /// The consumer of a role: for one view, or for all definitions of the partition.
    #[must_use]
    pub fn new(role: ConsumerRole, name: Option<&Name>, partition: u32) -> Self {
        Self(match name {
            Some(name) => format!("{}-{name}-p{partition}", role.name()),
            None => format!("{}-p{partition}", role.name()),
        })
    }

    /// The name on the broker.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ConsumerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::jetstream::{PersistMode, SubjectTransform};
    use proptest::prelude::*;

    #[test]
    fn a_policy_accepts_itself_and_more_generous_settings() {
        for stream in PlatformStream::ALL {
            let policy = stream.policy(StreamCapacity::DEVELOPMENT);
            assert_eq!(validate(&policy, &policy), Ok(()));
            let generous = StreamConfig {
                subjects: vec!["tenant.>".into()],
                max_bytes: -1,
                max_age_ns: 0,
                max_msg_size: -1,
                num_replicas: 5,
                duplicate_window_ns: 600 * SECOND_NS,
                ..policy.clone()
            };
            assert_eq!(validate(&policy, &generous), Ok(()));
        }
    }

    #[test]
    fn every_dangerous_setting_is_a_mismatch() {
        let policy = PlatformStream::AggregateEvents.policy(StreamCapacity::DEVELOPMENT);
        let wrong = StreamConfig {
            subjects: vec!["tenant.a.aggregate.>".into()],
            retention: Retention::Workqueue,
            discard: Discard::Old,
            storage: Storage::Memory,
            max_msgs_per_subject: 1,
            max_age_ns: DAY_NS,
            max_msg_size: 10,
            duplicate_window_ns: SECOND_NS,
            sealed: true,
            no_ack: true,
            persist_mode: PersistMode::Async,
            subject_transform: Some(SubjectTransform { src: "tenant.>".into(), dest: "x.>".into() }),
            ..policy.clone()
        };
        let fields: Vec<_> =
            validate(&policy, &wrong).expect_err("mismatches").iter().map(|m| m.field).collect();
        assert_eq!(
            fields,
            [
                "subjects",
                "retention",
                "discard",
                "storage",
                "max_msgs_per_subject",
                "max_age",
                "max_msg_size",
                "duplicate_window",
                "sealed",
                "no_ack",
                "persist_mode",
                "subject_transform"
            ]
        );
    }

    #[test]
    fn policies_do_not_overlap_and_can_be_serialised() {
        let policies = PlatformStream::ALL
            .map(|stream| stream.policy(StreamCapacity { replicas: 3, ..StreamCapacity::DEVELOPMENT }));
        for a in &policies {
            let json = serde_json::to_string(a).expect("serialises");
            assert_eq!(&serde_json::from_str::<StreamConfig>(&json).expect("parses"), a);
            for b in policies.iter().filter(|b| b.name != a.name) {
                for (x, y) in a.subjects.iter().flat_map(|x| b.subjects.iter().map(move |y| (x, y))) {
                    assert!(!Filter::parse(x).expect("filter").overlaps(&Filter::parse(y).expect("filter")));
                }
            }
        }
    }

    proptest! {
        #[test]
        fn consumer_names_are_unique_and_legal(
            a in (0..4_usize, prop::option::of("[a-zA-Z][a-zA-Z0-9_-]{0,6}"), 0..3_u32),
            b in (0..4_usize, prop::option::of("[a-zA-Z][a-zA-Z0-9_-]{0,6}"), 0..3_u32),
        ) {
            // Only a projection has a name.
            let build = |(role, name, partition): &(usize, Option<String>, u32)| {
                let role = ConsumerRole::ALL[*role];
                let name = (role == ConsumerRole::Projection)
                    .then(|| Name::parse(name.as_deref().unwrap_or("x")).expect("name"));
                ((role, name.clone(), *partition), ConsumerName::new(role, name.as_ref(), *partition))
            };
            let ((key_a, name_a), (key_b, name_b)) = (build(&a), build(&b));
            prop_assert_eq!(key_a == key_b, name_a == name_b);
            prop_assert!(name_a.as_str().bytes().all(|c| c.is_ascii_alphanumeric() || c == b'_' || c == b'-'));
        }
    }
}
