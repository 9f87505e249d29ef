//! An HTTP client for the shop, with requests of customers and of operators.

use crate::eventually;
use reqwest::header::HeaderMap;
use serde_json::{Value, json};
use shop_services::Operation;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Longer than the gateway's own deadlines, and short enough for a retry of a request that got no response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(45);

/// The address of a node. It changes when the node is restarted.
#[derive(Clone, Debug)]
pub struct Address(Arc<Mutex<String>>);

impl Address {
    pub fn new(url: String) -> Self {
        Self(Arc::new(Mutex::new(url)))
    }

    pub fn get(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn set(&self, url: String) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = url;
    }
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Value,
}

impl Response {
    /// Returns the code of an RFC 9457 problem. Panics if the response is not a problem.
    pub fn problem(&self) -> &str {
        let kind = self.headers.get("content-type").and_then(|kind| kind.to_str().ok());
        assert_eq!(kind, Some("application/problem+json"), "{self:?}");
        assert_eq!(self.body["status"], self.status, "{self:?}");
        for field in ["type", "title", "detail"] {
            assert!(self.body[field].as_str().is_some_and(|text| !text.is_empty()), "no {field}: {self:?}");
        }
        self.body["code"].as_str().unwrap_or_else(|| panic!("no code: {self:?}"))
    }
}

/// A command for one aggregate of one tenant.
#[derive(Clone, Debug)]
pub struct Command {
    /// Empty for the default tenant.
    pub tenant: String,
    pub aggregate: &'static str,
    pub id: String,
    pub name: &'static str,
    pub payload: Value,
    pub command_id: String,
}

impl Command {
    pub fn new(tenant: &str, aggregate: &'static str, id: &str, name: &'static str) -> Self {
        Self {
            tenant: tenant.to_owned(),
            aggregate,
            id: id.to_owned(),
            name,
            payload: json!({}),
            command_id: format!("{name}-{id}"),
        }
    }

    pub fn with(self, payload: Value) -> Self {
        Self { payload, ..self }
    }

    pub fn with_command_id(self, command_id: &str) -> Self {
        Self { command_id: command_id.to_owned(), ..self }
    }

    /// An order for two packets of tea that costs nine euros.
    pub fn place(tenant: &str, order: &str) -> Self {
        Self::new(tenant, "order", order, "place").with(json!({ "sku": "tea", "qty": 2, "cents": 900 }))
    }

    pub fn add_stock(tenant: &str, sku: &str, qty: u64) -> Self {
        Self::new(tenant, "stock", sku, "add").with(json!({ "qty": qty }))
    }
}

/// An HTTP client of a node.
#[derive(Clone, Debug)]
pub struct Shop {
    client: reqwest::Client,
    address: Address,
    traceparent: Option<String>,
}

impl Shop {
    /// A client for this URL.
    pub fn of(url: String) -> Self {
        Self::at(Address::new(url))
    }

    pub fn at(address: Address) -> Self {
        cloudlysis_io_nats::install_tls_provider();
        // Reading the certificates of the system would take longer than most requests.
        let client =
            reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(REQUEST_TIMEOUT).build();
        Self { client: client.expect("a client"), address, traceparent: None }
    }

    /// Sends this trace id with every request.
    pub fn traced(self, trace_id: &str) -> Self {
        Self { traceparent: Some(format!("00-{trace_id}-00f067aa0ba902b7-01")), ..self }
    }

    /// Sends a GET request for the default tenant. Returns the status and the body.
    pub async fn get(&self, path: &str) -> Result<(u16, Value), String> {
        let response = self.get_as("", path).await?;
        Ok((response.status, response.body))
    }

    /// Sends a GET request for the default tenant. Returns the headers too.
    pub async fn respond(&self, path: &str) -> Result<Response, String> {
        self.get_as("", path).await
    }

    pub async fn get_as(&self, tenant: &str, path: &str) -> Result<Response, String> {
        let request = self.client.get(format!("{}{path}", self.address.get()));
        self.send(tenant, request).await
    }

    /// Sends a POST request with any body, which need not be valid.
    pub async fn post(&self, path: &str, body: String) -> Result<Response, String> {
        self.post_as("", path, body).await
    }

    pub async fn post_as(&self, tenant: &str, path: &str, body: String) -> Result<Response, String> {
        self.send(tenant, self.client.post(format!("{}{path}", self.address.get())).body(body)).await
    }

    /// Sends a POST request with these headers.
    pub async fn post_with(&self, path: &str, headers: &[(&str, &str)], body: &Value) -> Response {
        let request = self.client.post(format!("{}{path}", self.address.get())).json(body);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        self.send("", request).await.expect("a response")
    }

    async fn send(&self, tenant: &str, mut request: reqwest::RequestBuilder) -> Result<Response, String> {
        if !tenant.is_empty() {
            request = request.header("x-tenant-id", tenant);
        }
        if let Some(traceparent) = &self.traceparent {
            request = request.header("traceparent", traceparent);
        }

        let response = request.send().await.map_err(|error| format!("{error:?}"))?;
        let status = response.status().as_u16();
        let headers = response.headers().clone();
        let text = response.text().await.map_err(|error| format!("{error:?}"))?;
        let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
        Ok(Response { status, headers, body })
    }

