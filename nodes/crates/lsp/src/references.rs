//! Which names can stand at which place of a file.

use crate::cursor::Cursor;
use crate::schema::Schema;
use crate::symbols::{self, Kind, Symbol};
use FileKind::{Aggregate, Effect, Projection, Role, Saga, Schedule, Simulation, Test, Webhook};
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_core::manifest::json_schema::FileKind;
use cloudlysis_core::source::yaml::Key;

#[derive(Clone, Copy)]
enum Names<'c> {
    Files(FileKind),
    /// Those of one aggregate or saga, or of all if it is not known.
    Of(Kind, Option<&'c str>),
    /// `order.placed`
    Qualified(Kind),
    /// `schedule.nightly`
    Occurrences,
}

impl Names<'_> {
    /// The inverse of [`Self::spell`]. An outcome stands for its step, and an emitted event for the declared one.
    fn parse(self, word: &Key) -> Option<(Kind, Option<String>, Key)> {
        let (kind, owner, name) = match (self, &word.split('.')[..]) {
            (Self::Files(kind), [name]) => (Kind::File(kind), None, name.clone()),
            (Self::Of(Kind::Trigger, saga), [timer, fired]) if fired.text == "fired" => {
                (Kind::Timer, saga, timer.clone())
            }
            (Self::Of(Kind::Trigger, saga), [step, _]) => (Kind::Step, saga, step.clone()),
            (Self::Of(Kind::Emission, owner), [name]) => (Kind::Event, owner, name.clone()),
            (Self::Of(Kind::Schema, owner), [name]) => (Kind::Command, owner, name.clone()),
            (Self::Of(kind, owner), [name]) => (kind, owner, name.clone()),
            (Self::Qualified(kind), [owner, name]) => {
                return Some((kind, Some(owner.text.clone()), name.clone()));
            }
            (Self::Occurrences, [word, name]) if word.text == "schedule" => {
                (Kind::File(Schedule), None, name.clone())
            }
            (Self::Files(_) | Self::Of(..) | Self::Qualified(_) | Self::Occurrences, _) => return None,
        };
        Some((kind, owner.map(str::to_owned), name))
    }

    /// How a symbol is written there.
    fn spell(self, Symbol { kind, owner, name, .. }: &Symbol) -> Option<String> {
        match self {
            Self::Files(wanted) => (*kind == Kind::File(wanted)).then(|| name.clone()),
            Self::Of(wanted, of) => {
                (*kind == wanted && of.is_none_or(|of| of == owner)).then(|| name.clone())
            }
            Self::Qualified(wanted) => (*kind == wanted).then(|| format!("{owner}.{name}")),
            Self::Occurrences => (*kind == Kind::File(Schedule)).then(|| format!("schedule.{name}")),
        }
    }
}

