//! `always`, `eventually`, `values` and `queries` of a simulation: the rules that must hold for each tenant.
//!
//! A rule reads lists such as `aggregates.order`. If it reads a bare name such as `order`, it must hold for each order.

use crate::format::query;
use crate::named::{Named as _, named_enum};
use crate::sources::Location;
use cloudlysis_core::CollectTree;
use cloudlysis_core::cel::{Kind, Object, Type, Variables};
use cloudlysis_core::manifest::{App, SourceFile, Subject};
use cloudlysis_core::program::dag::{Condition, NamedValues};
use cloudlysis_core::program::reader::{Fields, Reader};
use cloudlysis_core::source::yaml::{Node, Yaml};
use cloudlysis_core::wire::id::Name;
use serde_json::Value;
use std::collections::BTreeMap;

pub(in crate::simulation) const QUERIES: &str = "queries";

named_enum! {
    When {
        /// After every change.
        Always = "always",
        /// When nothing happens any more.
        Eventually = "eventually",
    }
}

named_enum! {
    /// A variable of rules: an object with a list for each name in the application.
    Collection {
        Aggregates = "aggregates",
        Views = "views",
        Sagas = "sagas",
        Effects = "effects",
        Events = "events",
    }
}

impl Collection {
    pub(crate) fn members(self, app: &App) -> Vec<&Name> {
        match self {
            Self::Aggregates | Self::Events => app.aggregates.keys().collect(),
            Self::Views => app.projections.keys().collect(),
            Self::Sagas => app.sagas.keys().collect(),
            Self::Effects => app.effects.keys().collect(),
        }
    }

    /// The type of an object with a list for each member. To read a misspelt member is an error.
    pub(super) fn type_of(self, app: &App) -> Type {
        let lists = self
            .members(app)
            .into_iter()
            .map(|name| (name.to_string(), Type::list(self.item_type(name, app))));
        Type::object(Object { fields: lists.collect_tree(), is_exact: true, ..Object::default() })
    }

    /// The type of an item in the list of a member. A rule may ask for a string that must never occur.
    fn item_type(self, name: &Name, app: &App) -> Type {
        let of = |subject: fn(Name) -> Subject| app.types.of(&subject(name.clone()));
        let string = || Type::from(Kind::String);

        let item = match self {
            Self::Aggregates => as_item(&app.state_type(name)),
            Self::Views => as_item(&of(Subject::Row)),
            Self::Sagas => Type::record([
                ("id", string()),
                ("status", string()),
                ("state", of(Subject::Instance).or_null()),
                ("result", of(Subject::Result).or_null()),
            ]),
            Self::Effects => Type::record([
                ("instance", string()),
                ("payload", of(Subject::Call)),
                ("request", Type::dynamic()),
                ("response", of(Subject::Response)),
                ("answer", of(Subject::Response)),
            ]),
            Self::Events => {
                let events = app.aggregates.get(name).into_iter().flat_map(|def| def.events.keys());
                let payload = Type::union(
                    events.map(|event| app.types.of(&Subject::Event(name.clone(), event.clone()))),
                );
                Type::record([
                    ("id", string()),
                    ("name", string()),
                    ("payload", payload),
                    ("timestamp", Kind::PlatformTime.into()),
                ])
            }
        };
        item.with_any_strings()
    }
}

/// A state or a row has its `id` too. One that is no object is under `value`.
fn as_item(value: &Type) -> Type {
    let id = ("id", Type::from(Kind::String));
    let is_object = value.kinds().all(|kind| kind == Kind::Map);
    value.or(&if is_object { Type::record([id]) } else { Type::record([id, ("value", value.clone())]) })
}

#[derive(Clone, Debug)]
pub(in crate::simulation) struct Rule {
    pub(crate) when: When,
    /// `always: stock.on_hand >= 0`, or with the name that the file gives it.
    pub(crate) title: String,
    pub(crate) location: Location,
    pub(crate) condition: Condition,
    /// The list for whose items it must hold.
    pub(crate) for_each: Option<(Collection, Name)>,
    /// The collections that it reads as a whole.
    pub(crate) reads: Vec<Collection>,
    /// The named queries as they are written, if it reads any.
    pub(crate) queries: Option<Value>,
}

