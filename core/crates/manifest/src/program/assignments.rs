//! Splits a template into assignments: which expression gives each field its value, and which inputs that expression reads.
//!
//! Objects in YAML, map literals, `merge`, definitions, conditionals and whole copies are understood. Any other expression that gives an object
//! counts as the writer of all its fields.

use super::expr::Expr;
use super::operands::{Locals, Operand};
use super::template::{Item, Template};
use crate::cel::{ExprKind, Node};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::derive_hex;
use std::collections::BTreeSet;

/// Longer code is replaced by its hash.
const CODE_BYTES_MAX: usize = 128;

/// A variable, and the names of fields.
pub(crate) type Path = Vec<String>;

#[derive(Clone, Debug)]
pub(crate) enum Assignment {
    /// `field` is `None` if the expression gives the whole value.
    Computed { field: Option<String>, formula: Formula },
    /// Each field gets the field with its name in another object.
    Copy { from: Path, except: BTreeSet<String> },
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Formula {
    /// Equal for expressions that compute the same in the same way. It covers the steps that they use.
    pub(crate) code: String,
    pub(crate) reads: BTreeSet<Path>,
}

/// The variables of a template that are no inputs.
#[derive(Clone, Default)]
pub(super) struct Bindings<'p> {
    pub(super) steps: Vec<(&'p str, &'p Expr)>,
    /// The variables of `for`, each with its list.
    lists: Vec<(&'p str, &'p Expr)>,
}

impl Assignment {
    /// One that may write any field, from these inputs.
    pub(crate) fn unknown(code: String, inputs: &[&str]) -> Self {
        let reads = inputs.iter().map(|input| vec![(*input).to_owned()]).collect_tree();
        Self::Computed { field: None, formula: Formula { code, reads } }
    }

    pub(crate) fn field(&self) -> Option<&str> {
        match self {
            Self::Computed { field, .. } => field.as_deref(),
            Self::Copy { .. } => None,
        }
    }

    /// Its code names its field.
    pub(crate) fn into_formula(self) -> Formula {
        match self {
            Self::Computed { field: None, formula } => formula,
            Self::Computed { field: Some(field), formula } => {
                Formula { code: format!("{field}:{}", formula.code), ..formula }
            }
            Self::Copy { from, .. } => Formula::of_path(from),
        }
    }

    fn without_field(self) -> Self {
        match self {
            Self::Computed { formula, .. } => Self::Computed { field: None, formula },
            copy @ Self::Copy { .. } => copy,
        }
    }

    /// The same for a value that is one field of a larger object.
    fn inside(self, name: &str) -> Self {
        Self::Computed { field: Some(name.to_owned()), formula: self.into_formula() }
    }
}

impl Formula {
    pub(crate) fn of_path(path: Path) -> Self {
        Self { code: path.join("."), reads: [path].into() }
    }

    pub(crate) fn constant(code: String) -> Self {
        Self { code, reads: BTreeSet::new() }.shortened()
    }

    pub(super) fn shortened(self) -> Self {
        if self.code.len() > CODE_BYTES_MAX { Self { code: derive_hex(&[&self.code]), ..self } } else { self }
    }
}

impl<'p> Bindings<'p> {
    pub(super) fn of_steps(steps: Vec<(&'p str, &'p Expr)>) -> Self {
        Self { steps, lists: Vec::new() }
    }

    /// Those inside an item of a list.
    pub(super) fn inside(&self, item: &'p Item) -> Self {
        let mut inner = self.clone();
        inner.lists.extend(item.each.as_ref().map(|(variable, list)| (variable.as_str(), list)));
        inner
    }

