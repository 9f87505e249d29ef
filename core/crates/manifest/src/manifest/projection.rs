//! `projections/*.yaml`: a view, and how events change its rows.
//!
//! ```yaml
//! projection: order_summary
//! indexes: { by_status: [status, -cents], by_words: ["words(note)"] }
//! references: { sku: products }            # `sku` is the id of a row of that view
//! on:
//!   order.order_placed:
//!     view_id: event.aggregate_id          # the id of the row; null for none
//!     project:                             # project {view, event} → {view | delete}
//!       set: { status: placed, sku: = event.payload.sku }
//! ```

use super::flow::Flow;
use super::renamed::{EventNames, StoredEventNames};
use super::types::stored::{self, StoredTypes};
use super::{known_fields, schemas};
use crate::cel::{Kind, Shape, Type};
use crate::program::contract::PROJECT;
use crate::program::dag::{Contract, DagProgram, Expression};
use crate::program::fields::KnownFields;
use crate::program::payload::PayloadSchema;
use crate::program::reader::{Fields, Reader};
use crate::program::shared_definitions;
use crate::program::{Expected, Reads};
use crate::query::index::IndexDef;
use crate::query::{Field, SortField, index, parse};
use crate::source::yaml::Node;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::calendar::Zones;
use cloudlysis_machine::wire::envelope::ERASED;
use cloudlysis_machine::wire::id::{Name, derive_hex};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Each index makes every change of a row slower.
const INDEXES_MAX: usize = 16;
/// The name of the field, and of the index that finds expired rows.
const EXPIRES: &str = "expires";
pub(super) const ON_ERASURE: &str = "on_erasure";

/// What earlier definitions of a view need from the application.
#[derive(Clone, Debug)]
struct Environment(Zones, EventNames, Arc<Flow>);

/// Always equal: it is not a part of the definition.
impl PartialEq for Environment {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct ProjectionDef {
    pub name: Name,
    /// The events that change the view, by aggregate type and event type.
    pub on: BTreeMap<(Name, Name), ProjectionSource>,
    /// The fields that the programs give to a row.
    pub row: KnownFields,
    /// The same with the fields inside them.
    pub nested_row: KnownFields,
    /// Which fields of a row are decimals or times. Queries and indexes compare these by value.
    pub row_shape: Shape,
    /// The schema of a row.
    pub schema: Option<PayloadSchema>,
    pub indexes: BTreeMap<Name, IndexDef>,
    /// The fields that have the id of a row, each with the view of that row.
    pub references: BTreeMap<String, Name>,
    /// The field with the time at which a row expires.
    pub expires: Option<Field>,
    /// A new version answers queries only after `view promote`.
    pub is_promoted_manually: bool,
    /// Its rows are not built again after an erasure.
    pub keeps_erased: bool,
    /// The part of the manifest that makes rows.
    pub manifest: Value,
    environment: Environment,
    /// A hash that changes with that part. Another hash makes a new version of the view.
    pub hash: String,
    /// How events changed.
    pub names: EventNames,
}

/// How one event type changes a view.
#[derive(Clone, PartialEq, Debug)]
pub struct ProjectionSource {
    /// A list. The other two run once for each `item` of it.
    pub for_each: Option<Expression>,
    /// The id of the row, computed from `event`.
    pub view_id: Expression,
    /// The program that computes the new content of the row.
    pub project: DagProgram,
}

impl ProjectionSource {
    /// Whether its row has the id of the aggregate.
    pub fn has_aggregate_id(&self) -> bool {
        self.view_id.path().is_some_and(|path| path == ["event", "aggregate_id"])
    }

    /// What each of its programs reads.
    pub(super) fn reads(&self) -> impl Iterator<Item = &Reads> {
        [&self.view_id.reads, &self.project.reads]
            .into_iter()
            .chain(self.for_each.as_ref().map(|list| &list.reads))
    }

