//! Creates trace spans for requests, for messages that are stored, processed or sent, and for calls to services.
//!
//! | span | kind | begin, end |
//! |---|---|---|
//! | method and route, such as `POST /v1/commands/{type}/{id}` | server | a request at the gateway, its response |
//! | `publish tenant.{tenant}.aggregate.{type}.{id}` | producer | events are sent to the broker, its response |
//! | `process <stream>` | consumer | a message is passed to a machine, its acknowledgement after the commit (`unsettled`) |
//! | `send <target>` | client, producer | an attempt to deliver an outbox entry, its response |
//! | `effect <name>` | client | an attempt to call a service, its outcome |
//!
//! These are `tracing` spans with the target [`TARGET`] and the level DEBUG. By default the log does not contain them; use
//! `RUST_LOG=info,cloudlysis::trace=debug`. The feature `otlp` can export them. If spans are neither logged nor exported,
//! their fields are not even evaluated.
//!
//! Each span is a child of the `traceparent` in its request or message. The gateway replaces the `traceparent` of a
//! command with its own span. So this span is the parent of everything that follows from the command. These later spans
//! are siblings, because machines copy the context of messages and know nothing about spans. Without a `traceparent`, a
//! span begins a new trace.
//!
//! Spans never contain payloads, headers of calls, or the contents of responses.

use cloudlysis_core::Outcome;
use cloudlysis_core::consumer::Delivery;
use cloudlysis_core::effect::{NotSent, Responded};
use cloudlysis_core::outbox::Target;
use cloudlysis_core::wire::context::{Context, TraceParent};
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::headers::{Headers, TRACEPARENT, X_CORRELATION_ID};
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use tracing::field::Empty;
use tracing::{Level, Span, debug_span};

/// The target of the spans, for filters.
pub const TARGET: &str = "cloudlysis::trace";

/// The route of commands, which is also a part of the span's name.
pub const COMMANDS: &str = "/v1/commands/{type}/{id}";
/// The route of signals.
pub const SIGNALS: &str = "/v1/signal/{saga}/{id}/{name}";

/// Whether spans are logged or exported.
pub(crate) fn is_enabled() -> bool {
    tracing::span_enabled!(target: TARGET, Level::DEBUG)
}

/// Creates the span of a request at the gateway. It also sets the span as the parent in `context`,
/// which is passed on with the request.
pub fn request(method: &str, route: &'static str, context: &mut Context, begins_here: bool) -> Span {
    let span = debug_span!(
        target: TARGET,
        parent: None,
        "request",
        otel.name = format!("{method} {route}"),
        otel.kind = "server",
        otel.status_code = Empty,
        http.request.method = method,
        http.route = route,
        http.response.status_code = Empty,
        tenant_id = Empty,
        caller = Empty,
        request_id = Empty,
        correlation_id = context.correlation_id,
        trace_id = Empty,
        aggregate = Empty,
        saga = Empty,
        id = Empty,
        command_id = Empty,
        signal_id = Empty,
    );
    if span.is_disabled() {
        return span;
    }

    // If the caller sent no trace, the one in `context` was generated here, and its parent span does not exist.
    let parent = if begins_here { None } else { context.traceparent.as_ref() };
    begin_trace(&span, parent);

    if let Some(traceparent) = super::otlp::traceparent(&span) {
        context.traceparent = Some(traceparent);
    }
    record_trace(&span, context.traceparent.as_ref());
    span
}

/// Adds the ids of a command or a signal to the span of its request, when they have been parsed.
pub fn record_ids(span: &Span, ids: [(&str, &str); 3]) {
    for (field, id) in ids {
        span.record(field, id);
    }
}

/// Adds the HTTP status of the response.
pub fn record_response(span: &Span, status: u16) {
    span.record("http.response.status_code", status);
    if status >= 500 {
        set_error(span);
    }
}

/// Creates the span for sending a message to the broker. It is a macro, because the name of a span must be a literal.
macro_rules! producer_span {
    ($operation:literal, $name:expr, $subject:ident, $headers:ident) => {{
        let span = debug_span!(
            target: TARGET,
            parent: None,
            $operation,
            otel.name = $name,
            otel.kind = "producer",
            otel.status_code = Empty,
            messaging.system = "nats",
            messaging.operation.name = $operation,
            messaging.operation.type = "send",
            messaging.destination.name = $subject,
            messaging.destination.template = Empty,
            tenant_id = Empty,
            correlation_id = $headers.get(X_CORRELATION_ID),
            trace_id = Empty,
            aggregate = Empty,
            id = Empty,
            outcome = Empty,
        );
        if !span.is_disabled() {
            record_subject(&span, $subject);
            begin_trace(&span, parent_of($headers).as_ref());
        }
        span
    }};
}

