//! Totals by groups, as `GROUP BY` gives them. They come from one snapshot, and are complete or an error.
//!
//! Only the rows that a page would return are added, or can cause an error.
//!
//! Limits: [`KEYS_MAX`] keys, [`TOTALS_MAX`] totals, [`GROUPS_MAX`] groups within the size of a page, and [`COUNT_MAX`] rows.
//! [`EXAMINED_MAX`] of these may be invisible.

mod values;

use super::untyped_order::has_two_orders;
use super::{COUNT_MAX, EXAMINED_MAX, Field, PAGE_BYTES_MAX, QueryError, Search, SortField};
use crate::projection::ViewRow;
use crate::projection::keys::id_in_token;
use crate::projection::registry::faults;
use cloudlysis_machine::calendar::Zones;
use cloudlysis_manifest::cel::Shape;
use cloudlysis_manifest::query::field::RowRef;
use cloudlysis_manifest::query::totals::{Column, GroupKey, Total, WrittenColumn};
use cloudlysis_manifest::query::{Reading, parse};
use jiff::tz::TimeZone;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use values::{Accumulator, Cell, Unfit};

const KEYS_MAX: usize = 3;
const TOTALS_MAX: usize = 8;
pub const GROUPS_MAX: usize = 10_000;

/// The parsed arguments. Each key and each total has its label.
#[derive(Clone, Debug)]
pub struct Totals {
    keys: Vec<(String, GroupKey)>,
    totals: Vec<(String, Total)>,
    /// Positions among the keys and the totals, and whether each descends.
    order: Vec<(usize, bool)>,
    zone: TimeZone,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Groups {
    /// The first ones, each with `key` and `totals`.
    pub first: Vec<Value>,
    pub count: usize,
    pub examined: usize,
    pub index: Option<String>,
}

struct Group {
    key: Vec<Cell>,
    totals: Vec<Accumulator>,
}

/// The groups of the rows so far.
struct Grouping<'t> {
    totals: &'t Totals,
    groups: BTreeMap<Vec<u8>, Group>,
    /// The key of the current row.
    key: Vec<u8>,
    /// Of the keys, and of the strings that `min` and `max` keep.
    bytes: usize,
}

fn too_large(what: &str) -> QueryError {
    QueryError::TooLarge(format!(
        "{what}; narrow the filter with an index, or keep the totals in a summary view"
    ))
}

fn unfit(label: &str) -> impl FnOnce(Unfit) -> QueryError {
    move |detail| QueryError::UnfitValue { column: label.to_owned(), detail }
}

impl Totals {
    /// An empty text means that the argument is absent. `None` if the query is for rows.
    ///
    /// # Errors
    /// [`QueryError::Invalid`] names the argument.
    pub fn parse(
        [group, totals, sort, time_zone]: [&str; 4],
        zones: &Zones,
    ) -> Result<Option<Self>, QueryError> {
        if group.is_empty() && totals.is_empty() {
            let misplaced = QueryError::invalid("time_zone", "it applies only to the periods in `group`");
            return if time_zone.is_empty() { Ok(None) } else { Err(misplaced) };
        }

        let group = list("group", group, KEYS_MAX)?;
        let totals = list("totals", if totals.is_empty() { "count()" } else { totals }, TOTALS_MAX)?;
        let position_of = |wanted: WrittenColumn| {
            let position = group.iter().chain(&totals).position(|one| one.column == wanted.column);
            let missing =
                || QueryError::invalid("sort", format!("`{}` is not in `group` or `totals`", wanted.label));
            position.map(|position| (position, wanted.is_descending)).ok_or_else(missing)
        };
        let order = list("sort", sort, KEYS_MAX + TOTALS_MAX)?
            .into_iter()
            .map(position_of)
            .collect::<Result<_, _>>()?;

        let keys = group.into_iter().map(|one| match one.column {
            Column::Key(key) if !one.is_descending => Ok((one.label, key)),
            Column::Key(_) | Column::Total(_) => {
                Err(QueryError::invalid("group", "expected fields and periods, such as `status,month(at)`"))
            }
        });
        let totals = totals.into_iter().map(|one| match one.column {
            Column::Total(total) if !one.is_descending => Ok((one.label, total)),
            Column::Key(_) | Column::Total(_) => {
                Err(QueryError::invalid("totals", "expected totals, such as `count(),sum(cents)`"))
            }
        });

        let zone = if time_zone.is_empty() { Some(TimeZone::UTC) } else { zones.get(time_zone) };
        let zone = zone.ok_or_else(|| {
            QueryError::invalid("time_zone", "expected an IANA name, such as `Europe/Oslo`")
        })?;
        Ok(Some(Self {
            keys: keys.collect::<Result<_, _>>()?,
            totals: totals.collect::<Result<_, _>>()?,
            order,
            zone,
        }))
    }