    /// Whether the items of `for_each` may come from this field of the payload.
    pub(super) fn has_items_of(&self, field: &str) -> bool {
        self.for_each.as_ref().is_some_and(|list| list.reads.touches(&["event", "payload", field]))
    }
}

impl ProjectionDef {
    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "projection", reader);
        let name = fields.required("projection", reader).and_then(|name| reader.name(name));
        let on_node = fields.required("on", reader);
        fields.allow_shorthand("view_id");
        let indexes = fields.optional("indexes");
        let references = fields.optional("references");
        let expires = fields.optional(EXPIRES);
        let promote = fields
            .optional("promote")
            .and_then(|node| reader.one_of(node, "promotion", ["auto", "manual"].into_iter()));
        let on_erasure_node = fields.optional(ON_ERASURE);
        let on_erasure = on_erasure_node
            .and_then(|node| reader.one_of(node, "reaction to erasures", ["rebuild", "keep"].into_iter()));
        let schema = schemas::read_only(fields.optional("schemas"), "row", reader);
        shared_definitions::accept(&mut fields);
        if reader.is_stored() {
            fields.allow(stored::FIELD);
        }
        fields.finish(reader);

        let sources = on_node.map(|node| reader.entries(node)).unwrap_or_default();
        let programs: Vec<&Node> = sources.iter().filter_map(|(_, source)| source.field("project")).collect();
        let row = known_fields::of_rows(&programs);

        let mut on = BTreeMap::new();
        for (key, source) in on_node.map(|node| reader.entries(node)).unwrap_or_default() {
            let trigger = event_key(&key.text);
            if trigger.is_none() {
                let message = format!("`{}` does not have the form `aggregate.event`", key.text);
                reader.error(key.span, message, None);
            }
            let source = read_source(source, schema.as_ref(), reader);
            on.extend(trigger.zip(source));
        }

        let mut indexes = indexes.map(|node| read_indexes(node, &row, reader)).unwrap_or_default();
        let expires = expires.and_then(|node| read_expires(node, &row, reader));
        if let Some(field) = &expires {
            let index = IndexDef { fields: vec![SortField::ascending(field.clone())], words: Vec::new() };
            indexes.insert(Name::parse(EXPIRES).expect("a name"), index);
        }
        let references = references.map(|node| read_references(node, &row, reader)).unwrap_or_default();

        // These parts do not change rows, so a change of them makes no new version.
        let mut manifest = node.to_json();
        manifest
            .as_object_mut()?
            .retain(|field, _| !["indexes", "references", "promote", ON_ERASURE].contains(&field.as_str()));
        let hash = hash_of(&manifest);
        let view = Self {
            name: name?,
            indexes,
            references,
            expires,
            is_promoted_manually: promote == Some("manual"),
            keeps_erased: on_erasure == Some("keep"),
            manifest,
            environment: Environment(reader.zones().clone(), EventNames::default(), Arc::default()),
            on,
            row,
            nested_row: known_fields::nested_in_rows(&programs),
            row_shape: Shape::Unknown,
            schema,
            hash,
            names: EventNames::default(),
        };

