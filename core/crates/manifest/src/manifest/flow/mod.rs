//! The data flow of an application: a graph whose nodes are fields, and whose edges are the expressions that write them.
//!
//! ```text
//! command.cents ─► event.amount ─► state.amount ─► step.amount ─► call.amount ─► the request
//!                        └───────► row.total
//! ```
//!
//! A field has the same meaning in two versions if its writers are the same, or if its readers are, because each version is right
//! by itself. [`changes`] applies that to shared fields, and [`pin`](super::pin) to those inside a saga.
//!
//! Limit: only the fields at the top of a payload or a state are told apart.

pub(super) mod balances;
mod build;
pub(super) mod changes;
pub(super) mod inputs;
pub(super) mod omissions;

use super::types::{ProgramName, Subject};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::{Name, derive_hex};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Stands for the fields that no program names.
pub(super) const UNNAMED: &str = "*";

/// A value that has fields.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Place {
    Of(Subject),
    /// The payload of one step of a saga.
    Step(Name, Name),
    /// A state or a row, as a step of a saga reads it.
    Read(Subject),
    /// The payload of an event before its upcast.
    Stored(Name, Name),
    /// What a manifest decides or sends out. No program reads it.
    Use(Owner),
}

/// A manifest.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Owner {
    /// The field that has its name, such as `saga`.
    pub kind: &'static str,
    pub name: Name,
}

/// A program in a manifest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Site {
    pub owner: Owner,
    /// The keys that lead to it, such as `commands` and `place`. There are none if the manifest has only one.
    pub keys: Vec<String>,
}

/// Without a name, it stands for all fields of its place.
type Field = (Place, Option<String>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Origin {
    Program,
    Upcast,
    /// A schema, which describes what a client or a service sends.
    Schema,
}

#[derive(Clone, Debug)]
struct Write {
    target: Field,
    code: String,
    inputs: Vec<Field>,
    /// Set if each field is copied from the only input, except for these.
    copies_except: Option<BTreeSet<String>>,
    origin: Origin,
    owner: Owner,
    /// See [`Site::keys`].
    keys: Vec<String>,
    /// Set for sagas.
    program: Option<ProgramName>,
}

/// A write, as it concerns one field. Sets of these are compared between versions.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Edge<'f> {
    /// `None` for the place at which a search begins, so that an event can be renamed.
    place: Option<&'f Place>,
    field: Option<String>,
    code: String,
    inputs: BTreeSet<&'f Place>,
    owner: &'f Owner,
}

pub(super) type Edges<'f> = BTreeSet<Edge<'f>>;

/// Where a search ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reach {
    SharedFields,
    Everything,
}

#[derive(Default)]
pub(super) struct Flow {
    writes: Vec<Write>,
    by_target: BTreeMap<Place, Vec<usize>>,
    by_input: BTreeMap<Place, Vec<usize>>,
    /// The rest of the application, if `writes` only replaces those of one saga.
    base: Option<(Arc<Flow>, Owner)>,
}

/// Omits the writes: the debug output of every machine contains its definitions.
impl fmt::Debug for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Flow").finish_non_exhaustive()
    }
}

impl Place {
    /// Whether one version can write it, and another read it.
    pub(super) const fn is_shared(&self) -> bool {
        match self {
            Self::Of(subject) => match subject {
                Subject::Command(..)
                | Subject::Event(..)
                | Subject::Reply(..)
                | Subject::Signal(..)
                | Subject::Occurrence(_) => true,
                // States and rows are computed again from the events. The others belong to a pin.
                Subject::State(_)
                | Subject::Row(_)
                | Subject::Instance(_)
                | Subject::Item(..)
                | Subject::Call(_)
                | Subject::Response(_)
                | Subject::Start(_)
                | Subject::Result(_) => false,
            },
            Self::Read(_) => true,
            Self::Step(..) | Self::Stored(..) | Self::Use(_) => false,
        }
    }

    const fn subject(&self) -> Option<&Subject> {
        match self {
            Self::Of(subject) | Self::Read(subject) => Some(subject),
            Self::Step(..) | Self::Stored(..) | Self::Use(_) => None,
        }
    }
}

/// It is a part of stored fingerprints, so it must not change.
impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Of(subject) => subject.fmt(f),
            Self::Step(saga, step) => write!(f, "step {saga}.{step}"),
            Self::Read(subject) => write!(f, "read {subject}"),
            Self::Stored(aggregate, event) => write!(f, "stored {aggregate}.{event}"),
            Self::Use(owner) => owner.fmt(f),
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} `{}`", self.kind, self.name)
    }
}

