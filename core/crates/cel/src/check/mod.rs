//! The type checker. It gives the type of an expression, and finds the parts that can only fail or only be wrong.
//!
//! A value can have several types, such as a string or null. A part is reported only if it works with none of them. Nothing is
//! reported for `dyn`. So the checker has few false alarms, and the evaluator checks the rest.
//!
//! A part that is reported has the type `never`, which causes no further findings.
//!
//! The checker is monotonic: larger types of the variables give a larger type of the result. The inference of the types of
//! states depends on that.

mod constants;
mod operators;
mod slips;

use crate::functions::signature::{ORDERED, Parameter, keys_of};
use crate::functions::{Function, format};
use crate::suggest::closest;
use crate::syntax::definitions::{Body, Definition};
use crate::syntax::{Binding, Element, ExprKind, Literal, Loop, LoopKind, Node};
use crate::values::types::{Kind, Object, Type, Variables};
use crate::values::value::Value;
use cloudlysis_machine::calendar::Zones;
use std::collections::BTreeSet;
use std::ops::Range;

/// The most names that a help lists.
const LISTED_MAX: usize = 20;

/// A probable mistake in an expression.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub span: Range<usize>,
    pub message: String,
    pub help: Option<String>,
    pub certainty: Certainty,
}

/// How sure the checker is about a [`Finding`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Certainty {
    /// It is a mistake if the values have the types that the manifests show.
    Probable,
    /// It can never work. `validate` treats it as an error, but a node does not, because earlier releases accepted it.
    Certain,
}

pub struct Checker<'c> {
    variables: &'c Variables,
    zones: &'c Zones,
    locals: Vec<Type>,
    /// The paths for which a condition asks. It is no mistake to read them, even if no program of today writes them.
    pub asked: BTreeSet<Vec<String>>,
    pub findings: Vec<Finding>,
    /// The paths of the existing fields that the expression has named so far.
    named: BTreeSet<Vec<String>>,
    /// The findings that only suspect a typing mistake: their places, and the path that may be meant.
    suspected: Vec<(Range<usize>, Vec<String>)>,
    /// The operands of comparisons and calculations whose type is unknown.
    pub untyped: Vec<Range<usize>>,
    /// The [spellings](Type::spellings) of the values that become a part of a string.
    pub joined: Vec<(String, String)>,
    /// The path of each `.?field` and `has` on a value of known type, and whether that type has the field.
    pub optional_reads: Vec<(String, bool)>,
}

impl<'c> Checker<'c> {
    pub const fn new(variables: &'c Variables, zones: &'c Zones) -> Self {
        Self {
            variables,
            zones,
            locals: Vec::new(),
            asked: BTreeSet::new(),
            findings: Vec::new(),
            named: BTreeSet::new(),
            suspected: Vec::new(),
            untyped: Vec::new(),
            joined: Vec::new(),
            optional_reads: Vec::new(),
        }
    }

    /// The same for the body of a function whose arguments are unknown.
    pub fn with_parameters(self, count: usize) -> Self {
        Self { locals: vec![Type::dynamic(); count], ..self }
    }

    fn report(&mut self, node: &Node, message: String, help: Option<String>) -> Type {
        self.report_with(Certainty::Probable, node, message, help)
    }

    fn report_with(
        &mut self,
        certainty: Certainty,
        node: &Node,
        message: String,
        help: Option<String>,
    ) -> Type {
        self.findings.push(Finding { span: node.span.clone(), message, help, certainty });
        Type::never()
    }