        if let Some(node) = on_erasure_node.filter(|_| view.keeps_erased && view.has_row_per_aggregate()) {
            let message = "this view has one row for each aggregate, and an erasure always deletes that row";
            reader.warning(node.span, message.into(), Some(format!("remove `{ON_ERASURE}`")));
        }
        Some(view)
    }

    /// What its programs read, each with a name that does not change.
    fn reads_mut(&mut self) -> Vec<(String, &mut Reads)> {
        let mut all = Vec::new();
        for ((aggregate, event), ProjectionSource { for_each, view_id, project }) in &mut self.on {
            let name = |part: &str| format!("{aggregate}.{event}/{part}");
            all.extend(for_each.as_mut().map(|list| (name("for_each"), &mut list.reads)));
            all.extend([(name("view_id"), &mut view_id.reads), (name("project"), &mut project.reads)]);
        }
        all
    }

    /// Makes the inferred types a part of the definition. `node` is its manifest, and `row` the type of its rows.
    pub(super) fn set_types(&mut self, node: &Node, row: &Type, reader: &mut Reader<'_>) {
        let mut types = StoredTypes::of_fold(self.reads_mut());
        self.schema.iter().for_each(|schema| types.add_files_of(schema, reader.schema_files()));
        if let Some(types) = types.to_json() {
            self.manifest[stored::FIELD] = types;
            self.hash = hash_of(&self.manifest);
        }

        self.row_shape = row.shape();
        for (name, IndexDef { fields, words }) in &mut self.indexes {
            let span =
                node.field("indexes").and_then(|indexes| indexes.field(name.as_str())).unwrap_or(node).span;
            for SortField { field, .. } in fields {
                if let Some((message, help)) =
                    field.path().and_then(|path| unsortable(path, row, &self.nested_row))
                {
                    reader.type_warning(span, message, Some(help));
                }
                field.apply_shape(&self.row_shape);
            }
            for field in words {
                let with_items = |of: Type| of.or(&of.item());
                let of = field
                    .path()
                    .into_iter()
                    .flatten()
                    .fold(row.clone(), |of, name| with_items(of.field(name)));
                if lacks_strings(&of) {
                    reader.type_warning(span, format!("`{field}` has no string, so it has no words"), None);
                }
            }
        }

        for field in self.references.keys().filter(|field| lacks_strings(&row.field(field))) {
            let span = node.field("references").and_then(|all| all.field(field)).unwrap_or(node).span;
            let message = format!("`{field}` is {}, but the id of a row is a string", row.field(field));
            reader.type_warning(span, message, None);
        }
    }

    /// Sets the former names of events. If the view uses events that were renamed, its hash changes, because rows that were
    /// built without the old events are incomplete.
    pub(super) fn set_event_names(&mut self, names: &EventNames) {
        let uses = |kind: &Name, event: &Name| self.on.contains_key(&(kind.clone(), event.clone()));
        let renamed = names.former(uses);
        let names_of_view = names.only(uses);

        if !renamed.is_empty() {
            let manifest_hash = std::mem::take(&mut self.hash);
            let mut parts = vec!["renamed", manifest_hash.as_str()];
            parts.extend(renamed.iter().map(String::as_str));
            self.hash = derive_hex(&parts);
        }
        self.names = names_of_view;

        // An earlier version may use other events, so it needs the names of all.
        let Environment(_, all_names, _) = &mut self.environment;
        *all_names = names.clone();
    }

    pub(super) fn set_flow(&mut self, flow: &Arc<Flow>) {
        self.environment.2 = Arc::clone(flow);
    }

    /// A hash of how the application of this view writes the fields that one of its versions reads.
    #[must_use]
    pub fn fingerprint_of_inputs(&self, version: &Self) -> String {
        let Environment(_, today, flow) = &self.environment;
        flow.fingerprint_of_inputs(version, today)
    }

    /// Compiles the stored manifest of an earlier version. It keeps the upcasts in `names`. Earlier releases did not
    /// store these; then it gets those of today.
    pub fn earlier(&self, manifest: &Value, names: Option<&StoredEventNames>, hash: &str) -> Option<Self> {
        let Environment(zones, today, _) = &self.environment;
        let node = Node::of_json(manifest);
        let mut errors = Vec::new();
        let types = StoredTypes::of_definition(&node)?;
        let place = format!("an earlier version of the view `{}`", self.name);
        let reader = Reader::new(&place, &mut errors).for_stored_definition();
        let mut reader = reader.with_zones(zones).with_schema_files(&types.files());
        shared_definitions::use_stored(&node, &mut reader);

        let mut definition = Self::read(&node, &mut reader)?;
        if errors.iter().any(|error| !error.is_warning) {
            return None;
        }
        types.restore(definition.reads_mut());

        let uses = |kind: &Name, event: &Name| definition.on.contains_key(&(kind.clone(), event.clone()));
        let own_names = match names {
            Some(stored) => EventNames::of_stored(stored, zones)?,
            None => today.only(uses),
        };
        let names = own_names.with_later_names(today, uses);
        Some(Self { hash: hash.to_owned(), names, ..definition })
    }

    /// Finds the program for a stored event. Returns it with the name that the event has in this definition.
    #[must_use]
    pub fn source<'e>(
        &'e self,
        aggregate: &Name,
        stored: &'e Name,
    ) -> Option<(&'e Name, &'e ProjectionSource)> {
        let on = |event: &Name| self.on.get(&(aggregate.clone(), event.clone()));
        let event = self.names.known(aggregate, stored, |event| on(event).is_some())?;
        Some((event, on(event)?))
    }

    /// Whether it differs in more than the contents of the rows.
    #[must_use]
    pub fn may_have_other_rows_than(&self, earlier: &Self) -> bool {
        fn without_contents(part: &Value) -> Value {
            if let Some(items) = part.as_array() {
                return items.iter().map(without_contents).collect();
            }
            let Some(fields) = part.as_object() else { return part.clone() };
            let others = fields.iter().filter(|(name, _)| !["set", "view"].contains(&name.as_str()));
            others.map(|(name, inner)| (name, without_contents(inner))).collect()
        }

        without_contents(&self.manifest["on"]) != without_contents(&earlier.manifest["on"])
            || ["define", EXPIRES].iter().any(|part| self.manifest[part] != earlier.manifest[part])
            || self.names.stored() != earlier.names.stored()
    }

    /// A hash for each way in which it computes the id of a row. A version that has all of them keeps the ids.
    #[must_use]
    pub fn id_rules(&self) -> BTreeSet<String> {
        let rule = |((aggregate, event), source): (&(Name, Name), &ProjectionSource)| {
            if source.has_aggregate_id() {
                return derive_hex(&[aggregate.as_str()]);
            }

            let written = &self.manifest["on"][format!("{aggregate}.{event}")];
            let upcast = self.names.only(|kind, name| (kind, name) == (aggregate, event)).stored();
            let parts =
                serde_json::json!([written["for_each"], written["view_id"], self.manifest["define"], upcast]);
            derive_hex(&[aggregate.as_str(), &parts.to_string()])
        };
        self.on.iter().map(rule).collect_tree()
    }

    /// Whether a program can fail on a row that does not exist.
    #[must_use]
    pub fn requires_rows(&self) -> bool {
        self.on.values().any(|source| source.project.reads.unguarded_fields("view").next().is_some())
    }

    /// Whether the erasure of an aggregate of this type removes the row with its id. It does not if the view reacts to the
    /// erasure, or if that row may be the one of an aggregate of another type.
    #[must_use]
    pub fn loses_row_of(&self, aggregate: &Name) -> bool {
        let by_id =
            || self.on.iter().filter(|(_, source)| source.has_aggregate_id()).map(|((kind, _), _)| kind);
        let reacts = self.on.keys().any(|(kind, event)| kind == aggregate && event.as_str() == ERASED);
        !reacts && by_id().next().is_some() && by_id().all(|kind| kind == aggregate)
    }

    /// Whether each row has the events of exactly one aggregate, so that an erasure only has to delete that row.
    #[must_use]
    pub fn has_row_per_aggregate(&self) -> bool {
        let Some((first, _)) = self.on.keys().next() else { return true };
        self.on.iter().all(|((aggregate, event), source)| {
            aggregate == first && event.as_str() != ERASED && source.has_aggregate_id()
        })
    }

    /// The aggregate types whose events the view uses, without duplicates.
    #[must_use]
    pub fn aggregates(&self) -> Vec<Name> {
        let mut kinds: Vec<Name> = self.on.keys().map(|(kind, _)| kind.clone()).collect();
        kinds.dedup();
        kinds
    }
}

