//! `runner.admin.v1.RunnerAdmin`: operators control sagas, schedules, effects and dead letters over gRPC.

use crate::timers::ALARM;
use crate::world::{Node, World};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::response::PublishResponse;
use cloudlysis_proto::admin as wire;
use cloudlysis_proto::admin::runner_admin_client::RunnerAdminClient;
use cloudlysis_proto::admin::runner_admin_server::SERVICE_NAME;
use cloudlysis_proto::admin::schedule::asked::What as RequestKind;
use cloudlysis_proto::admin::waits_for::What;
use cloudlysis_testkit::shop::Command;
use cloudlysis_testkit::{PATIENCE, eventually};
use futures_util::stream;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

const TOKEN: &str = "the-token-of-this-node";

/// Adds a token to every call, if it has one.
#[derive(Clone, Copy)]
pub(crate) struct AddToken(Option<&'static str>);

impl Interceptor for AddToken {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(token) = self.0 {
            let header = format!("Bearer {token}").parse().expect("a value of metadata");
            request.metadata_mut().insert("authorization", header);
        }
        Ok(request)
    }
}

pub(crate) type Admin = RunnerAdminClient<InterceptedService<Channel, AddToken>>;

async fn channel(node: &Node) -> Channel {
    let endpoint = Endpoint::from_shared(node.url()).expect("an address");
    endpoint.connect().await.expect("a listener that speaks HTTP/2")
}

pub(crate) async fn admin(node: &Node, token: Option<&'static str>) -> Admin {
    RunnerAdminClient::with_interceptor(channel(node).await, AddToken(token))
}

/// The gRPC code and the problem code of a refusal.
pub(crate) fn refusal<T: std::fmt::Debug>(response: Result<T, Status>) -> (Code, String) {
    let status = response.expect_err("a refusal");
    let code = status.metadata().get("problem-code").and_then(|code| code.to_str().ok());
    (status.code(), code.unwrap_or_default().to_owned())
}

pub(crate) fn expected(code: Code, problem: &str) -> (Code, String) {
    (code, problem.to_owned())
}

fn alarm(correlation: &str) -> wire::SagaKey {
    wire::SagaKey { tenant_id: "acme".into(), saga: "alarm".into(), correlation: correlation.into() }
}

fn change(correlation: &str, reason: &str) -> wire::ChangeSagaRequest {
    wire::ChangeSagaRequest { key: Some(alarm(correlation)), reason: reason.into(), ..Default::default() }
}

fn show(correlation: &str) -> wire::ShowSagaRequest {
    wire::ShowSagaRequest { key: Some(alarm(correlation)) }
}

async fn health(node: &Node, service: &str) -> Result<ServingStatus, Status> {
    let mut client = HealthClient::new(channel(node).await);
    let response = client.check(HealthCheckRequest { service: service.to_owned() }).await?;
    Ok(response.into_inner().status())
}

