//! Mirrors and sources whose origin is in another account.
//!
//! The origin belongs to another machine. The server decides whether it may be read, and passes the messages on:
//!
//! ```text
//!  take_external_origins ─► is_behind ─► read_origin (reads the origin) ─► store_copies ─► settle_origin
//! ```
//!
//! The copies and their positions are the same as for an origin in the same account.
//!
//! Limits: one read has at most `deliveries_per_step_max` messages, and ends after [`READ_BYTES_MAX`].

use super::selection::{Progress, unreachable};
use super::{CopyOutcome, Scanned, Upstream};
use crate::jetstream::api::{ApiError, External, SourceConsumer};
use crate::jetstream::error::stream_not_found;
use crate::jetstream::stream::Stream;
use crate::jetstream::stream_config::origins::check_retention;
use crate::jetstream::{Input, JetStream, Output, StoredMessage, keep};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use std::sync::Arc;

const READ_BYTES_MAX: usize = 8 << 20;

/// What a stream knows about its origin in another account.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Remote {
    pub(super) lag: u64,
    /// Why the origin cannot be read.
    pub(super) error: Option<ApiError>,
    /// Whether the last copy did not fit.
    is_blocked: bool,
}

/// A mirror or a source with an origin in another account. It is valid until the origins change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ExternalOrigin {
    /// The copying stream, and the index of this origin in it.
    stream: Arc<str>,
    index: usize,
    is_mirror: bool,
    /// The name of the origin.
    name: String,
    prefixes: External,
    /// The filter, if there is exactly one.
    filter: Option<String>,
    consumer: Option<SourceConsumer>,
}

impl ExternalOrigin {
    /// The subject of the request by which the original server would create or reset a consumer of the origin, and the part of it
    /// after the prefix.
    pub(crate) fn request(&self) -> (String, String) {
        let consumer = if self.is_mirror { "JS_MIRROR" } else { "JS_SRC" };
        let call = match (&self.consumer, &self.filter) {
            (Some(existing), _) => format!("CONSUMER.RESET.{}.{}", self.name, existing.name),
            (None, None) => format!("CONSUMER.CREATE.{}", self.name),
            (None, Some(filter)) => format!("CONSUMER.CREATE.{}.{consumer}.{filter}", self.name),
        };
        (format!("{}.{call}", self.prefixes.api), call)
    }

    /// A subject like the one to which that consumer would deliver.
    pub(crate) fn deliver_subject(&self) -> String {
        if let Some(consumer) = &self.consumer {
            return consumer.deliver_subject.clone();
        }

        let prefix = if self.prefixes.deliver.is_empty() { "$JS" } else { &self.prefixes.deliver };
        let kind = if self.is_mirror { "M" } else { "S" };
        format!("{prefix}.{kind}.copies")
    }

    /// The error that the copying stream reports if the origin cannot be reached.
    pub(crate) fn unreachable(&self, why: String) -> ApiError {
        unreachable(self.is_mirror, why)
    }
}

/// The next messages of an origin.
#[derive(Debug)]
pub(crate) struct Copies {
    identity: String,
    messages: Vec<StoredMessage>,
    /// Set if the origin has no more messages.
    end: Option<Scanned>,
    /// The number of messages to copy, including these.
    lag: u64,
}

impl JetStream {
    /// All origins in other accounts, if they may have changed since the last call.
    pub(crate) fn take_external_origins(&mut self) -> Option<Vec<ExternalOrigin>> {
        if !std::mem::take(&mut self.have_origins_changed) {
            return None;
        }

        let mut origins = Vec::new();
        for (name, stream) in &self.streams {
            for (index, upstream) in stream.upstreams.iter().enumerate() {
                origins.extend(upstream.external_origin(name, index));
            }
        }
        Some(origins)
    }

    fn upstream_of(&self, external: &ExternalOrigin) -> Option<(&Stream, &Upstream)> {
        let stream = self.streams.get(&external.stream)?;
        Some((stream, stream.upstreams.get(external.index)?))
    }

    fn remote_mut(&mut self, external: &ExternalOrigin) -> Option<&mut Remote> {
        let stream = self.streams.get_mut(&external.stream)?;
        Some(&mut stream.upstreams.get_mut(external.index)?.remote)
    }

