//! What the expressions of a program read of their inputs, and the shapes that the evaluator gets for that.
//!
//! The shapes cover only the paths whose values are calculated with. So the hash of a view or a state, which includes them,
//! does not change with the type of a field that is only copied, or not read at all.

use super::expr::Expr;
use super::payload::FieldError;
use crate::cel::{ExprKind, Literal, Node, Operator, Relation, Shape, Shapes, Variables};
use cloudlysis_machine::CollectTree;
use serde_json::Value;
use std::collections::BTreeSet;

/// The most fields that are reported for a program that has failed.
const FIELDS_MAX: usize = 50;

/// A variable, and the names of fields.
type Path = Vec<String>;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reads {
    /// The paths whose values are calculated with.
    used: BTreeSet<Path>,
    /// The paths whose values become ids or addresses.
    named: BTreeSet<Path>,
    /// The paths that an expression reads without asking for them.
    required: BTreeSet<Path>,
    /// The paths that an expression asks for, with `has`, `.?` or `in`.
    pub(super) asked: BTreeSet<Path>,
    /// The paths that an expression compares with `null`.
    compared_with_null: BTreeSet<Path>,
    /// An expression does more than copy a value.
    calculates: bool,
    /// A release without types may have given another value for an expression.
    may_differ: bool,
    /// The paths whose values may be divided.
    divided: BTreeSet<Path>,
    pub(super) shapes: Shapes,
}

fn owned(path: &[&str]) -> Path {
    path.iter().map(|name| (*name).to_owned()).collect()
}

/// The path of `container[key]`, if the key is a constant string.
fn path_with_key(container: &Node, key: &Node) -> Option<Path> {
    let mut path = container.path()?;
    path.push(key.as_string_literal()?);
    Some(owned(&path))
}

/// The path of `'field' in command.payload`. A container inside the payload could be a list.
fn field_asked_with_in(node: &Node) -> Option<Path> {
    let ExprKind::Compare(Relation::In, operands) = &node.form else { return None };
    let [key, container] = &**operands;
    path_with_key(container, key).filter(|path| path.len() == 3 && path[..2] == ["command", "payload"])
}

impl Reads {
    /// Adds an expression whose result is a part of the output.
    pub(super) fn add_output(&mut self, expr: &Expr) {
        match expr.root().path() {
            Some(path) if expr.expected.is_name() => drop(self.named.insert(owned(&path))),
            Some(_) => {}
            None => self.add_used(expr.root(), false),
        }
        self.may_differ |= expr.root().may_differ_without_types();
        self.add_presence(expr.root(), Node::children);
    }

    /// Adds an expression whose result other expressions read.
    pub(super) fn add_intermediate(&mut self, expr: &Expr) {
        self.add_used(expr.root(), true);
        self.may_differ |= expr.root().may_differ_without_types();
        self.add_presence(expr.root(), Node::children);
    }

    /// Adds only the paths whose values can be a part of the result of an expression.
    pub(super) fn add_sources(&mut self, expr: &Expr) {
        self.add_presence(expr.root(), Node::sources);
    }

    fn add_used(&mut self, node: &Node, is_divided: bool) {
        if let Some(path) = node.path() {
            self.used.insert(owned(&path));
            self.divided.extend(is_divided.then(|| owned(&path)));
            return;
        }
        self.calculates |= !matches!(node.form, ExprKind::Literal(_));

        // Whether a value exists does not depend on its type.
        let children = node.children();
        let has_null = children.iter().any(|child| matches!(child.form, ExprKind::Literal(Literal::Null)));
        let tests_null = has_null && matches!(node.form, ExprKind::Compare(..));
        if tests_null {
            self.compared_with_null.extend(children.iter().filter_map(|child| Some(owned(&child.path()?))));
        }

        let asks_only = tests_null || matches!(node.form, ExprKind::Has(_));
        let divides = matches!(&node.form, ExprKind::Arithmetic(_, terms) if terms.iter().any(|term| term.operator == Operator::Divide));
        for child in children.into_iter().filter(|child| !asks_only || child.path().is_none()) {
            self.add_used(child, is_divided || divides);
        }
    }

