//! [`Halt`]: the errors that stop a partition.
//!
//! Refused commands are outputs of a machine, and temporary failures are inputs; neither is a `Halt`. After a `Halt`
//! the machine in memory may be ahead of its store: the driver is poisoned, and its caller drops the machine.
//! [`Halt::is_recoverable`] says whether recovering it from the store may help.

use crate::invariants::Invariant;
use crate::table::Table;
use thiserror::Error;

/// Why a turn failed. None of its effects were released.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Halt {
    /// The local store failed, or cannot say whether it committed.
    #[error("local store: {0}")]
    Store(#[from] StoreError),
    /// A row cannot be decoded. The files stay as they are, for inspection.
    #[error(
        "table `{table}` has a row that cannot be read: {detail}; keep the data directory and report this"
    )]
    Corrupt { table: Table, detail: String },
    /// An invariant of a machine does not hold. This is always a bug.
    #[error("{0}")]
    Broken(#[from] Broken),
    /// The broker's streams are not those that this store was built from. To continue would mix the data of both.
    #[error("{0}")]
    Fenced(#[from] Fence),
}

impl Halt {
    /// Whether recovering the machine from its store may help. It does after store errors, because then the store says
    /// what was committed. All other errors would return at once and need an operator.
    #[must_use]
    pub const fn is_recoverable(&self) -> bool {
        match self {
            Self::Store(_) => true,
            Self::Corrupt { .. } | Self::Broken(_) | Self::Fenced(_) => false,
        }
    }
}

/// An error of the local store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum StoreError {
    /// The store is full. Its adapter enlarges it before the next attempt, if it may still grow.
    #[error("the store is full; it grows automatically until it reaches its maximum size")]
    Full,
    /// The disk is full.
    #[error("the disk is full: free some space; the node then continues by itself")]
    DiskFull,
    /// Reading or writing failed.
    #[error("input/output error: check the disk and the system log")]
    Io,
    /// The commit was interrupted. Its writes may be committed or not.
    #[error("a commit was interrupted; recovery checks whether it succeeded")]
    CommitUnknown,
    /// A reader has waited too long for the latest commits. A writer never gets it.
    #[error("the store is too busy to show its latest changes: try again")]
    Busy,
}

/// An invariant that does not hold.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{} violated: {detail}; this is a bug in Cloudlysis", invariant.id())]
pub struct Broken {
    pub invariant: Invariant,
    /// The values that contradict each other.
    pub detail: String,
}

/// The end of messages about a stream that cannot be restored. An empty data directory is right for every node except a
/// runner: the ledger of its calls is stored nowhere else.
const OR_ELSE: &str = "or follow docs/operations/recovery.md: the data directory of a runner must be kept";

/// Why this store must not be used with this broker. Every message says what an operator can do.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Fence {
    /// The stream no longer exists, but this store was built from it.
    #[error(
        "stream {stream} is gone, but this data directory was built from it; restore the stream, {OR_ELSE}"
    )]
    StreamGone { stream: String },
    /// The stream has the expected name, but it is another one: it was created again.
    #[error(
        "stream {stream} is not the one that this data directory was built from: its incarnation is {found}, \
         not {expected}; check the address of the broker, or restore the stream from a backup and start \
         again, {OR_ELSE}"
    )]
    StreamReplaced {
        stream: String,
        /// The incarnation that this store was built from.
        expected: String,
        /// The incarnation of the stream now.
        found: String,
    },
    /// The stream ends before a message that this store has already seen.
    #[error(
        "stream {stream} ends at {last_seq}, but {seen_seq} was already seen: the end of the stream was \
         lost, or an older backup was restored; restore the newer stream, {OR_ELSE}"
    )]
    StreamTruncated {
        stream: String,
        /// The highest sequence this store has seen.
        seen_seq: u64,
        /// The stream's last sequence.
        last_seq: u64,
    },
    /// Messages were removed from the stream before they were applied.
    #[error(
        "stream {stream} begins at {first_seq}, but the next message to apply is {next_seq}: messages were \
         removed before they were applied; restore the stream from a backup, or start with --adopt to accept \
         the loss"
    )]
    StreamTrimmed {
        stream: String,
        /// The next sequence to apply.
        next_seq: u64,
        /// The stream's first sequence.
        first_seq: u64,
    },
    /// Running saga instances were started with a definition that this version cannot read.
    #[error(
        "running saga instances use definition {hash}, which this version cannot read ({detail}); run a \
         version that can read it until they have finished, or end them there with `saga kill`"
    )]
    DefinitionUnreadable {
        /// The hash of the definition.
        hash: String,
        detail: String,
    },
    /// Running saga instances use too many old definitions.
    #[error(
        "running saga instances use more than {max} old definitions; run with earlier manifests until some \
         instances have finished, or migrate them with `saga migrate`"
    )]
    TooManyDefinitions {
        /// The limit.
        max: usize,
    },
    /// A sequence of the stream contains another message than the one that this store saw there.
    #[error(
        "sequence {seq} of stream {stream} holds another message than before: the end of the stream was lost \
         and written again, or an older backup was restored; restore the right stream, {OR_ELSE}"
    )]
    MessageReplaced {
        stream: String,
        /// The sequence.
        seq: u64,
    },
    /// Messages are missing in the middle of a stream, or, if it is the event stream, also at its beginning.
    #[error(
        "stream {stream} lacks {removed} messages, but only {known_removed} were missing before: some were \
         lost or deleted; restore the stream, {OR_ELSE}"
    )]
    MessagesRemoved {
        stream: String,
        /// How many are missing.
        removed: u64,
        /// How many were missing before.
        known_removed: u64,
    },
    /// The durable consumer was created by another store.
    #[error(
        "consumer {consumer} belongs to data directory {owner}, not to this one ({own}): two data \
         directories must not share a partition; stop the other process, or start with --adopt if its data \
         directory is lost"
    )]
    ForeignConsumer {
        /// The consumer's name.
        consumer: String,
        /// The id of the store that created it.
        owner: String,
        /// The id of this store.
        own: String,
    },
    /// Another partition has some of the tenants of this one.
    #[error(
        "{tenants} belong to another partition too, according to its consumer {consumer}. A tenant must be \
         in one partition only: correct the placement, then start this node again. Do not delete the consumer \
         before you have read docs/operations/recovery.md: effects could be carried out twice"
    )]
    TenantsShared {
        /// The name of the other partition's consumer.
        consumer: String,
        /// The tenants that both have.
        tenants: String,
    },
    /// The placement takes tenants away from this partition.
    #[error(
        "the partition of {consumer} has {tenants}, but the placement gives it only {placed}: a partition \
         must keep its tenants, because their data is in its data directory; place them here again"
    )]
    TenantsRemoved {
        /// The consumer's name.
        consumer: String,
        /// The tenants that the partition would lose.
        tenants: String,
        /// The tenants that are placed here.
        placed: String,
    },
    /// Too many dead letters are stored.
    #[error(
        "{parked} dead letters are stored, and the limit allows no more: raise `dead_letters_max` and start \
         the node again, then replay or discard some of them"
    )]
    DeadLettersFull { parked: u64 },
}

/// Returns [`Halt::Broken`] from the enclosing function unless the condition holds.
#[macro_export]
macro_rules! invariant {
    ($holds:expr, $invariant:expr, $($detail:tt)+) => {
        if !$holds {
            return Err($crate::halt::Halt::Broken($crate::halt::Broken {
                invariant: $invariant,
                detail: format!($($detail)+),
            }));
        }
    };
}

/// The result of code that reads or writes tables. An error halts the partition.
pub type Result<T, E = Halt> = std::result::Result<T, E>;