/// Creates the span for publishing events of an aggregate.
pub fn publish(subject: &str, headers: &Headers) -> Span {
    producer_span!("publish", "publish tenant.{tenant}.aggregate.{type}.{id}", subject, headers)
}

/// Creates the span for processing a message.
pub fn process(node: &'static str, stream: PlatformStream, delivery: &Delivery) -> Span {
    let span = debug_span!(
        target: TARGET,
        parent: None,
        "process",
        otel.name = format!("process {stream}"),
        otel.kind = "consumer",
        otel.status_code = Empty,
        messaging.system = "nats",
        messaging.operation.name = "process",
        messaging.operation.type = "process",
        messaging.destination.name = delivery.subject,
        messaging.destination.template = Empty,
        node,
        view = Empty,
        stream_seq = delivery.stream_seq,
        tenant_id = Empty,
        correlation_id = delivery.headers.get(X_CORRELATION_ID),
        trace_id = Empty,
        aggregate = Empty,
        id = Empty,
        outcome = Empty,
    );
    if !span.is_disabled() {
        record_subject(&span, &delivery.subject);
        begin_trace(&span, parent_of(&delivery.headers).as_ref());
    }
    span
}

/// Creates the span for sending a command from the outbox to its aggregate.
pub fn submit(command: &Command) -> Span {
    let target = Target::Aggregates.as_str();
    let span = debug_span!(
        target: TARGET,
        parent: None,
        "send",
        otel.name = format!("send {target}"),
        otel.kind = "client",
        otel.status_code = Empty,
        tenant_id = command.tenant.as_str(),
        correlation_id = command.context.correlation_id,
        trace_id = Empty,
        aggregate = command.aggregate.as_str(),
        id = command.id.as_str(),
        command_id = command.command_id.as_str(),
        outcome = Empty,
    );
    if !span.is_disabled() {
        begin_trace(&span, command.context.traceparent.as_ref());
    }
    span
}

/// Creates the span for sending a message from the outbox to the broker.
pub fn send(target: Target, subject: &str, headers: &Headers) -> Span {
    producer_span!("send", format!("send {}", target.as_str()), subject, headers)
}

/// Creates the span for an attempt to call a service.
pub fn effect(tenant: &TenantId, effect: &Name, attempt: u32, context: Option<&Context>) -> Span {
    let span = debug_span!(
        target: TARGET,
        parent: None,
        "effect",
        otel.name = format!("effect {effect}"),
        otel.kind = "client",
        otel.status_code = Empty,
        tenant_id = tenant.as_str(),
        correlation_id = context.map(|context| context.correlation_id.as_str()),
        trace_id = Empty,
        effect = effect.as_str(),
        attempt,
        outcome = Empty,
    );
    if !span.is_disabled() {
        begin_trace(&span, context.and_then(|context| context.traceparent.as_ref()));
    }
    span
}

/// Adds the outcome of a call. Only a missing answer is an error of the span, not a refusal by the service.
pub fn record_call_outcome(span: &Span, outcome: &Outcome<Responded, NotSent>) {
    span.record("outcome", super::call_outcome_name(outcome));
    if !matches!(outcome, Outcome::Done(_)) {
        set_error(span);
    }
}

/// Adds the outcome of a sent message or command. Only a missing answer is an error of the span, not a refusal.
pub fn record_outcome<T, R>(span: &Span, outcome: &Outcome<T, R>) {
    span.record("outcome", super::outcome_name(outcome));
    if matches!(outcome, Outcome::Unknown) {
        set_error(span);
    }
}

fn set_error(span: &Span) {
    span.record("otel.status_code", "ERROR");
}

/// The parent in the headers of a message.
fn parent_of(headers: &Headers) -> Option<TraceParent> {
    headers.get(TRACEPARENT).and_then(|raw| TraceParent::parse(raw.trim()).ok())
}

/// Adds the tenant and the aggregate from the subject of a message.
fn record_subject(span: &Span, subject: &str) {
    let Some(route) = Route::parse(subject) else { return };
    span.record("messaging.destination.template", template(&route));
    span.record("tenant_id", route.tenant().as_str());
    if let Route::Aggregate { kind, id, .. } = &route {
        span.record("aggregate", kind.as_str());
        span.record("id", id.as_str());
    }
}

