//! Runs a program: selects its case, evaluates the steps that the case needs, and fills its sections.

use super::{Case, DagProgram, Step};
use crate::cel::Evaluator;
use crate::program::expr::{Run, evaluate};
use crate::program::{Gas, Inputs, Program, ProgramError};
use serde_json::{Map, Value};

impl Program for DagProgram {
    fn run(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError> {
        self.check_payload(inputs)?;

        let event = self.event_with_integers(inputs);
        let converted: Option<Vec<_>> = event.as_ref().map(|event| {
            inputs
                .iter()
                .map(|(name, input)| (*name, if *name == "event" { event } else { *input }))
                .collect()
        });
        self.evaluate(converted.as_deref().unwrap_or(inputs), gas, |evaluator| {
            match self.enter(evaluator)? {
                Some(case) => case.fill(evaluator).map(Value::Object),
                None => Ok(Value::Object(Map::new())),
            }
        })
    }

    fn check_value(&self, name: &str, value: &Value) -> Result<(), ProgramError> {
        self.schemas.value.as_ref().map_or(Ok(()), |schema| schema.check(name, value))
    }

    fn location(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Option<String> {
        self.line_of_case(self.case_for(inputs, gas)?).map(str::to_owned)
    }
}

impl DagProgram {
    /// The position of the case that applies to these inputs; `None` also if a condition fails.
    #[must_use]
    pub fn case_for(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Option<usize> {
        self.evaluate(inputs, gas, |evaluator| self.select(evaluator)).ok()?
    }

    /// The event, if the schema of its payload makes an integer of a double.
    fn event_with_integers(&self, inputs: &Inputs<'_>) -> Option<Value> {
        let schema = self.schemas.payload.as_ref()?;
        let (_, event) = inputs.iter().find(|(name, _)| *name == "event")?;
        let payload = schema.with_integers(&event["payload"])?;

        let mut event = (*event).clone();
        event["payload"] = payload;
        Some(event)
    }

    /// Checks the payload of a signal or a response against its schema. That of an earlier definition had another one.
    fn check_payload(&self, inputs: &Inputs<'_>) -> Result<(), ProgramError> {
        let Some(schema) = &self.schemas.payload else { return Ok(()) };
        let event =
            inputs.iter().find(|(name, event)| *name == "event" && event["earlier_definition"] != true);

        let mismatch = event.and_then(|(_, event)| schema.mismatch("payload", &event["payload"]));
        let line = self.line_of_case(0).map(str::to_owned);
        mismatch.map_or(Ok(()), |detail| Err(ProgramError::evaluation(detail).at(line)))
    }

    pub(super) fn evaluate<'a, T>(
        &'a self,
        inputs: &'a Inputs<'a>,
        gas: &mut Gas,
        steps: impl FnOnce(&mut Evaluator<'a>) -> Run<'a, T>,
    ) -> Result<T, ProgramError> {
        evaluate(inputs, (&self.reads.shapes, &self.zones), gas, steps)
    }

    /// The case that applies. The evaluator then has the steps that it needs.
    pub(super) fn enter<'a>(&'a self, evaluator: &mut Evaluator<'a>) -> Run<'a, Option<&'a Case>> {
        let Some(position) = self.select(evaluator)? else { return Ok(None) };
        self.coverage.reached(position);

        let case = &self.cases[position];
        evaluate_steps(&self.steps, &case.needs, evaluator)?;
        Ok(Some(case))
    }

    /// The position of the first case whose condition holds. Evaluates only the steps that the conditions up to it need.
    fn select<'a>(&'a self, evaluator: &mut Evaluator<'a>) -> Run<'a, Option<usize>> {
        for (position, case) in self.cases.iter().enumerate() {
            evaluate_steps(&self.steps, &case.when_needs, evaluator)?;
            if case.when.as_ref().map_or(Ok(true), |when| when.holds(evaluator))? {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }
}

impl Case {
    pub(super) fn fill<'a>(&'a self, evaluator: &mut Evaluator<'a>) -> Run<'a, Map<String, Value>> {
        let mut out = Map::new();
        for (name, template) in &self.sections {
            out.insert((*name).to_owned(), template.fill(evaluator)?);
        }
        Ok(out)
    }
}

/// Gives the evaluator the values of those needed steps that it does not have yet.
pub(super) fn evaluate_steps<'a>(
    steps: &'a [Step],
    needs: &[usize],
    evaluator: &mut Evaluator<'a>,
) -> Run<'a, ()> {
    for step in needs.iter().map(|position| &steps[*position]) {
        if evaluator.named.iter().all(|(name, _)| *name != step.name) {
            let value = step.expr.eval(evaluator)?;
            evaluator.named.push((&step.name, value));
        }
    }
    Ok(())
}
