//! `cloudlysis aggregate erase` and `cloudlysis erasure`: erase aggregates, wait for the nodes, and report what is left.
//!
//! The nodes do the work by themselves. If a verb is interrupted, run it again to see the result.

mod list;
mod report;

use super::output::{self, Table, cell};
use super::request::{RequestError, call};
use super::response::NodeResponse;
use super::{VerbError, exit, print, progress};
use crate::cli::{self, EraseAggregate, Irreversible, NodeArguments};
use cloudlysis_backends::admin::messages::erasures::{
    EraseBody, Erasure, ErasureProgress, ErasuresPage, ErasuresQuery,
};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::wire::id::EntityId;
use report::Report;
use std::path::Path;
use std::time::{Duration, Instant};

const POLL_EVERY: Duration = Duration::from_millis(500);

/// An aggregate to erase. `node` has its tenant.
struct Target {
    node: NodeArguments,
    kind: String,
    id: String,
    body: EraseBody,
}

pub(super) async fn run(verb: cli::Erasure) -> Result<(), VerbError> {
    match verb {
        cli::Erasure::Ls { node, unfinished } => ls(&node, unfinished).await,
        cli::Erasure::Apply { node, from, how } => apply(&node, &from, &how).await,
    }
}

pub(super) async fn erase_one(arguments: &EraseAggregate) -> Result<(), VerbError> {
    let EraseAggregate { node, kind, id, reason, how } = arguments;
    EntityId::parse(id).map_err(|error| VerbError::Argument(format!("ID: {error}")))?;
    let body = EraseBody { reason: reason.clone(), may_be_new: false };
    let target = Target { node: node.clone(), kind: kind.clone(), id: id.clone(), body };
    let deadline = Instant::now() + Duration::from_secs(how.wait);

    let first = target.erase(deadline).await?;
    let report = target.wait(first, deadline).await?;
    if node.json {
        print(&report.to_json().to_string());
    } else {
        print(&target.headline(&report));
        report.print();
    }
    report.result()
}

/// Erases all aggregates of the list before it waits for the first one, so that the nodes can delete them together.
async fn apply(node: &NodeArguments, file: &Path, how: &Irreversible) -> Result<(), VerbError> {
    let targets = list::read(file, node)?;
    let mut erased = Vec::new();
    let mut refusal = None;
    for target in &targets {
        match target.erase(Instant::now() + Duration::from_secs(how.wait)).await {
            Ok(first) => erased.push((target, first)),
            Err(RequestError::Refused { code, .. }) if code == "tenant_erased" => {
                progress(&format!(
                    "{}: {} {} was erased with its tenant",
                    target.tenant(),
                    target.kind,
                    target.id
                ));
            }
            Err(error @ RequestError::Refused { status: 400..500, .. }) => {
                progress(&format!(
                    "{}: {} {} is not erased: {error}",
                    target.tenant(),
                    target.kind,
                    target.id
                ));
                refusal.get_or_insert(error);
            }
            Err(error) => return Err(error.into()),
        }
    }

    let deadline = Instant::now() + Duration::from_secs(how.wait);
    let mut result = refusal.map_or(Ok(()), |error| Err(error.into()));
    for (target, first) in erased {
        let report = target.wait(target.refresh(first, deadline).await?, deadline).await?;
        if node.json {
            print(&report.to_json().to_string());
        } else {
            print(&format!("{}: {}", target.tenant(), target.headline(&report)));
            report.print_remedies();
        }
        result = result.and(report.result());
    }
    result
}

impl Target {
    /// Sends the request until its outcome is known. It is unknown if the node clears its cache of the aggregate just then.
    async fn erase(&self, deadline: Instant) -> Result<ErasureProgress, RequestError> {
        loop {
            match call(&self.node, Operation::AggregateErase, &[&self.kind, &self.id], &self.body).await {
                Err(RequestError::Refused { code, .. })
                    if code == "outcome_unknown" && Instant::now() < deadline =>
                {
                    tokio::time::sleep(POLL_EVERY).await;
                }
                response => return response?.read(),
            }
        }
    }

    /// The report when the nodes have finished, or at the deadline.
    async fn wait(&self, mut progress: ErasureProgress, deadline: Instant) -> Result<Report, RequestError> {
        loop {
            // The events are deleted only after the other nodes have read `erased`, so these are asked second.
            let report = Report::of_progress(&self.node, [&self.kind, &self.id], progress.clone()).await?;
            if report.is_finished() || Instant::now() >= deadline {
                return Ok(report);
            }

            tokio::time::sleep(POLL_EVERY).await;
            progress = self.refresh(progress, deadline).await?;
        }
    }

    /// The latest progress. If the node is away, it is the earlier one, because the erasure goes on without this command.
    async fn refresh(
        &self,
        earlier: ErasureProgress,
        deadline: Instant,
    ) -> Result<ErasureProgress, RequestError> {
        match self.erase(deadline).await {
            Ok(latest) => Ok(ErasureProgress { changed: earlier.changed, ..latest }),
            Err(error) if error.exit_code() == exit::UNAVAILABLE => Ok(earlier),
            Err(error) => Err(error),
        }
    }

    fn tenant(&self) -> &str {
        self.node.tenant.as_deref().unwrap_or("_")
    }

    fn headline(&self, report: &Report) -> String {
        format!(
            "{} {} {} erased",
            self.kind,
            self.id,
            if report.has_changed() { "is" } else { "was already" }
        )
    }
}

async fn ls(node: &NodeArguments, only_unfinished: bool) -> Result<(), VerbError> {
    let mut table = Table::new(row(["REQUESTED AT", "TENANT", "AGGREGATE", "ID", "REQUESTED BY", "STATE"]));
    let mut next = Some(String::new());
    while let Some(after) = next {
        let query = ErasuresQuery { after, ..ErasuresQuery::default() };
        let page: NodeResponse<ErasuresPage> = call(node, Operation::ErasureList, &[], &query).await?;
        let page = page.read()?;

        for erasure in page.erasures {
            let report = Report::of_listed(node, &erasure).await?;
            if only_unfinished && report.is_clean() {
                continue;
            }

            if node.json {
                print(&report.to_json().to_string());
            } else {
                table.row(&line(&erasure, report.is_clean()));
                report.print_remedies();
                report.keeping_views().iter().for_each(|place| print(&format!("  may remain in {place}")));
            }
        }
        next = page.next;
    }
    Ok(())
}

fn line(erasure: &Erasure, is_clean: bool) -> String {
    row([
        &erasure.requested_at.to_string(),
        output::tenant(&erasure.tenant_id),
        erasure.aggregate.as_str(),
        &cell(erasure.id.as_str()),
        &erasure.requested_by.as_deref().map_or("-".into(), cell),
        if is_clean { "clean" } else { "unfinished" },
    ])
}

fn row([at, tenant, aggregate, id, by, state]: [&str; 6]) -> String {
    format!("{at:<24}  {tenant:<12}  {aggregate:<17}  {id:<24}  {by:<24}  {state}")
}
