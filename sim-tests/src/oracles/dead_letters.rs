//! Checks dead letters: they are removed in order and only when this is allowed, and all of them are counted.

use super::logs::Logs;
use super::{Turn, Violation};
use crate::generated::manifests::{ITEM, NOT_BUILT, PLACES, TOTALS};
use crate::generated::payments::REVENUE;
use cloudlysis_core::dead_letters::{DeadLetterKey, DeadLetters, KeyFilter, Subject};
use cloudlysis_core::effect::{self, LedgerRow, OperatorAction};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, Owned, Work, keys};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Halt, Invariant, ReadTxn, Table};
use cloudlysis_io_sim::store::Change;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The fields of a selection that count removed messages.
const REMOVED: [&str; 5] = ["applied", "in_flight", "returned", "superseded", "discarded"];
/// The fields of a selection that count finished keys.
const FINISHED: [&str; 3] = ["released", "failed", "given_back"];

fn broken(invariant: Invariant, key: &[u8], detail: &str) -> Violation {
    Violation::new(invariant, format!("{}: {detail}", String::from_utf8_lossy(key)))
}

fn read(row: Option<&Vec<u8>>) -> Value {
    row.and_then(|row| serde_json::from_slice(row).ok()).unwrap_or_default()
}

fn number(row: &Value, field: &str) -> u64 {
    row[field].as_u64().unwrap_or_default()
}

/// Checks INV-DEAD-1 and INV-DEAD-4: dead letters leave their key from the front, and their selection counts them.
pub(super) fn on_changes(turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
    let mut by_selection = check_removals(turn, changes)?;
    // Messages come from a stream, from the deferred ones, or from the reaction of an instance.
    let has_new_messages = changes.iter().any(|change| {
        let is_catch_up = change.table == Table::Meta && change.key.starts_with(b"catch_up:");
        is_catch_up || matches!(change.table, Table::Checkpoint | Table::Deferred | Table::Saga)
    });
    for change in changes.iter().filter(|change| change.table == Table::Redrive) {
        check_selection(change, has_new_messages, &mut by_selection)?;
        check_retried_compensations(changes)?;
    }

    // What is left belongs to selections whose rows have not changed.
    match by_selection.into_iter().find(|(_, messages)| *messages > 0) {
        Some((id, messages)) => {
            Err(broken(invariants::DEAD_4, id.as_bytes(), &format!("forgets {messages} messages")))
        }
        None => Ok(()),
    }
}

/// Checks INV-DEAD-5: no compensation is requested twice in one turn, because no operator can have seen its refusal.
fn check_retried_compensations(changes: &[Change]) -> Result<(), Violation> {
    let works = |row: &Option<Vec<u8>>| Some(Instance::decode(row.as_ref()?).ok()?.works);
    for change in changes.iter().filter(|change| change.table == Table::Saga) {
        let Some((before, after)) = works(&change.before).zip(works(&change.after)) else { continue };
        let new = after.iter().filter(|work| before.iter().all(|old| old.id != work.id));

        let mut undone = BTreeSet::new();
        if !new.filter_map(|work| work.undoes).all(|undoes| undone.insert((undoes.nth, undoes.item))) {
            return Err(broken(invariants::DEAD_5, &change.key, "requests a compensation twice"));
        }
    }
    Ok(())
}

/// The positions of the dead letters that a turn has removed, by their blocked key.
fn removed_positions(changes: &[Change]) -> BTreeMap<&[u8], Vec<u64>> {
    let mut removed: BTreeMap<&[u8], Vec<u64>> = BTreeMap::new();
    // A key can be freed and blocked again in one commit. Its first position then has a new dead letter.
    let is_removed = |change: &Change| {
        change.before.is_some() && (change.after.is_none() || is_blocked_again(changes, change))
    };
    for change in changes.iter().filter(|change| change.table == Table::DeadLetter && is_removed(change)) {
        // The row key is the blocked key, a colon, and the position in eight bytes.
        let (key, position) = change.key.split_at(change.key.len() - 8);
        let position = position.try_into().map_or(0, u64::from_be_bytes);
        removed.entry(&key[..key.len() - 1]).or_default().push(position);
    }
    removed
}

