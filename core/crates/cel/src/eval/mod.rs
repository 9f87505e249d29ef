//! Evaluates a syntax tree.
//!
//! As in CEL, `&&` and `||` hide the fault of one operand if another one decides the result. The arguments of a definition
//! are evaluated once, and the fault of one counts only if the body reads it.

mod loops;

use crate::functions::Function;
use crate::syntax::definitions::{Body, Definition};
use crate::syntax::{Binding, Element, ExprKind, Literal, Node, Operator, Relation, Term};
use crate::values::arithmetic::{calculate, negate};
use crate::values::compare;
use crate::values::fault::{Fault, Outcome};
use crate::values::message::{Message, Quoting, shortened};
use crate::values::meter::Meter;
use crate::values::pattern::Pattern;
use crate::values::shape::{Shape, Shapes, UNKNOWN};
use crate::values::value::Value;
use cloudlysis_machine::calendar::Zones;
use serde_json::Value as Json;

/// The gas for a fault that is hidden. To write its message takes longer than most operations.
const HIDDEN_FAULT_GAS: usize = 24;

/// Evaluates expressions over the same inputs, with one budget.
pub struct Evaluator<'a> {
    inputs: &'a [(&'a str, &'a Json)],
    shapes: &'a Shapes,
    zones: &'a Zones,
    /// Further variables: steps, and those of `for`.
    pub named: Vec<(&'a str, Value<'a>)>,
    pub(crate) locals: Vec<Outcome<Value<'a>>>,
    /// The position of the first local of the definition that is being evaluated.
    frame: usize,
    pub meter: Meter,
}

impl<'a> Evaluator<'a> {
    pub const fn new(
        inputs: &'a [(&'a str, &'a Json)],
        shapes: &'a Shapes,
        zones: &'a Zones,
        meter: Meter,
    ) -> Self {
        Self { inputs, shapes, zones, named: Vec::new(), locals: Vec::new(), frame: 0, meter }
    }

