//! Adds the correlation id and the trace to the calls of effects, so that services can log the one and continue the other.
//!
//! If spans are exported (feature `otlp`), `traceparent` contains the span of the attempt. Otherwise it contains the parent
//! from the context of the effect. `tracestate` is copied from the context. Headers with these names in the manifest are not
//! changed, and effects without a trace get only `x-correlation-id`.

use super::otlp;
use cloudlysis_core::manifest::EffectRequest;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::headers::{TRACEPARENT, TRACESTATE, X_CORRELATION_ID};
use tracing::Span;

/// Adds `x-correlation-id`, `traceparent` and `tracestate` to a request.
pub fn add_context_headers(span: &Span, context: Option<&Context>, request: &mut EffectRequest) {
    let headers = match request {
        EffectRequest::Http(request) => &mut request.headers,
        EffectRequest::Nats(request) => &mut request.headers,
        EffectRequest::Builtin(_) | EffectRequest::Job(_) => return,
    };
    let Some(context) = context else { return };
    let has = |headers: &[(String, String)], wanted| {
        headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(wanted))
    };
    if !has(headers, X_CORRELATION_ID) {
        headers.push((X_CORRELATION_ID.to_owned(), context.correlation_id.clone()));
    }

    let Some(parent) = otlp::traceparent(span).or_else(|| context.traceparent.clone()) else { return };
    if has(headers, TRACEPARENT) {
        return;
    }
    headers.push((TRACEPARENT.to_owned(), parent.as_str().to_owned()));
    if let Some(state) = &context.tracestate
        && !has(headers, TRACESTATE)
    {
        headers.push((TRACESTATE.to_owned(), state.clone()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::manifest::{HttpRequest, NatsRequest};
    use cloudlysis_core::wire::context::TraceParent;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn context(parent: Option<&str>) -> Context {
        let traceparent = parent.map(|raw| TraceParent::parse(raw).expect("a traceparent"));
        Context { traceparent, ..Context::generate("c-1") }
    }

    fn http(headers: &[(&str, &str)]) -> EffectRequest {
        let headers = headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let url = "http://127.0.0.1/".to_owned();
        EffectRequest::Http(HttpRequest {
            method: "POST",
            url,
            headers,
            secret_headers: [].into(),
            options: Default::default(),
            body: None,
        })
    }

    fn sent(context: Option<&Context>, mut request: EffectRequest) -> Vec<(String, String)> {
        add_context_headers(&Span::none(), context, &mut request);
        match request {
            EffectRequest::Http(HttpRequest { headers, .. })
            | EffectRequest::Nats(NatsRequest { headers, .. }) => headers,
            EffectRequest::Builtin(_) | EffectRequest::Job(_) => Vec::new(),
        }
    }

    #[test]
    fn calls_contain_the_correlation_id_and_the_trace_of_their_effect() {
        let header = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let both = [header("x-correlation-id", &context(None).correlation_id), header("traceparent", PARENT)];
        assert_eq!(sent(Some(&context(Some(PARENT))), http(&[])), both);
        let subject = "svc.charge".to_owned();
        let nats = NatsRequest { subject, headers: Vec::new(), secret_headers: [].into(), body: None };
        assert_eq!(sent(Some(&context(Some(PARENT))), EffectRequest::Nats(nats)), both);
        assert_eq!(sent(Some(&context(None)), http(&[])), both[..1]);
        assert_eq!(sent(None, http(&[])), []);
    }

    #[test]
    fn headers_in_the_manifest_are_not_changed() {
        let headers = [("Traceparent", "from the manifest"), ("X-Correlation-Id", "mine")];
        let expected = headers.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(sent(Some(&context(Some(PARENT))), http(&headers)), expected);
    }
}
