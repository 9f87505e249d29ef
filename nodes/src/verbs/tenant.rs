//! `cloudlysis tenant`: lists and places tenants, in the bucket that the nodes watch.

use super::output::Table;
use super::partition::split::{self, Wanted};
use super::{VerbError, erase, move_views, print};
use crate::cli::{PlacementBroker, Tenant};
use cloudlysis_core::CollectTree;
use cloudlysis_core::placement::{Placement, read_tenant};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::erasure;
use cloudlysis_io_nats::placement::{Bucket, BucketError, tenants_with_events};
use serde_json::json;

pub(super) async fn run(command: Tenant) -> Result<(), VerbError> {
    match command {
        Tenant::Ls { at } => list(&at).await,
        Tenant::Place { at, tenants, existing, partition, replicas } => {
            let (broker, mut bucket) = open(&at).await?;
            let tenants = tenants_to_place(broker, tenants, existing).await?;

            // This fails before any tenant is placed, if one of them cannot be.
            bucket.has_room_for(&tenants, partition).await?;

            for tenant in tenants {
                let changed = bucket.place(&tenant, partition, replicas).await?;
                let unchanged = if changed { "" } else { " (unchanged)" };
                print(&if at.json {
                    json!({ "tenant_id": tenant, "partition": partition, "changed": changed }).to_string()
                } else {
                    format!("{} is in partition {partition}{unchanged}", tenant.token())
                });
            }
            Ok(())
        }
        Tenant::Move { tenant, views_to, new } => {
            let (broker, _) = open(&new.at).await?;
            let tenant = tenants_to_place(broker.clone(), vec![tenant], false).await?.remove(0);
            if let Some(partition) = views_to {
                return move_views::run(&tenant, partition, &new).await;
            }

            // A partition cannot be removed again, so a mistyped id must not get one.
            if erasure::messages_of(&broker, PlatformStream::AggregateEvents, &tenant).await?.messages == 0 {
                return Err(VerbError::Argument(format!(
                    "tenant {} has no events: check its id",
                    tenant.token()
                )));
            }
            split::run(&Wanted::Tenant(tenant), &new).await
        }
        Tenant::Erase(arguments) => erase::run(arguments).await,
    }
}

async fn list(at: &PlacementBroker) -> Result<(), VerbError> {
    let (_, mut bucket) = open(at).await?;
    let placement = match bucket.read().await {
        Ok(placement) => placement,
        Err(BucketError::Missing) => Placement::default(),
        Err(error) => return Err(error.into()),
    };

    if at.json {
        let tenants: serde_json::Map<_, _> =
            placement.iter().map(|(tenant, partition)| (tenant.token(), json!(partition))).collect_tree();
        let mut listed = json!({ "tenants": tenants });
        for tenant in placement.moved() {
            listed["views"][tenant.token()] = json!(placement.views_of(tenant));
        }
        print(&listed.to_string());
    } else {
        let mut table = Table::new(format!("{:<24} PARTITION", "TENANT"));
        for (tenant, partition) in placement.iter() {
            let views = Vec::from_iter(placement.views_of(tenant).iter().map(u32::to_string)).join(" and ");
            let moved = if views == partition.to_string() {
                String::new()
            } else {
                format!(", its views in {views}")
            };
            table.row(&format!("{:<24} {partition}{moved}", tenant.token()));
        }
    }
    Ok(())
}

/// The named tenants, and with `existing` all that have events. It is an error if one of them was erased.
async fn tenants_to_place(
    broker: JetStreamClient,
    names: Vec<String>,
    existing: bool,
) -> Result<Vec<TenantId>, VerbError> {
    let mut tenants = Vec::new();
    for tenant in names {
        tenants.push(read_tenant(&tenant).map_err(|error| VerbError::InvalidTenant { tenant, error })?);
    }
    if existing {
        tenants.extend(tenants_with_events(&broker).await?);
    }

    let erased = erasure::Bucket::new(broker).read().await?.erased;
    if let Some(tenant) = tenants.iter().find(|tenant| erased.has(tenant)) {
        return Err(VerbError::TenantErased { tenant: tenant.token() });
    }
    Ok(tenants)
}

/// Connects to the broker. Also returns the bucket with the placement.
pub(super) async fn open(at: &PlacementBroker) -> Result<(JetStreamClient, Bucket), VerbError> {
    let broker = super::installation::connect(&at.broker, &at.access).await?;
    Ok((broker.clone(), Bucket::new(broker)))
}
