//! The syntax tree of an expression. The parser has resolved all names in it.

pub(crate) mod definitions;
mod lexer;
mod operation;
pub(crate) mod parser;

pub use crate::values::operators::{Literal, Operator, Relation};

use crate::functions::Function;
use crate::syntax::definitions::{Body, Definition};
use crate::values::pattern::Pattern;
use std::ops::Range;
use std::sync::Arc;

/// An error in an expression, with its position in the source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExprError {
    pub message: String,
    pub at: usize,
    /// The length of the wrong part, in bytes; at least one.
    pub len: usize,
    /// A proposal for a correction.
    pub help: Option<String>,
}

impl ExprError {
    pub(crate) fn new(span: Range<usize>, message: impl Into<String>) -> Self {
        Self { message: message.into(), at: span.start, len: span.len().max(1), help: None }
    }

    pub(crate) fn syntax(span: Range<usize>, reason: &str) -> Self {
        Self::new(span, format!("the expression cannot be parsed: {reason}"))
    }

    pub(crate) fn with_help(self, help: impl Into<String>) -> Self {
        Self { help: Some(help.into()), ..self }
    }
}

#[derive(Clone, Debug)]
pub struct Node {
    pub form: ExprKind,
    /// Its bytes in the source.
    pub span: Range<usize>,
    /// The levels of nodes from here to the deepest leaf, also through definitions.
    pub(crate) depth: usize,
}

