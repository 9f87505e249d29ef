//! Finds tenants that have no partition, because a journal is lost or was not restored.
//!
//! Only partitions that were split are checked. With a placement, some partitions can have local journals.

use crate::verbs::VerbError;
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::wire::stream::ConsumerName;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::journal;
use std::collections::BTreeSet;
use thiserror::Error;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum Gap {
    /// Its consumers still exist.
    #[error("journal {0} is gone, so the sagas of its tenants stand still")]
    Gone(JournalName),
    #[error("some tenants have no partition, so their sagas stand still")]
    Uncovered,
}

impl Gap {
    pub(in crate::verbs) const ADVICE: &str =
        "Restore the store of each partition, or reseed its journal: see docs/operations/recovery.md.";

    pub(in crate::verbs) async fn all(broker: &JetStreamClient) -> Result<Vec<Self>, VerbError> {
        let mut layouts = journal::layouts(broker).await?;
        layouts.retain(|_, layout| layout.has_hashes());
        if layouts.is_empty() {
            return Ok(Vec::new());
        }

        let consumers = cloudlysis_serve::streams::consumers(broker).await?;
        let mut gone = BTreeSet::new();
        for (&part, layout) in &layouts {
            for consumer in &consumers {
                let Some((partition, _)) = ConsumerName::node_of(&consumer.name) else { continue };
                let name = JournalName { partition, part };
                if cloudlysis_serve::streams::is_of(name, &consumer.name)
                    && !layout.0.contains_key(&partition)
                {
                    gone.insert(name);
                }
            }
        }

        if gone.is_empty() && layouts.values().any(|layout| !layout.has_all_tenants()) {
            return Ok(vec![Self::Uncovered]);
        }
        Ok(gone.into_iter().map(Self::Gone).collect())
    }
}
