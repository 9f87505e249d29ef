//! Events that changed. The stream contains the old names and payloads for ever, so an event lists its former names, and
//! says how an old payload becomes one of today.
//!
//! ```yaml
//! events:
//!   order_placed:
//!     renamed_from: placed                           # or a list
//!     upcast:                                        # the first case that applies; none for payloads of today
//!       - when: "!has(event.payload.cents)"
//!         payload: "= event.payload.merge({'cents': event.payload.euros * 100})"
//!     set: { status: placed, cents: = event.payload.cents }
//! ```
//!
//! Aggregates, projections and sagas read an event with a former name like one with the current name. A saga instance that
//! started with an earlier manifest keeps the names and the upcasts of that time ([`StoredEventNames`]), and also receives events
//! with the new name. So does an earlier version of a view.

use super::aggregate::AggregateDef;
use super::types::inputs;
use crate::cel::Type;
use crate::program::contract::{self, UPCAST};
use crate::program::dag::DagProgram;
use crate::program::reader::Reader;
use crate::program::shared_definitions::{self, UsedDefinitions};
use crate::program::{Gas, ProgramError, Reads};
use crate::source::yaml::{Key, Node, Span, Yaml};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::calendar::Zones;
use cloudlysis_machine::wire::envelope::COMMAND_REFUSED;
use cloudlysis_machine::wire::id::Name;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const RENAMED_FROM: &str = "renamed_from";
const UPCAST_FIELD: &str = "upcast";

/// The program that converts the payloads of an event, and its source.
#[derive(Clone, PartialEq, Debug)]
pub struct Upcast {
    program: DagProgram,
    source: UpcastSource,
}

/// Everything that decides what an upcast does. As JSON, it has the fields of a manifest.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct UpcastSource {
    upcast: Value,
    define: UsedDefinitions,
}

impl Upcast {
    /// Removes the conversion of payloads from the program of an event.
    pub(super) fn split(program: &mut Node, manifest: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let Yaml::Map(fields) = &mut program.value else { return None };
        let at = fields.iter().position(|(field, _)| field.text == UPCAST_FIELD)?;
        let (_, upcast) = fields.remove(at);
        let program = compile_upcast(&upcast, reader);
        let define = shared_definitions::take_used(manifest, reader);
        Some(Self { program, source: UpcastSource { upcast: upcast.to_json(), define } })
    }

    /// Compiles a stored upcast. `None` if it is not valid.
    fn of_stored(source: &UpcastSource, zones: &Zones) -> Option<Self> {
        let node = Node::of_json(&json!(source));
        let mut errors = Vec::new();
        let mut reader =
            Reader::new("a stored upcast", &mut errors).for_stored_definition().with_zones(zones);
        shared_definitions::use_stored(&node, &mut reader);

        let program = compile_upcast(node.field(UPCAST_FIELD)?, &mut reader);
        errors.iter().all(|error| error.is_warning).then(|| Self { program, source: source.clone() })
    }

    pub(super) const fn program(&self) -> &DagProgram {
        &self.program
    }

    pub(super) const fn reads_mut(&mut self) -> &mut Reads {
        &mut self.program.reads
    }

    /// The constants and functions that it uses.
    pub(super) const fn definitions(&self) -> &UsedDefinitions {
        &self.source.define
    }

    /// Its part of the hash of a view. Without definitions it is only the program, as in hashes that are already stored.
    fn hashed_text(&self) -> String {
        if self.source.define.is_empty() {
            self.source.upcast.to_string()
        } else {
            json!(self.source).to_string()
        }
    }

    /// Converts the payload in the input of a program.
    pub fn apply(&self, event: Value, gas: &mut Gas) -> Result<Value, ProgramError> {
        contract::upcast(&self.program, event, gas)
    }
}

/// An upcast reads payloads in earlier forms, so their type is unknown.
fn compile_upcast(node: &Node, reader: &mut Reader<'_>) -> DagProgram {
    let mut program = DagProgram::compile(node, UPCAST, reader);
    program.infer(&inputs::variables([("event", inputs::event(Type::dynamic()))]), reader);
    program
}

/// The former names of one aggregate's events, each with the key of the event and the position of the former name.
pub(super) type Renamed<'n> = Vec<(Name, &'n Key, Span)>;

