//! "Rename": changes a name at all its occurrences, or refuses with a reason.
//!
//! - A renamed event gets `renamed_from`, because stored events keep their name.
//! - A step that is named after its target keeps its name when the target is renamed.
//! - The edited files are checked as `validate` checks them. A rename that causes a finding is refused.
//! - A rename that could change a result without a finding is refused too: see [`preconditions`].

mod preconditions;

use crate::cursor::Cursor;
use crate::occurrences::{Occurrence, Occurrences};
use crate::positions::Lines;
use crate::project::Project;
use crate::symbols::Kind;
use cloudlysis_core::manifest::json_schema::FileKind;
use cloudlysis_core::manifest::{Diagnostic, SourceFile};
use cloudlysis_core::source::yaml::{Node, Span, Yaml};
use preconditions::Rename;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The spans of each file, each with its new text.
type Edits = BTreeMap<String, Vec<(Span, String)>>;

const RENAMED_FROM: &str = "renamed_from";

/// The range that the editor offers for editing.
pub(crate) fn prepare(project: &Project, file: &str, offset: usize) -> Result<Value, String> {
    let occurrences = Occurrences::of(project);
    Ok(Lines::of(project.text(file)).range(target(&occurrences, file, offset)?.span))
}

pub(crate) fn rename(project: &mut Project, file: &str, offset: usize, name: &str) -> Result<Value, String> {
    let findings = project.diagnostics();
    if let Some(error) = findings.iter().find(|finding| !finding.is_warning) {
        return Err(format!("correct the errors first: {}", describe(error, project.text(&error.file))));
    }

    let occurrences = Occurrences::of(project);
    let entity = &target(&occurrences, file, offset)?.entity;
    let uses = Vec::from_iter(occurrences.of_entity(entity));
    let rename = Rename { project, occurrences: &occurrences, entity, uses: &uses };
    rename.check(name)?;

    let mut edits = Edits::new();
    for occurrence in &uses {
        let text = project.text(&occurrence.place.file);
        let of_file = edits.entry(occurrence.place.file.clone()).or_default();
        of_file.extend(edits_of(occurrence, name, &occurrences, text));
    }
    edits.values_mut().for_each(|of_file| of_file.sort_by_key(|(span, _)| (span.start, span.end)));

    let edited = edited_files(project, &edits);
    rename.check_mistakes(&edited)?;
    check_findings(project, &edited, &findings, (&entity.name, name))?;
    Ok(workspace_edit(project, &edits))
}

fn target<'o>(occurrences: &'o Occurrences, file: &str, offset: usize) -> Result<&'o Occurrence, String> {
    let is_supported = |one: &&Occurrence| {
        matches!(
            one.entity.kind,
            Kind::Command
                | Kind::Event
                | Kind::Step
                | Kind::Definition
                | Kind::Refusal
                | Kind::File(FileKind::Effect | FileKind::Projection)
        )
    };
    let refusal =
        "only a command, an event, a step, an effect, a view, a definition or a named refusal can be renamed";
    occurrences.at(file, offset).filter(is_supported).ok_or_else(|| refusal.to_owned())
}

fn describe(finding: &Diagnostic, text: &str) -> String {
    format!("{}, {}", finding.file, finding.describe(text))
}

fn edits_of(
    occurrence: &Occurrence,
    name: &str,
    occurrences: &Occurrences,
    text: &str,
) -> Vec<(Span, String)> {
    let Occurrence { entity, span, place, .. } = occurrence;
    let style = Style { text, is_json: place.file.ends_with(".json") };
    if occurrence.is_default_name {
        return vec![style.add_field(step_around(place), "name", &style.string(name))];
    }

    let mut edits = vec![(*span, name.to_owned())];
    let names_step =
        |other: &Occurrence| other.is_default_name && other.span == *span && other.place.file == place.file;
    if occurrences.all.iter().any(names_step) {
        edits.push(style.add_field(step_around(place), "name", &style.string(&entity.name)));
    }
    if entity.kind == Kind::Event && occurrence.is_declaration {
        edits.extend(style.add_former_name(place.node(), &entity.name, name));
    }
    edits
}

/// The work item whose target is at this place.
fn step_around(place: &Cursor) -> &Node {
    let path = place.path();
    let step = path.iter().rev().find(|(_, key)| *key != "name");
    step.map_or(&place.root, |(object, _)| object)
}

/// How a file is written.
struct Style<'t> {
    text: &'t str,
    is_json: bool,
}

