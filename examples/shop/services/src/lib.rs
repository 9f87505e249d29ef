//! The external services of the example shop: payments, shipping and mail.
//!
//! They store every request by its `Idempotency-Key`. The first request with a key is carried out. A repeated request gets
//! the same response and is only counted. `GET /ledger` returns all operations, so that tests and readers can count charges.
//!
//! | request | answer |
//! |---|---|
//! | `POST /payments/charges {order, cents, card}` | 201 with an id, or 402 when the card is `declined` |
//! | `POST /payments/refunds {order, cents, charge}` | 201 with an id, or 200 without one when the order was never charged |
//! | `POST /shipping/parcels {order, sku, qty}` | 201 with an id, or 422 when the article is `unshippable` |
//! | `POST /mail/receipts {order, cents}` | 202 with an id |
//! | `GET /ledger` | every operation, with how often it was requested |
//! | `GET /health` | 200 |
//!
//! The operations can be stored in a file, one JSON line each, so that they survive a restart.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path as FilePath;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// An operation: all requests with one idempotency key.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Operation {
    /// The idempotency key.
    pub key: String,
    /// `charge`, `refund`, `parcel` or `receipt`.
    pub kind: String,
    /// The tenant of the order.
    pub tenant: String,
    /// The body of the first request.
    pub request: Value,
    /// The HTTP status of the response to every request with this key.
    pub status: u16,
    /// The body of the response to every request with this key.
    pub response: Value,
    /// How often it was requested.
    #[serde(default)]
    pub requests: u64,
}

impl Operation {
    /// Whether the operation had an effect. It had none if it was refused or if there was nothing to do.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.status < 300 && !self.response["id"].is_null()
    }
}

#[derive(Debug, Default)]
struct Memory {
    operations: BTreeMap<String, Operation>,
    file: Option<File>,
}

impl Memory {
    fn is_charged(&self, tenant: &str, order: &Value) -> bool {
        let mut charges =
            self.operations.values().filter(|operation| operation.kind == "charge" && operation.is_done());
        charges.any(|charge| charge.tenant == tenant && charge.request["order"] == *order)
    }

    /// Adds an operation. With a file, it is added only when it is on disk.
    fn store(&mut self, operation: Operation) -> io::Result<()> {
        if let Some(file) = &mut self.file {
            let line = serde_json::to_string(&operation).unwrap_or_default();
            writeln!(file, "{line}")?;
            file.sync_data()?;
        }
        self.operations.insert(operation.key.clone(), operation);
        Ok(())
    }
}

/// The services. [`router`](Self::router) serves them, and [`operations`](Self::operations) returns their ledger.
#[derive(Clone, Debug, Default)]
pub struct Services {
    memory: Arc<Mutex<Memory>>,
}

impl Services {
    /// Creates services that store their operations in a file, and loads the operations that are already in it.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn with_file(path: &FilePath) -> io::Result<Self> {
        let mut operations = BTreeMap::new();
        if path.exists() {
            for line in BufReader::new(File::open(path)?).lines() {
                // A line can be incomplete after a crash. Its request was never answered.
                if let Ok(operation) = serde_json::from_str::<Operation>(&line?) {
                    operations.insert(operation.key.clone(), operation);
                }
            }
        }

        let file = File::options().create(true).append(true).open(path)?;
        Ok(Self { memory: Arc::new(Mutex::new(Memory { operations, file: Some(file) })) })
    }

    /// The HTTP routes of all services.
    pub fn router(&self) -> Router {
        Router::new()
            .route("/health", get(|| async { "ok" }))
            .route("/ledger", get(ledger))
            .route("/payments/{kind}", post(payments))
            .route("/shipping/parcels", post(parcels))
            .route("/mail/receipts", post(receipts))
            .with_state(self.clone())
    }

    /// All operations, in the order of their keys.
    #[must_use]
    pub fn operations(&self) -> Vec<Operation> {
        self.locked().operations.values().cloned().collect()
    }

    fn locked(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles a request. For a new idempotency key, `decide` returns the status and the body of the response. Its parameters
    /// are the request, an id for the operation, and a function that says whether the order was charged. For a known key,
    /// the stored answer is returned.
    fn operate(
        &self,
        kind: &str,
        headers: &HeaderMap,
        request: Value,
        decide: impl FnOnce(&Value, &str, &dyn Fn() -> bool) -> (u16, Value),
    ) -> (StatusCode, Json<Value>) {
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
        let Some(key) = header("idempotency-key") else {
            return (StatusCode::BAD_REQUEST, Json(json!({ "error": "Idempotency-Key is missing" })));
        };
        let tenant = header("x-tenant-id").unwrap_or_default();

        let mut memory = self.locked();
        if !memory.operations.contains_key(&key) {
            let id = format!("{kind}-{}", memory.operations.len() + 1);
            let is_charged = || memory.is_charged(&tenant, &request["order"]);
            let (status, response) = decide(&request, &id, &is_charged);
            let operation = Operation {
                key: key.clone(),
                kind: kind.to_owned(),
                tenant,
                request: request.clone(),
                status,
                response,
                requests: 0,
            };
            if memory.store(operation).is_err() {
                return (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "error": "nothing was done" })));
            }
        }

        let Some(operation) = memory.operations.get_mut(&key) else {
            return (StatusCode::SERVICE_UNAVAILABLE, Json(Value::Null));
        };
        if operation.request != request {
            let error = json!({ "error": "this key was used for another request" });
            return (StatusCode::CONFLICT, Json(error));
        }

        operation.requests += 1;
        let status = StatusCode::from_u16(operation.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(operation.response.clone()))
    }
}

