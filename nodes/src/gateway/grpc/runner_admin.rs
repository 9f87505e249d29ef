//! `RunnerAdmin` at the gateway: for each method its verb, its kind of node, and where its message has the tenant.
//!
//! A method that is missing from the table is not served, and a test fails. Answers are passed on as bytes.

use super::incoming;
use crate::admin::grpc::REQUEST_BYTES_MAX;
use crate::gateway::admin::{self, NodeFor};
use crate::gateway::edge::Ids;
use crate::gateway::input::bad_request;
use crate::gateway::partitions::problem_code;
use crate::proto::admin as wire;
use crate::upstream::Retry;
use axum::Router;
use axum::routing::post;
use bytes::{Buf, BufMut, Bytes};
use cloudlysis_core::access::{Action, AdminVerb};
use cloudlysis_core::wire::id::TenantId;
use prost::{DecodeError, Message};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::Grpc;
use tonic::{Request, Response, Status};

struct Method {
    path: &'static str,
    verb: AdminVerb,
    node: NodeFor,
    decode: fn(Bytes) -> Result<Decoded, DecodeError>,
}

/// Encodes a message again, for the tenant of the permit.
type Encode = Box<dyn FnOnce(Option<String>) -> Vec<u8> + Send>;

struct Decoded {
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
        Decoded {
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
        Decoded { id: None, tenant, encode }
    }};
    (nowhere, $message:ident) => {
        Decoded { id: None, tenant: None, encode: Box::new(move |_| $message.encode_to_vec()) }
    };
}

macro_rules! methods {
    ($($name:ident($request:ident) => $verb:ident, $node:ident, $tenant:ident;)*) => {
        const METHODS: &[Method] = &[$(Method {
            path: concat!("/runner.admin.v1.RunnerAdmin/", stringify!($name)),
            verb: AdminVerb::$verb,
            node: NodeFor::$node,
            decode: |bytes| wire::$request::decode(bytes).map(|message| decoded!($tenant, message)),
        }),*];
    };
}

methods! {
    ListSagas(ListSagasRequest) => SagaList, Sagas, in_field;
    ShowSaga(ShowSagaRequest) => SagaShow, Sagas, in_key;
    ExportSaga(ShowSagaRequest) => SagaExport, Sagas, in_key;
    ShowSagaTimeline(ShowSagaRequest) => SagaExport, Sagas, in_key;
    PreviewSagaMigration(ShowSagaRequest) => SagaExport, Sagas, in_key;
    SignalSaga(SignalSagaRequest) => SagaSignal, Sagas, in_key;
    PauseSaga(ChangeSagaRequest) => SagaPause, Sagas, in_key;
    ResumeSaga(ResumeSagaRequest) => SagaResume, Sagas, in_key;
    CancelSaga(ChangeSagaRequest) => SagaCancel, Sagas, in_key;
    KillSaga(ChangeSagaRequest) => SagaKill, Sagas, in_key;
    MigrateSaga(ChangeSagaRequest) => SagaMigrate, Sagas, in_key;
    RestartSaga(RestartSagaRequest) => SagaRestart, Sagas, in_key;
    ReplaySaga(ReplaySagaRequest) => SagaReplay, Sagas, in_field;
    ListSchedules(ListSchedulesRequest) => ScheduleList, Sagas, in_field;
    ShowSchedule(ShowScheduleRequest) => ScheduleShow, Sagas, in_key;
    PauseSchedule(PauseScheduleRequest) => SchedulePause, Sagas, in_key;
    ResumeSchedule(ResumeScheduleRequest) => ScheduleResume, Sagas, in_key;
    TriggerSchedule(TriggerScheduleRequest) => ScheduleTrigger, Sagas, in_key;
    BackfillSchedule(BackfillScheduleRequest) => ScheduleBackfill, Sagas, in_key;
    StopBackfill(StopBackfillRequest) => ScheduleBackfill, Sagas, in_key;
    AuditEffects(AuditEffectsRequest) => AuditEffects, Effects, in_field;
    FindUnknownEffects(FindUnknownEffectsRequest) => AuditEffects, Effects, in_field;
    ListEffects(ListEffectsRequest) => EffectList, Effects, in_field;
    ShowEffect(ShowEffectRequest) => EffectShow, Effects, in_key;
    RetryEffect(RetryEffectRequest) => EffectRetry, Effects, in_key;
    SettleEffect(SettleEffectRequest) => EffectSettle, Effects, in_key;
    ListDeadLetters(ListDeadLettersRequest) => DlqList, Runner, in_field;
    GroupDeadLetters(GroupDeadLettersRequest) => DlqGroups, Runner, nowhere;
    ShowDeadLetters(ShowDeadLettersRequest) => DlqShow, Runner, in_field;
    SelectDeadLetters(SelectDeadLettersRequest) => DlqSelect, Runner, in_field;
    ListSelections(ListSelectionsRequest) => DlqList, Runner, in_field;
    ShowSelection(ShowSelectionRequest) => DlqList, Runner, in_field;
    ReplaySelection(ReplaySelectionRequest) => DlqReplay, Runner, in_field;
    DiscardSelection(DiscardSelectionRequest) => DlqDiscard, Runner, in_field;
    Unselect(UnselectRequest) => DlqSelect, Runner, in_field;
    SkipDeadLetter(SkipDeadLetterRequest) => DlqDiscard, Runner, in_field;
    EditDeadLetter(EditDeadLetterRequest) => DlqEdit, Runner, in_field;
    Drain(DrainRequest) => NodeDrain, Runner, nowhere;
    Reload(ReloadRequest) => NodeReload, Runner, nowhere;
}

pub(super) fn router() -> Router {
    METHODS.iter().fold(Router::new(), |router, method| {
        let serve = move |request: axum::extract::Request| async move {
            let mut grpc = Grpc::new(Unchanged).max_decoding_message_size(REQUEST_BYTES_MAX);
            grpc.unary(tower::service_fn(|request| method.forward(request)), request).await
        };
        router.route(method.path, post(serve))
    })
}

impl Method {
    async fn forward(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, Status> {
        let (incoming, (metadata, _, message)) = (incoming(&mut request), request.into_parts());
        let Decoded { tenant, id, encode } =
            (self.decode)(message).map_err(|error| bad_request("invalid_request", error))?;
        let requested = tenant.as_deref().map_or(Ok(None), super::tenant)?;
        let permit = incoming.permit(
            requested,
            Action::Admin(self.verb),
            Ids { id: id.as_deref(), command_id: None },
        )?;
        let node = admin::locate(&permit, self.node, permit.tenant.as_ref(), metadata.as_ref()).await?;
        let message = encode(permit.tenant.as_ref().map(TenantId::to_string));
        let retry = if matches!(self.verb.group(), "read" | "inspect") {
            Retry::Idempotent
        } else {
            Retry::IfNotSent
        };
        match node.call_encoded(self.path, &message, retry, permit.call).await {
            Err(status) if problem_code(&status).is_none() => Err(admin::no_answer(&status).into()),
            answer => answer.map(Response::new),
        }
    }
}

/// Messages as bytes.
struct Unchanged;

impl Codec for Unchanged {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Unchanged {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for Unchanged {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
