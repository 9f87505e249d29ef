//! Macros that expressions may use besides those of CEL's standard library. A macro is replaced when an expression is
//! parsed.
//!
//! | macro | is replaced by |
//! |---|---|
//! | `range.transformList(k, v, x)` | a loop over pairs of keys and values; in the body, `k` and `v` become `pair[0]` and `pair[1]` |
//! | `range.transformMap(k, v, x)` | the same, and an object from the results |
//! | `range.all(k, v, x)`, `exists`, `existsOne` | the same, and a question about the results |
//! | `list.sortBy(x, key)`, `list.groupBy(x, key)` | a loop that gives `[key, x]`, and a function for these pairs |

use super::super::syntax::make_call;
use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr as Node, IdedExpr, ListExpr, LiteralValue, operators,
};
use cel::parser::{Macro, MacroExprHelper, ParseError};
use cel::{DeclarationError, Env};

const RESULT: &str = "@result";

/// What a loop does with its results.
#[derive(Clone, Copy)]
struct OverPairs {
    /// The function for the list of results, if there is one.
    then: Option<&'static str>,
    /// Each result is a pair of the key and the value, for an object.
    keeps_keys: bool,
}

/// Adds the macros of the table above. `transformList` and `transformMap` can have a condition before `x`.
pub(in crate::program) fn register(env: &mut Env) -> Result<(), DeclarationError> {
    // `operands` is the number of arguments. `keeps_keys` is true only for the macro that builds an object.
    let over_pairs = |name: &str, operands, then, keeps_keys| {
        let kind = OverPairs { then, keeps_keys };
        Macro::receiver(name, operands, move |helper, target, args| expand(kind, helper, target, args))
    };
    for operands in [3, 4] {
        env.add_macro(over_pairs("transformList", operands, None, false))?;
        env.add_macro(over_pairs("transformMap", operands, Some("@objectOfPairs"), true))?;
    }
    for (name, then) in [("all", "@all"), ("exists", "@exists"), ("existsOne", "@existsOne")] {
        env.add_macro(over_pairs(name, 3, Some(then), false))?;
    }
    for (name, then) in [("sortBy", "@sortPairs"), ("groupBy", "@group")] {
        env.add_macro(Macro::receiver(name, 2, move |helper, target, args| {
            by_key(then, helper, target, args)
        }))?;
    }
    Ok(())
}

fn ident(helper: &mut MacroExprHelper<'_>, name: &str) -> IdedExpr {
    helper.next_expr(Node::Ident(name.to_owned()))
}

fn list(helper: &mut MacroExprHelper<'_>, items: Vec<IdedExpr>) -> IdedExpr {
    helper.next_expr(Node::List(ListExpr::new(items)))
}

/// The name of a loop variable.
fn variable(helper: &MacroExprHelper<'_>, operand: &IdedExpr) -> Result<String, ParseError> {
    let Node::Ident(name) = &operand.expr else {
        return Err(helper.new_error(operand.id, "expected the name of a variable"));
    };
    Ok(name.clone())
}

/// `range.map(variable, guard, item)`, in the form that the evaluator recognises and runs in linear time.
fn collect(
    helper: &mut MacroExprHelper<'_>,
    range: IdedExpr,
    variable: String,
    guard: Option<IdedExpr>,
    item: IdedExpr,
) -> IdedExpr {
    let so_far = ident(helper, RESULT);
    let item = list(helper, vec![item]);
    let mut loop_step = helper.next_expr(make_call(operators::ADD, vec![so_far, item]));
    if let Some(guard) = guard {
        let otherwise = ident(helper, RESULT);
        loop_step = helper.next_expr(make_call(operators::CONDITIONAL, vec![guard, loop_step, otherwise]));
    }

    let comprehension = ComprehensionExpr {
        iter_range: range,
        iter_var: variable,
        iter_var2: None,
        accu_var: RESULT.to_owned(),
        accu_init: list(helper, Vec::new()),
        loop_cond: helper.next_expr(Node::Literal(LiteralValue::Boolean(true.into()))),
        loop_step,
        result: ident(helper, RESULT),
    };
    helper.next_expr(Node::Comprehension(Box::new(comprehension)))
}

