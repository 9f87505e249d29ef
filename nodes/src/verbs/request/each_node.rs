//! Sends a request to each partition, and to each replica of views, if the gateway says that there are several.
//!
//! A result never lacks a node silently.

use super::RequestError;
use crate::cli::NodeArguments;
use crate::verbs::VerbError;

/// Returns the result of `request` for the node, or else its results for all nodes behind that.
pub(in crate::verbs) async fn on_each_node<T>(
    node: &NodeArguments,
    mut request: impl AsyncFnMut(&NodeArguments) -> Result<T, RequestError>,
) -> Result<Vec<T>, RequestError> {
    let nodes = match request(&node.with_sinks()).await {
        Ok(result) => return Ok(vec![result]),
        Err(error) => each_node(node, error)?,
    };

    let mut results = Vec::new();
    for node in &nodes {
        results.push(request(node).await?);
    }
    Ok(results)
}

/// Sends a request to each node that has its subject, such as a view. A failure at one node does not spare the others.
pub(in crate::verbs) async fn wherever_found(
    node: &NodeArguments,
    request: impl AsyncFn(&NodeArguments) -> Result<(), VerbError>,
) -> Result<(), VerbError> {
    let nodes = match request(node).await {
        Err(VerbError::Request(error)) => each_node(node, error)?,
        result => return result,
    };

    let mut results = Vec::new();
    for node in &nodes {
        results.push(request(node).await);
    }

    let is_not_found = |result: &Result<_, _>| {
        matches!(result, Err(VerbError::Request(RequestError::Refused { status: 404, .. })))
    };
    if !results.iter().all(is_not_found) {
        results.retain(|result| !is_not_found(result));
    }
    results.into_iter().collect()
}

/// The nodes among which this error lets the operator choose. Any other error is returned.
fn each_node(node: &NodeArguments, error: RequestError) -> Result<Vec<NodeArguments>, RequestError> {
    let RequestError::SeveralNodes { names, missing, .. } = &error else { return Err(error) };
    if node.target.is_some() || names.is_empty() {
        return Err(error);
    }

    if !missing.is_empty() {
        let detail = format!(
            "{} did not respond; --target names one of the others: {}",
            missing.join(", "),
            names.join(", ")
        );
        return Err(RequestError::Refused { status: 503, code: "node_unavailable".to_owned(), detail });
    }
    Ok(names.iter().map(|name| NodeArguments { target: Some(name.clone()), ..node.clone() }).collect())
}
