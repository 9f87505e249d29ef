//! What a runner answers while it is not the owner of its partition: probes work, and all other requests get status 503.
//!
//! A gateway then asks the other replicas. The response names the partition's store, so that the gateway can tell a standby
//! from a node that is missing.

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use cloudlysis_backends::admin::forwarded::Forwarded;
use cloudlysis_backends::admin::http;
use cloudlysis_backends::upstream::not_owner;
use cloudlysis_core::placement::Tenants;
use cloudlysis_process::introspection;
use cloudlysis_process::probes::Probes;
use cloudlysis_process::replica::Replica;
use cloudlysis_process::token::Guard;
use cloudlysis_proto::node::DescribeResponse;
use tokio::sync::watch;

/// A drained owner has released its partition, and still answers this route.
const DRAIN: &str = "/admin/drain";

fn refuse(request: &Request, store: &str) -> Response {
    crate::starting::unavailable(request, "not_owner", not_owner(store))
}

/// The routes of a standby. `store` is the name of the partition's store.
pub fn router(probes: &Probes, guard: &Guard, store: String) -> Router {
    let routes = http::nodes(probes.clone());
    let forwarded = Forwarded {
        description: DescribeResponse { name: store.clone(), ..DescribeResponse::default() },
        tenants: watch::channel(Tenants::All).1,
        routes: routes.clone(),
        is_standby: true,
    };

    let admin = guard.around(routes.merge(forwarded.router()));
    let all = admin.merge(probes.router()).merge(introspection::router(probes, &[]));
    all.fallback(async move |request: Request| refuse(&request, &store))
}

/// Serves these routes only while the journal confirms that this runner is the owner.
pub fn only_as_owner(routes: Router, replica: Replica, store: String) -> Router {
    routes.route_layer(from_fn(move |request: Request, next: Next| {
        let refusal =
            (!replica.may_serve() && request.uri().path() != DRAIN).then(|| refuse(&request, &store));
        async move {
            match refusal {
                Some(refusal) => refusal,
                None => next.run(request).await,
            }
        }
    }))
}
