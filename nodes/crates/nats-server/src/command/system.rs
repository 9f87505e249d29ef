//! Responds to `$SYS.REQ.SERVER.…` in the system account, with the data of the monitoring pages.
//!
//! The options of a request become the query of its page. The pages are called in this process, so they need no HTTP port.
//!
//! Limits: one request at a time. A page above `max_payload` is sent all the same, as by the original server.

use super::monitor::Monitor;
use crate::server::{Handle, Options, Running};
use axum::Router;
use axum::body::Body;
use axum::handler::Handler;
use axum::routing::any_service;
use cloudlysis_local::task;
use cloudlysis_nats_core::nats::system::{Page, Request, Response};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tokio::sync::mpsc;

/// Maximum size of a page.
const PAGE_BYTES_MAX: usize = 64 << 20;

/// The fields that the statistics take from `/varz`.
const STATISTICS_FIELDS: [&str; 9] = [
    "start",
    "mem",
    "cores",
    "cpu",
    "connections",
    "total_connections",
    "subscriptions",
    "slow_consumers",
    "jetstream",
];

/// The options of a request. The named ones select the servers that respond.
#[derive(Default, Deserialize)]
#[serde(default)]
struct RequestOptions {
    server_name: Option<String>,
    host: Option<String>,
    cluster: Option<String>,
    domain: Option<String>,
    tags: Option<Vec<String>>,
    /// Whether the name and the host must be equal. Otherwise a part is enough.
    exact_match: bool,
    #[serde(flatten)]
    of_page: Map<String, Value>,
}

struct Responder {
    pages: Router,
    options: Options,
    server_id: String,
    server_name: String,
}

/// Begins to respond, if there is a system account.
pub(super) async fn start(options: &Options, server_id: &str, running: &Running) {
    if options.auth.account_settings().system.is_none() {
        return;
    }

    let handle = running.handle();
    let monitor = Monitor::of(handle.clone(), options.clone(), server_id.to_owned(), running.address.port());
    let responder = Responder {
        pages: monitor.router(),
        options: options.clone(),
        server_id: server_id.to_owned(),
        server_name: options.server_name.as_deref().unwrap_or(server_id).to_owned(),
    };
    let requests = handle.system_requests().await;
    task::spawn(responder.run(requests, handle));
}

impl Responder {
    async fn run(self, mut requests: mpsc::Receiver<Request>, handle: Handle) {
        while let Some(request) = requests.recv().await {
            if let Some(body) = self.body_for(&request).await {
                let names_server = request.page != Page::Identity;
                handle.respond(Response { reply: request.reply, body, names_server }).await;
            }
        }
    }

    /// Returns `None` if the request is for other servers.
    async fn body_for(&self, request: &Request) -> Option<Value> {
        let parsed =
            if request.options.is_empty() { Ok(None) } else { serde_json::from_slice(&request.options) };
        let options: RequestOptions = match parsed {
            Ok(options) => options.unwrap_or_default(),
            Err(error) => return Some(failure(400, &error.to_string())),
        };
        if !self.is_selected(&options) {
            return None;
        }

        let body = match request.page {
            Page::Identity => Ok(
                json!({ "name": self.server_name, "host": self.options.listen.host, "id": self.server_id }),
            ),
            Page::Statistics => self.statistics().await.map(|statistics| json!({ "statsz": statistics })),
            Page::Monitoring(page) => {
                let data = self.page(&format!("/{page}?{}", query(page, &options.of_page))).await;
                data.map(|data| json!({ "data": data }))
            }
        };
        Some(body.unwrap_or_else(|why| failure(500, &why)))
    }

    fn is_selected(&self, options: &RequestOptions) -> bool {
        let fits = |wanted: &Option<String>, actual: &str, is_exact: bool| {
            let wanted = wanted.as_deref().filter(|wanted| !wanted.is_empty());
            wanted.is_none_or(|wanted| if is_exact { actual == wanted } else { actual.contains(wanted) })
        };
        let has_tag = |wanted: &String| self.options.tags.iter().any(|tag| tag.eq_ignore_ascii_case(wanted));
        let domain = self.options.jetstream.as_ref().and_then(|jetstream| jetstream.domain.as_deref());

        fits(&options.server_name, &self.server_name, options.exact_match)
            && fits(&options.host, &self.options.listen.host, options.exact_match)
            && fits(&options.cluster, "", true)
            && fits(&options.domain, domain.unwrap_or_default(), true)
            && options.tags.iter().flatten().all(has_tag)
    }

    async fn statistics(&self) -> Result<Value, String> {
        let varz = self.page("/varz").await?;
        let accounts = self.page("/accstatz").await?;

        let mut statistics = json!({
            "active_accounts": accounts["account_statz"].as_array().map_or(0, Vec::len),
            "active_servers": 1,
            "sent": { "msgs": varz["out_msgs"], "bytes": varz["out_bytes"] },
            "received": { "msgs": varz["in_msgs"], "bytes": varz["in_bytes"] },
        });
        for field in STATISTICS_FIELDS {
            if let Some(value) = varz.get(field) {
                statistics[field] = value.clone();
            }
        }
        Ok(statistics)
    }

    /// The content of a monitoring page. The error is a text for the client.
    async fn page(&self, uri: &str) -> Result<Value, String> {
        let request = axum::http::Request::get(uri).body(Body::empty()).map_err(|error| error.to_string())?;
        let response = Handler::<(), ()>::call(any_service(self.pages.clone()), request, ()).await;

        let status = response.status();
        let body = axum::body::to_bytes(response.into_body(), PAGE_BYTES_MAX).await;
        let body = body.map_err(|error| error.to_string())?;
        serde_json::from_slice(&body).map_err(|_| format!("{status} {}", String::from_utf8_lossy(&body)))
    }
}

fn failure(code: u16, description: &str) -> Value {
    json!({ "error": { "code": code, "description": description } })
}

/// The query of a page. Some options have other names there.
fn query(page: &str, options: &Map<String, Value>) -> String {
    let wants_details = options.get("subscriptions_detail") == Some(&Value::Bool(true));
    let mut parameters = Vec::new();
    for (option, value) in options {
        // Clients send all options, and those that are not set have the zero value of their type.
        let text = match value {
            Value::Bool(true) => "true".to_owned(),
            Value::Number(number) if number.as_u64() != Some(0) => number.to_string(),
            Value::String(text) if !text.is_empty() => text.clone(),
            Value::Null
            | Value::Bool(false)
            | Value::Number(_)
            | Value::String(_)
            | Value::Array(_)
            | Value::Object(_) => continue,
        };

        let (name, text) = match (option.as_str(), text.as_str()) {
            ("subscriptions", _) if wants_details => continue,
            ("subscriptions", text) => ("subs", text),
            ("subscriptions_detail", _) => ("subs", "detail"),
            ("account", text) if page != "healthz" => ("acc", text),
            ("consumer", text) if page == "jsz" => ("consumers", text),
            ("state", "1") => ("state", "closed"),
            ("state", "2") => ("state", "all"),
            other => other,
        };
        parameters.push(format!("{}={}", escaped(name), escaped(text)));
    }
    parameters.join("&")
}

fn escaped(text: &str) -> String {
    let escape = |byte: u8| {
        if byte.is_ascii_alphanumeric() { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    text.bytes().map(escape).collect()
}
