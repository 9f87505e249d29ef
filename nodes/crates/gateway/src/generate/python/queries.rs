//! The types of the queries of each view. Python cannot compute types, so every allowed name is written out.

use super::{Signature, Writer, exactly, method};
use crate::generate::names::quoted;
use crate::generate::schema::{Field, Object, Type};
use crate::generate::view::{Kind, View, ViewField, written};
use cloudlysis_core::CollectTree;
use std::collections::BTreeMap;

const PERIODS: [&str; 5] = ["day", "week", "month", "quarter", "year"];
/// The nodes allow more, but each number of digits is another name for every field.
const AVERAGE_DIGITS: std::ops::RangeInclusive<u32> = 0..=6;

/// Each method with its options and its result. A name in braces is a type of the view.
const METHODS: [(&str, &str, &str); 6] = [
    ("get", "RowOptions[{field}, {include}]", "cloudlysis.VersionedRow[{row}, {included}] | None"),
    ("page", "PageOptions[{field}, {include}, {where}, {sort}]", "cloudlysis.Page[{row}, {included}]"),
    (
        "rows",
        "RowsOptions[{field}, {include}, {where}, {sort}]",
        "Iterator[cloudlysis.Row[{row}, {included}]]",
    ),
    ("export", "ExportOptions[{field}, {include}, {where}, {sort}]", "Generator[bytes, None, None]"),
    ("live", "LiveOptions[{field}, {where}]", "Generator[cloudlysis.LiveRows[{row}], None, None]"),
    (
        "totals",
        "TotalsOptions[{where}, {group}, {total}, {group sort}]",
        "cloudlysis.Totals[{key}, {totals}]",
    ),
];

/// Annotations by name.
type Members = BTreeMap<String, String>;

