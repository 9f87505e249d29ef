//! What a query asks for, and what a caller sees of a stored row.
//!
//! A caller cannot filter or sort by a field that one of its rules hides, and no index with such a field is used for it:
//! the matches or their order would show the values.

use super::{QueryError, Row, View};
use crate::projection::{Catalog, ViewRow, indexes};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{EntityId, Name, derive_hex};
use cloudlysis_manifest::access::RowRules;
use cloudlysis_manifest::query::field::{Field, Place, RowRef, SortField};
use cloudlysis_manifest::query::filter::{Comparison, Condition};
use cloudlysis_manifest::query::index::{self, Index};
use cloudlysis_manifest::query::{key, parse};
use serde_json::{Map, Value};
use std::borrow::Cow;

/// A parsed filter, sort order and list of fields.
#[derive(Clone, PartialEq, Debug)]
pub struct Query {
    pub(super) filter: Condition,
    pub(super) sort: Vec<SortField>,
    /// Empty for all.
    fields: Vec<Field>,
    /// Ties a cursor to the filter and the order. `None` if there are none: then a cursor is an id.
    pub(super) fingerprint: Option<String>,
    /// The catalog of the view, if [`Self::typed`] has read it.
    pub(super) catalog: Option<Catalog>,
}

impl Query {
    /// An empty text means that the argument is absent.
    ///
    /// # Errors
    /// [`QueryError::Invalid`] names the argument.
    pub fn parse(filter: &str, sort: &str, fields: &str) -> Result<Self, QueryError> {
        let fingerprint =
            (!filter.is_empty() || !sort.is_empty()).then(|| format!("{:.8}", derive_hex(&[filter, sort])));
        let filter = parse::filter(filter).map_err(|error| QueryError::invalid("filter", error))?;

        let sort = parse::sort(if fingerprint.is_some() { sort } else { "id" })
            .map_err(|error| QueryError::invalid("sort", error))?;

        // A field adds nothing to the order if it is repeated, or follows the unique id.
        let is_useless =
            |at: usize| sort[..at].iter().any(|one| one.field == sort[at].field || one.field == Field::ID);
        if sort.iter().filter(|one| one.field != Field::ID).count() > index::FIELDS_MAX
            || (0..sort.len()).any(is_useless)
        {
            return Err(QueryError::invalid(
                "sort",
                format!("at most {} different fields are allowed, and then `id`", index::FIELDS_MAX),
            ));
        }

        // A list of fields has the syntax of a sort order, without directions and functions.
        let fields = parse::sort(fields).map_err(|error| QueryError::invalid("fields", error))?;
        if fields.iter().any(|one| one.is_descending || one.field.function.is_some()) {
            return Err(QueryError::invalid(
                "fields",
                "only names are allowed, such as `status,customer.city`",
            ));
        }

        let fields = fields.into_iter().map(|one| one.field).collect();
        Ok(Self { filter, sort, fields, fingerprint, catalog: None })
    }

    /// The same query, so that it compares the decimals and times of this view by their values, as its indexes do.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn typed(&self, txn: &dyn ReadTxn, view: &View) -> Result<Cow<'_, Self>, Halt> {
        if self.fingerprint.is_none() {
            return Ok(Cow::Borrowed(self));
        }

        let catalog = Catalog::read(txn, &view.name)?.unwrap_or_default();
        let mut query = self.clone();
        query.filter.apply_shape(&catalog.shape);
        for one in &mut query.sort {
            one.field.apply_shape(&catalog.shape);
        }

        query.catalog = Some(catalog);
        Ok(Cow::Owned(query))
    }
}

/// A query of one caller, on one snapshot.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "a snapshot does not implement it")]
pub struct Search<'a> {
    pub txn: &'a dyn ReadTxn,
    pub view: &'a View,
    pub query: &'a Query,
    /// `None` if the caller may read everything.
    pub rules: Option<&'a RowRules<'a>>,
    /// Rows that have expired by then do not exist.
    pub now: Wall,
    /// Whether the time for the query is over.
    pub is_late: &'a dyn Fn() -> bool,
}

