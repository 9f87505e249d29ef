//! `http`, `nats`, `worker` and `builtin` of an effect: the kinds of calls, and the request that is built from a command.
//!
//! ```yaml
//! http:                                    # a request with `Idempotency-Key`
//!   method: POST
//!   url: "${var:services}/payments/charges"
//!   headers: { x-shop: "= command.tenant_id" }
//!   body: { order: = command.payload.order }
//! nats:                                    # a request to a service on our NATS server, with `Idempotency-Key`
//!   subject: "payments.charge"
//!   headers: { x-shop: "= command.tenant_id" }
//!   body: { order: = command.payload.order }
//! worker: { timeout: 2h }                  # no request: a worker takes a job
//! builtin:                                 # for development and benchmarks: no service is called
//!   status: 200
//!   body: { charge: "= 'c-' + command.payload.order" }
//!   delay_ms: 50
//! ```
//!
//! Exactly one of them is required. Each request gives a status. For a NATS service, it is the `Nats-Service-Error-Code`,
//! or 200 if there is none. A literal header may contain [secrets](super::secret). It is an error if a literal value can
//! never be sent, or if `egress` does not allow a literal target.
//!
//! Not here: the other fields of `http` ([`HttpOptions`]), the meaning of a status, and the list of allowed targets ([`Egress`](super::Egress)).

use super::address::{self, Address};
use super::egress::{self, NATS, TargetError};
use super::http_options::HttpOptions;
use super::http_parts::HttpParts;
use super::request::{
    BuiltinRequest, EffectRequest, HttpRequest, INPUTS, NatsRequest, authority, check_url,
    is_valid_header_name,
};
use super::secret::SecretHeader;
use super::worker::Worker;
use crate::program::dag::ValueTemplate;
use crate::program::reader::{Fields, Reader};
use crate::program::{self, Expected, Gas, Inputs, ProgramError};
use crate::source::exact;
use crate::source::yaml::{Node, Span, Yaml};
use cloudlysis_machine::wire::subject::Subject;
use serde_json::Value;
use std::sync::Arc;

/// The longest delay of a built-in answer, in milliseconds.
pub(super) const DELAY_MS_MAX: u64 = 60_000;

/// The methods that a request can have.
pub(super) const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];

