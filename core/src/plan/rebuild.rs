//! Guards for the instances that a runner rebuilds after the loss of its store.
//!
//! A plan reviews only the definitions that have instances. A rebuild brings back others, because no stream has the migrations.
//! So each definition is reviewed here for the deployments that it has missed.

use super::instances;
use super::review::Reviewer;
use crate::manifest::{App, UnfitHistory};
use crate::saga::queries::open_work::OpenWork;
use std::collections::BTreeMap;

/// Returns [`unfit_since`](crate::manifest::Deployment::unfit_since) for the last of these versions, which ascend.
#[must_use]
pub fn guards_for_rebuild(versions: &[&App]) -> BTreeMap<String, UnfitHistory> {
    let mut guards = BTreeMap::<String, UnfitHistory>::new();
    let mut work = OpenWork::default();

    for (active, next) in versions.iter().zip(versions.iter().skip(1)) {
        work.definitions = instances::possible_definitions(active, next, &work);
        let (_, found) =
            instances::check(&Reviewer { active, next, changed: &active.changed_fields(next) }, &work);

        for hash in work.definitions.keys() {
            // The plan has left out what its deployer has accepted.
            let planned = next.deployment.unfit.get(hash).filter(|_| next.version() == active.version() + 1);
            let history = guards.entry(hash.clone()).or_default();
            match found.get(hash) {
                Some(found) => history.add(next.version(), planned.unwrap_or(found)),
                None => history.clear_from(next.version()),
            }
        }
    }

    guards.retain(|_, history| !history.is_empty());
    guards
}
