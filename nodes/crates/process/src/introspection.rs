//! The gRPC services that every listener has: health checks and reflection.
//!
//! The health status is the same as that of `/ready`, for the empty service name and for each service. It changes
//! when the process begins to shut down, so that load balancers stop sending requests. Reflection supports v1,
//! and v1alpha for older clients. Neither requires a token, because they contain no more than the probes.

use crate::probes::Probes;
use crate::server;
use axum::Router;
use cloudlysis_proto::DESCRIPTORS;
use futures_util::stream::{self, BoxStream, StreamExt};
use std::time::Duration;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{Health, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

/// The interval at which a `Watch` call looks for a new status.
const UPDATE_EVERY: Duration = Duration::from_millis(500);

/// The health and reflection routes for these services.
pub fn router(probes: &Probes, services: &[&'static str]) -> Router {
    let health = HealthServer::new(HealthService { probes: probes.clone(), services: services.to_vec() });
    server::grpc(with_reflection(Routes::new(health), services))
}

struct HealthService {
    probes: Probes,
    services: Vec<&'static str>,
}

fn health(probes: &Probes) -> HealthCheckResponse {
    let status =
        if probes.not_ready().is_empty() { ServingStatus::Serving } else { ServingStatus::NotServing };
    HealthCheckResponse { status: status.into() }
}

#[tonic::async_trait]
impl Health for HealthService {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let service = request.get_ref().service.as_str();
        if !service.is_empty() && !self.services.contains(&service) {
            return Err(Status::not_found("service not registered"));
        }
        Ok(Response::new(health(&self.probes)))
    }

    /// The stream ends when the process shuts down, which would otherwise wait for it.
    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        // This refuses unknown services.
        self.check(request).await?;

        let changes = stream::unfold((self.probes.clone(), None), |(probes, sent)| async move {
            loop {
                // This is read before the status, so that the stream ends only after it has sent "not serving".
                let is_draining = *probes.draining().borrow();
                let current = health(&probes);
                if sent != Some(current) {
                    return Some((Ok(current), (probes, Some(current))));
                }
                if is_draining {
                    return None;
                }
                tokio::time::sleep(UPDATE_EVERY).await;
            }
        });

        // Clients call again at once, so even the last stream must take some time.
        let pause = stream::once(tokio::time::sleep(UPDATE_EVERY)).filter_map(|()| async { None });
        Ok(Response::new(changes.chain(pause).boxed()))
    }
}

/// Adds reflection. The descriptors contain all services; only those of this listener are listed.
fn with_reflection(routes: Routes, services: &[&'static str]) -> Routes {
    let always_present = [
        tonic_reflection::pb::v1alpha::server_reflection_server::SERVICE_NAME,
        tonic_health::pb::health_server::SERVICE_NAME,
        tonic_reflection::pb::v1::server_reflection_server::SERVICE_NAME,
    ];
    let builder = || {
        let builder = tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(DESCRIPTORS)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET);
        always_present.iter().chain(services).fold(builder, |all, name| all.with_service_name(*name))
    };

    match (builder().build_v1(), builder().build_v1alpha()) {
        (Ok(v1), Ok(v1alpha)) => routes.add_service(v1).add_service(v1alpha),
        (Err(error), _) | (_, Err(error)) => {
            tracing::error!(%error, "gRPC reflection is not available");
            routes
        }
    }
}
