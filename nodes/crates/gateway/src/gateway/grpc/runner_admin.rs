//! `RunnerAdmin` at the gateway: for each method its operation, and where its message has the tenant.
//!
//! The right and the kind of node are those of the operation ([`cloudlysis_backends::admin::verbs`]). These are the released methods; a
//! new operation needs none. A method that is missing here is not served, and a test fails. Answers are passed on as bytes.

use super::incoming;
use crate::gateway::admission::Ids;
use crate::gateway::input::bad_request;
use crate::gateway::partitions::problem_code;
use crate::gateway::{admin, redact};
use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use cloudlysis_backends::admin::grpc::REQUEST_BYTES_MAX;
use cloudlysis_backends::admin::verbs::{AtGateway, NodeKind, Operation};
use cloudlysis_backends::upstream::Retry;
use cloudlysis_core::access::{Action, AdminVerb};
use cloudlysis_process::server;
use cloudlysis_proto::admin as wire;
use prost::{DecodeError, Message};
use tonic::{Request, Status};

struct Method {
    path: &'static str,
    right: AdminVerb,
    node: NodeKind,
    decode: Decode,
}

type Decode = fn(Bytes) -> Result<DecodedRequest, DecodeError>;

/// Encodes a message again, for the tenant of the permit.
type Encode = Box<dyn FnOnce(Option<String>) -> Vec<u8> + Send>;

struct DecodedRequest {
    tenant: Option<String>,
    /// What the message is about, for the audit log.
    id: Option<String>,
    encode: Encode,
}

/// The key of a saga instance, a schedule or an effect.
trait Key {
    fn id(&self) -> String;
}

impl Key for wire::SagaKey {
    fn id(&self) -> String {
        format!("{}/{}", self.saga, self.correlation)
    }
}

impl Key for wire::ScheduleKey {
    fn id(&self) -> String {
        self.schedule.clone()
    }
}

impl Key for wire::EffectKey {
    fn id(&self) -> String {
        self.command_id.clone()
    }
}

macro_rules! decoded {
    // A key always names its tenant; an empty one is the default tenant.
    (in_key, $message:ident) => {{
        let key = $message.key.clone().unwrap_or_default();
        DecodedRequest {
            id: Some(key.id()),
            tenant: Some(key.tenant_id),
            encode: Box::new(move |_| $message.encode_to_vec()),
        }
    }};
    (in_field, $message:ident) => {{
        let mut message = $message;
        let tenant = message.tenant_id.take();
        let encode = Box::new(move |tenant| {
            message.tenant_id = tenant;
            message.encode_to_vec()
        });
        DecodedRequest { id: None, tenant, encode }
    }};
    (nowhere, $message:ident) => {
        DecodedRequest { id: None, tenant: None, encode: Box::new(move |_| $message.encode_to_vec()) }
    };
}

macro_rules! methods {
    ($($name:ident($request:ident) => $operation:ident, $tenant:ident;)*) => {
        const METHODS: &[Method] = &[$(Method::new(
            concat!("/runner.admin.v1.RunnerAdmin/", stringify!($name)),
            Operation::$operation,
            |bytes| wire::$request::decode(bytes).map(|message| decoded!($tenant, message)),
        )),*];
    };
}

