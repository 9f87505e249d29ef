//! Passes each request on to a part of the process: to one of its roles, or to one of the partitions of a runner.
//!
//! | the request | is for |
//! |---|---|
//! | a probe, a report or a drain | the process |
//! | `x-node` names the store of a partition, or there is only one | that partition |
//! | `x-tenant-id` | the partition of that tenant |
//! | neither | none: the response names the stores |
//!
//! A partition that this runner does not own gives status 503. A gateway then asks the other runners. The response names the
//! partition's store, so that the gateway can tell a standby from a node that is missing.

use crate::partitions::Partitions;
use crate::starting::{is_grpc, unavailable};
use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::admin::drain::Process;
use cloudlysis_backends::admin::forwarded::{Forwarded, Refusal, with_caller};
use cloudlysis_backends::admin::http;
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_backends::upstream::{not_owner, several_stores, stores_of};
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::placement::Tenants;
use cloudlysis_process::context::{self, NODE_HEADER, ROLE_HEADER};
use cloudlysis_process::introspection;
use cloudlysis_process::probes::Probes;
use cloudlysis_process::problem::Problem;
use cloudlysis_process::settings::NodeKind;
use cloudlysis_process::token::Guard;
use cloudlysis_proto::node::DescribeResponse;
use std::sync::Arc;
use tokio::sync::watch;
use tonic::Status;
use tower::ServiceExt;

/// All routes of a process with all roles. A request for a role needs the credentials of `guard`, also for its probes.
pub(crate) fn by_role(gateway: Router, roles: Vec<(NodeKind, Router)>, guard: Guard) -> Router {
    let roles = Arc::new(roles);
    Router::new().fallback(async move |request: Request| {
        let Some(name) = request.headers().get(ROLE_HEADER) else {
            return gateway.oneshot(request).await.into_response();
        };
        if let Err(error) = guard.check(request.headers(), request.extensions()) {
            return if is_grpc(&request) { error.into_grpc() } else { error.into_response() };
        }

        match roles.iter().find(|(role, _)| name == role.name()) {
            Some((_, routes)) => routes.clone().oneshot(request).await.into_response(),
            None => Problem::new(StatusCode::NOT_FOUND, "unknown_node", "this process has no such role")
                .into_response(),
        }
    })
}

/// All routes of a runner with its journals in streams.
pub(crate) fn router(
    partitions: Partitions,
    probes: &Probes,
    versions: Versions,
    process: Process,
    guard: &Guard,
) -> Router {
    let reports = http::nodes(probes.clone(), versions);
    let forwarded = Forwarded {
        description: DescribeResponse::default(),
        tenants: watch::channel(Tenants::All).1,
        routes: reports.clone(),
    };
    let refusing = guard.around(forwarded.router()).fallback(refuse);

    let services = crate::node::services_of_runner(partitions.settings().mode());
    let of_process = guard.around(with_caller(reports.merge(http::drain(process))));
    let of_process = of_process.merge(probes.router()).merge(introspection::router(probes, services));

    of_process.fallback(async move |mut request: Request| {
        let routes = choose(&partitions, &request).unwrap_or_else(|status| {
            request.extensions_mut().insert(Refusal(status));
            refusing
        });
        routes.oneshot(request).await
    })
}

fn choose(partitions: &Partitions, request: &Request) -> Result<Router, Status> {
    let numbers = partitions.numbers();
    let store_of = |number: &u32| partitions.settings().store_name_in(*number);

    let name = request.headers().get(NODE_HEADER);
    let named = name.and_then(|name| numbers.iter().find(|number| *name == store_of(number)));
    let only = numbers.first().filter(|_| numbers.len() == 1);
    let of_tenant = || partitions.of_tenant(&context::tenant(request.headers()).ok()??);
    // Each partition reloads the others too.
    let for_reload =
        || partitions.first_owned().filter(|_| request.uri().path() == Operation::NodeReload.route());

    match named.or(only).copied().or_else(of_tenant).or_else(for_reload) {
        Some(number) => partitions.routes(number).ok_or_else(|| not_owner(&store_of(&number))),
        None => Err(several_stores(&Vec::from_iter(numbers.iter().map(store_of)))),
    }
}

async fn refuse(request: Request) -> Response {
    let Refusal(status) = request.extensions().get().cloned().expect("the router has added it");
    match stores_of(&status) {
        Some(stores) if !is_grpc(&request) => {
            let problem = Problem::new(StatusCode::BAD_REQUEST, "node_required", status.message());
            problem.with_nodes(stores, Vec::new()).into_response()
        }
        Some(_) | None => unavailable(&request, "not_owner", status),
    }
}
