//! Operations on one saga instance: show and change it.
//!
//! Queries read committed rows from snapshots, without the machine. Requests that change an instance go to the machine
//! ([`operator`](cloudlysis_process::operator)). Not here: [`signals`](super::signals), and [lists](super::saga_list).

use super::rows::{self, PAGE, PageRequest};
use super::{fields, streams};
use crate::runner::{Application, Progress, ResultClient};
use cloudlysis_core::dead_letters::{BlockedKey, DeadLetterKey, DeadLetters, Page};
use cloudlysis_core::manifest::SagaDef;
use cloudlysis_core::outbox::lane_of_instance;
use cloudlysis_core::saga::lost::{self, AffectedInstance};
use cloudlysis_core::saga::queries::open_work::why_not_migrated;
use cloudlysis_core::saga::queries::{self, Delays, InboxSummary, Moment, Wait, WaitsFor};
use cloudlysis_core::saga::{self, Instance, InstanceAfterCommand, Operation, Verb};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Halt, ReadTxn};
use cloudlysis_io_nats::client::{self, JetStreamClient, StoredMessage};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_process::admin_error::{AdminError, Kind, tenant_hint};
use cloudlysis_process::operator::OperatorClient;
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
    pub partition: u32,
    /// Publishes signals, and reads events.
    pub broker: JetStreamClient,
    pub operator: OperatorClient,
    /// Why calls and commands are delayed. Only the machine knows that.
    pub delays: watch::Receiver<Arc<Delays>>,
    pub progress: watch::Receiver<Progress>,
    pub results: ResultClient,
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

#[derive(Clone, PartialEq, Debug)]
pub struct InstanceDetails {
    pub key: Key,
    pub instance: Instance,
    /// The hash of the current definition, if the application contains the saga.
    pub today: Option<String>,
    /// Why the instance keeps its definition, although the current one has `auto_migrate`.
    pub not_migrated: Option<String>,
    /// Whether its next start event begins a new run.
    pub has_many_runs: bool,
    pub waits_for: Vec<WaitsFor>,
    /// The causes of these.
    pub waits: Vec<Wait>,
    pub inbox: Option<InboxSummary>,
    /// For a finished instance: work items that are still carried out.
    pub still_open: Vec<WaitsFor>,
    /// The blocked key of the instance, if it has dead letters.
    pub quarantined: Option<BlockedKey>,
}

/// The blocked key of an instance: a message for the instance or an entry in its lane of the outbox is a dead letter.
pub(super) fn find_blocked_key(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    saga: &Name,
    correlation: &EntityId,
) -> Result<Option<BlockedKey>, Halt> {
    // Usually no key is blocked. Then the instance need not be read.
    if DeadLetters::key_after(txn, b"")?.is_none() {
        return Ok(None);
    }

    let inbound = DeadLetterKey::instance(tenant, saga, correlation);
    let lane = DeadLetterKey::lane(&lane_of_instance(tenant, saga, correlation));
    let instance = queries::show(txn, tenant, saga, correlation)?;
    let of_rows = instance.map(|instance| queries::blocked_rows(txn, tenant, &instance)).transpose()?;

    let mut keys = inbound.into_iter().chain([lane]).chain(of_rows.unwrap_or_default());
    keys.find_map(|key| DeadLetters::find(txn, &key).transpose()).transpose()
}

impl Sagas {
    pub(super) fn moment(&self) -> Moment {
        Moment { now: Clock::default().now().wall, delays: Arc::clone(&self.delays.borrow()) }
    }

    /// The definition of a saga in the current application.
    pub(super) fn current_definition(&self, saga: &Name) -> Option<Arc<SagaDef>> {
        self.application.borrow().app.sagas.get(saga).cloned()
    }

    /// An instance, and the definition by which it reacts. The definition can be `None` for a finished instance, because the
    /// store does not keep old definitions that are not in use.
    pub(super) fn find(&self, key: &Key) -> Result<(Instance, Option<Arc<SagaDef>>), AdminError> {
        self.find_in(&self.snapshots, key)
    }

    pub(super) fn find_in(
        &self,
        snapshots: &Snapshots,
        key: &Key,
    ) -> Result<(Instance, Option<Arc<SagaDef>>), AdminError> {
        let Key { tenant, saga, correlation } = key;
        let current_definition = self.current_definition(saga);
        let natives = self.application.borrow().app.natives.clone();
        let found = rows::read(snapshots, |txn| {
            let Some(instance) = queries::show(txn, tenant, saga, correlation)? else { return Ok(None) };
            let definition = saga::definition_of(txn, &instance, current_definition.as_ref(), &natives)?;
            Ok(Some((instance, definition)))
        })?;

        if let Some(found) = found {
            return Ok(found);
        }

        // There is no instance. The error says so if its first event is a dead letter.
        let blocked = rows::read(snapshots, |txn| find_blocked_key(txn, tenant, saga, correlation))?;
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

        let inbox = rows::read(&self.snapshots, |txn| {
            queries::inbox(txn, (&key.tenant, &key.saga, &key.correlation), definition.as_deref(), &instance)
        })?;

        let moment = self.moment();
        let mut waits_for = match &definition {
            Some(definition) => rows::read(&self.snapshots, |txn| {
                queries::explain(txn, (&key.tenant, &key.correlation), definition, &instance, moment.now)
            })?,
            None => Vec::new(),
        };
        let mut still_open = if instance.status.is_final() {
            rows::read(&self.snapshots, |txn| queries::in_flight(txn, &key.tenant, &instance))?
        } else {
            Vec::new()
        };

        queries::mark_held_calls(&mut waits_for, &key.tenant, &moment.delays.calls);
        queries::mark_held_calls(&mut still_open, &key.tenant, &moment.delays.calls);

        let waits = rows::read(&self.snapshots, |txn| {
            let open = if instance.status.is_final() { &still_open } else { &waits_for };
            queries::waits_of(txn, (&key.tenant, &key.saga, &key.correlation), &instance, open, &moment)
        })?;

        let both = definition.as_deref().zip(current.as_deref());
        let not_migrated =
            match both.filter(|(_, current)| current.auto_migrate && !instance.status.is_final()) {
                Some(both) => rows::read(&self.snapshots, |txn| {
                    why_not_migrated(
                        txn,
                        (&key.tenant, &key.saga, &key.correlation),
                        instance.clone(),
                        both,
                        Clock::default().now(),
                    )
                })?,
                None => None,
            };

        // An earlier release has given the same definition another hash.
        let is_same = |current: &SagaDef| {
            both.is_some_and(|(own, _)| own.is_same_as(current))
                || (both.is_none() && current.manifest_hash() == instance.definition)
        };
        let today = current
            .as_deref()
            .map(|current| if is_same(current) { &instance.definition } else { &current.hash })
            .cloned();
        Ok(InstanceDetails {
            key,
            instance,
            today,
            not_migrated: not_migrated.map(|obstacle| obstacle.to_string()),
            has_many_runs,
            waits_for,
            waits,
            inbox,
            still_open,
            quarantined,
        })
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