const fn template(route: &Route) -> &'static str {
    match route {
        Route::Aggregate { .. } => "tenant.{tenant}.aggregate.{type}.{id}",
        Route::Effect { .. } => "tenant.{tenant}.effect.{effect}.{command}",
        Route::EffectResult { .. } => "tenant.{tenant}.effect_result.{effect}.{command}",
        Route::WorkflowEvent { .. } => "tenant.{tenant}.workflow_event.{saga}.{id}",
    }
}

/// Sets the parent of a span, and records its trace id.
fn begin_trace(span: &Span, parent: Option<&TraceParent>) {
    if let Some(parent) = parent {
        super::otlp::set_parent(span, parent);
    }
    record_trace(span, parent);
}

fn record_trace(span: &Span, parent: Option<&TraceParent>) {
    if let Some(parent) = parent {
        span.record("trace_id", parent.trace_id());
    }
}

#[cfg(test)]
pub(crate) mod tests {
    //! The tests of [`message_spans`](super::super::message_spans) also use [`RecordedSpans`] and [`with_spans_enabled`].

    use super::*;
    use bytes::Bytes;
    use cloudlysis_core::Token;
    use cloudlysis_core::wire::id::{CommandId, EntityId};
    use serde_json::json;
    use std::collections::BTreeMap;
    use std::fmt;
    use std::sync::{Arc, Mutex, MutexGuard};
    use tracing::Subscriber;
    use tracing::field::{Field, Visit};
    use tracing::span::{Attributes, Id, Record};
    use tracing_subscriber::layer::Context as Scope;
    use tracing_subscriber::prelude::*;
    use tracing_subscriber::{EnvFilter, Layer};

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

    type Fields = BTreeMap<String, String>;

    /// A tracing layer that stores the fields of all spans, and the number of those that have ended.
    #[derive(Clone, Default)]
    pub(crate) struct RecordedSpans(Arc<Mutex<(Vec<Fields>, usize)>>);

    impl RecordedSpans {
        fn locked(&self) -> MutexGuard<'_, (Vec<Fields>, usize)> {
            self.0.lock().expect("nobody panicked")
        }

        pub(crate) fn spans(&self) -> Vec<Fields> {
            self.locked().0.clone()
        }