impl fmt::Display for Site {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.keys.is_empty() {
            write!(f, "`{}` of ", self.keys.join(": "))?;
        }
        self.owner.fmt(f)
    }
}

fn overlap(one: Option<&String>, other: Option<&String>) -> bool {
    one.zip(other).is_none_or(|(one, other)| one == other)
}

impl Write {
    fn skips(&self, field: Option<&String>) -> bool {
        self.copies_except.as_ref().zip(field).is_some_and(|(except, field)| except.contains(field))
    }

    fn reads(&self, (place, field): &Field) -> bool {
        let is_field = |(own_place, own): &Field| own_place == place && overlap(own.as_ref(), field.as_ref());
        self.inputs.iter().any(is_field) && !self.skips(field.as_ref())
    }

    /// The field that it writes when it reads or writes `field`.
    fn field_for(&self, field: Option<&String>) -> Option<String> {
        if self.copies_except.is_some() { field.cloned() } else { self.target.1.clone() }
    }

    /// A whole copy gives the same edge as an assignment that copies this field.
    fn edge(&self, field: Option<&String>) -> Edge<'_> {
        let code = match field {
            Some(field) if self.copies_except.is_some() => format!("{}.{field}", self.code),
            Some(_) | None => self.code.clone(),
        };
        let inputs = self.inputs.iter().map(|(place, _)| place).collect();
        Edge { place: Some(&self.target.0), field: self.field_for(field), code, inputs, owner: &self.owner }
    }
}

impl Flow {
    fn new(writes: Vec<Write>, base: Option<(Arc<Self>, Owner)>) -> Self {
        let mut flow = Self { base, ..Self::default() };
        for (at, write) in writes.iter().enumerate() {
            flow.by_target.entry(write.target.0.clone()).or_default().push(at);
            for (place, _) in &write.inputs {
                let readers = flow.by_input.entry(place.clone()).or_default();
                readers.extend((readers.last() != Some(&at)).then_some(at));
            }
        }
        Self { writes, ..flow }
    }

    fn lookup(&self, place: &Place, index: fn(&Self) -> &BTreeMap<Place, Vec<usize>>) -> Vec<&Write> {
        let own = index(self).get(place).into_iter().flatten().map(|at| &self.writes[*at]);
        let of_base = self.base.iter().flat_map(|(base, replaced)| {
            base.lookup(place, index).into_iter().filter(move |write| write.owner != *replaced)
        });
        own.chain(of_base).collect()
    }

    fn writes_to(&self, place: &Place) -> Vec<&Write> {
        self.lookup(place, |flow| &flow.by_target)
    }

    fn writes_from(&self, place: &Place) -> Vec<&Write> {
        self.lookup(place, |flow| &flow.by_input)
    }

    /// The program of an edge. `start` is the place at which its search has begun.
    fn site_of(&self, edge: &Edge<'_>, start: &Place) -> Site {
        let is_same =
            |write: &&Write| write.owner == *edge.owner && write.edge(edge.field.as_ref()).code == edge.code;
        let write = self.writes_to(edge.place.unwrap_or(start)).into_iter().find(is_same);
        Site { owner: edge.owner.clone(), keys: write.map(|write| write.keys.clone()).unwrap_or_default() }
    }

