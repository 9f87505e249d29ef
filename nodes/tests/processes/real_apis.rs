//! Effects that call APIs as real providers want them: forms, OAuth2, a key for each tenant, signatures and client certificates.

use crate::world::{Node, World, write_secret};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use cloudlysis_testkit::shop::{Command, Shop};
use cloudlysis_testkit::{eventually, needs};
use futures_util::future::join_all;
use serde_json::json;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

const SECRET: &str = "tr0ub4dor";

#[derive(Debug)]
struct Call {
    uri: String,
    headers: HeaderMap,
    body: String,
}

/// A provider with a token server. It accepts only its newest token, and keys that end with `-valid`.
#[derive(Debug, Default)]
struct Provider {
    tokens: usize,
    /// The status with which it refuses its newest token.
    revoked_with: Option<StatusCode>,
    accepted: Vec<Call>,
}

#[derive(Clone, Default)]
struct Api(Arc<Mutex<Provider>>);

impl Api {
    /// Returns it, and its host and port.
    async fn start() -> (Self, String) {
        let api = Self::default();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let host = listener.local_addr().expect("an address").to_string();
        let router = Router::new().fallback(respond).with_state(api.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        (api, host)
    }

    fn state(&self) -> MutexGuard<'_, Provider> {
        self.0.lock().expect("nobody panicked")
    }
}

async fn respond(State(api): State<Api>, uri: Uri, headers: HeaderMap, body: String) -> Response {
    let mut provider = api.state();
    let authorization =
        headers.get("authorization").and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();

    if uri.path() == "/token" {
        // The credentials are `shop:tr0ub4dor%2B`.
        assert_eq!(authorization, "Basic c2hvcDp0cjB1YjRkb3IlMkI=");
        assert_eq!(body, "grant_type=client_credentials&scope=pay%20read");
        provider.tokens += 1;
        provider.revoked_with = None;
        return Json(
            json!({ "access_token": format!("{SECRET}-{}", provider.tokens), "expires_in": "3600" }),
        )
        .into_response();
    }

    let has_token =
        provider.revoked_with.is_none() && authorization == format!("Bearer {SECRET}-{}", provider.tokens);
    if !has_token && !authorization.ends_with("-valid") {
        return (
            provider.revoked_with.unwrap_or(StatusCode::UNAUTHORIZED),
            Json(json!({ "error": format!("invalid: {authorization}") })),
        )
            .into_response();
    }
    provider.accepted.push(Call { uri: uri.to_string(), headers, body });
    Json(json!({ "id": "charge-1" })).into_response()
}

/// Starts the shop with other fields for the effect that charges a card. It may call `host`.
async fn start_shop(world: &mut World, host: &str, fields: &str, secrets: &Path) -> Node {
    let app = format!(
        "app: shop\nvars: {{ services: 'http://127.0.0.1:1', services_host: '127.0.0.1:1' }}\negress: ['${{var:services_host}}', '{host}']"
    );
    let effect = format!("effect: charge_card\n{}", fields.replace("HOST", host));
    let folder = world.application_with(&[("app.yaml", &app), ("effects/charge_card.yaml", &effect)]);

    let options = ["--secrets-dir", secrets.to_str().expect("text")];
    let mut node = world.start_dev_of(folder.to_str().expect("text"), "data", &options).await;
    node.ready().await;
    for tenant in ["acme", "globex"] {
        node.shop().accepted(&Command::add_stock(tenant, "tea", 1_000)).await;
    }
    node
}

async fn order_ends_as(shop: &Shop, tenant: &str, order: &str, status: &str) {
    shop.accepted(&Command::place(tenant, order)).await;
    shop.order_becomes(tenant, order, status).await;
}

