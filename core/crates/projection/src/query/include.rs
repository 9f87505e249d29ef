//! `include`: a left join by id with other views, in the same snapshot.
//!
//! An included row is what the caller would get from a query for its id. So a missing row and an invisible one are both `null`.
//! A reference that is no id, such as a list, is an error.
//!
//! Limits: [`INCLUDES_MAX`] references, one level, and the size of a page.

use super::{Field, PAGE_BYTES_MAX, Query, QueryError, Row, Search, View};
use crate::projection::ViewRow;
use cloudlysis_machine::wire::id::{EntityId, Name};
use cloudlysis_manifest::access::RowRules;
use cloudlysis_manifest::cel::{self, Meter, Shape};
use cloudlysis_manifest::manifest::ProjectionDef;
use cloudlysis_manifest::query::parse;
use serde::Serialize;
use serde_json::Value;

pub const INCLUDES_MAX: usize = 4;

/// A reference that a query follows.
#[derive(Clone, PartialEq, Debug)]
pub struct Include {
    pub field: String,
    pub view: Name,
    /// Selects the fields of the included rows.
    query: Query,
}

/// An included view in the snapshot of a query, with the rules of the caller for it.
#[derive(Debug)]
pub struct IncludedView<'a> {
    pub include: &'a Include,
    pub view: View,
    pub rules: Option<RowRules<'a>>,
}

impl Include {
    /// Parses a list such as `client.name,freelancer`.
    ///
    /// # Errors
    /// If it names a field that is no reference of the view.
    pub fn parse_all(text: &str, view: &ProjectionDef) -> Result<Vec<Self>, QueryError> {
        let invalid = |detail: String| QueryError::invalid("include", detail);
        let items = parse::sort(text).map_err(|error| invalid(error.to_string()))?;

        let paths = items
            .iter()
            .map(|one| one.field.path().filter(|_| !one.is_descending && one.field.function.is_none()));
        let paths = paths.collect::<Option<Vec<_>>>();
        let paths = paths.ok_or_else(|| {
            invalid("only references are allowed, such as `client` or `client.name`".into())
        })?;

        let mut all: Vec<Self> = Vec::new();
        for field in paths.iter().map(|path| &path[0]) {
            if all.iter().any(|include| include.field == *field) {
                continue;
            }
            let unknown = || invalid(format!("`{field:.100}` is not in the `references` of `{}`", view.name));
            let target = view.references.get(field).ok_or_else(unknown)?;

            let mut query = Query::parse("", "", "")?;
            let inner = paths.iter().filter(|path| path[0] == *field).map(|path| &path[1..]);
            if inner.clone().all(|path| !path.is_empty()) {
                query.fields = inner.map(|path| Field::at(path.to_vec())).collect();
            }
            all.push(Self { field: field.clone(), view: target.clone(), query });
        }

        if all.len() > INCLUDES_MAX {
            return Err(invalid(format!("at most {INCLUDES_MAX} references are allowed")));
        }
        Ok(all)
    }

    /// The selected fields of the included rows. Empty for all.
    #[must_use]
    pub fn fields(&self) -> &[Field] {
        &self.query.fields
    }
}

/// Appends text, and then a value as JSON.
fn append(json: &mut Vec<u8>, text: &str, value: &impl Serialize) {
    json.extend_from_slice(text.as_bytes());
    serde_json::to_writer(json, value).expect("strings and numbers serialise");
}

