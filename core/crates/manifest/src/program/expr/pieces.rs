//! Splits the string that an expression builds into what its author wrote, and the values that it inserts.
//!
//! It follows `+`, `?:`, `format` and `join` with a written list, a `join` of segments or tokens, a `replace` of a
//! placeholder, and the functions of the application.
//! The result of anything else is one value. The pieces are for checks only: a number in `format` may have other
//! digits than in the real string.

use super::{Expr, Run};
use crate::cel::{Evaluator, ExprKind, Node, Operator, Outcome, Value};
use serde_json::Value as Json;

/// The most pieces that one `replace` inserts.
const REPLACED_MAX: usize = 64;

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
}

/// The operands, if the node is a chain of `+`.
pub(super) fn summands(node: &Node) -> Option<Vec<&Node>> {
    let ExprKind::Arithmetic(_, terms) = &node.form else { return None };
    terms.iter().all(|term| term.operator == Operator::Add).then(|| node.children())
}

/// A part of a pattern of `format`.
pub(super) enum FormatPart<'p> {
    Text(&'p str),
    /// The letter of a clause such as `%s` or `%.2f`.
    Clause(Option<char>),
}

pub(super) fn parts_of_format(pattern: &str) -> Vec<FormatPart<'_>> {
    let mut parts = Vec::new();
    let mut rest = pattern;
    while let Some((text, clause)) = rest.split_once('%') {
        let mut characters = clause.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit()).chars();
        let letter = characters.next();
        parts.push(FormatPart::Text(text));
        parts.push(if letter == Some('%') { FormatPart::Text("%") } else { FormatPart::Clause(letter) });
        rest = characters.as_str();
    }
    parts.push(FormatPart::Text(rest));
    parts
}

/// Puts a value in the place of a placeholder. `None` if none is written, or if the pieces would be too many.
pub(super) fn replaced(pieces: Vec<Piece>, placeholder: &str, value: &[Piece]) -> Option<Vec<Piece>> {
    let count_in = |piece: &Piece| match piece {
        Piece::Written(text) => text.matches(placeholder).count(),
        Piece::Inserted(_) => 0,
    };
    let count: usize = pieces.iter().map(count_in).sum();
    if count == 0 || count * value.len().max(1) > REPLACED_MAX {
        return None;
    }

    let written = |text: &str| Vec::from_iter((!text.is_empty()).then(|| Piece::Written(text.to_owned())));
    let replace_in = |piece: Piece| match &piece {
        Piece::Written(text) => Vec::from_iter(text.split(placeholder).map(written)).join(value),
        Piece::Inserted(_) => vec![piece],
    };
    Some(pieces.into_iter().flat_map(replace_in).collect())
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

        if let ExprKind::Local(position) = node.form
            && let Some(arguments) = self.calls.pop()
        {
            self.split(&arguments[position])?;
            self.calls.push(arguments);
            return Ok(());
        }
        if let ExprKind::Conditional(parts) = &node.form {
            let [condition, then, otherwise] = &**parts;
            let branch = if self.value(condition)?.as_condition()? { then } else { otherwise };
            return self.split(branch);
        }
        if let ExprKind::Call(function, arguments) = &node.form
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
            ("replace", [text, placeholder, value]) => placeholder
                .as_string_literal()
                .map_or(Ok(false), |placeholder| self.split_replace(text, placeholder, value)),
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

        // A computed list gives one value for each segment, token or query parameter. But at the beginning of the string it stays
        // one value: there it is a base URL or a whole address.
        let divides_address = matches!(separator, "/" | ".") || separator.starts_with('&');
        if !divides_address || self.pieces.is_empty() {
            return Ok(false);
        }
        let Value::List(items) = self.value(list)? else { return Ok(false) };
        for (position, item) in items.iter().enumerate() {
            self.push_written(if position == 0 { "" } else { separator })?;
            self.push_inserted(&item)?;
        }
        Ok(items.len() > 0)
    }

    /// Each clause of the pattern inserts the next item.
    fn split_format(&mut self, pattern: &str, items: &[&'a Node]) -> Outcome<()> {
        let mut items = items.iter();
        for part in parts_of_format(pattern) {
            if let FormatPart::Text(text) = part {
                self.push_written(text)?;
            } else if let Some(item) = items.next() {
                self.split(item)?;
            }
        }
        Ok(())
    }

    fn split_replace(&mut self, text: &'a Node, placeholder: &str, value: &'a Node) -> Outcome<bool> {
        let mut pieces = self.pieces_of(text)?;
        let value = self.pieces_of(value)?;

        // An earlier value can contain the placeholder too.
        let replacement: String = value.iter().map(Piece::text).collect();
        for piece in &mut pieces {
            if let Piece::Inserted(text) = piece {
                *text = text.replace(placeholder, &replacement);
            }
        }

        let Some(pieces) = replaced(pieces, placeholder, &value) else { return Ok(false) };
        self.pieces.extend(pieces);
        Ok(true)
    }

    /// Splits a node without appending its pieces.
    fn pieces_of(&mut self, node: &'a Node) -> Outcome<Vec<Piece>> {
        let start = self.pieces.len();
        self.split(node)?;
        Ok(self.pieces.split_off(start))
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

pub(super) fn written_list(node: &Node) -> Option<Vec<&Node>> {
    let ExprKind::List(elements) = &node.form else { return None };
    elements.iter().all(|element| !element.is_unwrapped).then(|| node.children())
}
