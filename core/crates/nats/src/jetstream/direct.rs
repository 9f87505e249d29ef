//! Direct gets: any replica can answer them. The responses are the messages themselves, without JSON.
//!
//! ```text
//!  seq, next_by_subj, start_time   ─► one message, or a batch of matching messages that starts there
//!  last_by_subj                    ─► one message
//!  multi_last                      ─► the last message of every subject, as of a sequence or a time
//! ```
//!
//! After a batch, a status tells the client where to continue. One response has at most [`BATCH_MAX`] messages and
//! [`BYTES_MAX`] bytes. If the stream does not exist or does not allow direct gets, the request has no responders.

use super::api::{MessageBy, MessageGet};
use super::log::Filters;
use super::stream::Stream;
use super::{Input, JetStream, Output, Response, StoredMessage, keep};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::wire::header_block::HeaderBlock;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::subject::Filter;

/// Maximum number of messages in one response, and of subjects that a request can match.
const BATCH_MAX: usize = 1024;
/// Maximum size of one response in bytes. The message that exceeds it is the last one.
const BYTES_MAX: u64 = 64 << 20;

/// The response to a direct get: a message.
#[derive(Clone, PartialEq, Debug)]
pub struct DirectMessage {
    pub stream: String,
    pub message: StoredMessage,
    /// Its place in a batch.
    pub place: Option<DirectPlace>,
    /// Whether the client wants no headers.
    pub no_hdr: bool,
}

/// The place of a message in a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DirectPlace {
    /// The number of messages that follow.
    pub num_pending: u64,
    /// The sequence of the previous message; 0 for the first one.
    pub last_seq: u64,
}

/// A status that is sent instead of a message, or after the last message of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectStatus {
    NotFound,
    /// No subject has a message.
    NoResults,
    /// Too many subjects have a message.
    TooManyResults,
    /// The request does not say which message it wants.
    EmptyRequest,
    /// The request has fields that exclude each other.
    BadRequest,
    /// The request cannot be parsed.
    MalformedRequest,
    /// The end of a batch.
    EndOfBatch {
        /// The number of matching messages after the batch.
        num_pending: u64,
        /// The sequence of the last message in the batch.
        last_seq: u64,
        /// The sequence up to which messages were considered.
        up_to_seq: Option<u64>,
    },
}

impl DirectStatus {
    /// The status code.
    #[must_use]
    pub const fn code(&self) -> u16 {
        match self {
            Self::NotFound | Self::NoResults => 404,
            Self::TooManyResults => 413,
            Self::EmptyRequest | Self::BadRequest | Self::MalformedRequest => 408,
            Self::EndOfBatch { .. } => 204,
        }
    }

    /// The description in the status line.
    #[must_use]
    pub const fn description(&self) -> &'static str {
        match self {
            Self::NotFound => "Message Not Found",
            Self::NoResults => "No Results",
            Self::TooManyResults => "Too Many Results",
            Self::EmptyRequest => "Empty Request",
            Self::BadRequest => "Bad Request",
            Self::MalformedRequest => "Malformed Request",
            Self::EndOfBatch { .. } => "EOB",
        }
    }

    #[must_use]
    pub fn headers(&self) -> Headers {
        let mut headers = Headers::default();
        if let Self::EndOfBatch { num_pending, last_seq, up_to_seq } = self {
            headers.append("Nats-Num-Pending", &num_pending.to_string());
            headers.append("Nats-Last-Sequence", &last_seq.to_string());
            if let Some(up_to_seq) = up_to_seq {
                headers.append("Nats-UpTo-Sequence", &up_to_seq.to_string());
            }
        }
        headers
    }
}

impl DirectMessage {
    /// The headers that are sent: those of the message, its stream, subject, sequence and time, and its place in the batch.
    #[must_use]
    pub fn headers(&self) -> HeaderBlock {
        if self.no_hdr {
            return HeaderBlock::NONE;
        }

        let StoredMessage { seq, subject, headers, stored_at, .. } = &self.message;
        let seq = seq.to_string();
        let at = stored_at.rfc3339();
        let numbers = self.place.map(|place| (place.num_pending.to_string(), place.last_seq.to_string()));

        let mut added = vec![
            ("Nats-Stream", self.stream.as_str()),
            ("Nats-Subject", subject),
            ("Nats-Sequence", &seq),
            ("Nats-Time-Stamp", &at),
        ];
        if let Some((num_pending, last_seq)) = &numbers {
            added.extend([("Nats-Num-Pending", num_pending.as_str()), ("Nats-Last-Sequence", last_seq)]);
        }

        let mut headers = headers.clone();
        headers.append_all(&added);
        headers
    }
}

