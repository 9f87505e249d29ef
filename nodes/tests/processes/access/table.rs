//! Every HTTP route and gRPC method, for every role and two tenants: allowed or refused.

use super::{Caller, grants, key, send};
use crate::timers::ALARM;
use crate::world::World;
use cloudlysis_core::access::AdminVerb;
use cloudlysis_gateway::gateway::GRPC_SERVICES;
use cloudlysis_gateway::gateway::routes::ROUTES;
use prost::Message;
use std::collections::BTreeSet;
use tonic::transport::Channel;
use tonic::{Code, Request};

/// A right, and all that it allows: gRPC methods, and the ends of HTTP routes. `!` marks a POST.
const TABLE: &str = "\
command          Submit !commands/{type}/{id}
signal           Send !{id}/{name}
result           {saga}/{stream_seq}
job              !take !heartbeat !complete !fail
query            Get List Watch {view} !{view} {view}/{id}
view.list        views
view.diff        diff
view.rebuild     !rebuild
view.promote     !promote
view.rollback    !{view}/rollback
view.drop        !drop
openapi          openapi.json /graph
node.list        /nodes /samples
node.info        /info
node.metrics     /metrics
node.drain       Drain !drain
node.reload      Reload !reload
clock.show       clock
clock.advance    !clock
version.list     versions
plan             !candidate !nodes/version !plan
deploy           !deploy
rollback         !admin/rollback
event.show       events events/{seq} admin/erasures
saga.list        ListSagas sagas saga-totals saga-causes sagas/{id} sagas/{id}/items runner/erasures/{type}/{id} runner/erasures
saga.show        ShowSaga {saga}/{id}
saga.export      ExportSaga ShowSagaTimeline PreviewSagaMigration timeline history migration
saga.signal      SignalSaga !{signal} !sagas/signal
saga.pause       PauseSaga !{id}/pause !sagas/pause
saga.resume      ResumeSaga !{id}/resume !sagas/resume
saga.cancel      CancelSaga !cancel
saga.kill        KillSaga !kill
saga.migrate     MigrateSaga !{saga}/{id}/migrate !sagas/migrate !{saga}/{id}/retry !retry-stuck
saga.restart     RestartSaga !restart
saga.replay      ReplaySaga !replays/{saga}
schedule.list    ListSchedules schedules
schedule.show    ShowSchedule {schedule}
schedule.pause   PauseSchedule !{schedule}/pause
schedule.resume  ResumeSchedule !{schedule}/resume
schedule.trigger TriggerSchedule !trigger
schedule.backfill BackfillSchedule StopBackfill !backfill
effect.list      ListEffects ledger batches/effects effects/{id} effects/{id}/items
effect.show      ShowEffect ledger/{id}
effect.retry     RetryEffect !ledger/{id}/retry !ledger/{id}/migrate !effects/retry
effect.settle    SettleEffect !settle
batch.stop       !stop
audit.effects    AuditEffects FindUnknownEffects runner/effects unknown
audit.lost       lost
dlq.list         ListDeadLetters ListSelections ShowSelection dlq selections selections/{id} projection/erasures/{type}/{id}
dlq.groups       GroupDeadLetters groups
dlq.show         ShowDeadLetters messages
dlq.select       SelectDeadLetters Unselect !selections !unselect
dlq.replay       ReplaySelection !replay
dlq.discard      DiscardSelection SkipDeadLetter !discard !skip
dlq.edit         EditDeadLetter !edit
aggregate.show   aggregate/{type}/{id}
aggregate.erase  !erase
aggregate.claim  !claim
aggregate.accept-gap !accept-gap";

/// The rights of the built-in role `deployer`. No other role can have the last three.
const OF_DEPLOYER: [&str; 4] = ["version.list", "plan", "deploy", "rollback"];

const FOR_ALL_TENANTS: [&str; 17] = [
    "version.list",
    "plan",
    "deploy",
    "rollback",
    "node.list",
    "view.list",
    "view.rebuild",
    "view.promote",
    "view.rollback",
    "view.drop",
    "node.info",
    "node.metrics",
    "node.drain",
    "node.reload",
    "clock.show",
    "clock.advance",
    "dlq.groups",
];

/// In the order of [`GRPC_SERVICES`].
const PROTOS: [&str; GRPC_SERVICES.len()] = [
    include_str!("../../../crates/proto/proto/aggregate/gateway/v1/command.proto"),
    include_str!("../../../crates/proto/proto/runner/gateway/v1/signal.proto"),
    include_str!("../../../crates/proto/proto/projection/gateway/v1/query.proto"),
    include_str!("../../../crates/proto/proto/runner/admin/v1/admin.proto"),
];

