//! The simulated services that effects call: payments, parcels and mail of the example shop, with their weaknesses.
//!
//! - A request may take a while. Meanwhile, services that support idempotency keys refuse another request with the same key.
//! - Services may forget keys after a while, or not support them at all.
//! - Money is refunded only if it was charged. A refund for an order that was never charged does nothing. A refund that
//!   arrives while the charge is still being processed is refused and must be retried.
//!
//! Every execution is recorded with its time and its key: oracles count what was really carried out, not what was answered.

use cloudlysis_core::effect::Responded;
use cloudlysis_core::manifest::EffectRequest;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// How a service treats idempotency keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Keys {
    /// A request with a repeated key gets the first response, and is not carried out.
    Honoured,
    /// The same, but only for a while. Then the key is forgotten, and the request is carried out again.
    Lost,
    /// Every request is carried out.
    Ignored,
}

/// How long a service with [`Keys::Lost`] remembers a key.
const REMEMBERED_NS: u64 = 5_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Service {
    /// Charges a card.
    Charge,
    /// Refunds a charge.
    Refund,
    /// Sends a parcel.
    Parcel,
    /// Sends a mail.
    Receipt,
    /// Counts how often it is called.
    Counter,
}

/// A request that a service processed.
#[derive(Clone, PartialEq, Debug)]
pub struct Execution {
    pub at_ns: u64,
    pub until_ns: u64,
    pub service: Service,
    /// The idempotency key.
    pub key: String,
    /// The tenant, as the request says.
    pub tenant: String,
    pub order: String,
    /// The amount; 0 if the service does not move money.
    pub cents: u64,
    /// Whether the request was carried out. Refused requests are recorded too.
    pub done: bool,
}

/// What a service knows about an idempotency key.
#[derive(Clone, PartialEq, Debug)]
pub enum Known {
    /// No request had this key.
    Nothing,
    /// The request is still being processed.
    Busy,
    Responded(Responded),
}

/// The services.
#[derive(Clone, PartialEq, Debug)]
pub struct Services {
    /// By key: when the last request was finished, and its response.
    responses: BTreeMap<String, (u64, Responded)>,
    executions: Vec<Execution>,
    payments_and_parcels: Keys,
    busy_status: u16,
}

impl Services {
    /// Payments and parcels treat keys as given; mail never supports them. A request whose key belongs to a request that is
    /// still being processed gets the status `busy_status`.
    #[must_use]
    pub const fn new(payments_and_parcels: Keys, busy_status: u16) -> Self {
        Self { responses: BTreeMap::new(), executions: Vec::new(), payments_and_parcels, busy_status }
    }

    #[must_use]
    pub fn known(&self, now_ns: u64, key: &str) -> Known {
        match self.responses.get(key) {
            None => Known::Nothing,
            Some((over_ns, _)) if now_ns < *over_ns => Known::Busy,
            Some((_, response)) => Known::Responded(response.clone()),
        }
    }

    /// All processed requests, in order.
    #[must_use]
    pub fn executions(&self) -> &[Execution] {
        &self.executions
    }

    #[must_use]
    pub const fn keys_of(&self, service: Service) -> Keys {
        match service {
            Service::Receipt => Keys::Ignored,
            Service::Charge | Service::Refund | Service::Parcel | Service::Counter => {
                self.payments_and_parcels
            }
        }
    }

    /// Receives a request. If it is new, the service processes it for `takes_ns`.
    pub fn call(&mut self, at_ns: u64, takes_ns: u64, request: &EffectRequest, key: &str) -> Responded {
        let service = match request {
            EffectRequest::Http(request) => service_of(&request.url),
            EffectRequest::Nats(request) => service_of(&request.subject.replace('.', "/")),
            EffectRequest::Job(_) => None,
            // A built-in effect calls no service: its request contains the response.
            EffectRequest::Builtin(request) => {
                return Responded::new(request.status, request.body.clone());
            }
        };
        let Some(service) = service else {
            return Responded::new(404, Value::Null);
        };

        if let Some(response) = self.response_to_repeat(at_ns, service, key) {
            return response;
        }

        let body = request.body().cloned().unwrap_or_default();
        let tenant = request.headers().iter().find(|(name, _)| name == "x-tenant-id");
        let tenant = tenant.map(|(_, value)| value.clone()).unwrap_or_default();
        let order = body["order"].as_str().unwrap_or_default().to_owned();
        let charged_ns = self.charged_ns(&tenant, &order);

        let id = self.executions.len() + 1;
        let response = match service {
            Service::Charge if body["card"] == "declined" => {
                Responded::new(402, json!({ "error": "card declined" }))
            }
            Service::Parcel if body["sku"] == "unshippable" => {
                Responded::new(422, json!({ "error": "no carrier takes it" }))
            }
            Service::Charge => Responded::new(201, json!({ "id": format!("charge-{id}") })),
            Service::Refund if charged_ns.is_some_and(|over_ns| at_ns < over_ns) => {
                // This refusal is not recorded, so that a retry with the same key is processed.
                return Responded::new(409, json!({ "error": "the charge is still being processed" }));
            }
            Service::Refund if charged_ns.is_none() => Responded::new(200, json!({ "id": null })),
            Service::Refund => Responded::new(201, json!({ "id": format!("refund-{id}") })),
            Service::Parcel => Responded::new(201, json!({ "id": format!("parcel-{id}") })),
            Service::Receipt => Responded::new(202, json!({ "id": format!("receipt-{id}") })),
            Service::Counter => Responded::new(200, json!({ "counted": id })),
        };

        let until_ns = at_ns + takes_ns;
        let has_nothing_to_refund = service == Service::Refund && charged_ns.is_none();
        self.executions.push(Execution {
            at_ns,
            until_ns,
            service,
            key: key.to_owned(),
            tenant,
            order,
            cents: body["cents"].as_u64().unwrap_or_default(),
            done: response.status < 300 && !has_nothing_to_refund,
        });
        self.responses.insert(key.to_owned(), (until_ns, response.clone()));
        response
    }

