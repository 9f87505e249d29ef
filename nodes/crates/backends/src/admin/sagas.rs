//! Operations on saga instances: list, show and change them.
//!
//! Queries read committed rows from snapshots, without the machine. Requests that change an instance go to the machine
//! ([`operator`](cloudlysis_process::operator)). Not here: [`signals`](super::signals).

use super::messages::aggregates::{ErasureRemains, HoldingInstance};
use super::messages::sagas::InstancesQuery;
use super::rows::{self, PAGE, PageRequest};
use super::{fields, streams};
use crate::runner::Application;
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::dead_letters::{BlockedKey, DeadLetterKey, DeadLetters, Page};
use cloudlysis_core::effect::HeldCalls;
use cloudlysis_core::effect::queries::Stage;
use cloudlysis_core::manifest::SagaDef;
use cloudlysis_core::outbox::lane_of_instance;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::runner::erased_aggregates::{Remains, remains};
use cloudlysis_core::saga::lost::{self, AffectedInstance};
use cloudlysis_core::saga::queries::{self, InstanceFilter, ListedInstance, WaitsFor};
use cloudlysis_core::saga::{self, Instance, InstanceAfterCommand, Operation, Verb};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Halt, ReadTxn};
use cloudlysis_io_nats::client::{self, JetStreamClient, StoredMessage};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_process::admin_error::{AdminError, Kind, tenant_hint};
use cloudlysis_process::operator::OperatorClient;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::sync::watch;

/// The stream with the events that start sagas, and to which sagas react.
pub(super) const EVENTS: PlatformStream = PlatformStream::AggregateEvents;

/// Performs operations on the saga instances of a runner.
#[derive(Clone, Debug)]
pub struct Sagas {
    /// The application that the runner executes.
    pub application: watch::Receiver<Application>,
    pub snapshots: Snapshots,
    /// Publishes signals, and reads events.
    pub broker: JetStreamClient,
    pub operator: OperatorClient,
    /// The calls that wait for a circuit breaker. Only the machine knows them.
    pub held_calls: watch::Receiver<HeldCalls>,
    /// The tenants whose instances may lack stored events.
    pub tenants_behind: watch::Receiver<Tenants>,
}

/// Identifies an instance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Key {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
}

impl Key {
    /// # Errors
    /// When the name of the saga or the correlation is invalid.
    pub fn parse(tenant: TenantId, saga: &str, correlation: &str) -> Result<Self, AdminError> {
        let correlation = fields::parsed("id", EntityId::parse(correlation))?;
        Ok(Self { tenant, saga: fields::name("saga", saga)?, correlation })
    }
}

/// An instance in a list.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListItem {
    #[serde(flatten)]
    pub listed: ListedInstance,
    /// Whether the instance has dead letters.
    pub quarantined: bool,
    /// Present if an effect for which it waits is failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing_effect: Option<FailingEffect>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FailingEffect {
    pub effect: Name,
    /// It is no longer retried, and needs manual action.
    pub parked: bool,
}

#[derive(Clone, PartialEq, Debug)]
pub struct InstanceDetails {
    pub key: Key,
    pub instance: Instance,
    /// The hash of the current definition, if the application contains the saga.
    pub today: Option<String>,
    /// Whether its next start event begins a new run.
    pub has_many_runs: bool,
    pub waits_for: Vec<WaitsFor>,
    /// For a finished instance: work items that are still carried out.
    pub still_open: Vec<WaitsFor>,
    /// The blocked key of the instance, if it has dead letters.
    pub quarantined: Option<BlockedKey>,
}

/// The blocked key of an instance: a message for the instance or an entry in its lane of the outbox is a dead letter.
fn find_blocked_key(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    saga: &Name,
    correlation: &EntityId,
) -> Result<Option<BlockedKey>, Halt> {
    let inbound = DeadLetterKey::instance(tenant, saga, correlation);
    let inbound = inbound.map(|key| DeadLetters::find(txn, &key)).transpose()?.flatten();
    match inbound {
        Some(key) => Ok(Some(key)),
        None => DeadLetters::find(txn, &DeadLetterKey::lane(&lane_of_instance(tenant, saga, correlation))),
    }
}

