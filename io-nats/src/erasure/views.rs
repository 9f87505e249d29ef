//! Which erasures each store of views has finished, and the files of its process. A store that is away has not, whoever else responds.
//!
//! ```text
//! $KV.TENANT_ERASURE.node.views.<hash>   {"store": …, "revision": …, "files": …}   written by a projection node
//! ```
//!
//! A store counts while one of its views, or its process, is a member that is not retired. A retired view is built again before it
//! serves.

use super::aggregates::AggregateErasures;
use super::{ErasureError, PREFIX, read};
use crate::client::MessageSelector;
use cloudlysis_core::Wall;
use cloudlysis_core::members::{Kind, Registration, State};
use cloudlysis_core::wire::id::derive_hex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What a projection node says about its store.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ViewReport {
    /// The id of its data directory.
    pub store: String,
    /// The store with which its process is a member, if it is one.
    pub process: Option<String>,
    /// Its views have nothing of the aggregates whose [records](super::records) have at most this revision.
    pub revision: u64,
    pub files: FilesReport,
    /// When it was written.
    pub at: Wall,
}

/// How far a process has rewritten its files, so that they have no copies of removed rows.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct FilesReport {
    /// As [`ViewReport::revision`], for the files of its views and aggregates.
    pub revision: u64,
    /// For each partition, the time until which the files have nothing that its runner has erased. `None` if the process has
    /// only views.
    pub sagas: Option<BTreeMap<u32, Wall>>,
    /// Whether its stores are so large that a rewrite is not worth waiting for.
    pub is_slow: bool,
}

impl FilesReport {
    /// Whether the files may have what the runner of a partition has erased at this time.
    #[must_use]
    pub fn may_have_sagas(&self, partition: u32, erased_at: Wall) -> bool {
        self.sagas.as_ref().is_some_and(|sagas| sagas.get(&partition).is_none_or(|until| *until < erased_at))
    }
}

/// A store for which the report of an erasure waits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ViewStore {
    /// What `member retire` accepts: the URL of its process, or else its id.
    pub name: String,
    /// `None` before its first report.
    pub report: Option<ViewReport>,
    /// Whether it has timed out, or has stopped.
    pub is_away: bool,
}

/// The stores of views, as the list of members has them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ViewStores {
    pub counted: Vec<ViewStore>,
    pub retired: Vec<ViewStore>,
}

impl ViewStore {
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.report.as_ref().map_or(0, |report| report.revision)
    }

    #[must_use]
    pub fn files(&self) -> Option<&FilesReport> {
        self.report.as_ref().map(|report| &report.files)
    }

    #[must_use]
    pub fn files_revision(&self) -> u64 {
        self.files().map_or(0, |files| files.revision)
    }
}

impl ViewStores {
    fn of(members: &[Registration], reports: &[ViewReport]) -> Self {
        let is_view = |member: &&Registration| matches!(member.kind, Kind::View | Kind::Replica);
        let registered = members.iter().filter(is_view).map(|member| &member.store);
        let ids = BTreeSet::from_iter(registered.chain(reports.iter().map(|report| &report.store)));

        let mut stores = Self::default();
        for id in ids {
            let report = reports.iter().find(|report| report.store == *id);
            let process = members.iter().find(|member| {
                member.kind == Kind::Process
                    && report.is_some_and(|report| report.process.as_ref() == Some(&member.store))
            });
            let views = members.iter().filter(is_view).filter(|member| member.store == *id);
            let states = Vec::from_iter(views.chain(process).map(|member| member.state));

            let store = ViewStore {
                name: process.map_or(id, |process| &process.name).clone(),
                report: report.cloned(),
                is_away: !states.contains(&State::Active),
            };
            if states.iter().any(|state| *state != State::Retired) {
                stores.counted.push(store);
            } else if !states.is_empty() {
                stores.retired.push(store);
            }
        }
        stores
    }
}

fn subject_of(store: &str) -> String {
    format!("{PREFIX}node.views.{}", derive_hex(&[store]))
}

impl AggregateErasures {
    /// The last report of a store.
    ///
    /// # Errors
    /// If the broker refuses the request or does not answer.
    pub async fn view_report(&self, store: &str) -> Result<Option<ViewReport>, ErasureError> {
        let message = self.bucket.message(MessageSelector::LastOn(&subject_of(store))).await?;
        message.filter(|message| !message.payload.is_empty()).map(|message| read(&message)).transpose()
    }

    /// # Errors
    /// If it may not have been stored.
    pub async fn report_views(&self, report: &ViewReport) -> Result<(), ErasureError> {
        self.bucket.write(subject_of(&report.store), report, None).await.map(drop)
    }

    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn view_stores(&self) -> Result<ViewStores, ErasureError> {
        let members =
            Vec::from_iter(self.members.list().await?.into_iter().map(|member| member.registration));
        Ok(ViewStores::of(&members, &self.view_reports().await?))
    }

    /// The last reports of all stores, also of retired ones.
    ///
    /// # Errors
    /// If the broker refuses a request or does not answer.
    pub async fn view_reports(&self) -> Result<Vec<ViewReport>, ErasureError> {
        let reports = self.values_of(&format!("{PREFIX}node.views.*")).await?;
        Ok(reports.into_iter().map(|(_, report)| report).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(kind: Kind, name: &str, store: &str, state: State) -> Registration {
        let [name, store] = [name, store].map(str::to_owned);
        Registration { kind, name, store, stream: String::new(), state, since: Wall::default(), reason: None }
    }

    #[test]
    fn a_store_counts_until_its_views_and_its_process_are_retired() {
        let report = ViewReport {
            store: "views".to_owned(),
            process: Some("aggregates".to_owned()),
            revision: 7,
            ..ViewReport::default()
        };

        for (process, view, is_away) in [
            (State::Active, State::Active, Some(false)),
            (State::Active, State::Retired, Some(false)),
            (State::Stopped, State::Active, Some(false)),
            (State::Absent, State::Absent, Some(true)),
            (State::Absent, State::Retired, Some(true)),
            (State::Retired, State::Absent, Some(true)),
            (State::Retired, State::Retired, None),
        ] {
            let members = [
                member(Kind::Process, "http://a", "aggregates", process),
                member(Kind::Replica, "projection-orders-p0_a", "views", view),
                member(Kind::Runner, "saga_events-p0", "sagas", State::Active),
            ];
            let stores = ViewStores::of(&members, std::slice::from_ref(&report));

            let name = "http://a".to_owned();
            let expected = is_away.map(|is_away| ViewStore { name, report: Some(report.clone()), is_away });
            assert_eq!(stores.counted, Vec::from_iter(expected), "{process} {view}");
            assert_eq!(stores.retired.len(), usize::from(is_away.is_none()));
        }
    }

    #[test]
    fn a_store_without_a_report_has_finished_nothing() {
        let stores =
            ViewStores::of(&[member(Kind::View, "projection-orders-p0", "views", State::Active)], &[]);
        assert_eq!(Vec::from_iter(stores.counted.iter().map(ViewStore::revision)), [0]);
    }
}
