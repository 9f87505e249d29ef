//! Reads a page for a work item with `for_rows`, from a view that is complete and up to date.

use crate::upstream::{Call, Upstream};
use cloudlysis_core::json;
use cloudlysis_core::outbox::{CommandAccepted, PageRequest, RowsPage};
use cloudlysis_core::query::Position;
use cloudlysis_core::wire::envelope::Command;
use cloudlysis_core::wire::id::EntityId;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient};
use cloudlysis_proto::query::{ListRequest, ListResponse};
use serde_json::Value;
use tokio::time::timeout_at;
use tonic::Status;

/// `known` is the last event that the runner knows of.
pub(super) async fn read_page(
    client: &Upstream,
    broker: &JetStreamClient,
    read: &Command,
    known: Option<Position>,
    call: Call<'_>,
) -> Result<CommandAccepted, Status> {
    let PageRequest { filter, after, limit, seq } = PageRequest::of(read)
        .ok_or_else(|| Status::invalid_argument("the payload does not describe a page"))?;
    let known = known.ok_or_else(|| Status::unavailable("the runner has not read the events yet"))?;

    // The runner can lag behind the stream. And a restore can have made the stream shorter since the first page.
    let seq = match seq {
        Some(seq) if seq <= known.seq => seq,
        Some(seq) => last_stored(broker, call).await?.min(seq),
        None => last_stored(broker, call).await?.max(known.seq),
    };

    let request = ListRequest {
        tenant_id: read.tenant.in_requests().to_owned(),
        view: read.aggregate.to_string(),
        filter,
        sort: "id".to_owned(),
        after,
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
        at_least: Position { seq, ..known }.to_string(),
        complete: Some(true),
        current_version: true,
        ..ListRequest::default()
    };
    let response = match client.list_rows(&request, call).await {
        Err(status) if status.message().starts_with("after: ") => {
            client.list_rows(&ListRequest { after: String::new(), ..request }, call).await?
        }
        response => response?,
    };

    Ok(CommandAccepted { seq, version: 0, reply: Some(serde_json::json!(page_of(response)?)) })
}

async fn last_stored(broker: &JetStreamClient, call: Call<'_>) -> Result<u64, Status> {
    let endpoint = format!("STREAM.INFO.{}", broker.stream(PlatformStream::AggregateEvents));
    let response = timeout_at(call.deadline, broker.api::<StreamInfo>(&endpoint, &Value::Null)).await;
    let Ok(ApiResponse::Ok(info)) = response else {
        return Err(Status::unavailable("the broker does not say which events are stored"));
    };
    Ok(info.state.last_seq)
}

fn page_of(ListResponse { rows, next, revision, id_rules, .. }: ListResponse) -> Result<RowsPage, Status> {
    if revision == 0 {
        return Err(Status::unavailable(
            "`for_rows` needs a later release of the gateway and the projection node",
        ));
    }

    let rows = rows.iter().map(|row| EntityId::parse(&row.id).ok().zip(json::decode(&row.value).ok()));
    let rows = rows.collect::<Option<_>>().ok_or_else(|| Status::internal("a row cannot be read"))?;
    Ok(RowsPage { rows, next: (!next.is_empty()).then_some(next), id_rules })
}