/// Headers that the platform sets itself, or that would make the request invalid.
const RESERVED_HEADERS: [&str; 3] = ["idempotency-key", "host", "content-length"];

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Provider {
    Http { method: &'static str, url: ValueTemplate, message: Message, parts: Box<HttpParts> },
    Nats { subject: ValueTemplate, message: Message },
    Builtin { status: Option<ValueTemplate>, body: Option<ValueTemplate>, delay_ms: u64 },
    Worker(Box<Worker>),
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Message {
    headers: Vec<(String, ValueTemplate)>,
    secret_headers: Arc<[SecretHeader]>,
    body: Option<ValueTemplate>,
}

struct Filled {
    headers: Vec<(String, String)>,
    body: Option<Value>,
}

impl Provider {
    /// Reads `http`, `nats`, `worker` or `builtin` from the fields of an effect.
    pub(super) fn read(fields: &mut Fields<'_>, span: Span, reader: &mut Reader<'_>) -> Option<Self> {
        let http = fields.optional("http");
        let nats = fields.optional("nats");
        let builtin = fields.optional("builtin");
        let worker = fields.optional("worker");
        match (http, nats, builtin, worker) {
            (Some(node), None, None, None) => Self::read_http(node, reader),
            (None, Some(node), None, None) => Self::read_nats(node, reader),
            (None, None, Some(node), None) => Self::read_builtin(node, reader),
            (None, None, None, Some(node)) => Worker::read(node, reader).map(Box::new).map(Self::Worker),
            (None, None, None, None) => {
                let help = Some("add `http`, `nats`, `worker` or `builtin`".to_owned());
                reader.error(span, "the effect does not say how it is carried out".into(), help);
                None
            }
            (..) => {
                let message = "only one of `http`, `nats`, `worker` and `builtin` is allowed".to_owned();
                reader.error(span, message, None);
                None
            }
        }
    }

    pub(super) fn templates(&self) -> Vec<&ValueTemplate> {
        match self {
            Self::Http { url, message, parts, .. } => [url]
                .into_iter()
                .chain(message.templates())
                .chain(&parts.query)
                .chain(&parts.content)
                .collect(),
            Self::Nats { subject, message } => [subject].into_iter().chain(message.templates()).collect(),
            Self::Builtin { status, body, .. } => status.iter().chain(body).collect(),
            Self::Worker(worker) => worker.templates(),
        }
    }

    pub(super) fn templates_mut(&mut self) -> Vec<&mut ValueTemplate> {
        match self {
            Self::Http { url, message, parts, .. } => {
                let of_parts = parts.query.iter_mut().chain(&mut parts.content);
                [url].into_iter().chain(message.templates_mut()).chain(of_parts).collect()
            }
            Self::Nats { subject, message } => [subject].into_iter().chain(message.templates_mut()).collect(),
            Self::Builtin { status, body, .. } => status.iter_mut().chain(body).collect(),
            Self::Worker(worker) => worker.templates_mut(),
        }
    }

    fn read_http(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "http request", reader);
        let method = fields.required("method", reader).and_then(|node| read_method(node, reader));
        let url = fields.required("url", reader).and_then(|node| read_url(node, reader));
        let mut message = Message::read(&mut fields, Protocol::Http, reader);
        let (parts, bearer) = HttpParts::read(node, &mut fields, reader);
        fields.finish(reader);

        message.secret_headers = message.secret_headers.iter().cloned().chain(bearer).collect();
        Some(Self::Http { method: method?, url: url?, message, parts: Box::new(parts) })
    }

    fn read_nats(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "nats request", reader);
        let subject = fields.required("subject", reader).and_then(|node| read_subject(node, reader));
        let message = Message::read(&mut fields, Protocol::Nats, reader);
        fields.finish(reader);
        Some(Self::Nats { subject: subject?, message })
    }

    fn read_builtin(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "builtin", reader);
        let mut compile = |name, reader: &mut Reader<'_>| {
            fields.optional(name).map(|node| ValueTemplate::compile(node, &INPUTS, Expected::Value, reader))
        };
        let status = compile("status", reader);
        let body = compile("body", reader);
        let delay_ms = fields.optional("delay_ms");
        fields.finish(reader);
        let delay_ms = delay_ms.map_or(Some(0), |node| reader.integer(node, 0, DELAY_MS_MAX))?;
        Some(Self::Builtin { status, body, delay_ms })
    }

    /// The default upstream: `host:port`, or `nats:<subject>`. `None` if an expression computes the target.
    pub(super) fn upstream(&self) -> Option<String> {
        match self {
            Self::Http { url, .. } => authority(url.literal()?),
            Self::Nats { subject, .. } => Some(format!("{NATS}{}", subject.literal()?)),
            Self::Builtin { .. } | Self::Worker(_) => None,
        }
    }

    /// The default upstream of one call. `None` if its address has no host.
    pub(super) fn upstream_of(&self, address: &Address) -> Option<String> {
        match self {
            Self::Http { .. } => authority(&address.text),
            Self::Nats { .. } => Some(format!("{NATS}{}", address.text)),
            Self::Builtin { .. } | Self::Worker(_) => None,
        }
    }

    /// The target in the form that [`Egress`](super::Egress) uses; `None` if an expression computes it.
    pub(super) fn target(&self) -> Option<String> {
        // A literal with `${` has a placeholder that was not replaced. That is already reported as an error.
        let known = |template: &'_ ValueTemplate| {
            template.literal().filter(|text| !text.contains("${")).map(str::to_owned)
        };
        match self {
            Self::Http { url, .. } => egress::target(&authority(&known(url)?)?).ok(),
            Self::Nats { subject, .. } => Some(format!("{NATS}{}", known(subject)?)),
            Self::Builtin { .. } | Self::Worker(_) => None,
        }
    }

    /// Whether status 303 means that the request was carried out, and where its result is. For a `GET`, it is only a
    /// redirect. A signed webhook is delivered only with 2xx, as Standard Webhooks says.
    pub(super) fn succeeds_with_303(&self) -> bool {
        matches!(self, Self::Http { method, parts, .. } if *method != "GET" && parts.options.signing_keys.is_none())
    }

    /// The headers that contain secrets.
    pub(super) fn secret_headers(&self) -> &[SecretHeader] {
        match self {
            Self::Http { message, .. } | Self::Nats { message, .. } => &message.secret_headers,
            Self::Builtin { .. } | Self::Worker(_) => &[],
        }
    }

    pub(super) fn http_options(&self) -> Option<&HttpOptions> {
        match self {
            Self::Http { parts, .. } => Some(&parts.options),
            Self::Nats { .. } | Self::Builtin { .. } | Self::Worker(_) => None,
        }
    }

    /// Whether the URL is computed, and does not begin with a written scheme, host and `/`.
    pub(super) fn has_computed_host(&self) -> bool {
        let Self::Http { url, .. } = self else { return false };
        let Some(source) = url.location() else { return false };
        let written = source.split(['\'', '"']).nth(1).and_then(|start| start.split_once("://"));
        !written.is_some_and(|(_, rest)| rest.contains(['/', '?']))
    }

    /// The URL, unless an expression computes it.
    pub(super) fn literal_url(&self) -> Option<&str> {
        match self {
            Self::Http { url, .. } => url.literal(),
            Self::Nats { .. } | Self::Builtin { .. } | Self::Worker(_) => None,
        }
    }

    pub(super) fn worker(&self) -> Option<&Worker> {
        if let Self::Worker(worker) = self { Some(worker) } else { None }
    }

    /// Whether a service is called.
    pub(super) const fn sends_request(&self) -> bool {
        match self {
            Self::Http { .. } | Self::Nats { .. } => true,
            Self::Builtin { .. } | Self::Worker(_) => false,
        }
    }

    pub(super) fn address(&self, command: &Value, gas: &mut Gas) -> Result<Address, ProgramError> {
        let (template, what) = match self {
            Self::Http { url, .. } => (url, "the URL"),
            Self::Nats { subject, .. } => (subject, "the subject"),
            Self::Builtin { .. } | Self::Worker(_) => return Ok(Address::default()),
        };
        let (value, pieces) = template.run_in_pieces(&[("command", command)], gas)?;
        let text = one_line(&value, what).map_err(|error| error.at(template.location()))?;
        Ok(Address { text, pieces })
    }

    pub(super) fn check_address(&self, address: &Address) -> Result<(), ProgramError> {
        let Address { text, pieces } = address;
        match self {
            Self::Http { url, .. } => {
                address::check_url(text, pieces).map_err(|error| error.at(url.location()))
            }
            Self::Nats { subject, .. } => {
                address::check_subject(text, pieces).map_err(|error| error.at(subject.location()))
            }
            Self::Builtin { .. } | Self::Worker(_) => Ok(()),
        }
    }

    pub(super) fn fill(
        &self,
        address: Address,
        command: &Value,
        gas: &mut Gas,
    ) -> Result<EffectRequest, ProgramError> {
        let inputs: &Inputs<'_> = &[("command", command)];

        match self {
            Self::Http { method, url: _, message, parts } => {
                let Filled { headers, body } = message.fill(inputs, gas)?;
                let secret_headers = Arc::clone(&message.secret_headers);
                let url = parts.url(address.text, inputs, gas)?;
                let body = parts.body(body, inputs, gas)?;
                let options = Arc::clone(&parts.options);
                Ok(EffectRequest::Http(HttpRequest { method, url, headers, secret_headers, body, options }))
            }
            Self::Nats { subject: _, message } => {
                let Filled { headers, body } = message.fill(inputs, gas)?;
                let secret_headers = Arc::clone(&message.secret_headers);
                let subject = address.text;
                Ok(EffectRequest::Nats(NatsRequest { subject, headers, secret_headers, body }))
            }
            Self::Builtin { status, body, delay_ms } => {
                let status = match status {
                    Some(template) => status_code(&template.run(inputs, gas)?)
                        .map_err(|error| error.at(template.location()))?,
                    None => 200,
                };
                let body = body.as_ref().map(|body| body.run(inputs, gas)).transpose()?.unwrap_or_default();
                Ok(EffectRequest::Builtin(BuiltinRequest { status, body, delay_ms: *delay_ms }))
            }
            Self::Worker(_) => Ok(EffectRequest::Job(command["payload"].clone())),
        }
    }
}