    /// When the last charge for an order is finished; `None` if it was never charged.
    fn charged_ns(&self, tenant: &str, order: &str) -> Option<u64> {
        let is_charge = |execution: &&Execution| {
            execution.service == Service::Charge
                && execution.done
                && execution.tenant == tenant
                && execution.order == order
        };
        self.executions.iter().filter(is_charge).map(|execution| execution.until_ns).max()
    }

    /// The response to a request whose key the service remembers.
    fn response_to_repeat(&self, at_ns: u64, service: Service, key: &str) -> Option<Responded> {
        let (until_ns, response) = self.responses.get(key)?;
        let is_remembered = match self.keys_of(service) {
            Keys::Honoured => true,
            Keys::Lost => at_ns < until_ns + REMEMBERED_NS,
            Keys::Ignored => false,
        };
        if !is_remembered {
            return None;
        }

        if at_ns < *until_ns {
            return Some(Responded::new(
                self.busy_status,
                json!({ "error": "this key is still being processed" }),
            ));
        }
        Some(response.clone())
    }
}

/// The service whose path ends this URL; `None` if no simulated service has that path.
fn service_of(url: &str) -> Option<Service> {
    [
        ("/payments/charges", Service::Charge),
        ("/payments/refunds", Service::Refund),
        ("/shipping/parcels", Service::Parcel),
        ("/mail/receipts", Service::Receipt),
        ("/counter/ticks", Service::Counter),
    ]
    .into_iter()
    .find(|(path, _)| url.ends_with(path))
    .map(|(_, service)| service)
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::manifest::HttpRequest;

    fn request(path: &str) -> EffectRequest {
        EffectRequest::Http(HttpRequest {
            method: "POST",
            url: format!("http://127.0.0.1:7070/{path}"),
            headers: Vec::new(),
            secret_headers: [].into(),
            options: Default::default(),
            body: Some(json!({ "order": "o-1", "cents": 900, "card": "valid" })),
        })
    }

    /// Number of charges for three requests with one key: two at the start, one after services forget keys.
    fn charges(keys: Keys) -> usize {
        let mut services = Services::new(keys, 409);
        for at_ns in [0, 1, REMEMBERED_NS] {
            assert_eq!(services.call(at_ns, 0, &request("payments/charges"), "k").status, 201);
        }
        services.executions().len()
    }

    #[test]
    fn a_repeated_key_and_a_refund_are_refused_until_the_charge_is_processed() {
        let mut services = Services::new(Keys::Honoured, 423);
        let mut call = |at_ns, path, key| services.call(at_ns, 100, &request(path), key).status;
        assert_eq!(call(0, "payments/refunds", "before"), 200, "there is nothing to give back");
        assert_eq!(call(0, "payments/charges", "k"), 201);
        assert_eq!((call(99, "payments/charges", "k"), call(99, "payments/refunds", "r")), (423, 409));
        assert_eq!((call(100, "payments/charges", "k"), call(100, "payments/refunds", "r")), (201, 201));
        let done: Vec<Service> = services
            .executions()
            .iter()
            .filter(|execution| execution.done)
            .map(|execution| execution.service)
            .collect();
        assert_eq!(done, [Service::Charge, Service::Refund]);
        assert_eq!((services.known(150, "r"), services.known(150, "x")), (Known::Busy, Known::Nothing));
    }

    #[test]
    fn services_honour_lose_or_ignore_keys() {
        assert_eq!((charges(Keys::Honoured), charges(Keys::Lost), charges(Keys::Ignored)), (1, 2, 3));
    }
}