impl Style<'_> {
    fn string(&self, name: &str) -> String {
        if self.is_json { format!("\"{name}\"") } else { name.to_owned() }
    }

    fn is_in_brackets(&self, node: &Node) -> bool {
        self.text[node.span.start..].starts_with(['{', '['])
    }

    /// A line break, and the indentation up to the column of this offset.
    fn new_line_at(&self, offset: usize) -> String {
        let lines = Lines::of(self.text);
        let line = lines.line(lines.number_at(offset));
        let line_break = if self.text.contains("\r\n") { "\r\n" } else { "\n" };
        format!("{line_break}{}", " ".repeat(self.text[line.start..offset].chars().count()))
    }

    /// Makes a field the first one of an object.
    fn add_field(&self, object: &Node, name: &str, value: &str) -> (Span, String) {
        let field = format!("{}: {value}", self.string(name));
        let Some((first, _)) = object.entries().first() else {
            return (object.span, format!("{{ {field} }}"));
        };

        let start = first.span.start;
        let separator = if self.is_in_brackets(object) { ", ".to_owned() } else { self.new_line_at(start) };
        (Span { start, end: start }, field + &separator)
    }

    /// Adds `renamed_from` to the program of an event. The new name may be one of the former ones.
    fn add_former_name(&self, program: &Node, old: &str, new: &str) -> Vec<(Span, String)> {
        if matches!(program.value, Yaml::List(_)) {
            return self
                .put_under_cases(program, &format!("{}: {}", self.string(RENAMED_FROM), self.string(old)));
        }
        let Some(former) = program.field(RENAMED_FROM) else {
            return vec![self.add_field(program, RENAMED_FROM, &self.string(old))];
        };

        let names = former.as_text().into_iter().chain(former.items().iter().filter_map(Node::as_text));
        let names =
            Vec::from_iter(names.filter(|name| *name != new).chain([old]).map(|name| self.string(name)));
        let value = if names.len() == 1 { names.concat() } else { format!("[{}]", names.join(", ")) };

        // A list with dashes can have the indentation of its key, which one in brackets cannot.
        let Some(last) = former.items().last().filter(|_| !self.is_in_brackets(former)) else {
            return vec![(former.span, value)];
        };
        let start = program.key(RENAMED_FROM).map_or(former.span.start, |key| key.span.end);
        vec![(Span { start, end: last.span.end }, format!(": {value}"))]
    }

    /// Makes an object of a list of cases, with this field before `cases`.
    fn put_under_cases(&self, list: &Node, field: &str) -> Vec<(Span, String)> {
        let at = |offset| Span { start: offset, end: offset };
        if self.is_in_brackets(list) {
            let opening = format!("{{ {field}, {}: ", self.string("cases"));
            return vec![(at(list.span.start), opening), (at(list.span.end), " }".to_owned())];
        }

        // The dashes may have the indentation of the event, so the fields get two more spaces, and the cases four.
        let lines = Lines::of(self.text);
        let first = lines.number_at(list.items().first().map_or(list.span.start, |case| case.span.start));
        let first = (0..=first).rfind(|number| self.line(&lines, *number).starts_with('-')).unwrap_or(first);
        let dash = lines.line(first).end - self.line(&lines, first).len();
        let is_beside_key = self.indentation_of_key(&lines, first) == dash - lines.line(first).start;

        let margin = if is_beside_key { "  " } else { "" };
        let new_line = self.new_line_at(dash) + margin;
        let mut edits = vec![(at(dash), format!("{margin}{field}{new_line}cases:{new_line}  "))];
        for number in first + 1..=lines.number_at(end_of(list)) {
            // In a block scalar, a line with only spaces has a meaning.
            let Span { start, end } = lines.line(number);
            edits.extend((start < end).then(|| (at(start), format!("{margin}  "))));
        }
        edits
    }

    /// Without its indentation.
    fn line(&self, lines: &Lines<'_>, number: usize) -> &str {
        let Span { start, end } = lines.line(number);
        self.text[start..end].trim_start()
    }

    /// That of the last line before this one that is neither empty nor a comment.
    fn indentation_of_key(&self, lines: &Lines<'_>, number: usize) -> usize {
        let is_code = |number: &usize| self.line(lines, *number).starts_with(|c| c != '#');
        let key = (0..number).rfind(is_code).unwrap_or_default();
        lines.line(key).end - lines.line(key).start - self.line(lines, key).len()
    }
}

/// The offset of the last character of the last value in a node. The span of a block reaches to the next key.
fn end_of(node: &Node) -> usize {
    let last = node.items().last().or(node.entries().last().map(|(_, value)| value));
    last.map_or(node.span.end.saturating_sub(1), end_of)
}

fn edited_files(project: &Project, edits: &Edits) -> Vec<SourceFile> {
    let edited = |file: &SourceFile| {
        let mut text = file.text.clone();
        for (span, replacement) in edits.get(&file.path).into_iter().flatten().rev() {
            text.replace_range(span.start..span.end, replacement);
        }
        SourceFile { path: file.path.clone(), text }
    };
    project.files().map(edited).collect()
}

fn check_findings(
    project: &Project,
    files: &[SourceFile],
    before: &[Diagnostic],
    (old, new): (&str, &str),
) -> Result<(), String> {
    let is_old = |finding: &Diagnostic| {
        let message = finding.message.replace(new, old);
        before
            .iter()
            .any(|earlier| earlier.file == finding.file && earlier.message.replace(new, old) == message)
    };
    let Some(finding) = project.findings_with(files).into_iter().find(|finding| !is_old(finding)) else {
        return Ok(());
    };
    let text = files.iter().find(|file| file.path == finding.file).map_or("", |file| &file.text);
    Err(format!("the rename would cause this: {}", describe(&finding, text)))
}

fn workspace_edit(project: &Project, edits: &Edits) -> Value {
    let of_file = |(file, edits): (&String, &Vec<(Span, String)>)| {
        let lines = Lines::of(project.text(file));
        let edits = edits.iter().map(|(span, text)| json!({ "range": lines.range(*span), "newText": text }));
        (project.uri(file), edits.collect())
    };
    json!({ "changes": edits.iter().map(of_file).collect::<Map<_, _>>() })
}