/// Stops the node, and searches its files and its log.
async fn assert_no_secret(mut node: Node, world: &World) {
    node.terminate();
    node.exit().await;
    crate::secrets::assert_in_no_file(world.dir(), SECRET);
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_share_a_token_and_replace_it_once_after_401_or_403() {
    let (api, host) = Api::start().await;
    let secrets = tempfile::tempdir().expect("a directory");
    write_secret(secrets.path(), "client", &format!("{SECRET}+"));
    let fields = "
http:
  method: POST
  url: http://HOST/charges
  auth:
    oauth2: { token_url: 'http://HOST/token', client_id: shop, client_secret: '${secret:client}', scope: pay read }
retry: { attempts_max: 1 }";

    let mut world = World::without_broker();
    let node = start_shop(&mut world, &host, fields, secrets.path()).await;
    let shop = node.shop();
    for (round, status) in (1..).zip([StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN, StatusCode::FORBIDDEN])
    {
        let orders = Vec::from_iter((0..20).map(|nth| format!("o-{round}-{nth}")));
        join_all(orders.iter().map(|order| order_ends_as(&shop, "acme", order, "shipped"))).await;

        let mut provider = api.state();
        assert_eq!((provider.tokens, provider.accepted.len()), (round, round * 20));
        provider.revoked_with = Some(status);
    }
    assert_no_secret(node, &world).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_sends_a_signed_form_with_its_own_key_as_soon_as_it_has_one() {
    let (api, host) = Api::start().await;
    let secrets = tempfile::tempdir().expect("a directory");
    write_secret(secrets.path(), "hook", "whsec_YSBrZXkgdGhhdCBubyBzZWVkIGhhcw==");
    write_secret(secrets.path(), "tenants/acme/key", &format!("{SECRET}-acme-valid"));
    let fields = "
http:
  method: POST
  url: http://HOST/charges?v=1
  query: { expand: [card, customer] }
  form: { metadata: { order: = command.payload.order } }
  idempotency_header: Request-Id
  auth: { bearer: '${tenant_secret:key}' }
  sign: { scheme: standard_webhooks, secret: '${secret:hook}' }
retry: { backoff_ms: 50, backoff_ms_max: 200 }";

    let mut world = World::without_broker();
    let node = start_shop(&mut world, &host, fields, secrets.path()).await;
    let shop = node.shop();
    let wait_for_error = async |text: &str| {
        eventually(text, async || {
            let (_, output) =
                crate::backup::run(&world, &["effect", "ls", "--stage", "open", "--node", &node.url()]).await;
            if output.contains(text) { Ok(()) } else { Err(output) }
        })
        .await;
    };

    shop.accepted(&Command::place("globex", "g-1")).await;
    wait_for_error("create the file tenants/globex/key").await;
    order_ends_as(&shop, "acme", "a-1", "shipped").await;
    write_secret(secrets.path(), "tenants/globex/key", &format!("{SECRET}-wrong"));
    wait_for_error("invalid: Bearer ***").await;
    write_secret(secrets.path(), "tenants/globex/key", &format!("{SECRET}-globex-valid"));
    shop.order_becomes("globex", "g-1", "shipped").await;

    let calls = std::mem::take(&mut api.state().accepted);
    assert_eq!(calls.len(), 2);
    for (Call { uri, headers, body }, (tenant, order)) in
        calls.iter().zip([("acme", "a-1"), ("globex", "g-1")])
    {
        assert_eq!(uri, "/charges?v=1&expand=card&expand=customer");
        assert_eq!(*body, format!("metadata%5Border%5D={order}"));
        assert_eq!(headers["content-type"], "application/x-www-form-urlencoded");
        assert_eq!(headers["authorization"], format!("Bearer {SECRET}-{tenant}-valid"));
        assert_eq!((headers.get("idempotency-key"), &headers["request-id"]), (None, &headers["webhook-id"]));
        assert!(headers["webhook-signature"].as_bytes().starts_with(b"v1,"));
    }
    assert_no_secret(node, &world).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saga_handles_an_effect_whose_attempts_are_used_up() {
    let (_api, host) = Api::start().await;
    let secrets = tempfile::tempdir().expect("a directory");
    write_secret(secrets.path(), "password", SECRET);
    let fields = "
http: { method: POST, url: 'http://HOST/charges', auth: { basic: { user: shop, password: '${secret:password}' } } }
retry: { attempts_max: 2, then: fail }";

    let mut world = World::without_broker();
    let node = start_shop(&mut world, &host, fields, secrets.path()).await;
    order_ends_as(&node.shop(), "acme", "o-1", "cancelled").await;
    assert_no_secret(node, &world).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs openssl"]
async fn a_server_with_a_private_ca_accepts_the_certificate_of_the_client() {
    needs::program("openssl");
    let secrets = tempfile::tempdir().expect("a directory");
    let dir = secrets.path();
    for name in ["server", "client", "stranger"] {
        let arguments = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -out {name} -keyout {name}_key \
             -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
        );
        let output =
            std::process::Command::new("openssl").args(arguments.split(' ')).current_dir(dir).output();
        assert!(output.expect("openssl runs").status.success());
    }

    let read = |name: &str| std::fs::read_to_string(dir.join(name)).expect("a file");
    for (tenant, name) in [("acme", "client"), ("globex", "stranger")] {
        write_secret(dir, &format!("tenants/{tenant}/certificate"), &read(name));
        write_secret(dir, &format!("tenants/{tenant}/key"), &read(&format!("{name}_key")));
    }

    let arguments = "s_server -accept 127.0.0.1:0 -www -cert server -key server_key -CAfile client -Verify 1 -verify_return_error";
    let path = |argument: &'static str| match dir.join(argument) {
        path if path.is_file() => path.display().to_string(),
        _ => argument.to_owned(),
    };
    let arguments = Vec::from_iter(arguments.split(' ').map(path));
    let mut world = World::without_broker();
    let server =
        cloudlysis_testkit::process::Process::start("openssl", Path::new("openssl"), &arguments, world.dir());
    let host = eventually("the server listens", async || {
        let output = server.out();
        output.lines().find_map(|line| line.strip_prefix("ACCEPT ")).map(str::to_owned).ok_or(output.clone())
    })
    .await;

    let fields = "
http:
  method: GET
  url: https://HOST/
  tls: { certificate: '${tenant_secret:certificate}${tenant_secret:key}', ca: '${secret:server}' }
retry: { attempts_max: 1, then: fail }";
    let node = start_shop(&mut world, &host, fields, dir).await;
    order_ends_as(&node.shop(), "globex", "o-1", "cancelled").await;
    node.shop().accepted(&Command::place("acme", "o-2")).await;
    eventually("the server has verified the client", async || {
        let (_, output) = crate::backup::run(
            &world,
            &["audit", "effects", "--json", "--tenant", "acme", "--node", &node.url()],
        )
        .await;
        let counts: serde_json::Value = serde_json::from_str(&output).map_err(|_| output.clone())?;
        if counts["counts"]["charge_card"]["once"] == 1 { Ok(()) } else { Err(output) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_saga_gets_the_chosen_headers_and_the_unchanged_body_of_a_success() {
    let saga = "
saga: look
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: look, effect: { name: look } }] }
  look.succeeded: { state: = event.payload, complete: true }
  look.failed: { compensate: true }";
    let effect = "
effect: look
http: { method: GET, url: 'http://HOST/', auth: { bearer: '${secret:key}' }, response_headers: [Content-Type, ETag] }
succeeded: [401]";

    let (_api, host) = Api::start().await;
    let secrets = tempfile::tempdir().expect("a directory");
    write_secret(secrets.path(), "key", "ordinary");
    let mut world = World::without_broker();
    world.application_with(&[
        ("sagas/look.yaml", saga),
        ("effects/look.yaml", &effect.replace("HOST", &host)),
    ]);
    let node = start_shop(&mut world, &host, "builtin: { body: { id: c-1 } }", secrets.path()).await;
    node.shop().accepted(&Command::place("acme", "o-1")).await;

    let state = eventually("the saga completes", async || {
        let instance = node.shop().get_as("acme", "/admin/runner/sagas/look/o-1").await?.body;
        if instance["status"] == "completed" {
            Ok(instance["state"].clone())
        } else {
            Err(instance.to_string())
        }
    })
    .await;
    let headers = json!({ "content-type": "application/json", "etag": null });
    assert_eq!(state, json!({ "headers": headers, "body": { "error": "invalid: Bearer ordinary" } }));
}
