//! Erases aggregates, and reports how far the erasures are. An aggregate node knows the event stream and its copies, a projection
//! node its views, and a runner its sagas and its journal.
//!
//! Limit: a page of erasures examines at most `PAGE.max` keys of the bucket. So it can be empty, and still have a next one.

use super::aggregates::{Aggregates, error_of, placeholder_command};
use super::caveats::{Installation, RETIRED_STORES};
use super::messages::Rfc3339;
use super::messages::erasures::{
    AFTER_EVENTS, Erasure, ErasureProgress, ErasureRemains, ErasuresPage, ErasuresQuery, FILES,
    InstanceWithData, Place, UnerasedInstance, UnerasedPage, VIEWS, VersionRemains, ViewRemains,
};
use super::rows::{self, PAGE, PageRequest};
use super::sagas::Sagas;
use crate::projection::{ViewsHandle, stored_versions};
use cloudlysis_core::Wall;
use cloudlysis_core::aggregate::{AggregateKey, Reply};
use cloudlysis_core::journal::position::Position;
use cloudlysis_core::operator::Reason;
use cloudlysis_core::runner::erasure_report::{self, Remains};
use cloudlysis_core::wire::envelope::{Command, EventMessage};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_io_nats::erasure::ErasureError;
use cloudlysis_io_nats::erasure::aggregates::{AggregateErasures, ErasedAggregate, is_replica_away};
use cloudlysis_io_nats::erasure::records::{Copy, CopyKind, Deletion, Entry, PossibleSinks};
use cloudlysis_io_nats::erasure::views::{FilesReport, ViewStore, ViewStores};
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::operator::caller;

/// The views, tables and mirrors that follow the event stream.
struct Copies {
    /// Each with its key in the bucket.
    all: Vec<(String, Copy)>,
    possible_sinks: PossibleSinks,
    /// A sink may not have reported its tables yet.
    may_be_incomplete: bool,
    views: ViewStores,
    caveats: Vec<String>,
    is_replicated: bool,
}

impl Copies {
    async fn read(erasures: &AggregateErasures, node: &Aggregates) -> Result<Self, ErasureError> {
        // Before the copies, so that a sink which reports in between is not missed.
        let is_bucket_new = erasures.is_bucket_new().await?;
        let all = erasures.copies().await?;
        let possible_sinks = erasures.possible_sinks().await?;

        let may_be_incomplete = is_bucket_new && !possible_sinks.is_empty();
        let views = erasures.view_stores().await?;

        let events = erasures.events().await?;
        let installation = Installation {
            app: &node.app.borrow(),
            events: &events,
            has_built_in_server: node.broker.connection().is_built_in(),
            are_all_files_checked: !views.counted.is_empty()
                && views.counted.iter().all(|store| store.files().is_none_or(|files| files.sagas.is_some())),
            has_tables: all.iter().any(|(_, copy)| copy.kind == CopyKind::Table),
        };
        let is_replicated = events.config.num_replicas > 1;
        Ok(Self {
            caveats: installation.caveats(),
            is_replicated,
            all,
            possible_sinks,
            may_be_incomplete,
            views,
        })
    }

    /// The revisions that they have reached.
    fn revisions(&self) -> Vec<u64> {
        let of_views = self.views.counted.iter().map(ViewStore::files_revision);
        self.all.iter().map(|(_, copy)| copy.revision).chain(of_views).collect()
    }

    fn places(&self, deletion: Option<Deletion>) -> Vec<Place> {
        let remedy = "the aggregate nodes delete them when all consumers have read the erasure: `cloudlysis aggregate erase` names these";
        let mut places =
            vec![Place::awaited("events and claims", deletion.map(|deletion| deletion.at), remedy)];

        places.extend(deletion.into_iter().flat_map(|deletion| self.places_of_processes(deletion)));
        places.extend(self.all.iter().map(|(key, copy)| self.place_of(key, copy, deletion)));
        if self.may_be_incomplete {
            places.push(Place::awaited("tables of sinks", None, "the sinks report them in a moment"));
        }
        places
    }