    fn add_presence(&mut self, root: &Node, parts_of: fn(&Node) -> Vec<&Node>) {
        let mut required = BTreeSet::new();
        let mut asked = BTreeSet::new();
        let mut pending = vec![(root, false)];
        while let Some((node, is_in_has)) = pending.pop() {
            if let ExprKind::Get(operands) = &node.form
                && let [container, key, default] = &**operands
                && let Some(path) = path_with_key(container, key)
            {
                asked.insert(path);
                pending.push((default, false));
                continue;
            }
            if let ExprKind::Index { operand, index, is_optional } = &node.form
                && let Some(path) = path_with_key(operand, index)
            {
                let is_asked = *is_optional || operand.is_optional_path();
                if is_asked {
                    asked.insert(path)
                } else {
                    required.insert(path)
                };
                continue;
            }

            asked.extend(field_asked_with_in(node));
            match node.path() {
                Some(path) if is_in_has || node.is_optional_path() => drop(asked.insert(owned(&path))),
                Some(path) => drop(required.insert(owned(&path))),
                None => {
                    let is_has = matches!(node.form, ExprKind::Has(_));
                    pending.extend(parts_of(node).into_iter().map(|child| (child, is_has)));
                }
            }
        }

        self.required.extend(required.difference(&asked).cloned());
        self.asked.append(&mut asked);
    }

    /// Whether the value at this path is read, a part of it, or something that contains it.
    pub(crate) fn touches(&self, path: &[&str]) -> bool {
        let mut paths = self.required.iter().chain(&self.asked);
        paths.any(|read| read.iter().zip(path).all(|(own, other)| own == other))
    }

    /// Whether an expression names this path, or a part of its value.
    pub(crate) fn names(&self, path: &[&str]) -> bool {
        self.required.iter().chain(&self.asked).any(|read| read.iter().take(path.len()).eq(path))
    }

    /// Whether it calculates with the value at this path, or with something that contains it.
    pub(super) fn calculates_with(&self, path: &[&str]) -> bool {
        let path = owned(path);
        self.used.iter().any(|used| path.starts_with(used))
    }

    pub(super) fn compares_with_null(&self, path: &[&str]) -> bool {
        self.compared_with_null.contains(&owned(path))
    }

    /// Whether it calculates with a part of the payload of an event.
    pub(crate) fn uses_event_payload(&self) -> bool {
        self.used.iter().any(|path| path.starts_with(&owned(&["event", "payload"])))
    }

    /// Whether it fails without the value at this path.
    pub(crate) fn requires(&self, path: &[&str]) -> bool {
        let path = owned(path);
        let is_inside = |read: &Path| read.starts_with(&path);
        self.required.iter().any(is_inside) && !self.asked.iter().any(is_inside)
    }

    /// The fields of a variable without which it can fail.
    pub(crate) fn required_fields(&self, variable: &str) -> impl Iterator<Item = &str> {
        let inside = self.required.iter().filter(move |path| path[0] == variable);
        inside
            .filter_map(|path| path.get(1).map(String::as_str))
            .filter(move |field| self.requires(&[variable, field]))
    }

    /// The fields of a variable that it reads, unless it tests the variable or any of its fields.
    pub(crate) fn unguarded_fields(&self, variable: &str) -> impl Iterator<Item = &str> {
        let is_guarded =
            self.asked.iter().any(|path| path[0] == variable) || self.required.contains(&owned(&[variable]));
        let inside = self.required.iter().filter(move |path| !is_guarded && path[0] == variable);
        inside.filter_map(|path| path.get(1).map(String::as_str))
    }

