//! The gRPC services for signals. Gateways forward the signals of clients to them.
//!
//! ```text
//! gateway ─► runner: is the tenant here? does the instance react to it? ─┬─► WORKFLOW_EVENTS ─► the machine
//!    └─ no runner ─► aggregate node: does the saga have such a signal? ──┘
//! ```
//!
//! A runner that is behind asks only the second question. A [`Quota`] limits such signals.

pub use super::unchecked_signals::Quota;

use super::signal_stream::{Checked, SignalStream};
use crate::admin::sagas::{Key, Sagas};
use crate::admin::signals::{Signal, StoredSignal};
use cloudlysis_core::erasure::{Erased, TENANT_ERASED};
use cloudlysis_core::manifest::App;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::id::{CommandId, Name, TenantId};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::context;
use cloudlysis_process::settings::Tenancy;
use cloudlysis_proto::signal::signal_service_server::SignalService;
use cloudlysis_proto::signal::unchecked_signal_service_server::UncheckedSignalService;
use cloudlysis_proto::signal::{SendRequest, SendResponse};
use serde_json::Value;
use std::fmt::Display;
use std::future::ready;
use std::sync::Arc;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// The service for signals, and that for [results](super::result_service).
#[derive(Clone, Debug)]
pub struct Signals {
    pub sagas: Sagas,
    /// The tenants of this partition.
    pub tenants: watch::Receiver<Tenants>,
    pub erased: watch::Receiver<Erased>,
    pub tenancy: Tenancy,
    pub quota: Quota,
}

fn invalid(field: &str, error: impl Display) -> AdminError {
    AdminError::new(Kind::Invalid, format!("invalid_{field}"), format!("{field}: {error}"))
}

/// Parses the tenant of a request, and checks that it is not erased.
fn tenant(id: &str, tenancy: Tenancy, erased: &watch::Receiver<Erased>) -> Result<TenantId, AdminError> {
    let tenant = TenantId::of_name(id).map_err(|error| invalid("tenant_id", error))?;
    tenancy.check(&tenant).map_err(|error| invalid("tenant_id", error))?;
    if erased.borrow().has(&tenant) {
        return Err(AdminError::new(Kind::NotFound, "tenant_erased", TENANT_ERASED));
    }
    Ok(tenant)
}

/// The instance and the signal of a request. Unlike an operator, the sender must give the signal an id.
fn parse(tenant: TenantId, request: &Request<SendRequest>) -> Result<(Key, Signal<'_>), AdminError> {
    let metadata = request.metadata().as_ref();
    let SendRequest { saga, correlation, signal, payload, signal_id, .. } = request.get_ref();

    let key = Key::parse(tenant, saga, correlation)?;
    let id = CommandId::parse(signal_id).map_err(|error| invalid("signal_id", error))?;
    let caller = context::header_text(metadata, context::CALLER_HEADER).map(str::to_owned);
    Ok((key, Signal { name: signal, payload, id: Some(id), caller, context: context::read(metadata) }))
}

fn response(StoredSignal { stream_seq, duplicate, unchecked, .. }: StoredSignal) -> Response<SendResponse> {
    Response::new(SendResponse { stream_seq: stream_seq.unwrap_or_default(), duplicate, unchecked })
}

impl Signals {
    /// Parses the tenant of a request, and checks that this partition has it.
    pub(super) fn own_tenant(&self, id: &str) -> Result<TenantId, Status> {
        let tenant = tenant(id, self.tenancy, &self.erased)?;
        // After this response the gateway asks the runners of other partitions. It has no code: see `signal.proto`.
        if !self.tenants.borrow().has(&tenant) {
            return Err(Status::failed_precondition("the tenant is not in this partition"));
        }
        Ok(tenant)
    }
}

#[tonic::async_trait]
impl SignalService for Signals {
    async fn send(&self, request: Request<SendRequest>) -> Result<Response<SendResponse>, Status> {
        context::log_call("Send", request.metadata().as_ref());
        let (key, signal) = parse(self.own_tenant(&request.get_ref().tenant_id)?, &request)?;
        Ok(response(self.sagas.store_signal(key, signal, Some(&self.quota)).await?))
    }
}

/// The service of an aggregate node.
#[derive(Clone, Debug)]
pub struct UncheckedSignals {
    pub app: watch::Receiver<Arc<App>>,
    pub broker: JetStreamClient,
    pub erased: watch::Receiver<Erased>,
    pub tenancy: Tenancy,
    pub quota: Quota,
}

impl UncheckedSignals {
    fn check(&self, saga: &Name, signal: &Name, payload: &Value) -> Result<Checked, AdminError> {
        if self.quota.admits(&self.app.borrow(), saga, signal, payload) {
            return Ok(Checked::OnlyDefinition);
        }
        Err(AdminError::new(
            Kind::Unavailable,
            "runner_unreachable",
            "only a runner can decide about this signal",
        ))
    }
}

#[tonic::async_trait]
impl UncheckedSignalService for UncheckedSignals {
    async fn send(&self, request: Request<SendRequest>) -> Result<Response<SendResponse>, Status> {
        context::log_call("Send", request.metadata().as_ref());
        let (key, signal) =
            parse(tenant(&request.get_ref().tenant_id, self.tenancy, &self.erased)?, &request)?;

        let check = |key: Key, signal, payload, _| ready(self.check(&key.saga, &signal, &payload));
        let stored = SignalStream(&self.broker).store(key, signal, check).await?;
        Ok(response(stored))
    }
}