    pub fn eval(&mut self, node: &'a Node) -> Outcome<Value<'a>> {
        self.meter.charge(1)?;

        match &node.form {
            ExprKind::Literal(literal) => self.literal(literal),
            ExprKind::Variable(name) => self.variable(name),
            ExprKind::Local(position) => self.local(*position),
            ExprKind::Select { operand, field, is_optional } => {
                let operand = self.eval(operand)?;
                self.select(operand, field, *is_optional)
            }
            ExprKind::Has(selection) => Ok(Value::Bool(self.find(selection)?.is_some())),
            ExprKind::Index { operand, index, is_optional } => self.index(operand, index, *is_optional),
            ExprKind::List(elements) => self.list(elements),
            ExprKind::Map(entries) => self.map(entries),
            ExprKind::Not(operand) => Ok(Value::Bool(!self.condition(operand)?)),
            ExprKind::Negate(operand) => negate(&self.eval(operand)?, &mut self.meter),
            ExprKind::And(operands) => self.until(false, operands),
            ExprKind::Or(operands) => self.until(true, operands),
            ExprKind::Conditional(parts) => self.conditional(parts),
            ExprKind::Arithmetic(first, terms) => self.chain(first, terms),
            ExprKind::Compare(relation, operands) => self.compare(*relation, operands).map(Value::Bool),
            ExprKind::Call(function, arguments) => self.call(function, arguments),
            ExprKind::Matches(operand, pattern) => self.matches(operand, pattern).map(Value::Bool),
            ExprKind::Get(operands) => self.get(operands),
            ExprKind::OrElse { operands, stays_optional } => self.or_else(operands, *stays_optional),
            ExprKind::Definition(definition, arguments) => self.definition(definition, arguments),
            ExprKind::Bind(binding, operands) => self.bind(*binding, operands),
            ExprKind::Loop(repetition) => self.repeat(repetition),
        }
    }

    fn matches(&mut self, operand: &'a Node, pattern: &Pattern) -> Outcome<bool> {
        let operand = self.eval(operand)?;
        let text =
            operand.as_str().ok_or_else(|| Fault::expected("a string", &operand).in_function("matches"))?;
        pattern.is_match(text, &mut self.meter)
    }

    pub fn condition(&mut self, node: &'a Node) -> Outcome<bool> {
        self.eval(node)?.as_condition()
    }

    /// A string literal in one branch is a default for the field in the other, as in `has(x.fee) ? x.fee : '0'`.
    fn conditional(&mut self, [condition, then, otherwise]: &'a [Node; 3]) -> Outcome<Value<'a>> {
        let [taken, other] = if self.condition(condition)? { [then, otherwise] } else { [otherwise, then] };
        if taken.as_string_literal().is_some() {
            self.default(taken, self.shape_of(other))
        } else {
            self.eval(taken)
        }
    }

    fn literal(&mut self, literal: &'a Literal) -> Outcome<Value<'a>> {
        if let Literal::Bytes(bytes) = literal {
            self.meter.copy(bytes.len())?;
        }
        Ok(Value::of_literal(literal))
    }

    fn variable(&mut self, name: &str) -> Outcome<Value<'a>> {
        if let Some((_, json)) = self.inputs.iter().find(|(known, _)| *known == name) {
            return Ok(Value::of_json(json, self.shapes.get(name).unwrap_or(&UNKNOWN)));
        }

        self.meter.charge(self.named.len() / 8)?;
        let named = self.named.iter().rev().find(|(known, _)| *known == name);
        named
            .map(|(_, value)| value.clone())
            .ok_or_else(|| Fault::of_value(Message::plain(format!("`{name}` has no value here"))))
    }

    fn local(&self, position: usize) -> Outcome<Value<'a>> {
        self.locals[self.frame + position].clone()
    }

    fn select(&mut self, operand: Value<'a>, name: &str, is_optional: bool) -> Outcome<Value<'a>> {
        if is_optional || matches!(operand, Value::Optional(_)) {
            let found = self.field(operand.content(), name)?;
            return Value::optional(found, &mut self.meter);
        }
        if matches!(operand, Value::Null) {
            return Err(Fault::of_value(Message::plain(format!(
                "the field `{name}` is read from null; `x.?{name}` allows that"
            ))));
        }

        let missing = || format!("there is no field `{name}`; test for it with `has(x.{name})`");
        self.field(Some(operand), name)?.ok_or_else(|| Fault::of_value(Message::plain(missing())))
    }

    /// The value of a field; `None` if it is missing, or if there is no object.
    fn field(&mut self, operand: Option<Value<'a>>, name: &str) -> Outcome<Option<Value<'a>>> {
        match operand {
            None | Some(Value::Null) => Ok(None),
            Some(Value::Map(map)) => {
                self.meter.charge(1 + map.search_gas(name.len()))?;
                Ok(map.field(name))
            }
            Some(other) => Err(Fault::of_type(Message::plain(format!(
                "{} has no field `{name}`",
                other.kind().described()
            )))),
        }
    }

    /// The value of a selection; `None` if any field on its way is missing.
    fn find(&mut self, node: &'a Node) -> Outcome<Option<Value<'a>>> {
        let ExprKind::Select { operand, field, .. } = &node.form else { return self.eval(node).map(Some) };
        self.meter.charge(1)?;

        let operand = self.find(operand)?.and_then(Value::content);
        self.field(operand, field)
    }

    fn index(&mut self, operand: &'a Node, index: &'a Node, is_optional: bool) -> Outcome<Value<'a>> {
        let operand = self.eval(operand)?;
        let index = self.eval(index)?;
        if is_optional || matches!(operand, Value::Optional(_)) {
            let found = self.element(operand.content().unwrap_or(Value::Null), &index)?;
            return Value::optional(found, &mut self.meter);
        }

        let found = self.element(operand.clone(), &index)?;
        found.ok_or_else(|| no_element(&operand, &index))
    }

    /// The item at a position, or the value for a key; `None` if there is none, or if the container is null.
    fn element(&mut self, container: Value<'a>, index: &Value<'a>) -> Outcome<Option<Value<'a>>> {
        if let Value::List(list) = &container {
            let position = index.as_integer().ok_or_else(|| not_a_position(index))?;
            return Ok(usize::try_from(position).ok().and_then(|position| list.get(position)));
        }
        if let Value::Map(map) = &container {
            let key =
                if matches!(index, Value::Double(_)) { index.clone() } else { index.clone().into_key()? };
            self.meter.charge(1 + map.search_gas(key.as_str().map_or(0, str::len)))?;
            return Ok(map.get(&key));
        }
        if matches!(container, Value::Null) {
            Ok(None)
        } else {
            Err(Fault::expected("a list or an object", &container))
        }
    }

    fn unwrapped(&mut self, element: &'a Element) -> Outcome<Option<Value<'a>>> {
        let value = self.eval(&element.node)?;
        Ok(if element.is_unwrapped { value.content() } else { Some(value) })
    }

    fn list(&mut self, elements: &'a [Element]) -> Outcome<Value<'a>> {
        let mut items = Vec::with_capacity(elements.len());
        for element in elements {
            items.extend(self.unwrapped(element)?);
        }
        Value::list(items, &mut self.meter)
    }

    fn map(&mut self, entries: &'a [(Node, Element)]) -> Outcome<Value<'a>> {
        let mut fields = Vec::with_capacity(entries.len());
        for (key, element) in entries {
            let key = self.eval(key)?.into_key()?;
            fields.extend(self.unwrapped(element)?.map(|value| (key, value)));
        }
        Value::map(fields, &mut self.meter)
    }

    /// Evaluates conditions until one gives `decisive`.
    fn until(&mut self, decisive: bool, operands: &'a [Node]) -> Outcome<Value<'a>> {
        let mut first_fault = None;
        for operand in operands {
            let outcome = self.condition(operand);
            if self.defer(outcome, &mut first_fault)? == Some(decisive) {
                return Ok(Value::Bool(decisive));
            }
        }
        first_fault.map_or(Ok(Value::Bool(!decisive)), Err)
    }

    /// Keeps the first fault for later, because another operand may still decide the result.
    pub(crate) fn defer(
        &mut self,
        outcome: Outcome<bool>,
        first_fault: &mut Option<Fault>,
    ) -> Outcome<Option<bool>> {
        match self.hide(outcome)? {
            Ok(value) => Ok(Some(value)),
            Err(fault) => {
                first_fault.get_or_insert(fault);
                Ok(None)
            }
        }
    }

    /// Takes the gas for a fault that may be hidden. Nothing hides the end of the gas.
    fn hide<T>(&mut self, outcome: Outcome<T>) -> Outcome<Outcome<T>> {
        match &outcome {
            Ok(_) => {}
            Err(Fault::OutOfGas) => return Err(Fault::OutOfGas),
            Err(Fault::Type(message) | Fault::Value(message)) => {
                self.meter.charge(HIDDEN_FAULT_GAS + message.text(Quoting::Shown).len() / 8)?
            }
        }
        Ok(outcome)
    }

    fn chain(&mut self, first: &'a Node, terms: &'a [Term]) -> Outcome<Value<'a>> {
        let mut result = self.eval(first)?;
        for term in terms {
            let operand = self.eval(&term.operand)?;
            result = self.apply(&result, term, &operand)?;
        }
        Ok(result)
    }

    /// Applies the operator of a term. `right` is the value of its operand.
    fn apply(&mut self, left: &Value<'a>, term: &Term, right: &Value<'a>) -> Outcome<Value<'a>> {
        // A division by zero is an error. But `1.0 / 0.0` is how CEL writes infinity, and `0.0 / 0.0` NaN.
        if let (
            Operator::Divide,
            Value::Double(dividend),
            ExprKind::Literal(Literal::Double(divisor @ 0.0)),
        ) = (term.operator, left, &term.operand.form)
        {
            return Ok(Value::Double(dividend / divisor));
        }
        calculate(term.operator, term.joins, [left, right], &mut self.meter)
    }

    fn compare(&mut self, relation: Relation, operands: &'a [Node; 2]) -> Outcome<bool> {
        let [left, right] = operands;
        let mut values = [self.eval(left)?, self.eval(right)?];

        // `x.?note == null` asks whether there is no note.
        if operands.iter().any(|operand| matches!(operand.form, ExprKind::Literal(Literal::Null))) {
            values = values.map(|value| value.content().unwrap_or(Value::Null));
        }
        compare::holds(relation, &values[0], &values[1], &mut self.meter)
    }

    fn call(&mut self, function: &'static Function, arguments: &'a [Node]) -> Outcome<Value<'a>> {
        self.meter.charge(1)?;

        let mut values = Vec::with_capacity(arguments.len());
        for argument in arguments {
            values.push(self.eval(argument)?);
        }
        function.call(&values, self.zones, &mut self.meter)
    }

    fn get(&mut self, [container, index, default]: &'a [Node; 3]) -> Outcome<Value<'a>> {
        let value = self.eval(container)?.content().unwrap_or(Value::Null);
        let key = self.eval(index)?;
        if let Some(found) = self.element(value, &key).map_err(|fault| fault.in_function("get"))? {
            return Ok(found);
        }

        let shape = self.shape_of(container).field(key.as_str().unwrap_or_default());
        self.default(default, shape)
    }

    fn or_else(&mut self, [optional, default]: &'a [Node; 2], stays_optional: bool) -> Outcome<Value<'a>> {
        match (self.eval(optional)?, stays_optional) {
            (value @ Value::Optional(Some(_)), true) => Ok(value),
            (Value::Optional(Some(content)), false) => Ok((*content).clone()),
            (Value::Optional(None), true) => self.eval(default),
            (Value::Optional(None), false) => self.default(default, self.shape_of(optional)),
            (other, _) => {
                let name = if stays_optional { "or" } else { "orValue" };
                Err(Fault::expected("an optional such as `x.?field`", &other).in_function(name))
            }
        }
    }

    /// Evaluates a default. A string has the type of the field for which it stands: `view.?total.orValue('0.00')` is a decimal.
    fn default(&mut self, node: &'a Node, shape: &Shape) -> Outcome<Value<'a>> {
        // Finding the shape may have searched the steps.
        self.meter.charge(self.named.len() / 8)?;

        let value = self.eval(node)?;
        match value.as_text().filter(|_| shape.is_typed_string()) {
            Some(text) => Ok(Value::String(text.clone().with_origin(shape.origin()))),
            None => Ok(value),
        }
    }

    /// The shape of the input that a node reads.
    fn shape_of(&self, node: &Node) -> &'a Shape {
        if let ExprKind::Select { operand, field, .. } = &node.form {
            return self.shape_of(operand).field(field);
        }
        if let ExprKind::Index { operand, index, .. } = &node.form {
            let container = self.shape_of(operand);
            let is_list = matches!(container, Shape::List(_));
            return if is_list {
                container.item()
            } else {
                container.field(index.as_string_literal().unwrap_or_default())
            };
        }
        if let ExprKind::Local(position) = &node.form {
            return self.locals[self.frame + position].as_ref().map_or(&UNKNOWN, Value::input_shape);
        }

        let ExprKind::Variable(name) = &node.form else { return &UNKNOWN };
        let of_step =
            || self.named.iter().rev().find(|(known, _)| known == name).map(|(_, value)| value.input_shape());
        self.shapes.get(name).or_else(of_step).unwrap_or(&UNKNOWN)
    }

    fn definition(&mut self, definition: &'a Definition, arguments: &'a [Node]) -> Outcome<Value<'a>> {
        match &definition.body {
            Body::Json(json, _) => Ok(Value::of_json(json, &Shape::String)),
            Body::Expression(parsed, _) => self
                .eval_in_calls(&[arguments], &parsed.root)
                .map_err(|fault| fault.in_function(&definition.name)),
        }
    }

    /// Evaluates a node in the body of a function. `calls` are the arguments of the calls that lead there, the outermost first.
    pub fn eval_in_calls(&mut self, calls: &[&'a [Node]], node: &'a Node) -> Outcome<Value<'a>> {
        let Some((arguments, inner_calls)) = calls.split_first() else { return self.eval(node) };
        self.meter.charge(1)?;

        let mut values = Vec::with_capacity(arguments.len());
        for argument in *arguments {
            let outcome = self.eval(argument);
            values.push(self.hide(outcome)?);
        }

        let caller = std::mem::replace(&mut self.frame, self.locals.len());
        self.locals.append(&mut values);
        let result = self.eval_in_calls(inner_calls, node);
        self.locals.truncate(self.frame);
        self.frame = caller;
        result
    }

    fn bind(&mut self, binding: Binding, [value, body]: &'a [Node; 2]) -> Outcome<Value<'a>> {
        let outcome = self.eval(value);
        let local = match (binding, self.hide(outcome)?) {
            (Binding::Value, outcome) => outcome,
            (Binding::Content | Binding::FlatContent, outcome) => match outcome?.content() {
                Some(content) => Ok(content),
                None => return Ok(Value::Optional(None)),
            },
        };

        self.locals.push(local);
        let result = self.eval(body);
        self.locals.pop();

        match binding {
            Binding::Value | Binding::FlatContent => result,
            Binding::Content => Value::optional(Some(result?), &mut self.meter),
        }
    }
}

fn not_a_position(index: &Value<'_>) -> Fault {
    if let Value::Double(double) = index {
        return Fault::of_value_quoting(|quoting| {
            format!("{} is not an integer: `int(x)` removes the fraction", quoting.value(double))
        });
    }
    Fault::expected("an integer as the position in a list", index)
}

fn no_element(container: &Value<'_>, index: &Value<'_>) -> Fault {
    let key = shortened(&index.shown_as_key());
    if let Value::List(list) = container {
        return Fault::of_value_quoting(|quoting| {
            format!("there is no item at position {}: the list has {}", quoting.value(&key), list.len())
        });
    }
    let place = if matches!(container, Value::Null) { " in null" } else { "" };
    Fault::of_value_quoting(|quoting| {
        format!("there is no key `{}`{place}; `x[?key]` allows that", quoting.value(&key))
    })
}