    /// Sends a command without retries.
    pub async fn try_command(&self, command: &Command) -> Result<Response, String> {
        let Command { tenant, aggregate, id, name, payload, command_id } = command;
        let url = format!("{}/v1/commands/{aggregate}/{}", self.address.get(), segment(id));
        let body = json!({ "command": name, "payload": payload, "command_id": command_id });
        self.send(tenant, self.client.post(url).json(&body)).await
    }

    /// Sends a command and retries it as a careful client does: with the same command id, and after the delay that the
    /// answer requests.
    pub async fn command(&self, command: &Command) -> Response {
        eventually("a command is answered", async || {
            let response = self.try_command(command).await?;
            if response.body["retryable"] != json!(true) {
                return Ok(response);
            }

            let after_ms = response.body["retry_after_ms"].as_u64().unwrap_or_default();
            tokio::time::sleep(Duration::from_millis(after_ms)).await;
            Err(response.body.to_string())
        })
        .await
    }

    /// Sends a command with retries. Panics if it is not accepted.
    pub async fn accepted(&self, command: &Command) -> Response {
        let response = self.command(command).await;
        assert!([200, 202].contains(&response.status), "{command:?}: {response:?}");
        response
    }

    /// Reads a row of a view. `None` if the row does not exist.
    pub async fn row(&self, tenant: &str, view: &str, id: &str) -> Result<Option<Value>, String> {
        let path = format!("/v1/query/{view}/{}", segment(id));
        let response = self.get_as(tenant, &path).await?;
        match response.status {
            200 => Ok(Some(response.body["row"].clone())),
            404 if response.problem() == "row_not_found" => Ok(None),
            _ => Err(format!("{response:?}")),
        }
    }

    /// Waits until `/ready` answers 200.
    pub async fn ready(&self) {
        eventually("the node is ready", async || self.check_ready().await).await;
    }

    /// Asks `/ready` once. The error has the reasons.
    pub async fn check_ready(&self) -> Result<(), String> {
        let (status, body) = self.get("/ready").await?;
        if status == 200 { Ok(()) } else { Err(body.to_string()) }
    }

    /// Waits until an order has this status.
    pub async fn order_becomes(&self, tenant: &str, order: &str, status: &str) -> Value {
        let what = format!("order {order} of {tenant:?} becomes {status}");
        eventually(&what, async || {
            let row = self.row(tenant, "order_summary", order).await?.unwrap_or_default();
            if row["status"] == status { Ok(row) } else { Err(row.to_string()) }
        })
        .await
    }

    /// Reads one page of a view.
    pub async fn page(&self, tenant: &str, view: &str, query: &str) -> Result<Response, String> {
        self.get_as(tenant, &format!("/v1/query/{view}?{query}")).await
    }

    /// Reads all rows of a view, with their ids.
    pub async fn rows(&self, tenant: &str, view: &str) -> Result<Vec<(String, Value)>, String> {
        let mut rows = Vec::new();
        let mut after = String::new();
        loop {
            let page =
                self.page(tenant, view, &format!("limit=50&after={}", percent_encoded(&after))).await?;
            let page_rows = page.body["rows"].as_array().ok_or_else(|| format!("{page:?}"))?;
            let id = |row: &Value| row["id"].as_str().unwrap_or_default().to_owned();
            rows.extend(page_rows.iter().map(|row| (id(row), row["row"].clone())));

            match page.body["next"].as_str() {
                Some(next) => next.clone_into(&mut after),
                None => return Ok(rows),
            }
        }
    }

    /// Waits until a call to an external service is in flight.
    pub async fn effect_in_flight(&self) {
        eventually("an effect is in flight", async || {
            let in_flight = self.metric("cloudlysis_effects_in_flight").await?;
            if in_flight > 0.0 { Ok(()) } else { Err(format!("{in_flight} in flight")) }
        })
        .await;
    }

    /// All operations that were ever requested. Only for a client of the external services.
    pub async fn operations(&self) -> Vec<Operation> {
        let (_, mut ledger) =
            eventually("the services show their ledger", async || self.get("/ledger").await).await;
        serde_json::from_value(ledger["operations"].take()).expect("operations")
    }

    /// The value of a gauge or counter, summed over its labels.
    pub async fn metric(&self, name: &str) -> Result<f64, String> {
        let (_, metrics) = self.get("/metrics").await?;
        let text = metrics.as_str().unwrap_or_default();
        let values: Vec<f64> = text
            .lines()
            .filter_map(|line| line.strip_prefix(name).filter(|rest| rest.starts_with([' ', '{'])))
            .filter_map(|rest| rest.rsplit(' ').next()?.parse().ok())
            .collect();
        if values.is_empty() { Err(format!("no metric {name}")) } else { Ok(values.iter().sum()) }
    }
}

/// An id as the last segment of a path. HTTP clients remove the segments `.` and `..`, so these ids go into the query.
fn segment(id: &str) -> String {
    if matches!(id, "." | "..") { format!("?id={id}") } else { percent_encoded(id) }
}

/// Percent-encodes a segment of a path or a value in a query.
fn percent_encoded(raw: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    raw.bytes()
        .map(|byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
