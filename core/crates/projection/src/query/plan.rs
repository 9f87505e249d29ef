//! The planner: chooses the index and the ranges of its keys that a query reads.
//!
//! It takes the index whose first fields have the most equalities. Conditions on the next field narrow the range, and that
//! field and the later ones give the order, forwards or backwards. The rows themselves count as an index by id.
//!
//! The ranges contain every row that matches. They can contain others too, unless the plan [`is_exact`](QueryPlan::is_exact).

use super::gather::Hit;
use super::{QueryError, View};
use crate::projection::keys;
use cloudlysis_machine::wire::id::derive_hex;
use cloudlysis_machine::wire::token;
use cloudlysis_manifest::query::field::{Field, SortField};
use cloudlysis_manifest::query::filter::{Comparison, Condition, TextTest, typed_key};
use cloudlysis_manifest::query::index::{self, Index, Stage};
use cloudlysis_manifest::query::key;
use cloudlysis_manifest::query::words::WordMatch;
use std::cmp::Ordering;

pub(super) type Range = std::ops::Range<Vec<u8>>;

/// What a word index adds to the score of a plan. No number of equalities reaches it.
pub(super) const WORDS_SCORE: usize = 10;
/// What an index adds that leads to the rows of the caller. Then the rows of others use up no limit.
const CALLER_SCORE: usize = 2 * WORDS_SCORE;

/// Where a plan finds its keys.
#[derive(Clone, Debug, Default)]
pub(super) enum Source {
    #[default]
    Ranges,
    /// The entries of these words. Such a plan is only a branch of another one.
    Words(WordMatch),
    /// The keys of all branches without their prefixes, which have one order.
    Merged,
    /// The rows of all branches, in the order of their ids. `None` until they are gathered.
    Gathered(Option<Vec<Hit>>),
}

#[derive(Clone, Debug, Default)]
pub(super) struct QueryPlan<'i> {
    pub(super) source: Source,
    pub(super) branches: Vec<Self>,
    pub(super) index: Option<&'i Index>,
    /// The number of fields of the index that are in the prefix.
    pub(super) fixed: usize,
    /// That number depends on row rules, which can differ from page to page.
    pub(super) follows_rules: bool,
    /// What all keys begin with. A cursor has the rest of a key.
    pub(super) prefix: Vec<u8>,
    /// Sorted, and without overlaps.
    pub(super) ranges: Vec<Range>,
    pub(super) is_backwards: bool,
    pub(super) is_exact: bool,
    /// Where the index has the rows in which a wanted number has another type or spelling.
    pub(super) other_spellings: Vec<Range>,
    /// The times in the filter that limit its ranges, and are compared as strings.
    pub(super) time_bounds: Vec<Mark<'i>>,
    /// A higher one promises fewer rows.
    pub(super) score: usize,
}

/// A place in an index at which a field has some value.
#[derive(Clone, Debug)]
pub(super) struct Mark<'i> {
    /// What the entries have before that field.
    pub(super) prefix: Vec<u8>,
    pub(super) field: &'i SortField,
    pub(super) key: Vec<u8>,
}

/// All keys with this prefix.
pub(super) fn keys_under(start: Vec<u8>) -> Range {
    // The range ends at the prefix with its last byte increased. Bytes that cannot be increased are cut off first.
    let last = start.iter().rposition(|byte| *byte != 0xFF).expect("keys begin with letters");
    let mut end = start[..=last].to_vec();
    end[last] += 1;
    start..end
}

/// Whether keys with these fields must be read backwards; `None` if they do not give the order.
pub(super) fn reads_backwards(
    fields: &[SortField],
    sort: &[SortField],
    parts: &[&Condition],
) -> Option<bool> {
    // Every key ends with the id. A field with a fixed value has no effect on the order.
    let id = SortField::ascending(Field::ID);
    let mut fields = fields.iter().chain([&id]).filter(|one| fixed_value(&one.field, parts).is_none());

    // Each wanted field must be the next one of the keys, and all must need the same direction.
    let mut is_backwards: Option<bool> = None;
    for wanted in sort.iter().filter(|one| fixed_value(&one.field, parts).is_none()) {
        let next = fields.next().filter(|one| one.field == wanted.field)?;
        let is_reversed = next.is_descending != wanted.is_descending;
        if is_backwards.is_some_and(|earlier| earlier != is_reversed) {
            return None;
        }
        is_backwards = Some(is_reversed);
    }
    Some(is_backwards.unwrap_or(false))
}

