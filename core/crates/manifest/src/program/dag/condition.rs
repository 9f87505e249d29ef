//! Boolean expressions for simulation rules; they can use common named values.

use super::infer::with_steps;
use super::run::evaluate_steps;
use super::{Step, compile_steps, known_variables, steps_needed_for};
use crate::cel::Variables;
use crate::program::expr::{Expr, evaluate};
use crate::program::reader::Reader;
use crate::program::{Expected, Gas, ProgramError, Reads};
use crate::source::yaml::Node;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::calendar::Zones;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Inputs, and expressions with names that read them and each other.
#[derive(Clone, Debug)]
pub struct NamedValues {
    inputs: Variables,
    steps: Arc<[Step]>,
    /// The types of both.
    variables: Variables,
}

impl NamedValues {
    /// Compiles an object of expressions, if there is one. Errors are added to the reader; then the result is `None`.
    pub fn compile(node: Option<&Node>, inputs: Variables, reader: &mut Reader<'_>) -> Option<Self> {
        let names: Vec<&str> = inputs.keys().map(String::as_str).collect();
        let count = node.map_or(0, |node| reader.entries(node).len());

        // If the node is no object, `entries` has reported that, and `compile_steps` would report it again.
        let steps =
            node.filter(|_| count > 0).map(|node| compile_steps(node, &names, reader)).unwrap_or_default();
        let variables = with_steps(&steps, &inputs, reader);
        (steps.len() == count).then(|| Self { inputs, steps: steps.into(), variables })
    }
}

#[derive(Clone, Debug)]
pub struct Condition {
    expr: Expr,
    steps: Arc<[Step]>,
    needs: Vec<usize>,
    reads: Reads,
    zones: Zones,
}

impl Condition {
    /// Compiles the condition, and checks its types. Errors and findings are added to the reader.
    pub fn compile(node: &Node, values: &NamedValues, reader: &mut Reader<'_>) -> Option<Self> {
        let NamedValues { inputs, steps, variables } = values;
        let known = known_variables(&inputs.keys().map(String::as_str).collect::<Vec<_>>(), steps);
        let expr = Expr::compile(node, &known, Expected::Condition, reader)?;
        expr.check(variables, reader);

        let needs = steps_needed_for(steps, &expr.variables().collect::<Vec<_>>());
        let mut reads = Reads::default();
        needs.iter().map(|at| &steps[*at].expr).chain([&expr]).for_each(|expr| reads.add_intermediate(expr));
        reads.set_types(inputs);
        Some(Self { expr, steps: Arc::clone(steps), needs, reads, zones: reader.zones().clone() })
    }

    /// The inputs that it reads, also through named values.
    #[must_use]
    pub fn inputs(&self) -> BTreeSet<&str> {
        let expressions = self.needs.iter().map(|at| &self.steps[*at].expr).chain([&self.expr]);
        let variables = expressions.flat_map(Expr::variables);
        variables.filter(|name| self.steps.iter().all(|step| step.name != *name)).collect_tree()
    }

    /// # Errors
    /// [`ProgramError`] when an evaluation fails.
    pub fn holds(&self, inputs: &[(&str, &Value)], gas: &mut Gas) -> Result<bool, ProgramError> {
        evaluate(inputs, (&self.reads.shapes, &self.zones), gas, |evaluator| {
            evaluate_steps(&self.steps, &self.needs, evaluator)?;
            self.expr.holds(evaluator)
        })
    }

    /// The named values that it uses, as far as they can be evaluated.
    #[must_use]
    pub fn values(&self, inputs: &[(&str, &Value)], gas: &mut Gas) -> Vec<(&str, Value)> {
        let values = evaluate(inputs, (&self.reads.shapes, &self.zones), gas, |evaluator| {
            // The values before the one that fails still explain something.
            drop(evaluate_steps(&self.steps, &self.needs, evaluator));
            let meter = &mut evaluator.meter;
            Ok(evaluator.named.iter().map(|(_, value)| value.to_json(meter).ok()).collect::<Vec<_>>())
        });

        let names = self.needs.iter().map(|at| self.steps[*at].name.as_str());
        names.zip(values.unwrap_or_default()).filter_map(|(name, value)| Some((name, value?))).collect()
    }
}
