//! Creates key-value buckets, for the placement and for the records of erasures.

use crate::client::{ApiResponse, JetStreamClient};
use cloudlysis_core::wire::jetstream::{StreamInfo, err_code};
use serde_json::json;

/// The size of a bucket in an account that requires one. It holds some 100,000 records.
const BYTES_MAX: u64 = 64 << 20;

/// Creates a bucket with the same configuration that NATS clients use. An existing bucket is not an error.
pub(crate) async fn make_bucket(
    broker: &JetStreamClient,
    name: &str,
    revisions: u32,
    replicas: u32,
) -> ApiResponse<()> {
    let mut config = json!({
        "name": format!("KV_{name}"), "subjects": [format!("$KV.{name}.>")], "retention": "limits", "storage": "file",
        "max_msgs_per_subject": revisions, "max_consumers": -1, "max_msgs": -1, "max_bytes": -1, "max_age": 0,
        "max_msg_size": -1, "discard": "new", "num_replicas": replicas, "duplicate_window": 120_000_000_000_u64,
        "deny_delete": true, "allow_rollup_hdrs": true, "allow_direct": true,
    });

    let endpoint = format!("STREAM.CREATE.KV_{name}");
    let mut response = broker.api::<StreamInfo>(&endpoint, &config).await;

    // The server reserves the size of a stream, so a bucket gets a limit only where it must have one.
    if matches!(&response, ApiResponse::Error(error) if error.err_code == err_code::MAX_BYTES_REQUIRED) {
        config["max_bytes"] = BYTES_MAX.into();
        response = broker.api(&endpoint, &config).await;
    }

    match response {
        ApiResponse::Ok(_) => ApiResponse::Ok(()),
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NAME_EXISTS => ApiResponse::Ok(()),
        ApiResponse::Error(error) => ApiResponse::Error(error),
        ApiResponse::NoResponse => ApiResponse::NoResponse,
    }
}
