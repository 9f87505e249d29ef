//! The history of the restores of a stream.
//!
//! A restored stream gives the sequences after the end of its backup to other messages. So each restore begins a new period,
//! and a sequence identifies a message only together with its period.
//!
//! The history lists the periods, such as `@5 a1@9 b2`. Each has an id, which is empty for the first one. A past period also
//! has the last sequence that the next restore kept. The history is stored in the metadata of the stream, and is a part of
//! its [`incarnation`](super::stream::incarnation): `CREATED~HISTORY|ID`.
//!
//! Limit: the last 32 periods are kept.

use std::borrow::Cow;

/// Metadata key of the history.
pub const RESTORES_METADATA: &str = "cloudlysis.restores";
const PERIODS_MAX: usize = 32;

/// The time from the creation or a restore of a stream to the next restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Period<'i> {
    pub id: &'i str,
    /// The stream has the messages of this period up to this sequence.
    pub last_seq: u64,
}

/// The history after the restore of a backup that ends at `last_seq`. `id` is new, and has only letters and digits.
#[must_use]
pub fn record(history: &str, last_seq: u64, id: &str) -> String {
    let all = format!("{history}@{last_seq} {id}");
    let periods: Vec<&str> = all.split(' ').collect();
    periods[periods.len().saturating_sub(PERIODS_MAX)..].join(" ")
}

/// The periods of an incarnation. There is at least one, and the last one is the current one.
pub fn periods(incarnation: &str) -> impl Iterator<Item = Period<'_>> {
    let history = split(incarnation).map_or("", |[_, history, _]| history);
    history.split(' ').map(|period| match period.split_once('@') {
        Some((id, last_seq)) => Period { id, last_seq: last_seq.parse().unwrap_or(0) },
        // The current period has no end yet.
        None => Period { id: period, last_seq: u64::MAX },
    })
}

/// An incarnation without its history.
#[must_use]
pub fn without_history(incarnation: &str) -> Cow<'_, str> {
    match split(incarnation) {
        Some([created, _, id]) => Cow::Owned(format!("{created}|{id}")),
        None => Cow::Borrowed(incarnation),
    }
}

/// Whether two incarnations come from the same restore. Their creation times can differ, because each server of a cluster has its own.
#[must_use]
pub fn are_of_same_restore(one: &str, other: &str) -> bool {
    split(one).zip(split(other)).is_some_and(|([_, one @ ..], [_, other @ ..])| one == other)
}

/// The creation time, the history and the id of an incarnation that has a history.
fn split(incarnation: &str) -> Option<[&str; 3]> {
    let (created, rest) = incarnation.split_once('~')?;
    let (history, id) = rest.split_once('|')?;
    Some([created, history, id])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_keeps_the_latest_periods() {
        assert_eq!(Vec::from_iter(periods("2026|a")), [Period { id: "", last_seq: u64::MAX }]);

        let history =
            (1..=40_u64).fold(String::new(), |history, nth| record(&history, nth, &format!("r{nth}")));
        let incarnation = format!("2026~{history}|a");
        let all = Vec::from_iter(periods(&incarnation));
        assert_eq!(all.len(), PERIODS_MAX);
        assert_eq!(all[0], Period { id: "r9", last_seq: 10 });
        assert_eq!(all[PERIODS_MAX - 1], Period { id: "r40", last_seq: u64::MAX });
        assert_eq!(without_history(&incarnation), "2026|a");
    }
}