fn hash_of(manifest: &Value) -> String {
    derive_hex(&["projection", &manifest.to_string()])
}

/// The message and the help if an index on this path can never have a value, or has a wrong order.
fn unsortable(path: &[String], row: &Type, nested: &KnownFields) -> Option<(String, String)> {
    let name = path.join(".");
    let mut of_field = row.clone();
    for part in path {
        if of_field.as_list().is_some() && of_field.as_object().is_none() {
            let help = "a filter can search a list; for an index, make a row of each item with `for_each`"
                .to_owned();
            return Some((format!("`{name}` is inside a list, so an index has no value for it"), help));
        }
        if !of_field.is_never() && !of_field.is_dynamic() && of_field.as_object().is_none() {
            let help = format!("the value before `{part}` is {of_field}");
            return Some((
                format!("`{name}` is not inside an object, so an index has no value for it"),
                help,
            ));
        }
        of_field = of_field.field(part);
    }
    nested.missing(&[&["view".to_owned()], path].concat())
}

fn lacks_strings(of: &Type) -> bool {
    !of.is_dynamic() && !of.kinds().any(Kind::is_string)
}

fn read_references(node: &Node, row: &KnownFields, reader: &mut Reader<'_>) -> BTreeMap<String, Name> {
    let mut references = BTreeMap::new();
    for (key, view) in reader.entries(node) {
        if let Some((message, help)) = row.missing(&["view".to_owned(), key.text.clone()]) {
            reader.error(key.span, message, Some(help));
        }
        references.extend(reader.name(view).map(|view| (key.text.clone(), view)));
    }
    references
}

fn read_index(list: &Node, row: &KnownFields, reader: &mut Reader<'_>) -> Option<IndexDef> {
    let mut index = IndexDef::default();
    for item in reader.items(list) {
        if !index.words.is_empty() {
            reader.error(item.span, "`words(…)` must be the last item of an index".to_owned(), None);
            return None;
        }

        match parse::words(&reader.text(item)?) {
            None => index.fields.push(read_field(item, row, reader)?),
            Some(Ok(fields)) => index.words = fields,
            Some(Err(error)) => {
                let help = "write it in quotes: `[\"words(title, text)\"]`".to_owned();
                reader.error(item.span, error.to_string(), Some(help));
                return None;
            }
        }
    }

    for path in index.words.iter().filter_map(Field::path) {
        if let Some((message, help)) = row.missing(&[&["view".to_owned()], path].concat()) {
            reader.error(list.span, message, Some(help));
        }
    }
    Some(index)
}

