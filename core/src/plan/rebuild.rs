//! Guards for the instances that a runner rebuilds after the loss of its store.
//!
//! A plan reviews only the definitions that have instances. A rebuild brings back others, because no stream has the migrations.
//! So each definition is reviewed here for the deployments that it has missed.

use super::instances;
use super::review::Reviewer;
use crate::manifest::{App, UnfitHistory};
use crate::saga::queries::open_work::OpenWork;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub struct RebuildGuards {
    work: OpenWork,
    /// See [`Deployment::unfit_since`](crate::manifest::Deployment::unfit_since).
    pub unfit_since: BTreeMap<String, UnfitHistory>,
}

impl RebuildGuards {
    /// Reviews all definitions so far for the deployments between these versions, which ascend.
    pub fn add(&mut self, versions: &[&App]) {
        for (active, next) in versions.iter().zip(versions.iter().skip(1)) {
            self.work.definitions = instances::possible_definitions(active, next, &self.work);
            let reviewer = Reviewer { active, next, changed: &active.changed_fields(next) };
            let (_, found) = instances::check(&reviewer, &self.work);

            for hash in self.work.definitions.keys() {
                // The plan has left out what its deployer has accepted.
                let planned =
                    next.deployment.unfit.get(hash).filter(|_| next.version() == active.version() + 1);
                let history = self.unfit_since.entry(hash.clone()).or_default();
                match found.get(hash) {
                    Some(found) => history.add(next.version(), planned.unwrap_or(found)),
                    None => history.clear_from(next.version()),
                }
            }
        }
        self.unfit_since.retain(|_, history| !history.is_empty());
    }
}