impl Writer<'_> {
    pub(super) fn query_methods(&mut self, views: &BTreeMap<String, View>) -> String {
        let types: Vec<_> = views.iter().map(|(name, view)| self.view_types(name, view, views)).collect();

        let mut methods = String::new();
        for (name, options, result) in METHODS {
            let mut signatures = Vec::new();
            for (view, types) in views.keys().zip(&types) {
                let mut parameters = vec![exactly("view", view)];
                parameters.extend((name == "get").then(|| "id: str".to_owned()));
                parameters.push(format!("**options: Unpack[cloudlysis.{}]", fill(options, types)));
                signatures.push(Signature { parameters, result: fill(result, types) });
            }
            methods += &method(name, None, &signatures);
        }
        methods
    }

    /// Declares the types that [`METHODS`] names.
    fn view_types(&mut self, name: &str, view: &View, views: &BTreeMap<String, View>) -> Members {
        let (includes, included) = self.includes(view, views);
        let (keys, totals) = self.columns(view);
        let mut sorts = both_directions(sortable(view).map(|(path, _)| path));
        sorts.push("-rank()".to_owned());

        let mut types = Members::new();
        types.insert("row".to_owned(), self.annotation(&view.row, &format!("{name} row")));
        types.insert("where".to_owned(), self.declare_where(name, view));

        let lists: [(&str, Vec<String>); 6] = [
            ("field", view.fields.keys().cloned().collect()),
            ("sort", sorts),
            ("include", includes),
            ("group", keys.keys().cloned().collect()),
            ("total", totals.keys().cloned().collect()),
            ("group sort", both_directions(keys.keys().chain(totals.keys()))),
        ];
        for (part, names) in lists {
            let alias = self.names.unique(&format!("{name} {part}"));
            let annotation = if is_open(view) { "str".to_owned() } else { one_of(&names) };
            self.declarations.push(format!("{alias}: TypeAlias = {annotation}\n"));
            types.insert(part.to_owned(), alias);
        }

        for (part, members) in [("included", included), ("key", keys), ("totals", totals)] {
            let others = is_open(view).then(|| Box::new(Type::Any));
            let object = Object { others, ..object(members, true) };
            types.insert(part.to_owned(), self.object_annotation(&object, &format!("{name} {part}")));
        }
        types
    }

    /// The items of `include`, and the members of `included`.
    fn includes(&mut self, view: &View, views: &BTreeMap<String, View>) -> (Vec<String>, Members) {
        let mut items = Vec::new();
        let mut members = Members::new();
        for (field, name) in &view.references {
            let Some(target) = views.get(name) else { continue };
            let row = self.annotation(&target.row, &format!("{name} row"));
            members.insert(field.clone(), format!("cloudlysis.Row[{row}] | None"));

            let reference = written(std::slice::from_ref(field));
            items.push(reference.clone());
            items.extend(includable(target).map(|path| match path.strip_prefix("row[") {
                Some(rest) => format!("{reference}[{rest}"),
                None => format!("{reference}.{path}"),
            }));
        }
        (items, members)
    }

    /// The keys and the totals that a group can have.
    fn columns(&mut self, view: &View) -> (Members, Members) {
        let mut keys = Members::new();
        let mut totals = Members::new();
        totals.insert("count()".to_owned(), "int".to_owned());
        let countable = view.fields.iter().filter(|(_, field)| !field.is_in_list);
        totals.extend(countable.map(|(path, _)| (format!("count({path})"), "int".to_owned())));

        for (path, field) in sortable(view).filter(|(path, _)| *path != "seq") {
            let mut value = self.annotation(&field.value, path);
            if !self.definitions.allows_null(&field.value) {
                value += " | None";
            }
            totals.extend(["min", "max"].map(|total| (format!("{total}({path})"), value.clone())));
            keys.insert(path.clone(), value);

            // A date is a text.
            if matches!(field.kind, Kind::Time | Kind::Text | Kind::Unknown) {
                keys.extend(PERIODS.map(|period| (format!("{period}({path})"), "str | None".to_owned())));
            }
            if matches!(field.kind, Kind::Number | Kind::Decimal | Kind::Unknown) {
                totals.insert(format!("sum({path})"), "str".to_owned());
                for digits in AVERAGE_DIGITS {
                    totals.insert(format!("avg({path},{digits})"), "str | None".to_owned());
                }
            }
        }
        (keys, totals)
    }

    fn declare_where(&mut self, view_name: &str, view: &View) -> String {
        if is_open(view) {
            return "cloudlysis.Where".to_owned();
        }

        let name = self.names.unique(&format!("{view_name} where"));
        let mut members = Members::new();
        members.extend(["$and", "$or"].map(|key| (key.to_owned(), format!("abc.Sequence[{name}]"))));
        members.insert("$not".to_owned(), name.clone());
        members.extend(view.words.iter().map(|words| (words.clone(), "cloudlysis.WordSearch".to_owned())));
        for (path, field) in &view.fields {
            members.insert(path.clone(), self.condition(field));
        }

        self.declare_object(&name, &object(members, false), "");
        name
    }

    /// A value of the field, or its operators. Fields of the same type share these.
    fn condition(&mut self, field: &ViewField) -> String {
        let own = self.annotation(&field.value, "");
        let operand = match field.kind {
            Kind::Text => "str",
            Kind::Choice => own.as_str(),
            Kind::Number => "float",
            Kind::Decimal => "cloudlysis.Amount",
            Kind::Time => "cloudlysis.Time",
            Kind::Collection => "None",
            Kind::Unknown => "cloudlysis.Constant",
        };
        let is_ordered = !matches!(field.kind, Kind::Choice | Kind::Collection);
        let adds_null = is_ordered && self.definitions.allows_null(&field.value);
        let value = if adds_null { format!("{operand} | None") } else { operand.to_owned() };

        let mut operators = Members::new();
        let mut add = |names: &[&str], annotation: &str| {
            operators.extend(names.iter().map(|name| ((*name).to_owned(), annotation.to_owned())));
        };
        add(&["exists"], "bool");
        add(&["eq", "ne"], &value);
        add(&["in"], &format!("abc.Sequence[{value}]"));
        if is_ordered {
            add(&["lt", "lte", "gt", "gte"], operand);
        }
        if matches!(field.kind, Kind::Text | Kind::Unknown) {
            add(&["starts_with", "ends_with", "contains"], "str");
        }
        if matches!(field.kind, Kind::Collection | Kind::Unknown) {
            add(&["has"], &own);
        }

        if !self.operators.contains_key(&operators) {
            let place = format!("{} operators", field.kind.name());
            let name = self.object_annotation(&object(operators.clone(), false), &place);
            self.operators.insert(operators.clone(), name);
        }
        format!("{value} | {}", self.operators[&operators])
    }
}

/// Whether its rows can have any field.
fn is_open(view: &View) -> bool {
    view.open.iter().any(String::is_empty)
}

fn includable(view: &View) -> impl Iterator<Item = &String> {
    view.fields.keys().filter(|path| !matches!(path.as_str(), "id" | "seq"))
}

fn sortable(view: &View) -> impl Iterator<Item = (&String, &ViewField)> {
    view.fields.iter().filter(|(_, field)| !field.is_in_list && field.kind != Kind::Collection)
}

fn both_directions<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    names.flat_map(|name| [name.clone(), format!("-{name}")]).collect()
}

fn one_of(names: &[String]) -> String {
    let names: Vec<String> = names.iter().map(|name| quoted(name)).collect();
    if names.is_empty() { "NoReturn".to_owned() } else { format!("Literal[{}]", names.join(", ")) }
}

fn object(members: Members, is_required: bool) -> Object {
    let field = |annotation| Field { of: Type::Named(annotation), is_required, description: String::new() };
    let fields = members.into_iter().map(|(name, annotation)| (name, field(annotation)));
    Object { fields: fields.collect_tree(), others: None }
}

fn fill(template: &str, types: &Members) -> String {
    types.iter().fold(template.to_owned(), |text, (part, name)| text.replace(&format!("{{{part}}}"), name))
}
