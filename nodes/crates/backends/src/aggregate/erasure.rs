//! Requests the deletion of the events of an erased aggregate. The module `erasure` of this crate carries it out.

use cloudlysis_core::Outcome;
use cloudlysis_core::wire::response::{PublishRefused, Published};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::erasure::aggregates::AggregateErasures;

/// Requests the deletion before the event `erased` is appended. The error is the outcome of that append.
pub(super) async fn request(
    broker: &JetStreamClient,
    subject: &str,
) -> Result<(), Outcome<Published, PublishRefused>> {
    AggregateErasures::new(broker.clone()).request(subject).await.map_err(|error| {
        tracing::error!(%error, "an aggregate cannot be erased: check that the node may write to the bucket TENANT_ERASURE");
        match error {
            ErasureError::Refused { error, .. } => {
                Outcome::Refused(PublishRefused::Misconfigured { err_code: error.err_code, description: error.description })
            }
            ErasureError::Full => Outcome::Refused(PublishRefused::Full),
            ErasureError::NoResponse
            | ErasureError::Denied
            | ErasureError::Unreadable { .. }
            | ErasureError::TooMany
            | ErasureError::StillPublished(_) => Outcome::Unknown,
        }
    })
}