    /// The views and files that are not clean, or else the time since which all files are.
    fn places_of_processes(&self, deletion: Deletion) -> Vec<Place> {
        let stores = &self.views.counted;
        let unfinished = stores.iter().filter_map(|store| {
            if store.revision() < deletion.revision {
                Some(unfinished_place(
                    store,
                    VIEWS,
                    "has not finished: `cloudlysis view ls` shows its builds",
                ))
            } else {
                (store.files_revision() < deletion.revision).then(|| unwritten_files(store))
            }
        });

        let mut places = Vec::from_iter(unfinished);
        let reported_at = stores.iter().filter_map(|store| Some(store.report.as_ref()?.at)).max();
        if places.is_empty() && reported_at.is_some() {
            places.push(Place::awaited(FILES, reported_at, ""));
        }
        places
    }

    fn still_holds(&self, deletion: Option<Deletion>) -> Vec<String> {
        let lacks_erasure =
            |store: &ViewStore| deletion.is_none_or(|deletion| store.files_revision() < deletion.revision);
        let retired = self.views.retired.iter().any(lacks_erasure).then(|| RETIRED_STORES.to_owned());
        retired.into_iter().chain(self.caveats.iter().cloned()).collect()
    }

    fn place_of(&self, key: &str, copy: &Copy, deletion: Option<Deletion>) -> Place {
        let clean_at = deletion.filter(|deletion| deletion.revision <= copy.revision).map(|_| copy.at);
        let has_sink = self.possible_sinks.may_write(copy);
        let or_forget =
            format!("or delete this copy of the data, and then run `nats kv del TENANT_ERASURE {key}`");

        let (is_awaited, remedy) = match copy.kind {
            CopyKind::Table if has_sink => (
                true,
                "its sink removes the rows: if that lasts, see `/ready` of the sink, and its `dlq ls` for this or any other erasure",
            ),
            CopyKind::Table => (false, "start its sink"),
            CopyKind::Mirror => (false, "repeat `cloudlysis stream mirror` there"),
        };
        let remedy = match deletion {
            Some(_) => format!("{remedy}; {or_forget}"),
            None => AFTER_EVENTS.to_owned(),
        };
        Place { is_awaited, ..Place::awaited(&copy.name, clean_at, remedy) }
    }

    fn report(&self, Entry { event, deletion }: Entry) -> Option<Erasure> {
        let message = EventMessage::decode_erasure(&event.subject, &event.payload)?;
        Some(Erasure {
            reason: message.events.first()?.payload["reason"].as_str().map(str::to_owned),
            tenant_id: message.tenant,
            aggregate: message.aggregate,
            id: message.id,
            stream_seq: event.seq,
            requested_by: message.caller,
            requested_at: Rfc3339(Wall::from_ms(event.stored_at_ns.unwrap_or_default() / 1_000_000)),
            places: self.places(deletion),
            still_holds: self.still_holds(deletion),
            is_replicated: self.is_replicated,
        })
    }
}

/// A place of a process that is away, or else one with this remedy.
fn unfinished_place(store: &ViewStore, place: &str, remedy: &str) -> Place {
    let name = &store.name;
    if store.is_away {
        let remedy = "start it; or delete its data directory, and use `cloudlysis member retire`";
        Place::listed(place, None, format!("{name} is away: {remedy}"))
    } else {
        Place::awaited(place, None, format!("{name} {remedy}"))
    }
}

