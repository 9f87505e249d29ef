//! Checks that each instance of the club sees its timers and its stored messages in the order of their times.
//!
//! It reads the history of the instance, so it covers every way that a message can take: deferred, held, or as a dead letter.
//! The time of a message is the broker's timestamp of its first copy.

use crate::club::DUES;
use crate::oracles::logs::Logs;
use crate::oracles::rows::{broken, unreadable};
use crate::oracles::{Turn, Violation};
use cloudlysis_core::Wall;
use cloudlysis_core::manifest::Trigger;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::{self, Entry, Received};
use cloudlysis_core::saga::{Instance, keys};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_sim::store::Change;
use serde_json::Value;

/// How long after the time of a timer a message may be stored and still come first, in milliseconds.
const GRACE_MS: u64 = 1_000;

/// An entry of a history, with its time.
enum Seen {
    Timer {
        due: Wall,
    },
    /// An event, a signal, or a result in the stream.
    Message {
        stored_at: Wall,
    },
    /// The response to a command. It may come first, however late it was stored.
    Response {
        stored_at: Wall,
    },
}

/// Checks the history of an instance that a turn has written. `has_true_times` is false after a clock has jumped.
pub(in crate::oracles) fn check(
    turn: &Turn<'_>,
    change: &Change,
    instance: &Instance,
    logs: &Logs,
    has_true_times: bool,
) -> Result<(), Violation> {
    let Some((tenant, saga, id)) = keys::parse_saga(&change.key) else { return Ok(()) };
    let history =
        history::read(&turn.rows, (&tenant, &saga, &id), instance).map_err(|halt| unreadable(&halt))?;

    if saga.as_str() == DUES
        && let Some(payment) = payment_for_later_run(&history.entries, instance)
    {
        return Err(broken(invariants::RENEW_4, turn, change, &format!("{} gets {payment}", instance.state)));
    }
    if !has_true_times {
        return Ok(());
    }

    let mut last_fired: Option<Wall> = None;
    let mut first_pending: Option<Wall> = None;
    for entry in &history.entries {
        let received = &entry.received;
        match seen(received, &tenant, logs) {
            Some(Seen::Timer { due }) => last_fired = last_fired.max(Some(due)),
            Some(Seen::Message { stored_at } | Seen::Response { stored_at })
                if Some(stored_at) < last_fired =>
            {
                let detail =
                    format!("{received} of {stored_at:?} comes after a timer that was due at {last_fired:?}");
                return Err(broken(invariants::TIME_1, turn, change, &detail));
            }
            Some(Seen::Message { stored_at })
                if first_pending.is_some_and(|due| stored_at.ms_since(due) > GRACE_MS) =>
            {
                let detail = format!(
                    "{received} of {stored_at:?} comes before a timer that was due at {first_pending:?}"
                );
                return Err(broken(invariants::TIME_2, turn, change, &detail));
            }
            Some(Seen::Message { .. } | Seen::Response { .. }) | None => {}
        }
        first_pending = entry.decided.timers.values().min().copied();
    }
    Ok(())
}

/// What an entry has received; `None` if it has no time on the broker.
fn seen(received: &Received<'_>, tenant: &TenantId, logs: &Logs) -> Option<Seen> {
    let Received::Message { trigger, event } = received else { return None };
    let message = |stored_at| Seen::Message { stored_at };

    match &**trigger {
        Trigger::Timer { .. } => Wall::of_rfc3339(event["due_at"].as_str()?).map(|due| Seen::Timer { due }),
        Trigger::Event { .. } => logs.time_of_event(&received.event_message(tenant)?).map(message),
        Trigger::Signal { .. } => logs.time_of_workflow_event(event["payload"]["id"].as_str()?).map(message),
        Trigger::Work { .. } => match event["payload"]["seq"].as_u64() {
            Some(seq) => logs.time_of_sequence(seq).map(|stored_at| Seen::Response { stored_at }),
            None => logs.time_of_workflow_event(event["command_id"].as_str()?).map(message),
        },
        Trigger::Schedule { .. } | Trigger::Parent { .. } => None,
    }
}

/// INV-RENEW-4: a payment in the history of a run that is for a later month. Its bill was stored before it.
fn payment_for_later_run<'e>(entries: &'e [Entry<'_>], instance: &Instance) -> Option<&'e Value> {
    entries.iter().find_map(|entry| {
        let Received::Message { event, .. } = &entry.received else { return None };
        let is_later = event["payload"]["month"].as_u64() > instance.state["month"].as_u64();
        (event["name"] == "dues_paid" && is_later).then_some(&**event)
    })
}
