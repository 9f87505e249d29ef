//! "Find references": every place at which a name is defined or used, in manifests, tests and simulations.
//!
//! Each key and string of each file is resolved as if the cursor were in it. So these are the places that have completion.

use crate::cursor::Cursor;
use crate::expression::{is_expression, is_in_identifier};
use crate::positions::Lines;
use crate::project::Project;
use crate::references;
use crate::schema::Schema;
use crate::symbols::{self, Entity, Kind};
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_core::manifest::json_schema::FileKind;
use cloudlysis_core::source::align;
use cloudlysis_core::source::identifiers::identifiers;
use cloudlysis_core::source::yaml::{Key, Span};
use serde_json::{Value, json};

#[derive(Clone, Debug)]
pub(crate) struct Occurrence {
    pub(crate) entity: Entity,
    pub(crate) span: Span,
    /// The key or the string that has it.
    pub(crate) place: Cursor,
    pub(crate) is_declaration: bool,
    /// The name is that of a target, and its step has no `name` of its own.
    pub(crate) is_default_name: bool,
}

pub(crate) struct Occurrences {
    pub(crate) all: Vec<Occurrence>,
    /// Each entity that a file defines, with the place of its name.
    pub(crate) defined: Vec<(Entity, String, Span)>,
}

impl Occurrences {
    pub(crate) fn of(project: &Project) -> Self {
        let symbols = symbols::of_files(&Vec::from_iter(project.files().cloned())).into_iter();
        let defined =
            symbols.filter_map(|symbol| Some((symbol.entity()?, symbol.file, symbol.span))).collect();

        let mut found = Self { all: Vec::new(), defined };
        for file in project.files() {
            for place in Cursor::everywhere(&file.path, &file.text) {
                found.add_place(&place, file);
            }
        }
        found
    }

    /// The name at an offset of a file. A target comes before the step that is named after it.
    pub(crate) fn at(&self, file: &str, offset: usize) -> Option<&Occurrence> {
        let is_here =
            |one: &&Occurrence| one.place.file == file && (one.span.start..=one.span.end).contains(&offset);
        self.all.iter().filter(is_here).min_by_key(|one| one.is_default_name)
    }

    pub(crate) fn of_entity<'s>(&'s self, entity: &'s Entity) -> impl Iterator<Item = &'s Occurrence> {
        self.all.iter().filter(move |one| one.entity == *entity)
    }

    fn add_place(&mut self, place: &Cursor, file: &SourceFile) {
        if is_expression(place) {
            return self.add_expression(place, file);
        }

        for (kind, owner, name) in references::names_in(place) {
            self.add(kind, owner.as_deref(), &name, place, false);
        }
        if let Some(name) = references::default_name_in(place) {
            self.add(Kind::Step, place.owner(), &name, place, true);
        }
    }

    fn add_expression(&mut self, place: &Cursor, file: &SourceFile) {
        let node = place.node();
        for (at, word) in identifiers(&place.before) {
            let start = node.span.start + node.text_offset + at;
            let span = align(Span { start, end: start + word.len() }, &place.root, &file.text);
            if file.text.get(span.start..span.end) != Some(word) {
                continue;
            }

            let name = Key { span, text: word.to_owned() };
            let before = place.before[..at].trim_end().trim_end_matches('?');
            match before.strip_suffix('.') {
                None if is_variable(place, word) => {}
                None => self.add(
                    Kind::Definition,
                    Some(&self.file_of_definition(place, word)),
                    &name,
                    place,
                    false,
                ),
                // The rules of a simulation read `effects.NAME` and `views.NAME`.
                Some(operand) if place.kind == FileKind::Simulation => {
                    let (rest, variable) = operand.split_at(operand.trim_end_matches(is_in_identifier).len());
                    let kind = match variable {
                        _ if rest.ends_with('.') => continue,
                        "effects" => FileKind::Effect,
                        "views" => FileKind::Projection,
                        _ => continue,
                    };
                    self.add(Kind::File(kind), None, &name, place, false);
                }
                Some(_) => {}
            }
        }
    }

    /// A definition of the file itself hides a shared one.
    fn file_of_definition(&self, place: &Cursor, name: &str) -> String {
        let named =
            self.defined.iter().filter(|(entity, ..)| entity.kind == Kind::Definition && entity.name == name);
        let visible = named
            .map(|(_, file, _)| file)
            .filter(|file| **file == place.file || FileKind::of_path(file) == Some(FileKind::Definitions));
        visible.max_by_key(|file| **file == place.file).cloned().unwrap_or_default()
    }

    /// Adds a name for each entity that has it. Without `owner`, that can be of any aggregate or saga.
    fn add(&mut self, kind: Kind, owner: Option<&str>, name: &Key, place: &Cursor, is_default_name: bool) {
        let fits = |(entity, ..): &&(Entity, String, Span)| {
            entity.kind == kind && entity.name == name.text && owner.is_none_or(|owner| entity.owner == owner)
        };
        let definitions = Vec::from_iter(self.defined.iter().filter(fits));

        let Span { start, end } = name.span;
        for of_entity in definitions.chunk_by(|one, next| one.0 == next.0) {
            let is_declaration = of_entity
                .iter()
                .any(|(_, file, span)| *file == place.file && span.start <= start && end <= span.end);
            self.all.push(Occurrence {
                entity: of_entity[0].0.clone(),
                span: name.span,
                place: place.clone(),
                is_declaration,
                is_default_name,
            });
        }
    }
}

/// Whether a parameter, a step of the program or a loop around the expression has this name.
pub(crate) fn is_variable(place: &Cursor, name: &str) -> bool {
    let path = place.path();
    let keys = Vec::from_iter(path.iter().map(|(_, key)| *key));

    path.iter().enumerate().any(|(depth, (object, key))| {
        let parameters = key.split_once('(').map_or("", |(_, parameters)| parameters);
        // A field of a payload can have the name of a section, and a variable is not visible in its own value.
        let declares = |section: &str| {
            let is_section = || {
                keys[0] == "services"
                    || Schema::at(place.kind, &[&keys[..depth], &[section]].concat()).is_known()
            };
            object.field(section).is_some_and(|variables| variables.field(name).is_some())
                && is_section()
                && !keys[depth..].starts_with(&[section, name])
        };

        identifiers(parameters).iter().any(|(_, parameter)| *parameter == name)
            || ["steps", "for", "for_rows", "choose", "values"].into_iter().any(declares)
    })
}

pub(crate) fn find(project: &Project, file: &str, offset: usize, with_declarations: bool) -> Option<Value> {
    let occurrences = Occurrences::of(project);
    let entity = &occurrences.at(file, offset)?.entity;

    let location = |Occurrence { place, span, .. }: &Occurrence| json!({ "uri": project.uri(&place.file), "range": Lines::of(project.text(&place.file)).range(*span) });
    Some(
        occurrences
            .of_entity(entity)
            .filter(|one| with_declarations || !one.is_declaration)
            .map(location)
            .collect(),
    )
}
