//! Checks the outbox: an entry is removed only if it was delivered, or if it became a dead letter.

use super::rows::{broken, unreadable};
use super::{Context, Turn, Violation};
use cloudlysis_core::dead_letters::{DeadLetter, DeadLetterKey, DeadLetters};
use cloudlysis_core::outbox::{Body, COMMAND_FAILED, Destination, Entry, Row, keys};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Halt, ReadTxn, Table, effect};
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeMap;

/// More entries of one lane than any turn can turn into dead letters.
const RECENT: u64 = 64;

/// The newest dead letters of an entry's lane, by their position in the outbox; empty if the lane is not blocked.
pub(super) fn dead_letters_of_lane(
    turn: &Turn<'_>,
    entry: &Entry,
) -> Result<BTreeMap<u64, DeadLetter>, Halt> {
    let key = DeadLetterKey::lane(&entry.lane());
    let first = DeadLetters::messages(&turn.rows, &key, 0, 1)?.pop();
    let Some((first, all)) = first.zip(DeadLetters::find(&turn.rows, &key)?) else {
        return Ok(BTreeMap::new());
    };
    // A lane that is retried for ever gets longer all the time, and this function runs after each turn.
    let from = (first.position + all.messages).saturating_sub(RECENT);
    let dead_letters = DeadLetters::messages(&turn.rows, &key, from, usize::MAX)?;
    Ok(dead_letters.into_iter().map(|message| (message.stream_seq, message)).collect())
}

/// The position of an outbox entry.
pub(super) fn position_of(change: &Change) -> u64 {
    keys::parse_outbox(&change.key).map_or(u64::MAX, |(_, position)| position)
}

/// Checks INV-OUT-2, INV-OUT-6, INV-OUT-8 and INV-OUT-9: an entry is removed only if it was delivered, definitely refused, or became a
/// dead letter. While its lane is blocked, no entry is delivered.
pub(super) fn check_outbox(turn: &Turn<'_>, change: &Change, context: &Context<'_>) -> Result<(), Violation> {
    let Context { logs, responses, retry_ms_max, .. } = *context;
    let (Some(before), None) = (&change.before, &change.after) else { return Ok(()) };
    let Row { entry, enqueued_at } = Row::decode(before).map_err(|halt| unreadable(&halt))?;

    let dead_letters = dead_letters_of_lane(turn, &entry).map_err(|halt| unreadable(&halt))?;
    if let Some(dead_letter) = dead_letters.get(&position_of(change)) {
        // Only the first dead letter was tried. The entries behind it have no cause.
        // A command that failed is not retried.
        let retried = dead_letter.cause.as_ref().filter(|cause| cause.kind != COMMAND_FAILED);
        let tried_ms = retried.map(|_| dead_letter.parked_at.ms_since(enqueued_at));
        return match tried_ms.filter(|tried_ms| *tried_ms < retry_ms_max) {
            None => Ok(()),
            Some(tried_ms) => {
                let detail = format!("is given up on after {tried_ms} ms of {retry_ms_max}");
                Err(broken(invariants::OUT_9, turn, change, &detail))
            }
        };
    }
    if !dead_letters.is_empty() {
        return Err(broken(invariants::OUT_8, turn, change, "leaves while something of its lane is parked"));
    }

    let is_delivered = match &entry.body {
        Body::Command(command) => responses.has_response(command),
        Body::Message { is_local: true, .. } => entry.origin.work().is_some_and(|work| {
            let key = effect::keys::effect(&work.tenant, &work.work_id);
            matches!(turn.rows.get(Table::Effect, &key), Ok(Some(_)))
        }),
        Body::Message { subject, .. } if context.publishes.has_unread_conflict(subject) => {
            return Err(broken(
                invariants::OUT_6,
                turn,
                change,
                "is removed after a conflict without a read",
            ));
        }
        Body::Message { stream, subject, .. } => {
            let stream = match stream {
                Destination::Commands => PlatformStream::WorkflowCommands,
                Destination::Events => PlatformStream::WorkflowEvents,
            };
            // If an operator published an unreadable message on this subject first, the entry was refused.
            logs.has_message(stream, subject) || logs.is_poisoned(subject)
        }
    };
    if is_delivered {
        return Ok(());
    }
    let detail = format!("is removed without having arrived: {:?}", entry.body);
    Err(broken(invariants::OUT_2, turn, change, &detail))
}