    pub fn check(&mut self, node: &Node) -> Type {
        match &node.form {
            ExprKind::Literal(Literal::String(text)) => Type::string(text),
            ExprKind::Literal(literal) => Value::of_literal(literal).kind().into(),
            ExprKind::Variable(name) => self.variables.get(name).cloned().unwrap_or_else(Type::dynamic),
            ExprKind::Local(position) => self.locals[*position].clone(),
            ExprKind::Select { operand, field, is_optional } => {
                let container = self.check(operand);
                self.select(node, (operand, &container), field, *is_optional)
            }
            ExprKind::Has(selection) => {
                self.find(selection);
                self.asked.extend(owned_path(selection));
                Kind::Bool.into()
            }
            ExprKind::Index { operand, index, is_optional } => self.index(node, operand, index, *is_optional),
            ExprKind::List(elements) => {
                Type::list(Type::union(elements.iter().map(|element| self.element(element))))
            }
            ExprKind::Map(entries) => self.map(entries),
            ExprKind::Not(operand) => self.condition(operand),
            ExprKind::Negate(operand) => self.negate(node, operand),
            ExprKind::And(operands) | ExprKind::Or(operands) => {
                Type::union(operands.iter().map(|operand| self.condition(operand)))
            }
            ExprKind::Conditional(parts) => {
                let [condition, then, otherwise] = &**parts;
                self.condition(condition);
                self.check(then).or(&self.check(otherwise))
            }
            ExprKind::Arithmetic(first, terms) => self.chain(first, terms),
            ExprKind::Compare(relation, operands) => self.compare(node, *relation, operands),
            ExprKind::Call(function, arguments) => self.call(node, function, arguments),
            ExprKind::Matches(operand, _) => {
                self.argument("matches", Parameter::String, operand);
                Kind::Bool.into()
            }
            ExprKind::Get(operands) => {
                let [container, index, default] = &**operands;
                let present = self.index(node, container, index, true).content();
                self.with_default(&present, default)
            }
            ExprKind::OrElse { operands, stays_optional } => self.or_else(operands, *stays_optional),
            ExprKind::Definition(definition, arguments) => self.definition(node, definition, arguments),
            ExprKind::Bind(binding, operands) => self.bind(*binding, operands),
            ExprKind::Loop(repetition) => self.repeat(repetition),
        }
    }

    fn or_else(&mut self, [optional, default]: &[Node; 2], stays_optional: bool) -> Type {
        let function = if stays_optional { "or" } else { "orValue" };
        let optional = self.argument(function, Parameter::Optional, optional);

        let present = if stays_optional { optional } else { optional.content() };
        self.with_default(&present, default)
    }

    fn with_default(&mut self, present: &Type, default: &Node) -> Type {
        let of_default = self.check(default);
        self.check_default(default, &of_default, present);
        present.or(&of_default)
    }

    fn condition(&mut self, node: &Node) -> Type {
        let found = self.check(node);
        if !may_be(&found, &[Kind::Bool]) {
            let help =
                found.has(Kind::Optional).then(|| "write `x.?field == true`, or `has(x.field)`".to_owned());
            self.report(node, format!("expected a condition, found {found}"), help);
        }
        Kind::Bool.into()
    }

    /// `operand.field`. The operand comes with its type.
    fn select(
        &mut self,
        node: &Node,
        (operand, container): (&Node, &Type),
        field: &str,
        is_optional: bool,
    ) -> Type {
        let is_optional = is_optional || container.has(Kind::Optional);
        let container = container.content();
        let found = container.field(field);

        let parent =
            operand.path().map_or_else(|| "the object".to_owned(), |path| format!("`{}`", path.join(".")));
        let allowed: &[Kind] = if is_optional { &[Kind::Map, Kind::Null] } else { &[Kind::Map] };
        if !may_be(&container, allowed) {
            let help = if ["length", "size", "len", "count"].contains(&field) {
                Some("`size(x)` is the length of a list or a string".to_owned())
            } else {
                container
                    .has(Kind::List)
                    .then(|| format!("`list.map(item, item.{field})` reads it from each item"))
            };
            return self.report(node, format!("{parent} has no field `{field}`: it is {container}"), help);
        }

        if is_optional {
            self.note_optional_read(operand, &container, field);
        }

        let object = container.as_object().filter(|object| !object.is_open && !container.is_dynamic());
        match object {
            Some(object) if object.fields.contains_key(field) => self.note_named(node),
            Some(object) => self.check_absent(node, (&parent, object), field, is_optional),
            None => {}
        }
        if is_optional { Type::optional(found) } else { found }
    }