fn read_indexes(node: &Node, row: &KnownFields, reader: &mut Reader<'_>) -> BTreeMap<Name, IndexDef> {
    let mut indexes = BTreeMap::new();
    for (key, list) in reader.entries(node) {
        let def = read_index(list, row, reader);
        let Some((name, def)) = reader.key_name(key).zip(def) else { continue };

        let fields = &def.fields;
        let is_repeated = |at: usize| fields[..at].iter().any(|other| other.field == fields[at].field);
        let count = fields.len() + usize::from(!def.words.is_empty());
        let has_valid_count = (1..=index::FIELDS_MAX).contains(&count);
        let error = if !has_valid_count || (0..fields.len()).any(is_repeated) {
            format!("index `{name}` needs 1 to {} different fields", index::FIELDS_MAX)
        } else if fields.iter().any(|one| one.field == Field::ID) {
            format!("remove `id` from `{name}`: every index ends with it")
        } else if name.as_str() == EXPIRES {
            format!("the name `{EXPIRES}` is reserved")
        } else if indexes.len() == INDEXES_MAX {
            format!("a view can have at most {INDEXES_MAX} indexes")
        } else {
            indexes.insert(name, def);
            continue;
        };
        reader.error(key.span, error, None);
    }
    indexes
}

/// Reads one entry of `on`.
fn read_source(
    node: &Node,
    schema: Option<&PayloadSchema>,
    reader: &mut Reader<'_>,
) -> Option<ProjectionSource> {
    let mut fields = Fields::of(node, "source of a projection", reader);
    let for_each = fields.optional("for_each");
    let inputs: &[&str] = if for_each.is_some() { &["view", "event", "item"] } else { PROJECT.inputs };
    let for_each = for_each.and_then(|node| Expression::compile(node, &["event"], Expected::List, reader));
    let view_id = fields.required("view_id", reader);
    let project = fields.required("project", reader);
    fields.finish(reader);

    // The id selects the row, so it cannot use the first input, `view`.
    let view_id =
        view_id.and_then(|node| Expression::compile(node, &inputs[1..], Expected::OptionalId, reader));
    let mut project = DagProgram::compile(project?, Contract { inputs, ..PROJECT }, reader);
    project.schemas.value = schema.cloned();
    Some(ProjectionSource { for_each, view_id: view_id?, project })
}

/// Reads the field that has the time at which a row expires.
fn read_expires(node: &Node, row: &KnownFields, reader: &mut Reader<'_>) -> Option<Field> {
    // A duration such as `30m` is a likely mistake. It gets the help below instead of a syntax error.
    let is_duration = node.to_json().as_str().is_some_and(|text| text.starts_with(char::is_numeric));
    let time = if is_duration { None } else { read_field(node, row, reader)?.field.as_time() };
    if time.is_none() {
        let message = "`expires` must name a field of the row that has a time";
        let help = "set a field such as `until: = timestamp(event.timestamp) + duration('30m')`, and write `expires: until`";
        reader.error(node.span, message.into(), Some(help.into()));
    }
    time
}

/// Reads one field with its direction, such as `-cents`. The rows of the view must have it.
fn read_field(node: &Node, row: &KnownFields, reader: &mut Reader<'_>) -> Option<SortField> {
    let help = "write the name of a field, such as `status`, `customer.city` or `decimal(total)`".to_owned();
    let (message, help) = match parse::sort(&reader.text(node)?).as_deref() {
        Ok([one]) => {
            match one.field.path().and_then(|path| row.missing(&[&["view".to_owned()], path].concat())) {
                None => return Some(one.clone()),
                Some(missing) => missing,
            }
        }
        Ok(_) => ("expected one field".to_owned(), help),
        Err(error) => (error.to_string(), help),
    };
    reader.error(node.span, message, Some(help));
    None
}

/// Splits `aggregate.event` into its two names.
pub(super) fn event_key(text: &str) -> Option<(Name, Name)> {
    let (aggregate, event) = text.split_once('.')?;
    Some((Name::parse(aggregate).ok()?, Name::parse(event).ok()?))
}