/// Reads the rules. Each can use the collections, the bare names, and the `values` of the file.
pub(super) fn read(
    fields: &mut Fields<'_>,
    file: &SourceFile,
    app: &App,
    reader: &mut Reader<'_>,
) -> Vec<Rule> {
    let written = [When::Always, When::Eventually].map(|when| (when, fields.optional(when.name())));
    let values_node = fields.optional("values");
    let queries_node = fields.optional(QUERIES);
    let queries = queries_node.map(|node| (QUERIES.to_owned(), read_queries(node, app, reader)));

    let mut lists_by_bare_name = bare_names(app, values_node);
    lists_by_bare_name.retain(|name, _| *name != QUERIES || queries.is_none());
    let collections =
        Collection::ALL.iter().map(|collection| (collection.name().to_owned(), collection.type_of(app)));
    let items = lists_by_bare_name
        .iter()
        .map(|(bare, (collection, name))| ((*bare).to_owned(), collection.item_type(name, app)));
    let inputs: Variables = collections.chain(items).chain(queries).collect_tree();
    let Some(named_values) = NamedValues::compile(values_node, inputs, reader) else { return Vec::new() };

    let mut rules = Vec::new();
    for (when, node) in written {
        for (name, node) in node.map(expressions).unwrap_or_default() {
            let Some(condition) = Condition::compile(node, &named_values, reader) else {
                continue;
            };

            // A name in the rule is a bare name, which stands for each item of a list, or that of a whole collection.
            let names_in_rule = condition.inputs();
            let lists = names_in_rule.iter().filter_map(|name| lists_by_bare_name.get(name));
            let for_each = list_of_items(lists, node, reader);
            let whole_collections = names_in_rule.iter().filter_map(|name| Collection::parse(name)).collect();

            let queries = queries_node.filter(|_| names_in_rule.contains(QUERIES)).map(Node::to_json);
            if queries.is_some() && when == When::Always {
                let help = "a view serves no queries while it is built: use `eventually`, or read `views`";
                reader.error(node.span, "`always` cannot read `queries`".to_owned(), Some(help.to_owned()));
            }

            let title = format!("{}: {name}", when.name());
            let location = Location::of(file, node.span);
            rules.push(Rule {
                when,
                title,
                location,
                condition,
                for_each,
                reads: whole_collections,
                queries,
            });
        }
    }
    rules
}

/// Checks the named queries. Returns the type of an object with their rows or groups.
fn read_queries(node: &Node, app: &App, reader: &mut Reader<'_>) -> Type {
    let mut lists = BTreeMap::new();
    for (name, written) in reader.entries(node) {
        let mut fields = Fields::of(written, "named query", reader);
        let query = query::read(written, &mut fields, app, reader);
        fields.finish(reader);

        let item = match query {
            None => Type::dynamic(),
            Some((_, arguments)) if arguments.totals.is_some() => {
                Type::record([("key", Type::dynamic()), ("totals", Type::dynamic())])
            }
            Some((view, _)) => {
                let row = app.types.of(&Subject::Row(view.name.clone())).with_any_strings();
                Type::record([("id", Kind::String.into()), ("row", row), ("included", Type::dynamic())])
            }
        };
        lists.insert(name.text.clone(), Type::list(item));
    }
    Type::object(Object { fields: lists, is_exact: true, ..Object::default() })
}

/// The list for which each bare name stands. Of several lists with one name, that of the first collection counts.
fn bare_names<'a>(app: &'a App, values: Option<&Node>) -> BTreeMap<&'a str, (Collection, Name)> {
    let mut bare = BTreeMap::new();
    for collection in Collection::ALL {
        for name in collection.members(app) {
            let is_taken = Collection::parse(name.as_str()).is_some()
                || values.is_some_and(|values| values.field(name.as_str()).is_some());
            if !is_taken {
                bare.entry(name.as_str()).or_insert((*collection, name.clone()));
            }
        }
    }
    bare
}

/// The list for whose items a rule must hold. `lists` are those that it reads by a bare name; a second one is an error.
fn list_of_items<'l>(
    mut lists: impl Iterator<Item = &'l (Collection, Name)>,
    rule: &Node,
    reader: &mut Reader<'_>,
) -> Option<(Collection, Name)> {
    let (collection, first) = lists.next()?;
    if let Some((other_collection, second)) = lists.next() {
        let message = format!("a rule is for each `{first}` or for each `{second}`, not for both");
        let help = format!(
            "read one of them as a list: `{}.{second}.exists(x, x.id == {first}.id)`",
            other_collection.name()
        );
        reader.error(rule.span, message, Some(help));
    }
    Some((*collection, first.clone()))
}

/// One expression, a list of them, or an object of them: each with its name.
fn expressions(node: &Node) -> Vec<(String, &Node)> {
    match &node.value {
        Yaml::List(items) => items.iter().flat_map(expressions).collect(),
        Yaml::Map(entries) => entries.iter().map(|(key, node)| (key.text.clone(), node)).collect(),
        Yaml::Text(text) => vec![(text.split_whitespace().collect::<Vec<_>>().join(" "), node)],
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => {
            vec![(node.to_json().to_string(), node)]
        }
    }
}