/// Removes the former names from the program of an event, and adds them to `renamed`.
pub(super) fn split<'n>(
    key: &'n Key,
    program: &Node,
    renamed: &mut Renamed<'n>,
    reader: &mut Reader<'_>,
) -> Node {
    let mut program = program.clone();
    let Yaml::Map(fields) = &mut program.value else { return program };
    let Some(at) = fields.iter().position(|(field, _)| field.text == RENAMED_FROM) else { return program };
    let (_, former_names) = fields.remove(at);

    let names = match &former_names.value {
        Yaml::List(names) => names.as_slice(),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) | Yaml::Map(_) => {
            std::slice::from_ref(&former_names)
        }
    };
    renamed.extend(names.iter().filter_map(|name| Some((reader.name(name)?, key, name.span))));
    program
}

/// Checks the former names. Returns the current names by former name.
pub(super) fn check(
    renamed: &Renamed<'_>,
    events: &BTreeSet<&str>,
    reader: &mut Reader<'_>,
) -> BTreeMap<Name, Name> {
    let mut known = BTreeMap::<Name, Name>::new();
    for (former, key, span) in renamed {
        let Ok(current) = Name::parse(&key.text) else { continue };
        let is_circular = renamed
            .iter()
            .any(|(name, key, _)| name.as_str() == current.as_str() && key.text == former.as_str());
        let error = if *former == current {
            Some((format!("`{current}` is its own former name"), "remove it".to_owned()))
        } else if former.as_str() == COMMAND_REFUSED {
            Some((format!("`{former}` is reserved"), "no event ever had this name".to_owned()))
        } else if is_circular {
            let help = "an event has one current name: list only the others as former names";
            Some((format!("`{current}` and `{former}` are former names of each other"), help.to_owned()))
        } else if events.contains(former.as_str()) {
            let help = format!("remove the event `{former}`, or give `{current}` another former name");
            Some((format!("`{former}` is still an event of this aggregate"), help))
        } else {
            known.get(former).map(|other| {
                let message = format!("`{former}` is already a former name of `{other}`");
                (message, "a former name can belong to one event only".to_owned())
            })
        };

        match error {
            Some((message, help)) => reader.error(*span, message, Some(help)),
            None => drop(known.insert(former.clone(), current)),
        }
    }
    known
}

/// How events changed: the current names of renamed events, by aggregate type and former name, and the conversions of
/// payloads, by aggregate type and current name.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct EventNames {
    current: Arc<BTreeMap<(Name, Name), Name>>,
    upcasts: Arc<BTreeMap<(Name, Name), Upcast>>,
    /// See [`AggregateDef::hides_values`]. It is here because earlier definitions get it from those of today.
    pub hides_values: bool,
}

/// [`EventNames`] as they are stored with a version of a view, and with a pin.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StoredEventNames {
    current: Vec<((Name, Name), Name)>,
    upcasts: Vec<((Name, Name), UpcastSource)>,
}

