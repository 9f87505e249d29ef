//! The settings for names on the NATS server, and for the single-tenant mode.

use super::{Diagnostic, Key, Settings};
use cloudlysis_core::CollectTree;
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::names::{Names, api_prefix_of_domain};
use thiserror::Error;

const STREAMS: [(PlatformStream, Key); 3] = [
    (PlatformStream::AggregateEvents, Key::StreamsAggregateEvents),
    (PlatformStream::WorkflowCommands, Key::StreamsWorkflowCommands),
    (PlatformStream::WorkflowEvents, Key::StreamsWorkflowEvents),
];

/// Which tenants the requests to a node may name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Tenancy {
    /// Only the default tenant.
    Single,
    Multi,
}

#[derive(Debug, Error)]
#[error("`single_tenant` is set, so only the default tenant exists, and not `{0}`")]
pub struct OtherTenant(TenantId);

impl Tenancy {
    /// # Errors
    /// If this tenant cannot exist.
    pub fn check(self, tenant: &TenantId) -> Result<(), OtherTenant> {
        match self {
            Self::Single if *tenant != TenantId::default_tenant() => Err(OtherTenant(tenant.clone())),
            Self::Single | Self::Multi => Ok(()),
        }
    }
}

impl Settings {
    #[must_use]
    pub fn tenancy(&self) -> Tenancy {
        if self.is_on(Key::SingleTenant) { Tenancy::Single } else { Tenancy::Multi }
    }

    pub(super) fn names(&self) -> Names {
        let api_prefix = match (self.text(Key::BrokerDomain), self.text(Key::BrokerApiPrefix)) {
            ("", "") => None,
            ("", prefix) => Some(prefix.to_owned()),
            (domain, _) => Some(api_prefix_of_domain(domain)),
        };

        // A gateway uses none of these streams.
        if !Key::ConsumerPrefix.is_of(self.node) {
            return Names { api_prefix, ..Names::default() };
        }
        let streams =
            STREAMS.into_iter().map(|(stream, key)| (stream, self.text(key).to_owned())).collect_tree();
        Names { api_prefix, streams, consumer_prefix: self.text(Key::ConsumerPrefix).to_owned() }
    }

    pub(super) fn invalid_names(&self) -> Vec<Diagnostic> {
        let mut diagnostics = Vec::new();
        if !self.text(Key::BrokerDomain).is_empty() && !self.text(Key::BrokerApiPrefix).is_empty() {
            diagnostics
                .extend(self.conflict(Key::BrokerApiPrefix, "empty when `broker_domain` is set".to_owned()));
        }

        for (stream, key) in STREAMS.into_iter().filter(|(_, key)| key.is_of(self.node)) {
            let name = self.text(key);
            let is_of_other = |(other, other_key): &(PlatformStream, Key)| {
                *other != stream && (name == other.name() || name == self.text(*other_key))
            };
            let is_reserved =
                name.starts_with("KV_") || name == "ACCESS_AUDIT" || JournalName::parse(name).is_some();
            if name.is_empty() || is_reserved || STREAMS.iter().any(is_of_other) {
                diagnostics
                    .extend(self.conflict(key, "a name that no other stream or bucket has".to_owned()));
            }
        }
        diagnostics
    }
}
