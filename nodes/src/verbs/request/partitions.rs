//! Sends a request to each partition, if the node says that there are several.
//!
//! A result never lacks a partition silently. Replicas of views have the same tenants, so the operator must choose one of those.

use super::RequestError;
use crate::cli::NodeArguments;

/// Returns the result of `request` for the node, or else its results for all partitions behind that.
pub(in crate::verbs) async fn on_each_partition<T>(
    node: &NodeArguments,
    mut request: impl AsyncFnMut(&NodeArguments) -> Result<T, RequestError>,
) -> Result<Vec<T>, RequestError> {
    let (names, missing) = match request(node).await {
        Err(RequestError::SeveralNodes { names, missing, .. })
            if node.target.is_none() && are_partitions(&names) =>
        {
            (names, missing)
        }
        result => return Ok(vec![result?]),
    };

    if !missing.is_empty() {
        let detail = format!(
            "{} did not respond; --target reads one of the others: {}",
            missing.join(", "),
            names.join(", ")
        );
        return Err(RequestError::Refused { status: 503, code: "node_unavailable".to_owned(), detail });
    }

    let mut results = Vec::new();
    for name in names {
        results.push(request(&NodeArguments { target: Some(name), ..node.clone() }).await?);
    }
    Ok(results)
}

/// Only the name of a replica has `_`.
fn are_partitions(names: &[String]) -> bool {
    !names.is_empty() && names.iter().all(|name| !name.contains('_'))
}
