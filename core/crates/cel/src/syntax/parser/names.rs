//! Resolves the names in an expression: variables, constants, types, functions and macros.
//!
//! The innermost name wins: that of a loop, then a variable, then a definition of the application, then the language's own.
//! So a new function of the language never changes the meaning of an application.

use super::{Parse, Parser};
use crate::functions::{self, FUNCTIONS};
use crate::suggest::closest;
use crate::syntax::definitions::Definition;
use crate::syntax::lexer::Token;
use crate::syntax::{Binding, ExprError, ExprKind, Literal, Loop, LoopKind, Node};
use crate::values::pattern::Pattern;
use crate::values::types::{Kind, Type};
use std::ops::Range;
use std::sync::Arc;

/// Functions for the present time in other languages.
const CLOCKS: [&str; 5] = ["currentTime", "now", "time", "timeNow", "today"];
const NAMESPACES: [&str; 7] = ["base64", "cel", "lists", "math", "optional", "sets", "strings"];

/// The number of variables of a loop.
#[derive(Clone, Copy)]
enum Arity {
    One,
    Two,
    OneOrTwo,
}

/// The name of each loop, its kind, and its variables.
const LOOPS: [(&str, LoopKind, Arity); 10] = [
    ("all", LoopKind::All, Arity::OneOrTwo),
    ("exists", LoopKind::Exists, Arity::OneOrTwo),
    ("exists_one", LoopKind::ExistsOne, Arity::OneOrTwo),
    ("existsOne", LoopKind::ExistsOne, Arity::OneOrTwo),
    ("filter", LoopKind::Filter, Arity::One),
    ("groupBy", LoopKind::GroupBy, Arity::One),
    ("map", LoopKind::Map, Arity::One),
    ("sortBy", LoopKind::SortBy, Arity::One),
    ("transformList", LoopKind::Map, Arity::Two),
    ("transformMap", LoopKind::TransformMap, Arity::Two),
];

impl<'s> Parser<'s> {
    /// What begins with this name, which is consumed already.
    pub(super) fn named(&mut self, name: &'s str, span: Range<usize>) -> Parse<ExprKind> {
        if self.eat("(") {
            return self.function(name, span);
        }
        if *self.peek(0) == Token::Symbol("{") {
            return Err(ExprError::new(span, "message literals are not supported"));
        }
        if let Some(qualified) = self.qualified_function(name) {
            self.next += 3;
            return self.function(&qualified, span.start..span.start + qualified.len());
        }
        self.variable(name).ok_or_else(|| self.unknown_variable(name, span))
    }

    /// The whole name, if the next tokens make a call such as `math.ceil(`.
    fn qualified_function(&self, namespace: &str) -> Option<String> {
        let (Token::Symbol("."), Token::Name(name), Token::Symbol("(")) =
            (self.peek(0), self.peek(1), self.peek(2))
        else {
            return None;
        };

        let qualified = format!("{namespace}.{name}");
        let exists = qualified == "cel.bind" || functions::find(&qualified).is_some();
        let is_variable = self.locals.contains(&namespace)
            || self.known.contains(&namespace)
            || self.definitions.constant(namespace).is_some();
        (exists || (NAMESPACES.contains(&namespace) && !is_variable)).then_some(qualified)
    }

    fn variable(&mut self, name: &str) -> Option<ExprKind> {
        if let Some(position) = self.locals.iter().rposition(|local| *local == name) {
            return Some(ExprKind::Local(position));
        }
        if self.known.contains(&name) {
            self.variables.insert(name.to_owned());
            return Some(ExprKind::Variable(name.to_owned()));
        }
        if let Some(constant) = self.definitions.constant(name) {
            return Some(self.use_definition(constant, Vec::new()));
        }

        let kind = self.protobuf_type(name).or_else(|| Kind::named(name))?;
        Some(ExprKind::Literal(Literal::Type(kind.name())))
    }

    /// The names that CEL has for the types of timestamps and durations.
    fn protobuf_type(&mut self, first: &str) -> Option<Kind> {
        let kind = match (first, self.peek(1), self.peek(3)) {
            ("google", Token::Name("protobuf"), Token::Name("Timestamp")) => Kind::Timestamp,
            ("google", Token::Name("protobuf"), Token::Name("Duration")) => Kind::Duration,
            _ => return None,
        };
        self.next += 4;
        Some(kind)
    }

    fn unknown_variable(&self, name: &str, span: Range<usize>) -> ExprError {
        let visible = self.known.iter().chain(&self.locals).copied().chain(self.definitions.names());
        let help = match closest(name, visible) {
            Some(close) => format!("did you mean `{close}`?"),
            None if self.known.is_empty() => {
                "a definition can use only its parameters and other definitions".to_owned()
            }
            None => format!("available here: {}", self.known.join(", ")),
        };
        ExprError::new(span, format!("unknown variable `{name}`")).with_help(help)
    }

    fn use_definition(&mut self, definition: &Arc<Definition>, arguments: Vec<Node>) -> ExprKind {
        self.uses.insert(definition.name.clone());
        self.uses.extend(definition.uses().cloned());
        self.nodes += definition.nodes();
        ExprKind::Definition(Arc::clone(definition), arguments)
    }

    /// A call without a receiver, after its `(`.
    fn function(&mut self, name: &str, span: Range<usize>) -> Parse<ExprKind> {
        if name == "cel.bind" {
            let variable = self.declaration()?;
            let value = self.expression()?;
            self.expect(",")?;
            return self.binding(Binding::Value, variable, value);
        }

        let arguments = self.separated(")", Self::expression)?;
        let Some((definition, expected)) = self.definitions.function(name) else {
            return self.builtin(name, arguments, span);
        };
        if arguments.len() != expected {
            return Err(ExprError::new(
                span,
                functions::wrong_count(name, expected..=expected, arguments.len()),
            ));
        }
        Ok(self.use_definition(definition, arguments))
    }

