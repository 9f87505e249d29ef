//! Runs a program: selects its case, evaluates the steps that the case needs, and fills its sections.

use super::{DagProgram, Output, Step, bind};
use crate::program::{Gas, Inputs, Program, ProgramError};
use cel::Context;
use serde_json::{Map, Value};

impl Program for DagProgram {
    fn run(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError> {
        if let Some(out) = self.run_directly(inputs, gas) {
            return Ok(out);
        }

        let mut scope = bind(inputs, &self.zones);
        let mut evaluated = vec![false; self.steps.len()];
        let mut out = Map::new();
        let Some(at) = self.select(&mut evaluated, &mut scope, gas)? else { return Ok(Value::Object(out)) };
        self.coverage.reached(at);

        let case = &self.cases[at];
        evaluate(&self.steps, &case.needs, &mut evaluated, &mut scope, gas)?;
        for (name, output) in &case.sections {
            let value = match output {
                Output::Template(template) => template.fill(inputs, &scope, gas)?,
                Output::Expr(expr) => expr.eval_json(&scope, gas)?,
            };
            out.insert((*name).to_owned(), value);
        }
        Ok(Value::Object(out))
    }
}

impl DagProgram {
    /// The output, if the program only copies values. Many do, and need no evaluator. It uses the same gas.
    fn run_directly(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Option<Value> {
        let case = self.cases.first().filter(|case| case.when.is_none() && case.needs.is_empty())?;

        // Use a copy of the gas: if this attempt gives up, the evaluator must start with the whole amount.
        let mut rest = *gas;
        let mut out = Map::new();
        for (name, output) in &case.sections {
            let Output::Template(template) = output else { return None };
            out.insert((*name).to_owned(), template.fill_directly(inputs, &mut rest)?);
        }
        self.coverage.reached(0);
        *gas = rest;
        Some(out.into())
    }

    /// The position of the case that applies to these inputs; `None` also if a condition fails.
    #[must_use]
    pub fn case_for(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Option<usize> {
        self.select(&mut vec![false; self.steps.len()], &mut bind(inputs, &self.zones), gas).ok()?
    }

    /// The position of the first case whose condition holds. Evaluates only the steps that the conditions up to it need.
    fn select(
        &self,
        evaluated: &mut [bool],
        scope: &mut Context<'_, '_>,
        gas: &mut Gas,
    ) -> Result<Option<usize>, ProgramError> {
        for (at, case) in self.cases.iter().enumerate() {
            evaluate(&self.steps, &case.when_needs, evaluated, scope, gas)?;
            if case.when.as_ref().map_or(Ok(true), |when| when.eval_bool(scope, gas))? {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }
}

/// Adds the values of the needed steps to the scope.
pub(super) fn evaluate(
    steps: &[Step],
    needs: &[usize],
    evaluated: &mut [bool],
    scope: &mut Context<'_, '_>,
    gas: &mut Gas,
) -> Result<(), ProgramError> {
    for at in needs {
        if evaluated[*at] {
            continue;
        }
        evaluated[*at] = true;
        let step = &steps[*at];
        let value = step.expr.eval(scope, gas)?.into_owned();
        scope.add_variable_as_val(step.name.as_str(), value);
    }
    Ok(())
}