async fn payments(
    State(services): State<Services>,
    Path(kind): Path<String>,
    headers: HeaderMap,
    Json(request): Json<Value>,
) -> (StatusCode, Json<Value>) {
    match kind.as_str() {
        "charges" => services.operate("charge", &headers, request, |request, id, _| {
            if request["card"] == "declined" {
                (402, json!({ "error": "card declined" }))
            } else {
                (201, json!({ "id": id }))
            }
        }),
        "refunds" => services.operate("refund", &headers, request, |_, id, is_charged| {
            // A saga that does not know whether the card was charged requests a refund anyway.
            if is_charged() { (201, json!({ "id": id })) } else { (200, json!({ "id": null })) }
        }),
        _ => (StatusCode::NOT_FOUND, Json(Value::Null)),
    }
}

async fn parcels(
    State(services): State<Services>,
    headers: HeaderMap,
    Json(request): Json<Value>,
) -> (StatusCode, Json<Value>) {
    services.operate("parcel", &headers, request, |request, id, _| {
        if request["sku"] == "unshippable" {
            (422, json!({ "error": "no carrier takes it" }))
        } else {
            (201, json!({ "id": id }))
        }
    })
}

async fn receipts(
    State(services): State<Services>,
    headers: HeaderMap,
    Json(request): Json<Value>,
) -> (StatusCode, Json<Value>) {
    services.operate("receipt", &headers, request, |_, id, _| (202, json!({ "id": id })))
}

async fn ledger(State(services): State<Services>) -> Json<Value> {
    let operations = services.operations();
    let count = |kind: &str| {
        operations.iter().filter(|operation| operation.kind == kind && operation.is_done()).count()
    };
    Json(json!({
        "charges": count("charge"),
        "refunds": count("refund"),
        "parcels": count("parcel"),
        "receipts": count("receipt"),
        "operations": operations,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use tower::ServiceExt;

    async fn post(services: &Services, path: &str, key: Option<&str>, body: Value) -> (u16, Value) {
        let mut request = Request::post(path).header("content-type", "application/json");
        if let Some(key) = key {
            request = request.header("idempotency-key", key);
        }
        let request = request.body(Body::from(body.to_string())).expect("a request");
        let response = services.router().oneshot(request).await.expect("a response");
        let status = response.status().as_u16();
        let body = to_bytes(response.into_body(), 1 << 20).await.expect("a body");
        (status, serde_json::from_slice(&body).unwrap_or(Value::Null))
    }

    #[tokio::test]
    async fn requests_with_the_same_key_are_charged_once() {
        let services = Services::default();
        let charge = json!({ "order": "o-1", "cents": 5, "card": "valid" });
        let first = post(&services, "/payments/charges", Some("k"), charge.clone()).await;
        assert_eq!(first, (201, json!({ "id": "charge-1" })));
        assert_eq!(post(&services, "/payments/charges", Some("k"), charge.clone()).await, first);
        let operations = services.operations();
        assert_eq!((operations.len(), operations[0].requests), (1, 2));
        assert_eq!(post(&services, "/payments/charges", Some("k"), json!({ "order": "o-2" })).await.0, 409);
        assert_eq!(post(&services, "/payments/charges", None, charge).await.0, 400);
        let declined = json!({ "order": "o-3", "cents": 5, "card": "declined" });
        assert_eq!(post(&services, "/payments/charges", Some("d"), declined).await.0, 402);
    }

    #[tokio::test]
    async fn an_order_without_a_charge_is_not_refunded() {
        let services = Services::default();
        let order = json!({ "order": "o-1", "cents": 5, "card": "valid" });
        for (key, path, response) in [
            ("r-1", "/payments/refunds", (200, json!({ "id": null }))),
            ("c-1", "/payments/charges", (201, json!({ "id": "charge-2" }))),
            ("r-2", "/payments/refunds", (201, json!({ "id": "refund-3" }))),
        ] {
            assert_eq!(post(&services, path, Some(key), order.clone()).await, response);
        }
        assert_eq!(services.operations().iter().filter(|operation| operation.is_done()).count(), 2);
    }

    #[tokio::test]
    async fn operations_survive_a_restart() {
        let file = std::env::temp_dir().join(format!("shop-services-{}.jsonl", std::process::id()));
        drop(std::fs::remove_file(&file));
        let services = Services::with_file(&file).expect("opens");
        let parcel = json!({ "order": "o-1", "sku": "tea", "qty": 1 });
        assert_eq!(post(&services, "/shipping/parcels", Some("p"), parcel.clone()).await.0, 201);
        let restarted = Services::with_file(&file).expect("opens");
        assert_eq!(
            post(&restarted, "/shipping/parcels", Some("p"), parcel).await.1,
            json!({ "id": "parcel-1" })
        );
        drop(std::fs::remove_file(&file));
    }
}
