//! Definitions: named expressions that programs of an application share.
//!
//! ```yaml
//! free_until_hours: 24
//! with_vat(price): (decimal(price) * decimal('1.21')).round(2)
//! ```
//!
//! A definition reads only its parameters and other definitions. Where an expression uses it, its syntax tree is inserted,
//! so nothing is looked up when a program runs. Limit: [`NODES_MAX`] nodes in an expression with all that it uses.

use super::ProgramError;
use super::expr::{Expr, ExprError, Parsed};
use super::functions::macros::substitute;
use cel::common::ast::{ComprehensionExpr, EntryExpr, Expr as Node, IdedExpr};
use cloudlysis_machine::calendar::Zones;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of nodes in an expression.
pub(super) const NODES_MAX: usize = 20_000;
/// The most levels of an expression with its definitions. The evaluator recurses, and the parser limits only brackets, not
/// chains such as `a + b + c`. [`STACK_BYTES`](cloudlysis_machine::STACK_BYTES) is enough for it.
const DEPTH_MAX: usize = 1_000;

/// The definitions that the expressions of a file can use.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Definitions(Arc<BTreeMap<String, Definition>>);

#[derive(Clone, PartialEq)]
struct Definition {
    /// `None` for a constant.
    parameters: Option<Vec<String>>,
    body: IdedExpr,
    has_decimals: bool,
    /// The names of the definitions that it uses, directly or through others.
    uses: BTreeSet<String>,
}

/// Prints only the parameters: the syntax tree is long, and can be read in the manifests.
impl std::fmt::Debug for Definition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Definition").field("parameters", &self.parameters).finish_non_exhaustive()
    }
}

impl Definitions {
    /// Adds a definition. It may use those that were added before.
    ///
    /// # Errors
    /// When the expression is invalid.
    pub fn add(
        &mut self,
        name: &str,
        parameters: Option<Vec<String>>,
        source: &str,
    ) -> Result<(), ExprError> {
        let known: Vec<&str> = parameters.iter().flatten().map(String::as_str).collect();
        let Parsed { mut ast, has_decimals, uses, .. } = Parsed::read(source, &known, self)?;
        rename_loop_variables(&mut ast, name);
        let definition = Definition { parameters, body: ast, has_decimals, uses };
        Arc::make_mut(&mut self.0).insert(name.to_owned(), definition);
        Ok(())
    }

    /// Evaluates a constant.
    ///
    /// # Errors
    /// When the expression of the constant can never succeed.
    pub fn check_constant(&self, name: &str, zones: &Zones) -> Result<(), ProgramError> {
        match self.0.get(name) {
            Some(Definition { parameters: None, body, has_decimals, .. }) => {
                Expr::check_constant(body.clone(), *has_decimals, zones)
            }
            Some(Definition { parameters: Some(_), .. }) | None => Ok(()),
        }
    }

