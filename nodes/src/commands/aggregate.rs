//! `cloudlysis aggregate`: shows and repairs aggregates through `/admin` of a running node.

use super::answer::Answer;
use super::request::{get, post};
use super::{CommandError, print};
use crate::admin::messages::aggregates::{AcceptGapBody, GapAccepted, ShownAggregate};
use crate::cli::{Aggregate, ReasonArgument};
use cloudlysis_core::wire::id::EntityId;

pub(super) async fn run(command: Aggregate) -> Result<(), CommandError> {
    match command {
        Aggregate::Show { node, kind, id } => {
            EntityId::parse(&id).map_err(|error| CommandError::Argument(format!("ID: {error}")))?;
            let shown: Answer<ShownAggregate> = get(&node, &["admin", "aggregate", &kind, &id], &()).await?;
            print(&if node.json { shown.to_string() } else { format!("{shown:#}") });
            if let Some(problem) = shown.read()?.problem {
                return Err(CommandError::IncompleteState { problem });
            }
        }
        Aggregate::AcceptGap { node, kind, id, because: ReasonArgument { reason } } => {
            let path = ["admin", "aggregate", &kind, &id, "accept-gap"];
            let accepted: Answer<GapAccepted> = post(&node, &path, &AcceptGapBody { reason }).await?;
            accepted.print(&node, |GapAccepted { changed }| match changed {
                true => format!("{kind} {id} continues without the missing events"),
                false => format!("{kind} {id} has no missing events, or they were already accepted"),
            })?;
        }
    }
    Ok(())
}
