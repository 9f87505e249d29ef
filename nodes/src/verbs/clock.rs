//! `cloudlysis clock`: shows and moves the clock of `dev`.

use super::request::{RequestError, call, get};
use super::response::NodeResponse;
use super::{VerbError, progress};
use crate::cli::{ClockVerb, NodeArguments, SagaFilterArguments};
use cloudlysis_backends::admin::messages::clock::{Advance, ClockReport, Due, Unfinished};
use cloudlysis_backends::admin::messages::sagas::InstancesQuery;
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::Wall;
use cloudlysis_io_nats::clock::Clock;
use serde_json::Value;
use tokio::sync::OnceCell;

pub(super) async fn run(verb: ClockVerb) -> Result<(), VerbError> {
    let (response, node) = match verb {
        ClockVerb::Show { node } => (call(&node, Operation::ClockShow, &[], &()).await, node),
        ClockVerb::Advance { node, duration, to } => {
            let request = to.map_or_else(|| Advance::By(duration.unwrap_or_default()), Advance::To);
            (advance(&node, request).await, node)
        }
    };

    if let Err(RequestError::Refused { status: 404, .. } | RequestError::SeveralNodes { .. }) = response {
        return Err(VerbError::Conflict(
            "only `cloudlysis dev` with its built-in server can move its clock".to_owned(),
        ));
    }
    Ok(response?.print(&node, lines)?)
}

async fn advance(
    node: &NodeArguments,
    mut request: Advance,
) -> Result<NodeResponse<ClockReport>, RequestError> {
    loop {
        let response = call(node, Operation::ClockAdvance, &[], &request).await?;
        let ClockReport { now, unfinished, .. } = response.read()?;
        let Some(Unfinished { target, waits_for }) = unfinished else { return Ok(response) };

        progress(&format!("{now}: waiting for {waits_for}"));
        request = Advance::Resume(target);
    }
}

fn lines(ClockReport { now, ahead_ms, next, .. }: ClockReport) -> String {
    let next =
        next.map_or_else(|| "no timer or schedule".to_owned(), |Due { at, what }| format!("{at}   {what}"));
    format!("now    {}\nnext   {next}", describe(&now, ahead_ms))
}

pub(super) fn describe(now: &str, ahead_ms: u64) -> String {
    let minutes = (ahead_ms + 30_000) / 60_000;
    match ahead_ms {
        0 => now.to_owned(),
        1..60_000 => format!("{now}   {}s ahead", ahead_ms.div_ceil(1_000)),
        _ => format!("{now}   {}d {}h {}m ahead", minutes / (24 * 60), minutes / 60 % 24, minutes % 60),
    }
}

/// The query for a filter. A duration such as `--since 2h` counts from the time of the node.
pub(super) async fn query_at(
    node: &NodeArguments,
    filter: SagaFilterArguments,
) -> Result<InstancesQuery, VerbError> {
    let has_times = filter.since.or(filter.until).is_some();
    let now = if has_times { now_at(node).await } else { Wall::default() };
    filter.into_query(now).map_err(VerbError::Argument)
}

/// The time of this machine, plus what the node has skipped. Only the first call asks the node.
pub(super) async fn now_at(node: &NodeArguments) -> Wall {
    static AHEAD_MS: OnceCell<Option<u64>> = OnceCell::const_new();
    let ask =
        || async { get::<Value>(node, &["v1", "me"], &()).await.ok()?.json()["clock_ahead_ms"].as_u64() };

    let ahead_ms = AHEAD_MS.get_or_init(ask).await.unwrap_or_default();
    Wall::from_ms(Clock::default().now().wall.as_ms() + ahead_ms)
}
