//! Prepares the syntax tree of an expression for the evaluator, after it was checked.
//!
//! CEL has three kinds of numbers, which cannot be mixed, and the maps of the `cel` crate iterate in random order. JSON has
//! one kind of number, and sorted keys. So operators and object literals are replaced by functions:
//!
//! | written | replaced by |
//! |---|---|
//! | `a + b`, `a - b`, `a * b`, `a / b`, `a % b`, `list[a]` | [`operations`](super::operations), which accept mixed numbers |
//! | `a == b`, `a < b` and so on, where exact decimals may occur | functions that accept decimals on both sides |
//! | `has(a.b.c)` | false if any part of the path is missing or null |
//! | `{'a': 1}` | an object with sorted keys |
//! | `text.lower()` and the other own functions | `@lower(text)` |
//! | `range` in a loop, `text` in a function that reads it | the same value, after gas was taken for it |

use super::functions::{self, Source};
use super::operations::{self, COMPARISONS};
use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr as Node, IdedExpr, ListExpr, LiteralValue, operators,
};
use std::mem;

pub(super) fn make_call(function: &str, args: Vec<IdedExpr>) -> Node {
    Node::Call(CallExpr { func_name: function.to_owned(), target: None, args })
}

/// Replaces a node by a function call with the node as its first operand.
fn wrap(node: &mut IdedExpr, function: &str, further: Vec<IdedExpr>) {
    let id = node.id;
    let mut args = vec![mem::take(node)];
    args.extend(further);
    *node = IdedExpr { id, expr: make_call(function, args) };
}

fn literal(value: LiteralValue) -> IdedExpr {
    IdedExpr { id: 0, expr: Node::Literal(value) }
}

/// The forms of an expression that need no evaluator.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Simple {
    /// `event.payload.id`
    Path(Vec<String>),
    /// `row.owner == caller.id`
    Equal(Vec<String>, Vec<String>),
}

impl Simple {
    /// The simple form of a node that [`prepare`] has changed; `None` if it needs the evaluator.
    pub(super) fn of(node: &IdedExpr) -> Option<Self> {
        if let Node::Call(call) = &node.expr
            && let (operators::EQUALS, [left, right]) = (call.func_name.as_str(), call.args.as_slice())
        {
            return Some(Self::Equal(path(left)?, path(right)?));
        }
        path(node).map(Self::Path)
    }
}

/// The names in `variable.field.field`, if the node is nothing else.
fn path(node: &IdedExpr) -> Option<Vec<String>> {
    if let Node::Select(select) = &node.expr
        && !select.test
    {
        return Some([path(&select.operand)?, vec![select.field.clone()]].concat());
    }
    if let Node::Ident(name) = &node.expr { Some(vec![name.clone()]) } else { None }
}

/// Prepares an expression. Returns its cost: the number of its nodes, without the bodies of loops.
pub(super) fn prepare(node: &mut IdedExpr, has_decimals: bool) -> u64 {
    let visit = |node: &mut IdedExpr| prepare(node, has_decimals);
    let below = match &mut node.expr {
        Node::Literal(_) | Node::Ident(_) | Node::Struct(_) | Node::Unspecified => 0,
        Node::Select(select) if select.test => {
            let cost = prepare_path(&mut select.operand, has_decimals);
            wrap(&mut select.operand, operations::OBJECT, Vec::new());
            cost
        }
        Node::Select(select) => visit(&mut select.operand),
        Node::List(list) => list.elements.iter_mut().map(visit).sum(),
        Node::Map(map) => {
            let mut items = Vec::with_capacity(2 * map.entries.len());
            for entry in mem::take(&mut map.entries) {
                if let EntryExpr::MapEntry(entry) = entry.expr {
                    items.extend([entry.key, entry.value]);
                }
            }

            let cost = items.iter_mut().map(visit).sum();
            let list = IdedExpr { id: node.id, expr: Node::List(ListExpr::new(items)) };
            node.expr = make_call("@object", vec![list]);
            cost
        }
        Node::Call(call) => prepare_call(call, has_decimals),
        Node::Comprehension(comprehension) => {
            let ComprehensionExpr { iter_range, accu_init, loop_cond, loop_step, result, .. } =
                comprehension.as_mut();

            // The body costs gas for each item, so its cost is charged when the size of the range is known.
            let once = visit(iter_range) + visit(accu_init) + visit(result);
            let body = visit(loop_cond) + visit(loop_step);
            let body = LiteralValue::Int(i64::try_from(body).unwrap_or(i64::MAX).into());
            wrap(iter_range, operations::ITERATE, vec![literal(body)]);
            once
        }
    };
    below + 1
}

