//! `cloudlysis tenant move --views-to`: moves the views of a placed tenant to the projection nodes of another partition.
//!
//! ```text
//! both partitions have the tenant ─► the new one has read its events ─► only the new one has it; the old one removes its rows
//! ```
//!
//! Queries work all the time. The command can be interrupted and repeated, also with the old partition to go back.

use super::{VerbError, print, progress, tenant};
use crate::cli::NewPartition;
use cloudlysis_core::CollectTree;
use cloudlysis_core::placement::{Placement, Tenants};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::jetstream::ConsumerInfo;
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole};
use cloudlysis_core::wire::subject::tenant_of;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure::members::Members;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(250);

pub(super) async fn run(tenant: &TenantId, to: u32, arguments: &NewPartition) -> Result<(), VerbError> {
    let (broker, mut bucket) = tenant::open(&arguments.at).await?;
    let placement = bucket.read().await?;
    let mut from = placement.views_of(tenant);
    if from.is_empty() {
        return Err(VerbError::Conflict(format!(
            "tenant {} is not placed: use `cloudlysis tenant place`",
            tenant.token()
        )));
    }

    from.remove(&to);
    if !from.is_empty() {
        check_others_stay(&placement, tenant, &from)?;
        bucket.set_views(tenant, &from | &[to].collect_tree()).await?;
        progress(&format!(
            "partition {to} reads the events of {}; its other views wait meanwhile",
            tenant.token()
        ));

        wait_until_built(&broker, tenant, &from, to, Duration::from_secs(arguments.wait)).await?;
        bucket.set_views(tenant, [to].collect_tree()).await?;
    }

    print(&if arguments.at.json {
        json!({ "tenant_id": tenant, "views": to, "changed": !from.is_empty() }).to_string()
    } else {
        format!("the views of {} are in partition {to}", tenant.token())
    });
    Ok(())
}

/// A node without tenants would leave its consumers behind, and the erasure of an aggregate would wait for them.
fn check_others_stay(
    placement: &Placement,
    tenant: &TenantId,
    from: &BTreeSet<u32>,
) -> Result<(), VerbError> {
    // A move that is taken back may leave a new partition empty again.
    let is_only = |partition: &&u32| placement.views_in(**partition) == Tenants::from_iter([tenant.clone()]);
    match from.iter().find(is_only).filter(|_| placement.views_of(tenant).len() == 1) {
        Some(partition) => Err(VerbError::Conflict(format!(
            "{} is the last tenant with views in partition {partition}: move the data directory of that node instead",
            tenant.token()
        ))),
        None => Ok(()),
    }
}

/// Waits until each view of the old partitions is in the new one, and each consumer there has applied all events of the tenant.
///
/// A member without a consumer counts too: a node replaces its consumers when it gets a tenant.
async fn wait_until_built(
    broker: &JetStreamClient,
    tenant: &TenantId,
    from: &BTreeSet<u32>,
    to: u32,
    within: Duration,
) -> Result<(), VerbError> {
    let deadline = Instant::now() + within;
    let members = Members::new(broker.clone());
    // By consumer: its last delivery when it first had all events of the tenant.
    let mut targets = BTreeMap::new();
    let mut reported = BTreeSet::new();

    loop {
        let consumers = cloudlysis_serve::streams::consumers(broker).await?;
        let missing = members.missing_from(&consumers).await?;

        let new =
            Vec::from_iter(consumers.iter().filter(|consumer| partition_of_view(&consumer.name) == Some(to)));
        let lacks_view = |name: &str| {
            let is_old = partition_of_view(name).is_some_and(|number| from.contains(&number));
            is_old
                && new
                    .iter()
                    .all(|consumer| ConsumerName::role_of(&consumer.name) != ConsumerName::role_of(name))
        };
        let has_views = !consumers.iter().any(|consumer| lacks_view(&consumer.name));
        let mut missing = missing.into_iter().map(|member| member.name);
        let awaited = missing.find(|name| partition_of_view(name) == Some(to) || lacks_view(name));

        let is_built = |consumer: &&ConsumerInfo| {
            targets.get(&consumer.name).is_some_and(|target| has_applied(consumer, *target))
        };
        if awaited.is_none() && has_views && !new.is_empty() && new.iter().all(is_built) {
            return Ok(());
        }

        for consumer in new.iter().filter(|consumer| has_all_events(consumer, tenant)) {
            targets.entry(consumer.name.clone()).or_insert(consumer.delivered.stream_seq);
        }

        if Instant::now() >= deadline {
            return Err(
                awaited.map_or(VerbError::StillBuilding { partition: to }, VerbError::ConsumerMissing)
            );
        }

        if let Some(name) = awaited.filter(|name| reported.insert(name.clone())) {
            progress(&format!("waiting until its node has the consumer {name} again"));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// `None` for the consumer of a runner.
fn partition_of_view(consumer: &str) -> Option<u32> {
    let (partition, _) = ConsumerName::node_of(consumer)?;
    ConsumerRole::Projection.is_of(consumer).then_some(partition)
}

/// A node acknowledges an event after its commit. A consumer without events shows only by a pull request that its node is bound.
fn has_applied(consumer: &ConsumerInfo, stream_seq: u64) -> bool {
    let is_idle = consumer.num_ack_pending == 0 && consumer.num_waiting > 0;
    is_idle || (consumer.ack_floor.consumer_seq > 0 && consumer.ack_floor.stream_seq >= stream_seq)
}

/// While other tenants catch up, a filter can also name one message of this tenant. That one has no wildcard.
fn has_all_events(consumer: &ConsumerInfo, tenant: &TenantId) -> bool {
    let config = &consumer.config;
    let mut filters = config.filter_subjects.iter().chain(&config.filter_subject);
    consumer.num_pending == 0
        && filters.any(|filter| filter.ends_with(['*', '>']) && tenant_of(filter).as_ref() == Some(tenant))
}