fn is_blocked_again(changes: &[Change], dead_letter: &Change) -> bool {
    let key = &dead_letter.key[..dead_letter.key.len() - 9];
    let change = changes.iter().find(|change| change.table == Table::DeadLetterKey && change.key == key);
    let Some(change) = change else { return false };
    let before = read(change.before.as_ref());
    let after = read(change.after.as_ref());

    // Within one millisecond, only the positions or the selection show that the key was free.
    let counts_anew = number(&after, "next") < number(&before, "next");
    let has_left_selection = before["selection"].is_string() && after["selection"].is_null();
    before["since"] != after["since"] || counts_anew || (has_left_selection && has_only_released(changes))
}

/// Whether selections have released keys in this turn, and none has failed or was given back.
fn has_only_released(changes: &[Change]) -> bool {
    let has_grown = |field: &str| {
        let mut selections = changes.iter().filter(|change| change.table == Table::Redrive);
        selections.any(|change| {
            number(&read(change.after.as_ref()), field) > number(&read(change.before.as_ref()), field)
        })
    };
    // The key of a lane counts as released first, and as failed if its messages return.
    (has_grown("released") || has_grown("returned"))
        && (has_grown("returned") || !has_grown("failed"))
        && !has_grown("given_back")
}

/// How many dead letters of a key have moved behind new ones. Their rows stay the same.
fn moved_inside(key: &[u8], changes: &[Change]) -> usize {
    let is_own =
        |change: &&Change| change.table == Table::DeadLetter && change.key[..change.key.len() - 9] == *key;
    let own = Vec::from_iter(changes.iter().filter(is_own));

    let is_added =
        |row: &Option<Vec<u8>>| own.iter().any(|change| change.before.is_none() && change.after == *row);
    own.iter().filter(|change| change.after.is_none() && is_added(&change.before)).count()
}

/// Checks INV-DEAD-1: a key loses only its first dead letters, and its row changes with them. Returns how many were removed,
/// by selection.
fn check_removals(turn: &Turn<'_>, changes: &[Change]) -> Result<BTreeMap<String, u64>, Violation> {
    let mut removed = removed_positions(changes);
    let mut by_selection: BTreeMap<String, u64> = BTreeMap::new();
    for change in changes.iter().filter(|change| change.table == Table::DeadLetterKey) {
        let before = read(change.before.as_ref());
        let positions = removed.remove(&change.key[..]).unwrap_or_default();
        let first = number(&before, "next") - number(&before, "messages");
        if !positions.iter().copied().eq(first..first + positions.len() as u64) {
            let detail = format!("{positions:?} left, the first was {first}");
            return Err(broken(invariants::DEAD_1, &change.key, &detail));
        }
        if let Some(selection) = before["selection"].as_str() {
            let left = positions.len() - moved_inside(&change.key, changes);
            *by_selection.entry(selection.to_owned()).or_default() += left as u64;
        }
        if change.after.is_none() {
            check_no_dead_letters(turn, &change.key)?;
        }
    }
    if let Some((key, positions)) = removed.first_key_value() {
        let detail = format!("{positions:?} left, and the key does not say so");
        return Err(broken(invariants::DEAD_1, key, &detail));
    }
    Ok(by_selection)
}