fn right(what: &str, matches: impl Fn(&str) -> bool) -> &'static str {
    let rows: Vec<&str> =
        TABLE.lines().filter(|line| line.split_whitespace().skip(1).any(&matches)).collect();
    assert_eq!(rows.len(), 1, "{what} must be in one row of the table: {rows:?}");
    rows[0].split(' ').next().expect("a right")
}

/// The first fields of any request.
#[derive(Clone, PartialEq, Message)]
struct AnyRequest {
    #[prost(bytes, tag = "1")]
    first: Vec<u8>,
    #[prost(string, tag = "2")]
    second: String,
    #[prost(string, tag = "4")]
    fourth: String,
}

async fn unary<M: Message + 'static>(channel: &Channel, path: &str, credential: &str, message: M) -> u16 {
    let (mut grpc, mut request) = (tonic::client::Grpc::new(channel.clone()), Request::new(message));
    if !credential.is_empty() {
        request
            .metadata_mut()
            .insert("authorization", format!("Bearer {credential}").parse().expect("a header"));
    }
    grpc.ready().await.expect("a connection");
    let response =
        grpc.unary(request, path.parse().expect("a path"), tonic_prost::ProstCodec::<M, ()>::default()).await;
    let Err(status) = response else { return 200 };
    let statuses = [
        (Code::Unauthenticated, 401),
        (Code::PermissionDenied, 403),
        (Code::InvalidArgument, 200),
        (Code::NotFound, 200),
    ];
    statuses
        .into_iter()
        .find(|(code, _)| *code == status.code())
        .unwrap_or_else(|| panic!("{path}: {status}"))
        .1
}

/// 401, 403, or 200 for every response of a node.
async fn grpc(channel: &Channel, (path, right): (&str, &str), credential: &str, tenant: &str) -> u16 {
    let (first, second, fourth) = match right {
        // A deadline that the node refuses.
        "node.drain" | "node.reload" => return unary(channel, path, credential, u64::MAX).await,
        "command" => (tenant.into(), "order", "cancel"),
        "signal" => (tenant.into(), "alarm", "stop"),
        "query" if path.ends_with("Watch") => {
            let query =
                AnyRequest { first: tenant.into(), second: "order_summary".into(), fourth: String::new() };
            (query.encode_to_vec(), "", "")
        }
        "query" => (tenant.into(), "order_summary", ""),
        "saga.replay" => (Vec::new(), tenant, ""),
        _ if right.starts_with("dlq.") || right.starts_with("audit.") || right.ends_with(".list") => {
            (tenant.into(), "", "")
        }
        _ => (tenant.to_owned().encode_to_vec(), "", ""),
    };
    unary(channel, path, credential, AnyRequest { first, second: second.into(), fourth: fourth.into() }).await
}

