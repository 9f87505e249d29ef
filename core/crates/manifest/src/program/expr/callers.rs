//! Finds comparisons of a caller or a tenant with a name that it never has.

use crate::cel::{ExprKind, Node};
use crate::program::reader::{Reader, part_of};
use crate::source::suggest::proposal;
use crate::source::yaml::Span;

/// The callers of these kinds are parts of the application.
const OWN_KINDS: [&str; 3] = ["saga", "schedule", "webhook"];

/// `source` is the position of the expression.
pub(super) fn check(root: &Node, source: Span, reader: &mut Reader<'_>) {
    let is_tenant =
        |path: &[&str]| matches!(path, ["tenant" | "tenant_id"] | ["command" | "event", "tenant_id"]);
    for literal in
        compared_with(root, is_tenant).into_iter().filter(|node| node.as_string_literal() == Some("_"))
    {
        let message = "in expressions, the default tenant is the empty string".to_owned();
        reader.type_warning(
            part_of(source, literal.span.start, literal.span.len()),
            message,
            Some("write `''`".to_owned()),
        );
    }

    let Some(known) = reader.callers.clone() else { return };
    for literal in compared_with(root, |path| matches!(path, ["command" | "event", "caller"])) {
        let Some(name) = literal.as_string_literal().filter(|name| !known.contains(*name)) else { continue };
        let help = match name.split_once(':') {
            None => {
                format!("a caller begins with its issuer or its kind, as in `staff:{name}` or `key:{name}`")
            }
            Some((kind, _)) if OWN_KINDS.contains(&kind) => proposal(name, known.iter().map(String::as_str)),
            Some(_) => continue,
        };

        let span = part_of(source, literal.span.start, literal.span.len());
        reader.type_warning(span, format!("no caller has the name `{name}`"), Some(help));
    }
}

/// The other operands of all comparisons with such a path, and the items of such an operand.
fn compared_with(root: &Node, is_wanted: fn(&[&str]) -> bool) -> Vec<&Node> {
    let has_path = |node: &Node| node.path().is_some_and(|path| is_wanted(&path));

    let mut found = Vec::new();
    let mut pending = vec![root];
    while let Some(node) = pending.pop() {
        pending.extend(node.children());

        let ExprKind::Compare(_, sides) = &node.form else { continue };
        let Some(at) = sides.iter().position(has_path) else { continue };
        let other = &sides[1 - at];
        if matches!(other.form, ExprKind::List(_)) {
            found.extend(other.children())
        } else {
            found.push(other)
        }
    }
    found
}