/// Checks INV-DEAD-1: no instance applies an event whose message is a dead letter.
pub(super) fn check_overtaken(turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
    let applied: BTreeSet<&[u8]> = changes
        .iter()
        .filter(|change| change.table == Table::SagaCause && change.before.is_none())
        .map(|change| &change.key[..])
        .collect();
    if applied.is_empty() {
        return Ok(());
    }

    let of_halt = |halt: Halt| Violation::of_halt(turn.node, &halt);
    let blocked_keys =
        DeadLetters::list(&turn.rows, &KeyFilter::default(), "", usize::MAX).map_err(of_halt)?;
    for blocked in blocked_keys.items {
        let Some(key) = DeadLetterKey::parse(&blocked.key) else { continue };
        // Dead letters that changed in this turn are checked by other oracles.
        let is_of_key = |change: &Change| {
            change.table == Table::DeadLetter && change.key.starts_with(blocked.key.as_bytes())
        };
        if !matches!(key.subject(), Some(Subject::Source { .. })) || changes.iter().any(is_of_key) {
            continue;
        }

        for dead_letter in DeadLetters::messages(&turn.rows, &key, 0, usize::MAX).map_err(of_halt)? {
            if dead_letter.stream == PlatformStream::AggregateEvents.name()
                && let Some(cause) = overtaken(turn, dead_letter.stream_seq, &applied)
            {
                let detail = format!("{cause} is parked and applied");
                return Err(broken(invariants::DEAD_1, blocked.key.as_bytes(), &detail));
            }
        }
    }
    Ok(())
}

/// An event of this message that was applied by a saga instance of the order.
fn overtaken(turn: &Turn<'_>, stream_seq: u64, applied: &BTreeSet<&[u8]>) -> Option<String> {
    let stream = PlatformStream::AggregateEvents.name();
    let stored = turn.broker.log(stream, stream_seq).ok()?.into_iter().next()?;
    let headers = stored.headers.to_headers();
    let message = EventMessage::decode(&stored.subject, &headers, &stored.payload, "oracle").ok()?;

    let order_sagas = ["checkout", "alarm"].map(|saga| Name::parse(saga).expect("a name"));
    (message.version..).take(message.events.len()).find_map(|version| {
        let cause = format!("event/{}/{}/{version}", message.aggregate, message.id.token());
        // A restarted instance applies its first event once more, even if a copy of that message became a dead letter
        // meanwhile.
        let is_restarted = |saga: &Name| {
            let instance =
                turn.rows.get(Table::Saga, &keys::saga(&message.tenant, saga, &message.id)).ok().flatten();
            let instance = instance.and_then(|row| Instance::decode(row).ok());
            instance.is_some_and(|instance| {
                instance.restarts > 0 && instance.began_with.is_some_and(|first| first.cause == cause)
            })
        };
        let is_applied = |saga: &Name| {
            let row = Owned::Causes.key_for(&keys::saga(&message.tenant, saga, &message.id), &cause);
            applied.contains(&row[..]) && !is_restarted(saga)
        };
        order_sagas.iter().any(is_applied).then_some(cause)
    })
}

/// Checks INV-DEAD-1: a key that is no longer blocked has no dead letters.
fn check_no_dead_letters(turn: &Turn<'_>, key: &[u8]) -> Result<(), Violation> {
    let mut prefix = key.to_vec();
    prefix.push(b':');
    let rows = turn.rows.with_prefix(Table::DeadLetter, &prefix).count();
    if rows == 0 {
        Ok(())
    } else {
        Err(broken(invariants::DEAD_1, key, &format!("is free and holds {rows}")))
    }
}

/// Checks INV-DEAD-4: the keys and the messages of a selection are counted correctly.
fn check_selection(
    change: &Change,
    has_new_messages: bool,
    by_selection: &mut BTreeMap<String, u64>,
) -> Result<(), Violation> {
    let before = read(change.before.as_ref());
    let after = read(change.after.as_ref());

    // The row of a selection may be removed only after it has ended.
    if after.is_null() {
        if before["state"] == "ended" {
            return Ok(());
        }
        return Err(broken(invariants::DEAD_4, &change.key, "is forgotten too soon"));
    }

    let id = format!("s-{}", change.key[..].try_into().map_or(0, u64::from_be_bytes));
    let sum = |row: &Value, fields: &[&str]| fields.iter().map(|field| number(row, field)).sum::<u64>();
    let newly_counted = sum(&after, &REMOVED) - sum(&before, &REMOVED);
    let removed = by_selection.remove(&id).unwrap_or_default();
    let keys = number(&after, "left") + sum(&after, &FINISHED);
    let is_frozen = before.is_null() || before["keys"] == after["keys"];

    // A message that becomes a dead letter and leaves in one turn is in no change.
    let is_counted = newly_counted == removed || (has_new_messages && newly_counted > removed);
    // A selection can be cancelled in the turn in which the start of an instance replays its signal.
    let given_back = number(&after, "given_back").saturating_sub(number(&before, "given_back"));
    let is_given_back = has_new_messages && given_back > 0 && newly_counted + given_back == removed;
    if (is_counted || is_given_back) && keys == number(&after, "keys") && is_frozen {
        return Ok(());
    }
    let detail = format!("{removed} messages left by it: {before} became {after}");
    Err(broken(invariants::DEAD_4, id.as_bytes(), &detail))
}

