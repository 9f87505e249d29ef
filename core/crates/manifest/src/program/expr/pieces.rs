//! Splits the text that an expression builds into what its author wrote, and the values that it inserts.
//!
//! It follows `+`, `?:`, `format` and `join` with a written list, and a `join` of segments or tokens. The result of anything
//! else is one value. If `+` and `?:` alone join texts, the pieces are the result, and nothing is evaluated twice. Otherwise
//! they are for checks only: a number in `format` may have other digits than in the real text.

use super::{Expr, describe};
use crate::program::syntax::Simple;
use crate::program::value::{as_text, from_cel};
use crate::program::{Gas, ProgramError, operations};
use cel::common::ast::{Expr as Node, IdedExpr, LiteralValue, operators};
use cel::{Context, Value as CelValue};
use serde_json::Value;

/// A piece of a computed text.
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

/// The pieces that were found so far.
struct Pieces {
    list: Vec<Piece>,
    /// Whether the pieces together are the result of the expression.
    are_exact: bool,
}

impl Expr {
    /// The result, and its pieces in order. The pieces mean nothing unless the result is a text.
    pub(in crate::program) fn eval_in_pieces(
        &self,
        scope: &Context<'_, '_>,
        gas: &mut Gas,
    ) -> Result<(Value, Vec<Piece>), ProgramError> {
        gas.charge(self.cost)?;
        let mut pieces = Pieces { list: Vec::new(), are_exact: true };
        split(&self.ast, scope, gas, &mut pieces)?;

        let result = if pieces.are_exact {
            Value::String(pieces.list.iter().map(Piece::text).collect())
        } else {
            self.eval_json(scope, gas)?
        };
        Ok((result, pieces.list))
    }

    /// The operands of `+`, not evaluated. A field is inserted as its name, such as `command.payload.id`, and any other
    /// value as an empty text.
    pub(in crate::program) fn outline(&self) -> Vec<Piece> {
        outline_of(&self.ast)
    }
}

fn outline_of(node: &IdedExpr) -> Vec<Piece> {
    if let Node::Call(call) = &node.expr
        && call.func_name == operations::ADD
    {
        return call.args.iter().map(without_read).flat_map(outline_of).collect();
    }

    vec![match (written_text(node), Simple::of(node)) {
        (Some(text), _) => Piece::Written(text.to_owned()),
        (None, Some(Simple::Path(names))) => Piece::Inserted(names.join(".")),
        (None, Some(Simple::Equal(..)) | None) => Piece::Inserted(String::new()),
    }]
}

/// Appends the pieces of the text that `node` gives. A node that cannot be split is evaluated, and is one inserted piece.
fn split(
    node: &IdedExpr,
    scope: &Context<'_, '_>,
    gas: &mut Gas,
    pieces: &mut Pieces,
) -> Result<(), ProgramError> {
    if let Some(text) = written_text(node) {
        push_written(text, pieces);
        return Ok(());
    }

    if let Node::Call(call) = &node.expr {
        let operands: Vec<&IdedExpr> =
            call.target.as_deref().into_iter().chain(&call.args).map(without_read).collect();
        match (call.func_name.as_str(), operands.as_slice()) {
            (operations::ADD, [left, right]) => {
                split(left, scope, gas, pieces)?;
                return split(right, scope, gas, pieces);
            }
            (operators::CONDITIONAL, [condition, then, otherwise]) => {
                let (condition, _) = evaluate(condition, scope, gas)?;
                pieces.are_exact &= condition.is_boolean();
                return split(
                    if condition == Value::Bool(true) { then } else { otherwise },
                    scope,
                    gas,
                    pieces,
                );
            }
            ("format", [pattern, list]) => {
                if let (Some(pattern), Some(items)) = (written_text(pattern), written_list(list)) {
                    pieces.are_exact = false;
                    return split_format(pattern, items, scope, gas, pieces);
                }
            }
            ("@join", [list, rest @ ..]) => {
                let separator = rest.first().copied().map_or(Some(""), written_text);
                if let (Some(separator), Some(items)) = (separator, written_list(list)) {
                    pieces.are_exact = false;
                    for (at, item) in items.iter().enumerate() {
                        push_written(if at == 0 { "" } else { separator }, pieces);
                        split(item, scope, gas, pieces)?;
                    }
                    return Ok(());
                }

                // A computed list that is joined with `/` or `.` gives one value for each segment or token. But at the
                // beginning of the text it stays one value: there it is a base URL or a whole address.
                if let Some(separator @ ("/" | ".")) = separator
                    && !pieces.list.is_empty()
                    && let (Value::Array(items), _) = evaluate(list, scope, gas)?
                    && !items.is_empty()
                {
                    pieces.are_exact = false;
                    for (at, item) in items.iter().enumerate() {
                        push_written(if at == 0 { "" } else { separator }, pieces);
                        push_inserted(item, pieces);
                    }
                    return Ok(());
                }
            }
            _ => {}
        }
    }

    let (value, is_text) = evaluate(node, scope, gas)?;
    pieces.are_exact &= is_text;
    push_inserted(&value, pieces);
    Ok(())
}

/// Each clause of the pattern, such as `%s` or `%.2f`, inserts the next item.
fn split_format(
    pattern: &str,
    items: &[IdedExpr],
    scope: &Context<'_, '_>,
    gas: &mut Gas,
    pieces: &mut Pieces,
) -> Result<(), ProgramError> {
    let mut items = items.iter();
    let mut rest = pattern;
    while let Some((text, clause)) = rest.split_once('%') {
        push_written(text, pieces);

        let mut characters = clause.trim_start_matches(|c: char| c == '.' || c.is_ascii_digit()).chars();
        if characters.next() == Some('%') {
            push_written("%", pieces);
        } else if let Some(item) = items.next() {
            split(item, scope, gas, pieces)?;
        }
        rest = characters.as_str();
    }
    push_written(rest, pieces);
    Ok(())
}

fn push_written(text: &str, pieces: &mut Pieces) {
    if !text.is_empty() {
        pieces.list.push(Piece::Written(text.to_owned()));
    }
}

fn push_inserted(value: &Value, pieces: &mut Pieces) {
    pieces.list.push(Piece::Inserted(value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
}

fn written_text(node: &IdedExpr) -> Option<&str> {
    let Node::Literal(LiteralValue::String(text)) = &node.expr else { return None };
    Some(text.inner())
}

fn written_list(node: &IdedExpr) -> Option<&[IdedExpr]> {
    let Node::List(list) = &node.expr else { return None };
    list.optional_indices.is_empty().then_some(list.elements.as_slice())
}

/// An operand without the call around it that takes gas for reading it.
fn without_read(node: &IdedExpr) -> &IdedExpr {
    let Node::Call(call) = &node.expr else { return node };
    match (call.func_name.as_str(), call.args.as_slice()) {
        (operations::READ, [operand]) => operand,
        _ => node,
    }
}

/// The value of a node, and whether it is a text. A time, for example, is a text only as JSON.
fn evaluate(node: &IdedExpr, scope: &Context<'_, '_>, gas: &mut Gas) -> Result<(Value, bool), ProgramError> {
    let result = gas.evaluate(|| CelValue::resolve_val(node, scope))?;
    let value = result.map_err(|error| ProgramError::Evaluation { detail: describe(&error) })?;

    // A piece is a copy, so it costs gas like any text that is created.
    let bytes = as_text(value.as_ref()).map(str::len);
    gas.charge_text(bytes.unwrap_or(0))?;
    Ok((from_cel(value.as_ref())?, bytes.is_some()))
}
