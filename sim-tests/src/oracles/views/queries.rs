//! Checks what queries depend on, after a commit: indexes (INV-PRJ-5), promotions (INV-PRJ-6), positions (INV-PRJ-7) and
//! the marks of responses (INV-PRJ-9, INV-PRJ-11).

use super::{Fold, is_of, reports};
use crate::oracles::Turn;
use crate::oracles::progress::Progress;
use cloudlysis_core::consumer::Checkpoint;
use cloudlysis_core::projection::keys::ViewMeta;
use cloudlysis_core::projection::{VersionRecord, check_indexes};
use cloudlysis_core::query::{Position, PositionStatus, View};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::restores;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{Halt, Table, invariant};
use cloudlysis_io_sim::store::Change;
use cloudlysis_nats_core::jetstream::StoredMessage;

const STREAM: &str = PlatformStream::AggregateEvents.name();
/// Reports read all rows, so they run only after some messages.
const REPORT_EVERY: u64 = 7;

/// `before` has the progress of each fold before the commit.
pub(super) fn check(
    folds: &[Fold],
    before: &[Progress],
    turn: &Turn<'_>,
    changes: &[Change],
) -> Result<(), Halt> {
    let changed =
        |key: Vec<u8>| changes.iter().find(|change| change.table == Table::Meta && change.key == key);
    for (fold, earlier) in folds.iter().zip(before) {
        let Some(definition) = &fold.definition else {
            if changed(ViewMeta::State.of(&fold.name)).is_some_and(|change| change.after.is_none()) {
                check_removed(fold, turn)?;
            }
            continue;
        };

        // A wrong entry stays, so it is enough to check after every eighth message.
        let is_check_due = fold.reach.seq / 8 != earlier.seq / 8;
        if is_check_due || changed(ViewMeta::Indexes.of(&fold.name)).is_some() {
            check_indexes(&turn.rows, &fold.name)?;
        }

        let serving = |row: &Option<Vec<u8>>| {
            let record: VersionRecord = serde_json::from_slice(row.as_ref()?).ok()?;
            folds.iter().find(|other| other.name == record.name)
        };
        if let Some((old, new)) = changed(ViewMeta::Serving.of(&definition.name))
            .and_then(|change| serving(&change.before).zip(serving(&change.after)))
            && old.name == fold.name
            && new.name != old.name
        {
            check_promoted(old, earlier, new, turn)?;
        }

        if fold.reach != *earlier {
            // Every event is checked when it is passed, and the first two that are not.
            let log = turn.broker.log(STREAM, earlier.common(&fold.reach) + 1)?;
            for message in log.iter().take_while(|message| message.seq <= fold.reach.seq + 2) {
                check_position(fold, message, turn)?;
            }
        }
    }
    Ok(())
}

/// Checks INV-PRJ-6: the new version of a view has every message that queries could see in the old one.
fn check_promoted(old: &Fold, old_progress: &Progress, new: &Fold, turn: &Turn<'_>) -> Result<(), Halt> {
    for message in turn.broker.log(STREAM, 1)?.iter().filter(|message| new.reads(&message.subject)) {
        let was_seen =
            old_progress.has(&message.subject, message.seq) && !old.deferred.contains_key(&message.seq);
        invariant!(
            !was_seen || has_applied(new, message),
            invariants::PRJ_6,
            "{} is promoted without {}",
            new.name,
            message.seq
        );
    }
    Ok(())
}

fn has_applied(fold: &Fold, message: &StoredMessage) -> bool {
    fold.reach.has(&message.subject, message.seq) && !fold.deferred.contains_key(&message.seq)
}

/// Checks INV-PRJ-4: a removed version leaves no rows.
fn check_removed(fold: &Fold, turn: &Turn<'_>) -> Result<(), Halt> {
    let rows = turn.rows.table(Table::View).filter(|(key, _)| is_of(&fold.name, key)).count();
    invariant!(
        rows == 0,
        invariants::PRJ_4,
        "{} is removed, and a later version would find {rows} of its rows",
        fold.name
    );
    Ok(())
}

/// Checks INV-PRJ-7: a view says that it has reached the position of a message exactly if the fold has applied it.
fn check_position(fold: &Fold, message: &StoredMessage, turn: &Turn<'_>) -> Result<(), Halt> {
    let (Some(Route::Aggregate { tenant, kind, id }), Some(definition)) =
        (Route::parse(&message.subject), &fold.definition)
    else {
        return Ok(());
    };

    // Only the version that serves queries is asked.
    let Some(view) =
        View::open(&turn.rows, &tenant, &definition.name)?.filter(|view| view.version.name == fold.name)
    else {
        return Ok(());
    };

    let expected = match fold.blocked.get(&message.subject.to_string()) {
        _ if !fold.reads(&message.subject) => PositionStatus::Yes,
        Some(letters) if letters[0].seq <= message.seq => PositionStatus::Blocked,
        _ if has_applied(fold, message) => PositionStatus::Yes,
        Some(_) | None => PositionStatus::NotYet,
    };

    let position = Position { seq: message.seq, aggregate: Some((kind, id)), ..view.as_of(&turn.rows)? };
    let view = View { faults: turn.faults, ..view };
    check_lost_position(&view, &position, turn)?;
    check_mark(fold, &view, turn)?;
    if message.seq == fold.reach.seq && message.seq.is_multiple_of(REPORT_EVERY) {
        reports::check(&view, definition, &turn.rows, message.seq)?;
    }

    let reached = view.has_reached(&turn.rows, &position)?;
    invariant!(
        reached == expected,
        invariants::PRJ_7,
        "{} answers {reached:?} for {position}, not {expected:?}",
        fold.name
    );
    Ok(())
}

/// Checks INV-PRJ-9 and INV-PRJ-11. A message with an invalid subject causes the mark too, but the fold does not have it.
fn check_mark(fold: &Fold, view: &View, turn: &Turn<'_>) -> Result<(), Halt> {
    let of_tenant = format!("tenant.{}.", view.tenant.token());
    let lacks_event = fold.blocked.keys().any(|subject| subject.starts_with(&of_tenant));
    let is_marked = view.is_incomplete(&turn.rows)?;
    invariant!(is_marked || !lacks_event, invariants::PRJ_9, "{} has no mark", fold.name);

    let includes_erased = fold.included.iter().any(|subject| subject.starts_with(&of_tenant));
    let says_so = view.includes_erased(&turn.rows)?;
    invariant!(says_so || !includes_erased, invariants::PRJ_11, "{} has no mark", fold.name);
    Ok(())
}

/// Checks INV-PRJ-7 in a restored stream: behind the end of its backup, the same sequence from before the restore is another message.
fn check_lost_position(view: &View, position: &Position, turn: &Turn<'_>) -> Result<(), Halt> {
    let checkpoint = view.version.checkpoint(&turn.rows)?;
    let incarnation = checkpoint.incarnation.clone().unwrap_or_default();
    if restores::periods(&incarnation).next().is_none_or(|first| position.seq <= first.last_seq) {
        return Ok(());
    }

    let before_restore =
        Checkpoint { incarnation: Some(restores::without_history(&incarnation).into_owned()), ..checkpoint };
    let lost = Position { stream: before_restore.stream_hash(), ..position.clone() };
    let reached = view.has_reached(&turn.rows, &lost)?;
    invariant!(
        reached == PositionStatus::OtherStream,
        invariants::PRJ_7,
        "the answer for the lost {lost} is {reached:?}"
    );
    Ok(())
}