/// An effect of an open instance whose last attempt has failed. One that needs manual action comes first.
fn find_failing_effect(txn: &dyn ReadTxn, listed: &ListedInstance) -> Result<Option<FailingEffect>, Halt> {
    // An instance that has ended waits for nothing.
    let ListedInstance { tenant_id, saga, correlation, ended_at: None, .. } = listed else { return Ok(None) };
    let Some(instance) = queries::show(txn, tenant_id, saga, correlation)? else { return Ok(None) };
    let failing = queries::in_flight(txn, tenant_id, &instance)?.into_iter().filter_map(|work| {
        let WaitsFor::Work { effect: Some(waited), .. } = work else { return None };
        let parked = waited.stage == Stage::NeedsAttention;
        let is_retried = waited.stage == Stage::Open && waited.last.is_some();
        (parked || is_retried).then_some(FailingEffect { effect: waited.effect, parked })
    });
    Ok(failing.max_by_key(|failing| failing.parked))
}

impl InstancesQuery {
    /// The filter and the page that this query asks for.
    pub(super) fn parse(self, tenant: Option<TenantId>) -> Result<(InstanceFilter, PageRequest), AdminError> {
        let Self { saga, open, by_hand, status, id, related_id, reacted_since, after, limit } = self;
        let saga = saga.map(|name| fields::name("saga", &name)).transpose()?;
        let id = id.map(|id| fields::parsed("id", EntityId::parse(&id))).transpose()?;
        let filter = InstanceFilter { tenant, saga, id, open, status, by_hand, related_id, reacted_since };
        Ok((filter, PageRequest { after, limit }))
    }
}

impl Sagas {
    /// The definition of a saga in the current application.
    pub(super) fn current_definition(&self, saga: &Name) -> Option<Arc<SagaDef>> {
        self.application.borrow().app.sagas.get(saga).cloned()
    }

    /// An instance, and the definition by which it reacts. The definition can be `None` for a finished instance, because the
    /// store does not keep old definitions that are not in use.
    pub(super) fn find(&self, key: &Key) -> Result<(Instance, Option<Arc<SagaDef>>), AdminError> {
        let Key { tenant, saga, correlation } = key;
        let current_definition = self.current_definition(saga);
        let natives = self.application.borrow().app.natives.clone();
        let found = rows::read(&self.snapshots, |txn| {
            let Some(instance) = queries::show(txn, tenant, saga, correlation)? else { return Ok(None) };
            let definition = saga::definition_of(txn, &instance, current_definition.as_ref(), &natives)?;
            Ok(Some((instance, definition)))
        })?;

        if let Some(found) = found {
            return Ok(found);
        }

        // There is no instance. The error says so if its first event is a dead letter.
        let blocked = rows::read(&self.snapshots, |txn| find_blocked_key(txn, tenant, saga, correlation))?;
        let detail = match blocked {
            Some(BlockedKey { key, .. }) => format!(
                "saga `{saga}` could not start instance `{correlation}`: its first event is a dead letter, see `dlq show {key}`"
            ),
            None => format!("saga `{saga}` has no instance `{correlation}` {}", tenant_hint(tenant)),
        };
        Err(AdminError::new(Kind::NotFound, "instance_not_found", detail))
    }

    /// Reads a message of [`EVENTS`], if there is one.
    pub(super) async fn event_message(
        &self,
        which: client::MessageSelector<'_>,
    ) -> Result<Option<StoredMessage>, AdminError> {
        self.message(EVENTS, which).await
    }

    pub(super) async fn message(
        &self,
        stream: PlatformStream,
        which: client::MessageSelector<'_>,
    ) -> Result<Option<StoredMessage>, AdminError> {
        streams::message(&self.broker, stream, which).await
    }

    /// A page of the instances that match a filter.
    ///
    /// # Errors
    /// When the cursor belongs to another list, or the rows cannot be read.
    pub async fn list(&self, which: InstanceFilter, page: PageRequest) -> Result<Page<ListItem>, AdminError> {
        if !which.accepts_cursor(page.after.as_bytes()) {
            let detail = "after: expected the `next` value of a page with the same filter";
            return Err(AdminError::new(Kind::Invalid, "invalid_query", detail));
        }
        // A page can read thousands of instances, so it gets a thread of its own.
        let sagas = self.clone();
        let listed = tokio::task::spawn_blocking(move || sagas.read_page(&which, &page)).await;
        listed.map_err(AdminError::unreadable)?
    }

