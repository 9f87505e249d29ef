//! `cloudlysis tenant erase`: removes all data of a tenant from the nodes and streams.
//!
//! ```text
//! record the erasure ─► nodes remove the rows, and report it ─► purge the messages ─► remove its id from the placement and the journals
//! ```
//!
//! Each step can be repeated. If the verb is interrupted, run it again: it continues.

use super::tenant::open;
use super::{VerbError, print, progress};
use crate::cli::Erase;
use cloudlysis_core::erasure::ErasureId;
use cloudlysis_core::journal::stream::JournalName;
use cloudlysis_core::operator::Reason;
use cloudlysis_core::placement::read_tenant;
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_io_nats::erasure::aggregates::AggregateErasures;
use cloudlysis_io_nats::erasure::members::Members;
use cloudlysis_io_nats::erasure::{
    Bucket, Erasure, ErasureError, Report, Reports, copies, forget_consumers, messages_of, readers, replicas,
};
use cloudlysis_io_nats::journal;
use cloudlysis_io_nats::versions;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How often the reports of the nodes are read.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// The minimum time to wait for reports. Nodes without consumers are only known by their reports, and they read the bucket
/// once a second.
const WAIT_MIN: Duration = Duration::from_secs(4);

/// Places that may contain data of a tenant after its erasure.
const REMAINING_DATA: [&str; 5] = [
    "backups of streams and data directories: after a restore, nodes remove the rows again; repeat this command for the messages",
    "free space in the files of nodes, until each logs that its store was rewritten, and in the files of the broker, until it compacts them",
    "logs, traces and metrics of the nodes, mirrors until the next `stream mirror`, and the data of other services",
    "manifests and settings that contain the tenant id",
    "the record of the erasure: a hash of the tenant id, the reason and the time",
];

pub(super) async fn run(arguments: Erase) -> Result<(), VerbError> {
    let tenant = match read_tenant(&arguments.tenant) {
        Ok(tenant) => tenant,
        Err(error) => return Err(VerbError::InvalidTenant { tenant: arguments.tenant, error }),
    };
    let reason = arguments.reason.as_deref().map(Reason::parse).transpose()?;

    let (broker, placements) = open(&arguments.at).await?;
    let erasure = ErasureId::of(&tenant);
    let mut run = Run {
        bucket: Bucket::new(broker.clone()),
        broker,
        wait: Duration::from_secs(arguments.wait),
        json: arguments.at.json,
        overwrites: arguments.overwrite,
        tenant,
        erasure,
    };

    // Only a dry run can have no reason.
    let reason = match reason {
        Some(reason) if !arguments.dry_run => reason,
        Some(_) | None => return run.count().await,
    };
    if !arguments.unknown && !run.is_known(&placements).await? {
        return Err(VerbError::UnknownTenant { tenant: run.tenant });
    }
    run.erase(&reason, placements).await
}

struct Run {
    broker: JetStreamClient,
    bucket: Bucket,
    wait: Duration,
    json: bool,
    overwrites: bool,
    tenant: TenantId,
    erasure: ErasureId,
}

/// The report of a node.
struct NodeReport {
    /// The id of its data directory.
    data: String,
    report: Report,
}

impl NodeReport {
    fn name(&self) -> String {
        let Report { node, partition, .. } = &self.report;
        partition.map_or_else(|| node.clone(), |partition| format!("{node} {partition}"))
    }

    fn to_json(&self, kind: Reports) -> Value {
        let Report { node, partition, .. } = &self.report;
        let mut out = json!({ "node": node, "partition": partition, "data": self.data });
        match kind {
            Reports::Removed => {
                out["finished"] = json!(self.report.removed.is_some());
                out["removed"] = json!(self.report.removed);
            }
            Reports::Counted => out["rows"] = json!(self.report.counted),
        }
        out
    }
}