    /// The expressions from which a field gets its value. Of a shared input, only the schema and the upcast are always included.
    pub(super) fn writers(&self, place: &Place, field: Option<&str>, reach: Reach) -> Edges<'_> {
        self.search_backwards(place, field, reach).0
    }

    /// The fields that these expressions read, up to the shared ones.
    pub(super) fn inputs(&self, place: &Place, field: &str) -> BTreeSet<Field> {
        self.search_backwards(place, Some(field), Reach::SharedFields).1
    }

    fn search_backwards(
        &self,
        place: &Place,
        field: Option<&str>,
        reach: Reach,
    ) -> (Edges<'_>, BTreeSet<Field>) {
        let start = (place.clone(), field.map(str::to_owned));
        let mut edges = Edges::new();
        let mut seen = BTreeSet::from([start.clone()]);
        let mut pending = vec![start];

        while let Some((own, field)) = pending.pop() {
            let is_start = own == *place;
            let counts = |write: &&Write| match reach {
                Reach::SharedFields if own.is_shared() => is_start == (write.origin == Origin::Program),
                Reach::SharedFields | Reach::Everything => true,
            };
            let field = field.as_ref();
            let is_for_field =
                |write: &&Write| overlap(write.target.1.as_ref(), field) && !write.skips(field);

            for write in self.writes_to(&own).into_iter().filter(counts).filter(is_for_field) {
                let edge = write.edge(field);
                edges.insert(Edge { place: edge.place.filter(|_| !is_start), ..edge });

                let copied = write.copies_except.as_ref().and(field);
                let inputs =
                    write.inputs.iter().map(|(place, own)| (place.clone(), copied.or(own.as_ref()).cloned()));
                pending.extend(inputs.filter(|input| seen.insert(input.clone())));
            }
        }
        (edges, seen)
    }

    /// The expressions that read a field, directly or through other fields.
    pub(super) fn readers(&self, place: &Place, field: Option<&str>, reach: Reach) -> Edges<'_> {
        let start = (place.clone(), field.map(str::to_owned));
        let mut edges = Edges::new();
        let mut seen = BTreeSet::from([start.clone()]);
        let mut pending = vec![start];

        while let Some(own) = pending.pop() {
            for write in self.writes_from(&own.0).into_iter().filter(|write| write.reads(&own)) {
                let edge = write.edge(own.1.as_ref());
                let target = (write.target.0.clone(), edge.field.clone());
                edges.insert(edge);

                let goes_on = reach == Reach::Everything || !target.0.is_shared();
                pending.extend((goes_on && seen.insert(target.clone())).then_some(target));
            }
        }
        edges
    }

    pub(super) fn programs_writing(&self, saga: &Name, field: &str) -> BTreeSet<ProgramName> {
        let writes = self.writes_to(&Place::Of(Subject::Instance(saga.clone())));
        let of_field = writes.into_iter().filter(|write| write.target.1.as_deref() == Some(field));
        of_field.filter_map(|write| write.program.clone()).collect_tree()
    }

    /// The fields of a place that a program or a schema names, also before a whole copy.
    pub(super) fn written_fields(&self, place: &Place) -> BTreeSet<&str> {
        let mut fields = BTreeSet::new();
        let mut seen = BTreeSet::new();
        let mut pending = self.writes_to(place);
        while let Some(write) = pending.pop() {
            if write.origin == Origin::Upcast {
                continue;
            }
            fields.extend(write.target.1.as_deref());

            let copied =
                write.inputs.iter().filter(|(place, _)| write.copies_except.is_some() && seen.insert(place));
            pending.extend(copied.flat_map(|(place, _)| self.writes_to(place)));
        }
        fields
    }

    /// The fields of a place that a program names when it reads them, also after a whole copy.
    pub(super) fn named_reads(&self, place: &Place) -> BTreeSet<&str> {
        let mut fields = BTreeSet::new();
        let mut seen = BTreeSet::from([place]);
        let mut pending = vec![place];
        while let Some(place) = pending.pop() {
            for write in self.writes_from(place) {
                let own = write.inputs.iter().filter(|(own, _)| own == place);
                fields.extend(own.filter_map(|(_, field)| field.as_deref()));

                let target = &write.target.0;
                pending.extend((write.copies_except.is_some() && seen.insert(target)).then_some(target));
            }
        }
        fields
    }

    /// The fields of a place that programs read, and [`UNNAMED`] if one reads it whole.
    pub(super) fn read_fields(&self, place: &Place) -> BTreeSet<&str> {
        let mut fields = BTreeSet::new();
        for write in self.writes_from(place) {
            let own = write.inputs.iter().filter(|(own, _)| own == place);
            fields.extend(own.map(|(_, field)| field.as_deref().unwrap_or(UNNAMED)));
        }
        fields
    }
}

/// A short hash of some expressions.
pub(super) fn fingerprint(edges: &Edges<'_>) -> String {
    let text_of = |Edge { place, field, code, inputs, .. }: &Edge<'_>| {
        let places = Vec::from_iter(place.iter().chain(inputs).map(ToString::to_string));
        format!("{}|{}|{code}", places.join("|"), field.as_deref().unwrap_or(UNNAMED))
    };
    let texts = Vec::from_iter(edges.iter().map(text_of));
    format!("{:.12}", derive_hex(&Vec::from_iter(texts.iter().map(String::as_str))))
}
