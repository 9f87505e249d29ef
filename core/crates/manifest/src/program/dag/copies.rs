//! Which inputs a program may copy into its output. A value counts as copied if an expression of the output reads it
//! outside a condition.

use super::DagProgram;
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
}

impl Copied<'_> {
    /// See [`Reads::touches`].
    pub(crate) fn reads(&self, path: &[&str]) -> bool {
        self.reads.touches(path)
    }
}

impl DagProgram {
    /// The parts of the outputs of all cases.
    pub(crate) fn copies(&self) -> Vec<Copied<'_>> {
        let mut all = Vec::new();
        for case in self.cases.iter() {
            let completes = case.sections.iter().any(|(section, template)| {
                *section == "complete" && matches!(template, Template::Expr(flag) if flag.is_true())
            });
            for ((section, template), span) in case.sections.iter().zip(&case.place.sections) {
                let mut add = |part, span, expressions: Vec<&Expr>| {
                    let reads = self.reads_with_steps(&expressions);
                    all.push(Copied { section, part, span, completes, reads });
                };
                match template {
                    Template::Object(fields) => {
                        fields.iter().for_each(|(name, field)| add(Some(name), *span, field.sources()));
                    }
                    Template::List(items) => {
                        items.iter().for_each(|item| add(item.name(), item.span, item.sources()));
                    }
                    Template::Literal(_) | Template::Expr(_) => add(None, *span, template.sources()),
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
