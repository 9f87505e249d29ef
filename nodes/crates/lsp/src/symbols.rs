//! The symbol table: the names that the files define. It needs no valid application.

use crate::recovery;
use cloudlysis_core::cel::Type;
use cloudlysis_core::manifest::json_schema::FileKind;
use cloudlysis_core::manifest::{App, SourceFile, Subject, WorkOutcome};
use cloudlysis_core::source::shorthand;
use cloudlysis_core::source::yaml::{Node, Span};
use cloudlysis_core::wire::id::Name;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// What a whole file defines, such as an aggregate.
    File(FileKind),
    Command,
    Event,
    Signal,
    Step,
    Timer,
    /// The outcome of a step, or a timer that has fired.
    Trigger,
    /// A constant or a function.
    Definition,
    Variable,
    /// An entry of `refusals`.
    Refusal,
    /// An event in the result of a command.
    Emission,
    /// The schema of a command.
    Schema,
}

/// What a name stands for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entity {
    pub(crate) kind: Kind,
    /// The aggregate or the saga, or the file of a definition. It is empty for what a whole file defines.
    pub(crate) owner: String,
    pub(crate) name: String,
}

#[derive(Clone, Debug)]
pub(crate) struct Symbol {
    pub(crate) kind: Kind,
    /// The name of what its file defines.
    pub(crate) owner: String,
    pub(crate) name: String,
    pub(crate) file: String,
    pub(crate) span: Span,
}

impl Symbol {
    pub(crate) fn describe(&self) -> String {
        let word = match self.kind {
            Kind::File(FileKind::Projection) => "view",
            Kind::File(kind) => kind.as_str(),
            Kind::Command => "command",
            Kind::Event => "event",
            Kind::Signal => "signal",
            Kind::Step => "step",
            Kind::Timer => "timer",
            Kind::Trigger => "trigger",
            Kind::Definition => "definition",
            Kind::Variable => "variable",
            Kind::Refusal => "refusal",
            Kind::Emission => "event",
            Kind::Schema => "command",
        };
        format!("{word} in {}", self.file)
    }

    /// `None` if it only repeats a name that is defined elsewhere.
    pub(crate) fn entity(&self) -> Option<Entity> {
        let owner = match self.kind {
            Kind::Emission | Kind::Schema | Kind::Trigger => return None,
            Kind::File(_) | Kind::Variable => "",
            Kind::Definition => &self.file,
            Kind::Command | Kind::Event | Kind::Signal | Kind::Step | Kind::Timer | Kind::Refusal => {
                &self.owner
            }
        };
        Some(Entity { kind: self.kind, owner: owner.to_owned(), name: self.name.clone() })
    }

    /// What it carries: `state`, `row` or `payload`, and the type of that.
    pub(crate) fn value(&self, app: &App) -> Option<(&'static str, Type)> {
        let owner = Name::parse(&self.owner).ok()?;
        let name = Name::parse(&self.name).ok()?;
        let (word, subject) = match self.kind {
            Kind::File(FileKind::Aggregate) => return Some(("state", app.state_type(&name))),
            Kind::File(FileKind::Projection) => ("row", Subject::Row(name)),
            Kind::File(FileKind::Saga) => ("state", Subject::Instance(name)),
            Kind::File(FileKind::Effect) => ("payload", Subject::Call(name)),
            Kind::Command | Kind::Schema => ("payload", Subject::Command(owner, name)),
            Kind::Event | Kind::Emission => ("payload", Subject::Event(owner, name)),
            Kind::Signal => ("payload", Subject::Signal(owner, name)),
            Kind::File(_)
            | Kind::Step
            | Kind::Timer
            | Kind::Trigger
            | Kind::Definition
            | Kind::Variable
            | Kind::Refusal => {
                return None;
            }
        };
        Some((word, app.types.of(&subject)))
    }
}

pub(crate) fn of_files(files: &[SourceFile]) -> Vec<Symbol> {
    files.iter().filter_map(of_file).flatten().collect()
}

