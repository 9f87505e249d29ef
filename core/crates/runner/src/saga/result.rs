//! What has become of the instance that a command has started. Callers wait for it.
//!
//! The message of the command identifies the instance: its row has the sequence of the event with which it began.
//!
//! Reads committed rows only, so it can run while the machine runs.

use super::correlate::correlated;
use super::instance::Status;
use super::{keys, queries};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::EntityId;
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::GAS_MAX_DEFAULT;
use serde_json::Value;
use std::cmp::Ordering;

#[derive(Clone, PartialEq, Debug)]
pub enum Progress {
    /// The runner has not applied the event yet.
    Pending,
    Started {
        status: Status,
        result: Option<Value>,
    },
    /// The events start no instance, or one with their id existed already.
    NotStarted,
    /// The retention has removed the instance, or a later run has replaced it.
    Expired,
}

impl Progress {
    /// The name in responses.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Started { status, .. } => status.as_str(),
            Self::NotStarted => "not_started",
            Self::Expired => "expired",
        }
    }

    /// Whether it makes no sense to ask again.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        match self {
            Self::Pending => false,
            Self::Started { status, .. } => status.is_final(),
            Self::NotStarted | Self::Expired => true,
        }
    }
}

/// The id and the progress of the instance that the message at `stream_seq` starts. If it starts several, that of the first.
///
/// # Errors
/// When a row cannot be read.
pub fn of_command(
    txn: &dyn ReadTxn,
    saga: &SagaDef,
    message: &EventMessage,
    stream_seq: u64,
) -> Result<(Option<EntityId>, Progress), Halt> {
    for nth in 0..message.events.len() {
        match correlated(saga, message, nth, stream_seq, GAS_MAX_DEFAULT) {
            Ok(Some(happened)) if happened.starts => {
                let progress = progress_of(txn, saga, message, &happened.correlation, stream_seq)?;
                return Ok((Some(happened.correlation), progress));
            }
            Ok(_) => {}
            // The event becomes a dead letter, which an operator can replay.
            Err(_) => return Ok((None, Progress::Pending)),
        }
    }
    Ok((None, Progress::NotStarted))
}

fn progress_of(
    txn: &dyn ReadTxn,
    saga: &SagaDef,
    message: &EventMessage,
    id: &EntityId,
    stream_seq: u64,
) -> Result<Progress, Halt> {
    let Some(instance) = queries::row(txn, &message.tenant, &saga.name, id)? else {
        let removed =
            txn.get(Table::SagaForgotten, &keys::saga_removed_up_to(&message.tenant, &saga.name))?;
        let may_be_removed = removed.and_then(keys::parse_position).is_some_and(|up_to| stream_seq <= up_to);
        return Ok(if may_be_removed { Progress::Expired } else { Progress::Pending });
    };

    let began_at_seq = instance.began_with.map_or(0, |event| event.stream_seq);
    Ok(match began_at_seq.cmp(&stream_seq) {
        Ordering::Equal => Progress::Started { status: instance.status, result: instance.result },
        Ordering::Less if saga.has_many_runs => Progress::Pending,
        Ordering::Less => Progress::NotStarted,
        Ordering::Greater => Progress::Expired,
    })
}