/// The only value that the conditions allow for a field.
pub(super) fn fixed_value<'c>(field: &Field, parts: &[&'c Condition]) -> Option<&'c [u8]> {
    parts.iter().find_map(|part| part.equality().filter(|(other, _)| *other == field)).map(|(_, key)| key)
}

impl<'i> QueryPlan<'i> {
    /// All plans that give the order, the best one first. `parts` are the conditions that `&&` joins.
    pub(super) fn all(
        view: &View,
        indexes: impl Iterator<Item = &'i Index>,
        parts: &[&Condition],
        sort: &[SortField],
    ) -> Result<Vec<Self>, QueryError> {
        let sort: Vec<SortField> =
            sort.iter().filter(|one| fixed_value(&one.field, parts).is_none()).cloned().collect();
        let of_indexes = indexes
            .filter(|index| index.stage != Stage::Dropping && !index.has_words())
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
        Err(QueryError::NotIndexed { line: Self::suggest_index(parts, sort) })
    }

    /// The line of a manifest that declares an index for this query.
    pub(super) fn suggest_index(parts: &[&Condition], sort: Vec<SortField>) -> String {
        // The ids in an index always ascend. For descending ids it is read backwards, so its other fields are reversed.
        let is_reversed = sort.last().is_some_and(|last| last.field == Field::ID && last.is_descending);
        let mut fields: Vec<SortField> = sort.into_iter().filter(|one| one.field != Field::ID).collect();
        fields.iter_mut().for_each(|one| one.is_descending ^= is_reversed);

        // Fields with a fixed value come before those of the order.
        for (field, _) in parts.iter().rev().filter_map(|part| part.equality()) {
            let is_new = *field != Field::ID && fields.iter().all(|one| one.field != *field);
            if is_new && fields.len() < index::FIELDS_MAX {
                fields.insert(0, SortField::ascending(field.clone()));
            }
        }

        fields.iter_mut().for_each(|one| one.field = one.field.as_written());
        let fields = SortField::list(&fields);
        let words: Vec<&str> =
            fields.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
        format!("by_{:.60}: {fields}", words.join("_"))
    }

    /// The plan for rows that this one may miss: those with a string such as `"12.50"` where it reads a number, or the reverse.
    pub(super) fn of_other_spellings(&self) -> Self {
        self.of_ranges(self.other_spellings.clone(), self.is_backwards)
    }

    /// A plan that tests the rows of other ranges in the same index.
    pub(super) fn of_ranges(&self, ranges: Vec<Range>, is_backwards: bool) -> Self {
        Self { index: self.index, ranges, is_backwards, ..Self::default() }
    }

    /// The plans that read ranges: itself, or its branches.
    pub(super) fn leaves(&self) -> &[Self] {
        if self.branches.is_empty() { std::slice::from_ref(self) } else { &self.branches }
    }

