//! What a query asks for, and what a caller sees of a stored row.
//!
//! A caller cannot filter or sort by a field that one of its rules hides, and no index with such a field is used for it:
//! the matches or their order would show the values.

use super::{QueryError, Row, View};
use crate::projection::{Catalog, ViewRow};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::{EntityId, Name, derive_hex};
use cloudlysis_manifest::access::RowRules;
use cloudlysis_manifest::query::field::{Field, RowRef, SortField};
use cloudlysis_manifest::query::filter::Condition;
use cloudlysis_manifest::query::{index, parse};
use serde_json::{Map, Value};
use std::borrow::Cow;

/// A parsed filter, sort order and list of fields.
#[derive(Clone, PartialEq, Debug)]
pub struct Query {
    pub(super) filter: Condition,
    pub(super) sort: Vec<SortField>,
    /// The order is `-rank()`. Then `sort` is empty.
    pub(super) is_ranked: bool,
    /// Empty for all.
    pub(super) fields: Vec<Field>,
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

        let is_ranked = sort.contains("rank()");
        if is_ranked && (sort.trim() != "-rank()" || filter.words().is_none()) {
            let detail = "`-rank()` must stand alone, and needs a filter with `words(…).match(\"…\")`";
            return Err(QueryError::invalid("sort", detail));
        }

        let sort = if is_ranked { "" } else { sort };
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
        Ok(Self { filter, sort, is_ranked, fields, fingerprint, catalog: None })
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
        let Query { filter, sort, fields, fingerprint, .. } = self.query;
        if fingerprint.is_none() && fields.is_empty() {
            return Ok(());
        }

        let catalog = self.catalog()?;
        filter.fields().into_iter().try_for_each(|field| self.check_visible("filter", field, &catalog))?;
        sort.iter().try_for_each(|one| self.check_visible("sort", &one.field, &catalog))?;

        // A hidden field may be selected: it is then just missing in the result.
        fields.iter().try_for_each(|field| self.check_known("fields", field, &catalog))?;

        if let Some(field) = filter.unsortable_date() {
            let detail = format!("`{field}` is compared with a date: write that as YYYY-MM-DD");
            return Err(QueryError::invalid("filter", detail));
        }

        let Some((field, expected)) = filter.mistyped_bound(&catalog.shape) else { return Ok(()) };
        let detail =
            format!("`{}` is {expected}, but the value that it is compared with is not", field.as_written());
        Err(QueryError::invalid("filter", detail))
    }

    pub(super) fn catalog(&self) -> Result<Cow<'_, Catalog>, Halt> {
        Ok(match &self.query.catalog {
            Some(catalog) => Cow::Borrowed(catalog),
            None => Cow::Owned(Catalog::read(self.txn, &self.view.name)?.unwrap_or_default()),
        })
    }

    pub(super) fn check_known(
        &self,
        argument: &'static str,
        field: &Field,
        catalog: &Catalog,
    ) -> Result<(), QueryError> {
        if let Some([reference, _, ..]) = field.path()
            && catalog.references.contains(reference)
        {
            let detail = format!(
                "`{reference}` is an id; only `include` can name the fields of its row, one level deep"
            );
            return Err(QueryError::invalid(argument, detail));
        }

        let unknown = field.path().and_then(|path| unknown_field(catalog, &self.view.name, path));
        let Some((message, help)) = unknown else { return Ok(()) };

        // The help names other fields, and these may be hidden.
        let detail = if self.rules.is_some() { message } else { format!("{message}; {help}") };
        Err(QueryError::invalid(argument, detail))
    }

    pub(super) fn check_visible(
        &self,
        argument: &'static str,
        field: &Field,
        catalog: &Catalog,
    ) -> Result<(), QueryError> {
        self.check_known(argument, field, catalog)?;
        if self.is_hidden(field) {
            return Err(QueryError::Hidden { argument, field: field.as_written().to_string() });
        }
        Ok(())
    }

    /// The same search without a time limit. A busy machine must not turn a query into an error.
    pub(super) const fn untimed(&self) -> Self {
        Self { is_late: &|| false, ..*self }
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
    #[inline]
    pub(super) fn show(
        &self,
        id: EntityId,
        stored: &[u8],
        matches: bool,
        cost: &mut u64,
    ) -> Result<Option<Row>, QueryError> {
        let (seq, json) = ViewRow::split(stored)?;
        if matches && self.sees_whole_rows() {
            return Ok(Some(Row { id, seq, json: json.to_vec() }));
        }
        self.show_parsed(id, stored, matches, cost)
    }

    fn show_parsed(
        &self,
        id: EntityId,
        stored: &[u8],
        matches: bool,
        cost: &mut u64,
    ) -> Result<Option<Row>, QueryError> {
        // The rules come first, so that the time of a query says nothing about rows of others.
        let Some(ViewRow { mut value, seq }) = self.visible(&id, stored, cost)? else { return Ok(None) };
        if !matches && !self.matches(RowRef { id: id.as_str(), seq, value: &value })? {
            return Ok(None);
        }

        let fields = &self.query.fields;
        if !fields.is_empty() {
            let paths: Vec<&[String]> = fields.iter().filter_map(Field::path).collect();
            value = select(value, &paths).unwrap_or_default();
        }
        let json = serde_json::to_vec(&value).expect("JSON values serialise");
        Ok(Some(Row { id, seq, json }))
    }

    /// A row without its hidden fields. `None` if it has expired, or if no rule admits it.
    pub(super) fn visible(
        &self,
        id: &EntityId,
        stored: &[u8],
        cost: &mut u64,
    ) -> Result<Option<ViewRow>, Halt> {
        let row = ViewRow::decode(stored)?;
        if self.view.version.has_expired(&row.value, self.now) {
            return Ok(None);
        }

        let Some(rules) = self.rules else { return Ok(Some(row)) };
        Ok(rules.apply(id.as_str(), row.value, cost).map(|value| ViewRow { seq: row.seq, value }))
    }

    /// Whether the filter is true for a row. It is an error if that depends on a guess.
    pub(super) fn matches(&self, row: RowRef<'_>) -> Result<bool, QueryError> {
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
