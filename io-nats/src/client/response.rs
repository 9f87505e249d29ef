//! What a reply of the JetStream API proves. Every reply is classified here.

use cloudlysis_core::wire::jetstream::{ApiError, ClusterInfo, err_code};
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The result of a request to the API.
#[derive(Clone, Debug)]
pub enum ApiResponse<T> {
    Ok(T),
    /// The API has refused the request, and would refuse it again.
    Error(ApiError),
    /// The result is unknown: no response, no leader, no connection, or a response that cannot be read.
    NoResponse,
}

impl<T> ApiResponse<T> {
    pub fn ok(self) -> Option<T> {
        match self {
            Self::Ok(value) => Some(value),
            Self::Error(_) | Self::NoResponse => None,
        }
    }
}

pub(super) fn read<T: DeserializeOwned>(endpoint: &str, reply: &[u8]) -> ApiResponse<T> {
    match read_error(endpoint, reply) {
        ApiResponse::Ok(()) => {}
        ApiResponse::Error(error) => return ApiResponse::Error(error),
        ApiResponse::NoResponse => return ApiResponse::NoResponse,
    }

    match serde_json::from_slice(reply) {
        Ok(response) => ApiResponse::Ok(response),
        Err(error) => {
            tracing::error!(endpoint, %error, "a response of the broker cannot be read");
            ApiResponse::NoResponse
        }
    }
}

/// An error replaces the other fields of a reply, so it is read first.
fn read_error(endpoint: &str, reply: &[u8]) -> ApiResponse<()> {
    #[derive(Deserialize)]
    struct Envelope {
        error: Option<ApiError>,
    }

    match serde_json::from_slice(reply) {
        Ok(Envelope { error: None }) => ApiResponse::Ok(()),
        Ok(Envelope { error: Some(error) }) if error.is_temporary() => {
            // An election ends by itself, but a server that is offline may need an operator.
            if error.err_code == err_code::NO_SUITABLE_PEERS {
                tracing::warn!(endpoint, "waiting for a NATS server: {}", error.description);
            }
            ApiResponse::NoResponse
        }
        Ok(Envelope { error: Some(error) }) => ApiResponse::Error(error),
        Err(_) => ApiResponse::NoResponse,
    }
}

/// Whether a reply to `STREAM.INFO` describes a copy that may be old.
pub(super) fn lacks_leader(reply: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Description {
        cluster: ClusterInfo,
    }

    serde_json::from_slice(reply).is_ok_and(|Description { cluster }| !cluster.has_leader())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn only_an_error_that_lasts_is_a_refusal() {
        let is_refusal = |err_code: u32, description: &str| {
            let reply = json!({ "error": { "code": 503, "err_code": err_code, "description": description } });
            matches!(read::<Value>("", reply.to_string().as_bytes()), ApiResponse::Error(_))
        };

        assert!(is_refusal(10_059, "stream not found"));
        assert!(is_refusal(10_005, "no suitable peers for placement, insufficient storage"));
        assert!(is_refusal(10_005, "no suitable peers for placement, peer offline, insufficient storage"));
        assert!(!is_refusal(10_005, "no suitable peers for placement, peer offline"));
        assert!(!is_refusal(10_008, "JetStream system temporarily unavailable"));
        assert!(!is_refusal(10_118, "stream is offline"));
    }

    #[test]
    fn only_a_description_from_a_cluster_can_lack_a_leader() {
        let lacks = |reply: Value| lacks_leader(reply.to_string().as_bytes());
        assert!(lacks(json!({ "cluster": { "name": "c", "replicas": [{ "name": "b" }] } })));
        assert!(!lacks(json!({ "cluster": { "leader": "a" } })));
        assert!(!lacks(json!({ "state": {} })));
        assert!(!lacks(json!({ "error": { "code": 404 } })));
    }
}
