//! The planner: chooses the index and the ranges of its keys that a query reads.
//!
//! It takes the index whose first fields have the most equalities. Conditions on the next field narrow the range, and that
//! field and the later ones give the order, forwards or backwards. The rows themselves count as an index by id.
//!
//! The ranges contain every row that matches. They can contain others too, unless the plan [`is_exact`](Plan::is_exact).

use super::field::{Field, SortField};
use super::filter::{Comparison, Condition, TextTest};
use super::index::{self, Index, Stage};
use super::{QueryError, View, key};
use crate::wire::id::derive_hex;
use crate::wire::{keys, token};
use std::cmp::Ordering;

pub(super) type Range = std::ops::Range<Vec<u8>>;

#[derive(Debug)]
pub(super) struct Plan<'i> {
    pub(super) index: Option<&'i Index>,
    /// What all keys begin with. A cursor has the rest of a key.
    pub(super) prefix: Vec<u8>,
    /// Sorted, and without overlaps.
    pub(super) ranges: Vec<Range>,
    pub(super) is_backwards: bool,
    pub(super) is_exact: bool,
    /// A higher one promises fewer rows.
    score: usize,
}

/// All keys with this prefix.
fn under(start: Vec<u8>) -> Range {
    let last = start.iter().rposition(|byte| *byte != 0xFF).expect("keys begin with letters");
    let mut end = start[..=last].to_vec();
    end[last] += 1;
    start..end
}

/// Whether keys with these fields must be read backwards; `None` if they do not give the order.
fn direction(fields: &[SortField], sort: &[SortField], parts: &[&Condition]) -> Option<bool> {
    let id = SortField::ascending(Field::ID);
    let mut fields = fields.iter().chain([&id]).filter(|one| fixed(&one.field, parts).is_none());
    sort.iter()
        .try_fold(None, |direction, wanted| {
            let is_backwards =
                fields.next().filter(|one| one.field == wanted.field)?.is_descending != wanted.is_descending;
            direction.is_none_or(|known| known == is_backwards).then_some(Some(is_backwards))
        })
        .map(Option::unwrap_or_default)
}

/// The only value that the conditions allow for a field.
fn fixed<'c>(field: &Field, parts: &[&'c Condition]) -> Option<&'c [u8]> {
    parts.iter().find_map(|part| part.equality().filter(|(other, _)| *other == field)).map(|(_, key)| key)
}

impl<'i> Plan<'i> {
    /// All plans that give the order, the best one first. `parts` are the conditions that `&&` joins.
    pub(super) fn all(
        view: &View,
        indexes: &'i [Index],
        parts: &[&Condition],
        sort: &[SortField],
    ) -> Result<Vec<Self>, QueryError> {
        let sort: Vec<SortField> =
            sort.iter().filter(|one| fixed(&one.field, parts).is_none()).cloned().collect();
        let of_indexes = indexes
            .iter()
            .filter(|index| index.stage != Stage::Dropping)
            .map(|index| Self::of_index(view, index, parts, &sort));
        let plans = [Self::of_rows(view, parts, &sort)].into_iter().chain(of_indexes).flatten();
        let (mut ready, unfinished): (Vec<_>, Vec<_>) =
            plans.partition(|plan| plan.index.is_none_or(|index| index.stage == Stage::Ready));
        ready.sort_by_key(|plan| std::cmp::Reverse(plan.score));
        if !ready.is_empty() {
            return Ok(ready);
        }
        if let Some(index) = unfinished.iter().find_map(|plan| plan.index) {
            return Err(QueryError::IndexIncomplete { index: index.name.clone() });
        }
        let is_reversed = sort.last().is_some_and(|last| last.field == Field::ID && last.is_descending);
        let mut fields: Vec<SortField> = sort.into_iter().filter(|one| one.field != Field::ID).collect();
        fields.iter_mut().for_each(|one| one.is_descending ^= is_reversed);
        for (field, _) in parts.iter().rev().filter_map(|part| part.equality()) {
            if fields.len() < index::FIELDS_MAX
                && *field != Field::ID
                && fields.iter().all(|one| one.field != *field)
            {
                fields.insert(0, SortField::ascending(field.clone()));
            }
        }
        let fields = SortField::list(&fields);
        let words: Vec<&str> =
            fields.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
        Err(QueryError::NotIndexed { line: format!("by_{:.60}: {fields}", words.join("_")) })
    }

    /// Names the order of the keys. It is the same for all versions and replicas.
    pub(super) fn order(&self) -> String {
        let fields = self.index.map_or(&[][..], |index| &index.fields);
        format!("{:.8}", derive_hex(&[&SortField::list(fields)]))
    }