/// The single message that a request asks for.
fn one_message(get: &MessageGet) -> Result<MessageBy, DirectStatus> {
    let MessageGet { seq, last_by_subj, next_by_subj, start_time, .. } = get;
    let is_last = !last_by_subj.is_empty();
    if *seq == 0 && !is_last && next_by_subj.is_empty() && start_time.is_none() {
        return Err(DirectStatus::EmptyRequest);
    }
    if get.batch > 0 || !get.multi_last.is_empty() || (*seq > 0 && start_time.is_some()) {
        return Err(DirectStatus::BadRequest);
    }
    if is_last && (*seq > 0 || !next_by_subj.is_empty() || start_time.is_some()) {
        return Err(DirectStatus::BadRequest);
    }

    Ok(if is_last {
        MessageBy::LastBySubject(last_by_subj.clone())
    } else if let Some(start) = start_time {
        let subject = (!next_by_subj.is_empty()).then(|| next_by_subj.clone());
        MessageBy::NextByTime { subject, start: *start }
    } else if next_by_subj.is_empty() {
        MessageBy::Seq(*seq)
    } else {
        MessageBy::NextBySubject { subject: next_by_subj.clone(), seq: *seq }
    })
}

/// The messages that were found for a request.
struct Found {
    seqs: Vec<u64>,
    /// The number of matching messages, including those that are not in the response.
    total: u64,
    up_to_seq: Option<u64>,
}

impl JetStream {
    /// Sends the messages that `get` selects from the stream `name` to `reply`. A status follows the end of a batch.
    pub(super) fn direct_get(
        &self,
        name: &str,
        reply: &str,
        get: &MessageGet,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let txn = cx.txn();
        let mut send_response = |response| cx.emit(Output::Reply { to: reply.to_owned(), response });
        let Some(stream) = self.direct_responder(name) else {
            send_response(Response::NoResponders { subject: format!("$JS.API.DIRECT.GET.{name}") });
            return Ok(());
        };

        let name = stream.config.name.as_str();
        let is_batch = get.batch > 0 || !get.multi_last.is_empty();
        let found = if get.multi_last.is_empty() {
            self.find(txn, name, stream, get)
        } else {
            last_of_each(txn, stream, get)
        };
        let found = match found {
            Ok(found) => found,
            Err(status) => {
                send_response(Response::DirectStatus(status));
                return Ok(());
            }
        };

        let Found { seqs, total, up_to_seq } = found;
        let bytes_max = if get.max_bytes == 0 { BYTES_MAX } else { get.max_bytes.min(BYTES_MAX) };
        let mut num_pending = total;
        let mut last_seq = 0;
        let mut bytes = 0;
        for seq in seqs {
            if bytes >= bytes_max {
                break;
            }
            num_pending -= 1;
            let message = keep::read_message(&stream.config, &stream.bodies, cx.txn(), seq)?;
            bytes += (message.subject.len() + message.headers.len() + message.payload.len()) as u64;
            let place = is_batch.then_some(DirectPlace { num_pending, last_seq });
            let message = DirectMessage { stream: name.to_owned(), message, place, no_hdr: get.no_hdr };
            cx.emit(Output::Reply { to: reply.to_owned(), response: Response::Direct(Box::new(message)) });
            last_seq = seq;
        }

        if is_batch {
            let status = DirectStatus::EndOfBatch { num_pending, last_seq, up_to_seq };
            cx.emit(Output::Reply { to: reply.to_owned(), response: Response::DirectStatus(status) });
        }
        Ok(())
    }