    /// Derives the shapes from the types of the inputs.
    pub(super) fn set_types(&mut self, inputs: &Variables) {
        self.shapes.clear();
        for (variable, of_variable) in inputs {
            let inside = |path: &'_ Path| path.first() == Some(variable);
            if !self.used.iter().chain(&self.named).any(inside) {
                continue;
            }

            // Of all copies, only that of a timestamp differs as an id.
            let shape = of_variable.shape();
            let is_time = |path: &&Path| *shape.at(&path[1..]) == Shape::Timestamp;
            let paths = self.used.iter().chain(self.named.iter().filter(is_time)).filter(|path| inside(path));

            let needed = shape.only(&paths.map(|path| &path[1..]).collect::<Vec<_>>());
            if needed != Shape::Unknown {
                self.shapes.insert(variable.clone(), needed);
            }
        }
    }

    /// The shapes, if the result can depend on them or on the rules of the language.
    #[must_use]
    pub fn shapes(&self) -> Option<&Shapes> {
        (self.calculates || !self.shapes.is_empty()).then_some(&self.shapes)
    }

    /// Whether its results can differ from those of a release without types, or with other types of its inputs.
    pub(crate) fn depends_on_types(&self) -> bool {
        // Only a division tells 3 from 3.0 by more than its spelling.
        let divides_integer = |path: &Path| {
            let shape = self.shapes.get(&path[0]).map(|shape| shape.at(&path[1..]));
            shape.is_some_and(|shape| shape.contains(|part| *part == Shape::Integer))
        };
        self.may_differ
            || self.shapes.values().any(|shape| shape.contains(Shape::is_typed_string))
            || self.divided.iter().any(divides_integer)
    }

    /// Sets the shapes that were stored with a definition.
    pub(crate) fn set_shapes(&mut self, shapes: Shapes) {
        self.shapes = shapes;
    }

    /// The paths that it names inside the payload of a command, and whether each is optional.
    pub(crate) fn in_command(&self) -> impl Iterator<Item = (&[String], bool)> {
        self.required.union(&self.asked).filter_map(|path| {
            let (variable, inside) = path.split_at_checked(2)?;
            (variable == ["command", "payload"]).then(|| (inside, self.asked.contains(path)))
        })
    }

    /// The required paths inside the payload of a command or an event.
    fn in_payload(&self) -> impl Iterator<Item = &[String]> {
        self.required.iter().filter_map(|path| match path.as_slice() {
            [variable, field, inside @ ..]
                if matches!(variable.as_str(), "command" | "event") && field == "payload" =>
            {
                Some(inside).filter(|inside| !inside.is_empty())
            }
            _ => None,
        })
    }

    /// The fields of the payload that it reads, and for which no expression asks.
    pub(crate) fn payload_fields(&self) -> impl Iterator<Item = &str> {
        let is_asked =
            |name: &&str| self.asked.iter().any(|path| path.get(2).is_some_and(|asked| asked == name));
        self.in_payload().map(|path| path[0].as_str()).filter(move |name| !is_asked(name))
    }

    /// The fields of a payload that may have made the program fail: those that are missing or null, or else all that it
    /// reads. The result depends only on the manifest and on the payload, so it shows nothing of a state.
    pub(super) fn payload_errors(&self, payload: &Value) -> Vec<FieldError> {
        let mut absent = Vec::new();
        let mut present = Vec::new();
        for path in self.in_payload().collect_tree::<BTreeSet<_>>() {
            let field = format!("payload.{}", path.join("."));
            let (errors, message) = match path.iter().try_fold(payload, |value, name| value.get(name)) {
                None => (&mut absent, "it is missing"),
                Some(Value::Null) => (&mut absent, "it is null"),
                Some(_) => (&mut present, "the program that failed reads it"),
            };
            errors.push(FieldError { field, message: message.to_owned() });
        }

        let mut errors = if absent.is_empty() { present } else { absent };
        errors.truncate(FIELDS_MAX);
        errors
    }
}
