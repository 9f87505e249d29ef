//! Exports spans over OTLP, as gRPC, to the collector in `OTEL_EXPORTER_OTLP_ENDPOINT`. Needs the feature `otlp`.
//!
//! The OpenTelemetry SDK reads the standard variables for headers, timeouts, batches, resource attributes and the
//! sampler (`OTEL_TRACES_SAMPLER`). By default, traces that begin here are sampled, and for other traces the caller
//! decides. A thread of the SDK sends spans in batches. If the collector is too slow, spans are dropped. Other work never
//! waits for the export.
//!
//! Not here: metrics (available at `/metrics`), logs (written to standard error), and TLS to the collector.

use super::traces::TARGET;
use cloudlysis_core::wire::context::TraceParent;
use opentelemetry::trace::{
    SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState, TracerProvider,
};
use opentelemetry::{Context, Key};
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::resource::{EnvResourceDetector, Resource, ResourceDetector};
use opentelemetry_sdk::trace::SdkTracerProvider;
use std::time::Duration;
use tracing::Span;
use tracing::level_filters::LevelFilter;
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::{Layer, Registry};

/// How long a process waits at its end until the last spans are exported.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The exporter. By default it exports nothing.
#[derive(Debug, Default)]
pub struct Export(Option<SdkTracerProvider>);

impl Export {
    /// Starts to export to the configured collector. `service` is the name of the service if the environment has no other.
    ///
    /// # Errors
    /// If the exporter cannot be created.
    pub(super) fn start(service: &str) -> Result<Self, String> {
        let exporter = SpanExporter::builder().with_tonic().build().map_err(|error| error.to_string())?;
        let resource = Resource::builder();
        let resource =
            if has_service_name() { resource } else { resource.with_service_name(service.to_owned()) };
        let provider = SdkTracerProvider::builder().with_batch_exporter(exporter);
        Ok(Self(Some(provider.with_resource(resource.build()).build())))
    }

    /// The tracing layer that exports spans. It only exports those with our target, because the spans of other crates may
    /// contain secrets.
    pub(super) fn layer(&self) -> Option<Box<dyn Layer<Registry> + Send + Sync>> {
        let tracer = self.0.as_ref()?.tracer("cloudlysis");
        let layer = tracing_opentelemetry::layer()
            .with_tracer(tracer)
            .with_location(false)
            .with_threads(false)
            .with_tracked_inactivity(false)
            .with_target(false);
        Some(layer.with_filter(Targets::new().with_target(TARGET, LevelFilter::DEBUG)).boxed())
    }

    /// Waits until the last spans are exported, with a timeout.
    pub async fn end(self) {
        let Some(provider) = self.0 else { return };
        // The call blocks the thread.
        let ended =
            tokio::task::spawn_blocking(move || provider.shutdown_with_timeout(SHUTDOWN_TIMEOUT)).await;
        if !matches!(ended, Ok(Ok(()))) {
            tracing::warn!(?ended, "the last spans may not have been exported");
        }
    }
}

/// Whether the environment contains a name for the service.
fn has_service_name() -> bool {
    let name = std::env::var("OTEL_SERVICE_NAME").is_ok_and(|name| !name.is_empty());
    name || EnvResourceDetector::new().detect().get(&Key::from_static_str("service.name")).is_some()
}

/// Makes a span the child of a span in another process.
pub(super) fn set_parent(span: &Span, parent: &TraceParent) {
    if let Some(parent) = remote_context(parent) {
        // An error means that the span is not exported, but only logged.
        drop(span.set_parent(Context::new().with_remote_span_context(parent)));
    }
}

fn remote_context(parent: &TraceParent) -> Option<SpanContext> {
    // The format is `version-trace-span-flags`.
    let mut parts = parent.as_str().split('-').skip(1);
    let trace_id = TraceId::from_hex(parts.next()?).ok()?;
    let span_id = SpanId::from_hex(parts.next()?).ok()?;
    let flags = TraceFlags::new(u8::from_str_radix(parts.next()?, 16).ok()?);
    Some(SpanContext::new(trace_id, span_id, flags, true, TraceState::NONE))
}