    /// Whether there is a constant with this name.
    pub(super) fn has_constant(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|definition| definition.parameters.is_none())
    }

    /// The number of parameters of a function.
    pub(super) fn parameters(&self, name: &str) -> Option<usize> {
        self.0.get(name)?.parameters.as_ref().map(Vec::len)
    }

    /// The names of all definitions.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// These names, and those of all definitions that they use.
    pub(super) fn with_dependencies<'n>(&self, names: impl Iterator<Item = &'n String>) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        for name in names {
            all.insert(name.clone());
            if let Some(definition) = self.0.get(name) {
                all.extend(definition.uses.iter().cloned());
            }
        }
        all
    }

    /// Inserts the definitions that an expression uses. Returns whether one of them calculates with exact decimals.
    ///
    /// # Errors
    /// When the expression becomes too large.
    pub(super) fn insert(&self, ast: &mut IdedExpr, constants: &[String]) -> Result<bool, String> {
        let mut has_decimals = false;
        for name in constants {
            if let Some(definition) = self.0.get(name) {
                has_decimals |= definition.has_decimals;
                substitute(ast, name, &definition.body);
            }
        }
        let mut nodes = 0;
        has_decimals |= self.insert_calls(ast, &mut nodes)?;
        if is_deeper_than(ast, DEPTH_MAX) {
            return Err(format!("the expression has more than {DEPTH_MAX} levels of operations"));
        }
        Ok(has_decimals)
    }

    /// Replaces each call of a definition by its body. `nodes` counts the nodes so far. Returns whether one of the
    /// definitions calculates with exact decimals.
    fn insert_calls(&self, node: &mut IdedExpr, nodes: &mut usize) -> Result<bool, String> {
        *nodes += 1;
        if *nodes > NODES_MAX {
            return Err(format!("with its definitions, the expression has more than {NODES_MAX} operations"));
        }

        let mut has_decimals = false;
        for child in children(node) {
            has_decimals |= self.insert_calls(child, nodes)?;
        }

        if let Node::Call(call) = &node.expr
            && call.target.is_none()
            && let Some(definition) = self.0.get(&call.func_name)
            && let Some(parameters) = &definition.parameters
        {
            let mut body = definition.body.clone();
            // In two steps, because an operand may contain the name of another parameter.
            let inner = |parameter: &String| format!("{parameter}@operand");
            for parameter in parameters {
                let renamed = IdedExpr { id: 0, expr: Node::Ident(inner(parameter)) };
                substitute(&mut body, parameter, &renamed);
            }
            for (parameter, operand) in parameters.iter().zip(&call.args) {
                substitute(&mut body, &inner(parameter), operand);
            }

            *nodes += count(&mut body);
            *node = body;
            has_decimals |= definition.has_decimals;
        }
        Ok(has_decimals)
    }
}

fn is_deeper_than(node: &mut IdedExpr, levels: usize) -> bool {
    levels == 0 || children(node).into_iter().any(|child| is_deeper_than(child, levels - 1))
}

fn count(node: &mut IdedExpr) -> usize {
    1 + children(node).into_iter().map(count).sum::<usize>()
}

/// Gives loop variables names that cannot be written, so that they never hide a variable in an operand.
fn rename_loop_variables(node: &mut IdedExpr, definition: &str) {
    for child in children(node) {
        rename_loop_variables(child, definition);
    }
    if let Node::Comprehension(comprehension) = &mut node.expr
        && !comprehension.iter_var.contains('@')
    {
        let new_name = format!("{}@{definition}", comprehension.iter_var);
        let old_name = std::mem::replace(&mut comprehension.iter_var, new_name.clone());
        let renamed = IdedExpr { id: 0, expr: Node::Ident(new_name) };
        let ComprehensionExpr { loop_cond, loop_step, .. } = comprehension.as_mut();
        [loop_cond, loop_step].into_iter().for_each(|part| substitute(part, &old_name, &renamed));
    }
}

fn children(node: &mut IdedExpr) -> Vec<&mut IdedExpr> {
    match &mut node.expr {
        Node::Literal(_) | Node::Ident(_) | Node::Unspecified => Vec::new(),
        Node::Select(select) => vec![&mut select.operand],
        Node::List(list) => list.elements.iter_mut().collect(),
        Node::Map(map) => entries(&mut map.entries),
        Node::Struct(message) => entries(&mut message.entries),
        Node::Call(call) => call.target.iter_mut().map(AsMut::as_mut).chain(&mut call.args).collect(),
        Node::Comprehension(comprehension) => {
            let ComprehensionExpr { iter_range, accu_init, loop_cond, loop_step, result, .. } =
                comprehension.as_mut();
            vec![iter_range, accu_init, loop_cond, loop_step, result]
        }
    }
}

fn entries(entries: &mut [cel::common::ast::IdedEntryExpr]) -> Vec<&mut IdedExpr> {
    entries
        .iter_mut()
        .flat_map(|entry| match &mut entry.expr {
            EntryExpr::MapEntry(entry) => vec![&mut entry.key, &mut entry.value],
            EntryExpr::StructField(field) => vec![&mut field.value],
        })
        .collect()
}