/// Waits until the health service reports this status.
async fn health_becomes(node: &Node, service: &str, status: ServingStatus) {
    let what = format!("the health of `{service}` becomes {status:?}");
    eventually(&what, async || match health(node, service).await {
        Ok(current) if current == status => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

/// Lists the gRPC services of a node with server reflection.
async fn services(node: &Node) -> Vec<String> {
    let all = MessageRequest::ListServices(String::new());
    let request = ServerReflectionRequest { host: String::new(), message_request: Some(all) };
    let mut client = ServerReflectionClient::new(channel(node).await);
    let responses = client.server_reflection_info(stream::iter([request])).await.expect("reflection");
    let response = responses.into_inner().message().await.expect("a response").expect("one").message_response;
    let Some(MessageResponse::ListServicesResponse(list)) = response else { panic!("{response:?}") };
    list.service.into_iter().map(|service| service.name).collect()
}

/// A proxy applies its rules to the path as it is written, so no other spelling may reach a method.
pub(crate) async fn a_runner_serves_only_the_exact_name_of_a_method(world: World) {
    let mut runner = world.serve("runner", "runner", &["--bootstrap"]).await;
    runner.ready().await;
    let mut grpc = tonic::client::Grpc::new(channel(&runner).await);

    for (method, code) in [
        ("ListSagas", Code::Ok),
        ("%4CistSagas", Code::Unimplemented),
        ("x/ListSagas", Code::Unimplemented),
        ("listSagas", Code::Unimplemented),
    ] {
        let path = format!("/{SERVICE_NAME}/{method}").parse().expect("a path");
        grpc.ready().await.expect("a connection");
        let response = grpc.unary(Request::new(()), path, tonic_prost::ProstCodec::<(), ()>::default()).await;

        assert_eq!(response.map_or_else(|status| status.code(), |_| Code::Ok), code, "{method}");
    }
}

pub(crate) async fn operators_can_use_grpc(world: World) {
    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let file = world.data("token");
    fs::write(&file, TOKEN).expect("written");
    let token = ["--admin-token-file", file.to_str().expect("a path that is text")];
    let mut node = world.start_dev_of(app.to_str().expect("a path that is text"), "data", &token).await;
    node.ready().await;
    let mut operator = admin(&node, Some(TOKEN)).await;

    for token in [None, Some("the-token-of-another")] {
        let response = admin(&node, token).await.list_sagas(wire::ListSagasRequest::default()).await;
        assert_eq!(refusal(response), expected(Code::Unauthenticated, "unauthorised"));
    }
    for service in ["", SERVICE_NAME] {
        health_becomes(&node, service, ServingStatus::Serving).await;
    }
    let names = services(&node).await;
    for service in [SERVICE_NAME, "aggregate.gateway.v1.CommandService", "grpc.health.v1.Health"] {
        assert!(names.iter().any(|name| name == service), "{service}: {names:?}");
    }

    a_saga_is_shown_paused_and_cancelled(&node, &mut operator).await;
    dead_letters_are_found_and_discarded(&world, &mut operator).await;

    let watch = HealthClient::new(channel(&node).await).watch(HealthCheckRequest::default()).await;
    let mut watch = watch.expect("a stream").into_inner();
    let mut next = async || {
        let message = tokio::time::timeout(PATIENCE, watch.message()).await.expect("a change, or the end");
        message.expect("no error").map(|health| health.status())
    };
    assert_eq!(next().await, Some(ServingStatus::Serving));
    let report =
        operator.drain(wire::DrainRequest { deadline_ms: None }).await.expect("a report").into_inner();
    assert_eq!(next().await, Some(ServingStatus::NotServing));
    let all = wire::Left { clean: true, in_flight: 0, waiting: 0 };
    assert_eq!(report.all, Some(all));
    assert_eq!(report.nodes.len(), 3, "{report:?}");
    health_becomes(&node, SERVICE_NAME, ServingStatus::NotServing).await;
    let response = operator.pause_saga(change("o-1", "too late")).await;
    assert_eq!(refusal(response), expected(Code::Unavailable, "node_draining"));
    node.terminate();
    assert_eq!(next().await, None);
}

async fn a_saga_is_shown_paused_and_cancelled(node: &Node, operator: &mut Admin) {
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    let of_alarm = wire::ListSagasRequest { saga: "alarm".into(), open: true, ..Default::default() };
    let listed = eventually("the alarm is set", async || {
        let page = operator.clone().list_sagas(of_alarm.clone()).await;
        let mut instances = page.map_err(|status| status.to_string())?.into_inner().instances;
        instances.pop().ok_or_else(|| "none".to_owned())
    })
    .await;
    assert_eq!((listed.tenant_id.as_str(), listed.correlation.as_str()), ("acme", "o-1"));
    assert_eq!((listed.status.as_str(), listed.paused), ("running", false));
    let of_other_tenant = wire::ListSagasRequest { tenant_id: Some("globex".into()), ..of_alarm };
    let page = operator.list_sagas(of_other_tenant).await.expect("a page").into_inner();
    assert_eq!(page.instances, []);

    for changed in [true, false] {
        let paused = operator.pause_saga(change("o-1", "do not wake the baby")).await.expect("done");
        let paused = paused.into_inner();
        assert_eq!((paused.status.as_str(), paused.paused, paused.changed), ("running", true, changed));
    }
    let shown = operator.show_saga(show("o-1")).await.expect("an instance").into_inner();
    assert_eq!(shown.key, Some(alarm("o-1")));
    assert_eq!(shown.paused.as_ref().map(|pause| pause.reason.as_str()), Some("do not wake the baby"));
    let state: Value = serde_json::from_slice(&shown.state).expect("JSON");
    assert_eq!(state["rung"], json!(0));
    let waits_for = |predicate: fn(&What) -> bool| {
        shown.waits_for.iter().filter_map(|waits_for| waits_for.what.as_ref()).any(predicate)
    };
    assert!(
        waits_for(|what| matches!(what, What::Resume(resume) if resume.reason.contains("baby"))),
        "{shown:?}"
    );
    assert!(waits_for(|what| matches!(what, What::Timer(timer) if timer.name == "patience")), "{shown:?}");
    assert_eq!(shown.today.as_deref(), Some(shown.reacts_by.as_str()));

    let resume = wire::ResumeSagaRequest { key: Some(alarm("o-1")), keep_hold: false };
    let resumed = operator.resume_saga(resume).await.expect("done").into_inner();
    assert_eq!((resumed.paused, resumed.changed), (false, true));
    let response = operator.pause_saga(change("o-1", "")).await;
    let message = response.as_ref().err().map(|status| status.message().to_owned()).unwrap_or_default();
    assert!(message.starts_with("`reason`: "), "{message}");
    assert_eq!(refusal(response), expected(Code::InvalidArgument, "invalid_reason"));
    let signal = |name: &str| wire::SignalSagaRequest {
        key: Some(alarm("o-1")),
        signal: name.into(),
        payload: b"{".to_vec(),
        idempotency_key: None,
    };
    assert_eq!(
        refusal(operator.signal_saga(signal("stop")).await),
        expected(Code::InvalidArgument, "invalid_payload")
    );
    let unknown = wire::SignalSagaRequest { payload: Vec::new(), ..signal("go") };
    assert_eq!(refusal(operator.signal_saga(unknown).await), expected(Code::NotFound, "unknown_signal"));

    let cancelled = operator.cancel_saga(change("o-1", "moved out")).await.expect("done").into_inner();
    assert_eq!((cancelled.status.as_str(), cancelled.changed), ("compensated", true));
    let late = wire::SignalSagaRequest { payload: Vec::new(), ..signal("stop") };
    assert_eq!(
        refusal(operator.signal_saga(late).await),
        expected(Code::FailedPrecondition, "already_finished")
    );
    let shown = operator.show_saga(show("o-1")).await.expect("an instance").into_inner();
    assert_eq!(
        shown.intervention.as_ref().map(|intervention| intervention.reason.as_str()),
        Some("moved out")
    );
    assert_eq!(shown.waits_for, []);
    let history = operator.export_saga(show("o-1")).await.expect("a history").into_inner().history;
    assert!(history.contains("do not wake the baby") && history.contains("moved out"), "{history}");
    let preview = operator.preview_saga_migration(show("o-1")).await.expect("a preview").into_inner();
    assert_eq!(
        (preview.obstacle.as_deref(), preview.complete, preview.differences.len()),
        (Some("the instance has finished"), true, 0)
    );
    let response = operator.pause_saga(change("o-1", "late")).await;
    assert_eq!(refusal(response), expected(Code::FailedPrecondition, "already_finished"));
    assert!(shown.ended_at_ms.is_some() && shown.restarts == 0, "{shown:?}");
    let restart = |dry_run| wire::RestartSagaRequest {
        key: show("o-1").key,
        reason: "moved in again".to_owned(),
        restarts: Some(0),
        dry_run,
        ..Default::default()
    };
    let from = |step: &str| wire::RestartSagaRequest { from: Some(step.to_owned()), ..restart(true) };
    for (step, code) in [("unknown", Code::FailedPrecondition), ("think:0", Code::InvalidArgument)] {
        assert_eq!(refusal(operator.restart_saga(from(step)).await).0, code, "{step}");
    }

    let dry_run_result = operator.restart_saga(restart(true)).await.expect("said").into_inner();
    assert_eq!(
        (dry_run_result.status.as_str(), dry_run_result.changed, dry_run_result.asks.is_empty()),
        ("compensated", false, false)
    );
    let restarted = operator.restart_saga(restart(false)).await.expect("done").into_inner();
    assert_eq!(
        (restarted.status.as_str(), restarted.changed, &restarted.asks),
        ("running", true, &dry_run_result.asks)
    );
    let repeated = operator.restart_saga(restart(false)).await.expect("done already").into_inner();
    assert_eq!((repeated.status.as_str(), repeated.changed), ("running", false));
    assert_eq!(
        refusal(operator.show_saga(show("o-2")).await),
        expected(Code::NotFound, "instance_not_found")
    );
    let nameless = operator.show_saga(wire::ShowSagaRequest { key: None }).await;
    assert_eq!(refusal(nameless).0, Code::InvalidArgument);
}

async fn dead_letters_are_found_and_discarded(world: &World, operator: &mut Admin) {
    const SUBJECT: &str = "tenant.acme.aggregate.order.o-poison";
    let none = operator.list_dead_letters(wire::ListDeadLettersRequest::default()).await;
    assert_eq!(none.expect("a page").into_inner().keys, []);
    let broker = world.broker().await;
    for _ in 0..2 {
        let stored = broker.publish(SUBJECT.into(), &Headers::default(), "this is no event".into()).await;
        assert!(matches!(stored, PublishResponse::Acked { .. }), "{stored:?}");
    }
    let key = eventually("the runner has a blocked key", async || {
        let request = wire::ListDeadLettersRequest { tenant_id: Some("acme".into()), ..Default::default() };
        let page = operator.clone().list_dead_letters(request).await;
        let keys = page.map_err(|status| status.to_string())?.into_inner().keys;
        keys.iter().find(|key| key.messages == 2).cloned().ok_or_else(|| format!("{keys:?}"))
    })
    .await;
    assert_eq!(key.tenant_id.as_deref(), Some("acme"));
    let messages = |key: &str| wire::ShowDeadLettersRequest { key: key.to_owned(), ..Default::default() };
    let shown = operator.show_dead_letters(messages(&key.key)).await.expect("a page").into_inner();
    let [message, _] = &shown.messages[..] else { panic!("{shown:?}") };
    assert_eq!((message.subject.as_str(), &message.payload[..]), (SUBJECT, &br#""this is no event""#[..]));
    assert_eq!(
        refusal(operator.show_dead_letters(messages("x")).await),
        expected(Code::NotFound, "key_not_found")
    );

    let edit = wire::EditDeadLetterRequest {
        key: key.key.clone(),
        position: message.position,
        payload: b"{}".to_vec(),
        reason: "it was a test".into(),
        tenant_id: None,
    };
    assert!(operator.edit_dead_letter(edit).await.expect("edited").into_inner().changed);
    let edited = operator.show_dead_letters(messages(&key.key)).await.expect("a page").into_inner();
    assert_eq!((&edited.messages[0].payload[..], edited.messages[0].payload_bytes), (&b"{}"[..], 2));
    let skip = |position| wire::SkipDeadLetterRequest {
        key: key.key.clone(),
        position,
        reason: "it was a test".into(),
        tenant_id: None,
    };
    let out_of_order = operator.skip_dead_letter(skip(message.position + 1)).await;
    assert_eq!(refusal(out_of_order), expected(Code::FailedPrecondition, "conflict"));
    let skipped = operator.skip_dead_letter(skip(message.position)).await.expect("skipped").into_inner();
    assert_eq!((skipped.messages, skipped.changed), (1, true));

    // The remaining message was not tried yet. So the key is blocked for another reason, and is in another group.
    let request = wire::ListDeadLettersRequest { tenant_id: Some("acme".into()), ..Default::default() };
    let remaining = operator.list_dead_letters(request).await.expect("a page").into_inner().keys;
    let group = remaining.into_iter().find(|listed| listed.key == key.key).map(|listed| listed.group);
    let reason = "it was a test".to_owned();
    let select = wire::SelectDeadLettersRequest { group, reason, ..Default::default() };
    let selected = operator.select_dead_letters(select).await.expect("selected").into_inner();
    let selection = selected.selection.expect("a selection").selection;
    let replay = wire::ReplaySelectionRequest {
        selection: selection.clone(),
        per_second: Some(0),
        ..Default::default()
    };
    let response = operator.replay_selection(replay).await;
    assert_eq!(refusal(response), expected(Code::InvalidArgument, "invalid_per_second"));
    let discard = wire::DiscardSelectionRequest { selection: selection.clone(), ..Default::default() };
    operator.discard_selection(discard).await.expect("begun");
    eventually("the message is discarded", async || {
        let request = wire::ShowSelectionRequest { selection: selection.clone(), ..Default::default() };
        let shown = operator.clone().show_selection(request).await.map_err(|status| status.to_string())?;
        let shown = shown.into_inner().selection.unwrap_or_default();
        if (shown.left, shown.discarded) == (0, 1) { Ok(()) } else { Err(format!("{shown:?}")) }
    })
    .await;
}

pub(crate) async fn a_runner_without_sagas_refuses_saga_requests(world: World) {
    let arguments = ["--events-gib", "1", "--workflow-gib", "1", "--bootstrap", "--mode", "effect"];
    let mut node = world.serve("runner", "data", &arguments).await;
    node.ready().await;
    let mut operator = admin(&node, None).await;
    let names = services(&node).await;
    assert!(names.iter().any(|name| name == SERVICE_NAME), "{names:?}");
    assert!(names.iter().all(|name| !name.contains("CommandService")), "a runner has no commands: {names:?}");
    let response = operator.list_sagas(wire::ListSagasRequest::default()).await;
    assert_eq!(refusal(response), expected(Code::Unimplemented, "not_served"));
    let audited = operator.audit_effects(wire::AuditEffectsRequest::default()).await.expect("a page");
    assert_eq!(audited.into_inner(), wire::AuditEffectsResponse::default());
    let unknown = operator.find_unknown_effects(wire::FindUnknownEffectsRequest::default()).await;
    assert_eq!(unknown.expect("a response").into_inner().stored, 0);
    let long = wire::ReloadRequest { deadline_ms: Some(u64::MAX) };
    assert_eq!(refusal(operator.reload(long).await), expected(Code::InvalidArgument, "invalid_deadline_ms"));
    let reloaded = operator.reload(wire::ReloadRequest::default()).await.expect("reloaded").into_inner();
    assert_eq!((reloaded.changed, reloaded.clean), (Vec::new(), None), "nothing has changed");
}

pub(crate) async fn operators_can_control_schedules_over_grpc(world: World) {
    let app = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/2fb01c52/examples/beacon");
    let node = world.dev_of(&app, "data").await;
    let mut operator = admin(&node, None).await;
    let key = |name: &str| Some(wire::ScheduleKey { tenant_id: "acme".into(), schedule: name.into() });
    let beats = || key("beats");
    let reason = || "a bad deploy".to_owned();
    let last = eventually("the schedule fires", async || {
        let page = operator.clone().list_schedules(wire::ListSchedulesRequest::default()).await;
        let schedules = page.map_err(|status| status.to_string())?.into_inner().schedules;
        let schedule = schedules.iter().find(|schedule| schedule.key == beats());
        let fired = schedule
            .filter(|schedule| schedule.when.as_deref() == Some("every 1s"))
            .and_then(|schedule| schedule.fired);
        fired.ok_or_else(|| format!("{schedules:?}"))
    })
    .await;
    let pause = wire::PauseScheduleRequest { key: beats(), reason: reason() };
    assert!(operator.pause_schedule(pause).await.expect("done").into_inner().paused);

    let trigger = wire::TriggerScheduleRequest { key: beats(), reason: reason(), idempotency_key: None };
    let response = operator.trigger_schedule(trigger.clone()).await;
    assert_eq!(refusal(response), expected(Code::InvalidArgument, "invalid_idempotency_key"));
    let trigger = wire::TriggerScheduleRequest { idempotency_key: Some("once".into()), ..trigger };
    let first = eventually("the current run has ended", async || {
        let done = operator.clone().trigger_schedule(trigger.clone()).await;
        done.map(tonic::Response::into_inner).map_err(|status| status.to_string())
    })
    .await;
    let repeated = operator.trigger_schedule(trigger).await.expect("done").into_inner();
    assert_eq!((first.changed, repeated.changed), (true, false));
    assert!(first.occurrence_id.is_some() && first.occurrence_id == repeated.occurrence_id, "{repeated:?}");

    let fill = wire::BackfillScheduleRequest {
        key: beats(),
        reason: reason(),
        idempotency_key: Some("fill".into()),
        from_ms: Some(last.due_ms),
        to_ms: None,
    };
    let response = operator.backfill_schedule(fill.clone()).await;
    assert_eq!(refusal(response), expected(Code::InvalidArgument, "invalid_to_ms"));
    let fill = wire::BackfillScheduleRequest { to_ms: Some(last.due_ms), ..fill };
    assert_eq!(operator.backfill_schedule(fill).await.expect("begun").into_inner().left, 1);
    let show = |name: &str| wire::ShowScheduleRequest { key: key(name) };
    let shown = operator.show_schedule(show("beats")).await.expect("a schedule").into_inner();
    let shown = shown.schedule.unwrap_or_default();
    assert_eq!(
        shown.backfill.map(|backfill| (backfill.from_ms, backfill.to_ms)),
        Some((last.due_ms, last.due_ms))
    );
    assert_eq!(shown.paused.map(|pause| pause.reason), Some(reason()));
    let requests: Vec<_> = shown.asked.iter().map(wire::schedule::Asked::what).collect();
    assert_eq!(requests, [RequestKind::Trigger, RequestKind::Backfill]);

    let stop = wire::StopBackfillRequest { key: beats(), reason: reason() };
    assert_eq!(operator.stop_backfill(stop).await.expect("stopped").into_inner().dropped, 1);
    let resume = wire::ResumeScheduleRequest { key: beats() };
    assert!(!operator.resume_schedule(resume).await.expect("done").into_inner().paused);
    let shown = operator.show_schedule(show("beats")).await.expect("a schedule").into_inner();
    let counts = shown.schedule.and_then(|schedule| schedule.counts).unwrap_or_default();
    assert_eq!((counts.triggered, counts.backfilled, counts.dropped), (1, 0, 1));
    let response = operator.show_schedule(show("beets")).await;
    assert_eq!(refusal(response), expected(Code::NotFound, "unknown_schedule"));
}
