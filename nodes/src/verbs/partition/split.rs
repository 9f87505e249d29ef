//! `partition split` and `tenant move`: create the journal of a new partition, and wait until the runners have filled it.
//!
//! The runners do all the work, so it goes on if the command is interrupted. If it is repeated meanwhile, it only waits.

use crate::cli::NewPartition;
use crate::verbs::{VerbError, installation, print, progress};
use cloudlysis_core::journal::stream::{JournalName, Part};
use cloudlysis_core::partitions::{Layout, Request, SplitError};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::journal::{self, Journal, JournalError, partition_of};
use serde_json::json;
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(250);

pub(in crate::verbs) enum Wanted {
    HalfOf(u32),
    Tenant(TenantId),
}

enum Step {
    Request(Request),
    /// The partition with this number is the wanted one.
    Exists(u32),
}

impl Wanted {
    fn step(&self, layout: &Layout) -> Result<Step, SplitError> {
        let request = match self {
            Self::HalfOf(parent) => layout.halve(*parent),
            Self::Tenant(tenant) => layout.separate(tenant),
        };

        let is_half_of = |child: u32, parent: u32| {
            let origin = &layout.0[&child].origin;
            origin.parent == Some(parent) && origin.tenants.hashes() > 0
        };
        match (request, self) {
            (Err(SplitError::Unfinished(child)), Self::HalfOf(parent)) if is_half_of(child, *parent) => {
                Ok(Step::Exists(child))
            }
            (Err(SplitError::OneTenant(partition)), Self::Tenant(_)) => Ok(Step::Exists(partition)),
            (request, _) => request.map(Step::Request),
        }
    }
}

/// Runners for sagas and runners for effects have partitions of their own, and both are split.
pub(in crate::verbs) async fn run(wanted: &Wanted, arguments: &NewPartition) -> Result<(), VerbError> {
    let broker = installation::connect(&arguments.at.broker, &arguments.at.access).await?;
    let layouts = journal::layouts(&broker).await?;
    if layouts.is_empty() {
        let advice = "only runners with --journal stream can be split: see docs/operations/failover.md";
        return Err(VerbError::Conflict(advice.to_owned()));
    }

    let mut children = Vec::new();
    for (part, layout) in layouts {
        let (partition, is_new) = match wanted.step(&layout)? {
            Step::Exists(partition) => (partition, false),
            Step::Request(request) => (create(&broker, part, &layout, &request, arguments).await?, true),
        };
        children.push((Journal::new(broker.clone(), JournalName { partition, part }), is_new));
    }

    let deadline = Instant::now() + Duration::from_secs(arguments.wait);
    for (child, is_new) in children {
        let tenants = wait_for(&child, deadline).await?;
        let name = child.name();
        print(&if arguments.at.json {
            let journal = name.to_string();
            let tenants = tenants.to_string();
            json!({ "partition": name.partition, "journal": journal, "tenants": tenants, "changed": is_new })
                .to_string()
        } else {
            format!("partition {} has {tenants}", name.partition)
        });
    }
    Ok(())
}

async fn create(
    broker: &JetStreamClient,
    part: Part,
    layout: &Layout,
    request: &Request,
    arguments: &NewPartition,
) -> Result<u32, VerbError> {
    let parent = JournalName { partition: request.parent, part };
    let recorded = installation::tenants_of(&installation::consumers(broker).await?, parent);
    if let Some(tenants) =
        recorded.filter(|tenants| layout.tenants_of(request.parent).as_ref() != Some(tenants))
    {
        return Err(VerbError::Conflict(format!(
            "partition {} has {tenants}, which the journals do not explain: its runners have a --placement, or the journal of \
             another partition is missing",
            request.parent
        )));
    }

    let bytes_max = arguments.journal_gib.map(|gib| gib << 30);
    if !Journal::new(broker.clone(), parent).request_split(request, bytes_max).await? {
        return Err(VerbError::Conflict(format!(
            "another split has just taken the number {}: try again",
            request.child
        )));
    }

    progress(&format!(
        "partition {} is requested: a runner loads partition {}, which then pauses for a drain",
        request.child, request.parent
    ));
    progress(
        "warning: services can get more calls, unless the `limits` of their effects have `scope: installation`",
    );
    Ok(request.child)
}

/// Returns the tenants of the child, when it no longer needs its parent.
async fn wait_for(child: &Journal, deadline: Instant) -> Result<Tenants, VerbError> {
    loop {
        match child.describe().await.map(|info| info.as_ref().map(partition_of)) {
            Ok(Some(partition)) if partition.splits_from().is_none() => return Ok(partition.origin.tenants),
            Ok(Some(_)) | Err(JournalError::NoResponse) => {}
            Ok(None) => return Err(JournalError::Missing(child.name()).into()),
            Err(error) => return Err(error.into()),
        }

        if Instant::now() >= deadline {
            return Err(VerbError::StillSplitting(child.name()));
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}
