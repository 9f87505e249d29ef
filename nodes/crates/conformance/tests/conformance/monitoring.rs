//! The HTTP monitoring pages: after the same requests, our server has every field of the original, with the same value.
//!
//! [`ABSENT`] and [`OWN_VALUE`] list the exceptions.

use crate::client::Client;
use crate::servers;
use cloudlysis_testkit::nats_server::NatsServer;
use cloudlysis_testkit::{PATIENCE, eventually, needs};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const PAGES: [&str; 5] = ["/routez", "/gatewayz", "/leafz", "/jsz", "/varz"];

const CONFIGURATION: &str = r#"
    http: "127.0.0.1:-1"
    server_name: observed
    server_tags: [test]
    max_connections: 100
    authorization { timeout: 3 }
    jetstream { max_memory_store: 64MB, max_file_store: 128MB, domain: hub, sync_interval: 30s }
"#;

/// Fields that our server does not have, with all that they contain.
const ABSENT: [&str; 9] = [
    "compress_ok",
    "config_digest",
    "config_load_time",
    "default_max_consumers",
    "disk_io_wait_stats",
    "feature_flags",
    "stale_connection_stats",
    "stale_connections",
    "stalled_clients",
];

/// Fields for which only the type is the same.
const OWN_VALUE: [&str; 17] = [
    // The program.
    "version",
    "git_commit",
    "go",
    "gomaxprocs",
    "level",
    // The process.
    "server_id",
    "port",
    "store_dir",
    "start",
    "now",
    "uptime",
    "mem",
    "cpu",
    "cores",
    // The original counts its internal subscriptions too.
    "subscriptions",
    // The responses of JetStream have different lengths.
    "out_bytes",
    "out_client_bytes",
];

#[tokio::test]
#[ignore = "needs nats-server"]
async fn the_pages_have_the_fields_and_values_of_the_original() {
    let original = fields_after_requests(&needs::original_nats_server()).await;
    let ours = fields_after_requests(Path::new(servers::OURS)).await;

    let mut differences = Vec::new();
    for (path, expected) in &original {
        let is_in = |names: &[&str]| path.split('.').any(|name| names.contains(&name));
        let is_right = match ours.get(path) {
            None => is_in(&ABSENT),
            Some(_) if is_in(&ABSENT) => false,
            Some(value) if is_in(&OWN_VALUE) => {
                std::mem::discriminant(value) == std::mem::discriminant(expected)
            }
            Some(value) => value == expected || (value.is_f64() && value.as_f64() == expected.as_f64()),
        };
        if !is_right {
            differences.push(format!("{path}: the original has {expected}, ours {:?}", ours.get(path)));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn varz_shows_the_resources_of_the_process_and_the_sync_policy() {
    let dir = tempfile::tempdir().expect("a directory");
    let configuration = "http: \"127.0.0.1:-1\"\njetstream { sync_interval: always }";
    let server = NatsServer::start_with(Path::new(servers::OURS), dir.path(), configuration).await;
    let address = monitor_address(dir.path());

    let before = get(&address, "/varz").await;
    assert_eq!(before["jetstream"]["config"]["sync_always"], true);
    assert_eq!(before["jetstream"]["config"]["max_storage"], -1);

    // The subjects of subscriptions stay in memory.
    let mut client = Client::connect(server.port()).await;
    for number in 0..4096 {
        client.subscribe(&format!("{number}{}", "x".repeat(2048))).await;
    }
    client.flush().await;

    if cfg!(target_os = "linux") {
        let memory = |varz: &Value| varz["mem"].as_u64().expect("a number");
        let grown = memory(&get(&address, "/varz").await) - memory(&before);
        assert!((8 << 20..256 << 20).contains(&grown), "{grown}");
    }

    eventually("the requests cause a load", async || {
        let cpu = get(&address, "/varz").await["cpu"].as_f64().expect("a number");
        (cpu > 0.0).then_some(()).ok_or_else(|| cpu.to_string())
    })
    .await;
}

/// Starts a server, uses it, and returns the values of all pages by their paths.
async fn fields_after_requests(program: &Path) -> BTreeMap<String, Value> {
    let dir = tempfile::tempdir().expect("a directory");
    let server = NatsServer::start_with(program, dir.path(), CONFIGURATION).await;
    let mut client = Client::connect(server.port()).await;
    client.subscribe("reply").await;

    let stream = |name: &str, storage: &str, bytes: u64| json!({ "name": name, "subjects": [name], "storage": storage, "max_bytes": bytes });
    let requests = [
        ("$JS.API.STREAM.CREATE.disk", stream("disk", "file", 50_000)),
        ("$JS.API.STREAM.CREATE.memory", stream("memory", "memory", 7_000)),
        (
            "$JS.API.CONSUMER.CREATE.disk.C",
            json!({ "stream_name": "disk", "config": { "durable_name": "C" } }),
        ),
        ("$JS.API.STREAM.DELETE.unknown", Value::Null),
        ("disk", json!("one")),
        ("disk", json!("two")),
        ("memory", json!("three")),
    ];
    for (subject, body) in requests {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        client.publish(subject, Some("reply"), &[], body.as_bytes()).await;
        assert!(client.read_until(PATIENCE, |client| !client.messages().is_empty()).await, "{subject}");
        client.take();
    }
    client.flush().await;

    let address = monitor_address(dir.path());
    let mut fields = BTreeMap::new();
    for page in PAGES {
        flatten(page, get(&address, page).await, &mut fields);
    }
    fields
}

fn flatten(path: &str, value: Value, fields: &mut BTreeMap<String, Value>) {
    if let Some(object) = value.as_object().filter(|object| !object.is_empty()) {
        for (name, value) in object {
            flatten(&format!("{path}.{name}"), value.clone(), fields);
        }
    } else {
        fields.insert(path.to_owned(), value);
    }
}

/// The address of the monitor, from the file in which the server lists its addresses.
fn monitor_address(dir: &Path) -> String {
    let mut paths = std::fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("an entry").path());
    let file = paths.find(|path| path.extension().is_some_and(|extension| extension == "ports"));
    let text = std::fs::read_to_string(file.expect("a ports file")).expect("read");

    let ports: Value = serde_json::from_str(&text).expect("JSON");
    let url = ports["monitoring"][0].as_str().expect("a monitor");
    url.trim_start_matches("http://").to_owned()
}

/// With HTTP/1.0 the body is not chunked, and ends with the connection.
async fn get(address: &str, page: &str) -> Value {
    let mut stream = TcpStream::connect(address).await.expect("the monitor listens");
    stream.write_all(format!("GET {page} HTTP/1.0\r\n\r\n").as_bytes()).await.expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");

    let (head, body) = response.split_once("\r\n\r\n").expect("a body");
    assert!(head.contains(" 200 "), "{page}: {head}");
    serde_json::from_str(body).expect("JSON")
}