    /// The stream with this name, or else a mirror of it with `mirror_direct`.
    fn direct_responder(&self, name: &str) -> Option<&Stream> {
        let own = self.streams.get(name).filter(|stream| stream.config.allow_direct && !stream.is_closed);
        let responds_for_origin = |stream: &&Stream| {
            let has_origin = stream.config.mirror.as_ref().is_some_and(|origin| origin.name == name);
            has_origin && stream.config.mirror_direct && !stream.is_closed
        };
        own.or_else(|| self.streams.values().find(responds_for_origin))
    }

    /// Finds one message, or a batch that starts with it.
    fn find(
        &self,
        txn: &dyn ReadTxn,
        name: &str,
        stream: &Stream,
        get: &MessageGet,
    ) -> Result<Found, DirectStatus> {
        let single = |seq| Found { seqs: vec![seq], total: 1, up_to_seq: None };
        if get.batch == 0 {
            let found = self.find_message(txn, name, &one_message(get)?);
            return found.map(|(_, seq)| single(seq)).map_err(|_| DirectStatus::NotFound);
        }

        let log = &stream.log;
        let first = one_message(&MessageGet { batch: 0, ..get.clone() })?;
        let (subject, from) = match first {
            MessageBy::LastBySubject(_) => return Err(DirectStatus::BadRequest),
            MessageBy::Seq(seq) => (None, Some(seq)),
            MessageBy::NextBySubject { subject, seq } => (Some(subject), Some(seq)),
            MessageBy::NextByTime { subject, start } => (subject, log.first_since(start)),
        };
        let filter = subject.map(|subject| Filter::parse(&subject)).transpose();
        let filters = filter.map_err(|_| DirectStatus::NotFound)?;
        let filters = filters.map_or_else(Filters::default, |filter| Filters::new(vec![filter]));

        let mut next = from.and_then(|from| log.next_matching(txn, &filters, from));
        let total = next.map_or(0, |from| log.count_matching(txn, &filters, from));
        let mut seqs = Vec::new();
        let max = usize::try_from(get.batch).unwrap_or(BATCH_MAX).min(BATCH_MAX);
        while let Some(seq) = next
            && seqs.len() < max
        {
            seqs.push(seq);
            next = log.next_matching(txn, &filters, seq + 1);
        }
        if seqs.is_empty() { Err(DirectStatus::NotFound) } else { Ok(Found { seqs, total, up_to_seq: None }) }
    }
}

/// The last message of every subject, as of a sequence or a time.
fn last_of_each(txn: &dyn ReadTxn, stream: &Stream, get: &MessageGet) -> Result<Found, DirectStatus> {
    let log = &stream.log;
    let has_other_fields = !get.last_by_subj.is_empty() || !get.next_by_subj.is_empty();
    let has_two_bounds = get.up_to_seq > 0 && get.up_to_time.is_some();
    if has_other_fields || has_two_bounds {
        return Err(DirectStatus::BadRequest);
    }

    let up_to_seq = match get.up_to_time {
        Some(time) => log.first_since(time).map_or(log.last_seq(), |seq| seq - 1),
        None if get.up_to_seq > log.last_seq() => return Err(DirectStatus::NoResults),
        None if get.up_to_seq > 0 => get.up_to_seq,
        None => log.last_seq(),
    };

    let filters: Filters = get.multi_last.iter().filter_map(|subject| Filter::parse(subject).ok()).collect();

    // No subject was valid. An empty set of filters would match everything.
    if filters.is_everything() {
        return Err(DirectStatus::NoResults);
    }
    let last = log.by_subject(txn, &filters, |last: &mut Option<u64>, seq| {
        if seq <= up_to_seq {
            *last = (*last).max(Some(seq));
        }
    });
    let mut seqs: Vec<u64> = last.into_values().flatten().filter(|seq| *seq >= get.seq).collect();
    if seqs.len() > BATCH_MAX {
        return Err(DirectStatus::TooManyResults);
    }
    if seqs.is_empty() {
        return Err(DirectStatus::NoResults);
    }

    seqs.sort_unstable();
    let total = seqs.len() as u64;
    if get.batch > 0 {
        seqs.truncate(usize::try_from(get.batch).unwrap_or(BATCH_MAX));
    }
    Ok(Found { seqs, total, up_to_seq: Some(up_to_seq) })
}
