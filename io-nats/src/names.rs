//! The names of an installation on its NATS server: where the JetStream API is, its streams, and the prefix of its consumers.
//!
//! Machines and stores know only the default names. The adapters translate them for each request, so no stored row and no id
//! depends on a setting.

use cloudlysis_core::wire::stream::PlatformStream;
use std::collections::BTreeMap;

pub const DEFAULT_API_PREFIX: &str = "$JS.API";
/// The stream with the audit log of the gateways.
pub const AUDIT_STREAM: &str = "ACCESS_AUDIT";

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Names {
    /// What the subjects of the JetStream API begin with, if it is not [`DEFAULT_API_PREFIX`].
    pub api_prefix: Option<String>,
    /// A stream that is missing here has its default name.
    pub streams: BTreeMap<PlatformStream, String>,
    pub consumer_prefix: String,
}

/// The API prefix of a JetStream domain.
#[must_use]
pub fn api_prefix_of_domain(domain: &str) -> String {
    format!("$JS.{domain}.API")
}

impl Names {
    #[must_use]
    pub fn stream(&self, stream: PlatformStream) -> &str {
        self.streams.get(&stream).map_or(stream.name(), String::as_str)
    }

    /// The name on the server for a default name. Other names stay as they are.
    #[must_use]
    pub fn translate_stream<'n>(&'n self, name: &'n str) -> &'n str {
        let renamed = self.streams.iter().find(|(stream, _)| stream.name() == name);
        renamed.map_or(name, |(_, renamed)| renamed)
    }

    /// The name of one of our durable consumers on the server.
    #[must_use]
    pub fn consumer(&self, name: &str) -> String {
        format!("{}{name}", self.consumer_prefix)
    }

    /// The reverse of [`consumer`](Self::consumer). The names of other consumers stay as they are.
    #[must_use]
    pub fn without_consumer_prefix(&self, name: &str) -> String {
        name.strip_prefix(&self.consumer_prefix).unwrap_or(name).to_owned()
    }

    /// The endpoint of the API for one of our durable consumers, such as `CONSUMER.INFO.STREAM.NAME`.
    #[must_use]
    pub fn consumer_endpoint(&self, verb: &str, stream: PlatformStream, name: &str) -> String {
        format!("CONSUMER.{verb}.{}.{}{name}", self.stream(stream), self.consumer_prefix)
    }

    #[must_use]
    pub fn api_prefix(&self) -> &str {
        self.api_prefix.as_deref().unwrap_or(DEFAULT_API_PREFIX)
    }

    /// The subject of an endpoint of the API.
    #[must_use]
    pub fn api(&self, endpoint: &str) -> String {
        format!("{}.{endpoint}", self.api_prefix())
    }

    /// The subject on which a key of a bucket is written. Leaf links between domains do not carry `$KV.>` itself.
    #[must_use]
    pub fn bucket_subject(&self, subject: String) -> String {
        if self.api_prefix() == DEFAULT_API_PREFIX { subject } else { self.api(&subject) }
    }
}