impl EventNames {
    pub(super) fn of<'a>(aggregates: impl Iterator<Item = (&'a Name, &'a AggregateDef)>) -> Self {
        let mut current = BTreeMap::new();
        let mut upcasts = BTreeMap::new();
        let mut hides_values = false;
        for (kind, def) in aggregates {
            hides_values |= def.hides_values;
            let renamed = def.renamed.iter();
            current.extend(renamed.map(|(former, name)| ((kind.clone(), former.clone()), name.clone())));
            let converted = def.upcasts.iter();
            upcasts.extend(converted.map(|(event, upcast)| ((kind.clone(), event.clone()), upcast.clone())));
        }
        Self { current: Arc::new(current), upcasts: Arc::new(upcasts), hides_values }
    }

    /// The current name for each aggregate type and former name.
    pub(super) fn renamed(&self) -> &BTreeMap<(Name, Name), Name> {
        &self.current
    }

    /// The form in which they are stored.
    #[must_use]
    pub fn stored(&self) -> StoredEventNames {
        StoredEventNames {
            current: self.current.iter().map(|(key, name)| (key.clone(), name.clone())).collect(),
            upcasts: self.upcasts.iter().map(|(key, upcast)| (key.clone(), upcast.source.clone())).collect(),
        }
    }

    /// The inverse of [`stored`](Self::stored). `None` if an upcast is not valid.
    pub(super) fn of_stored(stored: &StoredEventNames, zones: &Zones) -> Option<Self> {
        let mut upcasts = BTreeMap::new();
        for (key, source) in &stored.upcasts {
            upcasts.insert(key.clone(), Upcast::of_stored(source, zones)?);
        }
        Some(Self {
            current: Arc::new(stored.current.iter().cloned().collect_tree()),
            upcasts: Arc::new(upcasts),
            hides_values: false,
        })
    }

    /// Lets an earlier definition receive its events under the names that they have got since. `uses` says whether it
    /// contains an event.
    pub(super) fn with_later_names(mut self, today: &Self, uses: impl Fn(&Name, &Name) -> bool) -> Self {
        self.hides_values = today.hides_values;

        let own_names = Arc::make_mut(&mut self.current);
        // `own` is the name that the definition uses, and is a former name today. Map the other names of the event to it.
        for ((kind, own), current) in today.current.iter().filter(|((kind, former), _)| uses(kind, former)) {
            let same_event =
                today.current.iter().filter(|((other, _), name)| other == kind && *name == current);
            for name in same_event.map(|((_, former), _)| former).chain([current]) {
                if !uses(kind, name) {
                    own_names.entry((kind.clone(), name.clone())).or_insert_with(|| own.clone());
                }
            }
        }
        self
    }

    /// Whether the event with this current name has an upcast.
    #[must_use]
    pub fn has_upcast(&self, aggregate: &Name, event: &Name) -> bool {
        self.upcasts.keys().any(|(kind, name)| kind == aggregate && name == event)
    }

    /// Converts the payload in the input of a program, if it is stored in an earlier form.
    pub fn upcast(
        &self,
        aggregate: &Name,
        event_type: &Name,
        event: Value,
        gas: &mut Gas,
    ) -> Result<Value, ProgramError> {
        // Most applications have no upcasts. This saves building a key for each event.
        if self.upcasts.is_empty() {
            return Ok(event);
        }

        let key = (aggregate.clone(), event_type.clone());
        let key = self.current.get(&key).map_or(key, |current| (aggregate.clone(), current.clone()));
        match self.upcasts.get(&key) {
            Some(upcast) => upcast.apply(event, gas),
            None => Ok(event),
        }
    }

    /// The part that concerns those events for which `uses` returns true.
    pub(super) fn only(&self, uses: impl Fn(&Name, &Name) -> bool) -> Self {
        let current = self.current.iter().filter(|((kind, _), current)| uses(kind, current));
        let upcasts = self.upcasts.iter().filter(|((kind, event), _)| uses(kind, event));
        Self {
            current: Arc::new(current.map(|(key, name)| (key.clone(), name.clone())).collect_tree()),
            upcasts: Arc::new(upcasts.map(|(key, upcast)| (key.clone(), upcast.clone())).collect_tree()),
            hides_values: self.hides_values,
        }
    }

    /// The former names and the conversions of those events for which `uses` returns true, in order. They are part of the
    /// hash of a definition.
    pub(super) fn former(&self, uses: impl Fn(&Name, &Name) -> bool) -> Vec<String> {
        let events = self.current.iter().filter(|((kind, _), current)| uses(kind, current));
        let names =
            events.flat_map(|((kind, former), current)| [kind.as_str(), former.as_str(), current.as_str()]);
        let upcasts = self.upcasts.iter().filter(|((kind, event), _)| uses(kind, event));
        names.map(str::to_owned).chain(upcasts.map(|(_, upcast)| upcast.hashed_text())).collect()
    }

    /// The name of a stored event in a definition; `knows` says whether the definition contains a name. Returns `None` if
    /// the definition does not contain the event.
    #[must_use]
    pub fn known<'e>(
        &'e self,
        aggregate: &Name,
        stored: &'e Name,
        knows: impl Fn(&Name) -> bool,
    ) -> Option<&'e Name> {
        if knows(stored) {
            return Some(stored);
        }
        if self.current.is_empty() {
            return None;
        }

        let current = self.current.get(&(aggregate.clone(), stored.clone())).unwrap_or(stored);
        if knows(current) {
            return Some(current);
        }

        // The definition is older than the renaming, so it may know a former name.
        let former = self.current.iter().filter(|((kind, _), name)| kind == aggregate && *name == current);
        former.map(|((_, name), _)| name).find(|name| knows(name))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{App, SourceFile};
    use cloudlysis_machine::wire::id::Name;
    use std::collections::BTreeMap;

    const VIEW: &str = "