impl Search<'_> {
    /// For each row, the JSON object with the rows that it refers to. The list ends early if a page has no room for more.
    ///
    /// # Errors
    /// If a reference is hidden or is no id, or a field is unknown.
    pub fn included(&self, rows: &[Row], others: &[IncludedView<'_>]) -> Result<Vec<Vec<u8>>, QueryError> {
        if others.is_empty() {
            return Ok(vec![Vec::new(); rows.len()]);
        }

        let searches = others.iter().map(|other| self.search_in(other)).collect::<Result<Vec<_>, _>>()?;
        let names = Vec::from_iter(others.iter().map(|other| other.include.field.as_str()));
        let catalog = self.catalog()?;

        let mut all = Vec::with_capacity(rows.len());
        let mut bytes = 0;
        for row in rows {
            let references = self.references_of(row, &names)?;

            let mut json = Vec::with_capacity(512);
            for (name, search) in names.iter().zip(&searches) {
                let separator = if json.is_empty() { "{" } else { "," };
                append(&mut json, separator, name);
                let ids = ids_in(name, &references[name], catalog.shape.field(name))?;
                search.append_row(ids, &mut json)?;
            }
            json.push(b'}');

            bytes += row.json.len() + json.len();
            if bytes > PAGE_BYTES_MAX && !all.is_empty() {
                break;
            }
            all.push(json);
        }
        Ok(all)
    }

    fn search_in<'s>(
        &'s self,
        IncludedView { include, view, rules }: &'s IncludedView<'_>,
    ) -> Result<Search<'s>, QueryError> {
        if self.is_hidden(&Field::at(vec![include.field.clone()])) {
            return Err(QueryError::Hidden { argument: "include", field: include.field.clone() });
        }

        let search = Search { view, query: &include.query, rules: rules.as_ref(), ..*self };
        if !include.fields().is_empty() {
            let catalog = search.catalog()?;
            include.fields().iter().try_for_each(|field| search.check_known("include", field, &catalog))?;
        }
        Ok(search)
    }

    /// These fields of a row. `fields` can have left them out of what the caller gets.
    fn references_of(&self, row: &Row, names: &[&str]) -> Result<Value, QueryError> {
        if self.query.fields.is_empty()
            && let Some(found) = crate::projection::partial::decode(&row.json, names)
        {
            return Ok(found);
        }
        let stored = self.view.stored(self.txn, &row.id)?.map(|stored| ViewRow::decode_only(stored, names));
        Ok(stored.transpose()?.map(|stored| stored.value).unwrap_or_default())
    }

    /// Appends a colon, and the first row that the caller can see under one of these ids.
    fn append_row(&self, ids: Vec<String>, json: &mut Vec<u8>) -> Result<(), QueryError> {
        for id in ids.iter().filter_map(|id| EntityId::parse(id).ok()) {
            if let Some(stored) = self.view.stored(self.txn, &id)?
                && let Some(row) = self.show(id, stored, true, &mut 0)?
            {
                append(json, ":{\"id\":", &row.id);
                json.extend_from_slice(b",\"row\":");
                json.extend_from_slice(&row.json);
                append(json, ",\"seq\":", &row.seq);
                json.push(b'}');
                return Ok(());
            }
        }

        json.extend_from_slice(b":null");
        Ok(())
    }
}

/// The ids that a reference can stand for: a string as it is, and the id that a program would make of the value. So an integer
/// stands for its digits, and a stored timestamp also for its form without trailing zeros.
fn ids_in(field: &str, reference: &Value, shape: &Shape) -> Result<Vec<String>, QueryError> {
    let unfit = |detail| QueryError::UnfitValue { column: field.to_owned(), detail };
    if reference.is_array() {
        return Err(unfit(
            "a row has a list there, but a reference is one id; make a row of each item with `for_each`",
        ));
    }

    let mut ids = Vec::from_iter(reference.as_str().map(str::to_owned));
    match cel::Value::of_json(reference, shape).to_id(&mut Meter::new(u64::MAX)) {
        Ok(Value::Null) => {}
        Ok(Value::String(id)) => ids.push(id),
        Ok(Value::Number(id)) if !id.is_f64() => ids.push(id.to_string()),
        Ok(_) | Err(_) => {
            return Err(unfit("a row has a value there that is no string and no integer, so it is no id"));
        }
    }
    ids.dedup();
    Ok(ids)
}
