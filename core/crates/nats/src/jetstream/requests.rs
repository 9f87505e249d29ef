//! The requests and answers of the JetStream API, and the dispatch of requests to their handlers.

use super::api::{
    AccountInfo, ApiError, ConsumerConfig, ConsumerInfo, MessageBy, MessageGet, Page, Paging, StreamConfig,
    StreamInfo, StreamState,
};
use super::direct::{DirectMessage, DirectStatus};
use super::error::stream_not_found;
use super::snapshot::SnapshotRequest;
use super::stream::Stream;
use super::{Input, JetStream, Output, StoredMessage, keep};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;
use std::sync::Arc;

/// What a request does if the consumer exists, and if it does not.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConsumerAction {
    /// Creates the consumer, or updates it if it exists.
    CreateOrUpdate,
    /// Creates the consumer. An existing consumer must have the same configuration.
    Create,
    /// Updates an existing consumer.
    Update,
}

/// A request to the JetStream API.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Describes what the account uses, and its limits.
    AccountInfo,
    /// Creates a stream. An existing stream must have the same configuration.
    StreamCreate {
        config: Box<StreamConfig>,
        /// Refuse invalid values instead of correcting them.
        pedantic: bool,
    },
    /// Updates the configuration of a stream. A lowered limit removes messages at once.
    StreamUpdate {
        config: Box<StreamConfig>,
        /// Refuse invalid values instead of correcting them.
        pedantic: bool,
    },
    /// Describes a stream.
    StreamInfo {
        stream: String,
        /// Also count the messages of each subject that matches this filter.
        subjects_filter: Option<String>,
        /// The number of subjects to skip.
        offset: u64,
        /// Also list the sequences of deleted messages.
        deleted_details: bool,
    },
    /// Deletes a stream and all its data.
    StreamDelete { stream: String },
    /// Removes the messages of a stream: all, or those on some subjects, below a sequence, or all but the last ones.
    StreamPurge {
        stream: String,
        /// Remove only messages on subjects that match.
        filter: Option<String>,
        /// Remove only messages below this sequence.
        seq: Option<u64>,
        /// Keep this many of the last messages.
        keep: Option<u64>,
    },
    /// Takes a snapshot of a stream.
    StreamSnapshot { stream: String, asked: SnapshotRequest },
    /// Restores a stream from a snapshot.
    StreamRestore { config: Box<StreamConfig> },
    /// Lists the names of the streams.
    StreamNames {
        /// List only streams that capture this subject.
        subject: Option<String>,
        /// The number of names to skip.
        offset: u64,
    },
    /// Describes the streams.
    StreamList {
        /// Describe only streams that capture this subject.
        subject: Option<String>,
        /// The number of streams to skip.
        offset: u64,
    },
    /// Reads a message.
    MessageGet { stream: String, by: MessageBy },
    /// Reads messages from any replica, if the stream allows it.
    DirectGet { stream: String, get: Box<MessageGet> },
    /// Deletes a message.
    MessageDelete { stream: String, seq: u64 },
    /// Creates or updates a consumer.
    ConsumerCreate {
        stream: String,
        config: Box<ConsumerConfig>,
        action: ConsumerAction,
        /// Refuse values that the server would otherwise correct.
        pedantic: bool,
    },
    /// Creates a consumer with a configuration that cannot be parsed. It is always refused, but an unknown stream is
    /// reported first.
    ConsumerInvalid {
        stream: String,
        /// The number of replicas, which is checked first.
        num_replicas: u8,
        /// The error of the configuration.
        why: ApiError,
    },
    /// Describes a consumer.
    ConsumerInfo { stream: String, consumer: String },
    /// Pauses a consumer, or resumes it.
    ConsumerPause {
        stream: String,
        consumer: String,
        /// The end of the pause, RFC 3339. `None` resumes the consumer.
        pause_until: Option<String>,
    },
    /// Resets the position of a consumer.
    ConsumerReset {
        stream: String,
        consumer: String,
        /// The next sequence to deliver. `None` for the sequence after the ack floor.
        seq: Option<u64>,
    },
    /// Unpins the pinned client of a priority group, so that another client can be pinned.
    ConsumerUnpin { stream: String, consumer: String, group: String },
    /// Deletes a consumer.
    ConsumerDelete { stream: String, consumer: String },
    /// Lists the names of a stream's consumers.
    ConsumerNames {
        stream: String,
        /// The number of names to skip.
        offset: u64,
    },
    /// Describes the consumers of a stream.
    ConsumerList {
        stream: String,
        /// The number of consumers to skip.
        offset: u64,
    },
}