    fn of_rows(view: &View, parts: &[&Condition], sort: &[SortField]) -> Option<Self> {
        let prefix = keys::view_prefix(&view.tenant, &view.version.name);
        let key_of = |id: &str| [&prefix[..], token::escape(id).as_bytes()].concat();
        let only = |key: &[u8]| {
            key::as_text(key).map(|id| key_of(&id)).map(|key| key.clone()..[&key[..], &[0]].concat())
        };
        let (mut ranges, mut score) = (vec![under(prefix.clone())], 0);
        for part in parts.iter().filter(|part| part.fields() == [&Field::ID]) {
            if let Some((_, key)) = part.equality() {
                (ranges, score) = (only(key).into_iter().collect(), usize::MAX);
            } else if let Condition::OneOf(_, keys) = part {
                (ranges, score) = (keys.iter().filter_map(|key| only(key)).collect(), usize::MAX);
            } else if let (Condition::Text(_, TextTest::StartsWith, start), 0) = (part, score)
                // These two are escaped in another way if they are a whole id.
                && !["", "_"].contains(&start.as_str())
            {
                (ranges, score) = (vec![under(key_of(start))], 2);
            }
        }
        ranges.retain(|range| range.end.len() <= crate::store::KEY_BYTES_MAX);
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        Some(Self {
            index: None,
            prefix,
            ranges,
            is_backwards: direction(&[], sort, parts)?,
            is_exact: parts.is_empty(),
            score,
        })
    }

    fn of_index(view: &View, index: &'i Index, parts: &[&Condition], sort: &[SortField]) -> Option<Self> {
        let (is_backwards, bytes_max) = (direction(&index.fields, sort, parts)?, index.bytes_per_field());
        let mut prefix = keys::of_view(index::SPACE, &view.tenant.token(), &index.id);
        let (mut equalities, mut exact) = (0, 0);
        for (field, key) in index.fields.iter().map_while(|one| Some((one, fixed(&one.field, parts)?))) {
            let mut stored = key.to_vec();
            key::shorten(&mut stored, bytes_max);
            field.append(&stored, &mut prefix);
            (equalities, exact) = (equalities + 1, exact + usize::from(stored == key));
        }
        let (mut ranges, mut score) = (vec![under(prefix.clone())], 2 * equalities);
        let next = index.fields.get(equalities);
        for (narrower, is_exact) in parts.iter().filter_map(|part| ranges_of(part, next?, &prefix, bytes_max))
        {
            // The second list of values is tested on the rows.
            if ranges.len() <= 1 || narrower.len() <= 1 {
                let pairs = ranges.iter().flat_map(|one| narrower.iter().map(move |other| (one, other)));
                let common = pairs.map(|(one, other)| {
                    (&one.start).max(&other.start).clone()..(&one.end).min(&other.end).clone()
                });
                ranges = common.filter(|range| !range.is_empty()).collect();
                (score, exact) = (2 * equalities + 1, exact + usize::from(is_exact));
            }
        }
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        ranges.dedup();
        Some(Self { index: Some(index), prefix, ranges, is_backwards, is_exact: exact == parts.len(), score })
    }
}

/// The keys for which a condition on this field can be true, and whether it is true for all of them.
fn ranges_of(
    condition: &Condition,
    field: &SortField,
    prefix: &[u8],
    bytes_max: usize,
) -> Option<(Vec<Range>, bool)> {
    if condition.fields() != [&field.field] {
        return None;
    }
    let starting_with = |bytes: &[u8]| {
        let mut start = prefix.to_vec();
        field.append(bytes, &mut start);
        under(start)
    };
    match condition {
        Condition::Compare(_, Comparison { order, or_equal }, key) => {
            let part = key::ordered_part(key, bytes_max);
            let (of_type, equal) = (starting_with(&key[..1]), starting_with(part.unwrap_or(key)));
            let range =
                match ((*order == Ordering::Greater) != field.is_descending, *or_equal || part.is_some()) {
                    (true, true) => equal.start..of_type.end,
                    (true, false) => equal.end..of_type.end,
                    (false, true) => of_type.start..equal.end,
                    (false, false) => of_type.start..equal.start,
                };
            Some((vec![range], part.is_none()))
        }
        Condition::OneOf(_, keys) => {
            let mut stored = keys.clone();
            stored.iter_mut().for_each(|key| key::shorten(key, bytes_max));
            Some((stored.iter().map(|key| starting_with(key)).collect(), stored == *keys))
        }
        Condition::Text(_, TextTest::StartsWith, start) => {
            let mut key = Vec::new();
            key::text(start, &mut key);
            let part = key::ordered_part(&key, bytes_max);
            Some((vec![starting_with(part.unwrap_or(&key[..key.len() - 1]))], part.is_none()))
        }
        Condition::Text(_, TextTest::EndsWith | TextTest::Contains, _)
        | Condition::All(_)
        | Condition::Any(_)
        | Condition::Not(_)
        | Condition::CompareFields(..)
        | Condition::HasItem(..)
        | Condition::Has(_) => None,
    }
}