fn unwritten_files(store: &ViewStore) -> Place {
    let place =
        unfinished_place(store, FILES, "has not rewritten its stores yet: if that lasts, see its log");
    let is_slow = store.files().is_some_and(|files| files.is_slow);
    Place { is_awaited: place.is_awaited && !is_slow, ..place }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn unavailable(error: ErasureError) -> AdminError {
    AdminError::new(Kind::Unavailable, "broker_away", error.to_string())
}

impl Aggregates {
    /// Erases an aggregate, and says how far that is. The request can be repeated safely.
    pub(super) async fn erase(
        &self,
        key: AggregateKey,
        reason: Reason,
        may_be_new: bool,
    ) -> Result<ErasureProgress, AdminError> {
        let AggregateKey { tenant, kind, id } = key.clone();
        let command = Command { caller: caller(), ..placeholder_command(key)? };

        let reply = self.commands.erase(command, reason.clone(), may_be_new).await;
        let Reply::Accepted { seq, duplicate: is_repeated, .. } = reply else { return Err(error_of(reply)) };
        if !is_repeated {
            tracing::info!(tenant_id = %tenant, aggregate = %kind, id = %id, %reason, "an operator has erased an aggregate");
        }

        let subject = Route::Aggregate { tenant, kind, id }.subject().to_string();
        self.progress_of(&ErasedAggregate::new(subject, seq), is_repeated).await.map_err(unavailable)
    }

    async fn progress_of(
        &self,
        erased: &ErasedAggregate,
        is_repeated: bool,
    ) -> Result<ErasureProgress, ErasureError> {
        let erasures = AggregateErasures::new(self.broker.clone());
        let subject = &erased.subject;

        // A restore can bring the events back without their request, and earlier releases have left claims and no record.
        let has_bucket = erasures.revision().await?.is_some();
        let mut entry = if has_bucket { erasures.entry(subject).await? } else { None };
        let messages_left = erased.messages_left(&self.broker).await?;
        let is_deleted = messages_left == 0 && entry.as_ref().is_some_and(|entry| entry.deletion.is_some());
        if is_repeated && !is_deleted && !(has_bucket && erasures.is_requested(subject).await?) {
            erasures.request(subject).await?;
            entry = erasures.entry(subject).await?;
        }

        let copies = Copies::read(&erasures, self).await?;
        Ok(ErasureProgress {
            changed: !is_repeated,
            subject: subject.clone(),
            stream_seq: erased.seq,
            messages_left,
            waits_for: if is_deleted { Vec::new() } else { erasures.awaited_consumers(erased).await? },
            waits_for_replica: !is_deleted && is_replica_away(&self.broker).await?,
            erasure: entry.and_then(|entry| copies.report(entry)),
        })
    }

    /// A page of the erasures of one tenant, or of all.
    pub(super) async fn erasures(
        &self,
        tenant: Option<&TenantId>,
        query: &ErasuresQuery,
    ) -> Result<ErasuresPage, AdminError> {
        let after = if query.after.is_empty() { Ok(0) } else { query.after.parse() };
        let after =
            after.map_err(|_| AdminError::invalid("after", "expected the `next` of the previous page"))?;
        self.erasures_after(after, tenant, query).await.map_err(unavailable)
    }

    async fn erasures_after(
        &self,
        mut after: u64,
        tenant: Option<&TenantId>,
        query: &ErasuresQuery,
    ) -> Result<ErasuresPage, ErasureError> {
        let erasures = AggregateErasures::new(self.broker.clone());
        let mut page = ErasuresPage { erasures: Vec::new(), next: None };
        let Some(last) = erasures.revision().await? else { return Ok(page) };

        let copies = Copies::read(&erasures, self).await?;
        if query.unfinished {
            after = after.max(erasures.finished_up_to(&copies.revisions()).await?.min(last));
        }
        let is_wanted = |erasure: &Erasure| {
            let is_unfinished = erasure.places.iter().any(|place| place.clean_at.is_none());
            tenant.is_none_or(|tenant| *tenant == erasure.tenant_id) && (is_unfinished || !query.unfinished)
        };

        for _ in 0..PAGE.max {
            let Some((revision, subject)) = erasures.subject_after(after).await? else { return Ok(page) };
            if page.erasures.len() == PAGE.items_for(query.limit) {
                break;
            }

            after = revision;
            let Some(subject) = subject else { continue };
            let erasure = erasures.entry(&subject).await?.and_then(|entry| copies.report(entry));
            page.erasures.extend(erasure.filter(is_wanted));
        }
        Ok(ErasuresPage { next: Some(after.to_string()), ..page })
    }
}

impl ViewsHandle {
    pub(super) fn remains_of(
        &self,
        AggregateKey { tenant, kind, id }: &AggregateKey,
    ) -> Result<ViewRemains, AdminError> {
        rows::read(&self.shared.snapshots, |txn| {
            let mut versions = Vec::new();
            for (view, version) in
                stored_versions(txn)?.into_iter().filter(|(_, version)| version.aggregates.contains(kind))
            {
                let remains = version.remains_of(txn, tenant, kind, id)?;
                versions.push(VersionRemains {
                    view,
                    version: version.number,
                    is_serving: version.role.is_serving(),
                    keeps_erased: version.keeps_erased,
                    remains,
                });
            }
            Ok(ViewRemains { versions })
        })
    }
}

impl Sagas {
    /// What the runner still has of an erased aggregate.
    pub(super) async fn remains_of(
        &self,
        AggregateKey { tenant, kind, id }: AggregateKey,
    ) -> Result<ErasureRemains, AdminError> {
        let (remains, journal) = rows::read(&self.snapshots, |txn| {
            Ok((erasure_report::remains(txn, &tenant, &(kind, id), PAGE.max)?, Position::read(txn)?))
        })?;

        let is_in_store = !remains.is_empty();
        let Remains { is_pending, instances, dead_letters, changed_at } = remains;
        let removed_at = changed_at.unwrap_or(Wall::from_ms(0));
        let instances = instances.into_iter().map(|unerased| {
            let (_, saga, correlation) = unerased.instance;
            InstanceWithData { saga, correlation, reason: unerased.reason }
        });
        Ok(ErasureRemains {
            is_searching: is_pending,
            instances: instances.collect(),
            dead_letters: dead_letters.iter().map(|key| key.display()).collect(),
            changed_at: changed_at.map(Rfc3339),
            is_in_journal: journal.map(|journal| is_in_store || journal.has_rows_erased_at(removed_at)),
            files: self.files_with_rows_erased_at(changed_at).await.map_err(unavailable)?,
        })
    }

    /// The processes whose store of this partition was not rewritten since.
    async fn files_with_rows_erased_at(&self, at: Option<Wall>) -> Result<Vec<Place>, ErasureError> {
        let erasures = AggregateErasures::new(self.broker.clone());
        let Some(at) = at else { return Ok(Vec::new()) };
        let may_have_them = |files: &FilesReport| files.may_have_sagas(self.partition, at);

        // The list of members takes many more requests.
        let has_bucket = erasures.revision().await?.is_some();
        if !has_bucket || !erasures.view_reports().await?.iter().any(|report| may_have_them(&report.files)) {
            return Ok(Vec::new());
        }

        let stores = erasures.view_stores().await?.counted;
        Ok(stores
            .iter()
            .filter(|store| store.files().is_some_and(may_have_them))
            .map(unwritten_files)
            .collect())
    }

    /// A page of the instances for which erasures wait.
    pub(super) fn unerased(
        &self,
        tenant: Option<&TenantId>,
        page: &PageRequest,
    ) -> Result<UnerasedPage, AdminError> {
        let limit = page.effective_limit(PAGE);
        let found = rows::read(&self.snapshots, |txn| {
            erasure_report::unerased(txn, tenant, page.after.as_bytes(), limit)
        })?;

        let next = rows::next(found.get(limit - 1).map(|last| last.position.clone()));
        let instances = found.into_iter().map(|unerased| {
            let (tenant_id, saga, correlation) = unerased.instance;
            let erased_at = unerased.erased_at.map(Rfc3339);
            UnerasedInstance { tenant_id, saga, correlation, reason: unerased.reason, erased_at }
        });
        Ok(UnerasedPage { instances: instances.collect(), next })
    }
}
