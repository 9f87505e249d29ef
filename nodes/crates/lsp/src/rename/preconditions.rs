//! The preconditions of a rename: they refuse what could change a result, although `validate` would find nothing.
//!
//! They are conservative. An expression that may read a name counts as one that does.

use super::describe;
use crate::cursor::Cursor;
use crate::expression::is_expression;
use crate::occurrences::{Occurrence, Occurrences, is_variable};
use crate::project::Project;
use crate::symbols::{Entity, Kind};
use cloudlysis_core::manifest::json_schema::FileKind;
use cloudlysis_core::manifest::{Diagnostic, SourceFile};
use cloudlysis_core::source::identifiers::{identifiers, is_in_identifier, reads_of};
use cloudlysis_core::wire::envelope::ERASED;
use cloudlysis_core::wire::id::Name;

/// The first words of triggers that are no outcomes of steps.
const RESERVED_FOR_STEPS: [&str; 3] = ["signal", "schedule", "parent"];

pub(super) struct Rename<'p> {
    pub(super) project: &'p Project,
    pub(super) occurrences: &'p Occurrences,
    pub(super) entity: &'p Entity,
    pub(super) uses: &'p [&'p Occurrence],
}

impl Rename<'_> {
    pub(super) fn check(&self, name: &str) -> Result<(), String> {
        self.check_name(name)?;
        self.check_unambiguous()?;
        if self.entity.kind == Kind::Definition {
            self.check_not_hidden(name)?;
        }

        let places = self.project.files().flat_map(|file| Cursor::everywhere(&file.path, &file.text));
        let places = Vec::from_iter(places);
        let reads_name = |place: &&Cursor| {
            is_expression(place) && (self.is_read_by(place) || self.is_compared_by(place, &places))
        };
        let Some(place) = places.iter().find(reads_name) else { return Ok(()) };
        let message =
            format!("this expression uses the name `{}` as a value, so rename it by hand", self.entity.name);
        Err(self.describe(place, message))
    }

    /// A mistake in a simulation replaces a part of the text of a manifest. It must still fit the edited files.
    pub(super) fn check_mistakes(&self, edited: &[SourceFile]) -> Result<(), String> {
        let is_broken = |place: &Cursor| {
            let quote = place.sibling("replace").unwrap_or_default();
            let is_edited = |file: &SourceFile| {
                FileKind::of_path(&file.path) != Some(FileKind::Simulation)
                    && file.text.matches(quote).count()
                        != self.project.text(&file.path).matches(quote).count()
            };
            edited.iter().any(is_edited) || (self.is_word_of(&place.before) && !self.is_word_of(quote))
        };

        let places = self.project.files().flat_map(|file| Cursor::everywhere(&file.path, &file.text));
        let mut mistakes = places.filter(|place| {
            place.kind == FileKind::Simulation && matches!(place.keys()[..], ["mistakes", .., "with"])
        });
        let Some(place) = mistakes.find(is_broken) else { return Ok(()) };
        let message =
            format!("this mistake quotes text that would change, so rename `{}` by hand", self.entity.name);
        Err(self.describe(&place, message))
    }

    fn describe(&self, place: &Cursor, message: String) -> String {
        describe(&Diagnostic::new(&place.file, place.node().span, message), self.project.text(&place.file))
    }

    fn check_name(&self, name: &str) -> Result<(), String> {
        let Entity { kind, owner, name: old } = self.entity;
        if *kind != Kind::Definition {
            Name::parse(name).map_err(|error| format!("`{name}` cannot be a name: {error}"))?;
        } else if identifiers(name) != [(0, name)] {
            return Err(format!("`{name}` cannot be the name of a definition: use letters, digits and `_`"));
        }

        if *kind == Kind::Event && [name, old.as_str()].contains(&ERASED) {
            return Err(format!("`{ERASED}` is the reserved name of the event that erases an aggregate"));
        }
        if *kind == Kind::Step && RESERVED_FOR_STEPS.contains(&name) {
            return Err(format!("`{name}` is a reserved word in triggers"));
        }

        let is_shared =
            |file: &str| *kind == Kind::Definition && FileKind::of_path(file) == Some(FileKind::Definitions);
        let is_taken = |other: &Entity| {
            other.kind == *kind
                && other.name == name
                && (other.owner == *owner || is_shared(owner) || is_shared(&other.owner))
        };
        let taken = self.occurrences.defined.iter().find(|(other, ..)| is_taken(other));
        taken.map_or(Ok(()), |(_, file, _)| Err(format!("`{name}` is already defined in {file}")))
    }

    /// A test can leave out the saga of a step, and `read` names a view or an aggregate.
    fn check_unambiguous(&self) -> Result<(), String> {
        let is_at_use = |other: &Occurrence| {
            self.uses.iter().any(|one| {
                !one.is_default_name && one.span == other.span && one.place.file == other.place.file
            })
        };
        let mut others = self
            .occurrences
            .all
            .iter()
            .filter(|other| other.entity != *self.entity && !other.is_default_name);

        let Some(other) = others.find(|other| is_at_use(other)) else { return Ok(()) };
        let message = format!("`{}` can have two meanings here, so rename it by hand", self.entity.name);
        Err(self.describe(&other.place, message))
    }

    /// Refuses if the new name of a definition is that of a variable where it is used.
    fn check_not_hidden(&self, name: &str) -> Result<(), String> {
        let is_hidden = |place: &&Cursor| {
            is_expression(place)
                && (is_variable(place, name) || reads_of(name, &place.before).next().is_some())
        };
        let hidden = self.uses.iter().map(|one| &one.place).find(is_hidden);
        hidden.map_or(Ok(()), |place| Err(format!("`{name}` already has another meaning in {}", place.file)))
    }

    fn is_word_of(&self, text: &str) -> bool {
        let name = self.entity.name.as_str();
        text.match_indices(name).any(|(at, _)| {
            !text[..at].ends_with(is_in_identifier) && !text[at + name.len()..].starts_with(is_in_identifier)
        })
    }

    /// Whether an expression gets the name as an input, or computes it.
    fn is_read_by(&self, place: &Cursor) -> bool {
        let (variable, fields): (_, &[&str]) = match self.entity.kind {
            Kind::Event if self.computes_event_type(place) => return true,
            Kind::Event => ("event", &["name", "type"]),
            Kind::Step if reads_of("event", &place.before).any(|field| field == Some("parent")) => {
                return !place.before.contains("parent.") || place.before.contains(".work");
            }
            Kind::Step => ("event", &["work", "type"]),
            Kind::Command | Kind::File(FileKind::Effect) => ("command", &["name"]),
            Kind::File(_)
            | Kind::Signal
            | Kind::Timer
            | Kind::Trigger
            | Kind::Definition
            | Kind::Variable
            | Kind::Refusal
            | Kind::Emission
            | Kind::Schema => return false,
        };

        // The whole variable can go into the state, or into a function.
        let is_name = |field: Option<&str>| field.is_none_or(|field| fields.contains(&field));
        reads_of(variable, &place.before).any(is_name) && self.uses.iter().any(|one| runs_for(place, one))
    }

    fn computes_event_type(&self, place: &Cursor) -> bool {
        place.kind == FileKind::Aggregate
            && place.owner() == Some(&self.entity.owner)
            && matches!(place.keys()[..], ["commands", .., "events"] | ["commands", .., "events", "type"])
    }

    /// Whether a simulation or a shared function reads the names of events, and has this one as a value.
    fn is_compared_by(&self, place: &Cursor, places: &[Cursor]) -> bool {
        let is_occurrence = |other: &Cursor| {
            let span = other.node().span;
            self.uses.iter().any(|one| one.place.file == other.file && one.place.node().span == span)
        };
        let is_visible = |file: &Cursor| {
            file.kind == FileKind::Definitions
                || (file.kind == FileKind::Simulation
                    && (place.kind == FileKind::Definitions || file.file == place.file))
        };

        self.entity.kind == Kind::Event
            && matches!(place.kind, FileKind::Simulation | FileKind::Definitions)
            && (place.before.contains(".name") || place.before.contains(".?name"))
            && places
                .iter()
                .any(|other| is_visible(other) && self.is_value_in(other) && !is_occurrence(other))
    }

    fn is_value_in(&self, place: &Cursor) -> bool {
        let name = &self.entity.name;
        place.before == *name || place.before.replace('"', "'").contains(&format!("'{name}'"))
    }
}

/// Whether an expression can run for the name at this occurrence.
///
/// The programs for a name stand under its key, and share `view_id`, `correlate` and `refusals`. An effect is one program.
fn runs_for(expression: &Cursor, one: &Occurrence) -> bool {
    let program = one.place.node().span;
    let is_inside = (program.start..program.end).contains(&expression.node().span.start);
    let is_shared = matches!(expression.keys()[..], ["view_id" | "correlate" | "refusals", ..]);
    let is_effect = one.is_declaration && one.entity.kind == Kind::File(FileKind::Effect);

    one.place.file == expression.file && (is_effect || is_shared || (one.place.is_key && is_inside))
}