    /// An expression that names both of two similar fields has no typing mistake: it reads an earlier and a later name.
    fn note_named(&mut self, node: &Node) {
        let Some(path) = owned_path(node) else { return };
        for (span, _) in self.suspected.extract_if(.., |(_, meant)| *meant == path) {
            self.findings.retain(|finding| finding.span != span);
        }
        self.named.insert(path);
    }

    /// An expression may ask for a field that only old events have. But a similar name is a typing mistake.
    fn check_absent(
        &mut self,
        node: &Node,
        (parent, object): (&str, &Object),
        field: &str,
        is_optional: bool,
    ) {
        let path = owned_path(node);
        let close = closest(field, object.fields.keys().map(String::as_str));
        let meant = path
            .as_ref()
            .zip(close)
            .map(|(path, close)| [&path[..path.len() - 1], &[close.to_owned()]].concat());

        let is_asked = |path: &Vec<String>| self.asked.iter().any(|asked| asked.starts_with(path));
        let is_mistake = if is_optional {
            close.is_some() && !meant.as_ref().is_some_and(|meant| self.named.contains(meant))
        } else {
            !path.iter().chain(&meant).any(is_asked)
        };
        if !is_mistake {
            return;
        }

        self.suspected.extend(meant.filter(|_| is_optional).map(|meant| (node.span.clone(), meant)));
        let certainty = if object.is_exact { Certainty::Certain } else { Certainty::Probable };
        let help = Some(fields_help(field, object));
        self.report_with(certainty, node, format!("{parent} has no field `{field}`"), help);
    }

    fn note_optional_read(&mut self, operand: &Node, container: &Type, field: &str) {
        let object = container.as_object();
        if container.is_dynamic() || container.is_never() || object.is_some_and(|object| object.is_open) {
            return;
        }

        let mut path = operand.path().unwrap_or_default();
        path.push(field);
        let is_found = object.is_some_and(|object| object.fields.contains_key(field));
        self.optional_reads.push((path.join("."), is_found));
    }

    /// The type of the selection in `has`.
    fn find(&mut self, node: &Node) -> Type {
        let ExprKind::Select { operand, field, .. } = &node.form else { return self.check(node) };
        let container = self.find(operand);
        self.select(node, (operand, &container), field, true)
    }

    fn index(&mut self, node: &Node, operand: &Node, index: &Node, is_optional: bool) -> Type {
        let container = self.check(operand);
        let key = self.check(index);
        if let Some(field) = index.as_string_literal() {
            return self.select(node, (operand, &container), field, is_optional);
        }

        let is_optional = is_optional || container.has(Kind::Optional);
        let container = container.content();
        let allowed: &[Kind] =
            if is_optional { &[Kind::List, Kind::Map, Kind::Null] } else { &[Kind::List, Kind::Map] };
        if !may_be(&container, allowed) {
            return self.report(operand, format!("expected a list or an object, found {container}"), None);
        }

        if !may_be(&container, &[Kind::Map, Kind::Null]) && !Parameter::Integer.admits(&key) {
            return self.report(
                index,
                format!("expected an integer as the position in a list, found {key}"),
                None,
            );
        }
        if !Parameter::Integer.admits(&key) {
            self.key(index, &key);
        }

        let found = container.item().or(&container.values());
        if is_optional { Type::optional(found) } else { found }
    }

    fn key(&mut self, node: &Node, key: &Type) {
        if !Parameter::StringOr(&[Kind::Int, Kind::UInt, Kind::Bool]).admits(key) {
            let help = "`string(x)` makes a string of a value".to_owned();
            self.report(node, format!("a key must be a string, an integer or a bool, not {key}"), Some(help));
        } else if let Some((message, help)) = key.spellings() {
            self.report(node, message, Some(help));
        }
    }

    fn element(&mut self, element: &Element) -> Type {
        let found = self.check(&element.node);
        if element.is_unwrapped { found.content() } else { found }
    }

    fn map(&mut self, entries: &[(Node, Element)]) -> Type {
        let mut object = Object::default();
        for (key, element) in entries {
            let of_key = self.check(key);
            self.key(key, &of_key);

            let value = self.element(element);
            if let Some(name) = key.as_string_literal() {
                object.fields.insert(name.to_owned(), value);
            } else {
                object.others = object.others.or(&value);
                object.is_open = true;
            }
        }
        Type::object(object)
    }