    /// A call with a receiver, after its `(`.
    pub(super) fn method(&mut self, receiver: Node, name: &str, span: Range<usize>) -> Parse<ExprKind> {
        if let Some((_, kind, arity)) = LOOPS.into_iter().find(|(known, ..)| *known == name) {
            return self.repetition(kind, arity, receiver);
        }
        if let "optMap" | "optFlatMap" = name {
            let binding = if name == "optMap" { Binding::Content } else { Binding::FlatContent };
            let variable = self.declaration()?;
            return self.binding(binding, variable, receiver);
        }

        let mut arguments = self.separated(")", Self::expression)?;
        arguments.insert(0, receiver);
        self.builtin(name, arguments, span)
    }

    /// A function of the language. A receiver is its first argument.
    fn builtin(&self, name: &str, mut arguments: Vec<Node>, span: Range<usize>) -> Parse<ExprKind> {
        match (name, arguments.as_slice()) {
            ("has", [Node { form: ExprKind::Select { .. }, .. }]) => {
                Ok(ExprKind::Has(Box::new(arguments.remove(0))))
            }
            ("has", _) => Err(ExprError::new(span, "`has` needs a field, as in `has(state.note)`")),
            ("get", _) => Ok(ExprKind::Get(exactly(name, arguments, span)?)),
            ("or" | "orValue", _) => Ok(ExprKind::OrElse {
                operands: exactly(name, arguments, span)?,
                stays_optional: name == "or",
            }),
            ("matches", [_, pattern]) if pattern.as_string_literal().is_some() => {
                let compiled = Pattern::compile(pattern.as_string_literal().unwrap_or_default());
                let compiled = compiled.map_err(|message| ExprError::new(pattern.span.clone(), message))?;
                Ok(ExprKind::Matches(Box::new(arguments.remove(0)), Arc::new(compiled)))
            }
            _ => {
                let function = functions::find(name).ok_or_else(|| self.unknown_function(name, span))?;
                Ok(ExprKind::Call(function, arguments))
            }
        }
    }

    fn unknown_function(&self, name: &str, span: Range<usize>) -> ExprError {
        let builtin = FUNCTIONS.iter().map(|function| function.name).chain(functions::FORMS);
        let names = builtin.chain(LOOPS.map(|(name, ..)| name)).chain(self.definitions.names());
        let help = match closest(name, names) {
            _ if CLOCKS.contains(&name) => {
                "there is no clock: use `command.timestamp` or `event.timestamp`".to_owned()
            }
            Some(close) if close == name => {
                format!("write `{name}(x)` for a definition, and `x.{name}(…)` for a loop")
            }
            Some(close) => format!("did you mean `{close}`?"),
            None => "`docs/reference/expressions.md` lists all functions".to_owned(),
        };
        ExprError::new(span, format!("unknown function `{name}`")).with_help(help)
    }

    /// The name of a new variable, and the comma after it.
    fn declaration(&mut self) -> Parse<&'s str> {
        let Token::Name(name) = *self.peek(0) else { return Err(self.unexpected("the name of a variable")) };
        self.next += 1;
        self.expect(",")?;
        Ok(name)
    }

    /// The body of a binding, and the `)` after it.
    fn binding(&mut self, binding: Binding, variable: &'s str, value: Node) -> Parse<ExprKind> {
        self.locals.push(variable);
        let body = self.expression()?;
        self.locals.pop();

        self.expect(")")?;
        Ok(ExprKind::Bind(binding, Box::new([value, body])))
    }

    /// The arguments of a loop, and the `)` after them.
    fn repetition(&mut self, kind: LoopKind, arity: Arity, range: Node) -> Parse<ExprKind> {
        let outer = self.locals.len();
        let first = self.declaration()?;
        self.locals.push(first);

        let has_two_variables = match arity {
            Arity::One => false,
            Arity::Two => true,
            Arity::OneOrTwo => *self.peek(1) == Token::Symbol(","),
        };
        if has_two_variables {
            let second = self.declaration()?;
            self.locals.push(second);
        }

        let mut filter = None;
        let mut body = self.expression()?;
        if matches!(kind, LoopKind::Map | LoopKind::TransformMap) && self.eat(",") {
            filter = Some(std::mem::replace(&mut body, self.expression()?));
        }
        self.locals.truncate(outer);

        self.expect(")")?;
        Ok(ExprKind::Loop(Box::new(Loop { kind, range, has_two_variables, filter, body })))
    }
}

fn exactly<const N: usize>(name: &str, arguments: Vec<Node>, span: Range<usize>) -> Parse<Box<[Node; N]>> {
    let count = arguments.len();
    arguments.try_into().map_err(|_| ExprError::new(span, functions::wrong_count(name, N..=N, count)))
}

/// The built-in functions and loops. With a receiver, only those that can follow a value of its type and a dot.
#[must_use]
pub fn function_names(receiver: Option<&Type>) -> Vec<&'static str> {
    let Some(receiver) = receiver else {
        return FUNCTIONS.iter().map(|function| function.name).chain(["has", "cel.bind"]).collect();
    };

    let methods = FUNCTIONS
        .iter()
        .filter(|function| !function.name.contains('.') && function.parameter(0).admits(receiver));
    let mut names = Vec::from_iter(methods.map(|function| function.name));
    if receiver.has(Kind::List) || receiver.has(Kind::Map) {
        names.extend(LOOPS.map(|(name, ..)| name));
        names.push("get");
    }
    if receiver.has(Kind::Optional) {
        names.extend(["optFlatMap", "optMap", "or", "orValue"]);
    }
    names
}
