//! Secrets of effects reach their service. Files, logs, metrics and answers of a node never contain them.

use crate::world::{World, cloudlysis};
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const FIRST: &str = "tr0ub4dor-first";
const SECOND: &str = "tr0ub4dor-second";

/// The `Authorization` headers of all requests, in order.
type Received = Arc<Mutex<Vec<String>>>;

/// Refuses the first charge with status 503 and accepts all others.
async fn charge(State(received): State<Received>, headers: HeaderMap) -> (StatusCode, Json<Value>) {
    let authorization =
        headers.get("authorization").and_then(|value| value.to_str().ok()).unwrap_or_default();
    let mut received = received.lock().expect("nobody panicked");
    received.push(authorization.to_owned());
    match received.len() {
        1 => (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "error": "not now" }))),
        nth => (StatusCode::CREATED, Json(json!({ "id": format!("charge-{nth}") }))),
    }
}

async fn payments() -> (String, Received) {
    let received = Received::default();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let host = listener.local_addr().expect("an address").to_string();
    let router = axum::Router::new().route("/charges", post(charge)).with_state(Arc::clone(&received));
    tokio::spawn(async move { axum::serve(listener, router).await });
    (host, received)
}

fn files(folder: &Path, out: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() { files(&path, out) } else { out.push(path) }
    }
}

pub(crate) async fn a_secret_reaches_only_its_service(mut world: World) {
    let (host, received) = payments().await;
    let effect = format!(
        "
effect: charge_card
http:
  method: POST
  url: http://{host}/charges
  headers: {{ Authorization: \"Bearer ${{secret:payments_token}}\" }}
retry: {{ backoff_ms: 50, backoff_ms_max: 200 }}
"
    );
    let egress = format!(
        "app: shop\nvars: {{ services: \"http://127.0.0.1:1\", services_host: \"127.0.0.1:1\" }}\negress: [ \"${{var:services_host}}\", \"{host}\" ]\n"
    );
    let app = world.application_with(&[("app.yaml", &egress), ("effects/charge_card.yaml", &effect)]);
    let app = app.to_str().expect("a path that is text");
    let secrets = tempfile::tempdir().expect("a directory");
    let dir = secrets.path().to_str().expect("a path that is text");

    let mut validated = cloudlysis("validate", &["validate".into(), app.into()], world.dir());
    assert_eq!(validated.exit().await.code(), Some(0), "{}", validated.log());
    let secret_line = "effect charge_card, header authorization: secret payments_token";
    assert!(validated.out().contains(secret_line), "{}", validated.out());
    let data = world.data("data");
    let dev =
        ["dev", app, "--data", data.to_str().expect("text"), "--listen", "127.0.0.1:0", "--secrets-dir", dir];
    let mut without_secret = cloudlysis("dev", &world.with_addresses(&dev), world.dir());
    assert_eq!(without_secret.exit().await.code(), Some(1), "{}", without_secret.log());
    for word in ["charge_card", "authorization", "payments_token", "CLOUDLYSIS_SECRETS__PAYMENTS_TOKEN"] {
        assert!(without_secret.log().contains(word), "{word}: {}", without_secret.log());
    }

    std::fs::write(secrets.path().join("payments_token"), format!("{FIRST}\n")).expect("written");
    let mut node = world.start_dev_of(app, "data", &["--secrets-dir", dir]).await;
    node.ready().await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 1_000)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    assert_eq!(
        *received.lock().expect("nobody panicked"),
        [format!("Bearer {FIRST}"), format!("Bearer {FIRST}")]
    );

    std::fs::write(secrets.path().join("payments_token"), SECOND).expect("written");
    let mut order_number = 1;
    eventually("the new secret is used", async || {
        order_number += 1;
        let order = format!("o-{order_number}");
        shop.accepted(&Command::place("acme", &order)).await;
        shop.order_becomes("acme", &order, "shipped").await;
        let last = received.lock().expect("nobody panicked").last().cloned();
        if last == Some(format!("Bearer {SECOND}")) { Ok(()) } else { Err(format!("{last:?}")) }
    })
    .await;

    let arguments = ["audit", "effects", "--json", "--node", &node.url()].map(str::to_owned);
    let mut audit = cloudlysis("audit", &arguments, world.dir());
    assert_eq!(audit.exit().await.code(), Some(0), "{}", audit.log());
    let counts: Value = serde_json::from_str(&audit.out()).expect("JSON");
    assert_eq!(counts["counts"]["charge_card"]["maybe_twice"], 1, "{counts}");
    let (_, metrics) = shop.get("/metrics").await.expect("metrics");
    assert!(!metrics.to_string().contains("tr0ub4dor"));
    node.terminate();
    node.exit().await;
    world.stop_broker();
    assert_in_no_file(world.dir(), "tr0ub4dor");
}

/// Searches the stores, streams and logs in a folder.
pub(crate) fn assert_in_no_file(folder: &Path, secret: &str) {
    let mut stored = Vec::new();
    files(folder, &mut stored);
    assert!(stored.iter().any(|path| path.ends_with("data.mdb")), "{stored:?}");
    for path in stored {
        let bytes = std::fs::read(&path).expect("a file");
        let has_secret = bytes.windows(secret.len()).any(|window| window == secret.as_bytes());
        assert!(!has_secret, "{} has a secret in it", path.display());
    }
}
