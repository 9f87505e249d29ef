//! Parses an expression by the grammar of CEL. [`names`] resolves its variables, functions and macros on the way.
//!
//! Limits: [`SOURCE_BYTES_MAX`] bytes, [`BRACKETS_MAX`] levels of brackets, and with all definitions that it uses
//! [`DEPTH_MAX`] levels and [`NODES_MAX`] nodes.

mod names;

pub use names::function_names;

use crate::syntax::definitions::Definitions;
use crate::syntax::lexer::{self, Spanned, Token};
use crate::syntax::{Element, ExprError, ExprKind, Literal, Node, Operator, Relation, Term};
use std::collections::BTreeSet;
use std::ops::Range;

/// The longest expression, in bytes.
pub const SOURCE_BYTES_MAX: usize = 4096;
const BRACKETS_MAX: usize = 128;
/// The evaluator and the checker recurse. [`STACK_BYTES`](cloudlysis_machine::STACK_BYTES) is enough for them.
const DEPTH_MAX: usize = 1_100;
/// The checker visits the body of a function at each call, so this bounds its time.
const NODES_MAX: usize = 20_000;

type Parse<T> = Result<T, ExprError>;
/// Makes the node of `!` or `-`.
type Prefix = fn(Box<Node>) -> ExprKind;

/// An expression whose names all exist.
#[derive(Clone, Debug)]
pub struct Parsed {
    pub root: Node,
    /// The variables that it reads.
    pub variables: BTreeSet<String>,
    /// The names of the definitions that it uses, directly or through others.
    pub uses: BTreeSet<String>,
    /// The number of its nodes, with those of the definitions.
    pub(crate) nodes: usize,
}

/// Parses an expression that may read these variables.
pub fn parse(source: &str, variables: &[&str], definitions: &Definitions) -> Parse<Parsed> {
    Parser::new(source, variables, definitions)?.whole()
}

/// Parses the body of a definition.
pub(crate) fn parse_body(source: &str, parameters: &[String], definitions: &Definitions) -> Parse<Parsed> {
    let mut parser = Parser::new(source, &[], definitions)?;
    parser.locals.extend(parameters.iter().map(String::as_str));
    parser.whole()
}

struct Parser<'s> {
    source: &'s str,
    tokens: Vec<Spanned<'s>>,
    next: usize,
    known: &'s [&'s str],
    definitions: &'s Definitions,
    /// The parameters, and the variables of the loops around the current token.
    locals: Vec<&'s str>,
    brackets: usize,
    nodes: usize,
    variables: BTreeSet<String>,
    uses: BTreeSet<String>,
}

impl<'s> Parser<'s> {
    fn new(source: &'s str, known: &'s [&'s str], definitions: &'s Definitions) -> Parse<Self> {
        let bytes = source.len();
        if source.trim().is_empty() {
            return Err(ExprError::new(0..bytes, "the expression is empty"));
        }
        if bytes > SOURCE_BYTES_MAX {
            let message = format!("the expression has {bytes} bytes; at most {SOURCE_BYTES_MAX} are allowed");
            return Err(ExprError::new(0..bytes, message));
        }

        Ok(Self {
            source,
            tokens: lexer::tokens(source)?,
            next: 0,
            known,
            definitions,
            locals: Vec::new(),
            brackets: 0,
            nodes: 0,
            variables: BTreeSet::new(),
            uses: BTreeSet::new(),
        })
    }

    fn whole(mut self) -> Parse<Parsed> {
        let root = self.expression()?;
        if *self.peek(0) != Token::End {
            return Err(self.unexpected("an operator"));
        }
        Ok(Parsed { root, variables: self.variables, uses: self.uses, nodes: self.nodes })
    }

    /// The token after so many others.
    fn peek(&self, skipped: usize) -> &Token<'s> {
        self.tokens.get(self.next + skipped).map_or(&Token::End, |(token, _)| token)
    }

    /// The position of the next token.
    fn span(&self) -> Range<usize> {
        self.tokens.get(self.next).map_or(0..0, |(_, span)| span.clone())
    }

    /// From `start` to the end of the last token that was consumed.
    fn span_from(&self, start: usize) -> Range<usize> {
        let last = self.next.checked_sub(1).and_then(|last| self.tokens.get(last));
        start..last.map_or(start, |(_, span)| span.end)
    }