    /// The labels of the keys, and those of the totals.
    #[must_use]
    pub fn labels(&self) -> [Vec<&str>; 2] {
        let keys = self.keys.iter().map(|(label, _)| label.as_str());
        [keys.collect(), self.totals.iter().map(|(label, _)| label.as_str()).collect()]
    }

    /// Each field, with its argument.
    fn fields(&self) -> impl Iterator<Item = (&'static str, &Field)> {
        let keys = self.keys.iter().map(|(_, key)| ("group", &key.field));
        keys.chain(self.totals.iter().map(|(_, total)| ("totals", &total.field)))
    }

    /// The same for rows of this shape.
    fn typed(&self, row: &Shape) -> Result<Self, QueryError> {
        let mut typed = self.clone();
        for (_, key) in &mut typed.keys {
            key.field.apply_shape(row);
        }
        for (label, total) in &mut typed.totals {
            values::apply_shape(total, row)
                .map_err(|detail| QueryError::invalid("totals", format!("`{label}`: {detail}")))?;
        }
        Ok(typed)
    }
}

fn list(argument: &'static str, text: &str, max: usize) -> Result<Vec<WrittenColumn>, QueryError> {
    let all = parse::columns(text).map_err(|error| QueryError::invalid(argument, error))?;
    if all.len() > max {
        return Err(QueryError::invalid(argument, format!("at most {max} items are allowed")));
    }
    Ok(all)
}

impl<'t> Grouping<'t> {
    fn new(totals: &'t Totals) -> Self {
        let mut grouping = Self { totals, groups: BTreeMap::new(), key: Vec::new(), bytes: 0 };

        // Without keys there is one group, even if no row matches.
        if totals.keys.is_empty() {
            grouping.add_group(Vec::new());
        }
        grouping
    }

    fn add_group(&mut self, key: Vec<Cell>) {
        let totals = vec![Accumulator::EMPTY; self.totals.totals.len()];
        self.bytes += self.key.len();
        self.groups.insert(self.key.clone(), Group { key, totals });
    }

    fn add(&mut self, row: RowRef<'_>) -> Result<(), QueryError> {
        let Totals { keys, totals, zone, .. } = self.totals;
        self.key.clear();
        for (label, key) in keys {
            values::append_key(key, row, zone, &mut self.key).map_err(unfit(label))?;
        }

        let Some(group) = self.groups.get_mut(&self.key) else {
            let cells =
                keys.iter().map(|(label, key)| values::key_cell(key, row, zone).map_err(unfit(label)));
            self.add_group(cells.collect::<Result<_, _>>()?);
            return self.add(row);
        };
        for ((label, total), accumulator) in totals.iter().zip(&mut group.totals) {
            self.bytes -= accumulator.bytes();
            accumulator.add(total, row).map_err(unfit(label))?;
            self.bytes += accumulator.bytes();
        }

        if self.groups.len() > GROUPS_MAX || self.bytes > PAGE_BYTES_MAX {
            return Err(too_large(&format!(
                "it has more than {GROUPS_MAX} groups, or more than a page can hold"
            )));
        }
        Ok(())
    }