    fn find(&self, variable: &str) -> Option<&'p Expr> {
        self.steps.iter().chain(&self.lists).find(|(name, _)| *name == variable).map(|(_, expr)| *expr)
    }

    pub(super) fn assignments(&self, template: &'p Template) -> Vec<Assignment> {
        let whole = |formula| Assignment::Computed { field: None, formula };
        match template {
            Template::Literal(value) => vec![whole(Formula::constant(value.to_string()))],
            Template::Expr(expr) => self.of_node(&Locals::default(), expr.root()),
            Template::List(items) => {
                let mut all = vec![whole(Formula::constant("[]".to_owned()))];
                for item in items {
                    let inner = self.inside(item);
                    all.extend(item.when.iter().map(|when| whole(inner.formula(when))));
                    all.extend(
                        inner
                            .assignments(&item.template)
                            .into_iter()
                            .map(|own| own.inside("").without_field()),
                    );
                }
                all
            }
            Template::Object(fields) => {
                fields.iter().flat_map(|(name, field)| in_field(name, self.assignments(field))).collect()
            }
        }
    }

    fn of_node(&self, locals: &Locals, node: &Node) -> Vec<Assignment> {
        if let Some((body, arguments)) = node.as_call_of_definition() {
            return self.of_node(&locals.of_call(arguments), body);
        }

        if let ExprKind::Map(entries) = &node.form
            && let Some(keys) =
                entries.iter().map(|(key, _)| key.as_string_literal()).collect::<Option<Vec<_>>>()
        {
            let values = entries.iter().map(|(_, value)| self.of_node(locals, &value.node));
            return keys.into_iter().zip(values).flat_map(|(key, value)| in_field(key, value)).collect();
        }

        if let Some([base, changes]) = node.arguments_of("merge") {
            return merged(self.of_node(locals, base), self.of_node(locals, changes));
        }
        if let ExprKind::Conditional(parts) = &node.form
            && let [condition, branches @ ..] = &**parts
            && branches.iter().any(is_object)
        {
            return self.of_branches(locals, condition, branches);
        }

        let Operand { formula, path, .. } = locals.evaluate(node);
        if let Some(path) = path {
            if self.find(&path[0]).is_none() {
                return vec![Assignment::Copy { from: path, except: BTreeSet::new() }];
            }
            if let Some((_, step)) = self.steps.iter().find(|(name, _)| path == [*name]) {
                return self.of_node(&Locals::default(), step.root());
            }
        }
        vec![Assignment::Computed { field: None, formula: self.with_bindings(formula) }]
    }

    /// Each field that a branch computes also depends on the condition.
    fn of_branches(&self, locals: &Locals, condition: &Node, branches: &[Node]) -> Vec<Assignment> {
        let mut all = Vec::from_iter(branches.iter().flat_map(|branch| self.of_node(locals, branch)));
        let fields: BTreeSet<_> = all.iter().filter_map(Assignment::field).map(str::to_owned).collect_tree();

        let formula = self.with_bindings(locals.evaluate(condition).formula);
        all.extend(
            fields
                .into_iter()
                .map(|field| Assignment::Computed { field: Some(field), formula: formula.clone() }),
        );
        all
    }

    pub(super) fn formula(&self, expr: &Expr) -> Formula {
        self.with_bindings(Locals::default().evaluate(expr.root()).formula)
    }

    /// Adds the code and the inputs of the steps and lists that a formula reads.
    fn with_bindings(&self, own: Formula) -> Formula {
        let mut formula = Formula::default();
        let mut seen = BTreeSet::new();
        let mut pending = vec![own];
        while let Some(Formula { code, reads }) = pending.pop() {
            formula.code += &code;

            for path in reads {
                match self.find(&path[0]) {
                    Some(bound) if seen.insert(path[0].clone()) => {
                        pending.push(Locals::default().evaluate(bound.root()).formula)
                    }
                    Some(_) => {}
                    None => drop(formula.reads.insert(path)),
                }
            }
        }
        formula.shortened()
    }
}

/// The assignments for one field of an object. An empty object has none inside, but the field is still written.
fn in_field(name: &str, mut value: Vec<Assignment>) -> impl Iterator<Item = Assignment> {
    if value.is_empty() {
        value.push(Assignment::Computed { field: None, formula: Formula::constant("{}".to_owned()) });
    }
    value.into_iter().map(move |own| own.inside(name))
}

/// The assignments of `base.merge(changes)`.
fn merged(mut base: Vec<Assignment>, changes: Vec<Assignment>) -> Vec<Assignment> {
    let replaced: BTreeSet<String> =
        changes.iter().filter_map(Assignment::field).map(str::to_owned).collect_tree();
    for assignment in &mut base {
        if let Assignment::Copy { except, .. } = assignment {
            except.extend(replaced.iter().cloned());
        }
    }
    base.extend(changes);
    base
}

fn is_object(node: &Node) -> bool {
    let node = node.as_call_of_definition().map_or(node, |(body, _)| body);
    matches!(node.form, ExprKind::Map(_)) || node.arguments_of("merge").is_some()
}