        pub(crate) fn closed(&self) -> usize {
            self.locked().1
        }
    }

    struct Visitor<'f>(&'f mut Fields);

    impl Visit for Visitor<'_> {
        fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
            self.0.insert(field.name().to_owned(), format!("{value:?}").trim_matches('"').to_owned());
        }
    }

    impl<S: Subscriber> Layer<S> for RecordedSpans {
        fn on_new_span(&self, span: &Attributes<'_>, id: &Id, _: Scope<'_, S>) {
            let mut fields = Fields::from([("#".to_owned(), id.into_u64().to_string())]);
            span.record(&mut Visitor(&mut fields));
            self.locked().0.push(fields);
        }

        fn on_record(&self, id: &Id, values: &Record<'_>, _: Scope<'_, S>) {
            let span_id = id.into_u64().to_string();
            // The ids of ended spans are used again, so the last span with this id is the right one.
            let mut recorded = self.locked();
            let fields = recorded.0.iter_mut().rev().find(|fields| fields.get("#") == Some(&span_id));
            values.record(&mut Visitor(fields.expect("a span")));
        }

        fn on_close(&self, _: Id, _: Scope<'_, S>) {
            self.locked().1 += 1;
        }
    }

    fn with_filter(filter: &str, recorded: &RecordedSpans, work: impl FnOnce()) {
        let subscriber = tracing_subscriber::registry().with(recorded.clone()).with(EnvFilter::new(filter));
        tracing::subscriber::with_default(subscriber, work);
    }

    pub(crate) fn with_spans_enabled(recorded: &RecordedSpans, work: impl FnOnce()) {
        with_filter("info,cloudlysis::trace=debug", recorded, work);
    }

    fn context(traceparent: Option<&str>) -> Context {
        let traceparent = traceparent.map(|raw| TraceParent::parse(raw).expect("a traceparent"));
        Context { traceparent, correlation_id: "c-1".into(), ..Context::generate("t") }
    }

    fn tenant() -> TenantId {
        TenantId::parse("acme").expect("a tenant")
    }

    pub(crate) fn delivery(seq: u64) -> Delivery {
        Delivery {
            generation: Token { incarnation: 1, seq: 1 },
            subject: "tenant.acme.aggregate.order.o-1".into(),
            headers: context(Some(PARENT)).headers(&tenant()),
            payload: Bytes::from_static(b"a secret payload"),
            stream_seq: seq,
            stored_at_ns: 0,
            consumer_seq: seq,
            pending: 0,
            ack: format!("ack {seq}"),
        }
    }

    fn command_for_order() -> Command {
        Command {
            tenant: tenant(),
            aggregate: Name::parse("order").expect("a name"),
            id: EntityId::parse("o-1").expect("an id"),
            name: Name::parse("place").expect("a name"),
            payload: json!("a secret payload"),
            command_id: CommandId::parse("cmd-1").expect("an id"),
            context: context(Some(PARENT)),
            record_refusal: false,
            precondition: None,
            caller: None,
            read: None,
        }
    }

    /// Creates one span of each kind.
    fn create_all_spans() {
        let mut context = context(Some(PARENT));
        let message = delivery(7);
        record_response(request("POST", COMMANDS, &mut context, false).record("tenant_id", "acme"), 504);
        record_outcome::<(), ()>(&publish(&message.subject, &message.headers), &Outcome::Unknown);
        drop(process("runner", PlatformStream::AggregateEvents, &message));
        record_outcome::<(), ()>(&submit(&command_for_order()), &Outcome::Refused(()));
        record_outcome::<(), ()>(
            &send(Target::Events, &message.subject, &message.headers),
            &Outcome::Done(()),
        );
        let name = Name::parse("charge_card").expect("a name");
        let outcome = Outcome::Done(Responded::new(201, json!("a secret response")));
        record_call_outcome(&effect(&tenant(), &name, 2, Some(&context)), &outcome);
    }

    #[test]
    fn spans_identify_their_work_and_contain_no_secrets() {
        let recorded = RecordedSpans::default();
        with_spans_enabled(&recorded, create_all_spans);
        let spans = recorded.spans();

        let names: Vec<&str> = spans.iter().map(|span| span["otel.name"].as_str()).collect();
        assert_eq!(
            names,
            [
                "POST /v1/commands/{type}/{id}",
                "publish tenant.{tenant}.aggregate.{type}.{id}",
                "process AGGREGATE_EVENTS",
                "send aggregates",
                "send workflow_events",
                "effect charge_card",
            ]
        );
        for span in &spans {
            for (field, value) in [("trace_id", TRACE), ("tenant_id", "acme"), ("correlation_id", "c-1")] {
                assert_eq!(span.get(field).map(String::as_str), Some(value), "{field}: {span:?}");
            }
        }

        let outcomes: Vec<Option<&str>> =
            spans.iter().map(|span| span.get("outcome").map(String::as_str)).collect();
        let expected = [None, Some("unknown"), None, Some("refused"), Some("done"), Some("answered")];
        assert_eq!(outcomes, expected);
        let failed: Vec<bool> = spans.iter().map(|span| span.contains_key("otel.status_code")).collect();
        assert_eq!(failed, [true, true, false, false, false, false]);
        assert_eq!((spans[5]["attempt"].as_str(), spans[2]["stream_seq"].as_str()), ("2", "7"));
        assert_eq!(spans[2]["messaging.destination.template"], "tenant.{tenant}.aggregate.{type}.{id}");
        assert!(!format!("{spans:?}").contains("secret"), "{spans:?}");
    }

    #[test]
    fn spans_are_created_only_if_they_are_enabled() {
        for filter in [crate::telemetry::LOG_FILTER, "info", "warn"] {
            let recorded = RecordedSpans::default();
            with_filter(filter, &recorded, || {
                assert!(!is_enabled());
                create_all_spans();
            });
            assert_eq!(recorded.spans(), Vec::<Fields>::new(), "{filter}");
        }
    }

    #[test]
    fn the_parent_of_a_message_is_read_from_its_headers() {
        let parent_of = |name: &'static str, raw: &str| {
            let mut headers = Headers::default();
            headers.append(name, raw);
            super::parent_of(&headers).map(|parent| parent.as_str().to_owned())
        };
        assert_eq!(parent_of("traceparent", PARENT).as_deref(), Some(PARENT));
        assert_eq!(parent_of("traceparent", &format!(" {PARENT} ")).as_deref(), Some(PARENT));
        for bad in ["", "00", &PARENT.to_uppercase(), &PARENT.replace(TRACE, &"0".repeat(32))] {
            assert_eq!(parent_of("traceparent", bad), None, "{bad}");
        }
        assert_eq!(parent_of("tracestate", PARENT), None);
    }

    #[test]
    fn spans_without_a_parent_have_no_trace_id() {
        let recorded = RecordedSpans::default();
        with_spans_enabled(&recorded, || {
            let name = Name::parse("charge_card").expect("a name");
            drop(effect(&tenant(), &name, 1, None));
            drop(publish("not.ours", &Headers::default()));
        });
        for span in recorded.spans() {
            assert!(!span.contains_key("trace_id") && !span.contains_key("correlation_id"), "{span:?}");
        }
    }
}