methods! {
    ListSagas(ListSagasRequest) => SagaList, in_field;
    ShowSaga(ShowSagaRequest) => SagaShow, in_key;
    ExportSaga(ShowSagaRequest) => SagaHistory, in_key;
    ShowSagaTimeline(ShowSagaRequest) => SagaTimeline, in_key;
    PreviewSagaMigration(ShowSagaRequest) => SagaPreviewMigration, in_key;
    SignalSaga(SignalSagaRequest) => SagaSignal, in_key;
    PauseSaga(ChangeSagaRequest) => SagaPause, in_key;
    ResumeSaga(ResumeSagaRequest) => SagaResume, in_key;
    CancelSaga(ChangeSagaRequest) => SagaCancel, in_key;
    KillSaga(ChangeSagaRequest) => SagaKill, in_key;
    MigrateSaga(ChangeSagaRequest) => SagaMigrate, in_key;
    RestartSaga(RestartSagaRequest) => SagaRestart, in_key;
    ReplaySaga(ReplaySagaRequest) => SagaReplay, in_field;
    ListSchedules(ListSchedulesRequest) => ScheduleList, in_field;
    ShowSchedule(ShowScheduleRequest) => ScheduleShow, in_key;
    PauseSchedule(PauseScheduleRequest) => SchedulePause, in_key;
    ResumeSchedule(ResumeScheduleRequest) => ScheduleResume, in_key;
    TriggerSchedule(TriggerScheduleRequest) => ScheduleTrigger, in_key;
    BackfillSchedule(BackfillScheduleRequest) => ScheduleBackfill, in_key;
    StopBackfill(StopBackfillRequest) => ScheduleStopBackfill, in_key;
    AuditEffects(AuditEffectsRequest) => AuditEffects, in_field;
    FindUnknownEffects(FindUnknownEffectsRequest) => AuditUnknownEffects, in_field;
    ListEffects(ListEffectsRequest) => EffectList, in_field;
    ShowEffect(ShowEffectRequest) => EffectShow, in_key;
    RetryEffect(RetryEffectRequest) => EffectRetry, in_key;
    SettleEffect(SettleEffectRequest) => EffectSettle, in_key;
    ListDeadLetters(ListDeadLettersRequest) => DlqList, in_field;
    GroupDeadLetters(GroupDeadLettersRequest) => DlqGroups, nowhere;
    ShowDeadLetters(ShowDeadLettersRequest) => DlqShow, in_field;
    SelectDeadLetters(SelectDeadLettersRequest) => DlqSelect, in_field;
    ListSelections(ListSelectionsRequest) => DlqListSelections, in_field;
    ShowSelection(ShowSelectionRequest) => DlqShowSelection, in_field;
    ReplaySelection(ReplaySelectionRequest) => DlqReplay, in_field;
    DiscardSelection(DiscardSelectionRequest) => DlqDiscard, in_field;
    Unselect(UnselectRequest) => DlqUnselect, in_field;
    SkipDeadLetter(SkipDeadLetterRequest) => DlqSkip, in_field;
    EditDeadLetter(EditDeadLetterRequest) => DlqEdit, in_field;
    Drain(DrainRequest) => NodeDrain, nowhere;
    Reload(ReloadRequest) => NodeReload, nowhere;
}

pub(super) fn router() -> Router {
    METHODS.iter().fold(Router::new(), |router, method| {
        let serve = move |request: axum::extract::Request| async move {
            server::unary(request, REQUEST_BYTES_MAX, &|request| Box::pin(method.forward(request))).await
        };
        router.route(method.path, post(serve))
    })
}

impl Method {
    /// It runs at compile time, so a method for an operation that no runner serves does not compile.
    const fn new(path: &'static str, operation: Operation, decode: Decode) -> Self {
        let AtGateway::Forward(right, node) = operation.at_gateway() else {
            panic!("a gateway does not forward this operation");
        };
        let node = match node {
            NodeKind::Runner | NodeKind::Sagas | NodeKind::Effects => node,
            // Projection nodes do not have this service.
            NodeKind::Any => NodeKind::Runner,
            NodeKind::Aggregate | NodeKind::Projection => panic!("no runner serves this operation"),
        };
        Self { path, right, node, decode }
    }

    /// Checks an operator's gRPC call, and forwards it to the one runner that it is for.
    async fn forward(&self, mut request: Request<Bytes>) -> Result<Bytes, Status> {
        let incoming = incoming(&mut request);
        let (metadata, _, message) = request.into_parts();
        let DecodedRequest { tenant, id, encode } =
            (self.decode)(message).map_err(|error| bad_request("invalid_request", error))?;

        let requested = tenant.as_deref().map_or(Ok(None), super::tenant)?;
        let ids = Ids { id: id.as_deref(), command_id: None };
        let permit = incoming.permit(requested, Action::Admin(self.right), ids)?;
        let node = admin::locate(&permit, self.node, permit.tenant.as_ref(), metadata.as_ref()).await?;

        let message = encode(permit.tenant.as_ref().map(|tenant| tenant.in_requests().to_owned()));
        let retry = if self.right.only_reads() { Retry::Idempotent } else { Retry::IfNotSent };
        match node.call_encoded(self.path, &message, retry, permit.call).await {
            // An error with a code is the node's answer, and is passed on. Any other means that the call has failed.
            Err(status) if problem_code(&status).is_none() => Err(admin::no_response(&status).into()),
            Ok(response) if redact::lists_causes(self.right) && !permit.allows(AdminVerb::DlqShow) => {
                let redacted = redact::causes_in_message(self.path, response);
                redacted.map_err(|error| Status::internal(error.to_string()))
            }
            response => response,
        }
    }
}
