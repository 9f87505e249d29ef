//! The marks of a response to a query. Each says that the rows may not be what the stream gives.

use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use cloudlysis_proto::query::{GetResponse, ListResponse, WatchResponse};
use serde_json::Value;

const INCOMPLETE_HEADER: HeaderName = HeaderName::from_static("cloudlysis-incomplete");
const INCLUDES_ERASED_HEADER: HeaderName = HeaderName::from_static("cloudlysis-includes-erased");

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Marks {
    /// The view does not have the position that the client has asked for.
    pub(super) is_behind: bool,
    /// An event is missing, because it is a dead letter.
    pub(super) is_incomplete: bool,
    /// The rows still have the effect of erased events.
    pub(super) includes_erased: bool,
}

impl Marks {
    pub(super) const fn of_row(row: &GetResponse) -> Self {
        Self { is_behind: row.stale, is_incomplete: row.incomplete, includes_erased: row.includes_erased }
    }

    pub(super) const fn of_page(page: &ListResponse) -> Self {
        Self { is_behind: page.stale, is_incomplete: page.incomplete, includes_erased: page.includes_erased }
    }

    pub(super) const fn of_changes(changes: &WatchResponse) -> Self {
        Self { is_behind: false, is_incomplete: changes.incomplete, includes_erased: changes.includes_erased }
    }

    /// The fields of a body that are true. `stale` covers both kinds of old rows, so that earlier clients notice each.
    pub(super) fn fields(self) -> impl Iterator<Item = &'static str> {
        let all = [
            ("includes_erased", self.includes_erased),
            ("incomplete", self.is_incomplete),
            ("stale", self.is_behind || self.includes_erased),
        ];
        all.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| name)
    }

    pub(super) fn to_json(self) -> Value {
        self.fields().map(|name| (name, true)).collect()
    }

    /// Whether a response gets a header.
    pub(super) const fn has_header(self) -> bool {
        self.is_incomplete || self.includes_erased
    }

    pub(super) fn add_headers(self, mut response: Response) -> Response {
        let all = [(INCOMPLETE_HEADER, self.is_incomplete), (INCLUDES_ERASED_HEADER, self.includes_erased)];
        for (name, _) in all.into_iter().filter(|(_, is_set)| *is_set) {
            response.headers_mut().insert(name, HeaderValue::from_static("true"));
        }
        response
    }
}
