//! An expression or a template that is not part of a program, such as the id of a row or the body of a request.

use crate::cel::{self, Type, Variables};
use crate::program::assignments::{Assignment, Bindings};
use crate::program::expr::{Expr, Piece, evaluate};
use crate::program::reader::Reader;
use crate::program::template::Template;
use crate::program::{Expected, Gas, ProgramError, Reads};
use crate::source::yaml::Node;
use cloudlysis_machine::calendar::Zones;
use serde_json::Value;

#[derive(Clone, PartialEq, Debug)]
pub struct Expression {
    expr: Expr,
    zones: Zones,
    pub(crate) reads: Reads,
}

impl Expression {
    /// Compiles the expression. Errors are added to the reader.
    pub fn compile(
        node: &Node,
        inputs: &[&str],
        expected: Expected,
        reader: &mut Reader<'_>,
    ) -> Option<Self> {
        let expr = Expr::compile(node, inputs, expected, reader)?;

        let mut reads = Reads::default();
        reads.add_output(&expr);
        Some(Self { expr, zones: reader.zones().clone(), reads })
    }

    /// Gives it the types of its inputs. Returns the type of its result in JSON. Findings are added to the reader.
    pub fn infer(&mut self, inputs: &Variables, reader: &mut Reader<'_>) -> Type {
        self.reads.set_types(inputs);
        self.expr.check(inputs, reader).stored()
    }

    /// Evaluates the expression and converts the result to JSON.
    ///
    /// # Errors
    /// [`ProgramError`] when the evaluation fails, or its result is not what is expected.
    pub fn run(&self, inputs: &[(&str, &Value)], gas: &mut Gas) -> Result<Value, ProgramError> {
        if self.expr.expected == Expected::List
            && let Some(list @ Value::Array(_)) = self.path().and_then(|path| value_at(&path, inputs))
        {
            // One copy of a list of the input is bounded by the input. Its items will need the gas.
            gas.charge(1)?;
            return Ok(list.clone());
        }
        evaluate(inputs, (&self.reads.shapes, &self.zones), gas, |evaluator| self.expr.eval_json(evaluator))
    }

    /// The parts of `a.b`, if the expression is nothing else.
    #[must_use]
    pub fn path(&self) -> Option<Vec<&str>> {
        self.expr.path()
    }

    pub(crate) fn assignment(&self) -> Assignment {
        Assignment::Computed { field: None, formula: Bindings::default().formula(&self.expr) }
    }

    pub(crate) fn root(&self) -> &cel::Node {
        self.expr.root()
    }

    /// Evaluates one of its nodes, which must not be inside a loop. `None` if that fails.
    pub(crate) fn run_part(
        &self,
        node: &cel::Node,
        inputs: &[(&str, &Value)],
        gas: &mut Gas,
    ) -> Option<Value> {
        let result = evaluate(inputs, (&self.reads.shapes, &self.zones), gas, |evaluator| {
            Ok(evaluator.eval(node).and_then(|value| value.to_json(&mut evaluator.meter)).ok())
        });
        result.ok()?
    }
}

fn value_at<'v>(path: &[&str], inputs: &[(&str, &'v Value)]) -> Option<&'v Value> {
    let (variable, fields) = path.split_first()?;
    let (_, input) = inputs.iter().find(|(name, _)| name == variable)?;
    fields.iter().try_fold(*input, |value, field| value.get(field))
}

#[derive(Clone, PartialEq, Debug)]
pub struct ValueTemplate {
    template: Template,
    zones: Zones,
    pub(crate) reads: Reads,
}

impl ValueTemplate {
    /// Compiles the template. Errors are added to the reader.
    pub fn compile(node: &Node, inputs: &[&str], expected: Expected, reader: &mut Reader<'_>) -> Self {
        let mut template = Template::compile(node, inputs, reader);
        template.expect(&[], expected);

        let mut reads = Reads::default();
        template.add_reads(&mut reads);
        Self { template, zones: reader.zones().clone(), reads }
    }

    /// Gives it the types of its inputs. Returns the type of its value. Findings are added to the reader.
    pub fn infer(&mut self, inputs: &Variables, reader: &mut Reader<'_>) -> Type {
        self.reads.set_types(inputs);
        self.template.check(inputs, reader)
    }

    pub(crate) fn assignments(&self) -> Vec<Assignment> {
        Bindings::default().assignments(&self.template)
    }

    /// The string of the template, if it contains no expressions.
    #[must_use]
    pub fn literal(&self) -> Option<&str> {
        match &self.template {
            Template::Literal(value) => value.as_str(),
            Template::Expr(_) | Template::List(_) | Template::Object(_) => None,
        }
    }

    /// The file, the line and the source, if it is one expression.
    pub(crate) fn location(&self) -> Option<String> {
        if let Template::Expr(expr) = &self.template { Some(expr.location()) } else { None }
    }

    /// Evaluates the expressions in the template.
    ///
    /// # Errors
    /// [`ProgramError`] when an evaluation fails.
    pub fn run(&self, inputs: &[(&str, &Value)], gas: &mut Gas) -> Result<Value, ProgramError> {
        evaluate(inputs, (&self.reads.shapes, &self.zones), gas, |evaluator| self.template.fill(evaluator))
    }

    /// As [`run`](Self::run), with the pieces from which an expression builds its string; none for other templates.
    pub(crate) fn run_in_pieces(
        &self,
        inputs: &[(&str, &Value)],
        gas: &mut Gas,
    ) -> Result<(Value, Vec<Piece>), ProgramError> {
        let Template::Expr(expr) = &self.template else { return Ok((self.run(inputs, gas)?, Vec::new())) };
        evaluate(inputs, (&self.reads.shapes, &self.zones), gas, |evaluator| expr.eval_in_pieces(evaluator))
    }

    /// The strings and the names of the fields that an expression joins; none for other templates.
    pub(crate) fn outline(&self, is_safe: fn(&cel::Node) -> bool) -> Vec<Piece> {
        let Template::Expr(expr) = &self.template else { return Vec::new() };
        expr.outline(is_safe)
    }
}
