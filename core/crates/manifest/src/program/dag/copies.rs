//! Which inputs a program may copy into its output. A value counts as copied if an expression of the output reads it
//! outside a condition.

use super::{Case, DagProgram};
use crate::program::Reads;
use crate::program::expr::Expr;
use crate::program::template::Template;
use crate::source::yaml::Span;

/// A part of the output of a case, and what it is computed from.
pub(crate) struct Copied<'p> {
    pub(crate) section: &'static str,
    /// The field of an object, or the `name` of an item of a list. `None` stands for the whole section.
    pub(crate) part: Option<&'p str>,
    pub(crate) span: Span,
    /// Whether its case has `complete: true`.
    pub(crate) completes: bool,
    reads: Reads,
    program: &'p DagProgram,
    template: &'p Template,
}

/// What a case requests whenever it applies.
pub(crate) struct Certain<'p> {
    /// It completes or compensates its instance.
    pub(crate) ends: bool,
    pub(crate) work: Vec<&'p str>,
    pub(crate) timers: Vec<&'p str>,
}

impl<'p> Copied<'p> {
    /// Its fields, each as a part. `None` unless it is written as an object.
    pub(crate) fn fields(&self) -> Option<Vec<Self>> {
        let Template::Object(fields) = self.template else { return None };
        let part_of = |(name, template): &'p (String, Template)| Self {
            part: Some(name),
            reads: self.program.reads_with_steps(&template.sources()),
            template,
            ..*self
        };
        Some(fields.iter().map(part_of).collect())
    }

    pub(crate) fn field(&self, name: &str) -> Option<Self> {
        self.fields()?.into_iter().find(|field| field.part == Some(name))
    }

    /// The parts of `a.b`, if it is nothing else.
    pub(crate) fn path(&self) -> Option<Vec<&'p str>> {
        let Template::Expr(expr) = self.template else { return None };
        expr.path()
    }

    /// See [`Reads::touches`].
    pub(crate) fn reads(&self, path: &[&str]) -> bool {
        self.reads.touches(path)
    }
}

impl Case {
    fn section(&self, name: &str) -> Option<&Template> {
        self.sections.iter().find(|(section, _)| *section == name).map(|(_, template)| template)
    }

    fn is_true(&self, section: &str) -> bool {
        matches!(self.section(section), Some(Template::Expr(flag)) if flag.is_true())
    }

    /// The names of the items of a list that have no `if` and no `for`.
    fn fixed_items(&self, section: &str) -> Vec<&str> {
        let Some(Template::List(items)) = self.section(section) else { return Vec::new() };
        let fixed = items.iter().filter(|item| item.when.is_none() && item.each.is_none());
        fixed.filter_map(|item| item.name()).collect()
    }
}

impl DagProgram {
    /// The cases of a saga's program that can apply. `None` if it is possible that none does.
    pub(crate) fn certain_cases(&self) -> Option<Vec<Certain<'_>>> {
        let last = self.cases.iter().position(|case| case.when.is_none())?;
        let cases = self.cases.iter().take(last + 1).map(|case| Certain {
            ends: case.is_true("complete") || case.is_true("compensate"),
            work: case.fixed_items("work"),
            timers: case.fixed_items("timers"),
        });
        Some(cases.collect())
    }

    /// The parts of the outputs of all cases.
    pub(crate) fn copies(&self) -> Vec<Copied<'_>> {
        let mut all = Vec::new();
        for case in self.cases.iter() {
            let completes = case.is_true("complete");
            for ((section, template), span) in case.sections.iter().zip(&case.place.sections) {
                let mut add = |part, span, template, expressions: Vec<&Expr>| {
                    let reads = self.reads_with_steps(&expressions);
                    all.push(Copied { section, part, span, completes, reads, program: self, template });
                };
                match template {
                    Template::Object(fields) => {
                        fields
                            .iter()
                            .for_each(|(name, field)| add(Some(name), *span, field, field.sources()));
                    }
                    Template::List(items) => {
                        items
                            .iter()
                            .for_each(|item| add(item.name(), item.span, &item.template, item.sources()));
                    }
                    Template::Literal(_) | Template::Expr(_) => {
                        add(None, *span, template, template.sources())
                    }
                }
            }
        }
        all
    }

    /// The fields of states and of payloads of events that get an input unchanged, each with the path of that input.
    pub(crate) fn unchanged_copies(&self) -> Vec<(&str, Vec<&str>)> {
        let mut objects = Vec::new();
        for (section, template) in self.cases.iter().flat_map(|case| &case.sections) {
            match (*section, template) {
                ("events", Template::List(items)) => {
                    objects.extend(items.iter().filter_map(|item| item.field("payload")))
                }
                ("state" | "set", _) => objects.push(template),
                _ => {}
            }
        }

        let mut copies = Vec::new();
        for object in objects {
            let Template::Object(fields) = object else { continue };
            for (name, field) in fields {
                let paths = field.sources().into_iter().filter_map(|expr| expr.root().path());
                copies.extend(paths.map(|path| (name.as_str(), path)));
            }
        }
        copies
    }

    /// Whether a case writes this field with `set`, or may do so.
    pub(crate) fn may_set(&self, field: &str) -> bool {
        self.copies()
            .iter()
            .any(|copied| copied.section == "set" && copied.part.is_none_or(|part| part == field))
    }

    /// What these expressions read, directly or through steps.
    fn reads_with_steps(&self, expressions: &[&Expr]) -> Reads {
        let variables: Vec<&str> = expressions.iter().flat_map(|expr| expr.variables()).collect();
        let steps = super::steps_needed_for(&self.steps, &variables);

        let mut reads = Reads::default();
        for expr in expressions.iter().copied().chain(steps.iter().map(|step| &self.steps[*step].expr)) {
            reads.add_sources(expr);
        }
        reads
    }
}
