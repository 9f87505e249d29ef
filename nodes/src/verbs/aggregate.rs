//! `cloudlysis aggregate`: shows, repairs and erases aggregates through `/admin` of a running node.

mod claim;

use super::request::call;
use super::response::NodeResponse;
use super::{VerbError, erasure, print};
use crate::cli::{Aggregate, ReasonArgument};
use cloudlysis_backends::admin::messages::aggregates::{GapAccepted, ReasonBody, ShowQuery, ShownAggregate};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::wire::id::EntityId;

pub(super) async fn run(command: Aggregate) -> Result<(), VerbError> {
    match command {
        Aggregate::Show { node, kind, id, at } => {
            EntityId::parse(&id).map_err(|error| VerbError::Argument(format!("ID: {error}")))?;
            let shown: NodeResponse<ShownAggregate> =
                call(&node, Operation::AggregateShow, &[&kind, &id], &ShowQuery { at }).await?;
            print(&if node.json { shown.to_string() } else { format!("{shown:#}") });
            if let Some(problem) = shown.read()?.problem {
                return Err(VerbError::IncompleteState { problem });
            }
        }
        Aggregate::Claim { node, kind } => claim::run(&node, &kind).await?,
        Aggregate::Erase(arguments) => erasure::erase_one(&arguments).await?,
        Aggregate::AcceptGap { node, kind, id, because: ReasonArgument { reason } } => {
            let body = ReasonBody { reason };
            let accepted: NodeResponse<GapAccepted> =
                call(&node, Operation::AggregateAcceptGap, &[&kind, &id], &body).await?;
            accepted.print(&node, |GapAccepted { changed }| {
                if changed {
                    format!("{kind} {id} continues without the missing events")
                } else {
                    format!("{kind} {id} has no missing events, or they were already accepted")
                }
            })?;
        }
    }
    Ok(())
}