async fn http(caller: &Caller, method: &str, pattern: &str, tenant: &str) -> u16 {
    let names = [
        ("{type}", "order"),
        ("{view}", "order_summary"),
        ("{saga}", "alarm"),
        ("{name}", "stop"),
        ("{stream_seq}", "1"),
        ("jobs/{effect}", "jobs/render"),
        ("{", ""),
        ("}", ""),
    ];
    let path = names.iter().fold(pattern.to_owned(), |path, (name, value)| path.replace(name, value));
    // Operator verbs refuse this body, so they change nothing.
    let body = if method == "GET" || path.starts_with("/v1/signal") || path.starts_with("/v1/query") {
        ""
    } else if path.starts_with("/v1/jobs") {
        match path.rsplit('/').next() {
            Some("take") => r#"{"wait_ms": 0}"#,
            Some("fail") => r#"{"id": "j", "lease": "l", "error": "e"}"#,
            _ => r#"{"id": "j", "lease": "l"}"#,
        }
    } else {
        r#"{"command": "cancel"}"#
    };
    let response = send(caller.request(method, &path).header("x-tenant-id", tenant).body(body)).await;
    let is_served = !["unknown_route", "unknown_verb", "method_not_allowed"]
        .iter()
        .any(|code| response.body["code"] == *code);
    assert!(response.status < 500 && is_served, "{path}: {response:?}");
    if matches!(response.status, 401 | 403) { response.status } else { 200 }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: it sends 14,000 requests. Every run of CI has it, in the step `nats-server`"]
async fn every_route_and_method_needs_its_right_for_its_tenant() {
    let mut endpoints = Vec::new();
    // `/v1/me` needs no right. It is compared with the table below. A webhook needs a signature.
    for route in ROUTES.iter().filter(|route| route.path != "/v1/me" && !route.path.starts_with("/v1/hooks"))
    {
        let matches = |end: &str| {
            end.starts_with('!') == (route.method == "POST")
                && route.path.ends_with(end.trim_start_matches('!'))
        };
        endpoints.push((route.method, route.path.to_owned(), right(route.path, matches)));
    }
    for (service, proto) in GRPC_SERVICES.into_iter().zip(PROTOS) {
        for (name, _) in proto.lines().filter_map(|line| line.trim().strip_prefix("rpc ")?.split_once('(')) {
            endpoints.push(("gRPC", format!("/{service}/{name}"), right(name, |word| word == name)));
        }
    }
    let rights: BTreeSet<&str> = endpoints.iter().map(|(_, _, right)| *right).collect();
    assert!(AdminVerb::ALL.iter().all(|verb| rights.contains(verb.name())), "every verb has a route");

    // One role for each right, for the tenant acme. Some also for all tenants.
    let world = World::without_broker();
    let app =
        world.application_with(&[("sagas/alarm.yaml", ALARM), ("effects/render.yaml", crate::jobs::RENDER)]);
    let mut callers = vec![("runner".to_owned(), "node".to_owned(), "[acme]", "command")];
    callers.push(("deployer".to_owned(), "deployer".to_owned(), "[acme]", "deploy"));
    callers.push(("deployer-all".to_owned(), "deployer".to_owned(), "all", "deploy"));
    for right in rights.into_iter().filter(|right| !OF_DEPLOYER[1..].contains(right)) {
        let rule = match right {
            "command" => "commands: { order.cancel: {} }".to_owned(),
            "signal" => "signals: { alarm.stop: {} }".to_owned(),
            "result" => "results: [alarm]".to_owned(),
            "job" => "jobs: [render]".to_owned(),
            "query" => "views: { order_summary: {} }".to_owned(),
            verb => format!("admin: [{verb}]"),
        };
        let role = right.replace('.', "-");
        std::fs::write(app.join(format!("access/{role}.yaml")), format!("role: {role}\n{rule}"))
            .expect("written");
        if FOR_ALL_TENANTS.contains(&right) || right == "saga.kill" {
            callers.push((format!("{role}-all"), role.clone(), "all", right));
        }
        callers.push((role.clone(), role, "[acme]", right));
    }
    let file = grants(
        &world,
        &callers.iter().map(|(name, role, tenants, _)| (&**name, &**role, *tenants)).collect::<Vec<_>>(),
    );
    let mut node = world.start_dev_of(&app.to_string_lossy(), "data", &["--access", &file]).await;
    node.ready().await;
    let (nobody, channel) =
        (Caller::of(&node), Channel::from_shared(node.url()).expect("a URL").connect_lazy());
    nobody.until("/ready", r#""catching_up":[]"#).await;

    for (method, path, needed) in &endpoints {
        let status = async |path: &str, credential: &str, tenant| match *method {
            "gRPC" => grpc(&channel, (path, needed), credential, tenant).await,
            _ => http(&nobody.with(credential), method, path, tenant).await,
        };
        for path in [path, &path.replace("/v1/admin", "/admin")] {
            assert_eq!(
                [status(path, "", "acme").await, status(path, &key("unknown"), "acme").await],
                [401; 2],
                "{path}"
            );
        }
        for (name, _, tenants, right) in &callers {
            for tenant in ["acme", "globex"] {
                let has_tenant = *tenants == "all"
                    || *needed == "openapi"
                    || (tenant == "acme" && !FOR_ALL_TENANTS.contains(needed));
                // The steps of sagas read views.
                let has_right = right == needed
                    || (name == "runner" && *needed == "query")
                    || (*right == "deploy" && OF_DEPLOYER.contains(needed));
                // The start of a batch needs two rights. `access::batches` has callers with both.
                let starts_batch = path.contains("/batches/") && *method == "POST" && *needed != "batch.stop";
                let expected = if has_right && has_tenant && !starts_batch { 200 } else { 403 };
                assert_eq!(
                    status(path, &key(name), tenant).await,
                    expected,
                    "{name} for {tenant}: {method} {path}"
                );
            }
        }
    }
    assert_eq!(send(nobody.request("GET", "/v1/me")).await.status, 401);
    for (name, _, tenants, right) in callers.iter().filter(|(_, _, _, right)| right.contains('.')) {
        for tenant in ["acme", "globex"] {
            let me = send(nobody.with(&key(name)).request("GET", "/v1/me").header("x-tenant-id", tenant))
                .await
                .body;
            let is_allowed = *tenants == "all" || (tenant == "acme" && !FOR_ALL_TENANTS.contains(right));
            assert_eq!(
                me["verbs"],
                serde_json::json!(Vec::from_iter(is_allowed.then_some(right))),
                "{name} for {tenant}"
            );
        }
    }
    let internal = send(nobody.request("POST", "/node.admin.v1.NodeAdmin/Operate")).await;
    assert_eq!(internal.problem(), "unknown_route");
}
