//! Evaluates the parts of an expression that read no variable, and reports those that fail.

use super::Checker;
use crate::eval::Evaluator;
use crate::syntax::{ExprKind, Node};
use crate::values::fault::Fault;
use crate::values::meter::Meter;
use crate::values::shape::Shapes;

/// The gas for all such parts of one expression. A part that needs more is not reported.
const GAS_MAX: u64 = 20_000;

impl Checker<'_> {
    /// Adds a finding for each failing part, unless the expression has findings already.
    pub fn check_constants(&mut self, root: &Node) {
        if !self.findings.is_empty() {
            return;
        }

        let mut parts = Vec::new();
        if collect_constants(root, &mut parts) {
            parts = vec![root];
        }

        let shapes = Shapes::new();
        let mut evaluator = Evaluator::new(&[], &shapes, self.zones, Meter::new(GAS_MAX));
        for part in parts {
            if let Err(Fault::Type(message) | Fault::Value(message)) = evaluator.eval(part) {
                self.report(part, format!("this always fails: {message}"), None);
            }
        }
    }
}

/// Returns whether the node reads no variable. Otherwise it adds the largest such nodes below it.
fn collect_constants<'n>(node: &'n Node, out: &mut Vec<&'n Node>) -> bool {
    let children = node.children();
    let constants: Vec<&Node> =
        children.iter().copied().filter(|child| collect_constants(child, out)).collect();

    let is_constant =
        constants.len() == children.len() && !matches!(node.form, ExprKind::Variable(_) | ExprKind::Local(_));
    if !is_constant {
        out.extend(constants);
    }
    is_constant
}