fn spelled(wanted: &[Names<'_>], files: &[SourceFile]) -> Vec<(String, Symbol)> {
    let symbols = if wanted.is_empty() { Vec::new() } else { symbols::of_files(files) };
    symbols
        .into_iter()
        .filter_map(|symbol| Some((wanted.iter().find_map(|names| names.spell(&symbol))?, symbol)))
        .collect()
}

/// The symbols that can stand at the cursor, each as it is written there.
pub(crate) fn at(cursor: &Cursor, files: &[SourceFile]) -> Vec<(String, Symbol)> {
    let keys = cursor.keys();
    spelled(&if cursor.is_key { as_key(cursor, &keys) } else { as_value(cursor, &keys) }, files)
}

/// The names that the key or the string at a cursor may have, each with its kind, and its owner if that is known.
pub(crate) fn names_in(cursor: &Cursor) -> Vec<(Kind, Option<String>, Key)> {
    let Some(text) = cursor.text() else { return Vec::new() };
    let keys = cursor.keys();
    let wanted = match (cursor.is_key, cursor.kind, &keys[..]) {
        (true, FileKind::Definitions, []) | (true, _, ["define"]) => {
            return vec![(Kind::Definition, Some(cursor.file.clone()), text.split('(').remove(0))];
        }
        (true, Aggregate, ["refusals"]) => vec![Names::Of(Kind::Refusal, cursor.owner())],
        (true, ..) => as_key(cursor, &keys),
        (false, kind, [title]) if *title == kind.as_str() => vec![Names::Files(kind)],
        (false, ..) => as_value(cursor, &keys),
    };

    // A key can have several triggers. Tests write an id after a slash.
    let words = if cursor.is_key { text.split(',') } else { vec![text] };
    let words = words.iter().map(|word| word.split('/').remove(0));
    words.flat_map(|word| Vec::from_iter(wanted.iter().filter_map(|names| names.parse(&word)))).collect()
}

/// The name that a step gets from the target at the cursor, if it has none of its own.
pub(crate) fn default_name_in(cursor: &Cursor) -> Option<Key> {
    let keys = cursor.keys();
    let step = match keys[..] {
        [.., "work" | "undo", "command" | "effect" | "saga"] => keys.len() - 1,
        [.., "work" | "undo", "command" | "effect" | "saga", "name"] => keys.len() - 2,
        _ => return None,
    };

    let is_step = cursor.kind == Saga && !cursor.is_key && Schema::at(Saga, &keys).is_known();
    cursor.text().filter(|_| is_step && cursor.path()[step].0.field("name").is_none())?.split('.').pop()
}

/// The constants and functions for the expression at the cursor.
pub(crate) fn definitions(cursor: &Cursor, files: &[SourceFile]) -> Vec<(String, Symbol)> {
    let own = files.iter().filter(|file| file.path == cursor.file);
    let shared = files.iter().filter(|file| {
        file.path != cursor.file && FileKind::of_path(&file.path) == Some(FileKind::Definitions)
    });
    spelled(&[Names::Of(Kind::Definition, None)], &Vec::from_iter(own.chain(shared).cloned()))
}

/// The symbol whose state, row or payload has the word at the cursor as a field.
pub(crate) fn container(cursor: &Cursor, files: &[SourceFile]) -> Option<Symbol> {
    let find = |wanted: &[Names<'_>], name: &str| {
        spelled(wanted, files).into_iter().find(|(written, _)| written == name)
    };
    let found = match (cursor.kind, &cursor.keys()[..]) {
        (Projection, ["expires"] | ["indexes", _]) | (Saga, ["searchable"]) => {
            find(&[Names::Files(cursor.kind)], cursor.owner()?)
        }
        (Role, ["views", view, "hide"]) => find(&[Names::Files(Projection)], view),
        _ if !cursor.is_key => None,
        (Aggregate, ["commands", _, "payload"]) => None,
        (_, [above @ .., "payload"]) => ["type", "command", "event", "signal", "effect", "name"]
            .into_iter()
            .find_map(|field| find(&as_value(cursor, &[above, &[field]].concat()), cursor.sibling(field)?)),
        (Aggregate | Projection | Saga, [_, _, .., "set" | "state" | "view"]) => {
            find(&[Names::Files(cursor.kind)], cursor.owner()?)
        }
        (Test, [above @ .., object]) => {
            find(&as_key(cursor, above), object.split_once('/')?.0).filter(|_| above.last() != Some(&"sagas"))
        }
        _ => None,
    };
    found.map(|(_, symbol)| symbol)
}

fn as_key<'c>(cursor: &'c Cursor, keys: &[&str]) -> Vec<Names<'c>> {
    let own = |kind| Names::Of(kind, cursor.owner());
    vec![match (cursor.kind, keys) {
        (Aggregate, ["commands"]) => own(Kind::Schema),
        (Aggregate, ["events"]) => own(Kind::Emission),
        (Aggregate, ["schemas", "commands"]) => own(Kind::Command),
        (Aggregate, ["schemas", "events"]) => own(Kind::Event),
        (Projection, ["on"]) => Names::Qualified(Kind::Event),
        (Saga, ["correlate"]) => return vec![Names::Files(Aggregate), Names::Qualified(Kind::Event)],
        (Saga, ["on_event"]) => {
            return vec![own(Kind::Trigger), Names::Qualified(Kind::Event), Names::Occurrences];
        }
        (Saga, ["compensation"]) => own(Kind::Step),
        (Saga, ["schemas", "signals"]) => own(Kind::Signal),
        (Role, ["commands"]) => Names::Qualified(Kind::Command),
        (Role, ["signals"]) => Names::Qualified(Kind::Signal),
        (Role, ["views"]) | (Test, [.., "then", "views"]) => Names::Files(Projection),
        (Test, [.., "then", "state"]) => Names::Files(Aggregate),
        (Test, [.., "then", "sagas"]) => Names::Files(Saga),
        (Test | Simulation, ["effects" | "services"]) => Names::Files(Effect),
        (Test | Simulation, [.., "respond"]) if Schema::at(cursor.kind, keys).is_known() => {
            Names::Files(Effect)
        }
        _ => return Vec::new(),
    }]
}

