//! Ends the registrations of versions that a store has removed. Otherwise erasures would wait for their consumers.
//!
//! The deletion of a consumer usually does that. This task covers a crash, and a consumer that was gone already.

use super::{Shared, stored_readers};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::erasure::members::Members;
use cloudlysis_io_nats::task;
use std::sync::Weak;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_secs(10);

/// Runs until the node has stopped.
pub async fn follow(shared: Weak<Shared>, broker: JetStreamClient, store_id: String) {
    let members = Members::new(broker);
    while shared.strong_count() > 0 {
        task::tick(LOOK_EVERY).await;
        if let Err(error) = remove_unused(&members, &shared, &store_id).await {
            tracing::debug!(%error, "the registrations of this store are unknown");
        }
    }
}

async fn remove_unused(members: &Members, shared: &Weak<Shared>, store_id: &str) -> Result<(), ErasureError> {
    // The store comes second: it has a new version before that registers.
    let registered = members.list().await?;
    let Some(Ok(Ok(versions))) = shared.upgrade().map(|shared| shared.snapshots.read(stored_readers)) else {
        return Ok(());
    };

    for member in registered.iter().map(|member| &member.registration) {
        let is_used = versions.iter().any(|(_, version)| version.consumer.as_str() == member.name);
        if member.store == store_id && !is_used {
            members.remove(&member.name).await?;
        }
    }
    Ok(())
}
