//! The HTTP routes for plans and deployments.

use super::request::Request;
use crate::admin::deployments::{Deployments, Work};
use crate::admin::messages::versions::{
    ActiveQuery, Candidate, CandidateBody, DeployBody, NodeVersion, NodeVersionBody, OpenInstances, Planned,
    VersionsPage, VersionsQuery,
};
use crate::admin::nodes::Nodes;
use crate::versions::Versions;
use axum::Json;
use cloudlysis_core::manifest::StoredApp;
use cloudlysis_core::saga::queries::open_work::OpenWork;
use cloudlysis_process::admin_error::AdminError;
use cloudlysis_process::probes::Probes;

type Response<T> = Result<Json<T>, AdminError>;

pub(super) async fn list(deployments: Deployments, request: Request) -> Response<VersionsPage> {
    let VersionsQuery { before, limit } = request.query()?;
    Ok(Json(deployments.list(before, limit).await?))
}

pub(super) async fn active(deployments: Deployments, request: Request) -> Response<Option<StoredApp>> {
    let ActiveQuery { after } = request.query()?;
    let latest = deployments.versions.latest();
    Ok(Json((latest.version() > after).then(|| latest.stored())))
}

pub(super) async fn candidate(deployments: Deployments, request: Request) -> Response<Candidate> {
    let body: CandidateBody = request.body()?;
    Ok(Json(deployments.candidate(body).await?))
}

pub(super) async fn plan(deployments: Deployments, request: Request) -> Response<Planned> {
    let DeployBody { app, work, .. } = request.body()?;
    Ok(Json(deployments.plan(app, work).await?))
}

pub(super) async fn deploy(deployments: Deployments, request: Request) -> Response<Planned> {
    Ok(Json(deployments.deploy(request.body()?).await?))
}

pub(super) async fn of_node(
    (probes, versions): (Probes, Versions),
    request: Request,
) -> Response<Nodes<NodeVersion>> {
    let body: NodeVersionBody = request.body()?;
    Ok(Json(Nodes { nodes: vec![NodeVersion::of(&probes, &versions, body).await] }))
}

pub(super) async fn work(work: Work, request: Request) -> Response<OpenWork> {
    Ok(Json(work.for_plan(request.body()?).await?))
}

pub(super) async fn instances(work: Work, _: Request) -> Response<OpenInstances> {
    Ok(Json(work.instances().await?))
}
