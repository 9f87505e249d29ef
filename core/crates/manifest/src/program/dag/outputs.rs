//! The [assignments](crate::program::assignments) of a program, each with the part of the output that it writes.

use super::DagProgram;
use crate::program::assignments::{Assignment, Bindings};
use crate::program::expr::Expr;
use crate::program::template::{Item, Template};
use std::collections::BTreeSet;

/// A part of the output. A name is `None` if an expression computes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Target<'p> {
    /// The state, the row, or the payload that an upcast gives.
    Value,
    /// The payload of an event.
    Event(Option<&'p str>),
    /// A reply, or the result of a saga.
    Returned,
    /// The payload of a step, or the inputs of its `for_rows`.
    Step(Option<&'p str>),
    /// The `item` of a step.
    Item(Option<&'p str>),
    /// A condition, an id, a timer or a refusal. No other program reads it.
    Decision,
}

type Outputs<'p> = Vec<(Target<'p>, Assignment)>;

impl DagProgram {
    pub(super) fn bindings(&self) -> Bindings<'_> {
        Bindings::of_steps(self.steps.iter().map(|step| (step.name.as_str(), &step.expr)).collect())
    }

    pub(crate) fn outputs(&self) -> Outputs<'_> {
        let bindings = self.bindings();

        let mut outputs = Vec::new();
        for case in self.cases.iter() {
            outputs.extend(case.when.iter().map(|when| condition(&bindings, when)));
            for (section, template) in &case.sections {
                outputs.extend(of_section(&bindings, section, template));
            }
        }
        outputs
    }

    /// For each place at which a command writes this event, the expressions that decide whether it does. Refusals do not count.
    pub(crate) fn conditions_of(&self, event: &str) -> BTreeSet<Vec<String>> {
        let bindings = self.bindings();
        let code = |expr: &Expr| bindings.formula(expr).code;

        let mut found = BTreeSet::new();
        let mut tested = Vec::new();
        for case in self.cases.iter() {
            let events = case.sections.iter().find(|(section, _)| *section == "events");
            let Some((_, Template::List(items))) = events else { continue };

            tested.extend(case.when.iter().map(code));
            for item in items.iter().filter(|item| item.template.strings_of_items("type").contains(&event)) {
                found.insert(tested.iter().cloned().chain(item.when.iter().map(code)).collect());
            }
        }
        found
    }
}

fn of_section<'p>(bindings: &Bindings<'p>, section: &str, template: &'p Template) -> Outputs<'p> {
    let into = |target| written(bindings, target, template);
    match (section, template) {
        ("state" | "set" | "view" | "payload", _) => into(Target::Value),
        ("reply" | "result", _) => into(Target::Returned),
        ("events", Template::List(items)) => {
            items.iter().flat_map(|item| of_item(bindings, item, of_event)).collect()
        }
        ("work", Template::List(items)) => {
            items.iter().flat_map(|item| of_item(bindings, item, of_step)).collect()
        }
        ("events", _) => opaque(bindings, Target::Event(None), template),
        ("work", _) => [Target::Step(None), Target::Item(None)]
            .into_iter()
            .flat_map(|target| opaque(bindings, target, template))
            .collect(),
        _ => into(Target::Decision),
    }
}

/// Gives the outputs of one field of an item of a list.
type OfField<'p> = fn(&Bindings<'p>, &'p Item, &str, &'p Template) -> Outputs<'p>;

fn of_item<'p>(bindings: &Bindings<'p>, item: &'p Item, of_field: OfField<'p>) -> Outputs<'p> {
    let bindings = &bindings.inside(item);
    let lists = item.each.iter().map(|(_, list)| list);
    let mut outputs = Vec::from_iter(lists.chain(&item.when).map(|expr| condition(bindings, expr)));

    if let Template::Object(fields) = &item.template {
        outputs.extend(fields.iter().flat_map(|(name, field)| of_field(bindings, item, name, field)));
    } else {
        outputs.extend(of_field(bindings, item, "", &item.template));
    }
    outputs
}

/// `field` is empty if an expression gives the whole item.
fn of_event<'p>(bindings: &Bindings<'p>, item: &'p Item, field: &str, template: &'p Template) -> Outputs<'p> {
    let kind = item.template.strings_of_items("type").first().copied();
    match field {
        "" => opaque(bindings, Target::Event(None), template),
        "payload" => written(bindings, Target::Event(kind), template),
        _ => written(bindings, Target::Decision, template),
    }
}

fn of_step<'p>(bindings: &Bindings<'p>, item: &'p Item, field: &str, template: &'p Template) -> Outputs<'p> {
    let step = Target::Step(item.name());
    match (field, template) {
        ("name", _) => written(bindings, Target::Decision, template),
        ("item", _) => written(bindings, Target::Item(item.name()), template),
        (_, Template::Object(parts)) => {
            let target_of =
                |part: &str| if matches!(part, "payload" | "inputs") { step } else { Target::Decision };
            parts.iter().flat_map(|(part, value)| written(bindings, target_of(part), value)).collect()
        }
        _ => opaque(bindings, step, template),
    }
}

fn written<'p>(bindings: &Bindings<'p>, target: Target<'p>, template: &'p Template) -> Outputs<'p> {
    bindings.assignments(template).into_iter().map(|assignment| (target, assignment)).collect()
}

/// For a template in which the target is somewhere inside the result of an expression.
fn opaque<'p>(bindings: &Bindings<'p>, target: Target<'p>, template: &'p Template) -> Outputs<'p> {
    let formulas = template.sources().into_iter().map(|expr| bindings.formula(expr));
    formulas.map(|formula| (target, Assignment::Computed { field: None, formula })).collect()
}

fn condition<'p>(bindings: &Bindings<'p>, expr: &Expr) -> (Target<'p>, Assignment) {
    (Target::Decision, Assignment::Computed { field: None, formula: bindings.formula(expr) })
}
