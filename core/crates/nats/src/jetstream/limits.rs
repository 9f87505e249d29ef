//! The configuration of the JetStream machine.

/// Limits of the whole server. Streams and consumers can have lower limits of their own.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum number of streams.
    pub streams_max: usize,
    /// Maximum number of replicas of a stream.
    pub replicas_max: u8,
    /// Maximum number of consumers of a stream.
    pub consumers_per_stream_max: usize,
    /// Maximum number of messages in a stream. When it is reached, publishes are refused with "insufficient resources".
    pub messages_per_stream_max: usize,
    /// Maximum number of message ids that are remembered for a stream. When it is reached, publishes with an id are
    /// refused with "insufficient resources".
    pub message_ids_per_stream_max: usize,
    /// The number of messages whose index is written together, at least 1. Only later ones have their subjects in memory.
    pub run_messages: usize,
    /// Maximum size of a message, headers and payload together, in bytes.
    pub message_bytes_max: usize,
    /// Maximum number of pending deliveries of a consumer, also when its `max_ack_pending` is unlimited.
    pub ack_pending_max: usize,
    /// Maximum number of pull requests that wait at one consumer, whatever its configuration says.
    pub waiting_max: usize,
    /// Maximum batch of a pull request. It is the default of a consumer's `max_batch`, and its upper limit.
    pub request_batch_max: Option<u64>,
    /// Maximum size of the memory streams of all accounts together; no limit if absent.
    pub memory_bytes_max: Option<u64>,
    /// Maximum size of the file streams of all accounts together; no limit if absent.
    pub storage_bytes_max: Option<u64>,
    /// Maximum number of deliveries in one step. The others follow in the next turn.
    pub deliveries_per_step_max: usize,
    /// Maximum number of messages that expire in one step. The others follow in the next turn.
    pub expiries_per_step_max: usize,
    /// A consumer's state is written this long after it changed, in milliseconds. A crash can roll back this much. The
    /// original server waits at least 100 ms between two writes.
    pub flush_gap_ms: u64,
}