/// Replaces `range.macro(k, v, x)` or `range.macro(k, v, guard, x)` by a loop over pairs.
fn expand(
    kind: OverPairs,
    helper: &mut MacroExprHelper<'_>,
    target: &mut Option<IdedExpr>,
    args: &mut Vec<IdedExpr>,
) -> Result<Option<IdedExpr>, ParseError> {
    let (Some(range), Some(mut item)) = (target.take(), args.pop()) else { return Ok(None) };
    let mut guard = if args.len() > 2 { args.pop() } else { None };
    let names = [variable(helper, &args[0])?, variable(helper, &args[1])?];

    // Loops inside each other need different names.
    let pair = format!("@pair{}", range.id);
    let part = |helper: &mut MacroExprHelper<'_>, at: i64| {
        let at = helper.next_expr(Node::Literal(LiteralValue::Int(at.into())));
        let pair = ident(helper, &pair);
        helper.next_expr(make_call(operators::INDEX, vec![pair, at]))
    };
    for (at, name) in [(0, &names[0]), (1, &names[1])] {
        let replacement = part(helper, at);
        guard.iter_mut().chain([&mut item]).for_each(|node| substitute(node, name, &replacement));
    }

    if kind.keeps_keys {
        let key = part(helper, 0);
        item = list(helper, vec![key, item]);
    }

    let range = helper.next_expr(make_call("@pairs", vec![range]));
    let results = collect(helper, range, pair, guard, item);
    Ok(Some(match kind.then {
        Some(function) => helper.next_expr(make_call(function, vec![results])),
        None => results,
    }))
}

/// Replaces `list.sortBy(x, key)` or `list.groupBy(x, key)`: the function `then` gets the list of all `[key, x]`.
fn by_key(
    then: &'static str,
    helper: &mut MacroExprHelper<'_>,
    target: &mut Option<IdedExpr>,
    args: &mut Vec<IdedExpr>,
) -> Result<Option<IdedExpr>, ParseError> {
    let (Some(range), Some(key)) = (target.take(), args.pop()) else { return Ok(None) };
    let name = variable(helper, &args[0])?;
    let item = ident(helper, &name);
    let pair = list(helper, vec![key, item]);
    let pairs = collect(helper, range, name, None, pair);
    Ok(Some(helper.next_expr(make_call(then, vec![pairs]))))
}

/// Replaces a variable, except where an inner loop has a variable of the same name.
pub(in crate::program) fn substitute(node: &mut IdedExpr, name: &str, replacement: &IdedExpr) {
    let mut replace = |node: &mut IdedExpr| substitute(node, name, replacement);
    match &mut node.expr {
        Node::Ident(ident) => {
            if ident == name {
                *node = replacement.clone();
            }
        }
        Node::Literal(_) | Node::Unspecified => {}
        Node::Select(select) => replace(&mut select.operand),
        Node::List(list) => list.elements.iter_mut().for_each(replace),
        Node::Map(map) => map.entries.iter_mut().for_each(|entry| entry_parts(&mut entry.expr, &mut replace)),
        Node::Struct(message) => {
            message.entries.iter_mut().for_each(|entry| entry_parts(&mut entry.expr, &mut replace));
        }
        Node::Call(CallExpr { target, args, .. }) => {
            target.iter_mut().for_each(|target| replace(target));
            args.iter_mut().for_each(replace);
        }
        Node::Comprehension(comprehension) => {
            replace(&mut comprehension.iter_range);
            replace(&mut comprehension.accu_init);
            if comprehension.iter_var != name && comprehension.accu_var != name {
                replace(&mut comprehension.loop_cond);
                replace(&mut comprehension.loop_step);
                replace(&mut comprehension.result);
            }
        }
    }
}

fn entry_parts(entry: &mut EntryExpr, visit: &mut impl FnMut(&mut IdedExpr)) {
    match entry {
        EntryExpr::MapEntry(entry) => {
            visit(&mut entry.key);
            visit(&mut entry.value);
        }
        EntryExpr::StructField(field) => visit(&mut field.value),
    }
}