    pub(super) fn index_names(&self) -> Option<String> {
        let mut names =
            Vec::from_iter(self.leaves().iter().filter_map(|plan| Some(plan.index?.name.as_str())));
        names.sort_unstable();
        names.dedup();
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// The fields after its prefix, and how many bytes of a string they keep. `None` if it reads no index in order.
    pub(super) fn tail(&self) -> Option<(&'i [SortField], usize)> {
        let index = self.index.filter(|index| !index.has_words())?;
        let fields = &index.fields[self.fixed..];
        Some((fields, if fields.is_empty() { 0 } else { index.bytes_per_field() }))
    }

    /// Names the order of the keys. It is the same for all versions and replicas.
    pub(super) fn order(&self) -> String {
        let merged = self.branches.first().filter(|_| matches!(self.source, Source::Merged));
        let described = match merged.and_then(Self::tail) {
            Some((fields, bytes)) => format!("{} {bytes}", SortField::list(fields)),
            None => SortField::list(self.index.map_or(&[][..], |index| &index.fields)),
        };
        let fixed = if self.follows_rules && self.fixed > 0 { self.fixed.to_string() } else { String::new() };
        format!("{:.8}", derive_hex(&[&(described + &fixed)]))
    }

    /// Raises its score if one of these fields narrows its ranges.
    pub(super) fn prefer(&mut self, of_caller: &[Field]) {
        let mut narrowed = self.index.iter().flat_map(|index| index.leading_fields()).take(self.fixed + 1);
        if narrowed.any(|one| of_caller.contains(&one.field)) {
            self.score += CALLER_SCORE;
        }
    }

    /// The plan that reads a word index; `None` unless the conditions have its words, and fix its other fields.
    pub(super) fn of_words(view: &View, index: &'i Index, parts: &[&Condition]) -> Option<Self> {
        let is_served =
            |part: &&Condition| matches!(part, Condition::Words(search) if search.fields == index.words);
        let mut others = parts.to_vec();
        let search = others.remove(parts.iter().position(is_served)?).words()?;

        let plan = Self::of_index(view, index, &others, &[])?;
        (plan.fixed == index.leading_fields().len()).then(|| Self {
            source: Source::Words(search.clone()),
            is_exact: plan.is_exact && search.is_decided_by_terms(),
            score: plan.score + WORDS_SCORE,
            ..plan
        })
    }

    /// The plan that reads the rows themselves, which are ordered by id; `None` if that is not the wanted order.
    fn of_rows(view: &View, parts: &[&Condition], sort: &[SortField]) -> Option<Self> {
        let prefix = keys::view_prefix(&view.tenant, &view.version.name);
        let key_of = |id: &str| [&prefix[..], token::escape(id).as_bytes()].concat();

        // The range with only the row of this id.
        let only = |key: &[u8]| {
            key::as_text(key).map(|id| key_of(&id)).map(|key| key.clone()..[&key[..], &[0]].concat())
        };

        // Known ids beat every index. A prefix of the id scores like one equality in an index.
        let mut ranges = vec![keys_under(prefix.clone())];
        let mut score = 0;
        for part in parts.iter().filter(|part| part.fields() == [&Field::ID]) {
            if let Some((_, key)) = part.equality() {
                ranges = only(key).into_iter().collect();
                score = usize::MAX;
            } else if let Condition::OneOf(_, keys) = part {
                ranges = keys.iter().filter_map(|key| only(key)).collect();
                score = usize::MAX;
            } else if let (Condition::Text(_, TextTest::StartsWith, start), 0) = (part, score)
                // These two are escaped in another way if they are a whole id.
                && !["", "_"].contains(&start.as_str())
            {
                ranges = vec![keys_under(key_of(start))];
                score = 2;
            }
        }

        ranges.retain(|range| range.end.len() <= cloudlysis_machine::store::KEY_BYTES_MAX);
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        Some(Self {
            prefix,
            ranges,
            is_backwards: reads_backwards(&[], sort, parts)?,
            is_exact: parts.is_empty(),
            score,
            ..Self::default()
        })
    }

    /// The plan that reads this index; `None` if it does not give the order.
    fn of_index(view: &View, index: &'i Index, parts: &[&Condition], sort: &[SortField]) -> Option<Self> {
        let is_backwards = reads_backwards(&index.fields, sort, parts)?;
        let bytes_max = index.bytes_per_field();
        let mut prefix = keys::of_view(index::SPACE, &view.tenant.token(), &index.id);

        // The first fields with fixed values extend the prefix.
        // `exact` counts the conditions that need no test on the rows.
        let mut equalities = 0;
        let mut exact = 0;
        let mut other_spellings = Vec::new();
        let mut time_bounds = Vec::new();
        for (field, key) in
            index.leading_fields().iter().map_while(|one| Some((one, fixed_value(&one.field, parts)?)))
        {
            other_spellings.extend(ranges_of_other_spellings(parts, field, &prefix));
            time_bounds.extend(times_in(parts, field, &prefix));

            let mut stored = key.to_vec();
            key::shorten(&mut stored, bytes_max);
            field.append(&stored, &mut prefix);
            equalities += 1;
            exact += usize::from(stored == key);
        }

        // Conditions on the next field narrow the range. That scores half as much as an equality.
        let mut ranges = vec![keys_under(prefix.clone())];
        let mut score = 2 * equalities;
        let next = index.leading_fields().get(equalities);
        for (narrower, is_exact) in parts.iter().filter_map(|part| ranges_of(part, next?, &prefix, bytes_max))
        {
            // The second list of values is tested on the rows. A bound has at most two ranges.
            if ranges.len() <= 2 || narrower.len() <= 2 {
                ranges = intersection(&ranges, &narrower);
                score = 2 * equalities + 1;
                exact += usize::from(is_exact);
            }
        }

        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        ranges.dedup();
        other_spellings
            .extend(next.into_iter().flat_map(|field| ranges_of_other_spellings(parts, field, &prefix)));
        time_bounds.extend(next.into_iter().flat_map(|field| times_in(parts, field, &prefix)));
        Some(Self {
            index: Some(index),
            prefix,
            ranges,
            is_backwards,
            is_exact: exact == parts.len(),
            other_spellings,
            time_bounds,
            score,
            fixed: equalities,
            ..Self::default()
        })
    }
}

/// The times and dates with which the conditions compare a field as strings.
fn times_in<'i>(parts: &[&Condition], field: &'i SortField, prefix: &[u8]) -> Vec<Mark<'i>> {
    let mut keys = Vec::new();
    for part in parts.iter().filter(|part| field.field.function.is_none() && part.fields() == [&field.field])
    {
        if let Condition::Compare(.., key) = part {
            keys.push(key);
        } else if let Condition::OneOf(_, allowed) = part {
            keys.extend(allowed);
        }
    }

    let times = keys.into_iter().filter(|key| typed_key(key)[0] == key::TIME && key[0] == key::TEXT);
    times.map(|key| Mark { prefix: prefix.to_vec(), field, key: key.clone() }).collect()
}