#[derive(Clone, Debug)]
pub enum ExprKind {
    Literal(Literal),
    /// An input, a step, or the variable of a `for`.
    Variable(String),
    /// A parameter, or the variable of a loop or a binding: its position among those that are in scope.
    Local(usize),
    /// `a.b`, or `a.?b`.
    Select {
        operand: Box<Node>,
        field: String,
        is_optional: bool,
    },
    /// `has(a.b)`. The operand is the whole selection.
    Has(Box<Node>),
    /// `a[b]`, or `a[?b]`.
    Index {
        operand: Box<Node>,
        index: Box<Node>,
        is_optional: bool,
    },
    List(Vec<Element>),
    Map(Vec<(Node, Element)>),
    Not(Box<Node>),
    Negate(Box<Node>),
    And(Vec<Node>),
    Or(Vec<Node>),
    /// The condition, and the results for true and for false.
    Conditional(Box<[Node; 3]>),
    /// `a + b - c`. A chain is one node, so its length needs no stack.
    Arithmetic(Box<Node>, Vec<Term>),
    Compare(Relation, Box<[Node; 2]>),
    Call(&'static Function, Vec<Node>),
    /// `a.matches('…')` with a literal pattern.
    Matches(Box<Node>, Arc<Pattern>),
    /// `a.get(b, default)`.
    Get(Box<[Node; 3]>),
    /// `a.orValue(b)`, or `a.or(b)` if the result stays optional.
    OrElse {
        operands: Box<[Node; 2]>,
        stays_optional: bool,
    },
    /// A constant or a function of the application, with its arguments.
    Definition(Arc<Definition>, Vec<Node>),
    /// A value, and a body that reads it as a new local.
    Bind(Binding, Box<[Node; 2]>),
    Loop(Box<Loop>),
}

/// An item of a list, or the value of a field.
#[derive(Clone, Debug)]
pub struct Element {
    pub node: Node,
    /// An optional value stands for its content, or for no element.
    pub is_unwrapped: bool,
}

/// An operator of a chain, with its right operand.
#[derive(Clone, Debug)]
pub struct Term {
    pub operator: Operator,
    pub operand: Node,
    /// The source shows that `+` joins strings: one side is a string literal, or a function that gives a string.
    pub(crate) joins: bool,
}

impl Term {
    /// Whether it is a `+` that a release without types may have applied to two amounts as strings.
    fn may_join_amounts(&self) -> bool {
        self.operator == Operator::Add && !self.joins && !self.operand.is_number_literal()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Binding {
    /// `cel.bind(x, value, body)`
    Value,
    /// `optional.optMap(x, body)`
    Content,
    /// `optional.optFlatMap(x, body)`, whose body is optional itself.
    FlatContent,
}

/// `range.macro(x, filter, body)`.
#[derive(Clone, Debug)]
pub struct Loop {
    pub(crate) kind: LoopKind,
    pub(crate) range: Node,
    /// The body has the position or the key, and the value. Otherwise it has the item of a list, or the key of an object.
    pub(crate) has_two_variables: bool,
    pub(crate) filter: Option<Node>,
    pub(crate) body: Node,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LoopKind {
    All,
    Exists,
    ExistsOne,
    Filter,
    Map,
    TransformMap,
    SortBy,
    GroupBy,
}

impl Node {
    pub(crate) fn new(form: ExprKind, span: Range<usize>) -> Self {
        let mut node = Self { form, span, depth: 0 };
        let below = node.children().iter().map(|child| child.depth).max().unwrap_or(0);
        let in_definition =
            if let ExprKind::Definition(definition, _) = &node.form { definition.depth() } else { 0 };
        node.depth = 1 + below.max(in_definition);
        node
    }

    /// The nodes directly below this one, in the order of the source.
    pub fn children(&self) -> Vec<&Self> {
        match &self.form {
            ExprKind::Literal(_) | ExprKind::Variable(_) | ExprKind::Local(_) => Vec::new(),
            ExprKind::Select { operand, .. }
            | ExprKind::Has(operand)
            | ExprKind::Not(operand)
            | ExprKind::Negate(operand)
            | ExprKind::Matches(operand, _) => vec![operand],
            ExprKind::Index { operand, index, .. } => vec![operand, index],
            ExprKind::List(elements) => elements.iter().map(|element| &element.node).collect(),
            ExprKind::Map(entries) => entries.iter().flat_map(|(key, value)| [key, &value.node]).collect(),
            ExprKind::And(nodes)
            | ExprKind::Or(nodes)
            | ExprKind::Call(_, nodes)
            | ExprKind::Definition(_, nodes) => nodes.iter().collect(),
            ExprKind::Conditional(nodes) | ExprKind::Get(nodes) => nodes.iter().collect(),
            ExprKind::Compare(_, nodes)
            | ExprKind::OrElse { operands: nodes, .. }
            | ExprKind::Bind(_, nodes) => nodes.iter().collect(),
            ExprKind::Arithmetic(first, terms) => {
                std::iter::once(&**first).chain(terms.iter().map(|term| &term.operand)).collect()
            }
            ExprKind::Loop(body) => {
                [&body.range].into_iter().chain(&body.filter).chain([&body.body]).collect()
            }
        }
    }

    /// Whether a release without types may have given another value for it, with inputs of unknown type.
    pub fn may_differ_without_types(&self) -> bool {
        let differs = match &self.form {
            ExprKind::Literal(_)
            | ExprKind::Variable(_)
            | ExprKind::Local(_)
            | ExprKind::Select { .. }
            | ExprKind::Has(_)
            | ExprKind::Index { .. }
            | ExprKind::Not(_)
            | ExprKind::Negate(_)
            | ExprKind::And(_)
            | ExprKind::Or(_)
            | ExprKind::Conditional(_)
            | ExprKind::Get(_)
            | ExprKind::OrElse { .. } => false,
            ExprKind::Arithmetic(first, terms) => {
                !first.is_number_literal() && terms.iter().any(Term::may_join_amounts)
            }
            ExprKind::Call(function, _) => !["decimal", "size"].contains(&function.name),
            ExprKind::Definition(definition, _) => matches!(definition.body, Body::Expression(..)),
            ExprKind::List(_)
            | ExprKind::Map(_)
            | ExprKind::Compare(..)
            | ExprKind::Matches(..)
            | ExprKind::Bind(..)
            | ExprKind::Loop(_) => true,
        };

        differs || self.children().into_iter().any(Self::may_differ_without_types)
    }

    const fn is_number_literal(&self) -> bool {
        matches!(self.form, ExprKind::Literal(Literal::Int(_) | Literal::UInt(_) | Literal::Double(_)))
    }

    /// The names in `variable.field.?field`, if the node is nothing else.
    pub fn path(&self) -> Option<Vec<&str>> {
        if let ExprKind::Select { operand, field, .. } = &self.form {
            let mut path = operand.path()?;
            path.push(field);
            return Some(path);
        }
        if let ExprKind::Variable(name) = &self.form { Some(vec![name]) } else { None }
    }

    /// Whether it is a path with a `.?` in it.
    pub fn is_optional_path(&self) -> bool {
        let ExprKind::Select { operand, is_optional, .. } = &self.form else { return false };
        *is_optional || operand.is_optional_path()
    }

    /// The string that it is in the source, or in a constant.
    pub fn as_string_literal(&self) -> Option<&str> {
        if let ExprKind::Definition(definition, _) = &self.form {
            return definition.as_string();
        }
        if let ExprKind::Literal(Literal::String(text)) = &self.form { Some(text) } else { None }
    }

    /// The arguments, if it calls the built-in function with this name.
    pub fn arguments_of(&self, name: &str) -> Option<&[Self]> {
        let ExprKind::Call(function, arguments) = &self.form else { return None };
        (function.name == name).then_some(arguments)
    }

    /// The children whose values can be a part of its own. A condition passes none on.
    pub fn sources(&self) -> Vec<&Self> {
        if let ExprKind::Conditional(parts) = &self.form {
            return parts[1..].iter().collect();
        }
        let is_condition = matches!(
            self.form,
            ExprKind::Has(_)
                | ExprKind::Compare(..)
                | ExprKind::Matches(..)
                | ExprKind::Not(_)
                | ExprKind::And(_)
                | ExprKind::Or(_)
        );
        if is_condition { Vec::new() } else { self.children() }
    }

    /// The body, if it is `list.map(x, body)`.
    pub fn body_of_map(&self) -> Option<&Self> {
        let ExprKind::Loop(parts) = &self.form else { return None };
        (parts.kind == LoopKind::Map).then_some(&parts.body)
    }

    /// The body and the arguments, if it calls a function of the application.
    pub fn as_call_of_definition(&self) -> Option<(&Self, &[Self])> {
        let ExprKind::Definition(definition, arguments) = &self.form else { return None };
        Some((&definition.parsed()?.root, arguments))
    }

    /// Whether the source shows that it is a string, and not a stored amount or time.
    pub(crate) fn is_written_string(&self) -> bool {
        if let ExprKind::Call(function, _) = &self.form {
            return function.gives_string();
        }
        if let ExprKind::Arithmetic(_, terms) = &self.form {
            return terms.last().is_some_and(|term| term.joins);
        }
        matches!(self.form, ExprKind::Literal(Literal::String(_)))
    }
}
