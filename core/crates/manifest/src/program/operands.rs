//! Symbolic evaluation: what a part of an expression computes, in terms of its variables.
//!
//! The functions and constants of the application are replaced by their bodies, and sums lose their parentheses. So a refactoring
//! into definitions changes no formula.
//! Each argument is evaluated once, and long code is hashed, so the cost is linear in the number of operations.

use super::assignments::{Formula, Path};
use crate::cel::{ExprKind, Node, Operator};

/// A longer sum counts as one term of the sum around it.
const TERMS_MAX: usize = 32;

#[derive(Clone, Debug, Default)]
pub(super) struct Operand {
    pub(super) formula: Formula,
    /// Set if it is nothing but a variable and its fields.
    pub(super) path: Option<Path>,
    /// Set if it is a sum: the code of each term, and whether that is added or subtracted.
    terms: Vec<(Operator, String)>,
}

/// The parameters and the variables of loops that a node can read.
#[derive(Clone, Debug, Default)]
pub(super) struct Locals {
    operands: Vec<Operand>,
    /// The number of variables that the enclosing loops declare, also outside of this definition.
    declared: usize,
}

impl Locals {
    /// Those of the body of a definition.
    pub(super) fn of_call(&self, arguments: &[Node]) -> Self {
        Self {
            operands: arguments.iter().map(|argument| self.evaluate(argument)).collect(),
            declared: self.declared,
        }
    }

    pub(super) fn evaluate(&self, node: &Node) -> Operand {
        if let ExprKind::Local(position) = node.form {
            return self.operands.get(position).cloned().unwrap_or_default();
        }
        if let ExprKind::Variable(name) = &node.form {
            let path = vec![name.clone()];
            return Operand { formula: Formula::of_path(path.clone()), path: Some(path), terms: Vec::new() };
        }
        if let Some((body, arguments)) = node.as_call_of_definition() {
            return self.of_call(arguments).evaluate(body);
        }

        let mut operands = self.evaluate_children(node);
        if let Some((path, first)) = selected_path(node, &operands).zip(operands.first_mut()) {
            first.formula.reads = [path.clone()].into();

            if matches!(node.form, ExprKind::Select { .. }) {
                let code = first.formula.code.clone() + &node.operation();
                let formula = Formula { code, ..first.formula.clone() };
                return Operand { formula, path: Some(path), terms: Vec::new() };
            }
        }

        let terms = terms_of(node, &operands).unwrap_or_default();
        let code = match terms.split_first() {
            Some((_, later)) => {
                let operators = Vec::from_iter(later.iter().map(|(operator, _)| operator));
                call(&format!("{operators:?}"), terms.iter().map(|(_, code)| code))
            }
            None if operands.is_empty() => node.operation(),
            None => call(&node.operation(), operands.iter().map(|operand| &operand.formula.code)),
        };
        let reads = operands.into_iter().flat_map(|operand| operand.formula.reads).collect();
        Operand { formula: Formula { code, reads }.shortened(), path: None, terms }
    }

    fn evaluate_children(&self, node: &Node) -> Vec<Operand> {
        let inner = (node.declared_locals() > 0).then(|| self.with_variables(node.declared_locals()));
        let locals_of = |nth: usize| inner.as_ref().filter(|_| nth > 0).unwrap_or(self);
        node.children().into_iter().enumerate().map(|(nth, child)| locals_of(nth).evaluate(child)).collect()
    }

    fn with_variables(&self, count: usize) -> Self {
        let declared = self.declared + count;
        let variable =
            |number| Operand { formula: Formula::constant(format!("${number}")), ..Operand::default() };
        let operands = self.operands.iter().cloned().chain((self.declared..declared).map(variable)).collect();
        Self { operands, declared }
    }
}

fn call<'c>(operation: &str, operands: impl Iterator<Item = &'c String>) -> String {
    format!("{operation}({})", Vec::from_iter(operands.map(String::as_str)).join(","))
}

/// The terms of a node that is a sum, with those of the sums in it. So `a - (b + c)` has the terms of `a - b - c`.
fn terms_of(node: &Node, operands: &[Operand]) -> Option<Vec<(Operator, String)>> {
    let ExprKind::Arithmetic(_, later) = &node.form else { return None };
    let operators = [Operator::Add].into_iter().chain(later.iter().map(|term| term.operator));

    let mut terms = Vec::new();
    for (outer, operand) in operators.zip(operands) {
        if !matches!(outer, Operator::Add | Operator::Subtract) {
            return None;
        }

        if operand.terms.is_empty() || operand.terms.len() > TERMS_MAX {
            terms.push((outer, operand.formula.code.clone()));
        } else {
            let combined = |inner: Operator| if inner == outer { Operator::Add } else { Operator::Subtract };
            terms.extend(operand.terms.iter().map(|(inner, code)| (combined(*inner), code.clone())));
        }
    }
    Some(terms)
}

/// The path that a node reads in its first operand. A constant key counts as a field.
fn selected_path(node: &Node, operands: &[Operand]) -> Option<Path> {
    let field = if let ExprKind::Select { field, .. } = &node.form {
        field
    } else if matches!(node.form, ExprKind::Index { .. } | ExprKind::Get(_)) {
        node.children().get(1)?.as_string_literal()?
    } else {
        return None;
    };

    let mut path = operands.first()?.path.clone()?;
    path.push(field.to_owned());
    Some(path)
}