impl Search<'_> {
    pub(super) fn is_hidden(&self, field: &Field) -> bool {
        self.rules.zip(field.path()).is_some_and(|(rules, path)| rules.may_hide(path))
    }

    /// # Errors
    /// If the query names a hidden field, or one that no version of the view has had.
    pub fn check_fields(&self) -> Result<(), QueryError> {
        let Query { filter, sort, fields, fingerprint, catalog } = self.query;
        if fingerprint.is_none() && fields.is_empty() {
            return Ok(());
        }

        let named = [
            ("filter", filter.fields()),
            ("sort", sort.iter().map(|one| &one.field).collect()),
            ("fields", fields.iter().collect()),
        ];
        let catalog = match catalog {
            Some(catalog) => Cow::Borrowed(catalog),
            None => Cow::Owned(Catalog::read(self.txn, &self.view.name)?.unwrap_or_default()),
        };

        for (argument, field) in
            named.iter().flat_map(|(argument, fields)| fields.iter().map(move |field| (*argument, field)))
        {
            let Some(path) = field.path() else { continue };

            if let Some((message, help)) = unknown_field(&catalog, &self.view.name, path) {
                // The help names other fields, and these may be hidden.
                return Err(QueryError::invalid(
                    argument,
                    if self.rules.is_some() { message } else { format!("{message}; {help}") },
                ));
            }

            // A hidden field may be selected: it is then just missing in the result.
            if argument != "fields" && self.is_hidden(field) {
                return Err(QueryError::Hidden { argument, field: field.as_written().to_string() });
            }
        }

        let Some((field, expected)) = filter.mistyped_bound(&catalog.shape) else { return Ok(()) };
        let detail =
            format!("`{}` is {expected}, but the value that it is compared with is not", field.as_written());
        Err(QueryError::invalid("filter", detail))
    }

    /// What the planner can use of the row rules.
    pub(super) fn rule_condition(&self) -> Option<Condition> {
        let (path, text) = self.rules?.equality()?;
        let mut key = Vec::new();
        key::text(text, &mut key);
        Some(Condition::Compare(Field { place: Place::Path(path), function: None }, Comparison::EQUAL, key))
    }

    /// The indexes that may be used for this caller, and the others.
    pub(super) fn indexes(&self, rule: Option<&Condition>) -> Result<(Vec<Index>, Vec<Index>), Halt> {
        let indexes = indexes::stored(self.txn, &self.view.version.name)?;

        // A hidden field reveals nothing if the rule fixes its value.
        let is_known =
            |field: &Field| !self.is_hidden(field) || rule.is_some_and(|rule| rule.fields() == [field]);
        Ok(indexes.into_iter().partition(|index| index.fields.iter().all(|one| is_known(&one.field))))
    }

    /// Whether the caller sees every row that matches the filter.
    pub(super) const fn sees_all(&self) -> bool {
        self.rules.is_none() && self.view.version.expires.is_none()
    }

    /// Whether the caller also gets all fields of these rows.
    pub(super) const fn sees_whole_rows(&self) -> bool {
        self.sees_all() && self.query.fields.is_empty()
    }

    /// What the caller sees of a stored row. `matches`: the filter is known to be true. Adds the gas of rules to `cost`.
    pub(super) fn show(
        &self,
        id: EntityId,
        stored: &[u8],
        matches: bool,
        cost: &mut u64,
    ) -> Result<Option<Row>, QueryError> {
        let (seq, json) = ViewRow::split(stored)?;
        let fields = &self.query.fields;
        if matches && self.sees_whole_rows() {
            return Ok(Some(Row { id, seq, json: json.to_vec() }));
        }

        let mut value = ViewRow::decode(stored)?.value;
        if self.view.version.has_expired(&value, self.now) {
            return Ok(None);
        }

        // The rules come first, so that the time of a query says nothing about rows of others.
        if let Some(rules) = self.rules {
            let Some(visible) = rules.apply(id.as_str(), value, cost) else { return Ok(None) };
            value = visible;
        }
        if !matches && !self.matches(RowRef { id: id.as_str(), seq, value: &value })? {
            return Ok(None);
        }

        if !fields.is_empty() {
            let paths: Vec<&[String]> = fields.iter().filter_map(Field::path).collect();
            value = select(value, &paths).unwrap_or_default();
        }
        let json = serde_json::to_vec(&value).expect("JSON values serialise");
        Ok(Some(Row { id, seq, json }))
    }

    /// Whether the filter is true for a row. It is an error if that depends on a guess.
    fn matches(&self, row: RowRef<'_>) -> Result<bool, QueryError> {
        let Query { filter, catalog, .. } = self.query;
        let Some(field) = catalog.as_ref().and_then(|catalog| filter.ambiguous_field(row, &catalog.shape))
        else {
            return Ok(filter.test(row) == Some(true));
        };

        let detail = format!(
            "a row has a value in `{field}` for which the comparison has another result by value than as it is written: write \
`decimal({field})` or `timestamp({field})`, or give the field a type with a schema"
        );
        Err(QueryError::invalid("filter", detail))
    }

    /// Reads one row.
    ///
    /// # Errors
    /// When the store cannot be read, or the query names an unknown field.
    pub fn get(&self, id: &EntityId) -> Result<Option<Row>, QueryError> {
        if !self.query.fields.is_empty() {
            self.check_fields()?;
        }

        let Some(stored) = self.view.stored(self.txn, id)? else { return Ok(None) };
        let has_no_filter = self.query.fingerprint.is_none();
        self.show(id.clone(), stored, has_no_filter, &mut 0)
    }
}

/// The message and the help for a path that no version of the view has had.
fn unknown_field(catalog: &Catalog, view: &Name, path: &[String]) -> Option<(String, String)> {
    let names = path.iter().map(|name| format!("{name:.1000}"));
    let path: Vec<String> = [view.to_string()].into_iter().chain(names).collect();

    // An earlier release may have given the view a field that only `fields` lists.
    let nested = catalog.nested_fields.as_ref().filter(|nested| nested.missing(&path[..2]).is_none());
    catalog.fields.missing(&path[..2]).or_else(|| nested?.missing(&path))
}

/// The parts of a value that the paths name. A path continues in every item of a list.
fn select(value: Value, paths: &[&[String]]) -> Option<Value> {
    match value {
        _ if paths.iter().any(|path| path.is_empty()) => Some(value),
        Value::Array(items) => Some(items.into_iter().filter_map(|item| select(item, paths)).collect()),
        Value::Object(fields) => {
            let selected = fields.into_iter().filter_map(|(name, inner)| {
                let rests: Vec<&[String]> =
                    paths.iter().filter(|path| path[0] == name).map(|path| &path[1..]).collect();
                if rests.is_empty() { None } else { Some((name, select(inner, &rests)?)) }
            });
            Some(selected.collect_tree::<Map<_, _>>().into())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => None,
    }
}