    fn eat(&mut self, symbol: &'static str) -> bool {
        let is_there = *self.peek(0) == Token::Symbol(symbol);
        if is_there {
            self.next += 1;
        }
        is_there
    }

    fn expect(&mut self, symbol: &'static str) -> Parse<()> {
        if self.eat(symbol) { Ok(()) } else { Err(self.unexpected(&format!("`{symbol}`"))) }
    }

    fn unexpected(&self, expected: &str) -> ExprError {
        let reason = if *self.peek(0) == Token::End {
            format!("{expected} is missing at its end")
        } else {
            format!("expected {expected}, found `{}`", &self.source[self.span()])
        };
        ExprError::syntax(self.span(), &reason)
    }

    /// A node that begins at `start`, and ends with the last token.
    fn node(&mut self, form: ExprKind, start: usize) -> Parse<Node> {
        let node = Node::new(form, self.span_from(start));
        self.nodes += 1;

        let whole = 0..self.source.len();
        if node.depth > DEPTH_MAX {
            return Err(ExprError::new(
                whole,
                format!("the expression has more than {DEPTH_MAX} levels of operations"),
            ));
        }
        if self.nodes > NODES_MAX {
            let message =
                format!("with its definitions, the expression has more than {NODES_MAX} operations");
            return Err(ExprError::new(whole, message));
        }
        Ok(node)
    }

    fn expression(&mut self) -> Parse<Node> {
        if self.brackets > BRACKETS_MAX {
            return Err(ExprError::syntax(
                self.span(),
                &format!("it has more than {BRACKETS_MAX} levels of brackets"),
            ));
        }
        self.brackets += 1;

        // In `a ? b : c ? d : e`, the second condition belongs to the last branch of the first.
        let mut branches = Vec::new();
        let mut last = self.disjunction()?;
        while self.eat("?") {
            let then = self.disjunction()?;
            self.expect(":")?;
            branches.push((last, then));
            last = self.disjunction()?;
        }
        while let Some((condition, then)) = branches.pop() {
            let start = condition.span.start;
            last = self.node(ExprKind::Conditional(Box::new([condition, then, last])), start)?;
        }

        self.brackets -= 1;
        Ok(last)
    }

    fn disjunction(&mut self) -> Parse<Node> {
        self.logical("||", Self::conjunction, ExprKind::Or)
    }

    fn conjunction(&mut self) -> Parse<Node> {
        self.logical("&&", Self::relation, ExprKind::And)
    }

    fn logical(
        &mut self,
        symbol: &'static str,
        operand: fn(&mut Self) -> Parse<Node>,
        form: fn(Vec<Node>) -> ExprKind,
    ) -> Parse<Node> {
        let start = self.span().start;
        let first = operand(self)?;
        if *self.peek(0) != Token::Symbol(symbol) {
            return Ok(first);
        }

        let mut operands = vec![first];
        while self.eat(symbol) {
            operands.push(operand(self)?);
        }
        self.node(form(operands), start)
    }

    fn relation(&mut self) -> Parse<Node> {
        let start = self.span().start;
        let mut left = self.sum()?;
        while let Some(relation) = Relation::ALL.into_iter().find(|relation| self.eat(relation.sign())) {
            let right = self.sum()?;
            left = self.node(ExprKind::Compare(relation, Box::new([left, right])), start)?;
        }
        Ok(left)
    }

    fn sum(&mut self) -> Parse<Node> {
        self.chain(&[Operator::Add, Operator::Subtract], Self::product)
    }

    fn product(&mut self) -> Parse<Node> {
        self.chain(&[Operator::Multiply, Operator::Divide, Operator::Remainder], Self::unary)
    }

    fn chain(&mut self, operators: &[Operator], operand: fn(&mut Self) -> Parse<Node>) -> Parse<Node> {
        let start = self.span().start;
        let first = operand(self)?;

        let mut joins = first.is_written_string();
        let mut terms = Vec::new();
        while let Some(operator) = operators.iter().copied().find(|operator| self.eat(operator.sign())) {
            let operand = operand(self)?;
            joins = operator == Operator::Add && (joins || operand.is_written_string());
            terms.push(Term { operator, operand, joins });
        }

        if terms.is_empty() {
            Ok(first)
        } else {
            self.node(ExprKind::Arithmetic(Box::new(first), terms), start)
        }
    }

