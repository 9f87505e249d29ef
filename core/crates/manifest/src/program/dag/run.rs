//! Runs a program: selects its case, evaluates the steps that the case needs, and fills its sections.

use super::{Case, DagProgram, Step};
use crate::cel::Evaluator;
use crate::program::expr::{Run, evaluate};
use crate::program::{Gas, Inputs, Program, ProgramError, Reads, lost_body};
use serde_json::{Map, Value};

impl Program for DagProgram {
    fn run(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError> {
        self.check_payload(inputs)?;

        self.with_completed_event(inputs, |inputs| {
            self.evaluate(inputs, gas, |evaluator| match self.enter(evaluator)? {
                Some(case) => case.fill(evaluator).map(Value::Object),
                None => Ok(Value::Object(Map::new())),
            })
        })
    }

    fn accepts_lost_body(&self, event: &Value) -> bool {
        let mut conditions = Reads::default();
        self.cases.iter().all(|case| {
            self.add_reads_of_steps(&case.when_needs, &mut conditions);
            case.when.iter().for_each(|when| conditions.add_intermediate(when));

            let mut reads = conditions.clone();
            self.add_reads_of_steps(&case.needs, &mut reads);
            case.sections.iter().for_each(|(_, template)| template.add_reads(&mut reads));
            conditions.accepts_lost_body(event) && reads.accepts_lost_body(event)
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
        self.with_completed_event(inputs, |inputs| {
            self.evaluate(inputs, gas, |evaluator| self.select(evaluator))
        })
        .ok()?
    }

    fn add_reads_of_steps(&self, needs: &[usize], reads: &mut Reads) {
        needs.iter().for_each(|step| reads.add_intermediate(&self.steps[*step].expr));
    }

    /// Calls `run` with the inputs as the expressions read them.
    fn with_completed_event<T>(&self, inputs: &Inputs<'_>, run: impl FnOnce(&Inputs<'_>) -> T) -> T {
        let Some(event) = lost_body::event_in(inputs).and_then(|event| self.completed(event)) else {
            return run(inputs);
        };
        let inputs =
            inputs.iter().map(|(name, input)| (*name, if *name == "event" { &event } else { *input }));
        run(&Vec::from_iter(inputs))
    }

    /// The event, if it lacks `body_lost`, or if the schema of its payload makes an integer of a double.
    fn completed(&self, event: &Value) -> Option<Value> {
        let payload =
            self.schemas.payload.as_ref().and_then(|schema| schema.with_integers(&event["payload"]));
        let lacks_flag = !lost_body::is_lost(event) && self.reads.asks_for_lost_body();
        if payload.is_none() && !lacks_flag {
            return None;
        }

        let mut fields = event.as_object()?.clone();
        fields.extend(payload.map(|payload| ("payload".to_owned(), payload)));
        fields.extend(lacks_flag.then(|| (lost_body::FIELD.to_owned(), false.into())));
        Some(Value::Object(fields))
    }

    /// Checks the payload of a signal or a response against its schema. That of an earlier definition had another one.
    fn check_payload(&self, inputs: &Inputs<'_>) -> Result<(), ProgramError> {
        let Some(schema) = &self.schemas.payload else { return Ok(()) };
        let is_exempt = |event: &Value| {
            event["earlier_definition"] == true
                || (lost_body::is_lost(event) && self.reads.asks_for_lost_body())
        };
        let Some(event) = lost_body::event_in(inputs).filter(|event| !is_exempt(event)) else {
            return Ok(());
        };
        let Some(detail) = schema.mismatch("payload", &event["payload"]) else { return Ok(()) };

        let error =
            if lost_body::is_lost(event) { lost_body::error() } else { ProgramError::evaluation(detail) };
        Err(error.at(self.line_of_case(0).map(str::to_owned)))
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