/// The `traceparent` for children of a span. `None` if the span is not exported.
pub(super) fn traceparent(span: &Span) -> Option<TraceParent> {
    let context = span.context();
    let span = context.span();
    let span_context = span.span_context();
    let raw = format!(
        "00-{}-{}-{:02x}",
        span_context.trace_id(),
        span_context.span_id(),
        span_context.trace_flags().to_u8()
    );
    // If the span is not exported, its ids are zeros, and these are invalid.
    TraceParent::parse(&raw).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::traces;
    use cloudlysis_core::wire::context::Context as WireContext;
    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::trace::{Sampler, SpanData, SpanExporter};
    use std::sync::{Arc, Mutex};
    use tracing_subscriber::prelude::*;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    /// A collector in memory. The SDK has one too, but only with a feature that adds metrics and logs.
    #[derive(Clone, Debug, Default)]
    struct Collector(Arc<Mutex<Vec<SpanData>>>);

    impl SpanExporter for Collector {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            self.0.lock().expect("nobody panicked").extend(batch);
            Ok(())
        }
    }

    fn parent(raw: &str) -> TraceParent {
        TraceParent::parse(raw).expect("a traceparent")
    }

    /// Runs a function with an exporter, and returns the exported spans.
    fn exported(sampler: Sampler, work: impl FnOnce()) -> Vec<SpanData> {
        let collector = Collector::default();
        let provider = SdkTracerProvider::builder()
            .with_simple_exporter(collector.clone())
            .with_sampler(Sampler::ParentBased(Box::new(sampler)))
            .build();
        let export = Export(Some(provider));
        let subscriber = tracing_subscriber::registry().with(export.layer());
        tracing::subscriber::with_default(subscriber, work);
        collector.0.lock().expect("nobody panicked").clone()
    }

    fn request(context: &mut WireContext, begins_here: bool) {
        traces::record_response(&traces::request("POST", traces::COMMANDS, context, begins_here), 202);
    }

    #[test]
    fn a_traceparent_is_parsed_with_its_flags() {
        let parsed = remote_context(&parent(PARENT)).expect("a span's context");
        assert_eq!(parsed.trace_id().to_string(), "4bf92f3577b34da6a3ce929d0e0e4736");
        assert_eq!(parsed.span_id().to_string(), "00f067aa0ba902b7");
        assert!(parsed.is_sampled() && parsed.is_remote() && parsed.is_valid());
        let unsampled = remote_context(&parent(&PARENT.replace("-01", "-00"))).expect("a span's context");
        assert!(!unsampled.is_sampled());
    }

    #[test]
    fn a_request_is_a_child_of_its_caller_and_the_parent_of_later_spans() {
        let mut context = WireContext { traceparent: Some(parent(PARENT)), ..WireContext::generate("t") };
        let spans = exported(Sampler::AlwaysOff, || request(&mut context, false));
        let [span] = &spans[..] else { panic!("{spans:?}") };
        assert_eq!(span.span_context.trace_id().to_string(), "4bf92f3577b34da6a3ce929d0e0e4736");
        assert_eq!(span.parent_span_id.to_string(), "00f067aa0ba902b7");
        assert_eq!(span.name, "POST /v1/commands/{type}/{id}");
        let expected = format!("00-{}-{}-01", span.span_context.trace_id(), span.span_context.span_id());
        assert_eq!(context.traceparent, Some(parent(&expected)));
    }

    #[test]
    fn the_local_sampler_decides_about_traces_that_begin_here() {
        let generated = parent(PARENT);
        for (sampler, flags, count) in [(Sampler::AlwaysOn, "01", 1), (Sampler::AlwaysOff, "00", 0)] {
            let mut context =
                WireContext { traceparent: Some(generated.clone()), ..WireContext::generate("t") };
            let spans = exported(sampler, || request(&mut context, true));
            assert_eq!(spans.len(), count);
            let traceparent = context.traceparent.expect("a traceparent");
            assert!(
                traceparent.trace_id() != generated.trace_id() && traceparent.as_str().ends_with(flags),
                "{traceparent:?}"
            );
            assert!(spans.iter().all(|span| span.parent_span_id == SpanId::INVALID), "{spans:?}");
        }
    }

    #[test]
    fn spans_of_unsampled_traces_are_not_exported() {
        let unsampled = parent(&PARENT.replace("-01", "-00"));
        let mut context = WireContext { traceparent: Some(unsampled), ..WireContext::generate("t") };
        assert_eq!(exported(Sampler::AlwaysOn, || request(&mut context, false)), []);
        assert!(context.traceparent.is_some_and(|traceparent| traceparent.as_str().ends_with("-00")));
    }

    #[test]
    fn spans_of_other_crates_are_not_exported() {
        let spans = exported(Sampler::AlwaysOn, || {
            let span = tracing::debug_span!(target: TARGET, "own");
            span.in_scope(|| {
                tracing::error!(password = "tr0ub4dor", "an event");
                drop(tracing::info_span!("other", password = "tr0ub4dor"));
            });
        });
        assert_eq!(spans.len(), 1);
        assert!(!format!("{spans:?}").contains("tr0ub4dor"), "{spans:?}");
    }
}
