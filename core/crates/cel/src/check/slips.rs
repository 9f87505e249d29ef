//! Finds expressions that have a value, but hardly the one that was meant.

use super::Checker;
use crate::syntax::{ExprKind, Literal, Node, Operator, Term};
use crate::values::types::{Kind, Type};

fn multiplies_by_hundred(term: &Term) -> bool {
    term.operator == Operator::Multiply
        && matches!(term.operand.form, ExprKind::Literal(Literal::Int(100) | Literal::Double(100.0)))
}

/// Whether it is a variable, or a field of one.
fn is_only_read(node: &Node) -> bool {
    if let ExprKind::Select { operand, .. } = &node.form {
        return is_only_read(operand);
    }
    matches!(node.form, ExprKind::Variable(_) | ExprKind::Local(_))
}

impl Checker<'_> {
    /// Reports the argument of `int(x * 100)`, if it is a double.
    pub(super) fn check_cents_of_double(&mut self, argument: &Node, of_argument: &Type) {
        let ExprKind::Arithmetic(_, terms) = &argument.form else { return };

        let is_double = of_argument.has(Kind::Double) && !of_argument.is_dynamic();
        if is_double && matches!(&terms[..], [term] if multiplies_by_hundred(term)) {
            let message = "a double is not exact, so `int` gives 1998 for 19.99 * 100".to_owned();
            self.report(argument, message, Some("write `int(decimal(x) * 100)`".to_owned()));
        }
    }

    /// Reports `int(x) * 100`, if `x` can have a fraction.
    pub(super) fn check_lost_cents(&mut self, first: &Node, terms: &[Term]) {
        let Some([amount]) = first.arguments_of("int") else { return };
        if !is_only_read(amount) || !terms.first().is_some_and(multiplies_by_hundred) {
            return;
        }

        // Its findings are reported with the call.
        let earlier = self.findings.len();
        let of_amount = self.check(amount);
        self.findings.truncate(earlier);

        if of_amount.kinds().any(|kind| matches!(kind.restored(), Kind::Decimal | Kind::Double)) {
            let message = "`int` drops the fraction first, so this gives 1900 for 19.99".to_owned();
            self.report(first, message, Some("write `int(decimal(x) * 100)`".to_owned()));
        }
    }

    /// Reports `time.getMonth() == 12`.
    pub(super) fn check_month(&mut self, node: &Node, month: &Node, number: &Node) {
        if month.arguments_of("getMonth").is_some()
            && matches!(number.form, ExprKind::Literal(Literal::Int(12)))
        {
            let help = "it counts from 0, so December is 11".to_owned();
            self.report(node, "`getMonth` is never 12".to_owned(), Some(help));
        }
    }

    /// Reports a format of `strftime` such as `dd.MM.yyyy`.
    pub(super) fn check_time_format(&mut self, format: &Node) {
        if format.as_string_literal().is_some_and(|format| !format.contains('%')) {
            let message = "this format has no `%`, so it is printed as it is".to_owned();
            self.report(format, message, Some("write it like `%d.%m.%Y`".to_owned()));
        }
    }

    /// Reports a default that cannot take the place of a value, or that is meant for a value which is null.
    pub(super) fn check_default(&mut self, default: &Node, of_default: &Type, present: &Type) {
        let is_only = |of: &Type, kind: Kind| {
            of.has(kind) && of.kinds().all(|other| other == kind || other == Kind::Null)
        };
        for (stored, given, empty) in [(Kind::Map, Kind::List, "{}"), (Kind::List, Kind::Map, "[]")] {
            if is_only(present, stored) && is_only(of_default, given) {
                let message = format!("the default is {of_default}, but the value is {present}");
                self.report(default, message, Some(format!("write `{empty}`")));
                return;
            }
        }

        let is_value = !of_default.is_never() && !of_default.is_dynamic() && !of_default.has(Kind::Null);
        if present.was_optional() && is_value {
            let message =
                "this field is a copy of an optional value, so it is null and not missing if that was empty"
                    .to_owned();
            let help = "a default replaces only a missing field: add it where the value is copied".to_owned();
            self.report(default, message, Some(help));
        }
    }
}
