//! Read access for the server around this machine, for operators and for the simulator's oracles.

use super::api::{AccountApi, ConsumerInfo, StreamInfo};
use super::{JetStream, StoredMessage, record};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::wire::jetstream::Compression;
use std::ops::ControlFlow;

impl JetStream {
    /// Whether a stream stores what is published on a subject.
    #[must_use]
    pub fn captures(&self, subject: &str) -> bool {
        self.captures.stream_of(subject).is_some()
    }

    /// The inboxes of waiting pull requests that have no subscriber.
    pub fn inboxes_without_interest(&self) -> impl Iterator<Item = &str> {
        let consumers = self.streams.values().flat_map(|stream| stream.consumers.values());
        consumers.flat_map(|consumer| consumer.pulls.without_interest())
    }

    #[must_use]
    pub fn stream_of_subject(&self, subject: &str) -> Option<&str> {
        self.captures.stream_of(subject).map(AsRef::as_ref)
    }

    /// The inboxes of waiting pull requests.
    pub fn inboxes(&self) -> impl Iterator<Item = &str> {
        let consumers = self.streams.values().flat_map(|stream| stream.consumers.values());
        consumers.flat_map(|consumer| consumer.pulls.inboxes())
    }

    /// Whether the configuration of a stream asks for compression.
    #[must_use]
    pub fn has_compressed_stream(&self) -> bool {
        self.streams.values().any(|stream| stream.config.compression == Compression::S2)
    }

    /// The names of the streams, in order.
    pub fn stream_names(&self) -> impl Iterator<Item = &str> {
        self.streams.keys().map(AsRef::as_ref)
    }

    /// The names of the consumers of a stream, in order.
    pub fn consumer_names(&self, stream: &str) -> impl Iterator<Item = &str> {
        self.streams.get(stream).into_iter().flat_map(|stream| stream.consumers.keys()).map(AsRef::as_ref)
    }

    /// The number of API requests and of API errors.
    #[must_use]
    pub const fn api_calls(&self) -> AccountApi {
        self.api
    }

    #[must_use]
    pub fn stream(&self, stream: &str) -> Option<StreamInfo> {
        self.streams.get(stream).map(|stream| self.info(stream))
    }

    /// A consumer as the API describes it. After recovery, its position is known only after the first input.
    #[must_use]
    pub fn consumer(&self, stream: &str, consumer: &str) -> Option<ConsumerInfo> {
        let stream = self.streams.get(stream)?;
        let now = self.clock.unwrap_or_default();
        stream.consumers.get_key_value(consumer).map(|(name, consumer)| consumer.info(stream, name, now))
    }

    /// Visits the messages that are stored in a file stream, in order, starting at `from_seq`, until `visit` returns
    /// `Break`.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn log(
        txn: &dyn ReadTxn,
        stream: &str,
        from_seq: u64,
        visit: &mut dyn FnMut(StoredMessage) -> ControlFlow<()>,
    ) -> Result<(), Halt> {
        record::scan_messages(txn, stream, from_seq, visit)
    }
}
