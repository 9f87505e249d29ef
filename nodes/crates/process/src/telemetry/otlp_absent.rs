//! Replaces `otlp.rs` in a binary without the feature `otlp`. Spans are not exported, and a configured export is an error.

use cloudlysis_core::wire::context::TraceParent;
use tracing::Span;
use tracing_subscriber::{Layer, Registry};

/// An exporter that exports nothing.
#[derive(Debug, Default)]
pub struct Export;

impl Export {
    /// Always returns an error.
    ///
    /// # Errors
    /// Always, because the feature is missing.
    pub(super) fn start(_service: &str) -> Result<Self, String> {
        Err("this binary was built without the feature `otlp`".to_owned())
    }

    pub(super) fn layer(&self) -> Option<Box<dyn Layer<Registry> + Send + Sync>> {
        None
    }

    /// Does nothing, because there are no spans to export.
    pub async fn end(self) {}
}

pub(super) const fn set_parent(_span: &Span, _parent: &TraceParent) {}

pub(super) const fn traceparent(_span: &Span) -> Option<TraceParent> {
    None
}
