//! The request of an operator, as every handler gets it.
//!
//! A handler parses the parts that it needs. With axum's extractors, each handler would have a signature of its own, and the
//! router would be compiled for each.

use crate::admin::fields;
use axum::body::Bytes;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Query};
use axum::http::{HeaderMap, Uri};
use cloudlysis_core::source::exact;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::body;
use cloudlysis_process::context::{self, TENANT_HEADER};
use serde::de::DeserializeOwned;
use std::borrow::Cow;

const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The decoded parameters of a route, in their order.
pub(super) type Parameters = Result<Path<Vec<String>>, PathRejection>;

pub(super) struct Request {
    parameters: Parameters,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
}

impl Request {
    pub(super) const fn new(parameters: Parameters, uri: Uri, headers: HeaderMap, body: Bytes) -> Self {
        Self { parameters, uri, headers, body }
    }

    /// The parameters of a route that has `N` of them.
    pub(super) fn path<const N: usize>(&self) -> Result<[&str; N], AdminError> {
        let invalid = |detail: String| AdminError::new(Kind::Invalid, "invalid_path", detail);
        let Path(parameters) = self.parameters.as_ref().map_err(|error| invalid(error.body_text()))?;

        let parameters =
            parameters.as_array::<N>().ok_or_else(|| invalid(format!("expected {N} parameters")))?;
        Ok(parameters.each_ref().map(String::as_str))
    }

    /// The only parameter of the route.
    pub(super) fn id(&self) -> Result<&str, AdminError> {
        self.path().map(|[id]| id)
    }

    pub(super) fn query<T: DeserializeOwned>(&self) -> Result<T, AdminError> {
        let Query(query) = Query::try_from_uri(&self.uri)
            .map_err(|error| AdminError::new(Kind::Invalid, "invalid_query", error.body_text()))?;
        Ok(query)
    }

    /// Parses the body. An empty body means an empty object.
    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T, AdminError> {
        body::object(self.exact_body()?, "").map_err(invalid_body)
    }

    /// Refuses numbers that parsing would change. A body that is not UTF-8 is left to the parser.
    fn exact_body(&self) -> Result<&[u8], AdminError> {
        let body: &[u8] = if self.body.is_empty() { b"{}" } else { &self.body };
        if let Ok(text) = str::from_utf8(body) {
            exact::check_json("", text).map_err(|error| invalid_body(error.to_string()))?;
        }
        Ok(body)
    }

    pub(super) const fn headers(&self) -> &HeaderMap {
        &self.headers
    }

    fn header(&self, name: &str, field: &str) -> Result<Option<&str>, AdminError> {
        let text = self.headers.get(name).map(|value| value.to_str());
        fields::parsed(field, text.transpose())
    }

    pub(super) fn tenant(&self) -> Result<Option<TenantId>, AdminError> {
        self.header(TENANT_HEADER, "tenant_id")?.map(fields::tenant).transpose()
    }

    pub(super) fn tenant_or_default(&self) -> Result<TenantId, AdminError> {
        Ok(self.tenant()?.unwrap_or_else(TenantId::default_tenant))
    }

    pub(super) fn idempotency_key(&self) -> Result<Option<Cow<'_, str>>, AdminError> {
        Ok(self.header(IDEMPOTENCY_KEY, "idempotency_key")?.map(context::idempotency_key))
    }
}

fn invalid_body(detail: String) -> AdminError {
    AdminError::new(Kind::Invalid, "invalid_body", detail)
}