    fn read_page(&self, which: &InstanceFilter, page: &PageRequest) -> Result<Page<ListItem>, AdminError> {
        let limit = page.effective_limit(PAGE);
        let natives = self.application.borrow().app.natives.clone();
        let (items, next) = rows::read(&self.snapshots, |txn| {
            let queries::Page { instances, next } =
                queries::list(txn, &natives, which, page.after.as_bytes(), limit)?;
            let list_item = |listed: ListedInstance| {
                let ListedInstance { tenant_id, saga, correlation, .. } = &listed;
                let quarantined = find_blocked_key(txn, tenant_id, saga, correlation)?.is_some();
                let failing_effect = find_failing_effect(txn, &listed)?;
                Ok(ListItem { listed, quarantined, failing_effect })
            };
            Ok((instances.into_iter().map(list_item).collect::<Result<_, Halt>>()?, next))
        })?;
        Ok(Page { items, next: rows::next(next) })
    }

    /// A page of instances that are affected if all events from a sequence on are lost. This also works when the partition
    /// has stopped.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub fn lost(
        &self,
        from_seq: u64,
        tenant: Option<&TenantId>,
        page: &PageRequest,
    ) -> Result<Page<AffectedInstance>, AdminError> {
        let limit = page.effective_limit(PAGE);
        let lost::Page { instances, next } = rows::read(&self.snapshots, |txn| {
            lost::list(txn, (from_seq, tenant), page.after.as_bytes(), limit)
        })?;
        Ok(Page { items: instances, next: rows::next(next) })
    }

    /// What the runner still has of an erased aggregate.
    ///
    /// # Errors
    /// When the rows cannot be read.
    pub fn remains_of(
        &self,
        AggregateKey { tenant, kind, id }: AggregateKey,
    ) -> Result<ErasureRemains, AdminError> {
        let Remains { is_pending, instances } =
            rows::read(&self.snapshots, |txn| remains(txn, &tenant, &(kind, id), PAGE.max))?;
        let instances =
            instances.into_iter().map(|(saga, correlation)| HoldingInstance { saga, correlation });
        Ok(ErasureRemains { is_searching: is_pending, instances: instances.collect() })
    }

    /// An instance, with what it waits for and its blocked key, if it has dead letters.
    ///
    /// # Errors
    /// When the instance does not exist, or the rows cannot be read.
    pub fn show(&self, key: Key) -> Result<InstanceDetails, AdminError> {
        let (instance, definition) = self.find(&key)?;
        let quarantined = rows::read(&self.snapshots, |txn| {
            let Key { tenant, saga, correlation } = &key;
            find_blocked_key(txn, tenant, saga, correlation)
        })?;

        // A finished instance begins its next run by the current definition.
        let current = self.current_definition(&key.saga);
        let for_starts = if instance.status.is_final() { &current } else { &definition };
        let has_many_runs = for_starts.as_ref().is_some_and(|definition| definition.has_many_runs);

        let now = Clock::default().now().wall;
        let mut waits_for = match definition {
            Some(definition) => rows::read(&self.snapshots, |txn| {
                queries::explain(txn, (&key.tenant, &key.correlation), &definition, &instance, now)
            })?,
            None => Vec::new(),
        };
        let mut still_open = if instance.status.is_final() {
            rows::read(&self.snapshots, |txn| queries::in_flight(txn, &key.tenant, &instance))?
        } else {
            Vec::new()
        };

        queries::mark_held_calls(&mut waits_for, &key.tenant, &self.held_calls.borrow());
        queries::mark_held_calls(&mut still_open, &key.tenant, &self.held_calls.borrow());

        let today = current.map(|definition| definition.hash.clone());
        Ok(InstanceDetails { key, instance, today, has_many_runs, waits_for, still_open, quarantined })
    }

    /// Performs an operation on an instance.
    ///
    /// # Errors
    /// When the operation is not done, or its outcome is unknown.
    pub async fn change_instance(&self, key: Key, verb: Verb) -> Result<InstanceAfterCommand, AdminError> {
        let Key { tenant, saga, correlation } = key;
        Ok(self.operator.ask_saga(Operation { tenant, saga, correlation, verb }).await?)
    }
}
