//! The limits of the account that the machine serves. Each account has a machine of its own.
//!
//! A stream with `max_bytes` *reserves* that much. The reservations of all streams must fit into the account, and so must
//! the bytes that are stored. A limit is checked when something is added, so a lowered limit removes nothing.
//! The limits of the server in bytes work in the same way, for all accounts together. As on the original server, the last
//! message may exceed them.
//!
//! Limits: with a limit in bytes, a publish adds up the sizes of the streams to which it applies.

use super::admit::stored_bytes;
use super::api::{AccountLimits, ApiError, Storage, StreamConfig};
use super::error::error;
use super::stream::Stream;
use super::{JetStream, Publish};

/// The settings of an account.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Account {
    pub(crate) limits: AccountLimits,
    /// Whether the server copies messages from other accounts. Otherwise, external origins are refused.
    pub(crate) allows_external_origins: bool,
}

/// The space that streams take in one kind of storage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Space {
    used: u64,
    reserved: u64,
}

/// The space that the streams of some accounts take.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Usage {
    memory: Space,
    file: Space,
}

impl Usage {
    pub(crate) fn of<'a>(engines: impl Iterator<Item = &'a JetStream>) -> Self {
        let mut usage = Self::default();
        for stream in engines.flat_map(|engine| engine.streams.values()) {
            let space = match stream.config.storage {
                Storage::Memory => &mut usage.memory,
                Storage::File => &mut usage.file,
            };
            space.used += stream.log.bytes();
            space.reserved = space.reserved.saturating_add(reservation(&stream.config));
        }
        usage
    }
}

impl Account {
    pub(super) const UNLIMITED: Self = Self { limits: AccountLimits::NONE, allows_external_origins: false };

    /// The limit of all streams in this kind of storage.
    fn bytes_max(&self, storage: Storage) -> Option<u64> {
        let max = match storage {
            Storage::Memory => self.limits.max_memory,
            Storage::File => self.limits.max_storage,
        };
        u64::try_from(max).ok()
    }

    /// Checks the `max_bytes` of a normalised configuration.
    pub(super) fn check_stream_size(&self, config: &StreamConfig) -> Result<(), ApiError> {
        if self.limits.max_bytes_required && config.max_bytes <= 0 {
            return Err(error(400, 10_113, "account requires a stream config to have max bytes set"));
        }

        let max = match config.storage {
            Storage::Memory => self.limits.memory_max_stream_bytes,
            Storage::File => self.limits.storage_max_stream_bytes,
        };
        if max > 0 && config.max_bytes > max {
            return Err(error(400, 10_122, "stream max bytes exceeds account limit max stream bytes"));
        }
        Ok(())
    }

    /// The maximum number of consumers of one stream.
    pub(super) fn consumers_max(&self, config: &StreamConfig) -> usize {
        let of_stream = count_max(config.max_consumers);
        of_stream.min(count_max(self.limits.max_consumers))
    }
}

/// A limit of a number of things. One that is not positive is no limit.
fn count_max(limit: i64) -> usize {
    usize::try_from(limit).ok().filter(|max| *max > 0).unwrap_or(usize::MAX)
}

fn reservation(config: &StreamConfig) -> u64 {
    u64::try_from(config.max_bytes).unwrap_or(0)
}

impl JetStream {
    /// Sets the account, before the first input.
    pub(crate) const fn set_account(&mut self, account: Account) {
        self.account = account;
    }

    pub(crate) const fn has_server_limits(&self) -> bool {
        self.limits.memory_bytes_max.is_some() || self.limits.storage_bytes_max.is_some()
    }

    /// Sets what the other accounts take, before a step.
    pub(crate) const fn set_other_accounts(&mut self, usage: Usage) {
        self.other_accounts = usage;
    }

    /// The limit of the server, and what the other accounts take of it.
    fn server_limit(&self, storage: Storage) -> Option<(u64, Space)> {
        match storage {
            Storage::Memory => Some((self.limits.memory_bytes_max?, self.other_accounts.memory)),
            Storage::File => Some((self.limits.storage_bytes_max?, self.other_accounts.file)),
        }
    }

    fn streams_in(&self, storage: Storage) -> impl Iterator<Item = &Stream> {
        self.streams.values().filter(move |stream| stream.config.storage == storage)
    }

    pub(super) fn used_bytes(&self, storage: Storage) -> u64 {
        self.streams_in(storage).map(|stream| stream.log.bytes()).sum()
    }

    pub(super) fn reserved_bytes(&self, storage: Storage) -> u64 {
        self.streams_in(storage).map(|stream| reservation(&stream.config)).fold(0, u64::saturating_add)
    }

    /// Whether the account can have this stream besides its other streams.
    pub(super) fn check_new_stream(&self, config: &StreamConfig) -> Result<(), ApiError> {
        let others = self.streams.len() - usize::from(self.streams.contains_key(config.name.as_str()));
        if others >= count_max(self.account.limits.max_streams) {
            return Err(error(400, 10_027, "maximum number of streams reached"));
        }

        // A stream without a limit needs at least one byte.
        let bytes = u64::try_from(config.max_bytes).unwrap_or(1);
        self.check_reservation(config, bytes)
    }

    /// Whether the account allows the new configuration of an existing stream.
    pub(super) fn check_changed_stream(&self, config: &StreamConfig) -> Result<(), ApiError> {
        self.check_reservation(config, reservation(config))
    }

    fn check_reservation(&self, config: &StreamConfig, bytes: u64) -> Result<(), ApiError> {
        let consumers_max = self.account.limits.max_consumers;
        if consumers_max > 0 && config.max_consumers > consumers_max {
            return Err(error(400, 10_026, "maximum consumers limit reached"));
        }

        let others = self.streams_in(config.storage).filter(|stream| stream.config.name != config.name);
        let reserved = others.map(|stream| reservation(&stream.config)).fold(bytes, u64::saturating_add);
        let fits_account = self.account.bytes_max(config.storage).is_none_or(|max| reserved <= max);
        let fits_server = self
            .server_limit(config.storage)
            .is_none_or(|(max, others)| reserved.saturating_add(others.reserved) <= max);
        if fits_account && fits_server {
            return Ok(());
        }

        Err(match config.storage {
            Storage::Memory => error(500, 10_028, "insufficient memory resources available"),
            Storage::File => error(500, 10_047, "insufficient storage resources available"),
        })
    }

    /// Whether the server and the account have space for these messages of a stream.
    pub(super) fn check_space(&self, stream: &Stream, messages: &[Publish]) -> Result<(), ApiError> {
        let bytes = || messages.iter().map(|publish| stored_bytes(stream, publish)).sum();
        self.check_bytes(stream.config.storage, bytes)
    }

    /// `bytes` is called only if the account has a limit.
    pub(super) fn check_bytes(&self, storage: Storage, bytes: impl FnOnce() -> u64) -> Result<(), ApiError> {
        if self
            .server_limit(storage)
            .is_some_and(|(max, others)| self.used_bytes(storage) + others.used > max)
        {
            return Err(error(503, 10_023, "insufficient resources"));
        }
        if self.account.bytes_max(storage).is_some_and(|max| self.used_bytes(storage) + bytes() > max) {
            return Err(error(400, 10_002, "resource limits exceeded for account"));
        }
        Ok(())
    }
}