    fn unary(&mut self) -> Parse<Node> {
        let mut prefixes: Vec<(Prefix, usize)> = Vec::new();
        while !self.is_at_negative_number() {
            let start = self.span().start;
            if self.eat("!") {
                prefixes.push((ExprKind::Not, start));
            } else if self.eat("-") {
                prefixes.push((ExprKind::Negate, start));
            } else {
                break;
            }
        }

        let mut node = self.member()?;
        while let Some((form, start)) = prefixes.pop() {
            node = self.node(form(Box::new(node)), start)?;
        }
        Ok(node)
    }

    /// The sign belongs to the number: `-2.5.round(0, 'floor')` is -3.
    fn is_at_negative_number(&self) -> bool {
        let is_number = matches!(self.peek(1), Token::Integer(_) | Token::Literal(Literal::Double(_)));
        *self.peek(0) == Token::Symbol("-") && is_number
    }

    /// A primary expression with its fields, methods and indexes.
    fn member(&mut self) -> Parse<Node> {
        let start = self.span().start;
        let mut node = self.primary()?;
        loop {
            let form = if self.eat(".") {
                self.after_dot(node)?
            } else if self.eat("[") {
                let is_optional = self.eat("?");
                let index = self.expression()?;
                self.expect("]")?;
                ExprKind::Index { operand: Box::new(node), index: Box::new(index), is_optional }
            } else {
                return Ok(node);
            };
            node = self.node(form, start)?;
        }
    }

    fn after_dot(&mut self, operand: Node) -> Parse<ExprKind> {
        let is_optional = self.eat("?");
        let span = self.span();
        let (Token::Name(name) | Token::QuotedName(name)) = *self.peek(0) else {
            return Err(self.unexpected("the name of a field"));
        };
        self.next += 1;

        if !is_optional && self.eat("(") {
            return self.method(operand, name, span);
        }
        Ok(ExprKind::Select { operand: Box::new(operand), field: name.to_owned(), is_optional })
    }

    fn primary(&mut self) -> Parse<Node> {
        let start = self.span().start;
        if self.eat("(") {
            let inner = self.expression()?;
            self.expect(")")?;
            return Ok(inner);
        }

        let form = if self.eat("[") {
            ExprKind::List(self.separated("]", Self::item)?)
        } else if self.eat("{") {
            ExprKind::Map(self.separated("}", Self::entry)?)
        } else {
            self.atom()?
        };
        self.node(form, start)
    }

    /// A literal, or what begins with a name.
    fn atom(&mut self) -> Parse<ExprKind> {
        let is_negative = self.eat("-");
        let span = self.span();
        let literal = match self.peek(0).clone() {
            Token::Integer(magnitude) => {
                let value = if is_negative { -i128::from(magnitude) } else { i128::from(magnitude) };
                let too_large = |_| ExprError::syntax(span, "the number does not fit into 64 bits");
                Literal::Int(i64::try_from(value).map_err(too_large)?)
            }
            Token::Literal(Literal::Double(magnitude)) if is_negative => Literal::Double(-magnitude),
            Token::Literal(literal) => literal,
            Token::Name(name) => {
                self.next += 1;
                return self.named(name, span);
            }
            Token::QuotedName(_) | Token::Symbol(_) | Token::End => return Err(self.unexpected("a value")),
        };

        self.next += 1;
        Ok(ExprKind::Literal(literal))
    }

    fn item(&mut self) -> Parse<Element> {
        let is_unwrapped = self.eat("?");
        Ok(Element { node: self.expression()?, is_unwrapped })
    }

    fn entry(&mut self) -> Parse<(Node, Element)> {
        let is_marked = self.eat("?");
        let key = self.expression()?;
        self.expect(":")?;
        let node = self.expression()?;

        // `{'a': x.?a}` means `{?'a': x.?a}`. Only an optional that is created on the spot stays one, as in CEL.
        let creates_optional =
            matches!(&node.form, ExprKind::Call(function, _) if function.name.starts_with("optional."));
        Ok((key, Element { node, is_unwrapped: is_marked || !creates_optional }))
    }

    /// Parts with commas between them, and the closing bracket.
    fn separated<T>(&mut self, closing: &'static str, part: fn(&mut Self) -> Parse<T>) -> Parse<Vec<T>> {
        let mut parts = Vec::new();
        while !self.eat(closing) {
            parts.push(part(self)?);
            if !self.eat(",") {
                self.expect(closing)?;
                break;
            }
        }
        Ok(parts)
    }
}
