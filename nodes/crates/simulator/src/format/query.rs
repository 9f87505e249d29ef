//! An item of `queries` in a test: the arguments of a query, its caller, and what it must return.
//!
//! ```yaml
//! - { view: contracts, sort: -cents, as: { roles: [member], user: u-1 }, ids: [c-2, c-1] }
//! ```

use super::names;
use cloudlysis_core::manifest::{App, ProjectionDef};
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::query::{Include, LIMIT_MAX, Query, QueryError, Totals};
use cloudlysis_core::source::yaml::Node;
use serde_json::Value;

const ARGUMENTS: [&str; 7] = ["filter", "sort", "fields", "include", "group", "totals", "time_zone"];
pub(crate) const RESULTS: [&str; 4] = ["ids", "rows", "groups", "denied"];

pub(crate) struct Arguments {
    pub(crate) query: Query,
    pub(crate) includes: Vec<Include>,
    pub(crate) totals: Option<Totals>,
}

impl Arguments {
    pub(crate) fn parse(written: &Value, view: &ProjectionDef, app: &App) -> Result<Self, QueryError> {
        let [filter, sort, fields, include, group, totals, zone] =
            ARGUMENTS.map(|name| written[name].as_str().unwrap_or_default());
        let totals = Totals::parse([group, totals, sort, zone], &app.zones)?;
        let query = Query::parse(filter, if totals.is_some() { "" } else { sort }, fields)?;
        Ok(Self { query, includes: Include::parse_all(include, view)?, totals })
    }

    /// Describes an expected name that no result can have.
    fn unknown_name(&self, written: &Value, view: &ProjectionDef, app: &App) -> Option<String> {
        let in_included =
            |row: &Value, field: &String| match self.includes.iter().find(|one| one.field == *field) {
                Some(include) => {
                    unknown_field(&row["included"][field]["row"], app.projections.get(&include.view)?)
                }
                None => Some(format!("`{field}` is not in `include`")),
            };
        let in_row = |row: &Value| {
            unknown_field(&row["row"], view)
                .or_else(|| names_of(&row["included"]).find_map(|field| in_included(row, field)))
        };

        let labels = self.totals.as_ref().map(Totals::labels).unwrap_or_default().concat();
        let in_group = |group: &Value| {
            let mut names = names_of(&group["key"]).chain(names_of(&group["totals"]));
            names
                .find(|name| !labels.contains(&name.as_str()))
                .map(|name| format!("`{name}` is not in `group` or `totals`"))
        };

        let expected = |list: &str| written[list].as_array().into_iter().flatten();
        expected("rows").find_map(in_row).or_else(|| expected("groups").find_map(in_group))
    }
}

/// Checks the view, the arguments and the caller of a query. `fields` are those of `node`.
pub(crate) fn read<'a>(
    node: &Node,
    fields: &mut Fields<'_>,
    app: &'a App,
    reader: &mut Reader<'_>,
) -> Option<(&'a ProjectionDef, Arguments)> {
    let view = fields.required("view", reader);
    for argument in ARGUMENTS.into_iter().filter_map(|name| fields.optional(name)) {
        reader.text(argument);
    }
    if let Some(limit) = fields.optional("limit") {
        reader.integer(limit, 1, LIMIT_MAX as u64);
    }
    if let Some(caller) = fields.optional("as") {
        super::caller::read(caller, app, reader);
    }

    let (_, view) = names::find("view", &reader.text(view?)?, &app.projections, view?.span, reader)?;
    let arguments = Arguments::parse(&node.to_json(), view, app);
    Some((view, arguments.map_err(|error| reader.error(node.span, error.to_string(), None)).ok()?))
}

pub(super) fn check(node: &Node, app: &App, reader: &mut Reader<'_>) {
    let mut fields = Fields::of(node, "query", reader);
    let query = read(node, &mut fields, app, reader);

    if RESULTS.map(|name| fields.optional(name)).iter().all(Option::is_none) {
        reader.error(node.span, "a query must expect `ids`, `rows`, `groups` or `denied`".to_owned(), None);
    }
    fields.finish(reader);

    // `null` equals a field that does not exist, so a wrong name would pass.
    for (list, names) in [("rows", &["id", "row", "included"][..]), ("groups", &["key", "totals"])] {
        for item in node.field(list).map(|list| reader.items(list)).unwrap_or_default() {
            let mut fields = Fields::of(item, "result of a query", reader);
            names.iter().for_each(|name| fields.allow(name));
            fields.finish(reader);
        }
    }

    let error = query.and_then(|(view, arguments)| arguments.unknown_name(&node.to_json(), view, app));
    error.into_iter().for_each(|error| reader.error(node.span, error, None));
}

fn names_of(object: &Value) -> impl Iterator<Item = &String> {
    object.as_object().into_iter().flat_map(|fields| fields.keys())
}

fn unknown_field(expected: &Value, view: &ProjectionDef) -> Option<String> {
    let missing =
        names_of(expected).find_map(|field| view.row.missing(&[view.name.to_string(), field.clone()]));
    missing.map(|(message, help)| format!("{message}; {help}"))
}