fn as_value<'c>(cursor: &'c Cursor, keys: &[&str]) -> Vec<Names<'c>> {
    if cursor.is_in_variable() {
        return vec![Names::Of(Kind::Variable, None)];
    }
    if !Schema::at(cursor.kind, keys).is_known() || keys == [cursor.kind.as_str()] {
        return Vec::new();
    }

    let own = |kind| Names::Of(kind, cursor.owner());
    vec![match (cursor.kind, keys) {
        (Aggregate, [.., "events", "type"] | ["retention", "after"]) => own(Kind::Event),
        (Aggregate, ["retention", "command"]) => own(Kind::Command),
        (Aggregate, ["commands", _, "refuse_if"]) => own(Kind::Refusal),
        (Saga, [.., "work" | "undo" | "asks", "name"]) => own(Kind::Step),
        (Saga, [.., "work" | "undo", "command"]) => Names::Qualified(Kind::Command),
        (Saga, [.., "work" | "undo", "effect"]) => Names::Files(Effect),
        (Saga, [.., "work" | "undo", "saga"]) => Names::Files(Saga),
        (Saga, ["starts_on"]) => return vec![Names::Qualified(Kind::Event), Names::Occurrences],
        (Saga, [.., "cancel"] | [.., "timers", "name"]) => own(Kind::Timer),
        (Test | Simulation, [.., "command"]) => Names::Qualified(Kind::Command),
        (Test | Simulation, [.., "event"]) => Names::Qualified(Kind::Event),
        (Test | Simulation, [.., "signal"]) => Names::Qualified(Kind::Signal),
        (Test | Simulation, [.., "webhook"]) => Names::Files(Webhook),
        (Test | Simulation, [.., "as", "roles" | "role"]) => Names::Files(Role),
        (Test, [.., "schedule"]) => Names::Files(Schedule),
        (Test, [.., "timers"]) => Names::Of(Kind::Timer, None),
        (Test, [.., "work", "name"]) => {
            Names::Of(Kind::Step, cursor.sibling("saga").and_then(|saga| saga.split('/').next()))
        }
        (Test, [.., "work", "read"]) => return vec![Names::Files(Aggregate), Names::Files(Projection)],
        (Simulation, ["allow", "kept"]) => return [Aggregate, Projection, Saga].map(Names::Files).into(),
        (_, [.., "aggregate"]) => Names::Files(Aggregate),
        (_, [.., "command", "name"]) => Names::Of(Kind::Command, cursor.sibling("aggregate")),
        (_, [.., "signal", "name"]) => Names::Of(Kind::Signal, cursor.sibling("saga")),
        (_, [.., "effect", "name"])
        | (Role, ["jobs"])
        | (Test | Simulation, [.., "effect" | "parked" | "not_undone" | "repeated"]) => Names::Files(Effect),
        (_, [.., "saga", "name"] | [.., "signal", "saga"])
        | (Role, ["results"])
        | (Test | Simulation, [.., "saga" | "child" | "migrate" | "waiting"]) => Names::Files(Saga),
        (Saga | Schedule | Test | Simulation, [.., "view"]) | (Projection, ["references", _]) => {
            Names::Files(Projection)
        }
        _ => return Vec::new(),
    }]
}