/// A response to a publish, a request or an ack.
#[derive(Clone, PartialEq, Debug)]
pub enum Response {
    /// A message is stored.
    Published {
        stream: String,
        seq: u64,
        /// The message was already stored, under the same message id.
        duplicate: bool,
        /// The new value of the counter, if the stream has counters.
        val: Option<String>,
    },
    /// A message of an atomic batch waits for the commit. The response is an empty message.
    BatchMessageStaged,
    /// An atomic batch is stored.
    BatchPublished {
        stream: String,
        /// The sequence of its last message.
        seq: u64,
        /// The batch id.
        batch: String,
        /// The number of messages in the batch.
        count: u64,
    },
    /// A message was not stored.
    NotPublished {
        stream: String,
        error: ApiError,
    },
    /// A request failed.
    Failed(ApiError),
    /// What the account uses, and its limits.
    Account(Box<AccountInfo>),
    /// A stream was created or updated.
    Stream(Box<StreamInfo>),
    /// The description of a stream.
    StreamDescribed {
        info: Box<StreamInfo>,
        /// The page of subjects whose messages are counted.
        subjects: Paging,
    },
    /// Descriptions of streams.
    Streams(Page<StreamInfo>),
    StreamNames(Page<String>),
    StreamDeleted,
    /// Messages were purged.
    Purged {
        /// The number of purged messages.
        messages: u64,
    },
    /// A snapshot has started.
    SnapshotBegun {
        /// The configuration of the stream, which is not part of the archive.
        config: Box<StreamConfig>,
        /// The state of the stream when the snapshot started.
        state: Box<StreamState>,
    },
    /// A restore has started.
    RestoreBegun {
        /// Where the client sends the chunks of the archive.
        deliver_subject: String,
    },
    /// A restore has ended.
    Restored(Result<Box<StreamInfo>, ApiError>),
    Message(Box<StoredMessage>),
    /// A message of a direct get. It is sent with its [`headers`](DirectMessage::headers) and without JSON.
    Direct(Box<DirectMessage>),
    /// The status of a direct get: an error, or the end of a batch.
    DirectStatus(DirectStatus),
    MessageDeleted,
    /// A consumer was created, updated or described.
    Consumer(Box<ConsumerInfo>),
    /// Descriptions of consumers.
    Consumers(Page<ConsumerInfo>),
    ConsumerNames(Page<String>),
    /// A consumer was paused or resumed.
    ConsumerPaused {
        is_paused: bool,
        /// The end of the pause, RFC 3339; [`ZERO_TIME`](super::api::ZERO_TIME) if the request had none.
        pause_until: String,
        /// The rest of the pause in nanoseconds.
        pause_remaining_ns: u64,
    },
    /// The position of a consumer was reset.
    ConsumerReset {
        info: Box<ConsumerInfo>,
        /// The next sequence to deliver.
        reset_seq: u64,
    },
    /// The pinned client of a priority group was unpinned.
    ConsumerUnpinned,
    ConsumerDeleted,
    /// An ack was processed. The response is an empty message.
    AckProcessed,
    /// The subject has no subscribers: no stream captures it, or the consumer does not exist.
    NoResponders {
        subject: String,
    },
}

/// The result of an API request.
pub(super) type ApiResult = Result<Response, ApiError>;

impl JetStream {
    pub(super) fn on_requested(
        &mut self,
        now: Now,
        reply: String,
        request: Request,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        // Direct gets are not counted as API requests.
        let is_counted = !matches!(request, Request::DirectGet { .. });
        let result = match request {
            Request::AccountInfo => Ok(Response::Account(Box::new(self.account_info()))),
            Request::StreamCreate { config, pedantic } => self.create_stream(now, *config, pedantic, cx),
            Request::StreamUpdate { config, pedantic } => self.update_stream(now, *config, pedantic, cx),
            Request::StreamInfo { stream, subjects_filter, offset, deleted_details } => {
                self.describe_stream(cx.txn(), &stream, subjects_filter.as_deref(), offset, deleted_details)
            }
            Request::StreamDelete { stream } => self.delete_stream(&stream, cx),
            Request::StreamPurge { stream, filter, seq, keep } => {
                self.purge_stream(now, &stream, filter.as_deref(), seq, keep, cx)
            }
            Request::StreamSnapshot { stream, asked } => self.snapshot_stream(now, &stream, asked, cx),
            Request::StreamRestore { config } => self.restore_stream(now, *config, cx),
            Request::StreamNames { subject, offset } => {
                Ok(self.stream_names_page(subject.as_deref(), offset))
            }
            Request::StreamList { subject, offset } => Ok(self.stream_list_page(subject.as_deref(), offset)),
            Request::MessageGet { stream, by } => match self.find_message(cx.txn(), &stream, &by) {
                Ok((stream, seq)) => {
                    let message = keep::read_message(&stream.config, &stream.bodies, cx.txn(), seq)?;
                    Ok(Response::Message(Box::new(message)))
                }
                Err(error) => Err(error),
            },
            Request::DirectGet { stream, get } => return self.direct_get(&stream, &reply, &get, cx),
            Request::MessageDelete { stream, seq } => self.delete_message(now, &stream, seq, cx),
            Request::ConsumerCreate { stream, config, action, pedantic } => {
                self.create_consumer(now, &stream, *config, action, pedantic, cx)
            }
            Request::ConsumerInvalid { stream, num_replicas, why } => {
                // An error in the replicas or the stream is reported first.
                self.check_replicas(num_replicas).and_then(|()| self.stream_of(&stream)).and(Err(why))
            }
            Request::ConsumerInfo { stream, consumer } => self.describe_consumer(&stream, &consumer),
            Request::ConsumerPause { stream, consumer, pause_until } => {
                self.pause_consumer(now, &stream, &consumer, pause_until, cx)
            }
            Request::ConsumerReset { stream, consumer, seq } => {
                self.reset_consumer(now, &stream, &consumer, seq, cx)
            }
            Request::ConsumerUnpin { stream, consumer, group } => {
                self.unpin_consumer(now, &stream, &consumer, &group, cx)
            }
            Request::ConsumerDelete { stream, consumer } => self.remove_consumer(now, &stream, &consumer, cx),
            Request::ConsumerNames { stream, offset } => self.consumer_names_page(&stream, offset),
            Request::ConsumerList { stream, offset } => self.consumer_list_page(&stream, offset),
        };

        // The response to an account info request does not count that request itself.
        self.api.total += u64::from(is_counted);
        self.api.errors += u64::from(result.is_err());
        cx.emit(Output::Reply { to: reply, response: result.unwrap_or_else(Response::Failed) });
        Ok(())
    }

    pub(super) fn stream_of(&self, stream: &str) -> Result<(Arc<str>, &Stream), ApiError> {
        let (name, stream) = self.streams.get_key_value(stream).ok_or_else(stream_not_found)?;
        Ok((name.clone(), stream))
    }
}
