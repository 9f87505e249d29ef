//! `cloudlysis aggregate`: shows and repairs aggregates through `/admin` of a running node.

use super::answer::Answer;
use super::request::call;
use super::{VerbError, print};
use crate::cli::{Aggregate, ReasonArgument};
use cloudlysis_backends::admin::messages::aggregates::{AcceptGapBody, GapAccepted, ShownAggregate};
use cloudlysis_backends::admin::verbs::Operation;
use cloudlysis_core::wire::id::EntityId;

pub(super) async fn run(command: Aggregate) -> Result<(), VerbError> {
    match command {
        Aggregate::Show { node, kind, id } => {
            EntityId::parse(&id).map_err(|error| VerbError::Argument(format!("ID: {error}")))?;
            let shown: Answer<ShownAggregate> =
                call(&node, Operation::AggregateShow, &[&kind, &id], &()).await?;
            print(&if node.json { shown.to_string() } else { format!("{shown:#}") });
            if let Some(problem) = shown.read()?.problem {
                return Err(VerbError::IncompleteState { problem });
            }
        }
        Aggregate::AcceptGap { node, kind, id, because: ReasonArgument { reason } } => {
            let body = AcceptGapBody { reason };
            let accepted: Answer<GapAccepted> =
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