impl Run {
    /// Whether the tenant has a record, a placement or messages. If the id was mistyped, it must not be blocked for good.
    async fn is_known(
        &mut self,
        placements: &cloudlysis_io_nats::placement::Bucket,
    ) -> Result<bool, VerbError> {
        if self.bucket.read().await?.erased.has(&self.tenant) || placements.has(&self.tenant).await? {
            return Ok(true);
        }
        for stream in PlatformStream::ALL {
            if messages_of(&self.broker, stream, &self.tenant).await?.messages > 0 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Prints how many rows and messages would be removed.
    async fn count(self) -> Result<(), VerbError> {
        let mut streams = Map::new();
        for stream in PlatformStream::ALL {
            let stored = messages_of(&self.broker, stream, &self.tenant).await?;
            streams.insert(
                stream.to_string(),
                json!({ "messages": stored.messages, "subjects": stored.subjects }),
            );
        }

        self.bucket.request_counts(&self.erasure, replicas(&self.broker).await?).await?;

        // The request to count is removed from the bucket even if the wait fails.
        let reports = self.wait_for_reports(Reports::Counted).await;
        self.bucket.forget_counts(&self.erasure).await?;
        let nodes = reports?;

        if self.json {
            let nodes: Vec<Value> = nodes.iter().map(|node| node.to_json(Reports::Counted)).collect();
            print(
                &json!({ "tenant_id": self.tenant, "dry_run": true, "nodes": nodes, "streams": streams })
                    .to_string(),
            );
            return Ok(());
        }
        for node in &nodes {
            print(&format!(
                "{:<20} {}",
                node.name(),
                rows(node.report.counted.as_ref(), "has not responded")
            ));
        }
        for (stream, counts) in streams {
            print(&format!("{stream:<20} {} message(s)", counts["messages"]));
        }
        print("nothing was removed");
        Ok(())
    }

    /// Runs the steps in the header of this file, and prints the result. It is an error if a node has not finished.
    async fn erase(
        mut self,
        reason: &Reason,
        placements: cloudlysis_io_nats::placement::Bucket,
    ) -> Result<(), VerbError> {
        let now = Clock::default().now().wall.as_ms();
        let record =
            Erasure { reason: reason.as_str().to_owned(), began_at: now, overwrites: self.overwrites };
        let (record, was_known) =
            self.bucket.begin(&self.erasure, &record, replicas(&self.broker).await?).await?;
        progress(if was_known {
            "the erasure was already on record, and continues"
        } else {
            "the erasure is on record: nodes remove the rows of the tenant"
        });

        if self.overwrites && !record.overwrites {
            progress(
                "warning: this erasure began without --overwrite, so the files of `nats-server` keep what it has purged so far",
            );
        }
        self.overwrites |= record.overwrites;

        let nodes = self.wait_for_reports(Reports::Removed).await?;
        let mut streams = BTreeMap::new();
        for stream in PlatformStream::ALL {
            streams
                .insert(stream.to_string(), self.bucket.purge(stream, &self.tenant, self.overwrites).await?);
        }

        let has_removed =
            |data: &str| nodes.iter().any(|node| node.data == data && node.report.removed.is_some());
        forget_consumers(&self.broker, &self.tenant, has_removed).await?;
        let was_placed = placements.forget(&self.tenant).await?;
        let tables = self.tables_with_rows(has_removed).await?;

        // The NATS user of an installation that never deploys need not have a permission for that bucket.
        if let Err(error) = versions::Bucket(self.broker.clone()).remove_quoted_values().await {
            progress(&format!(
                "warning: the versions that earlier releases have stored may still quote a value: {error}"
            ));
        }

        // If the user may not list streams, the copies are not reported.
        let copies = copies(&self.broker).await.unwrap_or_default();
        let unfinished = nodes.iter().filter(|node| node.report.removed.is_none()).count();
        let splitting = self.forget_in_journals(unfinished).await?;
        if self.json {
            let nodes: Vec<Value> = nodes.iter().map(|node| node.to_json(Reports::Removed)).collect();
            let response = json!({
                "tenant_id": self.tenant,
                "erasure": self.erasure.as_str(),
                "reason": record.reason,
                "began_at": record.began_at,
                "finished": unfinished == 0 && splitting.is_none(),
                "nodes": nodes,
                "purged": streams,
                "was_placed": was_placed,
                "still_holds": REMAINING_DATA,
                "copies": copies,
                "tables": tables,
            });
            print(&response.to_string());
        } else {
            for node in &nodes {
                let removed = rows(node.report.removed.as_ref(), "has not finished");
                print(&format!("{:<20} {removed}", node.name()));
            }
            for (stream, count) in &streams {
                print(&format!("{stream:<20} {count} message(s) purged"));
            }
            print_remaining_data(&copies, &tables);
        }
        if unfinished > 0 {
            return Err(VerbError::Unfinished { nodes: unfinished });
        }
        splitting.map_or(Ok(()), |journal| Err(VerbError::StillSplitting(journal)))
    }

    /// The journals follow the stores, so they keep the id while a node is unfinished. Returns one that keeps it for its split.
    async fn forget_in_journals(&self, unfinished_nodes: usize) -> Result<Option<JournalName>, VerbError> {
        if unfinished_nodes > 0 {
            return Ok(None);
        }

        let erased = [self.erasure.clone()].into_iter().collect();
        let splitting = journal::forget_tenants(&self.broker, &erased).await?;
        if let Some(journal) = splitting {
            progress(&format!("journal {journal} names the tenant: repeat this command after its split"));
        }
        Ok(splitting)
    }

    /// The tables whose sinks have not removed the rows. A sink that is absent for long is not awaited.
    async fn tables_with_rows(
        &self,
        has_removed: impl Fn(&str) -> bool,
    ) -> Result<Vec<String>, ErasureError> {
        let copies = AggregateErasures::new(self.broker.clone()).copies().await?;
        let copies = copies.into_iter().map(|(_, copy)| copy);
        let tables = copies.filter(|copy| copy.node.as_deref().is_some_and(|sink| !has_removed(sink)));
        Ok(tables.map(|table| table.name).collect())
    }

    /// Waits until all known nodes have sent their reports, or until the time limit.
    async fn wait_for_reports(&self, kind: Reports) -> Result<Vec<NodeReport>, ErasureError> {
        let started = Instant::now();
        let members = Members::new(self.broker.clone());
        loop {
            // Each member, and each node with a consumer, is expected to report. Its report replaces its empty entry.
            let mut nodes = readers(&self.broker, &members).await?;
            nodes.extend(self.bucket.reports(&self.erasure, kind).await?);
            let has_reported = |report: &Report| match kind {
                Reports::Removed => report.removed.is_some(),
                Reports::Counted => report.counted.is_some(),
            };

            let all_have_reported = nodes.values().all(has_reported);
            if (all_have_reported && started.elapsed() >= WAIT_MIN) || started.elapsed() >= self.wait {
                let mut nodes: Vec<NodeReport> =
                    nodes.into_iter().map(|(data, report)| NodeReport { data, report }).collect();
                nodes.sort_by_key(NodeReport::name);
                return Ok(nodes);
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
    }
}

fn print_remaining_data(copies: &[String], tables: &[String]) {
    print("data of the tenant may remain in:");
    for place in REMAINING_DATA {
        print(&format!("  {place}"));
    }
    for table in tables {
        print(&format!("  {table}, until its sink runs again"));
    }
    for stream in copies {
        print(&format!("  stream {stream}, which copies a platform stream"));
    }
}

/// The numbers of rows, as text.
fn rows(counts: Option<&BTreeMap<String, u64>>, otherwise: &str) -> String {
    let Some(counts) = counts else { return otherwise.to_owned() };
    let counts: Vec<String> =
        counts.iter().map(|(table, rows)| format!("{rows} {}", table.replace('_', " "))).collect();
    if counts.is_empty() { "no rows".to_owned() } else { counts.join(", ") }
}