    /// Refuses untyped amounts and times that would have other groups, or another order, by their values.
    fn check_untyped_keys(&self, row: &Shape) -> Result<(), QueryError> {
        for (position, (_, key)) in self.totals.keys.iter().enumerate() {
            let field = SortField::ascending(key.field.clone());
            if key.period.is_some() || !field.is_untyped(row) {
                continue;
            }

            // With a second field, two spellings of one value count as misplaced.
            let mut keys = Vec::from_iter(
                self.groups.values().map(|group| vec![group.key[position].order.clone(), Vec::new()]),
            );
            keys.sort_unstable();

            let is_sorted = self.totals.order.iter().any(|(sorted, _)| *sorted == position);
            let has_amounts = keys
                .iter()
                .any(|key| matches!(SortField::reading_of(&key[0]), Reading::Amount | Reading::Time));
            if (is_sorted || has_amounts) && has_two_orders(&keys, 0) {
                return Err(QueryError::two_orders("group", &field));
            }
        }
        Ok(())
    }

    /// The first groups in the wanted order, and else in that of their keys.
    fn finish(self, limit: usize) -> Result<Vec<Value>, QueryError> {
        let mut lines = Vec::with_capacity(self.groups.len());
        for Group { key: mut cells, totals } in self.groups.into_values() {
            for ((label, total), accumulator) in self.totals.totals.iter().zip(totals) {
                cells.push(accumulator.finish(total.summary).map_err(unfit(label))?);
            }
            lines.push(cells);
        }

        // The sort is stable, so the last order comes first.
        for (position, is_descending) in self.totals.order.iter().rev() {
            lines.sort_by(|one, other| {
                let order = one[*position].order.cmp(&other[*position].order);
                if *is_descending { order.reverse() } else { order }
            });
        }

        let labels = self.totals.labels();
        let mut groups = Vec::new();
        let mut bytes = 0;
        for cells in lines.into_iter().take(limit) {
            let mut values = cells.into_iter().map(|cell| cell.value);
            let [key, totals] =
                labels.each_ref().map(|labels| Value::from_iter(labels.iter().copied().zip(&mut values)));
            let group = json!({ "key": key, "totals": totals });

            bytes += group.to_string().len();
            if bytes > PAGE_BYTES_MAX {
                return Err(too_large("its groups need more than the size of a page without a `limit`"));
            }
            groups.push(group);
        }
        Ok(groups)
    }
}

impl Search<'_> {
    /// Adds up the rows of all pages, and returns at most `limit` groups.
    ///
    /// # Errors
    /// As [`page`](Self::page), and if a limit is exceeded or a value does not fit its total.
    pub fn totals(&self, totals: &Totals, limit: usize) -> Result<Groups, QueryError> {
        let catalog = self.catalog()?;
        totals.fields().try_for_each(|(argument, field)| self.check_visible(argument, field, &catalog))?;
        let totals = totals.typed(&catalog.shape)?;

        let fields = totals.fields().map(|(_, field)| field).chain(self.query.filter.fields());
        let names = Vec::from_iter(fields.filter_map(|field| Some(field.path()?.first()?.as_str())));

        let sees_all = self.sees_all() || self.view.faults.has(faults::PROJECTION_TOTALS_SEE_ALL);

        self.with_plans(&[], |plans| {
            let plan = &plans[0];
            let mut grouping = Grouping::new(&totals);
            let mut examined = 0;
            let mut invisible = 0;

            let is_complete = self.scan_stored(plan, None, &mut |_, id, stored| {
                let Some(stored) = stored else { return Ok(ControlFlow::Continue(())) };
                let id = id_in_token(id)?;
                let visible = if sees_all {
                    Some(ViewRow::decode_only(stored, &names)?)
                } else {
                    self.visible(&id, stored, &mut 0)?
                };

                examined += 1;
                invisible += usize::from(visible.is_none() && self.rules.is_some());
                if let Some(row) = visible.as_ref().map(|row| row.with_id(&id))
                    && (plan.is_exact || self.matches(row)?)
                {
                    grouping.add(row)?;
                }
                let is_beyond_limit = examined > COUNT_MAX || invisible > EXAMINED_MAX;
                Ok(if is_beyond_limit { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            })?;
            if !is_complete {
                return Err(too_large("it must read too many rows"));
            }

            grouping.check_untyped_keys(&catalog.shape)?;
            let count = grouping.groups.len();
            Ok(Groups { first: grouping.finish(limit)?, count, examined, index: plan.index_names() })
        })
    }
}