/// The protocol of a request. It determines which characters a header may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Http,
    Nats,
}

impl Message {
    fn read(fields: &mut Fields<'_>, protocol: Protocol, reader: &mut Reader<'_>) -> Self {
        let headers_node = fields.optional("headers");
        let body = fields
            .optional("body")
            .map(|node| ValueTemplate::compile(node, &INPUTS, Expected::Value, reader));

        let mut headers = Vec::new();
        let mut secret_headers = Vec::new();
        for (key, value) in headers_node.map(|node| reader.entries(node)).unwrap_or_default() {
            let name = key.text.to_ascii_lowercase();
            if !is_valid_header_name(&name)
                || RESERVED_HEADERS.contains(&name.as_str())
                || name.starts_with("nats-")
            {
                let message = format!("header `{}` cannot be set: the name is invalid or reserved", key.text);
                reader.error(key.span, message, None);
            }

            if !check_header(value, protocol, reader) {
                continue;
            }
            match SecretHeader::read(&name, value, reader) {
                Some(header) => secret_headers.push(header),
                None => headers.push((name, ValueTemplate::compile(value, &INPUTS, Expected::Name, reader))),
            }
        }
        Self { headers, secret_headers: secret_headers.into(), body }
    }

    fn templates(&self) -> impl Iterator<Item = &ValueTemplate> {
        self.headers.iter().map(|(_, header)| header).chain(&self.body)
    }

    fn templates_mut(&mut self) -> impl Iterator<Item = &mut ValueTemplate> {
        self.headers.iter_mut().map(|(_, header)| header).chain(&mut self.body)
    }