/// Whether a compensation of an instance may be refused. It may be a child that fails. After an operator has discarded a message,
/// it may undo what was never done.
fn may_be_refused(turn: &Turn<'_>, tenant: &TenantId, saga: &Name, correlation: &EntityId) -> bool {
    let row = turn.rows.get(Table::Saga, &keys::saga(tenant, saga, correlation)).ok().flatten();
    let instance = row.and_then(|row| Instance::decode(row).ok());

    // An erasure hides the reason with which an operator has given up a call.
    let is_given_up = |work: &Work| {
        let row = turn.rows.get(Table::Effect, &effect::keys::effect(tenant, &work.id)).ok().flatten();
        let call = row.and_then(|row| LedgerRow::decode(row).ok());
        let action = call.and_then(|call| call.intervention).map(|intervention| intervention.verb);
        turn.editions.deployed.len() > 1 && action == Some(OperatorAction::Settled)
    };
    let explains = |work: &Work| {
        work.by_hand.is_some() || (work.compensates && (work.child.is_some() || is_given_up(work)))
    };
    instance.is_some_and(|instance| instance.works.iter().any(explains))
}

/// Checks that a key is blocked only for a message that an operator damaged.
pub(super) fn check_blocked(turn: &Turn<'_>, change: &Change, logs: &Logs) -> Result<(), Violation> {
    // Only a newly blocked key is checked.
    if change.before.is_some() {
        return Ok(());
    }

    let key = String::from_utf8_lossy(&change.key).into_owned();
    let cause = read(change.after.as_ref())["cause"]["kind"].clone();
    match DeadLetterKey::parse(&key).and_then(|key| key.subject()) {
        // The outbox itself gave up this lane.
        Some(Subject::Lane { .. }) => return Ok(()),
        // An event may name no item.
        Some(Subject::Events { subject, .. }) if subject.contains(ITEM) => return Ok(()),
        Some(Subject::Source { subject, .. }) if logs.is_poisoned(&subject) => return Ok(()),
        // A generated view may fail. The oracle of views knows on which events.
        Some(Subject::Source { consumer, .. })
            if [TOTALS, PLACES, REVENUE].iter().any(|view| consumer.contains(view))
                && cause != "version_gap" =>
        {
            return Ok(());
        }
        // Nobody has checked that the instance of this signal exists.
        Some(Subject::Source { .. }) if cause == "instance_not_found" => return Ok(()),
        // The oracle of deployments judges what they block.
        Some(Subject::Instance { .. })
            if turn.editions.deployed.len() > 1 && cause != "compensation_refused" =>
        {
            return Ok(());
        }
        // An operator has given up the call of a compensation, because a deployment has made it impossible.
        Some(Subject::Instance { .. })
            if read(change.after.as_ref())["cause"]["detail"].to_string().contains(NOT_BUILT) =>
        {
            return Ok(());
        }
        Some(Subject::Instance { tenant, saga, correlation })
            if cause == "compensation_refused" && may_be_refused(turn, &tenant, &saga, &correlation) =>
        {
            return Ok(());
        }
        Some(Subject::Source { .. } | Subject::Events { .. } | Subject::Instance { .. }) | None => {}
    }

    let row = String::from_utf8_lossy(change.after.as_deref().unwrap_or_default()).into_owned();

    // A gap in the versions means that a consumer has skipped a message.
    let invariant = if row.contains("version_gap") { invariants::CONSUMER_2 } else { invariants::DEAD_1 };
    Err(broken(invariant, &change.key, &format!("a dead letter without a reason: {row}")))
}
