//! Checks the types in a program, and tells what it writes.

use super::{DagProgram, Step};
use crate::cel::{Type, Variables};
use crate::program::reader::Reader;
use crate::program::template::Template;
use crate::source::yaml::Span;

/// The sections that are lists of things which have nothing to do with each other.
const LISTS: [&str; 2] = ["events", "work"];

/// What a case writes into a section, or into one item of `events` or `work`.
#[derive(Clone, Debug)]
pub struct Written {
    pub section: &'static str,
    /// The type that it has in JSON.
    pub value: Type,
    pub span: Span,
}

impl DagProgram {
    /// Gives the program the types of its inputs, and returns what its cases write. Findings are added to the reader.
    pub fn infer(&mut self, inputs: &Variables, reader: &mut Reader<'_>) -> Vec<Written> {
        self.reads.set_types(inputs);
        reader.asked.clone_from(&self.reads.asked);
        let variables = with_steps(&self.steps, inputs, reader);

        let mut written = Vec::new();
        for case in self.cases.iter() {
            if let Some(when) = &case.when {
                when.check(&variables, reader);
            }

            for ((section, template), span) in case.sections.iter().zip(&case.place.sections) {
                let mut add = |value: Type, span: Span| written.push(Written { section, value, span });
                match template {
                    Template::List(items) if LISTS.contains(section) => {
                        items.iter().for_each(|item| add(item.check(&variables, reader), item.span));
                    }
                    Template::Expr(_) if LISTS.contains(section) => {
                        add(template.check(&variables, reader).item(), *span)
                    }
                    Template::Literal(_) | Template::Expr(_) | Template::List(_) | Template::Object(_) => {
                        add(template.check(&variables, reader), *span);
                    }
                }
            }
        }

        reader.asked.clear();
        written
    }
}

/// The types of the inputs and of the steps.
pub(super) fn with_steps(steps: &[Step], inputs: &Variables, reader: &mut Reader<'_>) -> Variables {
    let mut variables = inputs.clone();
    for (position, step) in steps.iter().enumerate() {
        for needed in step.needs.iter().chain([&position]).map(|position| &steps[*position]) {
            if !variables.contains_key(&needed.name) {
                let of_step = needed.expr.check(&variables, reader);
                variables.insert(needed.name.clone(), of_step);
            }
        }
    }
    variables
}
