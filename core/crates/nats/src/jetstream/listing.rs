//! Pages of streams and consumers, and the account information.

use super::api::{AccountInfo, Page, Paging, Storage, StreamInfo};
use super::requests::ApiResult;
use super::stream::Stream;
use super::{JetStream, Response};
use cloudlysis_machine::wire::subject::Filter;
use std::sync::Arc;

/// Maximum number of names in one response.
const NAMES_PER_PAGE: u64 = 1024;
/// Maximum number of descriptions in one response.
const INFOS_PER_PAGE: u64 = 256;
/// The API level that the server announces. Clients use fast batches only from level 4 on.
pub const API_LEVEL: u8 = 4;

/// One page of items. An offset after the end gives an empty page.
pub(super) fn page<T>(all: impl Iterator<Item = T>, offset: u64, limit: u64) -> Page<T> {
    let mut total = 0;
    let mut items = Vec::new();
    for item in all {
        if total >= offset && (items.len() as u64) < limit {
            items.push(item);
        }
        total += 1;
    }
    Page { paging: Paging { total, offset: offset.min(total), limit }, items }
}

impl JetStream {
    /// The streams that capture a subject; without a subject, all streams.
    fn capturing<'s>(&'s self, subject: Option<&str>) -> impl Iterator<Item = (&'s Arc<str>, &'s Stream)> {
        // As on the original server, an invalid subject is ignored.
        let filter = subject.and_then(|subject| Filter::parse(subject).ok());
        self.streams.iter().filter(move |(_, stream)| {
            filter.as_ref().is_none_or(|filter| stream.overlaps(std::slice::from_ref(filter)))
        })
    }

    pub(super) fn stream_names_page(&self, subject: Option<&str>, offset: u64) -> Response {
        let names = self.capturing(subject).map(|(name, _)| name.to_string());
        Response::StreamNames(page(names, offset, NAMES_PER_PAGE))
    }

    pub(super) fn stream_list_page(&self, subject: Option<&str>, offset: u64) -> Response {
        let Page { paging, items } = page(self.capturing(subject), offset, INFOS_PER_PAGE);
        let items = items.into_iter().map(|(_, stream)| self.info(stream)).collect();
        Response::Streams(Page { paging, items })
    }

    pub(super) fn consumer_names_page(&self, stream: &str, offset: u64) -> ApiResult {
        let (_, stream) = self.stream_of(stream)?;
        let names = stream.consumers.keys().map(ToString::to_string);
        Ok(Response::ConsumerNames(page(names, offset, NAMES_PER_PAGE)))
    }

    pub(super) fn consumer_list_page(&self, stream: &str, offset: u64) -> ApiResult {
        let (_, stream) = self.stream_of(stream)?;
        let Page { paging, items } = page(stream.consumers.iter(), offset, INFOS_PER_PAGE);
        let now = self.clock.unwrap_or_default();
        let items = items.into_iter().map(|(name, consumer)| consumer.info(stream, name, now)).collect();
        Ok(Response::Consumers(Page { paging, items }))
    }

    /// The current description of a stream.
    pub(super) fn info(&self, stream: &Stream) -> StreamInfo {
        let mut info = stream.info(self.clock.map(|now| now.wall));
        if !stream.upstreams.is_empty() {
            (info.mirror, info.sources) = self.source_infos(stream);
        }
        info
    }

    pub(super) fn account_info(&self) -> AccountInfo {
        AccountInfo {
            memory: self.used_bytes(Storage::Memory),
            storage: self.used_bytes(Storage::File),
            reserved_memory: self.reserved_bytes(Storage::Memory),
            reserved_storage: self.reserved_bytes(Storage::File),
            streams: self.streams.len() as u64,
            consumers: self.streams.values().map(|stream| stream.consumers.len() as u64).sum(),
            limits: self.account.limits,
            api: super::api::AccountApi { level: API_LEVEL, ..self.api },
        }
    }
}