    fn fill(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Filled, ProgramError> {
        let mut headers = Vec::with_capacity(self.headers.len());
        for (name, template) in &self.headers {
            headers.push((name.clone(), line(template, "a header", inputs, gas)?));
        }
        Ok(Filled { headers, body: self.body.as_ref().map(|body| body.run(inputs, gas)).transpose()? })
    }
}

/// Evaluates a template that must give one line of text.
fn line(
    template: &ValueTemplate,
    what: &str,
    inputs: &Inputs<'_>,
    gas: &mut Gas,
) -> Result<String, ProgramError> {
    one_line(&template.run(inputs, gas)?, what).map_err(|error| error.at(template.location()))
}

fn one_line(value: &Value, what: &str) -> Result<String, ProgramError> {
    match value.as_str() {
        Some(text) if !text.contains(['\r', '\n']) => Ok(text.to_owned()),
        Some(_) | None => Err(ProgramError::output(program::Message::quoting(|quoting| {
            format!("{what} is {}, but must be a string of one line", quoting.json(value))
        }))),
    }
}

/// The status that a built-in effect answers with.
fn status_code(status: &Value) -> Result<u16, ProgramError> {
    let whole = status.as_number().and_then(exact::whole);
    match whole.and_then(|number| u16::try_from(number).ok()) {
        Some(code @ 100..600) => Ok(code),
        Some(_) | None => {
            let detail = program::Message::quoting(|quoting| {
                format!("the status is {}, but must be a number from 100 to 599", quoting.json(status))
            });
            Err(ProgramError::output(detail))
        }
    }
}

/// Checks that a literal header value can be sent. Errors are added to the reader.
/// Returns `false` after an error. An expression always passes, because its value is not known yet.
fn check_header(node: &Node, protocol: Protocol, reader: &mut Reader<'_>) -> bool {
    let is_allowed = |c: char| protocol == Protocol::Nats || c == '\t' || c == ' ' || c.is_ascii_graphic();
    let (message, help) = match &node.value {
        Yaml::Text(text) if text.starts_with('=') => return true,
        Yaml::Text(text) if text.contains(['\r', '\n']) => {
            ("a header must be a string of one line".to_owned(), "remove the line breaks".to_owned())
        }
        Yaml::Text(text) => match text.chars().find(|c| !is_allowed(*c)) {
            Some(c) => {
                let help = "use ASCII letters, digits and symbols, spaces and tabs".to_owned();
                (format!("the header contains {c:?}, which cannot be sent over HTTP"), help)
            }
            None => return true,
        },
        Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => {
            let help = format!("write it as text: \"{}\"", node.to_json());
            (format!("the value of a header must be a string, but this is {}", node.kind()), help)
        }
        Yaml::Null | Yaml::List(_) | Yaml::Map(_) => {
            let help = "use a string, or an expression that returns one".to_owned();
            (format!("the value of a header must be a string, but this is {}", node.kind()), help)
        }
    };
    reader.error(node.span, message, Some(help));
    false
}

fn read_url(node: &Node, reader: &mut Reader<'_>) -> Option<ValueTemplate> {
    let url = read_target(node, check_url, reader)?;
    if let Some((message, help)) = address::unencoded_in_url(&url) {
        reader.type_warning(node.span, message, Some(help));
    }
    Some(url)
}

fn read_subject(node: &Node, reader: &mut Reader<'_>) -> Option<ValueTemplate> {
    let subject = read_target(node, check_subject, reader)?;
    if let Some((message, help)) = address::unencoded_in_subject(&subject) {
        reader.type_warning(node.span, message, Some(help));
    }
    Some(subject)
}

/// Reads the URL or the subject. A literal is checked.
fn read_target(
    node: &Node,
    check: fn(&str) -> Result<(), TargetError>,
    reader: &mut Reader<'_>,
) -> Option<ValueTemplate> {
    let text = reader.text(node)?;
    // A remaining placeholder is already reported as an error.
    let is_known = !text.starts_with('=') && !text.contains("${");
    match check(&text) {
        Err(TargetError { message, help }) if is_known => {
            reader.error(node.span, message, Some(help));
            None
        }
        Ok(()) | Err(TargetError { .. }) => {
            Some(ValueTemplate::compile(node, &INPUTS, Expected::Name, reader))
        }
    }
}

fn check_subject(subject: &str) -> Result<(), TargetError> {
    let invalid = |error| TargetError {
        message: format!("`{subject}` is not a valid subject"),
        help: format!("{error}"),
    };
    Subject::parse(subject).map(drop).map_err(invalid)
}

fn read_method(node: &Node, reader: &mut Reader<'_>) -> Option<&'static str> {
    let text = reader.text(node)?;
    let method = METHODS.into_iter().find(|method| *method == text);
    if method.is_none() {
        let help = Some(format!("use one of {}", METHODS.join(", ")));
        reader.error(node.span, format!("unknown method `{text}`"), help);
    }
    method
}
