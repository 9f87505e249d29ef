//! Splits a template into assignments: which expression gives each field its value, and which inputs that expression reads.
//!
//! Objects in YAML, map literals, `merge`, conditionals and whole copies are understood. Any other expression that gives an object
//! counts as the writer of all its fields.

use super::expr::Expr;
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
    /// Equal for expressions that compute the same in the same way. It covers the steps and definitions that they use.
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

    fn shortened(self) -> Self {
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
            Template::Expr(expr) => self.of_node(expr, expr.root()),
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

    fn of_node(&self, expr: &Expr, node: &Node) -> Vec<Assignment> {
        if let Some(path) = node.path() {
            if self.find(path[0]).is_none() {
                return vec![Assignment::Copy { from: owned(&path), except: BTreeSet::new() }];
            }
            if let Some((_, step)) = self.steps.iter().find(|(name, _)| path == [*name]) {
                return self.of_node(step, step.root());
            }
        }

        if let ExprKind::Map(entries) = &node.form
            && let Some(keys) =
                entries.iter().map(|(key, _)| key.as_string_literal()).collect::<Option<Vec<_>>>()
        {
            let values = entries.iter().map(|(_, value)| self.of_node(expr, &value.node));
            return keys.into_iter().zip(values).flat_map(|(key, value)| in_field(key, value)).collect();
        }

        if let Some([base, changes]) = node.arguments_of("merge") {
            return merged(self.of_node(expr, base), self.of_node(expr, changes));
        }
        if let ExprKind::Conditional(parts) = &node.form
            && let [condition, branches @ ..] = &**parts
            && branches.iter().any(is_object)
        {
            return self.of_branches(expr, condition, branches);
        }
        vec![Assignment::Computed { field: None, formula: self.formula_of(expr, node) }]
    }

    /// Each field that a branch computes also depends on the condition.
    fn of_branches(&self, expr: &Expr, condition: &Node, branches: &[Node]) -> Vec<Assignment> {
        let mut all = Vec::from_iter(branches.iter().flat_map(|branch| self.of_node(expr, branch)));
        let fields: BTreeSet<_> = all.iter().filter_map(Assignment::field).map(str::to_owned).collect_tree();

        let formula = self.formula_of(expr, condition);
        all.extend(
            fields
                .into_iter()
                .map(|field| Assignment::Computed { field: Some(field), formula: formula.clone() }),
        );
        all
    }

    pub(super) fn formula(&self, expr: &Expr) -> Formula {
        self.formula_of(expr, expr.root())
    }

    fn formula_of(&self, expr: &Expr, node: &Node) -> Formula {
        let mut formula = Formula::default();
        let mut seen = BTreeSet::new();
        let mut pending = vec![(expr, node)];
        while let Some((expr, node)) = pending.pop() {
            formula.code += &code_of(expr, node);

            for path in paths_in(node) {
                match self.find(path[0]) {
                    Some(bound) => pending.extend(seen.insert(path[0]).then(|| (bound, bound.root()))),
                    None => drop(formula.reads.insert(owned(&path))),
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
    matches!(node.form, ExprKind::Map(_)) || node.arguments_of("merge").is_some()
}

fn owned(path: &[&str]) -> Path {
    path.iter().map(|name| (*name).to_owned()).collect()
}

/// The longest paths in an expression that begin with a variable. A constant key counts as a field.
fn paths_in(node: &Node) -> Vec<Vec<&str>> {
    if let Some(path) = node.path() {
        return vec![path];
    }

    let children = node.children();
    if matches!(node.form, ExprKind::Index { .. } | ExprKind::Get(_))
        && let [container, key, rest @ ..] = children.as_slice()
        && let Some((path, key)) = container.path().zip(key.as_string_literal())
    {
        let own = [path, vec![key]].concat();
        return std::iter::once(own).chain(rest.iter().flat_map(|child| paths_in(child))).collect();
    }
    children.into_iter().flat_map(paths_in).collect()
}

fn code_of(expr: &Expr, node: &Node) -> String {
    let is_root = std::ptr::eq(node, expr.root());
    let part = expr.source().get(node.span.clone()).filter(|_| !is_root);

    let code = without_spaces(part.unwrap_or_else(|| expr.source()));
    let digests = node.digests_of_definitions();
    if digests.is_empty() { code } else { format!("{code}{digests:?}") }
}

/// Removes the white space outside of strings.
pub(super) fn without_spaces(source: &str) -> String {
    let mut quote = None;
    let mut is_escaped = false;
    let is_kept = |c: &char| {
        match quote {
            Some(open) if open == *c && !is_escaped => quote = None,
            None if ['\'', '"'].contains(c) => quote = Some(*c),
            Some(_) | None => {}
        }
        is_escaped = *c == '\\' && !is_escaped;
        quote.is_some() || !c.is_whitespace()
    };
    source.chars().filter(is_kept).collect()
}
