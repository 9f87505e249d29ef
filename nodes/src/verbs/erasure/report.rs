//! The report of one erasure: each place is clean since some time, or is named with its remedy.
//!
//! A place that could not be checked does not count as clean.

use crate::cli::NodeArguments;
use crate::verbs::clock::now_at;
use crate::verbs::request::{RequestError, call, on_each_node};
use crate::verbs::{VerbError, output, print};
use cloudlysis_backends::admin::messages::erasures::{
    AFTER_EVENTS, Erasure, ErasureProgress, ErasureRemains, InstanceWithData, Place, VIEWS, VersionRemains,
    ViewRemains,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::Wall;
use cloudlysis_core::runner::erasure_report::Reason;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// `None` if the node refuses the request, because it cannot serve it or the caller lacks the right.
fn if_served<T>(result: Result<T, RequestError>) -> Result<Option<T>, RequestError> {
    match result {
        Err(RequestError::Refused { .. }) => Ok(None),
        result => result.map(Some),
    }
}

async fn remains_at_runner(
    node: &NodeArguments,
    aggregate: [&str; 2],
) -> Result<Option<ErasureRemains>, RequestError> {
    if_served(match call(node, Operation::AggregateRemains, &aggregate, &()).await {
        // A runner that is away has not finished.
        Err(RequestError::Refused { status: 503 | 504, .. }) => {
            Ok(ErasureRemains { is_searching: true, ..ErasureRemains::default() })
        }
        response => response.and_then(|response| response.read()),
    })
}

async fn remains_in_views(
    node: &NodeArguments,
    aggregate: [&str; 2],
) -> Result<Option<Vec<VersionRemains>>, RequestError> {
    let of_replica =
        async |node: &NodeArguments| call(node, Operation::ViewRemains, &aggregate, &()).await?.read();
    let Some(replicas) = if_served(on_each_node(node, of_replica).await)? else { return Ok(None) };

    let mut all = Vec::new();
    for version in replicas.into_iter().flat_map(|ViewRemains { versions }| versions) {
        if !all.contains(&version) {
            all.push(version);
        }
    }
    Ok(Some(all))
}

/// Several nodes report on the views and the files. Such a place is clean only if all of them say so.
fn merge(places: &[Place]) -> Vec<Place> {
    let mut merged = Vec::new();
    for place in places {
        let is_contradicted = place.clean_at.is_some()
            && places.iter().any(|other| other.place == place.place && other.clean_at.is_none());
        if !is_contradicted && !merged.contains(place) {
            merged.push(place.clone());
        }
    }
    merged
}

/// `nats-server` replaces the Raft log of a stream with a snapshot every two to three minutes. A minute more allows for repetitions.
const RAFT_SNAPSHOT_MS_MAX: u64 = 4 * 60_000;

pub(super) struct Report {
    /// `None` from a node of an earlier release.
    erasure: Option<Erasure>,
    /// `None` in a list.
    progress: Option<ErasureProgress>,
    runner: Option<ErasureRemains>,
    /// `None` if no projection node can be asked.
    views: Option<Vec<VersionRemains>>,
    stream_seq: u64,
    made_at: Wall,
}

impl Report {
    pub(super) async fn of_progress(
        node: &NodeArguments,
        aggregate: [&str; 2],
        mut progress: ErasureProgress,
    ) -> Result<Self, RequestError> {
        Ok(Self {
            runner: remains_at_runner(node, aggregate).await?,
            views: remains_in_views(node, aggregate).await?,
            stream_seq: progress.stream_seq,
            erasure: progress.erasure.take(),
            progress: Some(progress),
            made_at: now_at(node).await,
        })
    }

    pub(super) async fn of_listed(node: &NodeArguments, erasure: &Erasure) -> Result<Self, RequestError> {
        let Erasure { tenant_id, aggregate, id, .. } = erasure;
        let node = NodeArguments { tenant: Some(output::tenant(tenant_id).to_owned()), ..node.clone() };
        let aggregate = [aggregate.as_str(), id.as_str()];

        Ok(Self {
            runner: remains_at_runner(&node, aggregate).await?,
            views: remains_in_views(&node, aggregate).await?,
            stream_seq: erasure.stream_seq,
            erasure: Some(erasure.clone()),
            progress: None,
            made_at: now_at(&node).await,
        })
    }

    /// When the events were deleted. All views and runners had read the erasure by then.
    fn deleted_at(&self) -> Option<Wall> {
        match (&self.erasure, &self.progress) {
            (Some(erasure), _) => Some(erasure.places.first()?.clean_at?.0),
            (None, progress) => {
                progress.as_ref().filter(|progress| progress.messages_left == 0).map(|_| self.made_at)
            }
        }
    }

    fn places(&self) -> Vec<Place> {
        let mut places = match &self.erasure {
            Some(erasure) => erasure.places.clone(),
            None => vec![Place::awaited("events", self.deleted_at(), "the aggregate nodes delete them")],
        };
        places.extend(self.views());
        places.extend(self.sagas());
        places.extend(self.runner.iter().flat_map(|runner| runner.files.clone()));
        places.extend(self.raft_log());
        merge(&places)
    }

    /// No request of an account shows the Raft log, so the report waits for the longest interval of its snapshots.
    fn raft_log(&self) -> Option<Place> {
        self.erasure.as_ref().filter(|erasure| erasure.is_replicated)?;

        let sagas_changed_at = self.runner.as_ref().and_then(|runner| runner.changed_at).map(|at| at.0);
        let last_change = self.deleted_at().map(|at| at.max(sagas_changed_at.unwrap_or(at)));
        let due = last_change.map(|at| Wall::from_ms(at.as_ms() + RAFT_SNAPSHOT_MS_MAX));

        let remedy = "`nats-server` removes deleted messages from it within four minutes";
        Some(Place::listed("Raft log", due.filter(|due| *due <= self.made_at), remedy))
    }

    fn views(&self) -> Vec<Place> {
        let Some(versions) = &self.views else {
            let remedy = "views were not checked: that needs a running projection node behind --node, and the right `dlq.list`";
            return vec![Place::listed(VIEWS, None, remedy)];
        };

        let unclean = Vec::from_iter(versions.iter().filter_map(|version| self.unclean_view(version)));
        if unclean.is_empty() {
            // A view may have applied the erasure long after it has read it.
            vec![Place::awaited(VIEWS, self.deleted_at().map(|_| self.made_at), AFTER_EVENTS)]
        } else {
            unclean
        }
    }

    fn unclean_view(&self, of_version: &VersionRemains) -> Option<Place> {
        let VersionRemains { view, version, is_serving, keeps_erased, remains } = of_version;
        if remains.first_deferred.is_some_and(|first| first <= self.stream_seq) {
            return Some(Place::awaited(
                VIEWS,
                None,
                format!("view {view} has not applied its deferred events yet"),
            ));
        }
        if remains.is_included && !keeps_erased {
            let remedy =
                format!("view {view} still includes its events: `cloudlysis view ls` shows the next build");
            return Some(Place::awaited(VIEWS, None, remedy));
        }

        let key = remains.blocked_key.as_ref()?;
        let remedy = if *is_serving {
            format!("a view cannot apply the erasure: correct the cause, and replay {key}")
        } else {
            format!(
                "version {version} of view {view} cannot apply the erasure: remove it with `cloudlysis view drop`"
            )
        };
        Some(Place::listed(VIEWS, None, remedy))
    }

    /// The keys under which its events are dead letters of views.
    fn blocked_keys(&self) -> Option<Vec<&String>> {
        Some(self.views.as_ref()?.iter().filter_map(|version| version.remains.blocked_key.as_ref()).collect())
    }

    /// The places that no node can check.
    fn unchecked(&self) -> Vec<String> {
        let of_installation = self.erasure.iter().flat_map(|erasure| erasure.still_holds.clone());
        self.keeping_views().into_iter().chain(of_installation).collect()
    }

    /// The views that have declared that they keep its events.
    pub(super) fn keeping_views(&self) -> Vec<String> {
        let keeping =
            self.views.iter().flatten().filter(|version| version.keeps_erased && version.remains.is_included);
        let names = BTreeSet::from_iter(keeping.map(|version| &version.view));
        names.into_iter().map(|view| format!("view {view}, because it has `on_erasure: keep`")).collect()
    }

    fn sagas(&self) -> Vec<Place> {
        let Some(ErasureRemains { is_searching, instances, dead_letters, changed_at, is_in_journal, .. }) =
            &self.runner
        else {
            let remedy =
                "sagas were not checked: that needs a runner behind --node, and the right `saga.list`";
            return vec![Place::listed("sagas", None, remedy)];
        };
        let searched_at =
            self.deleted_at().filter(|_| !is_searching).map(|at| changed_at.map_or(at, |at| at.0));

        let unerased = |InstanceWithData { saga, correlation, reason }: &InstanceWithData| {
            let remedy = match reason {
                Reason::HasData => {
                    "it keeps its data until it, its calls and its dead letters have ended: `cloudlysis saga why` shows what it waits for"
                }
                Reason::RemovalOpen => {
                    "the erasure has started it, and it has not completed: `cloudlysis saga why` or `cloudlysis dlq ls` shows what it waits for"
                }
                Reason::RemovalFailed => {
                    "the erasure has started it, and it was killed or compensated, or a step has failed after its end: correct the cause, and use `cloudlysis saga restart`"
                }
                Reason::RemovalLost => {
                    "it has not done its work for this erasure, and a restart would not do it: do that by hand; it is listed until the retention of sagas ends"
                }
            };
            Place::listed(format!("saga {saga} {correlation}"), None, remedy)
        };
        let dead_letter = |key: &String| {
            let remedy = "it may have the data: `cloudlysis dlq replay` or `cloudlysis dlq discard` ends it";
            Place::listed(format!("dead letter {key}"), None, remedy)
        };

        let mut places =
            Vec::from_iter(instances.iter().map(unerased).chain(dead_letters.iter().map(dead_letter)));
        let name = if places.is_empty() { "sagas" } else { "other sagas" };
        let remedy = if *is_searching {
            "the runner has not searched its sagas yet, waits for an earlier read or message, or does not respond"
        } else {
            AFTER_EVENTS
        };
        places.push(Place::awaited(name, searched_at, remedy));

        if let Some(is_in_journal) = is_in_journal {
            let remedy = "the runner replaces it within an hour after its sagas are clean, or at its next start after that";
            places.push(Place::listed(
                "journal",
                searched_at.filter(|_| !is_in_journal).map(|_| self.made_at),
                remedy,
            ));
        }
        places
    }

    pub(super) fn has_changed(&self) -> bool {
        self.progress.as_ref().is_some_and(|progress| progress.changed)
    }

    /// Whether the nodes have done all that they do at once.
    pub(super) fn is_finished(&self) -> bool {
        self.places().iter().all(|place| place.clean_at.is_some() || !place.is_awaited)
    }

    pub(super) fn is_clean(&self) -> bool {
        self.places().iter().all(|place| place.clean_at.is_some())
    }

    pub(super) fn result(&self) -> Result<(), VerbError> {
        if self.blocked_keys().is_some_and(|keys| !keys.is_empty()) {
            return Err(VerbError::ErasureBlocked);
        }
        if self.is_finished() { Ok(()) } else { Err(VerbError::StillErasing) }
    }

    pub(super) fn to_json(&self) -> Value {
        let mut report = self.erasure.as_ref().map_or_else(|| json!({}), |erasure| json!(erasure));
        if let Some(progress) = &self.progress {
            report["changed"] = json!(progress.changed);
            report["stream_seq"] = json!(progress.stream_seq);
            report["messages_left"] = json!(progress.messages_left);
            report["waits_for"] = json!(progress.waits_for);
            report["waits_for_replica"] = json!(progress.waits_for_replica);
        }

        report["finished"] = json!(self.is_finished());
        report["clean"] = json!(self.is_clean());
        report["places"] = json!(self.places());
        report["instances"] = json!(self.runner.as_ref().map(|runner| &runner.instances));
        report["blocked_views"] = json!(self.blocked_keys());
        report["still_holds"] = json!(self.unchecked());
        report
    }

    pub(super) fn print(&self) {
        if let Some(progress) = &self.progress {
            print_deletion(progress);
        }

        for Place { place, clean_at, .. } in self.places() {
            if let Some(at) = clean_at {
                print(&format!("  {place}: clean at {at}"));
            }
        }
        self.print_remedies();

        print("its data may remain in:");
        for place in self.unchecked() {
            print(&format!("  {place}"));
        }
    }

    pub(super) fn print_remedies(&self) {
        for Place { place, remedy, .. } in self.places() {
            if let Some(remedy) = remedy {
                print(&format!("  {place}: not clean; {remedy}"));
            }
        }
    }
}

fn print_deletion(progress: &ErasureProgress) {
    match progress.messages_left {
        0 => print("its earlier events are deleted"),
        left => print(&format!("{left} message(s) are not deleted yet")),
    }
    for consumer in &progress.waits_for {
        print(&format!(
            "  consumer {consumer} has not read the erasure: if that lasts, check its node and `cloudlysis view ls`; if a separate node is gone for good, use `cloudlysis member retire`"
        ));
    }
    if progress.waits_for_replica {
        print("  a NATS server with a replica of the event stream is away: start it, or replace it");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::projection::erased::Remains;

    /// The report of an erasure at the sequence 7, whose events are deleted.
    fn report_with(keeps_erased: bool, remains: Remains) -> Report {
        let progress = ErasureProgress {
            changed: true,
            subject: String::new(),
            stream_seq: 7,
            messages_left: 0,
            waits_for: Vec::new(),
            waits_for_replica: false,
            erasure: None,
        };
        let view = "people".parse().expect("a name");

        Report {
            erasure: None,
            stream_seq: progress.stream_seq,
            progress: Some(progress),
            runner: Some(ErasureRemains::default()),
            views: Some(vec![VersionRemains { view, version: 1, is_serving: true, keeps_erased, remains }]),
            made_at: Wall::from_ms(0),
        }
    }

    #[test]
    fn a_cluster_is_clean_after_the_snapshots_of_its_raft_log() {
        let state = |(is_replicated, made_at_ms)| {
            let mut erasure: Erasure = serde_json::from_value(json!({
                "tenant_id": "acme", "aggregate": "user", "id": "ann", "stream_seq": 7, "places": [],
                "requested_at": Wall::from_ms(0).rfc3339(), "is_replicated": is_replicated,
            }))
            .expect("an erasure");
            erasure.places.push(Place::awaited("events", Some(Wall::from_ms(1_000)), ""));

            let made_at = Wall::from_ms(made_at_ms);
            let report = Report { erasure: Some(erasure), made_at, ..report_with(false, Remains::default()) };
            (report.is_finished(), report.is_clean())
        };

        assert_eq!(state((true, 240_999)), (true, false));
        assert_eq!([(true, 241_000), (false, 1_000)].map(state), [(true, true); 2]);
    }

    #[test]
    fn a_view_that_has_deferred_the_erasure_is_awaited() {
        let is_finished = |first_deferred| {
            report_with(false, Remains { first_deferred, ..Remains::default() }).is_finished()
        };
        assert_eq!([None, Some(3), Some(7), Some(8)].map(is_finished), [true, false, false, true]);
    }

    #[test]
    fn a_view_that_includes_the_events_is_awaited_or_else_named() {
        let report = |(keeps_erased, is_included)| {
            let report = report_with(keeps_erased, Remains { is_included, ..Remains::default() });
            (report.is_clean(), report.is_finished(), report.unchecked().len())
        };

        assert_eq!(report((false, true)), (false, false, 0));
        assert_eq!(report((true, true)), (true, true, 1));
        assert_eq!([(false, false), (true, false)].map(report), [(true, true, 0); 2]);
    }
}
