//! Splits the string that an expression builds into what its author wrote, and the values that it inserts.
//!
//! It follows `+`, `?:`, `format` and `join` with a written list, a `join` of segments or tokens, and the functions of the
//! application. The result of anything else is one value. The pieces are for checks only: a number in `format` may have other
//! digits than in the real string.

use super::{Expr, Run, plain_path};
use crate::cel::{Evaluator, Form, Node, Operator, Outcome, Value};
use serde_json::Value as Json;

/// A piece of a computed string.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Piece {
    /// It stands in the manifest, and is not empty.
    Written(String),
    /// It was computed.
    Inserted(String),
}

impl Piece {
    pub(crate) fn text(&self) -> &str {
        let (Self::Written(text) | Self::Inserted(text)) = self;
        text
    }
}

impl Expr {
    /// The result, and its pieces in order.
    pub(in crate::program) fn eval_in_pieces<'a>(
        &'a self,
        evaluator: &mut Evaluator<'a>,
    ) -> Run<'a, (Json, Vec<Piece>)> {
        let result = self.eval_json(evaluator)?;

        let mut splitter = Splitter { evaluator, calls: Vec::new(), pieces: Vec::new() };
        self.locate(splitter.split(self.root()))?;
        Ok((result, splitter.pieces))
    }

    /// The operands of `+`, not evaluated. A field is inserted as its name, such as `command.payload.id`, and any other
    /// value as an empty string.
    pub(in crate::program) fn outline(&self) -> Vec<Piece> {
        outline_of(self.root(), &[])
    }
}

/// The operands, if the node is a chain of `+`.
fn summands(node: &Node) -> Option<Vec<&Node>> {
    let Form::Arithmetic(_, terms) = &node.form else { return None };
    terms.iter().all(|term| term.operator == Operator::Add).then(|| node.children())
}

/// `arguments` are the outlines of the arguments of the function in whose body the node is.
fn outline_of(node: &Node, arguments: &[Vec<Piece>]) -> Vec<Piece> {
    if let Some(summands) = summands(node) {
        return summands.into_iter().flat_map(|summand| outline_of(summand, arguments)).collect();
    }
    if let Some(text) = node.as_string_literal() {
        return vec![Piece::Written(text.to_owned())];
    }
    if let Some((body, own)) = node.as_call_of_definition() {
        return outline_of(
            body,
            &own.iter().map(|argument| outline_of(argument, arguments)).collect::<Vec<_>>(),
        );
    }
    if let Form::Local(position) = node.form
        && let Some(argument) = arguments.get(position)
    {
        return argument.clone();
    }
    vec![Piece::Inserted(plain_path(node).unwrap_or_default().join("."))]
}

struct Splitter<'a, 'e> {
    evaluator: &'e mut Evaluator<'a>,
    /// The arguments of the functions in whose bodies the current node is, from the outermost one.
    calls: Vec<&'a [Node]>,
    pieces: Vec<Piece>,
}

impl<'a> Splitter<'a, '_> {
    /// Appends the pieces of the string that `node` gives.
    fn split(&mut self, node: &'a Node) -> Outcome<()> {
        if let Some(text) = node.as_string_literal() {
            return self.push_written(text);
        }
        if let Some(summands) = summands(node) {
            return summands.into_iter().try_for_each(|summand| self.split(summand));
        }
        if let Some((body, arguments)) = node.as_call_of_definition() {
            self.calls.push(arguments);
            self.split(body)?;
            self.calls.pop();
            return Ok(());
        }

        if let Form::Local(position) = node.form
            && let Some(arguments) = self.calls.pop()
        {
            self.split(&arguments[position])?;
            self.calls.push(arguments);
            return Ok(());
        }
        if let Form::Conditional(parts) = &node.form {
            let [condition, then, otherwise] = &**parts;
            let branch = if self.value(condition)?.as_condition()? { then } else { otherwise };
            return self.split(branch);
        }
        if let Form::Call(function, arguments) = &node.form
            && self.split_call(function.name, arguments)?
        {
            return Ok(());
        }

        let value = self.value(node)?;
        self.push_inserted(&value)
    }

    /// Returns whether the call could be split.
    fn split_call(&mut self, function: &str, arguments: &'a [Node]) -> Outcome<bool> {
        match (function, arguments) {
            ("format", [pattern, list]) => {
                let Some((pattern, items)) = pattern.as_string_literal().zip(written_list(list)) else {
                    return Ok(false);
                };
                self.split_format(pattern, &items).map(|()| true)
            }
            ("join", [list]) => self.split_join(list, ""),
            ("join", [list, separator]) => {
                separator.as_string_literal().map_or(Ok(false), |text| self.split_join(list, text))
            }
            _ => Ok(false),
        }
    }

    fn split_join(&mut self, list: &'a Node, separator: &str) -> Outcome<bool> {
        if let Some(items) = written_list(list) {
            for (position, item) in items.into_iter().enumerate() {
                self.push_written(if position == 0 { "" } else { separator })?;
                self.split(item)?;
            }
            return Ok(true);
        }

        // A computed list that is joined with `/` or `.` gives one value for each segment or token. But at the beginning of
        // the string it stays one value: there it is a base URL or a whole address.
        if !matches!(separator, "/" | ".") || self.pieces.is_empty() {
            return Ok(false);
        }
        let Value::List(items) = self.value(list)? else { return Ok(false) };
        for (position, item) in items.iter().enumerate() {
            self.push_written(if position == 0 { "" } else { separator })?;
            self.push_inserted(&item)?;
        }
        Ok(items.len() > 0)
    }

    /// Each clause of the pattern, such as `%s` or `%.2f`, inserts the next item.
    fn split_format(&mut self, pattern: &str, items: &[&'a Node]) -> Outcome<()> {
        let mut items = items.iter();
        let mut rest = pattern;
        while let Some((text, clause)) = rest.split_once('%') {
            self.push_written(text)?;

            let mut characters = clause.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit()).chars();
            if characters.next() == Some('%') {
                self.push_written("%")?;
            } else if let Some(item) = items.next() {
                self.split(item)?;
            }
            rest = characters.as_str();
        }
        self.push_written(rest)
    }

    fn value(&mut self, node: &'a Node) -> Outcome<Value<'a>> {
        self.evaluator.eval_in_calls(&self.calls, node)
    }

    fn push_written(&mut self, text: &str) -> Outcome<()> {
        if !text.is_empty() {
            self.evaluator.meter.copy(text.len())?;
            self.pieces.push(Piece::Written(text.to_owned()));
        }
        Ok(())
    }

    fn push_inserted(&mut self, value: &Value<'_>) -> Outcome<()> {
        let json = value.to_id(&mut self.evaluator.meter)?;
        self.pieces.push(Piece::Inserted(json.as_str().map_or_else(|| json.to_string(), str::to_owned)));
        Ok(())
    }
}

fn written_list(node: &Node) -> Option<Vec<&Node>> {
    let Form::List(elements) = &node.form else { return None };
    elements.iter().all(|element| !element.is_unwrapped).then(|| node.children())
}
