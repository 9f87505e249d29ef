//! `cloudlysis plan`, `deploy` and `rollback`: collect what a plan needs, and give it to an aggregate node.
//!
//! ```text
//! files ─► candidate ─► can each process run it? ─► open work of each partition ─► plan, and add the version ─► wait
//! ```
//!
//! Each request can be repeated, so it is sent again for [`RETRY_FOR`] while nodes fail or take over. Once the version is added, the
//! nodes finish alone.

pub(super) mod report;
mod switch;
pub(super) mod versions;

use super::request::{RequestError, call_with, on_each_node};
use super::response::NodeResponse;
use super::{VerbError, exit, print, progress};
use crate::cli::{ChangeArguments, NodeArguments, PlanArguments, RollbackArguments};
use cloudlysis_backends::admin::messages::versions::{
    Awaited, Candidate, CandidateBody, DeployBody, NodeVersion, NodeVersionBody, Planned, VersionsPage,
    VersionsQuery,
};
use cloudlysis_backends::admin::nodes::Nodes;
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::StoredApp;
use cloudlysis_core::plan::{Finding, Plan, Severity};
use cloudlysis_core::saga::queries::open_work::OpenWork;
use cloudlysis_process::application::{self, ApplicationError};
use report::Report;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::path::Path;
use std::time::Duration;
use thiserror::Error;
use tokio::time::{Instant, sleep};

const RETRY_FOR: Duration = Duration::from_secs(45);
const RETRY_AFTER: Duration = Duration::from_millis(250);
const RESPONSE_WITHIN: Duration = Duration::from_secs(90);

#[derive(Debug, Error)]
pub enum DeployError {
    #[error("{0}")]
    Files(#[from] ApplicationError),
    #[error("{0} finding(s) stop this change: correct them, or name those that you accept with --accept ID")]
    Findings(usize),
    #[error("nothing was changed, because {name} cannot run these files: {problem}")]
    Node { name: String, problem: String },
    #[error("version {active} is active, and not {expected}: somebody else has deployed")]
    Overtaken { active: u32, expected: u32 },
    #[error(
        "version {version} is deployed, but {name} has not switched yet: {why}; repeat the command to wait again"
    )]
    Late { version: u32, name: String, why: String },
    #[error(
        "the version is deployed, but stored aggregates have not got their unique values; `cloudlysis aggregate claim` names \
         them:\n  {}", .0.join("\n  ")
    )]
    Unclaimed(Vec<String>),
}

impl DeployError {
    pub(super) const fn exit_code(&self) -> u8 {
        match self {
            Self::Files(_) => exit::INVALID,
            Self::Findings(_) | Self::Node { .. } | Self::Overtaken { .. } | Self::Unclaimed(_) => {
                exit::CONFLICT
            }
            Self::Late { .. } => exit::UNAVAILABLE,
        }
    }
}

pub(super) async fn plan(PlanArguments { app_dir, change }: PlanArguments) -> Result<(), VerbError> {
    run(Operation::Plan, files_in(&app_dir)?, change).await
}

pub(super) async fn deploy(PlanArguments { app_dir, change }: PlanArguments) -> Result<(), VerbError> {
    run(Operation::Deploy, files_in(&app_dir)?, change).await
}

pub(super) async fn rollback(
    RollbackArguments { version, dry_run, change }: RollbackArguments,
) -> Result<(), VerbError> {
    let operation = if dry_run { Operation::Plan } else { Operation::Rollback };
    run(operation, CandidateBody { version, ..CandidateBody::default() }, change).await
}

/// Only a node compiles the files, because it has the native programs.
fn files_in(folder: &Path) -> Result<CandidateBody, DeployError> {
    let files = application::read_manifests(folder)?;
    let unread = application::unread_files(folder);
    if !unread.is_empty() {
        progress(&unread.to_string());
    }

    let files = files.into_iter().map(|file| (file.path, file.text)).collect_tree();
    Ok(CandidateBody { files: Some(files), ..CandidateBody::default() })
}

async fn run(
    operation: Operation,
    source: CandidateBody,
    arguments: ChangeArguments,
) -> Result<(), VerbError> {
    let ChangeArguments { vars, reset_var, strict, accept, expect, node } = arguments;
    // A version concerns all tenants.
    let node = &NodeArguments { tenant: None, ..node };

    let variables = vars.into_iter().collect_tree();
    let reset = reset_var.into_iter().collect_tree();
    let source = CandidateBody { variables, reset, ..source };
    let Candidate { app, from_version, rollback_to } = candidate(node, &source).await?;
    let overtaken = expect.filter(|expected| *expected != from_version && operation == Operation::Plan);
    if let Some(expected) = overtaken {
        return Err(DeployError::Overtaken { active: from_version, expected }.into());
    }

    let absent = check_nodes(node, &app).await?;
    let work = open_work(node, &app).await?;
    let accept = accept.into_iter().collect_tree();
    let body = DeployBody { app, work, accept, strict, expect: expect.or(Some(from_version)), rollback_to };
    let (plan, active) = send(node, operation, &body).await?;
    let version = active.as_ref().map(|(version, _)| *version);

    for id in body.accept.iter().filter(|id| plan.findings.iter().all(|finding| finding.id != **id)) {
        progress(&format!("warning: --accept: the plan has no finding `{id}`"));
    }

    let obstacles = plan.obstacles(strict, &body.accept).count();
    let of_no_instance = |finding: &&Finding| finding.definition.is_some() && finding.count == Some(0);
    let hazards = Vec::from_iter(plan.with_severity(Severity::Warning).filter(of_no_instance).cloned());
    Report { ok: obstacles == 0, version, rollback_to, plan, absent }.print(node.json);
    match active {
        Some((version, awaited)) => {
            finish(node, version, awaited).await?;
            Ok(warn_of_late_instances(node, &body.app, &hazards).await?)
        }
        None if obstacles > 0 => Err(DeployError::Findings(obstacles).into()),
        None => Ok(()),
    }
}

