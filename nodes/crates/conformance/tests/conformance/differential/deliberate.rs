//! Known differences: cases where our server differs from the original on purpose, or where the original is not consistent.
//!
//! - A purge or a rollup deletes the messages of some subjects only, and a consumer also receives other subjects. The
//!   original still counts the deleted messages as pending acks, or moves the ack floor past messages that are not acked.
//!   Ours counts deleted messages as acked. From then on, ack floors and pending acks are not compared in this script.
//! - A stream is created immediately after one with the same name was deleted. Sometimes the new stream of the original
//!   contains messages of the deleted one. Then the script ends.
//! - The advisory of a deleted stream. The original sends it through a queue that ends with the stream, so sometimes it is
//!   not sent. It is compared only if the original sends it.
//! - A consumer starts after the end of the stream. The original counts the messages before its start as pending, until it
//!   counts again. In scripts with start sequences, the pending count of deliveries is not compared, and two statuses of
//!   pull requests that do not wait are equal: "No Messages" and "Requests Pending".
//! - The filters of a consumer change. Our server immediately delivers messages that match the new filters. The original
//!   does so only after the next request. Only the response is compared, then the script ends.
//! - The retention of a stream changes to `interest`. The original still keeps messages that existing consumers without acks
//!   have already received. The script ends.
//! - A consumer has a rate limit, and its stream has a limit for the message size. The original uses this size as the burst
//!   size of the rate limit, but also counts the subjects. It never delivers a message that is larger. Scripts use no rate
//!   limits.
//! - A consumer configuration contains an empty list. For our server, this is the same as no list. For the original, the two
//!   configurations differ until it restarts. Scripts use no empty lists.
//! - Streams republish into each other in a cycle. Our server rejects this. The original republishes without end. Scripts
//!   use no republishing.

use super::operation::Operation;
use super::side::{Outcome, inbox};
use serde_json::Value;

/// Whether a comparison is not useful after the last of these operations.
pub(super) fn ends_script(script: &[Operation]) -> bool {
    let Some((last, _)) = script.split_last() else { return false };
    let becomes_interest =
        last.is_call("STREAM.UPDATE") && last.payload_contains("\"retention\":\"interest\"");
    becomes_interest || changes_filters(script)
}

/// Whether the last of these operations changes the filters of a consumer.
fn changes_filters(script: &[Operation]) -> bool {
    let Some((last, before)) = script.split_last() else { return false };
    let previous = before
        .iter()
        .rev()
        .find(|operation| operation.consumer().is_some() && operation.consumer() == last.consumer());
    previous.is_some_and(|previous| previous.filters() != last.filters())
}

/// Fields that differ after a purge of some subjects.
const ACK_FIELDS: [&str; 2] = ["ack_floor", "num_ack_pending"];

const DELETED: &str = "$JS.EVENT.ADVISORY.STREAM.DELETED.";

/// Whether both outcomes of the last of these operations are equal, except for known differences.
pub(super) fn equal(script: &[Operation], ours: &Outcome, real: &Outcome) -> bool {
    let ignored = Ignored {
        acks: script.iter().any(Operation::purges_some_subjects),
        pending: script.iter().any(|operation| operation.payload_contains("\"opt_start_seq\":")),
    };
    if changes_filters(script) {
        let response = inbox(script.len() - 1);
        return ours.get(&response) == real.get(&response);
    }
    if script.last().is_some_and(|last| last.is_call("STREAM.DELETE")) {
        let advisory =
            |outcome: &Outcome| outcome.keys().find(|subject| subject.starts_with(DELETED)).cloned();
        if let (Some(subject), None) = (advisory(ours), advisory(real)) {
            let mut ours = ours.clone();
            ours.remove(&subject);
            return ignored.normalize(&ours) == ignored.normalize(real);
        }
    }
    ours == real || ignored.normalize(ours) == ignored.normalize(real)
}

/// Parts of the outcomes that are not compared.
struct Ignored {
    /// The ack floors and the pending acks of consumers.
    acks: bool,
    /// The number of pending messages in deliveries, and the status that depends on it.
    pending: bool,
}

impl Ignored {
    fn normalize(&self, outcome: &Outcome) -> Outcome {
        let normalize_lines =
            |lines: &Vec<String>| lines.iter().map(|line| self.normalize_line(line)).collect();
        outcome.iter().map(|(subject, lines)| (subject.clone(), normalize_lines(lines))).collect()
    }

    fn normalize_line(&self, line: &str) -> String {
        if let (true, Some((ack, rest))) = (self.pending, line.split_once(' '))
            && ack.starts_with("$JS.ACK.")
            && let Some((ack, _)) = ack.rsplit_once('.')
        {
            return format!("{ack} {rest}");
        }
        if self.pending && line.contains("NATS/1.0 408 Requests Pending") {
            return line.replace("408 Requests Pending", "404 No Messages");
        }
        let at = line.find(" {").map_or(line.len(), |at| at + 1);
        let (head, payload) = line.split_at(at);
        match serde_json::from_str(payload) {
            Ok(mut payload) if self.acks => {
                remove_ack_fields(&mut payload);
                format!("{head}{payload}")
            }
            Ok(_) | Err(_) => line.to_owned(),
        }
    }
}

fn remove_ack_fields(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !ACK_FIELDS.contains(&&**name));
            fields.values_mut().for_each(remove_ack_fields);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_ack_fields),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Whether the original created a stream that contains messages.
pub(super) fn has_old_messages(operation: &Operation, real: &Outcome) -> bool {
    let is_not_empty =
        |line: &String| line.contains("\"did_create\":true") && !line.contains("\"messages\":0");
    operation.is_call("STREAM.CREATE") && real.values().flatten().any(is_not_empty)
}
