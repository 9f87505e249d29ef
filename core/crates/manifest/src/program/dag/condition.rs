//! Boolean expressions for simulation rules; they can use common named values.

use super::run::evaluate;
use super::{Step, bind, compile_steps, known_variables, steps_needed_for};
use crate::program::expr::Expr;
use crate::program::reader::Reader;
use crate::program::template::compile_expression;
use crate::program::{Gas, ProgramError};
use crate::source::yaml::Node;
use cloudlysis_machine::calendar::Zones;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Expressions with names. They may use each other.
#[derive(Clone, Debug, Default)]
pub struct NamedValues(Arc<[Step]>);

impl NamedValues {
    /// Compiles an object of expressions. Errors are added to the reader; then the result is `None`.
    pub fn compile(node: &Node, inputs: &[&str], reader: &mut Reader<'_>) -> Option<Self> {
        let count = reader.entries(node).len();

        // If the node is no object, `entries` has reported that, and `compile_steps` would report it again.
        let steps = if count == 0 { Vec::new() } else { compile_steps(node, inputs, reader) };
        (steps.len() == count).then(|| Self(steps.into()))
    }
}

#[derive(Clone, Debug)]
pub struct Condition {
    expr: Expr,
    steps: Arc<[Step]>,
    needs: Vec<usize>,
    zones: Zones,
}

impl Condition {
    /// Compiles the condition. Errors are added to the reader.
    pub fn compile(
        node: &Node,
        inputs: &[&str],
        NamedValues(steps): &NamedValues,
        reader: &mut Reader<'_>,
    ) -> Option<Self> {
        let known = known_variables(inputs, steps);
        let expr = compile_expression(node, &known, reader)?;
        let needs = steps_needed_for(steps, &expr.variables().iter().map(String::as_str).collect::<Vec<_>>());
        Some(Self { expr, steps: Arc::clone(steps), needs, zones: reader.zones().clone() })
    }

    /// The inputs that it reads, also through named values.
    #[must_use]
    pub fn inputs(&self) -> BTreeSet<&str> {
        let expressions = self.needs.iter().map(|at| &self.steps[*at].expr).chain([&self.expr]);
        let variables = expressions.flat_map(Expr::variables).map(String::as_str);
        variables.filter(|name| self.steps.iter().all(|step| step.name != *name)).collect()
    }

    /// # Errors
    /// [`ProgramError`] when an evaluation fails.
    pub fn holds(&self, inputs: &[(&str, &Value)], gas: &mut Gas) -> Result<bool, ProgramError> {
        let mut scope = bind(inputs, &self.zones);
        evaluate(&self.steps, &self.needs, &mut vec![false; self.steps.len()], &mut scope, gas)?;
        self.expr.eval_bool(&scope, gas)
    }

    /// The named values that it uses, as far as they can be evaluated.
    #[must_use]
    pub fn values(&self, inputs: &[(&str, &Value)], gas: &mut Gas) -> Vec<(&str, Value)> {
        let mut scope = bind(inputs, &self.zones);
        // The values before the one that fails still explain something.
        drop(evaluate(&self.steps, &self.needs, &mut vec![false; self.steps.len()], &mut scope, gas));
        let steps = self.needs.iter().map(|at| &self.steps[*at]);
        steps.filter_map(|step| Some((step.name.as_str(), step.expr.eval_json(&scope, gas).ok()?))).collect()
    }
}
