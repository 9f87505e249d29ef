//! The operations of a script, as plain data. Both servers get the same operations.
//!
//! Texts can contain placeholders, which are replaced separately for each server: `{last}` is the last sequence in a publish
//! ack; `{eph0}`, `{eph1}` and so on are the names of ephemeral consumers, in the order of their creation.

use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Operation {
    /// Publishes a message with a reply subject: an API request, or a message for a stream.
    Request { subject: String, headers: Vec<String>, payload: String },
    /// Publishes a message without a reply subject.
    Publish { subject: String, headers: Vec<String>, payload: String },
    /// A pull request with its own inbox. If `ends` is set, the request expires soon, and the script waits for its end.
    Pull { stream: String, consumer: String, body: String, ends: bool },
    /// Acknowledges the delivery with the index `nth`, modulo the number of deliveries.
    Ack { nth: usize, kind: String, confirmed: bool },
}

impl Operation {
    /// A JetStream API request.
    pub(super) fn call(api: impl AsRef<str>, body: impl ToString) -> Self {
        let (subject, payload) = (format!("$JS.API.{}", api.as_ref()), body.to_string());
        Self::Request { subject, headers: Vec::new(), payload }
    }

    /// Whether this is an API request whose subject begins with `api`.
    pub(super) fn is_call(&self, api: &str) -> bool {
        let Self::Request { subject, .. } = self else { return false };
        subject.strip_prefix("$JS.API.").is_some_and(|call| call.starts_with(api))
    }

    pub(super) fn payload_contains(&self, text: &str) -> bool {
        matches!(self, Self::Request { payload, .. } if payload.contains(text))
    }

    /// The names of the stream and the consumer, if the operation creates or updates a consumer.
    pub(super) fn consumer(&self) -> Option<(&str, &str)> {
        let Self::Request { subject, .. } = self else { return None };
        let call = subject.strip_prefix("$JS.API.CONSUMER.")?;
        let mut tokens = call.strip_prefix("DURABLE.").unwrap_or(call).strip_prefix("CREATE.")?.split('.');
        Some((tokens.next()?, tokens.next()?))
    }

    /// The filters in the consumer configuration.
    pub(super) fn filters(&self) -> [serde_json::Value; 2] {
        let Self::Request { payload, .. } = self else { return Default::default() };
        let body: serde_json::Value = serde_json::from_str(payload).unwrap_or_default();
        ["filter_subject", "filter_subjects"].map(|field| body["config"][field].clone())
    }

    /// Whether it deletes the messages of some subjects only.
    pub(super) fn purges_some_subjects(&self) -> bool {
        let (Self::Request { headers, payload, .. } | Self::Publish { headers, payload, .. }) = self else {
            return false;
        };
        self.is_call("STREAM.PURGE") && payload.contains("\"filter\"")
            || headers.iter().any(|line| line.eq_ignore_ascii_case("Nats-Rollup: sub"))
    }

    /// Whether the request can be repeated without side effects.
    pub(super) fn is_read_only(&self) -> bool {
        let Self::Request { subject, .. } = self else { return false };
        let Some(call) = subject.strip_prefix("$JS.API.") else { return false };
        ["INFO", "DIRECT", "STREAM.INFO", "STREAM.NAMES", "STREAM.LIST", "STREAM.MSG.GET"]
            .into_iter()
            .chain(["CONSUMER.INFO", "CONSUMER.NAMES", "CONSUMER.LIST"])
            .any(|prefix| call.starts_with(prefix))
    }

    /// Variants with one header or JSON field less, to shrink a script.
    pub(super) fn simpler(&self) -> Vec<Self> {
        match self {
            Self::Request { subject, headers, payload } => {
                let simpler = |headers: Vec<String>, payload: String| Self::Request {
                    subject: subject.clone(),
                    headers,
                    payload,
                };
                let without_header = (0..headers.len()).map(|at| {
                    let mut remaining = headers.clone();
                    remaining.remove(at);
                    simpler(remaining, payload.clone())
                });
                without_header
                    .chain(smaller_json(payload).into_iter().map(|payload| simpler(headers.clone(), payload)))
                    .collect()
            }
            Self::Pull { stream, consumer, body, ends } => smaller_json(body)
                .into_iter()
                .map(|body| Self::Pull {
                    stream: stream.clone(),
                    consumer: consumer.clone(),
                    body,
                    ends: *ends,
                })
                .collect(),
            Self::Publish { .. } | Self::Ack { .. } => Vec::new(),
        }
    }
}

/// All variants of a JSON object that have one field less, also in nested objects.
fn smaller_json(text: &str) -> Vec<String> {
    fn without_one_field(value: &serde_json::Value) -> Vec<serde_json::Value> {
        let Some(fields) = value.as_object() else { return Vec::new() };
        let mut out = Vec::new();
        for (name, inner) in fields {
            let mut smaller = fields.clone();
            smaller.remove(name);
            out.push(smaller.into());
            for inner in without_one_field(inner) {
                let mut smaller = fields.clone();
                smaller.insert(name.clone(), inner);
                out.push(smaller.into());
            }
        }
        out
    }
    serde_json::from_str(text).map_or_else(
        |_| Vec::new(),
        |value| without_one_field(&value).iter().map(ToString::to_string).collect(),
    )
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Request { subject, headers, payload } => {
                write!(f, "request {subject} {headers:?} {payload}")
            }
            Self::Publish { subject, headers, payload } => {
                write!(f, "publish {subject} {headers:?} {payload}")
            }
            Self::Pull { stream, consumer, body, ends } => {
                write!(f, "pull {stream} {consumer} {body}{}", if *ends { ", wait for its end" } else { "" })
            }
            Self::Ack { nth, kind, confirmed } => {
                write!(f, "ack of delivery {nth}: {kind:?}{}", if *confirmed { ", confirmed" } else { "" })
            }
        }
    }
}
