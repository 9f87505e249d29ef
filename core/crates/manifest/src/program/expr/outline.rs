//! The [pieces](super::pieces) of a string, without evaluating its expression.
//!
//! A value is inserted as the name of the field whose characters it can have, such as `command.payload.id`. If it has those of no
//! field, it is an empty string.

use super::Expr;
use super::pieces::{FormatPart, Piece, parts_of_format, replaced, summands, written_list};
use crate::cel::{ExprKind, Node};

impl Expr {
    /// `is_safe` says which parts pass no field on. Of the branches of `?:`, the outline has the one with more fields.
    pub(in crate::program) fn outline(&self, is_safe: fn(&Node) -> bool) -> Vec<Piece> {
        let mut outline = Scope { is_safe, arguments: &[] }.outline(self.root());
        outline.retain(|piece| !matches!(piece, Piece::Written(text) if text.is_empty()));
        outline
    }
}

fn fields_in(outline: &[Piece]) -> impl Iterator<Item = &str> {
    let is_field = |piece: &&Piece| matches!(piece, Piece::Inserted(field) if !field.is_empty());
    outline.iter().filter(is_field).map(Piece::text)
}

fn no_field() -> Vec<Piece> {
    vec![Piece::Inserted(String::new())]
}

/// The names in `a.b`, `a.?b` and `a['b']`.
fn path_of(node: &Node) -> Option<String> {
    if let ExprKind::Index { operand, index, .. } = &node.form {
        return Some(format!("{}.{}", path_of(operand)?, index.as_string_literal()?));
    }
    if let ExprKind::Select { operand, field, .. } = &node.form {
        return Some(format!("{}.{field}", path_of(operand)?));
    }
    node.path().map(|path| path.join("."))
}

#[derive(Clone, Copy)]
struct Scope<'a> {
    is_safe: fn(&Node) -> bool,
    /// The outlines of the arguments of the function in whose body the nodes are, and of the bindings around them.
    arguments: &'a [Vec<Piece>],
}

impl Scope<'_> {
    fn outline(self, node: &Node) -> Vec<Piece> {
        if let Some(text) = node.as_string_literal() {
            return vec![Piece::Written(text.to_owned())];
        }
        if (self.is_safe)(node.body_of_map().unwrap_or(node)) {
            return no_field();
        }
        if let Some(path) = path_of(node) {
            return vec![Piece::Inserted(path)];
        }
        if let Some(summands) = summands(node) {
            return summands.into_iter().flat_map(|summand| self.outline(summand)).collect();
        }

        if let Some((body, own)) = node.as_call_of_definition() {
            let arguments = Vec::from_iter(own.iter().map(|argument| self.outline(argument)));
            return Scope { arguments: &arguments, ..self }.outline(body);
        }
        if let ExprKind::Bind(_, parts) = &node.form {
            let [value, body] = &**parts;
            let arguments = [self.arguments, &[self.outline(value)]].concat();
            return Scope { arguments: &arguments, ..self }.outline(body);
        }
        if let ExprKind::Local(position) = node.form
            && let Some(argument) = self.arguments.get(position)
        {
            return argument.clone();
        }
        if let ExprKind::Conditional(parts) = &node.form {
            let [_, then, otherwise] = &**parts;
            let [then, otherwise] = [then, otherwise].map(|branch| self.outline(branch));
            return std::cmp::max_by_key(otherwise, then, |pieces| (fields_in(pieces).count(), pieces.len()));
        }

        self.of_format_or_join(node).unwrap_or_else(|| self.of_other(node))
    }

    fn of_format_or_join(self, node: &Node) -> Option<Vec<Piece>> {
        if let Some([list, separator]) = node.arguments_of("join") {
            let separator = Piece::Written(separator.as_string_literal()?.to_owned());
            return Some(
                Vec::from_iter(written_list(list)?.into_iter().map(|item| self.outline(item)))
                    .join(&separator),
            );
        }

        let [pattern, list] = node.arguments_of("format")? else { return None };
        let mut items = written_list(list)?.into_iter();
        let parts = parts_of_format(pattern.as_string_literal()?).into_iter().flat_map(|part| match part {
            FormatPart::Text(text) => vec![Piece::Written(text.to_owned())],
            // The other clauses give digits.
            FormatPart::Clause(letter) => {
                items.next().filter(|_| letter == Some('s')).map_or_else(no_field, |item| self.outline(item))
            }
        });
        Some(parts.collect())
    }

    /// A `replace` of a placeholder is followed. Anything else has the first field that it reads.
    fn of_other(self, node: &Node) -> Vec<Piece> {
        let mut sources = node.sources();
        if matches!(node.form, ExprKind::Index { .. } | ExprKind::Get(_)) {
            // A key only selects a value.
            sources.remove(1);
        }
        let mut outlines = Vec::from_iter(sources.into_iter().map(|source| self.outline(source)));

        if let Some([_, placeholder, _]) = node.arguments_of("replace")
            && let Some(placeholder) = placeholder.as_string_literal()
            && let Some(pieces) = replaced(outlines[0].clone(), placeholder, &outlines[2])
        {
            return pieces;
        }

        // If the field is joined to other text there, it is no whole address.
        outlines.retain(|outline| fields_in(outline).next().is_some());
        outlines.into_iter().max_by_key(Vec::len).unwrap_or_else(no_field)
    }
}