fn of_file(file: &SourceFile) -> Option<Vec<Symbol>> {
    let kind = FileKind::of_path(&file.path)?;
    let written = recovery::parse(&file.text)?;
    let mut root = written.clone();
    shorthand::expand(&file.path, &mut root);
    let title = root.field(kind.as_str()).and_then(|node| Some((node.as_text()?, node.span)));

    let mut table = Table { file: &file.path, owner: title.unwrap_or_default().0, symbols: Vec::new() };
    if let Some((name, span)) = title {
        table.add(Kind::File(kind), name, span);
    }
    table.add_keys(
        Kind::Definition,
        if kind == FileKind::Definitions { Some(&root) } else { root.field("define") },
        "",
    );

    if kind == FileKind::Aggregate {
        table.add_keys(Kind::Command, root.field("commands"), "");
        table.add_keys(Kind::Event, root.field("events"), "");
        table.add_keys(Kind::Refusal, written.field("refusals"), "");
        table.add_keys(Kind::Schema, recovery::command_schemas(&written), "");
        recovery::emitted_events(&root).for_each(|event| table.add_with_triggers(Kind::Emission, event, []));
    } else if kind == FileKind::App {
        table.add_keys(Kind::Variable, root.field("vars"), "");
    } else if kind == FileKind::Saga {
        table.add_keys(Kind::Signal, root.field("on_event"), "signal.");
        let sections = ["on_event", "compensation"].into_iter().filter_map(|section| root.field(section));
        sections
            .flat_map(Node::entries)
            .map(|(_, program)| program)
            .chain(root.field("migrate"))
            .flat_map(recovery::cases_of)
            .for_each(|case| table.add_case(case));
    }
    Some(table.symbols)
}

struct Table<'f> {
    file: &'f str,
    owner: &'f str,
    symbols: Vec<Symbol>,
}

impl Table<'_> {
    fn add(&mut self, kind: Kind, name: &str, span: Span) {
        self.symbols.push(Symbol {
            kind,
            owner: self.owner.to_owned(),
            name: name.to_owned(),
            file: self.file.to_owned(),
            span,
        });
    }

    /// Adds the keys that have this prefix, without it and without parameters.
    fn add_keys(&mut self, kind: Kind, object: Option<&Node>, prefix: &str) {
        for (key, _) in object.map(Node::entries).unwrap_or_default() {
            if let Some(name) = key.text.strip_prefix(prefix).and_then(|rest| rest.split('(').next()) {
                self.add(kind, name.trim(), key.span);
            }
        }
    }

    /// Adds the steps and the timers of a case in a saga.
    fn add_case(&mut self, case: &Node) {
        let items = |section| case.field(section).map(Node::items).unwrap_or_default().iter();
        for step in items("work").chain(items("asks")) {
            self.add_with_triggers(Kind::Step, step, outcomes(step).iter().map(|outcome| outcome.as_str()));
        }
        for timer in items("timers").chain(items("sets")) {
            self.add_with_triggers(Kind::Timer, timer, ["fired"]);
        }
    }

    fn add_with_triggers(
        &mut self,
        kind: Kind,
        item: &Node,
        endings: impl IntoIterator<Item = &'static str>,
    ) {
        let node = item.field("name").unwrap_or(item);
        let Some(name) = node.as_text() else { return };

        self.add(kind, name, node.span);
        for ending in endings {
            self.add(Kind::Trigger, &format!("{name}.{ending}"), node.span);
        }
    }
}

fn outcomes(step: &Node) -> &'static [WorkOutcome] {
    match (step.field("for_rows"), step.field("command")) {
        (Some(_), _) => &[WorkOutcome::Finished],
        (None, Some(_)) => &[WorkOutcome::Accepted, WorkOutcome::Refused],
        (None, None) => &[WorkOutcome::Succeeded, WorkOutcome::Failed],
    }
}