projection: carts
on: { cart.added: { view_id: event.aggregate_id, project: { view: { type: = event.type } } } }
";

    fn load(events: &str, view: &str) -> Result<App, Vec<String>> {
        let cart = format!("aggregate: cart\ninitial_state: {{}}\ncommands: {{}}\nevents: {events}\n");
        let files =
            [("app.yaml", "app: a\n"), ("aggregates/cart.yaml", &cart), ("projections/carts.yaml", view)];
        let files = files.map(|(path, text)| SourceFile { path: path.into(), text: text.into() });
        let messages =
            |errors: Vec<super::super::Diagnostic>| errors.into_iter().map(|error| error.message).collect();
        App::load(&files, &BTreeMap::new()).map_err(messages)
    }

    fn name(text: &str) -> Name {
        text.parse().expect("a name")
    }

    #[test]
    fn a_former_name_must_belong_to_exactly_one_event() {
        for (events, message) in [
            ("{ added: { renamed_from: added } }", "`added` is its own former name"),
            ("{ added: { renamed_from: put }, put: {} }", "`put` is still an event of this aggregate"),
            (
                "{ added: { renamed_from: put }, set: { renamed_from: put } }",
                "`put` is already a former name of `added`",
            ),
            ("{ added: { renamed_from: [put, put] } }", "`put` is already a former name of `added`"),
            ("{ added: { renamed_from: command_refused } }", "`command_refused` is reserved"),
            ("{ added: { renamed_from: 7 } }", "expected a string, found a number"),
        ] {
            assert_eq!(load(events, VIEW).map(|app| app.name), Err(vec![message.to_owned()]), "{events}");
        }
        let circle = load("{ added: { renamed_from: put }, put: { renamed_from: added } }", VIEW);
        let message = |current, former| format!("`{current}` and `{former}` are former names of each other");
        assert_eq!(circle.map(|app| app.name), Err(vec![message("added", "put"), message("put", "added")]));
    }

    #[test]
    fn a_view_gets_events_with_former_names_and_is_rebuilt() {
        let original = load("{ added: {} }", VIEW).expect("loads");
        let app = load("{ added: { renamed_from: [put, laid] }, gone: { renamed_from: left } }", VIEW)
            .expect("loads");
        let of = |app: &App| app.projections[&name("carts")].clone();
        let view = of(&app);
        for stored in ["added", "put", "laid"] {
            let known = name("added");
            let stored = name(stored);
            assert_eq!(view.source(&name("cart"), &stored).map(|found| found.0), Some(&known), "{stored}");
        }
        assert!(view.source(&name("cart"), &name("left")).is_none(), "it does not listen to that");
        assert_ne!(view.hash, of(&original).hash);
        let unrelated = load("{ added: {}, gone: { renamed_from: left } }", VIEW).expect("loads");
        assert_eq!(of(&unrelated), of(&original), "what it does not listen to does not matter");
        let old = VIEW.replace("cart.added", "cart.put");
        let refused = load("{ added: { renamed_from: put } }", &old).map(|app| app.name);
        assert_eq!(refused, Err(vec!["event `put` of `cart` was renamed to `added`".to_owned()]));
    }

    #[test]
    fn a_definition_with_a_former_name_gets_events_with_all_names() {
        let app = load("{ added: { renamed_from: [put, laid] } }", VIEW).expect("loads");
        let names = &app.projections[&name("carts")].names;
        let known = |stored: &str, wanted: &str| {
            names
                .known(&name("cart"), &name(stored), |event| event.as_str() == wanted)
                .map(ToString::to_string)
        };
        assert_eq!(known("added", "put"), Some("put".to_owned()));
        assert_eq!(known("laid", "put"), Some("put".to_owned()));
        assert_eq!(known("added", "other"), None);
        assert_eq!(names.known(&name("order"), &name("put"), |event| event.as_str() == "added"), None);
    }
}