/// The keys of the values that equal a wanted number. For `<` and `>`, those of all strings that begin like numbers.
fn ranges_of_other_spellings(parts: &[&Condition], field: &SortField, prefix: &[u8]) -> Vec<Range> {
    let starting_with = |start: &[u8]| {
        let mut key = prefix.to_vec();
        field.append(start, &mut key);
        keys_under(key)
    };

    let mut ranges = Vec::new();
    for part in parts.iter().filter(|part| field.field.function.is_none() && part.fields() == [&field.field])
    {
        if let Some((_, keys)) = part.allowed_keys() {
            ranges.extend(
                keys.iter().flat_map(|key| key::other_spellings(key)).map(|start| starting_with(&start)),
            );
        } else if matches!(part, Condition::Compare(.., key) if key[0] == key::NUMBER) {
            let [one, other] = key::NUMBERS_AS_TEXT.map(|start| starting_with(&start));
            ranges.push(one.start.min(other.start)..one.end.max(other.end));
        }
    }
    ranges
}

/// The keys that are in a range of both lists.
fn intersection(left: &[Range], right: &[Range]) -> Vec<Range> {
    let mut common = Vec::new();
    for one in left {
        for other in right {
            let start = (&one.start).max(&other.start);
            let end = (&one.end).min(&other.end);
            if start < end {
                common.push(start.clone()..end.clone());
            }
        }
    }
    common
}

/// The keys of a range that are not in `hole`.
pub(super) fn without(range: &Range, hole: &Range) -> Vec<Range> {
    let around = [range.start.clone()..hole.start.clone(), hole.end.clone()..range.end.clone()];
    intersection(std::slice::from_ref(range), &around)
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
        keys_under(start)
    };

    match condition {
        Condition::Compare(_, Comparison { order, or_equal }, key) => {
            // A long text is stored shortened. Then only its first part is ordered, and the rows must be tested.
            let part = key::ordered_part(key, bytes_max);
            let of_type = starting_with(&key[..1]);
            let equal = starting_with(part.unwrap_or(key));

            let is_after_key = (*order == Ordering::Greater) != field.is_descending;
            let includes_key = *or_equal || part.is_some();
            let range = match (is_after_key, includes_key) {
                (true, true) => equal.start..of_type.end,
                (true, false) => equal.end..of_type.end,
                (false, true) => of_type.start..equal.end,
                (false, false) => of_type.start..equal.start,
            };

            let ranges = match condition.nearest_date().map(|(date, matches)| (starting_with(&date), matches))
            {
                Some((date, true)) if !range.contains(&date.start) => vec![range, date],
                Some((date, false)) => without(&range, &date),
                Some(_) | None => vec![range],
            };
            Some((ranges, part.is_none()))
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

            // The last byte of the key marks the end of the text. Without it, longer texts match too.
            Some((vec![starting_with(part.unwrap_or(&key[..key.len() - 1]))], part.is_none()))
        }
        Condition::Text(_, TextTest::EndsWith | TextTest::Contains, _)
        | Condition::All(_)
        | Condition::Any(_)
        | Condition::Not(_)
        | Condition::CompareFields(..)
        | Condition::HasItem(..)
        | Condition::Words(_)
        | Condition::Has(_) => None,
    }
}
