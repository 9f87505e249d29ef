//! `/subsz`: the subscriptions of clients. Those with which JetStream serves its API are no subscriptions here.

use super::{Monitor, PAGE, QueryOptions, is_on, now};
use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use cloudlysis_machine::wire::subject::{Filter, Subject};
use serde_json::{Value, json};

/// With `subs`, it lists one page of them: those of the account `acc` that get the subject `test`.
pub(super) async fn subsz(
    State(monitor): State<Monitor>,
    Query(query): Query<QueryOptions>,
) -> Result<Json<Value>, Response> {
    let test = query.test.as_deref().filter(|subject| !subject.is_empty());
    if let Some(subject) = test.filter(|subject| Subject::parse(subject).is_err()) {
        let error = format!("invalid test subject, must be valid publish subject: {subject}");
        return Err((StatusCode::BAD_REQUEST, error).into_response());
    }

    let statistics = monitor.statistics(false).await?;
    let mut out = json!({ "server_id": monitor.shared.server_id, "now": now(), "num_subscriptions": statistics.subscriptions });
    if !is_on(query.subs.as_ref()) {
        return Ok(Json(out));
    }

    let gets_test = |filter: &str| {
        test.is_none_or(|subject| Filter::parse(filter).is_ok_and(|filter| filter.matches(subject)))
    };
    let clients =
        statistics.clients.iter().filter(|client| query.acc.is_none() || query.acc == client.account);
    let all = clients
        .flat_map(|client| client.subscriptions.iter().map(move |subscription| (client, subscription)));
    let matching = Vec::from_iter(all.filter(|(_, subscription)| gets_test(&subscription.subject)));

    let limit = query.limit.filter(|limit| *limit > 0).unwrap_or(PAGE);
    let page = matching.iter().skip(query.offset).take(limit).map(|(client, subscription)| {
        let mut details = super::subscription_details(client, subscription);
        details["account"] = json!(client.account);
        details
    });

    out["subscriptions_list"] = page.collect();
    out["total"] = matching.len().into();
    out["offset"] = query.offset.into();
    out["limit"] = limit.into();
    Ok(Json(out))
}
