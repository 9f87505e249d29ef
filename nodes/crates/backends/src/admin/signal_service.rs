//! The gRPC service of a runner for signals. Gateways forward the signals of clients to it.
//!
//! ```text
//! gateway ─ Send ─► is the tenant here? ─► does the instance react to it? ─► WORKFLOW_EVENTS ─► the machine
//! ```
//!
//! [`admin::signals`](crate::admin::signals) stores the signals, also those of operators.

use crate::admin::sagas::{Key, Sagas};
use crate::admin::signals::{Signal, StoredSignal};
use cloudlysis_core::erasure::{Erased, TENANT_ERASED};
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::id::{CommandId, TenantId};
use cloudlysis_process::admin_error::{AdminError, Kind};
use cloudlysis_process::context;
use cloudlysis_process::settings::Tenancy;
use cloudlysis_proto::signal::signal_service_server::SignalService;
use cloudlysis_proto::signal::{SendRequest, SendResponse};
use std::fmt::Display;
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
}

fn invalid(field: &str, error: impl Display) -> AdminError {
    AdminError::new(Kind::Invalid, format!("invalid_{field}"), format!("{field}: {error}"))
}

impl Signals {
    /// Parses the tenant of a request, and checks that this partition has it.
    pub(super) fn own_tenant(&self, id: &str) -> Result<TenantId, Status> {
        let tenant = TenantId::of_name(id).map_err(|error| invalid("tenant_id", error))?;
        self.tenancy.check(&tenant).map_err(|error| invalid("tenant_id", error))?;
        if self.erased.borrow().has(&tenant) {
            return Err(AdminError::new(Kind::NotFound, "tenant_erased", TENANT_ERASED).into());
        }
        // After this response the gateway asks the runners of other partitions. It has no code: see `signal.proto`.
        if !self.tenants.borrow().has(&tenant) {
            return Err(Status::failed_precondition("the tenant is not in this partition"));
        }
        Ok(tenant)
    }

    /// Stores the signal of a request for the instance `key`. Unlike an operator, the sender must give the signal an id.
    async fn store(
        &self,
        key: Key,
        request: &SendRequest,
        caller: Option<String>,
        context: Context,
    ) -> Result<SendResponse, AdminError> {
        let SendRequest { signal, payload, signal_id, .. } = request;
        let id = CommandId::parse(signal_id).map_err(|error| invalid("signal_id", error))?;
        let sent = Signal { name: signal, payload, id: Some(id), caller, context };
        let StoredSignal { stream_seq, duplicate, .. } = self.sagas.signal(key, sent).await?;
        Ok(SendResponse { stream_seq: stream_seq.unwrap_or_default(), duplicate })
    }
}

#[tonic::async_trait]
impl SignalService for Signals {
    async fn send(&self, request: Request<SendRequest>) -> Result<Response<SendResponse>, Status> {
        cloudlysis_process::context::log_call("Send", request.metadata().as_ref());
        let context = context::read(request.metadata().as_ref());
        let caller =
            context::header_text(request.metadata().as_ref(), context::CALLER_HEADER).map(str::to_owned);
        let request = request.into_inner();

        let tenant = self.own_tenant(&request.tenant_id)?;
        let key = Key::parse(tenant, &request.saga, &request.correlation)?;
        Ok(Response::new(self.store(key, &request, caller, context).await?))
    }
}