async fn call_once<T: DeserializeOwned>(
    node: &NodeArguments,
    operation: Operation,
    input: &impl Serialize,
) -> Result<T, RequestError> {
    let response: NodeResponse<T> =
        call_with(node, operation, &[], input, |request| request.timeout(RESPONSE_WITHIN)).await?;
    response.read()
}

async fn with_retries<T>(
    mut request: impl AsyncFnMut() -> Result<T, RequestError>,
) -> Result<T, RequestError> {
    let deadline = Instant::now() + RETRY_FOR;
    let mut is_reported = false;
    loop {
        match request().await {
            Err(error) if error.exit_code() == exit::UNAVAILABLE && Instant::now() < deadline => {
                if !std::mem::replace(&mut is_reported, true) {
                    progress(&format!("trying again: {error}"));
                }
                sleep(RETRY_AFTER).await;
            }
            result => return result,
        }
    }
}

async fn ask<T: DeserializeOwned>(
    node: &NodeArguments,
    operation: Operation,
    input: &impl Serialize,
) -> Result<T, RequestError> {
    with_retries(async || call_once(node, operation, input).await).await
}

/// The first request. A wrong address is reported at once.
async fn candidate(node: &NodeArguments, source: &CandidateBody) -> Result<Candidate, RequestError> {
    match call_once(node, Operation::PlanCandidate, source).await {
        Err(RequestError::Refused { status: 429 | 503 | 504, .. }) => {
            ask(node, Operation::PlanCandidate, source).await
        }
        result => result,
    }
}

/// Returns the processes that have not responded.
async fn check_nodes(node: &NodeArguments, app: &StoredApp) -> Result<Vec<String>, VerbError> {
    let body = NodeVersionBody { app: Some(app.clone()) };
    let Nodes { nodes } = ask(node, Operation::PlanNodes, &body).await?;

    let mut absent = Vec::new();
    for NodeVersion { name, version, problem, .. } in nodes {
        if let Some(problem) = problem {
            return Err(DeployError::Node { name, problem }.into());
        }
        absent.extend(version.is_none().then_some(name));
    }
    Ok(absent)
}

async fn open_work(node: &NodeArguments, app: &StoredApp) -> Result<OpenWork, RequestError> {
    let of_partitions =
        async || on_each_node(node, async |node| call_once(node, Operation::PlanWork, app).await).await;

    let mut work = OpenWork::default();
    with_retries(of_partitions).await?.into_iter().for_each(|of_partition| work.add(of_partition));
    Ok(work)
}

/// Returns the plan, and the version that has the application, if there is one.
async fn send(
    node: &NodeArguments,
    operation: Operation,
    body: &DeployBody,
) -> Result<(Plan, Option<(u32, Awaited)>), RequestError> {
    loop {
        let response = ask(node, operation, body).await;
        let is_undecided = response.as_ref().is_err_and(|error| error.exit_code() == exit::UNAVAILABLE);
        if is_undecided && operation != Operation::Plan {
            progress(
                "the version may be deployed already: `cloudlysis versions` at any node shows the active one",
            );
        }

        match response? {
            Planned::Indexing { read, of } => {
                progress(&format!("indexed {read} of {of} sequences in the stream of events"))
            }
            Planned::Planned(plan) => return Ok((plan, None)),
            Planned::Active { version, plan, awaited } => return Ok((plan, Some((version, awaited)))),
        }
    }
}

async fn finish(node: &NodeArguments, version: u32, awaited: Awaited) -> Result<(), VerbError> {
    switch::wait_for_nodes(node, version, awaited).await?;
    wait_for_claims(node, version).await?;
    if !node.json {
        print(&format!("version {version} is active"));
    }
    Ok(())
}

/// Names the warnings of a plan that have got instances since. The runners stop these with dead letters.
async fn warn_of_late_instances(
    node: &NodeArguments,
    app: &StoredApp,
    hazards: &[Finding],
) -> Result<(), RequestError> {
    if hazards.is_empty() {
        return Ok(());
    }

    let work = open_work(node, app).await?;
    for Finding { definition, message, .. } in hazards {
        let Some(open) = definition.as_ref().and_then(|hash| work.definitions.get(hash)) else { continue };
        if open.instances == 0 {
            continue;
        }

        progress(&format!(
            "warning: {} instance(s) began after the plan, and may become blocked: {message}",
            open.instances
        ));
    }
    Ok(())
}

async fn wait_for_claims(node: &NodeArguments, version: u32) -> Result<(), VerbError> {
    let mut reported = None;
    loop {
        let newest = VersionsQuery { before: None, limit: Some(1) };
        let page: VersionsPage = ask(node, Operation::VersionList, &newest).await?;

        // A later version takes the claims over.
        let listed = page.versions.into_iter().find(|listed| listed.version == version);
        let Some(claims) = listed.and_then(|listed| listed.claims) else { return Ok(()) };
        if claims.is_done {
            return if claims.conflicts.is_empty() {
                Ok(())
            } else {
                Err(DeployError::Unclaimed(claims.conflicts).into())
            };
        }

        if reported.replace(claims.after) != Some(claims.after) {
            progress(&format!("claiming unique values: at sequence {}", claims.after));
        }
        sleep(RETRY_AFTER).await;
    }
}
