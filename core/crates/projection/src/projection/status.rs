//! What the machine reports to probes and operators.

use super::Projection;
use super::catalog::{Role, VersionRecord};
use super::version::Version;
use cloudlysis_consumer::consumer::ConsumerStatus;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::stream::ConsumerName;
use cloudlysis_manifest::query::index::Stage;

/// What the store does not show about a version.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VersionStatus {
    pub consumer: Option<ConsumerName>,
    pub is_bound: bool,
    pub has_failed: bool,
    /// The number of deferred events.
    pub deferred: u64,
    /// What it waits for.
    pub note: Option<String>,
}

impl Projection {
    pub(super) fn records(&self) -> impl Iterator<Item = (&Name, &VersionRecord)> {
        self.catalogs
            .iter()
            .flat_map(|(view, catalog)| catalog.versions.iter().map(move |record| (view, record)))
    }

    /// The status of each version and each replacement, by its name.
    pub fn statuses(&self) -> impl Iterator<Item = (Name, VersionStatus)> {
        self.versions.iter().map(|(name, version)| {
            let record = self.records().find(|(_, record)| record.name == *name);
            let status = VersionStatus {
                consumer: Some(version.consumer.name().clone()),
                is_bound: version.consumer.status() == ConsumerStatus::Bound,
                has_failed: !version.is_running(),
                deferred: self.fairness.of_view(name),
                note: record.and_then(|(view, record)| self.note(view, record)),
            };
            (name.clone(), status)
        })
    }

    /// How far the replacement of a version is; `None` if it needs none.
    fn note_on_replacement(&self, record: &VersionRecord) -> Option<String> {
        let progress = match record.replacement.as_ref().map(|replacement| &self.versions[&replacement.name])
        {
            None if !self.needs_replacement(record) => return None,
            None => "it is built again after a pause".to_owned(),
            Some(Version { failure: Some(failure), .. }) => format!("its new build has failed: {failure}"),
            Some(Version { consumer, .. }) => {
                format!("it is being built again: {} events are left", consumer.pending())
            }
        };
        Some(format!("it includes erased events; {progress}"))
    }

    /// What a version waits for, as a text for operators; `None` if it waits for nothing.
    fn note(&self, view: &Name, record: &VersionRecord) -> Option<String> {
        let version = &self.versions[&record.name];
        let catalog = &self.catalogs[view];
        if let Some(failure) = version.failure {
            return Some(failure.to_string());
        }
        if !version.is_complete() {
            return Some(format!("it is being built: {} events are left", version.consumer.pending()));
        }
        if version.tenant_rebuild.is_some() {
            return Some("the rows of a tenant are being rebuilt".to_owned());
        }
        if let Some(index) =
            version.indexes.all.iter().find(|index| matches!(index.stage, Stage::Clearing | Stage::Filling))
        {
            return Some(format!("its index {} is being filled", index.name));
        }

        if let Some(note) = self.note_on_replacement(record) {
            return Some(note);
        }

        let note = match record.role {
            Role::Candidate { .. } if !self.is_automatic(view, record.role) => "it waits for `view promote`",
            Role::Candidate { .. } if version.is_worse => {
                "it is not promoted, because it has more dead letters than the serving version"
            }
            Role::Candidate { .. } => "it is catching up with the serving version",
            Role::Serving
                if record.hash != catalog.deployed && catalog.find(Role::is_candidate).is_none() =>
            {
                "it has an earlier definition; `view rebuild` builds that of the manifest"
            }
            Role::Serving | Role::Retired { .. } => return None,
        };
        Some(note.to_owned())
    }

    /// The versions that wait for something, each with the reason.
    #[must_use]
    pub fn unfinished(&self) -> Vec<String> {
        self.records()
            .filter_map(|(view, record)| Some(format!("view {}: {}", record.name, self.note(view, record)?)))
            .collect()
    }

    /// How many versions wait for something, or are being removed.
    #[must_use]
    pub fn views_in_progress(&self) -> usize {
        let is_busy = |(view, record): &(&Name, &VersionRecord)| {
            let version = &self.versions[&record.name];
            let will_be_promoted =
                record.role.is_candidate() && self.is_automatic(view, record.role) && !version.is_worse;
            will_be_promoted
                || self.needs_replacement(record)
                || record.replacement.is_some()
                || version.tenant_rebuild.is_some()
                || !version.is_complete()
                || !version.indexes.are_ready()
        };
        self.records().filter(is_busy).count() + self.removals.len()
    }

    /// Each view, and whether it answers queries.
    pub fn views(&self) -> impl Iterator<Item = (&Name, bool)> {
        self.catalogs.iter().map(|(view, catalog)| (view, catalog.find(Role::is_serving).is_some()))
    }

    /// Each view that answers queries, with the name of its version.
    pub fn serving(&self) -> impl Iterator<Item = (&Name, &Name)> {
        self.records()
            .filter(|(_, record)| record.role.is_serving())
            .map(|(view, record)| (view, &record.name))
    }

    /// Why the node is not ready; empty if it is.
    #[must_use]
    pub fn not_ready(&self) -> Vec<String> {
        let mut reasons = Vec::from_iter(self.drain.is_stopping().then(|| "draining".to_owned()));
        // Queries do not depend on later versions until they are promoted.
        let is_needed = |view: &Name, record: &VersionRecord| {
            record.role.is_serving() || self.catalogs[view].last_number == 1
        };
        for (view, record) in self.records().filter(|(view, record)| is_needed(view, record)) {
            let Version { consumer, tenant_rebuild, .. } = &self.versions[&record.name];
            match consumer.status() {
                // The other tenants can query while the rows of one are deleted.
                ConsumerStatus::Unbound if tenant_rebuild.is_some() => {}
                ConsumerStatus::Bound | ConsumerStatus::Stopped => {}
                ConsumerStatus::NoStream => reasons.push(format!("view {view}: stream_missing")),
                ConsumerStatus::Unbound => reasons.push(format!("view {view}: {}", consumer.why_unbound())),
            }
        }

        // One complete view is enough for queries.
        if reasons.is_empty() && self.views().all(|(_, responses)| !responses) {
            self.unfinished()
        } else {
            reasons
        }
    }
}