    /// Whether `owner`, the machine of the other account, may have messages that are not copied yet.
    ///
    /// # Errors
    /// If it has no such stream, or one that cannot be copied.
    pub(crate) fn is_behind(&self, external: &ExternalOrigin, owner: &Self) -> Result<bool, ApiError> {
        // A machine does not know the positions of its consumers before its first input.
        if owner.clock.is_none() {
            return Ok(false);
        }

        let origin = owner.streams.get(external.name.as_str()).ok_or_else(stream_not_found)?;
        let Some((stream, upstream)) = self.upstream_of(external) else { return Ok(false) };
        check_retention(&upstream.source, &origin.config)?;

        let selection = upstream.select(origin)?;
        Ok(!stream.is_closed && !selection.is_paused() && upstream.scanned != selection.end())
    }

    /// Notes why an origin cannot be read, or that it can.
    pub(crate) fn set_origin_error(&mut self, external: &ExternalOrigin, error: Option<ApiError>) {
        if let Some(remote) = self.remote_mut(external) {
            remote.error = error;
        }
    }

    /// Reads the next messages of an origin. `txn` has the rows of `owner`.
    pub(crate) fn read_origin(
        &self,
        external: &ExternalOrigin,
        owner: &Self,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Copies>, Halt> {
        let Some((stream, upstream)) = self.upstream_of(external) else { return Ok(None) };
        let Some(origin) = owner.streams.get(external.name.as_str()) else { return Ok(None) };
        let Ok(selection) = upstream.select(origin) else { return Ok(None) };

        let mut next = upstream.next(&stream.log, selection);
        let lag = selection.lag(next);
        let mut copies = Copies { identity: origin.identity(), messages: Vec::new(), end: None, lag };

        // A full stream is tried often, so only one message is read for it.
        let count_max = if upstream.remote.is_blocked { 1 } else { self.limits.deliveries_per_step_max };
        let mut bytes = 0;
        while copies.messages.len() < count_max && bytes < READ_BYTES_MAX {
            let Some(seq) = selection.first(txn, next) else {
                copies.end = Some(selection.end());
                break;
            };
            let message = keep::read_message(&origin.config, &origin.bodies, txn, seq)?;
            bytes += message.headers.len() + message.payload.len();
            copies.messages.push(message);
            next = seq + 1;
        }

        origin.log.check_reads()?;
        Ok(Some(copies))
    }

    /// Stores copies until one does not fit.
    pub(crate) fn store_copies(
        &mut self,
        now: Now,
        external: &ExternalOrigin,
        copies: Copies,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Progress, Halt> {
        let ExternalOrigin { stream, index, .. } = external;
        let count = copies.messages.len();
        let mut copied = Vec::with_capacity(count);
        for message in copies.messages {
            let seq = message.seq;
            let outcome = self.copy(now, stream, *index, copies.identity.clone(), message, cx);
            if matches!(outcome, CopyOutcome::NoCapacity) {
                break;
            }
            copied.push(seq);
        }

        let is_blocked = copied.len() < count;
        let mut lag = copies.lag.saturating_sub(copied.len() as u64);
        let mut last = copied.last().copied().unwrap_or(0);
        if let Some(end) = copies.end.filter(|_| !is_blocked) {
            self.finish_copying(now, stream, *index, end, cx);
            lag = 0;
            last = end.to_seq;
        }
        if let Some(remote) = self.remote_mut(external) {
            *remote = Remote { lag, error: None, is_blocked };
        }

        self.check_reads()?;
        Ok(Progress { copied, last })
    }

    /// Tells the owner of an origin how far it has been copied.
    pub(crate) fn settle_origin(
        &mut self,
        now: Now,
        external: &ExternalOrigin,
        progress: &Progress,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let consumer = external.consumer.as_ref().map(|consumer| consumer.name.as_str());
        self.settle_copied(now, &external.name, consumer, progress, cx);
        self.check_reads()
    }
}

impl Upstream {
    /// `None` if the origin is in the same account.
    fn external_origin(&self, stream: &Arc<str>, index: usize) -> Option<ExternalOrigin> {
        let prefixes = self.source.external.clone()?;
        let filter = match &self.source.subject_transforms[..] {
            [only] => &only.src,
            _ => &self.source.filter_subject,
        };
        Some(ExternalOrigin {
            stream: stream.clone(),
            index,
            is_mirror: self.is_mirror,
            name: self.source.name.clone(),
            prefixes,
            filter: Some(filter.clone()).filter(|filter| !filter.is_empty()),
            consumer: self.source.consumer.clone(),
        })
    }
}