/// The operands of a call. Its target is the first one, unless it is a namespace, as in `math.ceil(x)`.
fn operands_of(call: &mut CallExpr) -> impl Iterator<Item = &mut IdedExpr> {
    let is_qualified = functions::namespace(call).is_some();
    let target = if is_qualified { None } else { call.target.as_deref_mut() };
    target.into_iter().chain(&mut call.args)
}

/// Prepares a call as the table above says. Returns the cost of its operands.
fn prepare_call(call: &mut CallExpr, has_decimals: bool) -> u64 {
    let function = functions::find(call);
    let is_qualified = functions::namespace(call).is_some();
    let cost = operands_of(call).map(|operand| prepare(operand, has_decimals)).sum();

    match function.map(|function| (&function.source, function.name)) {
        Some((Source::Cel { reads: true }, _)) => {
            operands_of(call).for_each(|operand| wrap(operand, operations::READ, Vec::new()));
        }
        Some((Source::Own { .. }, name)) => {
            // Own functions are not registered as methods: `text.lower()` becomes `@lower(text)`.
            let target = call.target.take();
            if !is_qualified && let Some(target) = target {
                call.args.insert(0, *target);
            }
            call.func_name = functions::registered_name(name);
        }
        Some((Source::Cel { reads: false }, _)) | None => {}
    }

    // A computed index may be a double such as `2.0`.
    if let ([_, at], operators::INDEX | operators::OPT_INDEX) =
        (call.args.as_mut_slice(), call.func_name.as_str())
        && !matches!(at.expr, Node::Literal(_))
    {
        wrap(at, operations::INDEX, Vec::new());
    }
    if let Some(function) = function_of(call, has_decimals) {
        function.clone_into(&mut call.func_name);
    }
    cost
}

/// The function that replaces an operator. The evaluator itself appends to the lists that loops build, so these additions
/// stay.
fn function_of(call: &CallExpr, has_decimals: bool) -> Option<&'static str> {
    let [left, _] = call.args.as_slice() else { return None };
    match call.func_name.as_str() {
        // Only macros make names with `@`. This one is the result that a loop has collected so far.
        operators::ADD if matches!(&left.expr, Node::Ident(name) if name.starts_with('@')) => None,
        operators::ADD => Some(operations::ADD),
        operators::SUBSTRACT => Some(operations::SUBTRACT),
        operators::MULTIPLY => Some(operations::MULTIPLY),
        operators::DIVIDE => Some(operations::DIVIDE),
        operators::MODULO => Some(operations::REMAINDER),
        name if has_decimals => {
            COMPARISONS.iter().find(|(operator, ..)| *operator == name).map(|(_, function, _)| *function)
        }
        _ => None,
    }
}

/// Prepares the path in `has(a.b.c)`: `a.b` becomes null if it is missing.
fn prepare_path(node: &mut IdedExpr, has_decimals: bool) -> u64 {
    if let Node::Select(select) = &mut node.expr
        && !select.test
    {
        let cost = prepare_path(&mut select.operand, has_decimals);
        let name = literal(LiteralValue::String(mem::take(&mut select.field).into()));
        let operand = mem::take(&mut *select.operand);
        *node = IdedExpr { id: node.id, expr: make_call(operations::FIELD, vec![operand, name]) };
        cost + 1
    } else {
        prepare(node, has_decimals)
    }
}
