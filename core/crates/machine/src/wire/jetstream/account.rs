//! Account information and paged lists of the JetStream API.

use serde::{Deserialize, Serialize};

/// The position of a page in a long list.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Paging {
    /// The number of items in the whole list.
    pub total: u64,
    /// The number of items before this page.
    pub offset: u64,
    /// The maximum number of items on a page.
    pub limit: u64,
}

/// One page of a long list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<T> {
    pub paging: Paging,
    pub items: Vec<T>,
}

/// The resources that an account uses, and its limits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccountInfo {
    /// Bytes used in memory.
    pub memory: u64,
    /// Bytes used on disk.
    pub storage: u64,
    /// Bytes in memory that are reserved for streams.
    pub reserved_memory: u64,
    /// Bytes on disk that are reserved for streams.
    pub reserved_storage: u64,
    /// The number of streams.
    pub streams: u64,
    /// The number of consumers.
    pub consumers: u64,
    pub limits: AccountLimits,
    pub api: AccountApi,
}

/// The limits of an account; -1 means unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AccountLimits {
    /// Bytes in memory.
    pub max_memory: i64,
    /// Bytes on disk.
    pub max_storage: i64,
    pub max_streams: i64,
    pub max_consumers: i64,
    /// Unacknowledged deliveries of one consumer.
    pub max_ack_pending: i64,
    /// Bytes of one memory stream.
    pub memory_max_stream_bytes: i64,
    /// Bytes of one file stream.
    pub storage_max_stream_bytes: i64,
    /// Every stream must have a limit in bytes.
    pub max_bytes_required: bool,
}

impl AccountLimits {
    /// No limits.
    pub const NONE: Self = Self {
        max_memory: -1,
        max_storage: -1,
        max_streams: -1,
        max_consumers: -1,
        max_ack_pending: -1,
        memory_max_stream_bytes: -1,
        storage_max_stream_bytes: -1,
        max_bytes_required: false,
    };
}

/// API requests of an account since the server started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AccountApi {
    /// The API level of the server.
    pub level: u8,
    /// The number of requests.
    pub total: u64,
    /// The number of requests that were answered with an error.
    pub errors: u64,
}