    /// Checks an argument of a function, and returns its type.
    fn argument(&mut self, function: &str, parameter: Parameter, node: &Node) -> Type {
        let found = self.check(node);
        if !parameter.admits(&found) {
            let shown = found
                .as_list()
                .map_or_else(|| found.to_string(), |item| format!("a list in which each item is {item}"));
            let message = match parameter.described() {
                Some(needed) => format!("`{function}` needs {needed}, but this is {shown}"),
                None => format!("`{function}` cannot be used with {shown}"),
            };
            return self.report(node, message, conversion_help(parameter, &found));
        }

        // Other values than these strings may be valid, such as a decimal beside its initial value.
        let is_only_strings = found.kinds().all(|kind| kind == Kind::String);
        let strings = found.strings().filter(|_| is_only_strings).into_iter().flatten();
        if let Some(fault) = strings.filter_map(|text| parameter.check(text, self.zones).err()).next() {
            self.report(node, format!("`{function}`: {fault}"), None);
        }
        found
    }

    fn call(&mut self, node: &Node, function: &Function, arguments: &[Node]) -> Type {
        if let Err(message) = function.check_count(arguments.len()) {
            return self.report_with(Certainty::Certain, node, message, None);
        }

        if let ("format", [format, Node { form: ExprKind::List(values), .. }]) = (function.name, arguments)
            && let Some(format) = format.as_string_literal()
        {
            self.format(node, format, values);
            return Kind::String.into();
        }

        // Only a single argument can be a list of numbers.
        let parameter = |at: usize| {
            let parameter = function.parameter(at);
            if parameter == Parameter::Numbers && arguments.len() > 1 { Parameter::Number } else { parameter }
        };
        let checked = arguments.iter().enumerate();
        let types: Vec<Type> =
            checked.map(|(at, node)| self.argument(function.name, parameter(at), node)).collect();
        if function.parameter(0) == Parameter::Ordered {
            self.check_amounts_have_order(node, &types[0].item());
        }
        match function.name {
            "int" => self.check_cents_of_double(&arguments[0], &types[0]),
            "strftime" => self.check_time_format(&arguments[1]),
            // `decimal(x)` looks as if it gave one form, but keeps the zeros.
            "string" if types[0].has(Kind::Decimal) => self.joined.extend(types[0].stored().spellings()),
            "join" => self.joined.extend(types[0].item().spellings()),
            _ => {}
        }
        function.returns.of(&types)
    }

    /// Checks the values for a format that is known.
    fn format(&mut self, node: &Node, format: &str, values: &[Element]) {
        let parameters = format::parameters(format).unwrap_or_else(|fault| {
            self.report(node, format!("`format`: {fault}"), None);
            Vec::new()
        });
        if parameters.len() > values.len() {
            self.report(node, "the list has fewer values than the format needs".to_owned(), None);
        }

        for (position, value) in values.iter().enumerate() {
            let parameter = parameters.get(position).filter(|_| !value.is_unwrapped);
            let parameter = parameter.copied().unwrap_or(Parameter::Any);
            let found = self.argument("format", parameter, &value.node);
            if parameter == Parameter::Any {
                self.joined.extend(found.spellings());
            }
        }
    }

    /// Checks the body with the types of these arguments. Its findings are shown at the call.
    fn definition(&mut self, node: &Node, definition: &Definition, arguments: &[Node]) -> Type {
        let body = match &definition.body {
            Body::Json(_, of_value) => return of_value.clone(),
            Body::Expression(parsed, _) => &parsed.root,
        };

        let parameters = arguments.iter().map(|argument| self.check(argument)).collect();
        let caller = std::mem::replace(&mut self.locals, parameters);
        let earlier = self.findings.len();
        let result = self.check(body);
        self.locals = caller;

        self.findings.truncate(earlier + 1);
        if let Some(finding) = self.findings.get_mut(earlier) {
            finding.span = node.span.clone();
            finding.message = format!("in `{}`: {}", definition.name, finding.message);
        }
        result
    }

    fn bind(&mut self, binding: Binding, [value, body]: &[Node; 2]) -> Type {
        let value = self.check(value);
        self.locals.push(if binding == Binding::Value { value } else { value.content() });
        let result = self.check(body);
        self.locals.pop();

        match binding {
            Binding::Value => result,
            Binding::Content => Type::optional(result),
            Binding::FlatContent => Type::optional(result.content()),
        }
    }

    fn repeat(&mut self, repetition: &Loop) -> Type {
        let range = self.check(&repetition.range);
        if !may_be(&range, &[Kind::List, Kind::Map]) {
            let help = range.has(Kind::Optional).then(|| "write `x.?field.orValue([])`".to_owned());
            self.report(
                &repetition.range,
                format!("a loop needs a list or an object, but this is {range}"),
                help,
            );
        }

        let positions = if range.has(Kind::List) { Kind::Int.into() } else { Type::never() };
        let keys = if range.has(Kind::Map) || range.is_dynamic() { keys_of(&range) } else { Type::never() };
        let item = range.item().or(&keys);

        let outer = self.locals.len();
        if repetition.has_two_variables {
            self.locals.extend([positions.or(&keys), range.item().or(&range.values())]);
        } else {
            self.locals.push(item.clone());
        }
        if let Some(filter) = &repetition.filter {
            self.condition(filter);
        }
        let result = self.body(repetition.kind, &repetition.body, item);
        self.locals.truncate(outer);
        result
    }

    /// Checks the body of a loop over such items. Returns the type of the loop.
    fn body(&mut self, kind: LoopKind, body: &Node, item: Type) -> Type {
        match kind {
            LoopKind::All | LoopKind::Exists | LoopKind::ExistsOne => self.condition(body),
            LoopKind::Filter => {
                self.condition(body);
                Type::list(item)
            }
            LoopKind::Map => Type::list(self.check(body)),
            LoopKind::TransformMap => Type::map(self.check(body).content()),
            LoopKind::SortBy => {
                let key = self.argument("sortBy", Parameter::StringOr(ORDERED), body);
                self.check_amounts_have_order(body, &key);
                Type::list(item)
            }
            LoopKind::GroupBy => {
                let key = self.check(body);
                self.key(body, &key);
                Type::map(Type::list(item))
            }
        }
    }
}

/// Whether a value of this type may have one of these kinds, or nothing is known of it.
fn may_be(found: &Type, kinds: &[Kind]) -> bool {
    found.is_never() || found.is_dynamic() || kinds.iter().any(|kind| found.has(*kind))
}

fn owned_path(node: &Node) -> Option<Vec<String>> {
    node.path().map(|path| path.into_iter().map(str::to_owned).collect())
}

fn fields_help(wrong: &str, object: &Object) -> String {
    let names = || object.fields.keys().map(String::as_str);
    match closest(wrong, names()) {
        Some(close) => format!("did you mean `{close}`?"),
        None if object.fields.is_empty() => "it has no fields".to_owned(),
        None => format!("it has: {}", listed(names())),
    }
}

fn listed<'n>(names: impl Iterator<Item = &'n str>) -> String {
    let mut names: Vec<&str> = names.take(LISTED_MAX + 1).collect();
    if let Some(beyond) = names.get_mut(LISTED_MAX) {
        *beyond = "…";
    }
    names.join(", ")
}

fn conversion_help(parameter: Parameter, found: &Type) -> Option<String> {
    let help = if found.has(Kind::Optional) {
        "`x.orValue(default)` gives the value of an optional"
    } else if parameter == Parameter::Length && found.has(Kind::Int) {
        "a duration has a unit, as in `duration('30m')` or `duration('1d') * days`"
    } else if parameter == Parameter::String && !found.has(Kind::List) && !found.has(Kind::Map) {
        "`string(x)` makes a string of a value"
    } else if matches!(parameter, Parameter::Integer | Parameter::Number)
        && found.kinds().any(Kind::is_string)
    {
        "`int(x)` and `decimal(x)` read a number from a string"
    } else {
        return None;
    };
    Some(help.to_owned())
}
